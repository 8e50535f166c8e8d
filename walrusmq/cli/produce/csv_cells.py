"""Reads a table's cells by the types of a schema's fields. A cell with two possible meanings is refused. No I/O."""

import re
import shlex
from array import array
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, time, timedelta, tzinfo
from decimal import Decimal
from functools import cache

from walrusmq.cli.produce.csv_layout import NO_VALUES
from walrusmq.cli.produce.csv_options import FINE_MARKS, YEAR_LETTERS, letters_of, parse_time
from walrusmq.cli.produce.notices import Note, warning
from walrusmq.schemas.json_text import read_exactly, shown
from walrusmq.schemas.schema import FieldForm, FieldKind

#: In accounts, a dash stands for zero.
MISSING = NO_VALUES - {"-"}
BOOLEANS = dict.fromkeys(("true", "t", "yes", "y", "1", "1.0"), True)
BOOLEANS |= dict.fromkeys(("false", "f", "no", "n", "0", "0.0"), False)
NOT_FINITE = {"nan": "NaN", "inf": "Infinity", "infinity": "Infinity", "-inf": "-Infinity", "-infinity": "-Infinity"}
NUMBERS = FieldKind.INTEGER | FieldKind.FLOAT | FieldKind.DECIMAL
MOMENTS = FieldKind.DATE | FieldKind.TIME | FieldKind.TIMESTAMP | FieldKind.LOCAL_TIMESTAMP

#: The date formats for a number in the field's own unit, for seconds since 1970, and for a spreadsheet's days.
RAW = "raw"
SECONDS = "%s"
EXCEL = "excel"
EXCEL_EPOCH = datetime(1899, 12, 30)
#: As days since 1970, these numbers could also be years. Those from the limit on could be a spreadsheet's dates.
YEARS = range(1800, 2200)
FIRST_SPREADSHEET_DAY = 25_569
#: From 1973 to 2286. A timestamp outside of these seconds probably has another unit than its field.
USUAL_SECONDS = range(10**8, 10**10)
#: A number with no more decimals than cents have is taken to be exact.
MAX_EXACT_DECIMALS = 2
#: The dates that Python, spreadsheets and databases give to a time of day.
NO_DATES = frozenset(("1899-12-30", "1899-12-31", "1900-01-01", "1904-01-01", "1970-01-01"))

_PLAIN_MARKS = str.maketrans(FINE_MARKS)
_TEXT = FieldForm(FieldKind.TEXT, is_nullable=False)
_NUMBER = re.compile(r"[-+]?(?:[0-9]{1,1000}+\.?[0-9]{0,1000}+|\.[0-9]{1,1000}+)(?:[eE][-+]?[0-9]{1,3})?")
_WHOLE = re.compile(r"(-?[0-9]{1,20})(?:\.0)?")
_THOUSANDS = re.compile(r"[-+]?[1-9][0-9]{0,2}\.000")
#: Spreadsheets, R and pandas save a long number with only its first digits.
_ROUNDED = re.compile(
    r"-?[0-9]\.(?:[0-9]{1,5}E\+0?1[1-9]|[0-9]{5}e\+(?:0[6-9]|1[0-9])"
    r"|[0-9]{12,14}[eE]\+0?1[5-9]|[0-9]{15,16}e\+1[6-9])"
)
_GROUPED = re.compile(r"[-+]?[1-9][0-9]{0,2}([,.' ])[0-9]{3}(?:\1[0-9]{3}){0,30}(?:(?!\1)[.,][0-9]{1,100})?")
_DIGITS = re.compile(r"[0-9]+")
_OFFSET = re.compile(r"Z|[-+][0-9]{2}:?[0-9]{2}(?::?[0-9]{2})?")
_NUMERIC_PARTS = re.compile(r"%z|(?:%[YymdjHIMSfGVUWuw]|[0-9])+")
_SAYS_UTC = re.compile(r"(?:[0-9] ?Z|UTC|GMT)(?! ?[-+][0-9]|[A-Za-z])")
_BASIC_DATE = re.compile(r"[12][0-9]{3}(?:0[1-9]|1[0-2])[0-3][0-9](?:[0-9]{4}|[0-9]{6})?")
_YEAR_FIRST = re.compile(r"\A([0-9]{4})[-/.]([0-9]{1,2})[-/.]([0-9]{1,2})(?=\Z|[ T])")
_ISO_START = re.compile(r"[0-9]{4}-?[0-9W]{2,3}-?[0-9]{1,2}(?:\Z|[ T])")
#: Python takes any fraction for one of a second, so it would read 09.30 as 09:00:00.3.
_FRACTION_WITHOUT_SECONDS = re.compile(r"[ T][0-9]{2}(?::?[0-9]{2})?[.,]")
_SHORT_HOUR = re.compile(r"(?<![^ T])(?=[0-9]:)")
_RFC_3339 = re.compile(r"[0-9-]{10}T[0-9:]{8}(?:\.[0-9]{1,9})?(?:Z|[-+][0-9]{2}:[0-9]{2})")

