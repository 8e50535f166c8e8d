"""The options of ``produce`` that say how to read a table. Each settles something that a file can leave in doubt."""

import re
import sys
from collections.abc import Callable
from datetime import UTC, datetime, tzinfo
from functools import cache, partial
from typing import Any

import click

from walrusmq.cli.consume.record_lines import unescaped
from walrusmq.cli.parsing.commands import rare_option
from walrusmq.runtime.timing import clocks

#: These options need a schema.
FOR_CELLS = ("decimal", "thousands", "date_formats", "zone", "clock_change")
#: The directives of a date pattern that give a year.
YEAR_LETTERS = "YyGcxs"
#: The no-break and thin spaces, and the apostrophes, with which spreadsheets group digits, and their plain forms.
FINE_MARKS = dict.fromkeys("\xa0\u202f\u2009", " ") | dict.fromkeys("\u2019\u02bc", "'")


class _Mark(click.Choice[str]):
    """A mark for thousands. One that is pasted from a spreadsheet stands for its plain form."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        return super().convert(FINE_MARKS.get(value, value), param, ctx)


def _delimiter(_: click.Context, __: click.Parameter, text: str | None) -> str | None:
    if text is not None and (len(unescaped(text)) != 1 or unescaped(text) in '"\r\n'):
        raise click.BadParameter(r"it must be one character other than a quote, such as ; or \t")
    return text and unescaped(text)


def _lines(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> tuple[range, ...]:
    spans = []
    for word in " ".join(texts).replace(",", " ").split():
        parts = re.fullmatch(r"([1-9][0-9]{0,11})(-([0-9]{0,12}))?", word)
        if parts is None or (parts[3] and int(parts[3]) < int(parts[1])):
            raise click.BadParameter("it must look like 2, 2-4 or 90-")

        last = int(parts[3] or sys.maxsize) if parts[2] else int(parts[1])
        spans.append(range(int(parts[1]), last + 1))
    return tuple(spans)


def _require_text(name: str) -> None:
    try:
        name.encode()
    except UnicodeEncodeError:
        raise click.BadParameter("a column's name must be valid UTF-8") from None


def _columns(_: click.Context, __: click.Parameter, text: str | None) -> tuple[str, ...]:
    _require_text(text or "")
    names = () if text is None else tuple(name.strip() for name in text.split(","))
    if "" in names or len(set(names)) < len(names):
        raise click.BadParameter("each column needs a name of its own, as in id,price")
    return names


def _renamed(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    renamed: dict[str, str] = {}
    for text in texts:
        _require_text(text)
        old, _equals, new = map(str.strip, text.rpartition("="))
        if not old or not new or old in renamed:
            raise click.BadParameter("it must look like 'Unit Price=unit_price', once for each column")
        renamed[old] = new
    return tuple(renamed.items())


@cache
def letters_of(pattern: str) -> frozenset[str]:
    """The directives of a date pattern, without their percent signs."""
    return frozenset(re.findall("%(.)", pattern))


def parse_time(text: str, pattern: str) -> datetime:
    """As strptime. From Python 3.15 on, that refuses a day without a year, where it used to assume 1900."""
    letters = letters_of(pattern)
    if "d" in letters and letters.isdisjoint(YEAR_LETTERS):
        return datetime.strptime(f"{text}|1900", f"{pattern}|%Y")
    return datetime.strptime(text, pattern)


def _date_formats(_: click.Context, __: click.Parameter, patterns: tuple[str, ...]) -> tuple[str, ...]:
    for pattern in set(patterns) - {"raw", "%s", "excel"}:
        try:
            if "%" not in pattern or "%Z" in pattern:  # strptime reads a zone's name, and then ignores it
                raise ValueError(pattern)
            parse_time(clocks.wall_datetime().strftime(pattern), pattern)
        except ValueError, re.error:
            raise click.BadParameter("it must be raw, %s, excel, or a pattern such as %d/%m/%Y, without %Z") from None
    return patterns


def _zone(_: click.Context, __: click.Parameter, text: str | None) -> tzinfo | None:
    if text is None:
        return None
    if text.upper() in ("UTC", "Z"):
        return UTC
    from zoneinfo import ZoneInfo

    try:
        return datetime.strptime(text, "%z").tzinfo if text.startswith(("+", "-")) else ZoneInfo(text)
    except ValueError, KeyError, OSError:
        raise click.BadParameter("it must be like UTC, +02:00 or Europe/Paris (names may need tzdata)") from None


_csv_option = partial(rare_option, section="Tables")
_OPTIONS = (
    _csv_option("--delimiter", callback=_delimiter, metavar="CHARACTER", help="For CSV. Default: found in the file."),
    _csv_option(
        "--header-line",
        type=click.IntRange(0),
        metavar="N",
        help="For CSV. 0 means none. Default: the first after any title.",
    ),
    _csv_option(
        "--skip-lines", "skipped_lines", multiple=True, callback=_lines, metavar="LINES", help="For CSV: such as 2,90-."
    ),
    _csv_option("--columns", callback=_columns, metavar="NAME,...", help="For CSV: new names for all columns."),
    _csv_option(
        "--rename-column", "renamed", multiple=True, callback=_renamed, metavar="OLD=NEW", help="For CSV: rename one."
    ),
    _csv_option("--skip-column", "skipped_columns", multiple=True, metavar="NAME", help="For CSV: leave it out."),
    _csv_option("--quotes/--no-quotes", "has_quotes", default=None, help="For CSV: whether quotes enclose cells."),
    _csv_option("--ragged", "is_ragged", is_flag=True, default=None, help="For CSV: rows may differ in length."),
    _csv_option("--decimal", type=click.Choice((".", ",")), help="For CSV with --schema: the decimal mark."),
    _csv_option("--thousands", type=_Mark(",.' "), metavar="MARK", help="For CSV with --schema: such as , in 12,000."),
    _csv_option(
        "--date-format",
        "date_formats",
        multiple=True,
        callback=_date_formats,
        metavar="PATTERN",
        help="For CSV with --schema: such as %d/%m/%Y, %s (seconds), excel or raw (the field's unit).",
    ),
    _csv_option("--time-zone", "zone", callback=_zone, metavar="ZONE", help="For CSV with --schema: such as UTC."),
    _csv_option(
        "--clock-change",
        type=click.Choice(("before", "after")),
        help="For --time-zone: which offset the skipped or repeated hour has.",
    ),
)


def csv_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options. The command receives them under the names of `Syntax`'s fields."""
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def refuse_unused(given: dict[str, Any], *, is_csv: bool, has_schema: bool) -> None:
    """Raise UsageError if one of these options would be ignored."""
    for option in click.get_current_context().command.params:
        if given.get(option.name or "") in (None, ()):
            continue
        if not is_csv:
            raise click.UsageError(f"{option.opts[0]} needs --format csv")
        if option.name in FOR_CELLS and not has_schema:
            raise click.UsageError(f"{option.opts[0]} needs --schema: without one, cells stay text")

    if given["clock_change"] and given["zone"] is None:
        raise click.UsageError("--clock-change needs --time-zone")
    if given["thousands"] and given["thousands"] == given["decimal"]:
        raise click.UsageError("--thousands and --decimal need different marks")
