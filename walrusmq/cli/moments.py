"""Times as people write them: ``10m``, ``2026-01-31``, ``2026-01-31T12:00``."""

from __future__ import annotations

import datetime
import re

UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days", "w": "weeks"}
EXAMPLES = "10m, 2h, 3d or 2026-01-31T12:00"


def parse_moment(text: str) -> datetime.datetime:
    """Read a time, or how long ago it was. A time without a zone is local. Raises ValueError."""
    try:
        if match := re.fullmatch(r"(\d{1,9})([smhdw])", text):
            return datetime.datetime.now(datetime.UTC) - datetime.timedelta(**{UNITS[match[2]]: int(match[1])})
        return datetime.datetime.fromisoformat(text).astimezone()
    except (ValueError, OverflowError):
        raise ValueError(f"{text!r} isn't a time like {EXAMPLES}") from None
