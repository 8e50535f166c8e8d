"""The other nodes of a store's partitions, played by the test."""

from dataclasses import replace
from pathlib import Path

from support.segments.segment_stores import Image, a_partition

from walrusmq.segments.leader.chain_changes import switch_holders
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import NodeCallbacks
from walrusmq.segments.segment import OpenSegment
from walrusmq.segments.store import SegmentStore


class Followers:
    """The followers of a new partition. They acknowledge only when the test says so."""

    def __init__(self, store: SegmentStore, durability: Durability, **settings: object) -> None:
        self.image = Image(open=OpenSegment(1, 1, 0, 0, (1, 2), is_synced=durability is Durability.BATCH))
        self.partition: Partition = a_partition(store, self.image, LogConfig(durability=durability, **settings))
        self.partition.replicate_to(self)

        self.copied = (0, 0, -1)
        self.received: list[tuple[int, int, int]] = []
        """The log's end offset, size and largest timestamp after each batch."""
        self.failed_syncs = 0
        self.is_closed = False

    def send(self, batch: memoryview) -> None:
        log = self.partition.log
        self.received.append((log.end_offset, log.position, log.indexes.max_timestamp))

    def acknowledge(self, batch_count: int) -> None:
        """Tell the leader that all followers have this many of its batches."""
        self.copied = self.received[batch_count - 1]
        self.partition.raise_high_watermark()

    def report_failed_sync(self) -> None:
        self.failed_syncs += 1

    def close(self) -> None:
        self.is_closed = True


class OtherNode:
    """Holds the sealed segments at these places of the chain. It answers with their bytes, or else with `answers`."""

    def __init__(self, store, partition: Partition, *places: int) -> None:
        self.answers: dict[int, object] = {}
        store.node_id = 1
        store.resources.callbacks = NodeCallbacks(remote_reader=self)
        for place in places:
            switch_holders(partition, replace(partition.chain.sealed[place], holders=(2,)))

    def read(self, partition, segment, offset, max_bytes, minimum_one):
        assert offset >= segment.first_offset
        answer = self.answers.get(segment.id, Path(partition.log.folder.log_of(segment)).read_bytes())
        if isinstance(answer, Exception):
            raise answer
        return answer
