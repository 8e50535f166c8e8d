"""Counts the partitions and segments that lack replicas, for metrics, the overview and commands. No I/O.

A partition has one *open* segment, which is being written, and older *sealed* segments. Each segment has its own set of
nodes. Open segments are judged by their `Placement`, so every count agrees with what Metadata tells clients.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from walrusmq.broker.handlers.cluster_view.partition_placement import NO_LEADER, Placements
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.members import USUAL_REPLICAS, min_insync, possible_replicas
from walrusmq.broker.metadata.store_claim import is_in_folder
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.replication.failover_end import is_enough, members_of
from walrusmq.runtime.timing.time_slicer import Steps, batches
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import STORE, SealedSegment

SEGMENTS_PER_STEP = 500

type ConfigOf = Callable[[TopicImage], LogConfig]
type Sums = dict[tuple[int, ...], list[int]]
"""The number and the total bytes of sealed segments, keyed by the nodes that hold them."""


class OpenReplicas(NamedTuple):
    """The replicas of a partition's open segment."""

    has_leader: bool
    replicas: int
    in_sync: tuple[int, ...]
    """The live nodes that write the segment."""
    isr_size: int
    """How many live nodes Metadata lists in the ISR. Nodes that still lack sealed segments aren't listed."""
    min_insync: int
    awaited: tuple[int, ...]
    """The dead nodes that the partition needs to become writable.

    Empty if it is writable, or soon will be without them.
    """

    @property
    def is_under_replicated(self) -> bool:
        return len(self.in_sync) < self.replicas

    @property
    def is_under_min_insync(self) -> bool:
        return len(self.in_sync) < self.min_insync


class Replicas:
    """Computes `OpenReplicas` during one pass over the metadata. Partitions with the same placement share a result."""

    def __init__(self, image: ClusterImage) -> None:
        self._image = image
        self._placements = Placements(image)
        self._known: dict[object, OpenReplicas] = {}

    def of_open(self, partition: PartitionImage, config: LogConfig) -> OpenReplicas:
        """The state of the open segment."""
        key = (
            partition.open.members,
            partition.open.is_synced,
            partition.member_incarnations,
            partition.copies,
            config.min_insync_replicas,
            config.allows_unclean_election,
            partition.summary.holder_sets if len(self._image.nodes) > 1 else None,
        )

        known = self._known.get(key)
        if known is None:
            placement = self._placements.of(partition)
            needed = min_insync(self._image, partition, config)
            known = self._known[key] = OpenReplicas(
                has_leader=placement.leader_id != NO_LEADER,
                replicas=len(placement.replica_nodes),
                in_sync=tuple(placement.writing_nodes),
                isr_size=sum(map(self._image.is_live, placement.isr_nodes)),
                min_insync=needed,
                awaited=self._find_awaited_nodes(partition, config, needed),
            )
        return known

    def _find_awaited_nodes(self, partition: PartitionImage, config: LogConfig, needed: int) -> tuple[int, ...]:
        image = self._image
        members = partition.open.members
        dead = tuple(node_id for node_id in members if node_id in image.nodes and not image.is_live(node_id))
        if not any(map(image.is_live, members)):
            return dead
        if dead and image.is_fenced(partition) and not config.allows_unclean_election:
            closing = members_of(image, partition)
            if not is_enough(closing, closing.running, needed):
                return dead
        if len(image.live_nodes) < needed:
            return tuple(node.id for node in image.nodes.values() if not node.is_live)
        return ()


def holders_of(segment: SealedSegment) -> tuple[int, ...]:
    """Return the ids of the nodes that hold a segment, plus `STORE` if the object store has it."""
    return (*segment.holders, STORE) if segment.stored_key else segment.holders


def sum_by_holders(partition: PartitionImage, sums: Sums) -> None:
    """Add the non-empty sealed segments to ``sums``."""
    for tally in partition.summary.tallies:
        if tally.size_bytes:
            alike = sums.setdefault((*tally.holders, STORE) if tally.is_stored else tally.holders, [0, 0])
            alike[0] += tally.segments
            alike[1] += tally.size_bytes


