"""The words of a crash test's verdicts."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from signal import Signals
from typing import NamedTuple

from walrusmq.runtime.text.plurals import first_few
from walrusmq.testing.at_least_once.fixes import START_AT_EARLIEST, Fix, early_commit_fix
from walrusmq.testing.crashes.status import SIGNAL_NAMES, Moment, Position, Status

SHOWN_INPUTS = 10
SHOWN_LINES = 20
DUPLICATES_LINK = "docs/guides/at-least-once.md#check-for-duplicates"
RULES_LINK = "docs/guides/at-least-once.md#fix-your-service"
SCHEMA_HINT = (
    "\nThe inputs were sent without a schema. If the service expects one, as an Avro or Protobuf deserializer does, "
    'pass it: schema="orders.avsc".'
)
REPEATS_FIX = Fix("store each result under a unique key, or use a transaction", DUPLICATES_LINK)
SHUTDOWN_FIX = Fix(
    "don't commit unfinished records while shutting down, as in `finally`, or in close() with automatic commits",
    "docs/guides/at-least-once.md#shut-down-safely",
)


class Kill(NamedTuple):
    """A kill, and what it has left behind."""

    number: int
    moment: Moment
    signal: Signals | None
    """What has asked the service to stop before the kill."""
    committed_offsets: Mapping[int, int]
    stored_results: Collection[int]
    """The inputs that were known to have results."""

    def __str__(self) -> str:
        if self.signal is None:
            return f"number {self.number}, {self.moment.value}"
        return f"number {self.number}, with {SIGNAL_NAMES[self.signal]} {self.moment.value}"


class Failure(Exception):
    """Ends a crash test. The test gets an AssertionError with this text and the service's output."""


class NoVerdict(Failure):
    """The test couldn't be carried out."""

    def __init__(self, reason: str) -> None:
        link = "docs/guides/at-least-once.md#if-the-test-is-inconclusive"
        super().__init__(f"the crash test has no verdict: {reason}. See {link}")


def describe_pass(kills: Sequence[Kill], input_count: int, repeated_count: int, seed: int) -> str:
    """What a test that has passed has tried."""
    moments = Counter(kill.moment for kill in kills if kill.signal is None)
    signals = Counter(kill.signal for kill in kills if kill.signal is not None)
    tried = [f"{count} {moment.value}" for moment, count in moments.items()]
    tried += [f"{count} with {SIGNAL_NAMES[signal]}" for signal, count in signals.items()]
    return (
        f"no input was lost in {len(kills)} kills: {', '.join(tried)}. "
        f"{input_count} inputs got results, {repeated_count} of them more than one (seed={seed})"
    )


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


def describe_failure(failure: str, seed: int, output: str) -> str:
    """A failure's text, its seed, and the end of the service's output."""
    text = f"{failure}\nTo repeat this schedule of kills, pass seed={seed}."
    lines = output.splitlines()[-SHOWN_LINES:]
    if not lines:
        return f"{text}\nThe service has printed nothing."
    return "\n  ".join([f"{text}\nThe end of the service's output:", *lines])


def listed(numbers: Collection[int]) -> str:
    """Name some inputs: ``inputs 3, 4``."""
    shown = first_few([str(number) for number in sorted(numbers)], SHOWN_INPUTS)
    return f"input {shown}" if len(numbers) == 1 else f"inputs {shown}"


def _diagnose(number: int, position: Position, kill: Kill, status: Status) -> tuple[str, Fix]:
    """The likely cause of an input's loss, and its fix."""
    behaviour = status.behaviour
    partition, offset = position
    name = f"input {number} (offset {offset} of partition {partition})"

    if number in kill.stored_results:
        advice = "keep the results across a restart, and let results() return all of them each time"
        return f"{name} had a result, which has disappeared", Fix(advice, RULES_LINK)

    # A share group's start offset doesn't show the records that were accepted out of order.
    was_accepted = behaviour.is_share_group and (kill.moment is Moment.AT_COMMIT or kill.signal is not None)
    if was_accepted or offset < kill.committed_offsets.get(partition, 0):
        if kill.signal is not None:
            return f"{name} was committed, but the service stopped before its result was stored", SHUTDOWN_FIX

        fix = early_commit_fix(
            behaviour.library,
            is_share_group=behaviour.is_share_group,
            is_transactional=bool(behaviour.transactional_ids),
        )
        return f"{name} was committed before its result was stored", fix

    start_offset = status.start_offsets.get(partition, 0)
    if start_offset <= offset:
        advice = "mark a record as seen only after its result is stored, or in the same transaction"
        return f"the service got {name} after the restart, and skipped it", Fix(advice, DUPLICATES_LINK)

    cause = f"{name} wasn't committed, but the service started again at offset {start_offset}"
    if behaviour.groups and partition not in kill.committed_offsets:
        return cause, START_AT_EARLIEST
    advice = "start at a saved offset or at the beginning, and save an offset only with its result or after it"
    return cause, Fix(advice, RULES_LINK)
