"""Finds the last release in the manual's table."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SOURCE_FOLDERS = ("walrusmq", "broker", "consensus", "metrics", "protocol", "segments")


def last_release() -> str:
    """Its commit."""
    table = (ROOT / "docs" / "releases.md").read_text("utf-8")
    return re.findall(r"^\| [\d.]+ \| `(\w+)` \|", table, re.MULTILINE)[-1]