@dataclass(slots=True)
class ReplicaCounts:
    """The counts for the whole cluster. A partition is judged by its open segment; ``segments`` are sealed ones."""

    partitions_without_leader: int = 0
    partitions_under_min_insync: int = 0
    under_replicated_partitions: int = 0
    short_internal_partitions: int = 0
    """The under-replicated partitions that store groups or transactions, and can still be written."""
    unwritable_partitions: int = 0
    """The partitions without a leader, or under ``min.insync.replicas``."""
    unwritable_group_partitions: int = 0
    """The unwritable partitions that store consumer groups."""
    unwritable_transaction_partitions: int = 0
    """The unwritable partitions that store transactions."""
    unreadable_segments: int = 0
    under_replicated_segments: int = 0
    """The segments that can be read, but have too few live replicas."""
    repair_bytes: int = 0
    """The total size of the replicas that the under-replicated segments lack."""
    stored_segments: int = 0
    stored_bytes: int = 0
    upload_bytes: int = 0
    """The size of the segments that belong in the object store, and aren't there yet."""
    awaited_nodes: set[int] = field(default_factory=set)
    """The dead nodes that partitions and unreadable segments wait for."""
    lacking_topics: dict[str, None] = field(default_factory=dict)
    unavailable_topics: dict[str, None] = field(default_factory=dict)
    """The topics that can't be fully written or read. They are a subset of ``lacking_topics``."""
    single_copy_topics: dict[str, None] = field(default_factory=dict)
    """The topics with a partition that is meant to have only one replica."""
    asked_replicas: dict[str, int] = field(default_factory=dict)
    """For the users' topics: an explicit replication factor, or else ``min.insync.replicas``, if above 1."""
    held_segments: Counter[int] = field(default_factory=Counter)
    """How many segments each node has a replica of: open segments, and sealed ones that aren't empty."""


def count_replicas(image: ClusterImage, config_of: ConfigOf) -> Steps[ReplicaCounts]:
    """Count the missing replicas in one pass over all partitions."""
    counts = ReplicaCounts()
    replicas = Replicas(image)
    placed: Counter[tuple[int, ...]] = Counter()
    # Some segments may still be in an earlier folder of the object store, and have to be copied from there.
    is_moving = bool(image.store_lineage.origins or image.store_lineage.former_folder)
    for topic in list(image.topics.values()):
        config = config_of(topic)
        by_factor: dict[int, Sums] = {}
        for partition in topic.partitions:
            opened = replicas.of_open(partition, config)
            if (opened.is_under_replicated or not opened.has_leader) and not topic.is_hidden:  # no client misses it
                _count_open(counts, topic, opened)
            placed[partition.open.members] += 1
            sum_by_holders(partition, by_factor.setdefault(partition.copies, {}))
            yield
        if 1 in by_factor and not topic.is_hidden:
            counts.single_copy_topics[topic.name] = None
        asked = max(factor or min(config.min_insync_replicas or 1, USUAL_REPLICAS) for factor in by_factor)
        if asked > 1 and not (config.is_reserved or topic.is_hidden):
            counts.asked_replicas[topic.name] = asked
        for wanted, sums in by_factor.items():
            placed.update({holders: segments for holders, (segments, _) in sums.items()})
            _count_sealed(counts, image, topic, sums, possible_replicas(image, wanted))
            if config.is_stored:
                counts.upload_bytes += sum(size for holders, (_, size) in sums.items() if STORE not in holders)
        if config.is_stored and is_moving:
            for partition in topic.partitions:
                for part in batches(partition.sealed[:], SEGMENTS_PER_STEP):
                    counts.upload_bytes += sum(
                        segment.size_bytes
                        for segment in part
                        if segment.stored_key and not is_in_folder(segment.stored_key, image.store.folder)
                    )
                    yield

    for members, segments in placed.items():
        counts.held_segments.update(dict.fromkeys(members, segments))
    del counts.held_segments[STORE]
    return counts


def _count_open(counts: ReplicaCounts, topic: TopicImage, opened: OpenReplicas) -> None:
    counts.lacking_topics[topic.name] = None
    if opened.is_under_replicated:
        counts.under_replicated_partitions += 1
    if opened.is_under_min_insync:
        counts.partitions_under_min_insync += 1
    if not opened.has_leader:
        counts.partitions_without_leader += 1

    if opened.is_under_min_insync or not opened.has_leader:
        counts.unavailable_topics[topic.name] = None
        counts.unwritable_partitions += 1
        if topic.name == OFFSETS_TOPIC:
            counts.unwritable_group_partitions += 1
        elif topic.name == TRANSACTIONS_TOPIC:
            counts.unwritable_transaction_partitions += 1
        counts.awaited_nodes.update(opened.awaited)
    elif topic.name in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
        counts.short_internal_partitions += 1


def _count_sealed(counts: ReplicaCounts, image: ClusterImage, topic: TopicImage, sums: Sums, wanted: int) -> None:
    for holders, (segments, size_bytes) in sums.items():
        if STORE in holders:
            counts.stored_segments += segments
            counts.stored_bytes += size_bytes
            continue

        live = sum(map(image.is_live, holders))
        if live >= wanted:
            continue

        counts.lacking_topics[topic.name] = None
        if live:
            counts.under_replicated_segments += segments
            counts.repair_bytes += (wanted - live) * size_bytes
        else:
            counts.unavailable_topics[topic.name] = None
            counts.unreadable_segments += segments
            counts.awaited_nodes.update(holders)
