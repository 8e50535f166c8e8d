"""Checks that a group commits a record only after its output is stored, for ``assert_at_least_once``.

The check passes only after it has seen each step: the group reads, the test sends records, the service writes output,
nothing is committed while that is held back, the output is stored, the records are committed, and no output follows.
"""

import math
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.list_offsets import EARLIEST, LATEST
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.runtime.timing import clocks
from walrusmq.testing.arguments import check_seconds
from walrusmq.testing.at_least_once.commits import Commit, Commits
from walrusmq.testing.at_least_once.fixes import (
    COMMIT_WHOLE_BATCHES,
    START_AT_EARLIEST,
    Fix,
    early_commit_fix,
    library_of,
)
from walrusmq.testing.at_least_once.held_output import HeldOutput, Output, outputs_in
from walrusmq.testing.at_least_once.offset_lookups import Lookup
from walrusmq.testing.faults.aims import api_name
from walrusmq.testing.faults.injection import Handler
from walrusmq.testing.results import Group
from walrusmq.testing.state.readers import Readers

if TYPE_CHECKING:
    from walrusmq.testing.state.watchable import Watchable

__tracebackhide__ = True

POLL_S = 0.02
DEAD_S = 3.0
"""A service counts as dead once its consumers have had no connection for this long."""
LATE_OUTPUT_S = 2.0
"""How long the check waits for output after the commit, so that it can name the output, or see it stored."""
PROMPT_S = 2.0
"""A service without a timer commits within this long after its output is stored."""
NEXT_OUTPUT_S = 0.2
"""How long the check waits after the commit for more output, which may still linger in the producer."""
SHOWN_BYTES = 60


