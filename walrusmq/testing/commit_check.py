"""Checks that a group commits a record only after its output is stored, for ``assert_at_least_once``.

The check passes only after it has seen each step: the group reads, the test sends records, the service writes output,
nothing is committed while that is held back, the output is stored, and the records are committed.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from contextlib import ExitStack

from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.runtime.clock import perf_counter
from walrusmq.testing.held_output import HeldOutput, Output
from walrusmq.testing.readers import Readers, Watchable
from walrusmq.testing.results import Group

__tracebackhide__ = True

POLL_S = 0.02
DEAD_S = 3.0
"""A service counts as dead once its consumers have had no connection for this long."""
LATE_OUTPUT_S = 2.0
"""How long the check waits for output after the commit, so that it can name the output, or see it stored."""
PROMPT_S = 2.0
"""A service without a timer commits within this long after its output is stored."""
NEXT_OUTPUT_S = 0.2
"""How long the check waits after the commit for output to another topic, which may still linger in the producer."""
SHOWN_BYTES = 60
PAGE = "docs/at-least-once.md"
#: The libraries that the page covers, by a word in their client id or their software's name, and the fix in short.
FIXES = {
    "faststream": ("FastStream", "give the subscriber ack_policy=AckPolicy.NACK_ON_ERROR"),
    "aiokafka": ("aiokafka", "set enable_auto_commit=False, and commit after send_and_wait()"),
    "kafka-python": ("kafka-python", "set enable_auto_commit=False, and commit after send(...).get()"),
    "confluent-kafka": ("confluent-kafka", "set enable.auto.commit=false, and commit after the delivery has succeeded"),
}
GENERAL_FIX = "commit a record only after the broker has acknowledged its output"


class CommitCheck:
    """One check. The test's process calls `begin`, `finish` unless its block has raised, and always `cancel`."""

    def __init__(
        self, controls: Watchable, group: str, topics: list[str] | None, hold_s: float, timeout_s: float
    ) -> None:
        for name, seconds in (("hold_for", hold_s), ("timeout", timeout_s)):
            if not isinstance(seconds, int | float) or not 0 < seconds < math.inf:
                raise ValueError(f"{name} must be a positive number of seconds, not {seconds!r}")
        if topics is not None and not (topics and all(isinstance(each, str) for each in topics)):
            raise ValueError(f"topics must name at least one topic, or be None for all, not {topics!r}")
        self._controls = controls
        self._name = group
        self._topics = topics
        self._hold_s = hold_s
        self._timeout_s = timeout_s
        self._readers = Readers(controls, group)
        self._cleanup = ExitStack()
        self._has_begun = self._is_cancelled = False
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
        if self._controls._is_checking:
            raise RuntimeError("checks would hold back each other's output: run them one after the other")
        self._controls._is_checking = True
        self._cleanup.callback(setattr, self._controls, "_is_checking", False)
        self._cleanup.enter_context(self._controls._watching(self._readers))
        try:
            self._group = self._readers.wait(self._timeout_s, lambda: self._is_cancelled)
            # The output for an earlier record could keep the service from ever reaching the test's records. The wait
            # may end in vain, because a group that began at the end never commits what came before.
            self._until(lambda: not self._controls._why_behind(self._name), self._hold_s)
            inputs = {where.topic for member in self._group.members for where in member.partitions}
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
        self._until(lambda: self._is_dead() or not self._unwritten() or self._committed(records), self._timeout_s)
        if not self._until(lambda: not self._unwritten(), LATE_OUTPUT_S if self._committed(records) else 0):
            raise AssertionError(self._why_no_output(records))
        outputs = list(self._output.first.copy().values())
        is_outwaited = self._hold(records, max(each.at_s for each in outputs))
        if committed := self._committed(records):
            raise AssertionError(self._loss(committed[0], outputs[0]))
        if self._is_dead() or (not is_outwaited and self._is_disconnected()):
            raise AssertionError(self._why_no_commit(records, 0))
        if not is_outwaited:
            advice = "Begin the check after all members have joined"
            raise AssertionError(self._unchecked(f"was in a rebalance, which stops automatic commits. {advice}"))
        self._output.release()
        self._wait_for_commits(records, outputs)
        if self._topics is None and self._until(lambda: len(self._output.written) > 1, NEXT_OUTPUT_S):
            topics = sorted(self._output.written.copy())
            what = f"writes to {_either(topics, 'and')}, and may wait for only one of them"
            raise AssertionError(self._unchecked(f"{what}. Check each on its own, as with topics={topics[0]!r}"))

    def _hold(self, records: list[Record], since_s: float) -> bool:
        """Wait for a commit, a death or a whole hold. A rebalance starts the hold again. False if that doesn't end."""
        members = self._group.members

        def is_over() -> bool:
            nonlocal members, since_s
            group = self._controls.groups.get(self._name)
            if group is None or group.state != "Stable" or group.members != members:
                members, since_s = group.members if group else (), perf_counter()
                return False
            return perf_counter() > since_s + self._hold_s

        patience_s = 2 * self._hold_s + PROMPT_S
        return self._until(lambda: self._is_dead() or self._committed(records) or is_over(), patience_s)

    def _wait_for_commits(self, records: list[Record], outputs: list[Output]) -> None:
        self._until(lambda: self._is_dead() or self._committed(records) or not self._unstored(outputs), self._timeout_s)
        # A commit that takes longer comes from a timer that the hold hasn't outwaited.
        patience_s = max(self._hold_s, PROMPT_S)
        self._until(lambda: self._is_dead() or self._committed(records), patience_s)
        if self._committed(records):
            patience_s += self._timeout_s
            self._until(lambda: self._is_dead() or self._committed(records) == records, patience_s)
        if self._committed(records) != records:
            raise AssertionError(self._why_no_commit(records, patience_s))
        # The commit may be the service's answer to an error, after it has given up on the output.
        if not self._until(lambda: not self._unstored(outputs), LATE_OUTPUT_S):
            raise AssertionError(self._loss(records[0], self._unstored(outputs)[0]))

    def cancel(self) -> None:
        """Let the output through, and stop watching. A step that is in progress fails."""
        self._is_cancelled = True
        self._cleanup.close()

    def _until(self, condition: Callable[[], object], timeout_s: float) -> bool:
        ends_s = perf_counter() + timeout_s
        while True:
            is_last_try = perf_counter() > ends_s
            if self._is_cancelled:
                raise RuntimeError("this check was cancelled")
            if (is_met := bool(condition())) or is_last_try:
                return is_met
            time.sleep(POLL_S)

    def _current_ends(self) -> dict[TopicPartition, int]:
        return {where: span.end for where, span in self._controls._spans().items()}

    def _new_records(self, topic: str) -> list[Record]:
        records = self._controls.records(topic)
        return [each for each in records if each.offset >= self._ends.get(TopicPartition(*each[:2]), 0)]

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
        grown = {where.topic for where, end in ends.items() if end > self._ends.get(where, 0)}
        return [
            each
            for each in outputs
            if each.topic not in grown or (each.transactional_id is not None and not self._new_records(each.topic))
        ]

    def _offsets(self) -> dict[TopicPartition, int]:
        group = self._controls.groups.get(self._name)
        return {} if group is None else dict(group.offsets)

    def _committed(self, records: list[Record]) -> list[Record]:
        """Those of the records that the group wouldn't get again after a crash."""
        if not self._group.is_share_group:
            offsets = self._offsets()
            return [each for each in records if each.offset < offsets.get(TopicPartition(*each[:2]), 0)]
        states = self._controls._share_states(self._name)
        return [
            each
            for each in records
            if (state := states.get(TopicPartition(*each[:2]))) and not state.lag(each.offset, each.offset + 1)
        ]

    def _is_dead(self) -> bool:
        if not self._is_disconnected() or self._alive_at_s == math.inf:
            self._alive_at_s = perf_counter()
        return perf_counter() > self._alive_at_s + DEAD_S

    def _is_disconnected(self) -> bool:
        return all(connection.is_closing for connection in self._readers.of(self._group))

    def _loss(self, record: Record, output: Output) -> str:
        commit = f"offset {self._offsets().get(TopicPartition(*record[:2]))} of {TopicPartition(*record[:2])}"
        sender = repr(output.client_id) + (", in a transaction that is still open" if output.transactional_id else "")
        library, fix, anchor = self._library()
        return (
            f"the group {self._name!r} loses records if it crashes: it commits before its output is stored\n"
            f"  record:     {_shown(record)}\n"
            f"  commit:     {'the record was acknowledged' if self._group.is_share_group else commit}\n"
            f"  not stored: {_first_value(output.batch)} for {output.topic!r}, from {sender}\n"
            f"  library:    {library}\n"
            f"  fix:        {fix}. See {PAGE}#{anchor}"
        )

    def _library(self) -> tuple[str, str, str]:
        """The consumer's library, its fix, and the section of the page."""
        reader = next(iter(self._readers.of(self._group).values()), None)
        client_id, software = ("", "") if reader is None else (reader.client_id, reader.software)
        word = next((word for word in FIXES for name in (client_id, software) if name.startswith(word)), None)
        library = FIXES[word][0] if word else software or "one that doesn't tell its name, such as aiokafka"
        if self._group.is_share_group:
            return library, "accept a record only after its output is stored", "transactions-and-share-groups"
        if any(each.transactional_id for each in self._output.first.copy().values()):
            return library, "turn automatic commits off, and commit in the transaction", "transactions-and-share-groups"
        return (library, FIXES[word][1], word) if word else (library, GENERAL_FIX, "other-libraries")

    def _why_no_output(self, records: list[Record]) -> str:
        missing = f"wrote nothing to {' or '.join(self._unwritten())}"
        if committed := self._committed(records):
            what = f"committed {_shown(committed[0])}, but {missing}. If it writes later, it can lose that record"
        elif self._is_disconnected():
            what = f"is dead: it has disconnected, and {missing}"
        elif self._group.is_share_group or any(self._readers.has_fetched(self._group, each) for each in records):
            what = f"{missing} within {self._timeout_s:g} s for {_shown(records[0])}"
        else:
            what = f"didn't get {_shown(records[0])}, or is stuck on it: it {missing} within {self._timeout_s:g} s"
        if held := sorted(self._output.first.copy()):
            what += f". It may wait for its output to {_either(held)} first: check each topic on its own"
        if passed := sorted(self._output.passed):
            return self._unchecked(f"{what}. Other output went to {_either(passed, 'and')}")
        return self._unchecked(f"{what}. The check sees only output that goes to Kafka")

    def _why_no_commit(self, records: list[Record], waited_s: float) -> str:
        committed = self._committed(records)
        record = _shown(next((each for each in records if each not in committed), records[-1]))
        if self._is_disconnected():
            return self._unchecked(f"is dead: it has disconnected, and never committed {record}")
        return self._unchecked(
            f"hasn't committed {record}, {waited_s:g} s after its output was let through. It is stuck, never commits, "
            f"or needs a hold_for of more than {self._hold_s:g} s"
        )

    def _unchecked(self, what: str) -> str:
        return f"nothing was checked: the service of the group {self._name!r} {what}. See {PAGE}#if-nothing-was-checked"


def _either(topics: list[str], word: str = "or") -> str:
    return f" {word} ".join(map(repr, topics))


def _shown(record: Record) -> str:
    return f"{_value(record.value)} at offset {record.offset} of {TopicPartition(*record[:2])}"


def _value(value: bytes | None) -> str:
    return f"{value[:SHOWN_BYTES]!r}..." if value is not None and len(value) > SHOWN_BYTES else repr(value)


def _first_value(batches: bytes) -> str:
    try:
        return _value(next(record.value for batch in decode_batches(batches) for record in batch.records))
    except (KafkaError, StopIteration):  # it is damaged, or its codec isn't installed
        return f"a batch of {len(batches)} bytes"
