"""Prints tables and CSV whose cells may hold text that a peer has chosen."""

import csv
import io
import json
import math
import sys
from collections.abc import Sequence
from itertools import zip_longest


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


def print_json(document: object) -> None:
    print(json.dumps(document, indent=2, default=str))


def format_table(rows: Sequence[Sequence[str]], *, text_columns: int) -> str:
    """Align the first `text_columns` to the left, and the numbers after them to the right. No line is wrapped."""
    from rich.cells import cell_len  # a node that only serves does not load it

    widths = [max(map(cell_len, column)) for column in zip_longest(*rows, fillvalue="")]
    lines = []
    for row in rows:
        cells = []
        for index, cell in enumerate(row):
            padding = " " * (widths[index] - cell_len(cell))
            cells.append(cell + padding if index < text_columns else padding + cell)
        lines.append("  ".join(cells).rstrip())
    return "\n".join(lines)


def print_table(rows: Sequence[Sequence[str]], *, text_columns: int) -> None:
    print(format_table(rows, text_columns=text_columns), flush=True)
