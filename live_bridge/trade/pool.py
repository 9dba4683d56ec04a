"""The pool in `ledger settle`: what each member has used, and what it pays in total."""

from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Annotated, NamedTuple, Self

from pydantic import BaseModel, ConfigDict, Field

from live_bridge.tables import format_table
from live_bridge.trade.books import Books
from live_bridge.trade.worth import EngineCosts, money_format

_UNKNOWN = "unknown"
_MAX = 10**18


class Use(BaseModel):
    """What only a member's own books know of a period. Nobody verifies what a peer states."""

    model_config = ConfigDict(strict=True)

    output_tokens: Annotated[int, Field(ge=0, le=_MAX)] | None  # of its own users; None if its books lack some
    gpu_cost: Annotated[float, Field(ge=0.0, le=_MAX)]  # in currency

    @classmethod
    def from_books(cls, books: Books, since: str, until: str, credits_per_unit: float) -> Self:
        return cls.of_period(cls.by_day(books, credits_per_unit), since, until)

    @classmethod
    def by_day(cls, books: Books, credits_per_unit: float) -> dict[str, Self]:
        costs = defaultdict(EngineCosts, books.engine_costs_by_day())
        booked: defaultdict[str, float] = defaultdict(float)
        for day, _, cost in books.gpu_costs():
            booked[day] += cost
        return {
            day: cls(output_tokens=tokens, gpu_cost=costs[day].actual + costs[day].unrecorded(booked[day], credits_per_unit))
            for day, tokens in books.own_use().items()
        }

    @classmethod
    def of_period(cls, by_day: Mapping[str, Use], since: str, until: str) -> Self:
        uses = [use for day, use in by_day.items() if since <= day <= until]
        tokens = [use.output_tokens for use in uses]
        output_tokens = None if None in tokens else min(sum(filter(None, tokens)), _MAX)
        return cls(output_tokens=output_tokens, gpu_cost=min(sum((use.gpu_cost for use in uses), 0.0), float(_MAX)))


class FormerMember(BaseModel):
    name: Annotated[str, Field(max_length=64)]
    use: Use | None  # None if it did not answer when it was removed


class UseReport(Use):
    """A member's answer. Only the keeper's says anything about others."""

    former: dict[str, FormerMember] = {}  # by id


def former_members(books: Books, is_member: Callable[[str], bool], since: str, until: str) -> dict[str, FormerMember]:
    former = {}
    for member, name in books.names().items():
        if not is_member(member):
            days = {day: Use(output_tokens=tokens, gpu_cost=cost) for day, tokens, cost in books.former_use(member)}
            former[member] = FormerMember(name=name[:64], use=Use.of_period(days, since, until) if days else None)
    return former


class PoolRow(NamedTuple):
    """One member in a period; money is in currency. None = unknown."""

    output_tokens: int | None
    gpu_cost: float | None
    net_purchases: float
    outlay: float | None

    @classmethod
    def of(cls, use: Use | None, net_purchases: float) -> Self:
        if use is None:
            return cls(None, None, net_purchases, None)
        return cls(use.output_tokens, use.gpu_cost, net_purchases, use.gpu_cost + net_purchases)


def format_pool(labels: Mapping[str, str], purchases: Mapping[str, float], uses: Mapping[str, Use]) -> str:
    """Take each member's net purchases in currency, and the use of those that have told it."""
    outlays = {member: use.gpu_cost + purchases[member] for member, use in uses.items()}
    tokens = {member: use.output_tokens for member, use in uses.items() if use.output_tokens is not None}
    spec = money_format([*outlays.values(), *map(abs, purchases.values()), *(use.gpu_cost for use in uses.values())])

    def share(member: str, amounts: Mapping[str, float]) -> str:
        if member not in tokens or len(tokens) < min(len(purchases), 2):
            return _UNKNOWN
        total = sum(amounts[one] for one in tokens)
        has_shares = round(total, 4) > 0.0 and min(amounts[one] for one in tokens) >= 0.0  # a seller may have made a profit
        return f"{amounts[member] / total:.1%}" if has_shares else "-"

    rows = [["  member", "output_tokens", "share_of_use", "gpu_cost", "net_purchases", "outlay", "share_of_outlay"]]
    for member in sorted(purchases, key=labels.__getitem__):
        use = uses.get(member)
        gpu_cost, outlay = (format(use.gpu_cost, spec), format(outlays[member], spec)) if use else (_UNKNOWN, _UNKNOWN)
        used = str(tokens.get(member, _UNKNOWN)), share(member, tokens)
        rows.append([f"  {labels[member]}", *used, gpu_cost, format(purchases[member], spec), outlay, share(member, outlays)])
    lines = ["the pool, in currency; each member states its own tokens and GPU cost:", format_table(rows, text_columns=1)]
    if len(uses) < len(purchases):
        lines.append("these figures need both nodes to be running and reachable; the keeper has those of former members")
    if len(tokens) < len(uses):
        lines.append("tokens are unknown for a period with days of 0.18.0 or earlier; choose a later --since")
    if len(tokens) < len(purchases):
        lines.append("the shares leave out members with unknown figures")
    return "\n".join(lines)
