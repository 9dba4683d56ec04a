"""Reads the dates of a trace as logs and spreadsheets write them."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Literal, get_args

DateOrder = Literal["day_first", "month_first"]
ORDERS: tuple[DateOrder, ...] = get_args(DateOrder)
_DATE_AND_TIME = re.compile(
    r"""
    (?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,?\s+)?
    (?P<date>\w+[-./\s]+\w+[-./,\s]+\d+)\.?
    (?:
        [\sT:,@]+(?P<hour>\d{1,2}):(?P<minute>[0-5]\d)(?::(?P<second>[0-5]\d(?:[.,]\d+)?))?
        \s*(?:(?P<half>[ap])\.?m\.?)?
        \s*(?:Z|UTC|GMT)?(?P<offset>[+-]\d\d(?::?\d\d)?)?(?:\s+UTC)?
    )?
    """,
    re.VERBOSE | re.IGNORECASE,
)
_FORMATS = ("%Y %m %d", "%d %b %Y", "%d %b %y", "%d %B %Y", "%b %d %Y", "%B %d %Y")
_FORMATS_BY_ORDER = {"day_first": ("%d %m %Y", "%d %m %y"), "month_first": ("%m %d %Y", "%m %d %y")}


def is_date(text: str) -> bool:
    """Whether a cell is a date and no number, such as 1.234.567 or 20240510."""
    return _DATE_AND_TIME.fullmatch(text) is not None and any(parse(text, order) for order in ORDERS)


def possible_orders(text: str) -> tuple[DateOrder, ...]:
    """List the orders of day and month that the form of a date leaves open; with points, the day comes first."""
    return ORDERS[:1] if re.match(r"\d{4}|\d+\.", text) else ORDERS


def parse(text: str, order: DateOrder) -> datetime | None:
    """Read a date with an optional time, in UTC unless it has an offset; None if it is not one."""
    with suppress(ValueError):
        moment = datetime.fromisoformat(text)
        return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    match = _DATE_AND_TIME.fullmatch(text)
    midnight = _midnight(match["date"], order) if match else None
    if match is None or midnight is None:
        return None
    hour = int(match["hour"] or 0)
    if hour > (12 if match["half"] else 23):
        return None
    if match["half"]:
        hour = hour % 12 + (12 if match["half"].lower() == "p" else 0)
    second = float((match["second"] or "0").replace(",", "."))
    return midnight + timedelta(hours=hour, minutes=int(match["minute"] or 0), seconds=second) - _offset(match["offset"] or "+00")


def _offset(text: str) -> timedelta:
    size = timedelta(hours=int(text[1:3]), minutes=int(text[3:].lstrip(":") or 0))
    return -size if text.startswith("-") else size


@lru_cache(maxsize=1024)
def _midnight(date: str, order: DateOrder) -> datetime | None:
    parts = " ".join(re.findall(r"\w+", date))
    for pattern in (*_FORMATS, *_FORMATS_BY_ORDER[order]):
        with suppress(ValueError):
            return datetime.strptime(parts, pattern).replace(tzinfo=UTC)
    return None
