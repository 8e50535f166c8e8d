"""Reads durations of ISO 8601, such as ``P1DT2H30M``. As in Java, there are no months or years."""

import re

_NUMBER = r"([0-9]+(?:[.,][0-9]*)?|\.[0-9]+)"
_DURATION = rf"(?ai)P(?=.)(?:([0-9]+)D)?(?:T(?=.)(?:{_NUMBER}H)?(?:{_NUMBER}M)?(?:{_NUMBER}S)?)?"
_UNITS_MS = (86_400_000, 3_600_000, 60_000, 1000)
MAX_DURATION_MS = 2**62
"""A longer duration counts as this, so that a time before or after it still fits into a timestamp."""


def parse_iso_duration_ms(text: str) -> int | None:
    """Returns None if the text isn't such a duration."""
    match = re.fullmatch(_DURATION, text)
    if match is None:
        return None

    numbers = [float(number.replace(",", ".")) for number in match.groups(default="0")]
    duration_ms = sum(number * unit_ms for number, unit_ms in zip(numbers, _UNITS_MS, strict=True))
    return round(min(duration_ms, MAX_DURATION_MS))
