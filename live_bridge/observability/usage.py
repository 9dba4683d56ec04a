"""`live_bridge usage`: what each API key was served in a period, and its share of the owner's outlay."""

import argparse
import asyncio
import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import asdict
from decimal import Decimal
from functools import cache
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlencode

from pydantic import BaseModel, NonNegativeInt, ValidationError

from live_bridge.api.auth import ApiKeys, ApiKeysError, today
from live_bridge.api.budgets import Balance, budgets_of
from live_bridge.config import NodeSettings, is_pool, is_url
from live_bridge.errors import UserError
from live_bridge.http.types import HttpError
from live_bridge.ledger.rate import own_rate
from live_bridge.node import control
from live_bridge.node.command_client import KEY_VARIABLE, command_client, node_url
from live_bridge.node.stored_settings import command_plan, command_settings
from live_bridge.observability.usage_store import COUNTS, Rows, describe_damage, read_usage, tokens_by_key
from live_bridge.tables import csv_text, print_csv, print_json, print_table, printable
from live_bridge.trade import statement
from live_bridge.trade.books import Books, BooksError
from live_bridge.trade.pool import Use
from live_bridge.trade.worth import money_format

MAX_BYTES = 256 << 20
LOST = "lost usage"
"""In place of a key's name, which has no blanks."""
_NEGLIGIBLE = 0.01
"""Of a period's tokens: a crash loses some seconds of usage."""


class _Row(BaseModel):
    key: str
    model: str
    served: NonNegativeInt
    refused: NonNegativeInt
    in_time: NonNegativeInt
    late: NonNegativeInt
    by_peers: NonNegativeInt
    prompt_tokens: NonNegativeInt
    output_tokens: NonNegativeInt


class _Answer(BaseModel):
    rows: list[_Row]
    budgets: list[Balance] = []


class Report(NamedTuple):
    rows: Rows
    budgets: list[Balance]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "url", nargs="?", metavar="URL", help=f"of a node, which gets the API key in {KEY_VARIABLE} (default: the own node)"
    )
    parser.add_argument(
        "--by", default="key,model", choices=("key,model", "key"), metavar="key", help="add up the models of each key"
    )
    statement.add_period_arguments(parser)
    statement.add_format_arguments(parser)
    control.add_node_arguments(parser)


def run(args: argparse.Namespace) -> int:
    statement.parse_period(args)
    settings = command_settings(args.config, args.data_dir)
    outlay = None
    if args.url:
        if not is_url(args.url):
            raise UserError(f"command line: URL must be http://HOST[:PORT] or https://HOST[:PORT], got {args.url!r}")
        rows, budgets = asyncio.run(_ask(settings, args.url.rstrip("/"), args.since, args.until))
    else:
        data_dir = statement.node_folder(args, settings)
        (rows, budgets), outlay = asyncio.run(read_own(args, settings, data_dir))
    by = args.by.split(",")
    head = [*by, *COUNTS, "outlay"]
    lines = share_outlay(rows, outlay, has_models=len(by) > 1)
    if args.json:
        _print_json(args, head, lines, outlay, budgets)
    elif args.csv or args.excel:
        body = [[csv_text(printable(name)) for name in line.names] + _figures(line) for line in lines]
        print_csv([head, *body], has_byte_order_mark=args.excel)
    else:
        _print_table(head, lines, len(by), outlay)
        _print_budgets(budgets)
    return 0


async def read_own(args: argparse.Namespace, settings: NodeSettings, data_dir: Path) -> tuple[Report, Decimal | None]:
    """Return the usage and the outlay. The books are read first, so that a request that ends meanwhile does not seem lost."""
    since, until = statement.parse_period(args)
    outlay, booked = None, (0, 0)
    try:
        with closing(Books(data_dir)) as books:
            outlay = await _outlay(args.config, settings, data_dir, books, since, until)
            booked = books.own_tokens(since, until)
    except UserError as error:
        sys.stderr.write(f"the outlay is unknown: {error}\n")
    report = await ask_own_node(settings, data_dir, args.since, args.until)
    report = report or Report(read_usage(data_dir, since, until), _stored_budgets(settings, data_dir))
    if damage := describe_damage(data_dir):
        sys.stderr.write(f"warning: {damage}\n")
    if lost := lost_usage(report.rows, *booked):
        report.rows[LOST, ""] = lost
        sys.stderr.write(f"warning: the books have {_tokens(lost)} more tokens than the keys; no key pays for them\n")
    return report, outlay


