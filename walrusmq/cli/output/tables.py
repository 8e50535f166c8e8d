"""Tables: coloured on a terminal, plain lines in a pipe."""

import sys
from collections.abc import Sequence

import click

from walrusmq.cli.output.terminal import one_line

GAP = 2
UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
STEP = 1024


def size_text(size_bytes: int) -> str:
    """A size for a table's cell, such as ``1.5 MiB``."""
    size = float(size_bytes)
    for unit in UNITS:
        if size < STEP or unit == UNITS[-1]:
            break
        size /= STEP
    return f"{size_bytes} B" if unit == UNITS[0] else f"{size:.1f} {unit}"


def show_table(headings: Sequence[str], rows: Sequence[Sequence[str]], *, key_columns: int = 1) -> None:
    """Print rows under their headings, with control characters escaped.

    A terminal gets colours. Columns that don't fit its width go into further tables, which repeat the key columns.
    """
    lines = [headings, *([one_line(text) for text in row] for row in rows)]
    if sys.stdout.isatty():
        _draw(lines, key_columns)
        return
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        click.echo((" " * GAP).join(text.ljust(width) for text, width in zip(line, widths, strict=True)).rstrip())


def _draw(lines: Sequence[Sequence[str]], key_columns: int) -> None:
    from rich.cells import cell_len  # imported lazily: rich doubles a command's import time
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    console = Console()
    widths = [max(map(cell_len, column)) for column in zip(*lines, strict=True)]
    for number, columns in enumerate(_fit_columns(widths, key_columns, console.width)):
        if number:
            console.print()
        table = Table(box=None, pad_edge=False, padding=(0, GAP, 0, 0), header_style="bold cyan")
        for column in columns:
            table.add_column(Text(lines[0][column]), overflow="fold")
        for row in lines[1:]:
            table.add_row(*(Text(row[column]) for column in columns))  # as Text, so that nothing counts as markup
        console.print(table)


def _fit_columns(widths: Sequence[int], key_columns: int, room: int) -> list[list[int]]:
    """The columns of each table. A table has at least one column besides the keys, even if its text must wrap."""
    tables = [list(range(key_columns))]
    for column in range(key_columns, len(widths)):
        needed = sum(widths[index] + GAP for index in tables[-1]) + widths[column]
        if needed > room and len(tables[-1]) > key_columns:
            tables.append(list(range(key_columns)))
        tables[-1].append(column)
    return tables