class CommitCheck:
    """One check. The test's process calls `begin`, `finish` unless its block has raised, and always `cancel`."""

    def __init__(
        self, controls: Watchable, group: str, topics: list[str] | None, hold_s: float, timeout_s: float
    ) -> None:
        check_seconds("hold_for", hold_s)
        check_seconds("timeout", timeout_s)
        if topics is not None and not (topics and all(isinstance(topic, str) for topic in topics)):
            raise ValueError(f"topics must name at least one topic, or be None for all, not {topics!r}")

        self._controls = controls
        self._name = group
        self._topics = topics
        self._hold_s = hold_s
        self._timeout_s = timeout_s

        self.warning = ""
        """A risk that doesn't fail the check. `begin` sets it."""
        self._readers = Readers(controls, group)
        self._cleanup = ExitStack()
        self._has_begun = False
        self._is_cancelled = False
        self._alive_at_s = math.inf
        """When the service was last seen with a connection."""

        self._group: Group
        """The group as it was when the check began."""
        self._output: HeldOutput
        self._ends: dict[TopicPartition, int]
        """Where the partitions ended when the check began."""

    def begin(self) -> None:
        """Wait until the group reads, and begin to hold back output. Raises AssertionError."""
        if self._has_begun:
            raise RuntimeError("a check can be used once: call assert_at_least_once again")
        self._has_begun = True

        self._cleanup.enter_context(self._controls._only_check())
        self._cleanup.enter_context(self._controls._watching(self._readers))
        try:
            self._group = self._readers.wait(self._timeout_s, lambda: self._is_cancelled)
            if self._has_started_at_end():
                self.warning = (
                    f"the group {self._name!r} starts at the end of its topics, so it skips records if it crashes "
                    f"before its first commit: {START_AT_EARLIEST}"
                )

            # The output for an earlier record could keep the service from ever reaching the test's records. The wait
            # may end in vain, because a group that began at the end never commits what came before.
            self._until(lambda: not self._controls._why_behind(self._name), self._hold_s)

            inputs = {partition.topic for member in self._group.members for partition in member.partitions}
            self._output = HeldOutput(inputs, self._topics, self._hold_s)
            self._cleanup.callback(self._output.release)
            self._cleanup.enter_context(self._controls._watching(self._output))
            self._ends = self._current_ends()  # only now, or a record could count whose output has got through
        finally:
            if self._is_cancelled:
                self._cleanup.close()

    def finish(self) -> None:
        """Give the verdict, and let the output through. Raises AssertionError."""
        records = self._sent_records()
        outputs = self._wait_for_output(records)
        self._check_hold(records, outputs)

        inputs = self._all_inputs()
        committed = {record[:3] for record in self._committed(inputs)}
        uncommitted = [record for record in inputs if record[:3] not in committed]
        late_output = LateOutput(self._name, uncommitted, outputs)

        with self._controls._watching(late_output):
            self._output.release()
            self._wait_for_commits(records, outputs)

            # Unless each record has one output, the service may still be working on a record.
            output_count = min(len(self._new_records(output.topic)) for output in outputs)
            may_be_working = len(records) > 1 and output_count != len(records)
            wait_s = LATE_OUTPUT_S if may_be_working else NEXT_OUTPUT_S
            self._until(lambda: late_output.first or self._has_several_outputs(), wait_s)

        # If more input has come meanwhile, the output may belong to that.
        if late_output.first is not None and self._all_inputs() == inputs:
            raise AssertionError(self._loss(records[-1], late_output.first, COMMIT_WHOLE_BATCHES))

        if self._has_several_outputs():
            topics = sorted(self._output.written.copy())
            what = f"writes to {_either(topics, 'and')}, and may wait for only one of them"
            raise AssertionError(self._unchecked(f"{what}. Check each on its own, as with topics={topics[0]!r}"))

    def _has_started_at_end(self) -> bool:
        """Whether a member has looked up only the end of a partition without a commit. Lag monitors ask for both."""
        lookups = self._controls._offset_lookups()
        for member in self._group.members:
            for topic, partition in set(member.partitions) - self._group.offsets.keys():
                knows_end = Lookup(member.client_id, topic, partition, LATEST) in lookups
                knows_start = Lookup(member.client_id, topic, partition, EARLIEST) in lookups
                if knows_end and not knows_start:
                    return True
        return False

    def _all_inputs(self) -> list[Record]:
        return [record for topic in sorted(self._output.inputs) for record in self._controls.records(topic)]

    def _has_several_outputs(self) -> bool:
        return self._topics is None and len(self._output.written) > 1

    def _wait_for_output(self, records: list[Record]) -> list[Output]:
        self._until(lambda: self._is_dead() or not self._unwritten() or self._committed(records), self._timeout_s)

        wait_s = LATE_OUTPUT_S if self._committed(records) else 0
        if not self._until(lambda: not self._unwritten(), wait_s):
            raise AssertionError(self._why_no_output(records))
        return list(self._output.first.copy().values())

    def _check_hold(self, records: list[Record], outputs: list[Output]) -> None:
        """Raise AssertionError unless the service lives through a whole hold without a commit."""
        has_ended = self._hold(records, since_s=max(output.at_s for output in outputs))

        if committed := self._committed(records):
            raise AssertionError(self._loss(committed[0], outputs[0]))
        if self._is_dead() or (not has_ended and self._is_disconnected()):
            raise AssertionError(self._why_no_commit(records, waited_s=0))
        if not has_ended:
            advice = "Begin the check after all members have joined"
            raise AssertionError(self._unchecked(f"was in a rebalance, which stops automatic commits. {advice}"))

    def _hold(self, records: list[Record], since_s: float) -> bool:
        """Wait for a commit, a death or a whole hold. A rebalance starts the hold again. False if that doesn't end."""
        members = self._group.members

        def is_over() -> bool:
            nonlocal members, since_s
            group = self._controls.groups.get(self._name)
            if group is None or group.state != "Stable" or group.members != members:
                members = group.members if group else ()
                since_s = clocks.steady_s()
                return False
            return clocks.steady_s() > since_s + self._hold_s

        timeout_s = 2 * self._hold_s + PROMPT_S
        return self._until(lambda: self._is_dead() or self._committed(records) or is_over(), timeout_s)

    def _wait_for_commits(self, records: list[Record], outputs: list[Output]) -> None:
        self._until(lambda: self._is_dead() or self._committed(records) or not self._unstored(outputs), self._timeout_s)

        # A commit that takes longer comes from a timer whose interval is longer than the hold.
        timeout_s = max(self._hold_s, PROMPT_S)
        self._until(lambda: self._is_dead() or self._committed(records), timeout_s)

        if self._committed(records):
            timeout_s += self._timeout_s
            self._until(lambda: self._is_dead() or self._committed(records) == records, timeout_s)
        if self._committed(records) != records:
            raise AssertionError(self._why_no_commit(records, timeout_s))

        # The commit may be the service's answer to an error, after it has given up on the output.
        if not self._until(lambda: not self._unstored(outputs), LATE_OUTPUT_S):
            raise AssertionError(self._loss(records[0], self._unstored(outputs)[0]))

    def cancel(self) -> None:
        """Let the output through, and stop watching. A step that is in progress fails."""
        self._is_cancelled = True
        self._cleanup.close()

    def _until(self, condition: Callable[[], object], timeout_s: float) -> bool:
        ends_s = clocks.steady_s() + timeout_s
        while True:
            is_last_try = clocks.steady_s() > ends_s
            if self._is_cancelled:
                raise RuntimeError("this check was cancelled")
            if (is_met := bool(condition())) or is_last_try:
                return is_met
            time.sleep(POLL_S)

    def _current_ends(self) -> dict[TopicPartition, int]:
        return {partition: span.end for partition, span in self._controls._spans().items()}

    def _new_records(self, topic: str) -> list[Record]:
        records = self._controls.records(topic)
        return [record for record in records if record.offset >= self._ends.get(_partition_of(record), 0)]

    def _sent_records(self) -> list[Record]:
        """The records that the test's block has sent. Its producer may still be sending the first."""
        topics = sorted(self._output.inputs)
        records: list[Record] = []

        def find() -> list[Record]:
            records[:] = [record for topic in topics for record in self._new_records(topic)]
            return records

        if not self._until(find, self._timeout_s):
            raise AssertionError(
                f"the group {self._name!r} got no record, so nothing was checked: inside the block, send one to "
                f"{_either(topics)}; {self._controls.summary()}"
            )
        return records

    def _unwritten(self) -> list[str]:
        """The chosen topics for which there is no output yet."""
        if self._topics is None:
            return [] if self._output.first else ["Kafka"]
        return [repr(topic) for topic in self._topics if topic not in self._output.first]

    def _unstored(self, outputs: list[Output]) -> list[Output]:
        ends = self._current_ends()
        grown = {partition.topic for partition, end in ends.items() if end > self._ends.get(partition, 0)}

        def is_stored(output: Output) -> bool:
            if output.topic not in grown:
                return False
            return output.transactional_id is None or bool(self._new_records(output.topic))

        return [output for output in outputs if not is_stored(output)]

    def _offsets(self) -> dict[TopicPartition, int]:
        group = self._controls.groups.get(self._name)
        return {} if group is None else dict(group.offsets)

    def _committed(self, records: list[Record]) -> list[Record]:
        """Those of the records that the group wouldn't get again after a crash."""
        if not self._group.is_share_group:
            offsets = self._offsets()
            return [record for record in records if record.offset < offsets.get(_partition_of(record), 0)]

        states = self._controls._share_states(self._name)
        finished = []
        for record in records:
            state = states.get(_partition_of(record))
            if state is not None and state.lag(record.offset, record.offset + 1) == 0:
                finished.append(record)
        return finished

    def _is_dead(self) -> bool:
        if not self._is_disconnected() or self._alive_at_s == math.inf:
            self._alive_at_s = clocks.steady_s()
        return clocks.steady_s() > self._alive_at_s + DEAD_S

    def _is_disconnected(self) -> bool:
        return all(connection.is_closing for connection in self._readers.of(self._group))

    def _loss(self, record: Record, output: Output, fix: Fix | None = None) -> str:
        if self._group.is_share_group:
            commit = "the record was acknowledged"
        else:
            commit = f"offset {self._offsets().get(_partition_of(record))} of {_partition_of(record)}"

        sender = repr(output.client_id)
        if output.transactional_id:
            sender += ", in a transaction that is still open"

        library = self._library()
        if fix is None:
            is_transactional = any(held.transactional_id for held in self._output.first.copy().values())
            fix = early_commit_fix(
                library, is_share_group=self._group.is_share_group, is_transactional=is_transactional
            )

        return (
            f"the group {self._name!r} commits before its output is stored: without an outbox, "
            "it loses records if it crashes\n"
            f"  record:     {_shown(record)}\n"
            f"  commit:     {commit}\n"
            f"  not stored: {_first_value(output.batch)} for {output.topic!r}, from {sender}\n"
            f"  library:    {library}\n"
            f"  fix:        {fix}\n"
            "  outbox:     this check can't see one. If your service has one, use assert_survives_crashes"
        )

    def _library(self) -> str:
        for reader in self._readers.of(self._group).values():
            if library := library_of(reader.client_id, reader.software):
                return library
        return "one that doesn't tell its name, such as aiokafka"

    def _why_no_output(self, records: list[Record]) -> str:
        missing = f"wrote nothing to {' or '.join(self._unwritten())}"
        if committed := self._committed(records):
            what = f"committed {_shown(committed[0])}, but {missing}. If it writes later, it can lose that record"
        elif self._is_disconnected():
            what = f"is dead: it has disconnected, and {missing}"
        elif self._group.is_share_group or any(self._readers.has_fetched(self._group, record) for record in records):
            what = f"{missing} within {self._timeout_s:g} s for {_shown(records[0])}"
        else:
            what = f"didn't get {_shown(records[0])}, or is stuck on it: it {missing} within {self._timeout_s:g} s"

        if held := sorted(self._output.first.copy()):
            what += f". It may wait for its output to {_either(held)} first: check each topic on its own"
        if passed := sorted(self._output.passed):
            return self._unchecked(f"{what}. Other output went to {_either(passed, 'and')}")
        return self._unchecked(f"{what}. The check sees only output that goes to Kafka: try assert_survives_crashes")

    def _why_no_commit(self, records: list[Record], waited_s: float) -> str:
        committed = self._committed(records)
        record = _shown(next((sent for sent in records if sent not in committed), records[-1]))
        if self._is_disconnected():
            return self._unchecked(f"is dead: it has disconnected, and never committed {record}")
        return self._unchecked(
            f"hasn't committed {record}, {waited_s:g} s after its output was let through. It is stuck, never commits, "
            f"or needs a hold_for of more than {self._hold_s:g} s"
        )

    def _unchecked(self, what: str) -> str:
        link = "docs/guides/at-least-once.md#if-nothing-was-checked"
        return f"nothing was checked: the service of the group {self._name!r} {what}. See {link}"


