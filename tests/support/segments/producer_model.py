"""Producers that send and retry batches, and the promises that a partition has made to them."""

import random
from dataclasses import dataclass
from functools import partial

from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import batch, read_all

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader.append_queue import AppendQueue, QueuedBatch
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.validation import Appended

NOT_WRITTEN = (3, 5, 6, 19, 56)
SENDERS = 3
PLAIN_SENDER = 0
"""All other producers are idempotent."""
MAX_IN_FLIGHT = 5
LARGE_BYTES = 600


@dataclass(slots=True)
class _Attempt:
    """One batch of one record. A retry has the same sender and sequence number, and a new value."""

    index: int
    sender: int
    sequence: int
    waiting: QueuedBatch | None = None
    outcomes: int = 0
    error_code: int = 0
    acknowledged_offset: int | None = None
    is_synced: bool = False


class ProducerModel:
    """Remembers every attempt and its answer. Answers given while the disk is off don't reach the client."""

    def __init__(self, chance: random.Random, disk: CrashDisk) -> None:
        self.chance, self.disk = chance, disk
        self.attempts: list[_Attempt] = []
        self.sequences: dict[tuple[int, int], list[int]] = {}
        """By partition and sender: the first unacknowledged sequence number, and the next one to send."""

    def send(self, appends: AppendQueue, partition: Partition) -> None:
        """Send some producer's next batch. After an error, an idempotent producer resends unacknowledged batches."""
        sender = self.chance.randrange(SENDERS)
        sequences = self.sequences.setdefault((partition.index, sender), [0, 0])
        if sender != PLAIN_SENDER and sequences[1] >= sequences[0] + MAX_IN_FLIGHT:
            sequences[1] = sequences[0]
        attempt = _Attempt(partition.index, sender, sequences[1])
        sequences[1] += 1
        value = b"%d " % len(self.attempts) + b"x" * self.chance.choice([1, 1, 200, LARGE_BYTES])
        self.attempts.append(attempt)
        data = batch(value, producer=None if sender == PLAIN_SENDER else Producer(sender, 0, attempt.sequence))
        done = partial(self._appended, partition, attempt)
        try:
            outcome = appends.append(partition, memoryview(data), done, sender)
        except KafkaError as error:
            outcome = error
        if isinstance(outcome, QueuedBatch):
            attempt.waiting = outcome
        else:
            done(outcome)

    def _appended(self, partition: Partition, attempt: _Attempt, outcome: Appended | KafkaError) -> None:
        if isinstance(outcome, KafkaError):
            self._answer(attempt, -1, outcome)
        elif outcome.acknowledged:
            self._answer(attempt, outcome.base_offset, None)
        else:
            attempt.is_synced = True
            partition.when_acknowledged(outcome.end_offset, partial(self._answer, attempt, outcome.base_offset))

    def _answer(self, attempt: _Attempt, offset: int, error: KafkaError | None) -> None:
        attempt.outcomes += 1
        sequences = self.sequences[attempt.index, attempt.sender]
        if self.disk.is_off:
            return  # the client gets no answer
        if error is None:
            attempt.acknowledged_offset = offset
            sequences[0] = max(sequences[0], attempt.sequence + 1)
            return
        attempt.error_code = error.code
        if attempt.sender != PLAIN_SENDER:
            sequences[1] = sequences[0]

    def check(self, partition: Partition) -> None:
        """Compare the partition's records with the answers."""
        found = {record.offset: self.attempts[int(record.value.split()[0])] for record in read_all(partition)}
        assert not [each for each in found.values() if each.error_code in NOT_WRITTEN], "a refused record is stored"
        for sender in range(SENDERS):
            sequences = [each.sequence for each in found.values() if each.sender == sender]
            assert sequences == sorted(set(sequences)), "records are duplicated or reordered"
        for attempt in self.attempts:
            offset = attempt.acknowledged_offset
            if attempt.index == partition.index and offset is not None and offset >= partition.log_start_offset:
                assert offset in found, "an acknowledged record is lost"
                assert (found[offset].sender, found[offset].sequence) == (attempt.sender, attempt.sequence)
