"""The pool in `ledger settle`: what each member has used, and what it pays in total."""

from collections.abc import Mapping
from typing import Annotated, Self

from pydantic import BaseModel, ConfigDict, Field

from live_bridge.tables import format_table
from live_bridge.trade.books import Books
from live_bridge.trade.worth import money_format

_UNKNOWN = "unknown"


class Use(BaseModel):
    """What only a member's own books know of a period. Nobody verifies what a peer states."""

    model_config = ConfigDict(strict=True)

    output_tokens: Annotated[int, Field(ge=0, le=10**18)] | None  # of its own users; None if its books lack some
    gpu_cost: Annotated[float, Field(ge=0.0, le=1e18)]  # in currency

    @classmethod
    def from_books(cls, books: Books, since: str, until: str, credits_per_unit: float) -> Self:
        costs = books.engine_costs(since, until)
        booked = sum(cost for day, _, cost in books.gpu_costs() if since <= day <= until)
        gpu_cost = costs.actual + costs.unrecorded(booked, credits_per_unit)
        return cls(output_tokens=books.own_use(since, until), gpu_cost=gpu_cost)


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
        lines.append("these figures need both nodes to be running and reachable, with a release after 0.18.0")
    if len(tokens) < len(uses):
        lines.append("tokens are unknown for a period with days of 0.18.0 or earlier; choose a later --since")
    if len(tokens) < len(purchases):
        lines.append("the shares leave out members with unknown figures")
    return "\n".join(lines)
