"""Names in pytest's report what the fixtures have left on an existing broker, because it may be somebody else's."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from walrusmq.runtime.text.plurals import first_few
from walrusmq.testing.strict.notes import MAX_SHOWN, quoted

ATTRIBUTE = "walrus_spared"
"""xdist sends a report's attributes along."""
OPTION = "--walrus-broker-is-mine"
WHY = (
    "These appeared during the tests, and may be somebody else's: the broker had topics when the run began, and no "
    "test gave these names to a method of the fixture.\n"
    f"If nobody else uses this broker, add {OPTION}. The fixture then deletes all that appears during a test."
)

SPARED: set[tuple[str, str]] = set()
"""The topics and groups that no report has got yet, each after its kind."""


def add_spared(report: Any) -> None:
    """Move the names to the report of a test's teardown."""
    if SPARED and report.when == "teardown":
        setattr(report, ATTRIBUTE, [list(entry) for entry in SPARED])
        SPARED.clear()


def write_spared(terminal: Any, reports: Sequence[Any]) -> None:
    """Write the section, if anything has stayed."""
    spared = SPARED | {(kind, name) for report in reports for kind, name in getattr(report, ATTRIBUTE, ())}
    SPARED.clear()
    if not spared:
        return

    terminal.section(f"left on the broker at {terminal.config.getoption('--walrus-bootstrap')}")
    for wanted in ("topic", "group"):
        if names := [quoted(name) for kind, name in sorted(spared) if kind == wanted]:
            terminal.line(f"{wanted}s: {first_few(names, MAX_SHOWN)}")
    terminal.line(WHY)