def lost_usage(rows: Rows, prompt_tokens: int, output_tokens: int) -> list[int] | None:
    """Return COUNTS with the tokens that the books have counted, and the rows lack."""
    *_, prompts, outputs = _sums(rows.values())
    lost = [0] * (len(COUNTS) - 2) + [max(prompt_tokens - prompts, 0), max(output_tokens - outputs, 0)]
    return lost if _tokens(lost) > _NEGLIGIBLE * (prompts + outputs) else None


def _stored_budgets(settings: NodeSettings, data_dir: Path) -> list[Balance]:
    try:
        users = ApiKeys(Path(settings.api.keys_file)).users(None) if settings.api.keys_file else []
    except ApiKeysError as error:
        sys.stderr.write(f"the budgets are unknown: {error}\n")
        return []
    used = cache(lambda first_day, last_day: tokens_by_key(read_usage(data_dir, str(first_day), str(last_day))))
    return [budget.balance(used(budget.first_day, budget.last_day)[budget.key]) for budget in budgets_of(users, today())]


async def _ask(settings: NodeSettings, url: str, since: str | None, until: str | None) -> Report:
    query = urlencode({"since": since or "", "until": until or ""})
    async with command_client(settings, url) as client:
        try:
            with await client.request("GET", f"{url}/usage?{query}", first_byte_timeout_s=30.0) as reply:
                body = await reply.body(MAX_BYTES)
        except HttpError as error:
            raise UserError(f"{error}; is the node running? Without a URL, this command reads its data folder") from None
    if reply.status not in (200, 404):
        raise UserError(f"{url}/usage: refuses the request: {printable(body[:400].decode(errors='replace'))}")
    try:
        answer = _Answer.model_validate_json(body)
    except ValidationError:
        raise UserError(f"{url}/usage: has no usage; is this a node of this version?") from None
    return Report({(row.key, row.model): [getattr(row, name) for name in COUNTS] for row in answer.rows}, answer.budgets)


async def ask_own_node(settings: NodeSettings, data_dir: Path, since: str | None, until: str | None) -> Report | None:
    """Have the folder's node save its usage, and return that; None if it does not run. Another node may have its port by now."""
    with suppress(UserError):
        await control.command(data_dir, "address")
        return await _ask(settings, node_url(settings), since, until)
    return None


async def _outlay(config: Path | None, settings: NodeSettings, data_dir: Path, books: Books, since: str, until: str) -> Decimal:
    """Return the total outlay with the digits that the statement prints. A pool has no statement, and only GPU costs."""
    if (day := books.lost_until()) and since <= day and read_usage(data_dir, since, min(day, until)):
        raise UserError(f"{data_dir}: has lost its books, with the GPU cost up to {day}; restore them, or choose a later --since")
    try:
        read = await statement.read_statement(settings, data_dir, books, since, until)
    except UserError as error:
        plan = command_plan(config, data_dir)
        if isinstance(error, BooksError) or not is_pool(plan.terms):
            raise
        cost = Use.from_books(books, since, until, own_rate(plan, with_policy=True)).gpu_cost
        return Decimal(format(cost, money_format([cost])).replace(",", ""))
    rate = await statement.network_rate(config, data_dir, read.genesis)
    if not rate:
        raise UserError(f"{data_dir} lacks the network's rate; start the node, or name its --config")
    return Decimal(read.figures(rate)["outlay"].replace(",", ""))