def _either(topics: list[str], word: str = "or") -> str:
    return f" {word} ".join(map(repr, topics))


def _shown(record: Record) -> str:
    return f"{_value(record.value)} at offset {record.offset} of {_partition_of(record)}"


def _partition_of(record: Record) -> TopicPartition:
    return TopicPartition(record.topic, record.partition)


def _value(value: bytes | None) -> str:
    return f"{value[:SHOWN_BYTES]!r}..." if value is not None and len(value) > SHOWN_BYTES else repr(value)


def _first_value(batches: bytes) -> str:
    try:
        return _value(next(record.value for batch in decode_batches(batches) for record in batch.records))
    except KafkaError, StopIteration:  # it is corrupt, or its codec isn't installed
        return f"a batch of {len(batches)} bytes"


class LateOutput:
    """A `Watcher` that notices output which a service writes after it has committed all its input.

    Polling couldn't tell whether a commit or an output has come first.

    Args:
        group: The service's group.
        uncommitted: The input records that it hasn't committed.
        outputs: Its output so far. Only the same clients' records for the same topics count.
    """

    def __init__(self, group: str, uncommitted: list[Record], outputs: list[Output]) -> None:
        self.first: Output | None = None
        self._commits = Commits(group)
        self._uncommitted = uncommitted
        self._writers = {(output.client_id, output.topic) for output in outputs}
        self._lock = threading.Lock()

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        with self._lock:
            for commit in self._commits.made_by(request, context):
                self._uncommitted = [record for record in self._uncommitted if not _covers(commit, record)]

            if api_name(request) == "Produce" and not self._uncommitted:
                for output in outputs_in(request, context):
                    if self.first is None and (output.client_id, output.topic) in self._writers:
                        self.first = output

        return serve(request, context)


def _covers(commit: Commit, record: Record) -> bool:
    return commit.topic == record.topic and commit.partition == record.partition and record.offset in commit.offsets