_LITERAL_PM = re.compile(r"(?<![A-Za-z%])[Pp][Mm](?![A-Za-z])|(?<=%[HIMS])[Pp][Mm](?![A-Za-z])")


class Misread(ValueError):
    """A cell proves that a date format stores wrong values."""


class CellReader:
    """Turns rows into the JSON that a schema takes. ``decimal`` is None unless the user has named the mark.

    ``note`` gets one warning of each kind, for cells that contradict an option.
    """

    def __init__(
        self,
        forms: Mapping[str, FieldForm],
        *,
        decimal: str | None,
        date_formats: Sequence[str],
        zone: tzinfo | None,
        thousands: str | None = None,
        clock_change: str | None = None,
        note: Note = lambda _: None,
    ) -> None:
        self._forms = {name: _with_dates(form, date_formats, zone) for name, form in forms.items()}
        self._decimal = decimal
        self._date_formats = date_formats
        self._zone = zone
        self._thousands = thousands
        self._clock_change = clock_change
        self._note = note

        self._warned: set[str] = set()
        self._used_formats = {RAW}
        self._has_used_zone = False

    def closing_notes(self) -> Iterator[str]:
        """What the user should know after the last row."""
        for pattern in self._date_formats:
            if pattern not in self._used_formats:
                yield f"--date-format {pattern} had no effect: no cell of a date or time has that form."
        if self._zone is not None and not self._has_used_zone:
            yield "--time-zone had no effect: it is for cells without a zone, in a field that needs one."

    def read(self, row: Mapping[str, str]) -> dict[str, object]:
        """Raises ValueError, which names the column."""
        typed: dict[str, object] = {}
        for name, cell in row.items():
            form = self._forms.get(name, _TEXT)
            text = cell.strip()
            if not cell and form.is_nullable:
                typed[name] = None
            elif FieldKind.TEXT in form.kinds or (form.needs_text and not text):
                typed[name] = cell
            elif text:  # an empty cell gets the field's default
                try:
                    typed[name] = self._value(text, form)
                except ValueError as error:
                    problem = f"{shown(text)} in the column {shown(name)} {error}"
                    if not form.text_kinds or isinstance(error, Misread):
                        raise ValueError(problem) from None

                    self._warn_once(f"text in {name}", f"{problem}. Such cells are sent as they are")
                    typed[name] = cell
        return typed

    def _warn_once(self, kind: str, text: str) -> None:
        if kind not in self._warned:
            self._warned.add(kind)
            self._note(warning(text))

    def _value(self, text: str, form: FieldForm) -> object:
        kinds = form.kinds
        word = text.lower()
        if text in form.symbols:
            return text
        if FieldKind.FLOAT in kinds and word in NOT_FINITE:
            return NOT_FINITE[word]
        if word in MISSING and form.is_nullable:
            if symbol := next((symbol for symbol in form.symbols if symbol.lower() == word), None):
                raise ValueError(f"could be null or {symbol}: leave the cell empty, or write {symbol}")
            return None

        plain = text if text.isascii() else text.translate(_PLAIN_MARKS)
        if kinds & NUMBERS and (number := self._number(plain, form)) is not None:
            return number
        if FieldKind.BOOLEAN in kinds and word in BOOLEANS:
            return BOOLEANS[word]
        if FieldKind.OTHER in kinds or text.startswith(("{", '"')) or text == "null":
            return _json_or_text(text)

        if word in MISSING:
            raise ValueError("is a missing value, but the field can't be null")
        if kinds & MOMENTS:
            return self._moment(text, form)
        raise ValueError(f"isn't a number{self._advise(plain)}" if kinds & NUMBERS else "is neither true nor false")

    def _advise(self, text: str) -> str:
        """Each option that reads a number, with what it would make of it."""
        ways = []
        if self._thousands is None and (grouped := _GROUPED.fullmatch(text)) and grouped[1] != self._decimal:
            ways.append(f"--thousands {grouped[1]!r} for {text.replace(grouped[1], '')}")

        may_be_decimal = self._decimal is None and self._thousands != "," and "," in text
        if may_be_decimal and _NUMBER.fullmatch(plain := self._without_thousands(text).replace(",", ".")):
            ways.append(f"--decimal ',' for {float(plain)}")
        return f": add {', or '.join(ways)}" if ways else ""

    def _without_thousands(self, text: str) -> str:
        if self._thousands and (grouped := _GROUPED.fullmatch(text)) and grouped[1] == self._thousands:
            return text.replace(self._thousands, "")
        return text

    def _number(self, text: str, form: FieldForm) -> object:
        """None if the text isn't a number."""
        text = self._without_thousands(text)
        has_comma = self._decimal == "," or self._thousands == "."
        if has_comma:
            text = text.translate(str.maketrans(",.", ".,"))
        if not _NUMBER.fullmatch(text):
            return None

        number = Decimal(text)
        if form.kinds & NUMBERS == FieldKind.FLOAT and (changed := _changed_by_float(number, form)):
            self._warn_once("float", f"{text} would be stored as {changed}: its field's type has too few digits")
        if form.kinds & NUMBERS != FieldKind.INTEGER:
            try:
                return read_exactly(str(number))
            except ValueError:
                raise ValueError("is too large or too long") from None

        if number != number.to_integral_value():
            raise ValueError(f"isn't a whole number{'' if has_comma else self._advise(text)}")
        if self._decimal is None and self._thousands is None and _THOUSANDS.fullmatch(text):
            raise ValueError(f"has two meanings{self._advise(text)}, or --decimal '.' for {int(number)}")

        if has_comma and _ROUNDED.fullmatch(text):
            advice = "export the column as text, or with all its digits"
            self._warn_once("rounded", f"whole numbers such as {text} look rounded by a spreadsheet: {advice}")
        elif self._decimal is None and _ROUNDED.fullmatch(text):
            raise ValueError("looks rounded by a spreadsheet: if it is exact, add --decimal '.'")
        return int(number)

    def _moment(self, text: str, form: FieldForm) -> int | str:
        """A number in the field's own unit, or text in ISO 8601."""
        moment = self._in_given_format(text, form)
        if moment is None and (whole := _WHOLE.fullmatch(text)):
            text = whole[1]
            is_date = FieldKind.DATE in form.kinds and _BASIC_DATE.fullmatch(text)  # no day has so high a number
            if (RAW in self._date_formats and not is_date) or _is_plainly_raw(text, form):
                return int(text)
            if len(text) != len("20300131") or not _BASIC_DATE.fullmatch(text):
                raise ValueError(
                    f"has no certain unit: add --date-format {RAW} for the field's own, {SECONDS} for seconds since "
                    f"1970, {EXCEL} for a spreadsheet's days, or a pattern such as %Y%m%d%H%M"
                )

        is_iso = moment is None
        if moment is None:
            dated = f"1970-01-01 {text}" if form.kinds & MOMENTS == FieldKind.TIME else text
            moment = _in_iso_format(dated, self._date_formats)

        if FieldKind.DATE in form.kinds and moment.time() == time():
            return moment.date().isoformat()
        if FieldKind.TIMESTAMP in form.kinds:  # the text may have nanoseconds, which a datetime lacks
            return text if is_iso and _RFC_3339.fullmatch(text) else self._with_zone(moment, text).isoformat()
        if FieldKind.LOCAL_TIMESTAMP in form.kinds:
            return moment.isoformat()
        if FieldKind.TIME in form.kinds:
            if is_iso and moment.utcoffset():
                raise ValueError("has a time zone or a second time: to drop a zone, add a --date-format with %z")
            if moment.date().isoformat() not in NO_DATES:
                cause = "their field takes a time of day"
                self._warn_once("dated", f"cells such as {shown(text)} lose their date, since {cause}")
            return moment.time().isoformat()
        raise ValueError("has a time of day, but the field takes only a date")

    def _in_given_format(self, text: str, form: FieldForm) -> datetime | None:
        """The formats apply to all columns, so several may fit. Raises ValueError if they disagree."""
        fitting: dict[datetime, str] = {}
        for pattern in self._date_formats:
            with suppress(ValueError, OverflowError, OSError):  # another column may have this format
                fitting[_in_format(text, pattern)] = pattern
                self._used_formats.add(pattern)

        if not fitting:
            _refuse_swapped_day(text, self._date_formats, form)
            _refuse_missing_digits(text, self._date_formats)

        patterns = list(fitting.values())
        if len(patterns) > 1 and SECONDS in patterns and int(float(text)) not in USUAL_SECONDS:
            patterns.remove(SECONDS)
        if RAW in self._date_formats and (whole := _WHOLE.fullmatch(text)) and _is_plainly_raw(whole[1], form):
            patterns.append(RAW)

        if len(patterns) > 1:
            raise ValueError(f"fits both {shown(patterns[0])} and {shown(patterns[1])}: give only one as --date-format")

        if patterns and patterns[0] not in (RAW, EXCEL):
            _refuse_wrong_hour(text, patterns[0])
            for loss in _find_lost_parts(patterns[0], needs_date=FieldKind.TIME not in form.kinds):
                self._warn_once(loss, loss)
        return next((moment for moment, pattern in fitting.items() if pattern in patterns), None)

    def _with_zone(self, moment: datetime, text: str) -> datetime:
        if moment.tzinfo is not None:
            return moment
        if self._zone is None:
            raise ValueError("has no time zone: add --time-zone UTC, or a name such as Europe/Paris")

        self._has_used_zone = True
        before = moment.replace(tzinfo=self._zone)
        after = before.replace(fold=1)
        if before.utcoffset() and _SAYS_UTC.search(text):  # a pattern may have the zone as plain text
            advice = "use --time-zone UTC, or %z for a Z in --date-format"
            self._warn_once("UTC", f"{shown(text)} says that it is in UTC, but is read by --time-zone: {advice}")
        if self._clock_change is None and before.utcoffset() != after.utcoffset():
            raise ValueError(
                f"is skipped or repeated when the clocks change: add --clock-change before for {before:%z}, or "
                f"--clock-change after for {after:%z}. If the table has both, write their offsets into those cells, "
                "in the form 2030-10-27T02:30+02:00"
            )
        return after if self._clock_change == "after" else before


