"""Times as people write them: ``10m``, ``2026-01-31``, ``2026-01-31T12:00``."""

from __future__ import annotations

import datetime
import re

UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days", "w": "weeks"}
EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)
"""Earlier times are clamped to this, because negative timestamps have special meanings in Kafka."""
EXAMPLES = "10m, 2h, 3d or 2026-01-31T12:00"


def parse_moment(text: str) -> datetime.datetime:
    """Read a time, or how long ago it was. A time without a zone is local. Raises ValueError."""
    try:
        if match := re.fullmatch(r"(\d{1,9})([smhdw])", text):
            age = datetime.timedelta(**{UNITS[match[2]]: int(match[1])})
            return max(datetime.datetime.now(datetime.UTC) - age, EPOCH)
        return max(datetime.datetime.fromisoformat(text).astimezone(), EPOCH)
    except (ValueError, OverflowError):
        raise ValueError(f"{text!r} isn't a time like {EXAMPLES}") from None
