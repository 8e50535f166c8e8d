"""The invariants of partitions with travelling segments, and of their records."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import count
from typing import TYPE_CHECKING

from simulation.image import decode_command
from simulation.segment_image import cluster_command
from simulation.violations import Violation

from walrusmq.broker.metadata.commands import EndSession, RegisterNode, RolloverSegment
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.consensus.entry import KIND_COMMAND, Entry
from walrusmq.protocol.errors import KafkaError
from walrusmq.segments.segment import OpenSegment, SealedSegment

if TYPE_CHECKING:
    from simulation.segment_store import SegmentFile, SimulatedPartition

ONE_LEADER = "only one node at a time accepts records for a partition"
SEAL = "nothing is written past a seal"
SEALED_COUNTS = "the counts of a sealed segment never change"
LEASE = "a node that was declared dead accepts no records"
EPOCHS = "a leader epoch belongs to one leader"
HAND_OVER = "waiting batches are handed over in order"
READ_ONCE = "each record is read once and in order"
ACKNOWLEDGED_READ = "each record is read at its acknowledged offset"

FileOf = Callable[[int, int, int], "SegmentFile"]
"""By node, partition and segment."""


class SegmentChecks:
    """Sees each committed command, each append, and each record that is read.

    The broker's code catches many exceptions, so violations are stored here and raised when the node settles.
    """

    def __init__(self, file_of: FileOf) -> None:
        self.found: Violation | None = None
        self.image = ClusterImage()
        """The real image of all committed commands, updated before any node applies them."""
        self.rollovers = self.moves = self.handed_over = 0
        self.acknowledged: dict[tuple[int, str, int], int] = {}
        """The offset by partition, producer and number."""
        self._file_of = file_of
        self._sealed: dict[tuple[int, int], SealedSegment] = {}
        self._checked: dict[tuple[int, int], tuple[SealedSegment, ...]] = {}
        """The chains that have been verified, by node and partition."""
        self._given_up: set[int] = set()
        self._arrivals: dict[tuple[int, str, int], int] = {}
        """The order in which records reached each node, by node, producer and number."""
        self._numbers = count()
        self._leaders: dict[tuple[int, int], int] = {}
        """The node that appended, by partition and epoch."""

    def raise_found(self) -> None:
        """Raise the first violation, if there is one."""
        if self.found is not None:
            raise self.found

    def _hold(self, condition: bool, check: str, text: str) -> None:
        if not condition and self.found is None:
            self.found = Violation(check, text)

    def committed(self, entry: Entry) -> None:
        """A command takes effect: from now on another node may lead."""
        change = cluster_command(decode_command(entry.payload)) if entry.kind == KIND_COMMAND else None
        if change is None:
            return
        try:
            outcome = self.image.apply(entry.index, change)
        except KafkaError:
            return
        match change:
            case RegisterNode(node_id=node_id):
                self._given_up.discard(node_id)
            case EndSession(node_id=node_id):
                self._given_up.add(node_id)
            case RolloverSegment():
                self._rolled_over(change, outcome.sealed)

    def _rolled_over(self, command: RolloverSegment, sealed: SealedSegment) -> None:
        index = command.partition
        self._sealed[index, sealed.id] = sealed
        self.rollovers += 1
        self.moves += command.next_leader != sealed.leader
        written = len(self._file_of(sealed.leader, index, sealed.id).batches)
        self._hold(
            written == sealed.end_offset - sealed.first_offset,
            SEAL,
            f"segment {sealed.id} of partition {index} is sealed at {sealed.end_offset}, but has {written} records"
            f" from {sealed.first_offset} on",
        )

    def followed(self, node_id: int, image: ClusterImage) -> None:
        """A node has applied a rollover: its chain is the one that was recorded."""
        for _, index, partition in image.partitions():
            sealed = tuple(partition.sealed)
            checked = self._checked.get((node_id, index), ())
            first = len(checked) if sealed[: len(checked)] == checked else 0
            for segment in sealed[first:]:
                known = self._sealed.get((index, segment.id))
                offsets = segment.first_offset, segment.end_offset
                if known is None or (known.first_offset, known.end_offset) != offsets:
                    self._hold(False, SEALED_COUNTS, f"node {node_id} has {segment}, but {known} was recorded")
            self._checked[node_id, index] = sealed

    def settled(self, node_id: int, partitions: Iterable[SimulatedPartition]) -> None:
        """Any node that would accept a record now must be entitled to."""
        for partition in partitions:
            if partition.is_open and partition.store.lease.is_valid:
                self._hold(node_id not in self._given_up, LEASE, f"node {node_id} would append to {partition}")
                present = self.image.partition(partition.topic_id, partition.index).open
                facts = partition.log.segment
                self._hold(
                    (facts.id, node_id) == (present.id, present.leader),
                    ONE_LEADER,
                    f"node {node_id} accepts records for segment {facts.id} of partition {partition.index}, but node"
                    f" {present.leader} leads segment {present.id}",
                )

    def appended(self, node_id: int, index: int, facts: OpenSegment) -> None:
        """A node has written a record."""
        self._hold(node_id not in self._given_up, LEASE, f"node {node_id} appends to partition {index}")
        self._hold((index, facts.id) not in self._sealed, SEAL, f"node {node_id} appends to sealed segment {facts.id}")
        leader = self._leaders.setdefault((index, facts.leader_epoch), node_id)
        self._hold(
            leader == node_id,
            EPOCHS,
            f"nodes {leader} and {node_id} append to partition {index} in epoch {facts.leader_epoch}",
        )

    def arrived(self, node_id: int, record: tuple[str, int]) -> None:
        """A record has reached a node, from its producer or from another node."""
        self._arrivals[node_id, *record] = next(self._numbers)

    def took_over(self, source: int, node_id: int, records: Iterable[tuple[str, int]]) -> None:
        """Records that ``source`` hands over must arrive in the order in which ``source`` received them.

        Producers that retry are skipped, because their records may have reached ``source`` more than once.
        """
        last = -1
        for record in records:
            self.handed_over += 1
            if record[0].startswith("plain"):
                place = self._arrivals[source, *record]
                self._hold(last < place, HAND_OVER, f"node {source} hands over {record} too late")
                last = place
            self.arrived(node_id, record)

    def check_end(self, places: Mapping[tuple[int, str, int], int]) -> None:
        """The final check, after the readers finish. ``places`` has the offsets at which they found the records."""
        for record, offset in self.acknowledged.items():
            self._hold(
                places.get(record) == offset,
                ACKNOWLEDGED_READ,
                f"{record} was acknowledged at {offset}, but read at {places.get(record)}",
            )
        self.raise_found()