def _with_dates(form: FieldForm, date_formats: Sequence[str], zone: tzinfo | None) -> FieldForm:
    """A schema that takes any text for a date gets the cell as it is, unless an option says how to read it."""
    is_meant = date_formats or (zone is not None and FieldKind.TIMESTAMP in form.text_kinds)
    return form._replace(kinds=form.text_kinds) if form.text_kinds and is_meant else form


@cache
def _find_lost_parts(pattern: str, *, needs_date: bool) -> list[str]:
    """strptime drops or makes up a part of the time if these don't come together."""
    letters = letters_of(pattern)
    applies = {
        "ignores AM and PM: with %p, write the hour as %I": "p" in letters and "I" not in letters,
        "reads 12:30 as 00:30: add %p, or write the hour as %H": "I" in letters and "p" not in letters,
        "has a day but no month: the month is %m, and %M is the minute": "d" in letters and letters.isdisjoint("mbBj"),
        "has no year, so 1900 is sent: add the year to the cells": needs_date and letters.isdisjoint(YEAR_LETTERS),
    }
    return [f"--date-format {pattern} {loss}" for loss in applies if applies[loss]]


def _in_format(text: str, pattern: str) -> datetime:
    if pattern == RAW:
        raise ValueError("only the field knows its unit")
    if pattern == SECONDS:
        return datetime.fromtimestamp(float(text), UTC)
    if pattern == EXCEL:
        return EXCEL_EPOCH + timedelta(seconds=round(float(text) * 86_400))
    return parse_time(_with_leading_zeros(text, pattern), pattern)


