"""Times as people write them: ``1h30m``, ``21:00``, ``yesterday``, ``2026-01-31T12:00``, or a record's timestamp."""

import re
from datetime import UTC, datetime, time, timedelta

import click

from walrusmq.findings.wording import duration_text as duration_text
from walrusmq.runtime.text.iso_durations import parse_iso_duration_ms
from walrusmq.runtime.timing import clocks

EPOCH = datetime.fromtimestamp(0, UTC)
"""Earlier times are clamped to this, because negative timestamps have special meanings in Kafka."""
FIRST_WORDS = ("beginning", "start", "earliest", "oldest")
END_WORDS = ("end", "latest", "newest")
EXAMPLES = "10m, 1h30m, 21:00, yesterday or 2026-01-31T12:00"
MAX_CHARACTERS = 100
"""No valid input is longer. This bounds the work of the regular expressions."""
DAYS_AGO = {"today": 0, "yesterday": 1}
MS_PER_UNIT_BY_DIGITS = {10: 1000, 12: 1, 13: 1}
"""The number of digits tells a timestamp's unit.

Since 2001, timestamps have 10 digits in seconds, and 13 in ms. A number with eight digits is read as a date, such as
20260131.
"""

_CLOCK = re.compile(r"(?:(today|yesterday) ?)?(?:([0-9]{1,2})(:[0-9]{2}(?::[0-9]{2})?))?", re.IGNORECASE)
_DAY_AND_MONTH = re.compile(r"[0-9]{1,2}[./-][0-9]{1,2}[./-][0-9]{2}")


def parse_moment(text: str, now: datetime | None = None) -> datetime:
    """Read a time, or how long ago it was. A time without a zone is local. Raises ValueError."""
    from walrusmq.broker.settings.typed_values import WrongValue

    words = " ".join(text.split())
    cause = ""
    try:
        if 0 < len(words) <= MAX_CHARACTERS:
            return max(_moment(words, now or clocks.wall_datetime()), EPOCH)
    except WrongValue as error:
        cause = f" ({error})"
    except ValueError, OverflowError:
        pass
    raise ValueError(f"{text[:MAX_CHARACTERS]!r} isn't a time like {EXAMPLES}{cause}")


def duration_ms_of(_: click.Context, __: click.Parameter, text: str | None) -> int | None:
    """The callback of an option that takes a duration with a unit."""
    from walrusmq.broker.settings.typed_values import WrongValue, parse_duration

    if text is None:
        return None
    if not text.strip()[-1:].isalpha():
        raise click.BadParameter(f"{text!r} isn't a duration with a unit, such as 30d or 12h")

    try:
        return parse_duration(text)
    except WrongValue as error:
        raise click.BadParameter(str(error)) from None


def _moment(text: str, now: datetime) -> datetime:
    from walrusmq.broker.settings.typed_values import WrongValue, parse_duration

    if text.lower() == "now":
        return now
    if text == "0":
        return EPOCH
    if clock := _CLOCK.fullmatch(text):
        return _on_a_recent_day(clock[1], time.fromisoformat(f"{clock[2]:0>2}{clock[3]}") if clock[2] else time(), now)
    if text.isdecimal() and len(text) != len("20260131"):
        if len(text) not in MS_PER_UNIT_BY_DIGITS:
            raise WrongValue("a number needs a unit, unless it is a timestamp in ms or seconds since 1970")
        return EPOCH + timedelta(milliseconds=int(text) * MS_PER_UNIT_BY_DIGITS[len(text)])
    if _DAY_AND_MONTH.match(text):
        raise WrongValue("countries differ in the order of day and month: begin with the year")
    if (age_ms := parse_iso_duration_ms(text)) is not None:
        return now - timedelta(milliseconds=age_ms)
    if text[-1].isalpha() and ":" not in text:
        age = text.removeprefix("-").removesuffix(" ago")
        return now - timedelta(milliseconds=parse_duration(age))
    return datetime.fromisoformat(text.upper().replace(" UTC", "Z")).astimezone()


def _on_a_recent_day(day: str | None, clock: time, now: datetime) -> datetime:
    """Resolve a time of day. Without ``day``, it means the most recent occurrence of that time."""

    def days_ago(days: int) -> datetime:
        return datetime.combine(now.astimezone().date() - timedelta(days), clock).astimezone()

    if day is not None:
        return days_ago(DAYS_AGO[day.lower()])
    return days_ago(0 if days_ago(0) <= now else 1)
