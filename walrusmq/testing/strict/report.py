"""Puts the brokers' notes into pytest's report: with the test that fails, or in one section at the end."""

import json
from collections import Counter, deque
from collections.abc import Iterable, Sequence
from typing import Any

import pytest

from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks
from walrusmq.testing.project import PROJECT
from walrusmq.testing.strict.delays import in_order
from walrusmq.testing.strict.notes import HEADING, NOTES, Note, Repeats, explain

# xdist sends a report's attributes along.
REMARKS = "walrus_remarks"
"""The ini option, and the attribute of a report."""
DELAYS = "walrus_delays"
"""The names of the delays that have touched a failed test."""
SPAN = "walrus_span"
"""When a failed test of one of xdist's workers began and failed."""
MISSED_MARK = "walrus_missed_mark"

MAX_SHARED_NOTES = 10_000
SECTION = "walrus strict"
SWITCH = (
    "These tests may pass here and fail on Kafka. `pytest --walrus-strict` gives the broker Kafka's ways. "
    f"To hide this, set {REMARKS} = false"
)
SHARED_HEADING = f"{HEADING} of --walrus-port, while this test and those of the other workers ran,"
WHY_MISSED = (
    "the mark walrus can't change the broker of --walrus-port, because xdist's workers share it. "
    "Run the marked tests without -n, or set walrus_strict_except for all tests"
)
UNUSED_SETTINGS = (
    "walrus_settings had no effect, because it applies only to walrus_session and --walrus-port. "
    "walrus_defaults applies to all test brokers"
)

_effects: dict[Note, None] = {}
"""What strict brokers have done since the present test's set-up began."""
_began_ms = 0
_shared_remarks: dict[Note, None] = {}
"""Those of a broker that xdist's workers share."""


def add_notes(report: pytest.TestReport, *, has_missed_mark: bool) -> None:
    """Give a report of a test's set-up, call or teardown the notes that have arrived."""
    global _began_ms
    if report.when == "setup":
        _effects.clear()
        _began_ms = clocks.real_wall_ms() - round(report.duration * 1000)
    if report.failed:
        _wait_for_notes()

    notes = NOTES.take()
    _effects.update((note, None) for note in notes if not note.is_remark)
    if remarks := [[note.kind, note.text] for note in notes if note.is_remark]:
        setattr(report, REMARKS, remarks)
    if has_missed_mark:
        setattr(report, MISSED_MARK, True)

    if report.failed:
        setattr(report, SPAN, [_began_ms, clocks.real_wall_ms()])
        _add_section(report, list(_effects), HEADING)
    if report.failed and has_missed_mark:
        report.sections.append((SECTION, WHY_MISSED))


class WorkersNotes:
    """A plugin of the process that serves ``--walrus-port``. It explains the failures of xdist's workers."""

    def __init__(self) -> None:
        self._effects: deque[tuple[Note, Repeats]] = deque(maxlen=MAX_SHARED_NOTES)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Give a failed test the notes of its own time."""
        if not hasattr(report, "node"):  # it has run in this process
            return

        if report.failed:
            _wait_for_notes()
        for note, repeats in NOTES.take_with_times().items():
            if note.is_remark:
                _shared_remarks[note] = None
            else:
                self._effects.append((note, repeats))

        if span := getattr(report, SPAN, None):
            began_ms, failed_ms = span
            effects = [note for note, at in self._effects if at.first_ms <= failed_ms and began_ms <= at.last_ms]
            _add_section(report, effects, SHARED_HEADING)


def _wait_for_notes() -> None:
    """A note may arrive later than the response that has failed the test."""
    for broker in list(PROJECT.brokers):
        broker._wait_for_notes()


def _add_section(report: pytest.TestReport, effects: Sequence[Note], heading: str) -> None:
    if effects:
        report.sections.append((SECTION, explain(effects, heading)))
        setattr(report, DELAYS, in_order([*getattr(report, DELAYS, ()), *(note.kind for note in effects)]))


def write_summary(terminal: Any, reports: Sequence[Any]) -> None:
    """Notes that no test has taken are from a broker that xdist's workers share."""
    if lines := [*_how_to_adopt(terminal.config, reports), *_missed_marks(reports)]:
        terminal.section(SECTION)
        terminal.line("\n".join(lines))

    found = [(report.nodeid, kind, text) for report in reports for kind, text in getattr(report, REMARKS, ())]
    found += [("some test", note.kind, note.text) for note in (*_shared_remarks, *NOTES.take()) if note.is_remark]
    _shared_remarks.clear()
    if found and terminal.config.getini(REMARKS):
        terminal.section("WalrusMQ is kinder than Kafka")
        for line in (*_one_of_each_kind(found), SWITCH):
            terminal.line(line)

    if _were_settings_unused(terminal.config, reports):
        terminal.line(UNUSED_SETTINGS, yellow=True)


def _how_to_adopt(config: pytest.Config, reports: Sequence[Any]) -> list[str]:
    """The delays that have touched failed tests, and the line that turns them off."""
    touched = {(report.nodeid, name) for report in reports for name in getattr(report, DELAYS, ())}
    counts = Counter(name for _, name in touched)
    if not counts:
        return []

    delays = ", ".join(f"{name} ({counted(counts[name], 'test')})" for name in in_order(counts))
    names = in_order([*counts, *(PROJECT.choice.exceptions or ())])
    file = config.inipath.name if config.inipath else "a file pytest.ini, below [pytest]"
    value = json.dumps(names) if file.endswith(".toml") else " ".join(names)
    return [
        f"These delays have touched tests that failed: {delays}. Each failure above has the remedies.",
        f"To turn them off until the code is mended, put this among pytest's options in {file}:",
        f"walrus_strict_except = {value}",
    ]


def _missed_marks(reports: Sequence[Any]) -> list[str]:
    tests = [report.nodeid for report in reports if hasattr(report, MISSED_MARK)]
    return _one_of_each_kind((test, "", WHY_MISSED) for test in tests)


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
