"""Budgets of API keys: prompt plus output tokens for a day or a calendar month (UTC), counted from the stored usage."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import date, timedelta
from typing import Literal

from live_bridge.api.auth import ApiKey
from live_bridge.execution.request import BadRequestError, RequestInfo
from live_bridge.execution.sizes import TEMPLATE_TOKENS
from live_bridge.http.types import Request
from live_bridge.observability.usage_store import UsageError, UsageStore

INSUFFICIENT_QUOTA = "insufficient_quota"
"""OpenAI's code for a budget that is used up."""


@dataclass(frozen=True, slots=True)
class Balance:
    """An entry of `budgets` in GET /usage."""

    key: str
    period: Literal["day", "month"]
    tokens: int
    used: int
    left: int
    renews: date  # at 00:00 UTC


@dataclass(frozen=True, slots=True)
class Budget:
    key: str
    period: Literal["day", "month"]
    tokens: int
    first_day: date
    renews: date

    @property
    def last_day(self) -> date:
        return self.renews - timedelta(1)

    def balance(self, used: int) -> Balance:
        return Balance(self.key, self.period, self.tokens, used, max(self.tokens - used, 0), self.renews)


def budgets_of(users: Iterable[ApiKey], today: date) -> Iterator[Budget]:
    """Yield the present budgets of each name once, that of the month first."""
    for user in {user.name: user for user in users}.values():
        if user.monthly_tokens:
            first_day = today.replace(day=1)
            yield Budget(user.name, "month", user.monthly_tokens, first_day, (first_day + timedelta(31)).replace(day=1))
        if user.daily_tokens:
            yield Budget(user.name, "day", user.daily_tokens, today, today + timedelta(1))


def max_tokens_of(request: Request, facts: RequestInfo, context: float) -> float:
    """Return the most that a request can use. `facts.most` is 0 without a limit, and `context` infinite if it is unknown."""
    if not facts.most or facts.continues:
        return context * facts.choices
    return min(max(facts.prompt, len(request.body)) + TEMPLATE_TOKENS + facts.most, context * facts.choices)


@dataclass(slots=True)
class _Running:
    """The requests of one name."""

    holds: dict[Request, int] = field(default_factory=dict)
    held_tokens: int = 0
    queue: asyncio.Lock = field(default_factory=asyncio.Lock)
    has_ended: asyncio.Event = field(default_factory=asyncio.Event)


class Budgets:
    """Admits a request while the running ones cannot use up the budget, so that only the last one exceeds it."""

    def __init__(self, usage: UsageStore) -> None:
        self._usage = usage
        self._running: defaultdict[str, _Running] = defaultdict(_Running)

    async def balances(self, users: Iterable[ApiKey]) -> list[Balance]:
        """Raises UsageError."""
        budgets = [*budgets_of(users, self._usage.today())]
        used = [await self._usage.tokens_by_key(budget.first_day, budget.last_day) for budget in budgets]
        return [budget.balance(tokens[budget.key]) for budget, tokens in zip(budgets, used, strict=True)]

    async def hold(self, user: ApiKey, request: Request, max_tokens: float) -> None:
        """Wait for a request's turn, and set its tokens aside until `release`. Raises BadRequestError."""
        running = self._running[user.name]
        async with running.queue:
            while await self._tokens_left(user) <= running.held_tokens:
                running.has_ended.clear()
                await running.has_ended.wait()
            running.holds[request] = int(min(max_tokens, max(user.daily_tokens, user.monthly_tokens)))
            running.held_tokens += running.holds[request]

    def release(self, user: ApiKey, request: Request) -> None:
        """Call this once the request's usage is counted."""
        running = self._running[user.name]
        running.held_tokens -= running.holds.pop(request, 0)
        running.has_ended.set()

    async def _tokens_left(self, user: ApiKey) -> int:
        try:
            balance = min(await self.balances([user]), key=lambda one: one.left)
        except UsageError:
            text = "this API key has a budget, and the node cannot read its usage; its operator can run `live_bridge usage`"
            raise BadRequestError(503, text, "usage_unreadable") from None
        if not balance.left:
            text = (
                f"{user.name} has used {balance.used:,} tokens of a budget of {balance.tokens:,} a {balance.period}; it renews on "
                f"{balance.renews} at 00:00 UTC, unless the node's operator raises it sooner"
            )
            raise BadRequestError(429, text, INSUFFICIENT_QUOTA)
        return balance.left
