"""The words of a crash test's failures."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from walrusmq.testing.at_least_once.fixes import PAGE, START_AT_EARLIEST, Fix, early_commit_fix
from walrusmq.testing.crashes.status import Moment, Position, Status

SHOWN_INPUTS = 10
SHOWN_LINES = 20
REPEATS_FIX = Fix("store each result under a unique key, or use a transaction", "check-for-duplicates")


class Kill(NamedTuple):
    """A kill, and what it has left behind."""

    number: int
    moment: Moment
    committed_offsets: Mapping[int, int]
    stored_results: Collection[int]
    """The inputs that were known to have results."""

    def __str__(self) -> str:
        return f"number {self.number}, {self.moment.value}"


class Failure(Exception):
    """Ends a crash test. The test gets an AssertionError with this text and the service's output."""


class NoVerdict(Failure):
    """The test couldn't be carried out."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"the crash test has no verdict: {reason}. See {PAGE}#if-there-is-no-verdict")


def loss(lost: Mapping[int, Position], kill: Kill, status: Status, grace_s: float) -> Failure:
    """The failure for inputs that have no result after a kill. ``status`` is that of the following run."""
    first = min(lost)
    cause, fix = _diagnose(first, lost[first], kill, status)
    return Failure(
        "the service loses records when it crashes\n"
        f"  lost:   {listed(lost)}, still without a result {grace_s:g} s after later inputs had theirs\n"
        f"  kill:   {kill}\n"
        f"  cause:  {cause}\n"
        f"  fix:    {fix}"
    )


def repeats(repeated: Collection[int], kill: Kill) -> Failure:
    """The failure for inputs with several results."""
    return Failure(
        "the service duplicates results when it crashes\n"
        f"  repeated: {listed(repeated)}\n"
        f"  kill:     {kill}\n"
        f"  fix:      {REPEATS_FIX}"
    )


def with_output(failure: Failure, output: str) -> str:
    """A failure's text, and the end of the service's output."""
    lines = output.splitlines()[-SHOWN_LINES:]
    if not lines:
        return f"{failure}\nThe service has printed nothing."
    return "\n  ".join([f"{failure}\nThe end of the service's output:", *lines])


def listed(numbers: Collection[int]) -> str:
    """Name some inputs: ``inputs 3, 4``."""
    shown = ", ".join(map(str, sorted(numbers)[:SHOWN_INPUTS]))
    if len(numbers) > SHOWN_INPUTS:
        return f"inputs {shown} and {len(numbers) - SHOWN_INPUTS} more"
    return f"input {shown}" if len(numbers) == 1 else f"inputs {shown}"


def _diagnose(number: int, position: Position, kill: Kill, status: Status) -> tuple[str, Fix]:
    """The likely cause of an input's loss, and its fix."""
    behaviour = status.behaviour
    partition, offset = position
    name = f"input {number} (offset {offset} of partition {partition})"

    if number in kill.stored_results:
        advice = "keep the results across a restart, and let results() return all of them each time"
        return f"{name} had a result, which has disappeared", Fix(advice, "fix-your-service")

    # A share group's start offset doesn't show the records that were accepted out of order.
    was_accepted = behaviour.is_share_group and kill.moment is Moment.AT_COMMIT
    if was_accepted or offset < kill.committed_offsets.get(partition, 0):
        fix = early_commit_fix(
            behaviour.library,
            is_share_group=behaviour.is_share_group,
            is_transactional=bool(behaviour.transactional_ids),
        )
        return f"{name} was committed before its result was stored", fix

    start_offset = status.start_offsets.get(partition, 0)
    if start_offset <= offset:
        advice = "mark a record as seen only after its result is stored, or in the same transaction"
        return f"the service got {name} after the restart, and skipped it", Fix(advice, "check-for-duplicates")

    cause = f"{name} wasn't committed, but the service started again at offset {start_offset}"
    if behaviour.groups and partition not in kill.committed_offsets:
        return cause, START_AT_EARLIEST
    advice = "start at a saved offset or at the beginning, and save an offset only with its result or after it"
    return cause, Fix(advice, "fix-your-service")