def split(amount: int, weights: Sequence[int]) -> list[int]:
    """Split an amount in proportion. What rounding down leaves goes to the largest remainders, and of equal ones to the first."""
    total = sum(weights)
    if not total:
        return [0] * len(weights)
    parts = [divmod(abs(amount) * weight, total) for weight in weights]
    left = abs(amount) - sum(whole for whole, _ in parts)
    raised = set(sorted(range(len(parts)), key=lambda index: -parts[index][1])[:left])
    sign = -1 if amount < 0 else 1
    return [sign * (whole + 1 if index in raised else whole) for index, (whole, _) in enumerate(parts)]


class Line(NamedTuple):
    names: tuple[str, ...]  # key, and model
    counts: Sequence[int]  # COUNTS
    outlay: Decimal | None


def _tokens(counts: Sequence[int]) -> int:
    return counts[-2] + counts[-1]


def _sums(rows: Iterable[Sequence[int]]) -> list[int]:
    return [sum(column) for column in zip([0] * len(COUNTS), *rows, strict=True)]


def share_outlay(rows: Rows, outlay: Decimal | None, *, has_models: bool) -> list[Line]:
    """Split the outlay by tokens, first among keys and then among each key's models. The greatest use comes first."""
    by_key: defaultdict[str, dict[str, Sequence[int]]] = defaultdict(dict)
    for (key, model), counts in sorted(rows.items(), key=lambda row: (-_tokens(row[1]), row[0])):
        by_key[key][model] = counts
    totals = sorted(((key, _sums(models.values())) for key, models in by_key.items()), key=lambda row: (-_tokens(row[1]), row[0]))
    unit = Decimal(1).scaleb(int(outlay.as_tuple().exponent)) if outlay is not None else None
    amounts = split(int(outlay / unit) if outlay and unit else 0, [_tokens(counts) for _, counts in totals])
    lines = []
    for (key, total), amount in zip(totals, amounts, strict=True):
        parts: dict[tuple[str, ...], Sequence[int]] = {(key,): total}
        if has_models:
            parts = {(key, model): counts for model, counts in by_key[key].items()}
        shares = split(amount, [*map(_tokens, parts.values())]) if len(parts) > 1 else [amount]
        lines += [Line(*part, share * unit if unit else None) for part, share in zip(parts.items(), shares, strict=True)]
    if outlay and not any(amounts):  # nobody was served, so it stays with the owner
        lines.append(Line(("", "") if has_models else ("",), _sums(()), outlay))
    return lines


def _figures(line: Line) -> list[str]:
    return [*map(str, line.counts), "" if line.outlay is None else f"{line.outlay:f}"]


def _print_json(
    args: argparse.Namespace, head: list[str], lines: list[Line], outlay: Decimal | None, budgets: list[Balance]
) -> None:
    def number(amount: Decimal | None) -> float | None:
        return None if amount is None else float(amount)

    rows = [dict(zip(head, (*line.names, *line.counts, number(line.outlay)), strict=True)) for line in lines]
    balances = [asdict(balance) for balance in budgets]
    print_json({"since": args.since, "until": args.until, "outlay": number(outlay), "rows": rows, "budgets": balances})


def _print_table(head: list[str], lines: list[Line], text_columns: int, outlay: Decimal | None) -> None:
    total = Line(("total", " ")[:text_columns], _sums(line.counts for line in lines), outlay)
    rows = [[cell or "-" for cell in (*map(printable, line.names), *_figures(line))] for line in (*lines, total)]
    print_table([head, *rows], text_columns=text_columns)
    if outlay is not None:
        sys.stdout.write("outlay: in the currency of cost_per_hour, split in proportion to prompt plus output tokens\n")


def _print_budgets(budgets: list[Balance]) -> None:
    if budgets:
        rows = [[printable(one.key), one.period, *map(str, (one.tokens, one.used, one.left, one.renews))] for one in budgets]
        sys.stdout.write("\n")
        print_table([["key", "budget for this", "tokens", "used", "left", "renews (00:00 UTC)"], *rows], text_columns=2)
