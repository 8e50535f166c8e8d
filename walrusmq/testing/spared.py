"""Names in pytest's report what the fixtures have left on an existing broker, with the commands that delete it."""

from collections.abc import Container, Sequence, Set
from typing import Any

from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.text.shell_commands import UnsafeWord, command_line
from walrusmq.testing.strict.notes import MAX_SHOWN, quoted

type Entry = tuple[str, str]
"""A kind, which is "topic" or "group", and a name."""

ATTRIBUTE = "walrus_spared"
"""xdist sends a report's attributes along."""
OPTION = "--walrus-broker-is-mine"
WHY_SPARED = (
    "These appeared during the tests, and may be somebody else's: the broker had topics when the run began, and no "
    "test gave these names to a method of the fixture."
)
WHY_OLDER = "These were there before a test that used them and failed. They may have the records of an earlier run."
DELETE = "The fixture never deletes what was there before a test. So if these are yours, delete them:"
OWN_IT = f"If nobody else uses this broker, also add {OPTION}. The fixture then deletes all that appears during a test."

SPARED: set[Entry] = set()
"""What may be somebody else's, and no report has got yet."""
OLDER: set[Entry] = set()
"""What the present test has named, and was there before it."""
_reported: set[Entry] = set()
_gone: set[Entry] = set()
"""What has been reported, and no longer exists. A command that names it would delete nothing."""


def note_listing(kind: str, names: Container[str]) -> None:
    """Note which topics or groups a broker has now."""
    _gone.update(entry for entry in _reported if entry[0] == kind and entry[1] not in names)
    _reported.difference_update(_gone)


def add_spared(report: Any) -> None:
    """Move the names to the report of a test's teardown."""
    if report.when != "teardown" or not (SPARED or OLDER or _gone):
        return

    _reported.update(SPARED, OLDER)
    setattr(report, ATTRIBUTE, [[list(entry) for entry in entries] for entries in (SPARED, OLDER, _gone)])
    for entries in SPARED, OLDER, _gone:
        entries.clear()


def write_spared(terminal: Any, reports: Sequence[Any]) -> None:
    """Write the section, if anything has stayed."""
    spared, older = _collect(reports)
    spared |= SPARED
    SPARED.clear()
    if not spared and not older:
        return

    address = terminal.config.getoption("--walrus-bootstrap")
    terminal.section(f"left on the broker at {address}")
    for entries, why in (spared, WHY_SPARED), (older - spared, WHY_OLDER):
        if entries:
            terminal.line("\n".join([*_listed(entries), why, DELETE, *_commands(entries, address)]))

    if spared:
        terminal.line(OWN_IT)


def _collect(reports: Sequence[Any]) -> tuple[set[Entry], set[Entry]]:
    """What was spared, and what was older than a failed test, as far as it still exists."""
    failed = {report.nodeid for report in reports if getattr(report, "failed", False)}
    spared: set[Entry] = set()
    older: set[Entry] = set()
    for report in sorted((each for each in reports if hasattr(each, ATTRIBUTE)), key=_stop_of):
        its_spared, its_older, gone = ({(kind, name) for kind, name in each} for each in getattr(report, ATTRIBUTE))
        spared = spared - gone | its_spared
        older = older - gone | (its_older if report.nodeid in failed else set())
    return spared, older


def _stop_of(report: Any) -> float:
    """An older pytest doesn't tell when a test has ended."""
    return getattr(report, "stop", 0.0)


def _names_of(wanted: str, entries: Set[Entry]) -> list[str]:
    return sorted(name for kind, name in entries if kind == wanted)


def _listed(entries: Set[Entry]) -> list[str]:
    by_kind = {kind: [*map(quoted, _names_of(kind, entries))] for kind in ("topic", "group")}
    return [f"{kind}s: {first_few(names, MAX_SHOWN)}" for kind, names in by_kind.items() if names]


def _commands(entries: Set[Entry], address: str) -> list[str]:
    """Groups come first, because one can vanish with its topics."""
    lines = []
    for kind, verb in ("group", "groups delete"), ("topic", "topics delete"):
        if names := _names_of(kind, entries):
            try:
                lines.append(f"  {command_line(verb, names, ['-b', address])}")
            except UnsafeWord:
                lines.append(f"  walrusmq {verb} (a name can't be written safely for a shell)")
    return lines