def _with_leading_zeros(text: str, pattern: str) -> str:
    """Spreadsheets drop them from a number such as 0130, and strptime would then cut ``%H%M`` after 13."""
    pieces = []
    at = 0
    for run in _NUMERIC_PARTS.findall(pattern):
        found = (_OFFSET if run == "%z" else _DIGITS).search(text, at)
        if found is None:
            break

        pieces += [text[at : found.start()], _padded(found[0], run)]
        at = found.end()

    return "".join(pieces) + text[at:]


def _changed_by_float(number: Decimal, form: FieldForm) -> str | None:
    """What a float makes of an amount or an id, if that differs. A measurement with more decimals may be rounded."""
    decimals = -int(number.as_tuple().exponent)
    if not 0 <= decimals <= MAX_EXACT_DECIMALS:
        return None

    nearest = array("f" if form.is_single else "d", [float(number)])[0]
    stored = f"{nearest:.{decimals}f}"
    return None if Decimal(stored) == number else stored


def _padded(digits: str, run: str) -> str:
    if run.count("%") < 2 or "%f" in run:
        return digits

    padded = digits.zfill(len(EXCEL_EPOCH.strftime(run)))
    if run.startswith("%Y") and padded != digits:
        raise ValueError("a year has no leading zero, so another digit is missing")
    return padded


