"""Puts the brokers' notes into pytest's report: with the test that fails, or in one section at the end."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from walrusmq.runtime.text.plurals import counted
from walrusmq.testing.strict.notes import HEADING, NOTES, Note, list_effects

if TYPE_CHECKING:
    import pytest

REMARKS = "walrus_remarks"
"""The ini option, and the attribute of a report. xdist sends a report's attributes along."""
SWITCH = (
    "These tests may pass here and fail on Kafka. `pytest --walrus-strict` gives the broker Kafka's ways. "
    f"To hide this, set {REMARKS} = false"
)
ADVICE = "If the test passes without the switch, its code relies on something that Kafka doesn't promise."
UNUSED_SETTINGS = (
    "walrus_settings had no effect, because it applies only to walrus_session and --walrus-port. "
    "walrus_defaults applies to all test brokers"
)

_effects: list[Note] = []
"""What strict brokers have done since the present test's set-up began."""


def add_notes(report: pytest.TestReport) -> None:
    """Give a report of a test's set-up, call or teardown the notes that have arrived."""
    notes = NOTES.take()
    if report.when == "setup":
        _effects.clear()
    _effects.extend(note for note in notes if not note.is_remark and note not in _effects)

    if remarks := [[note.kind, note.text] for note in notes if note.is_remark]:
        setattr(report, REMARKS, remarks)
    if report.failed and _effects:
        report.sections.append(("walrus strict", f"{HEADING}\n{list_effects(_effects)}\n{ADVICE}"))


def write_summary(terminal: Any, reports: Sequence[Any]) -> None:
    """Notes that no test has taken are from a broker that xdist's workers share."""
    left = NOTES.take()
    if terminal.stats.get("failed") and (effects := list_effects(left)):
        terminal.section("walrus strict")
        terminal.line(f"{HEADING} of --walrus-port\n{effects}")

    found = [(report.nodeid, kind, text) for report in reports for kind, text in getattr(report, REMARKS, ())]
    found += [("some test", note.kind, note.text) for note in left if note.is_remark]
    if found and terminal.config.getini(REMARKS):
        terminal.section("WalrusMQ is kinder than Kafka")
        for line in (*_one_of_each_kind(found), SWITCH):
            terminal.line(line)

    if _were_settings_unused(terminal.config, reports):
        terminal.line(UNUSED_SETTINGS, yellow=True)


def _were_settings_unused(config: pytest.Config, reports: Sequence[Any]) -> bool:
    """Whether tests have had brokers of their own, and none has had a broker that ``walrus_settings`` applies to."""
    fixtures = {name for report in reports for name in getattr(report, "walrus_fixtures", ())}
    has_port = config.getoption("--walrus-port") or config.getini("walrus_port")
    return bool(fixtures & {"walrus", "walrus_cluster"}) and not ("walrus_session" in fixtures or has_port)


def _one_of_each_kind(remarks: Iterable[tuple[str, str, str]]) -> list[str]:
    by_kind: dict[str, dict[str, str]] = {}
    for test, kind, text in sorted(remarks):
        by_kind.setdefault(kind, {}).setdefault(test, text)

    lines = []
    for texts in by_kind.values():
        test, text = next(iter(texts.items()))
        others = f" (and {counted(len(texts) - 1, 'other test')})" if len(texts) > 1 else ""
        lines.append(f"{test}{others}: {text}")
    return lines
