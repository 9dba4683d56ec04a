"""Prints tables and CSV whose cells may hold text that a peer has chosen."""

import csv
import io
import math
import sys
from collections.abc import Sequence


def printable(text: str) -> str:
    return "".join(filter(str.isprintable, text))


def attainment_text(share: float) -> str:
    """Round down, so that no miss disappears in 100.0% or in a target."""
    return f"{math.floor(1000.0 * share + 1e-9) / 10.0:.1f}%"


def csv_text(text: str) -> str:
    """Text that does not begin with a letter gets an apostrophe, so that no spreadsheet reads a formula or a number."""
    return f"'{text}" if text and not text[0].isalpha() else text


def print_csv(rows: Sequence[Sequence[str]], *, has_byte_order_mark: bool) -> None:
    """Print UTF-8, which Excel recognises only by the byte order mark."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8")
    if has_byte_order_mark:
        sys.stdout.write("\N{BYTE ORDER MARK}")
    csv.writer(sys.stdout, lineterminator="\n", quoting=csv.QUOTE_ALL).writerows(rows)


def format_table(rows: Sequence[Sequence[str]], *, text_columns: int) -> str:
    """Align the first `text_columns` to the left, and the numbers after them to the right. No line is wrapped."""
    from rich.console import Console  # a node that only serves does not load it
    from rich.table import Column, Table

    columns = (Column(justify="left" if index < text_columns else "right") for index in range(len(rows[0])))
    table = Table.grid(*columns, padding=(0, 2))
    for row in rows:
        table.add_row(*row)
    text = io.StringIO()
    Console(file=text, width=sys.maxsize, color_system=None, markup=False, emoji=False, force_jupyter=False).print(table)
    return "\n".join(line.rstrip() for line in text.getvalue().splitlines())


def print_table(rows: Sequence[Sequence[str]], *, text_columns: int) -> None:
    print(format_table(rows, text_columns=text_columns), flush=True)
