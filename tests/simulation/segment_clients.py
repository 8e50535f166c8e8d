"""Producers and consumers of partitions whose segments travel. They reach every node, even one that is cut off."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Protocol

from simulation.events import US_PER_MS, EventQueue
from simulation.node import SimulatedNode
from simulation.segment_checks import READ_ONCE, SegmentChecks
from simulation.segment_member import SegmentMember, record_in
from simulation.violations import Violation

from walrusmq.consensus.raft.types import NOBODY
from walrusmq.protocol.records.header import HEADER_BYTES, pack_header, parse_header

ASK_US = (100, 3_000)
"""The one-way latency between a client and a node."""
LOST_ANSWERS = 0.05
PATIENCE_US = 1_500 * US_PER_MS
"""The request timeout."""
RETRY_US = 50 * US_PER_MS
IN_FLIGHT = 4
MAGIC = 2
LENGTH_OVERHEAD = 12
POLL_US = 30 * US_PER_MS


class Cluster(Protocol):
    """What clients know of the world."""

    events: EventQueue
    nodes: dict[int, SimulatedNode]
    segment_checks: SegmentChecks

    def segments(self, node_id: int) -> SegmentMember | None:
        """The partitions of a node that is up."""


class Connection:
    """A connection to a partition's leader. Requests arrive in order."""

    def __init__(self, cluster: Cluster, index: int, random: Random) -> None:
        self.cluster = cluster
        self.index = index
        self.random = random
        self._target = 1
        self._last_us = 0

    def ask(self, question: Callable[[SegmentMember, Callable[[Any], None]], None], answer: Any) -> None:
        """Send a request to the node. The response may be lost."""
        events, target = self.cluster.events, self._target
        self._last_us = max(self._last_us, events.now_us + self.random.randint(*ASK_US))

        def arrive() -> None:
            member = self.cluster.segments(target)
            if member is not None:
                member.node.run(lambda: question(member, come_back))

        def come_back(outcome: Any) -> None:
            if self.random.random() >= LOST_ANSWERS:
                events.after(self.random.randint(*ASK_US), lambda: answer(outcome))

        events.at(self._last_us, arrive)

    def look_elsewhere(self) -> None:
        """Switch to the leader that some node names, or else to that node."""
        node_id = self.random.choice(list(self.cluster.nodes))
        member = self.cluster.segments(node_id)
        leader = NOBODY if member is None else member.leader_of(self.index)
        self._target = node_id if leader == NOBODY else leader


class Producer:
    """Sends numbered records, a few at a time. With a producer id, it resends unacknowledged records in order."""

    def __init__(self, connection: Connection, producer_id: int, think_us: int) -> None:
        self.waiting: dict[int, bytes] = {}
        """The unacknowledged batches, by number."""
        self._connection = connection
        self._id = producer_id
        self._sender = producer_id + 2
        self._name = f"plain{connection.index}" if producer_id < 0 else f"producer{producer_id}"
        self._think_us = think_us
        self._next = 0
        self._round = 0
        self._has_begun = False
        self._is_at_work = True
        self._plan_next()

    def stop(self) -> None:
        """Send nothing new."""
        self._is_at_work = False

    def _plan_next(self) -> None:
        delay_us = int(self._connection.random.expovariate(1 / self._think_us))
        self._connection.cluster.events.after(delay_us, self._begin)

    def _begin(self) -> None:
        if not self._is_at_work:
            return
        self._plan_next()
        # an unknown producer may begin anywhere, so the first record goes alone; later the last five may be repeated
        in_flight = IN_FLIGHT if self._has_begun else 1
        while self._next - min(self.waiting, default=self._next) < in_flight:
            self.waiting[self._next] = self._batch(self._next)
            self._send(self._next)
            self._next += 1

    def _batch(self, number: int) -> bytes:
        record = f"{self._name} {number}".encode()
        size = HEADER_BYTES - LENGTH_OVERHEAD + len(record)
        sequence = number if self._id >= 0 else -1
        return pack_header(0, size, 0, MAGIC, 0, 0, 0, -1, -1, self._id, 0, sequence, 1) + record

    def _send(self, number: int) -> None:
        connection, batch, at_round = self._connection, self.waiting[number], self._round
        connection.ask(
            lambda member, answer: member.produce(connection.index, batch, self._sender, answer),
            partial(self._answered, number, at_round),
        )
        connection.cluster.events.after(PATIENCE_US, lambda: self._failed(number, at_round))

    def _answered(self, number: int, at_round: int, outcome: Any) -> None:
        if isinstance(outcome, int):
            self._has_begun = True
            if self.waiting.pop(number, None) is not None:
                checks = self._connection.cluster.segment_checks
                checks.acknowledged[self._connection.index, self._name, number] = outcome
        else:
            self._failed(number, at_round)

    def _failed(self, number: int, at_round: int) -> None:
        if number not in self.waiting or at_round != self._round:
            return
        self._round += 1
        self._connection.look_elsewhere()
        if self._id < 0:
            self.waiting.clear()
        else:
            self._connection.cluster.events.after(RETRY_US, self._send_again)

    def _send_again(self) -> None:
        for number in list(self.waiting):
            self._send(number)


class Consumer:
    """Reads a partition from the beginning."""

    def __init__(self, connection: Connection) -> None:
        self.next_offset = 0
        self.places: dict[tuple[int, str, int], int] = {}
        """Where each record was read, by partition, producer and number."""
        self._last: dict[str, int] = {}
        self._connection = connection
        self._asked = 0
        self._poll()

    def _poll(self) -> None:
        connection, offset = self._connection, self.next_offset
        self._asked += 1
        asked = self._asked
        connection.ask(
            lambda member, answer: member.read(connection.index, offset, answer), partial(self._answered, asked)
        )
        connection.cluster.events.after(PATIENCE_US, lambda: self._answered(asked, None))

    def _answered(self, asked: int, outcome: Any) -> None:
        if asked != self._asked:
            return
        self._asked += 1
        if isinstance(outcome, tuple):
            self._take(*outcome)
        else:
            self._connection.look_elsewhere()
        self._connection.cluster.events.after(POLL_US, self._poll)

    def _take(self, records: bytes, next_offset: int) -> None:
        position = 0
        while position < len(records):
            header = parse_header(records, position)
            producer, number = record_in(records[position : position + header.size_bytes])
            position += header.size_bytes
            last = self._last.get(producer, -1)
            # a plain producer never retries, and may switch nodes while some of its records are still waiting
            is_next = (
                number == last + 1
                if header.producer_id >= 0
                else (self._connection.index, producer, number) not in self.places
            )
            if header.base_offset != self.next_offset or not is_next:
                raise Violation(
                    READ_ONCE,
                    f"offset {header.base_offset} of partition {self._connection.index} holds {number} of {producer};"
                    f" expected offset {self.next_offset}, and the previous record was {last}",
                )
            self._last[producer] = number
            self.places[self._connection.index, producer, number] = self.next_offset
            self.next_offset += 1
        if next_offset != self.next_offset:
            raise Violation(READ_ONCE, f"offset {self.next_offset} is skipped: the next is given as {next_offset}")