def _refuse_missing_digits(text: str, patterns: Sequence[str]) -> None:
    for pattern in patterns:
        try:
            parse_time(text, pattern)
        except ValueError:
            continue
        raise ValueError(f"has too few digits for {pattern}: write each part with its leading zero")


def _refuse_swapped_day(text: str, patterns: Sequence[str], form: FieldForm) -> None:
    """If a cell fits only with its day and month exchanged, the cells that do fit are misread."""
    if form.kinds & MOMENTS == FieldKind.TIME:
        return
    if (whole := _WHOLE.fullmatch(text)) and (RAW in patterns or _is_plainly_raw(whole[1], form)):
        return

    for pattern in patterns:
        swapped = _with_day_and_month_exchanged(pattern)
        if swapped != pattern and _try_format(text, swapped) is not None:
            raise Misread(
                f"fits --date-format {pattern} only with its day and month exchanged, "
                f"so other cells would get wrong dates: use --date-format {shlex.quote(swapped)}"
            )


def _refuse_wrong_hour(text: str, pattern: str) -> None:
    """Refuse a cell whose AM or PM contradicts the hour that a fitting pattern reads."""
    mended = _with_twelve_hours(pattern)
    if mended == pattern or (meant := _try_format(text, mended)) is None:
        return

    read = _in_format(text, pattern)
    if read.hour != meant.hour:
        raise Misread(f"would be read as {read:%H:%M}, not {meant:%H:%M}: use --date-format {shlex.quote(mended)}")


@cache
def _with_day_and_month_exchanged(pattern: str) -> str:
    return _with_directives(pattern, {"%d": "%m", "%m": "%d"}) if letters_of(pattern) >= {"d", "m"} else pattern


@cache
def _with_twelve_hours(pattern: str) -> str:
    """The pattern that heeds AM and PM. It is the same if its cells have neither."""
    marked = pattern if "p" in letters_of(pattern) else _LITERAL_PM.sub("%p", pattern, count=1)
    return _with_directives(marked, {"%H": "%I"}) if "p" in letters_of(marked) else pattern


def _with_directives(pattern: str, replacements: Mapping[str, str]) -> str:
    return re.sub("%.", lambda found: replacements.get(found[0], found[0]), pattern)


def _try_format(text: str, pattern: str) -> datetime | None:
    try:
        return _in_format(text, pattern)
    except ValueError, re.error:  # a pattern can't have a directive twice
        return None


def _is_plainly_raw(digits: str, form: FieldForm) -> bool:
    """Whether a whole number can only be meant in the unit of its field."""
    number = int(digits)
    if FieldKind.DATE in form.kinds:
        return number < FIRST_SPREADSHEET_DAY and number not in YEARS
    if FieldKind.TIME in form.kinds:
        return number == 0 or len(digits) > len("235959")
    if not form.units_per_second or _BASIC_DATE.fullmatch(digits):
        return False
    return number == 0 or abs(number) // form.units_per_second in USUAL_SECONDS


def _in_iso_format(text: str, tried_formats: Sequence[str]) -> datetime:
    """Read a date that begins with its year. Countries differ in the order of the others."""
    text = _YEAR_FIRST.sub(lambda date: f"{date[1]}-{date[2]:0>2}-{date[3]:0>2}", text.upper())
    text = _SHORT_HOUR.sub("0", text).replace(" UTC", "Z")
    if _ISO_START.match(text) and not _FRACTION_WITHOUT_SECONDS.search(text):
        with suppress(ValueError):
            return datetime.fromisoformat(text)

    advice = "add --date-format, such as %d/%m/%Y or %m/%d/%Y"
    if tried_formats:
        advice = (
            f"it doesn't fit {' or '.join(map(shown, tried_formats))} either, so correct --date-format, or add another"
        )
    raise ValueError(f"isn't a date or time like 2030-01-31 09:30: {advice}")


def _json_or_text(text: str) -> object:
    """What isn't JSON stays text, for the schema to judge."""
    try:
        return read_exactly(text)
    except ValueError:
        return text
