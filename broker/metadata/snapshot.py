"""A cluster image as bytes: format version (int16), then the fields of that version.

The declared structs have the names of the image's own attributes, so that an image can be encoded without a copy.
From version 8 on, the sealed segments of all partitions follow in compressed blocks. They are most of an old cluster's
image, and only one block at a time needs to be in memory in its declared form.
"""

import io
import struct
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain, groupby, islice
from typing import Any, NamedTuple

from walrusmq.broker.metadata.acls import Acls, SavedAcl, loaded_acls, saved_acls
from walrusmq.broker.metadata.commands import CommandAbort, CommandListener, CommandTail, CommandTransaction, NamedValue
from walrusmq.broker.metadata.first_epochs import FirstEpochs
from walrusmq.broker.metadata.image_parts import NO_LOSSES, NOT_CLEANED, Cleaned, NodeImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.pending_balance import PendingBalance, Succession, Vacancy
from walrusmq.broker.metadata.profiles import NodeProfile, StatedValue
from walrusmq.broker.metadata.quotas import Quotas, SavedQuotas, loaded_quotas, saved_quotas
from walrusmq.broker.metadata.restore_points import RecordsPoint
from walrusmq.broker.metadata.store_claim import StoreClaim, StoreLineage
from walrusmq.broker.metadata.tails import image_tail
from walrusmq.broker.metadata.transaction_facts import image_aborts, image_transactions
from walrusmq.broker.metadata.users import SavedUser, Users, loaded_users, saved_users
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.primitives import ZERO_UUID, Array, Bool, Bytes, Int16, Int32, Int64, Records, String, Uuid
from walrusmq.protocol.schema import field, message
from walrusmq.protocol.schema import struct as declared_struct
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import EpochSpan, OpenSegment, SealedSegment

SNAPSHOT_VERSION = 8
"""Version 1 added generations; 2, live nodes; 3, removed nodes; 4, deleted topics; 5, floors; 6, replicas;
7, transactions, security and the object store; 8, what feature level 6 needs. Later levels add only tagged fields."""
LEVEL_1_VERSION = 4
"""The version that 0.2.0 wrote, and that 0.1.0 didn't. See `ClusterImage.has_zero_epochs`."""
SEGMENTS_PER_BLOCK = 250
"""Encoding or decoding a block takes about a millisecond."""
_PREFIX = struct.Struct(">h")
_BEGINNING = struct.Struct(">hqh")


class UnreadableSnapshot(Exception):
    """A snapshot of the cluster image can't be read: it is malformed, or of a newer version."""


@declared_struct
class SavedNode:
    """A NodeImage."""

    id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")
    rack: str | None = field(String, "0+", nullable="0+")
    listeners: list[CommandListener] = field(Array(CommandListener), "0+")
    software_version: str = field(String, "0+")
    highest_feature_level: int = field(Int16, "0+")
    is_live: bool = field(Bool, "2+", default=True)
    is_leaving: bool = field(Bool, "6+", ignorable=True)
    run_id: bytes = field(Uuid, "6+", default=ZERO_UUID, ignorable=True)
    losses: list[int] = field(Array(Int64), "6+", ignorable=True)
    profile: NodeProfile | None = field(NodeProfile, "8+", nullable="8+", tag=10, default=None, ignorable=True)
    awaited: list[str] = field(Array(String), "8+", tag=11, ignorable=True)
    is_stopping: bool = field(Bool, "8+", tag=0, ignorable=True)
    has_uploaded: bool = field(Bool, "8+", tag=30, ignorable=True)


@declared_struct
class SavedEpochSpan:
    """An EpochSpan."""

    epoch: int = field(Int32, "0+")
    first_offset: int = field(Int64, "0+")
    end_offset: int = field(Int64, "0+")


@declared_struct
class SavedSealedSegment:
    """A SealedSegment."""

    id: int = field(Int32, "0+")
    leader: int = field(Int32, "0+")
    leader_epoch: int = field(Int32, "0+")
    first_offset: int = field(Int64, "0+")
    end_offset: int = field(Int64, "0+")
    size_bytes: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+")
    max_timestamp_offset: int = field(Int64, "0+")
    holders: list[int] = field(Array(Int32), "0+")
    generation: int = field(Int32, "1+")
    version: int = field(Int32, "6+", ignorable=True)
    abort_count: int = field(Int64, "7+", ignorable=True)
    crossing_aborts: list[CommandAbort] = field(Array(CommandAbort), "7+", ignorable=True)
    stored_key: str = field(String, "7+", ignorable=True)
    was_replicated: bool = field(Bool, "7+", tag=0, ignorable=True)
    epochs: list[SavedEpochSpan] = field(Array(SavedEpochSpan), "8+", ignorable=True)
    absent_members: list[int] = field(Array(Int32), "8+", tag=1, ignorable=True)
    written_ms: int = field(Int64, "8+", tag=2, default=-1, ignorable=True)


@declared_struct
class SavedOpenSegment:
    """An OpenSegment."""

    id: int = field(Int32, "0+")
    leader: int = field(Int32, "0+")
    leader_epoch: int = field(Int32, "0+")
    first_offset: int = field(Int64, "0+")
    members: list[int] = field(Array(Int32), "0+")
    is_synced: bool = field(Bool, "6+", ignorable=True)
    transactions: list[CommandTransaction] = field(Array(CommandTransaction), "7+", ignorable=True)
    dropped_members: list[int] = field(Array(Int32), "8+", tag=0, ignorable=True)


@declared_struct
class SavedCleaned:
    """A Cleaned."""

    offset: int = field(Int64, "0+")
    expiry_ms: int = field(Int64, "0+", default=NOT_CLEANED.expiry_ms)
    erased_index: int = field(Int64, "0+")


@declared_struct
class SavedPoint:
    """A RecordsPoint."""

    first_offset: int = field(Int64, "0+")
    end_offset: int = field(Int64, "0+")
    first_ms: int = field(Int64, "0+")
    last_ms: int = field(Int64, "0+")
    cause: int = field(Int64, "0+")
    retention_ms: int = field(Int64, "0+")


@declared_struct
class SavedPartition:
    """A PartitionImage."""

    assigned: list[int] = field(Array(Int32), "0+")
    log_start_offset: int = field(Int64, "0+")
    sealed: list[SavedSealedSegment] = field(Array(SavedSealedSegment), "0-7", ignorable=True)
    sealed_count: int = field(Int32, "8+", ignorable=True)
    open: SavedOpenSegment = field(SavedOpenSegment, "0+")
    member_incarnations: list[int] = field(Array(Int64), "0+")
    copies: int = field(Int16, "6+", default=1, ignorable=True)
    former_assigned: list[int] = field(Array(Int32), "6+", ignorable=True)
    former_copies: int = field(Int16, "6+", default=1, ignorable=True)
    tails: list[CommandTail] = field(Array(CommandTail), "8+", ignorable=True)
    unwitnessed_id: int = field(Int32, "6+", tag=0, ignorable=True)
    cleaned: SavedCleaned = field(SavedCleaned, "8+", ignorable=True)
    is_automatic: bool = field(Bool, "8+", tag=1, ignorable=True)
    points: list[SavedPoint] = field(Array(SavedPoint), "8+", tag=2, ignorable=True)
    lowered_below_id: int = field(Int32, "8+", tag=3, ignorable=True)
    lowered_index: int = field(Int64, "8+", tag=4, ignorable=True)


@declared_struct
class SavedTopic:
    """A TopicImage."""

    id: bytes = field(Uuid, "0+")
    name: str = field(String, "0+")
    configs: list[NamedValue] = field(Array(NamedValue), "0+")
    partitions: list[SavedPartition] = field(Array(SavedPartition), "0+")
    epoch_floor: int = field(Int32, "5+", ignorable=True)
    offset_floor: int = field(Int64, "5+", ignorable=True)
    deleted_ms: int = field(Int64, "8+", tag=0, ignorable=True)
    former_configs: list[NamedValue] = field(Array(NamedValue), "8+", tag=1, ignorable=True)
    restored_ms: int = field(Int64, "8+", tag=2, ignorable=True)


@declared_struct
class SavedFirstEpoch:
    """The name of a deleted topic, and the epoch in which the next topic of that name begins."""

    name: str = field(String, "0+")
    leader_epoch: int = field(Int32, "0+")


@declared_struct
class SavedConfigs:
    """The configs of one node, of all nodes (""), of a group, or of a subscription to client metrics."""

    name: str = field(String, "0+")
    configs: list[NamedValue] = field(Array(NamedValue), "0+")


@declared_struct
class SavedSuccession:
    """A Succession."""

    heir: int = field(Int32, "0+")
    predecessor: int = field(Int32, "0+")


@declared_struct
class SavedVacancy:
    """A Vacancy."""

    node_id: int = field(Int32, "0+")
    rack: str = field(String, "0+")


@message(api_key=None, kind="data", versions="0-8", flexible="0+")
class SavedBlock:
    """Some sealed segments, in the order of their topics and partitions."""

    sealed: list[SavedSealedSegment] = field(Array(SavedSealedSegment), "0+")


@message(api_key=None, kind="data", versions="0-8", flexible="0+")
class SavedImage:
    """A ClusterImage."""

    applied_index: int = field(Int64, "0+")
    feature_level: int = field(Int16, "0+")
    next_producer_id: int = field(Int64, "0+")
    nodes: list[SavedNode] = field(Array(SavedNode), "0+")
    topics: list[SavedTopic] = field(Array(SavedTopic), "0+")
    node_configs: list[SavedConfigs] = field(Array(SavedConfigs), "0+")
    removed_nodes: list[int] = field(Array(Int32), "3+")
    acls: list[SavedAcl] = field(Array(SavedAcl), "7+", ignorable=True)
    quotas: list[SavedQuotas] = field(Array(SavedQuotas), "7+", ignorable=True)
    deleted_topics: list[bytes] = field(Array(Uuid), "4+", ignorable=True)
    first_epoch_floor: int = field(Int32, "5+", ignorable=True)
    first_epochs: list[SavedFirstEpoch] = field(Array(SavedFirstEpoch), "5+", ignorable=True)
    group_configs: list[SavedConfigs] = field(Array(SavedConfigs), "7+")
    users: list[SavedUser] = field(Array(SavedUser), "7+", ignorable=True)
    decoy_key: bytes = field(Bytes, "7+", ignorable=True)
    store_owner: str = field(String, "7+", ignorable=True)
    store_folder: str = field(String, "7+", ignorable=True)
    store_floor: int = field(Int64, "7+", ignorable=True)
    blocks: list[bytes] = field(Array(Records), "8+")
    """Each is a SavedBlock, compressed with lz4."""
    store_snapshot_index: int = field(Int64, "8+", ignorable=True)
    metrics_configs: list[SavedConfigs] = field(Array(SavedConfigs), "7+", tag=0)
    store_turn: int = field(Int64, "7+", tag=1)
    store_writer: str = field(String, "7+", tag=2)
    store_missed_by: list[int] = field(Array(Int32), "7+", tag=3)
    store_former_folder: str = field(String, "7+", tag=4)
    store_origins: str = field(String, "7+", tag=5)
    unbalanced_since: int = field(Int64, "8+", tag=10, ignorable=True)
    successions: list[SavedSuccession] = field(Array(SavedSuccession), "8+", tag=11, ignorable=True)
    vacancies: list[SavedVacancy] = field(Array(SavedVacancy), "8+", tag=12, ignorable=True)
    cluster_values: list[StatedValue] = field(Array(StatedValue), "8+", tag=20, ignorable=True)
    contenders: list[NamedValue] = field(Array(NamedValue), "8+", tag=21, ignorable=True)


class DecodedImage(NamedTuple):
    """A snapshot's contents, in the image's own types. ``interned`` has the distinct tuples of node ids."""

    applied_index: int
    feature_level: int
    next_producer_id: int
    acls: Acls
    quotas: Quotas
    nodes: list[NodeImage]
    topics: list[TopicImage]
    node_configs: dict[str, dict[str, str]]
    cluster_values: dict[str, StatedValue]
    contenders: dict[str, tuple[str | None, ...]]
    group_configs: dict[str, dict[str, str]]
    metrics_configs: dict[str, dict[str, str]]
    removed_nodes: list[int]
    pending_balance: PendingBalance
    deleted_topics: list[bytes]
    first_epochs: FirstEpochs
    users: Users
    store: StoreClaim
    store_lineage: StoreLineage
    may_have_zero_epochs: bool
    interned: dict[tuple[int, ...], tuple[int, ...]]


def encode_image(image: ImageState) -> Steps[bytes]:
    """Write an image that doesn't change meanwhile."""
    saved = yield from _saved_image(image)
    return (yield from _encode(saved))


def capture_image(image: ImageState) -> Steps[Steps[bytes]]:
    """Copy an image's lists, and return the steps that write it. Only those steps allow the image to change."""
    saved = yield from _saved_image(image)
    for topic in saved.topics:
        for index, partition in enumerate(topic.partitions):
            topic.partitions[index] = replace(partition, sealed=partition.sealed[:])
            yield
    return _encode(saved)


def _saved_image(image: ImageState) -> Steps[SavedImage]:
    """The result shares its partitions with the image."""
    topics = []
    for topic in image.topics.values():
        topics.append(_saved_topic(topic))
        yield

    group_configs = []
    for group_id, configs in image.group_configs.items():
        group_configs.append(SavedConfigs(name=group_id, configs=_saved_configs(configs)))
        yield

    pending = image.pending_balance
    return SavedImage(
        applied_index=image.applied_index,
        feature_level=image.feature_level,
        next_producer_id=image.next_producer_id,
        acls=(yield from saved_acls(image.acls)),
        quotas=(yield from saved_quotas(image.quotas)),
        nodes=[_saved_node(node) for node in image.nodes.values()],
        topics=topics,
        node_configs=[
            SavedConfigs(name=name, configs=_saved_configs(configs)) for name, configs in image.node_configs.items()
        ],
        cluster_values=list(image.cluster_values.values()),
        contenders=[NamedValue(name=name, value=text) for name, texts in image.contenders.items() for text in texts],
        group_configs=group_configs,
        metrics_configs=[
            SavedConfigs(name=name, configs=_saved_configs(configs)) for name, configs in image.metrics_configs.items()
        ],
        removed_nodes=sorted(image.removed_nodes),
        unbalanced_since=pending.since_index,
        successions=[SavedSuccession(**succession._asdict()) for succession in pending.successions],
        vacancies=[SavedVacancy(**vacancy._asdict()) for vacancy in pending.vacancies],
        deleted_topics=list(image.deleted_topics),
        users=(yield from saved_users(image.users)),
        decoy_key=image.users.decoy_key,
        store_owner=image.store.owner,
        store_folder=image.store.folder,
        store_floor=image.store.cutoff_index,
        store_snapshot_index=image.store.snapshot_index,
        store_turn=image.store_lineage.turn,
        store_writer=image.store_lineage.writer,
        store_missed_by=list(image.store_lineage.missed_by),
        store_former_folder=image.store_lineage.former_folder,
        store_origins=image.store_lineage.origins,
        first_epoch_floor=image.first_epochs.floor,
        first_epochs=[SavedFirstEpoch(name=name, leader_epoch=at) for name, at in image.first_epochs.by_name.items()],
    )


def _encode(saved: SavedImage) -> Steps[bytes]:
    segments = chain.from_iterable(partition.sealed for topic in saved.topics for partition in topic.partitions)
    while some := list(islice(segments, SEGMENTS_PER_BLOCK)):
        saved.blocks.append(_pack_segments(some))
        yield

    encoded = io.BytesIO()
    parts = [_PREFIX.pack(SNAPSHOT_VERSION)]
    for _ in codec(SavedImage, SNAPSHOT_VERSION).encode_in_steps(saved, parts):
        encoded.writelines(parts)
        parts.clear()
        yield
    encoded.writelines(parts)
    return encoded.getvalue()  # unlike a join, this copies nothing


def _pack_segments(segments: list[SavedSealedSegment]) -> bytes:
    import lz4.block

    return bytes(lz4.block.compress(codec(SavedBlock, SNAPSHOT_VERSION).encode(SavedBlock(sealed=segments))))


def _unpack_segments(blocks: list[bytes], version: int) -> Iterator[SavedSealedSegment]:
    for block in blocks:
        import lz4.block  # a new node has no blocks, and starts sooner without the import

        try:
            yield from codec(SavedBlock, version).decode(lz4.block.decompress(block))[0].sealed
        except (lz4.block.LZ4BlockError, ValueError, MalformedMessage) as error:
            raise UnreadableSnapshot(f"the snapshot of the cluster image has a malformed block: {error}") from error


def level_in(snapshot: bytes) -> int:
    """The feature level of an image, without reading the rest. Every version begins with the same fields."""
    return int(_BEGINNING.unpack_from(snapshot)[2]) if len(snapshot) >= _BEGINNING.size else 0


def decode_image(snapshot: bytes) -> Steps[DecodedImage]:
    """Read an image. Raises UnreadableSnapshot."""
    if len(snapshot) < _PREFIX.size:
        raise UnreadableSnapshot(f"a snapshot of {len(snapshot)} bytes is too short")
    (version,) = _PREFIX.unpack_from(snapshot)
    if not 0 <= version <= SNAPSHOT_VERSION:
        raise UnreadableSnapshot(
            f"the snapshot of the cluster image has version {version}, which this version of WalrusMQ can't read:"
            " start the newer version that wrote it"
        )

    try:
        saved, end = yield from codec(SavedImage, version).decode_in_steps(snapshot, _PREFIX.size)
    except MalformedMessage as error:
        raise UnreadableSnapshot(f"the snapshot of the cluster image is malformed: {error}") from error
    if end != len(snapshot):
        raise UnreadableSnapshot(f"the snapshot of the cluster image has {len(snapshot) - end} bytes too many")

    interned: dict[tuple[int, ...], tuple[int, ...]] = {}
    topics = []
    from_blocks = _unpack_segments(saved.blocks, version)
    for topic in saved.topics:
        topics.append((yield from _topic(topic, from_blocks, interned)))
    if next(from_blocks, None) is not None:
        raise UnreadableSnapshot("the snapshot of the cluster image has more segments than its partitions count")

    group_configs = {}
    for group in saved.group_configs:
        group_configs[group.name] = _configs(group.configs)
        yield

    first_epochs = FirstEpochs(
        saved.first_epoch_floor, {first.name: first.leader_epoch for first in saved.first_epochs}
    )
    # This version lacks the names of deleted topics. But at level 1, no epoch exceeded the applied index.
    if version == LEVEL_1_VERSION and saved.deleted_topics:
        first_epochs.floor = saved.applied_index

    return DecodedImage(
        applied_index=saved.applied_index,
        feature_level=saved.feature_level,
        next_producer_id=saved.next_producer_id,
        acls=(yield from loaded_acls(saved.acls)),
        quotas=(yield from loaded_quotas(saved.quotas)),
        nodes=[_node(node) for node in saved.nodes],
        topics=topics,
        node_configs={resource.name: _configs(resource.configs) for resource in saved.node_configs},
        cluster_values={value.name: value for value in saved.cluster_values},
        contenders=_contenders(saved.contenders),
        group_configs=group_configs,
        metrics_configs={resource.name: _configs(resource.configs) for resource in saved.metrics_configs},
        removed_nodes=saved.removed_nodes,
        pending_balance=PendingBalance(
            since_index=saved.unbalanced_since,
            successions=tuple(Succession(each.heir, each.predecessor) for each in saved.successions),
            vacancies=tuple(Vacancy(each.node_id, each.rack) for each in saved.vacancies),
        ),
        deleted_topics=saved.deleted_topics,
        first_epochs=first_epochs,
        users=(yield from loaded_users(saved.users, saved.decoy_key)),
        store=StoreClaim(saved.store_owner, saved.store_folder, saved.store_floor, saved.store_snapshot_index),
        store_lineage=StoreLineage(
            turn=saved.store_turn,
            writer=saved.store_writer,
            missed_by=tuple(saved.store_missed_by),
            former_folder=saved.store_former_folder,
            origins=saved.store_origins,
        ),
        may_have_zero_epochs=version != LEVEL_1_VERSION,
        interned=interned,
    )


def _saved_node(node: NodeImage) -> SavedNode:
    return SavedNode(
        id=node.id,
        incarnation=node.incarnation,
        rack=node.rack,
        listeners=[CommandListener(name=name, host=host, port=port) for name, (host, port) in node.listeners.items()],
        software_version=node.software_version,
        highest_feature_level=node.highest_feature_level,
        is_live=node.is_live,
        is_leaving=node.is_leaving,
        is_stopping=node.is_stopping,
        has_uploaded=node.has_uploaded,
        run_id=node.run_id,
        losses=list(node.losses),
        profile=node.profile,
        awaited=list(node.awaited),
    )


def _contenders(saved: list[NamedValue]) -> dict[str, tuple[str | None, ...]]:
    by_name = groupby(saved, key=lambda contender: contender.name)
    return {name: tuple(contender.value for contender in group) for name, group in by_name}


def _node(saved: SavedNode) -> NodeImage:
    return NodeImage(
        id=saved.id,
        incarnation=saved.incarnation,
        rack=saved.rack,
        listeners={listener.name: (listener.host, listener.port) for listener in saved.listeners},
        software_version=saved.software_version,
        highest_feature_level=saved.highest_feature_level,
        is_live=saved.is_live,
        is_leaving=saved.is_leaving,
        is_stopping=saved.is_stopping,
        has_uploaded=saved.has_uploaded,
        run_id=saved.run_id,
        losses=tuple(saved.losses) or NO_LOSSES,
        profile=saved.profile,
        awaited=tuple(saved.awaited),
    )


def _saved_topic(topic: TopicImage) -> SavedTopic:
    # No conversion is needed: a PartitionImage has all attributes of a SavedPartition.
    partitions: list[Any] = list(topic.partitions)
    return SavedTopic(
        id=topic.id,
        name=topic.name,
        configs=_saved_configs(topic.configs),
        partitions=partitions,
        epoch_floor=topic.epoch_floor,
        offset_floor=topic.offset_floor,
        deleted_ms=topic.deleted_ms,
        former_configs=_saved_configs(topic.former_configs),
        restored_ms=topic.restored_ms,
    )


def _spans(saved: list[SavedEpochSpan]) -> tuple[EpochSpan, ...]:
    return tuple(EpochSpan(span.epoch, span.first_offset, span.end_offset) for span in saved)


def _load_sealed_segments(
    saved: Iterable[SavedSealedSegment], interned: dict[tuple[int, ...], tuple[int, ...]], numbers: dict[int, int]
) -> Steps[list[SealedSegment]]:
    """Equal numbers share one object where they are common, since each would take 32 bytes."""
    sealed: list[SealedSegment] = []
    offset = 0
    shared = numbers.setdefault
    for segment in saved:
        first_offset = offset if segment.first_offset == offset else segment.first_offset
        latest_offset = first_offset if segment.max_timestamp_offset == first_offset else segment.max_timestamp_offset
        offset = segment.end_offset
        holders = tuple(segment.holders)

        # The arguments are positional for speed: a start may load a million segments.
        sealed.append(
            SealedSegment(
                shared(segment.id, segment.id),
                segment.leader,
                shared(segment.leader_epoch, segment.leader_epoch),
                first_offset,
                offset,
                segment.size_bytes,
                segment.max_timestamp,
                latest_offset,
                interned.setdefault(holders, holders),
                segment.generation,
                segment.version,
                segment.abort_count,
                image_aborts(segment.crossing_aborts) if segment.crossing_aborts else (),
                segment.stored_key,
                segment.was_replicated,
                _spans(segment.epochs) if segment.epochs else (),
                tuple(segment.absent_members),
                segment.written_ms,
            )
        )
        if not len(sealed) % SEGMENTS_PER_BLOCK:
            yield
    return sealed


def _topic(
    saved: SavedTopic, from_blocks: Iterator[SavedSealedSegment], interned: dict[tuple[int, ...], tuple[int, ...]]
) -> Steps[TopicImage]:
    def intern(numbers: list[int]) -> tuple[int, ...]:
        requested = tuple(numbers)
        return interned.setdefault(requested, requested)

    partitions = []
    numbers: dict[int, int] = {}  # a topic's partitions have much the same segment ids and epochs
    saved.partitions.reverse()
    while saved.partitions:
        # Free each partition now. Freeing them all at the end would block the event loop.
        stored = saved.partitions.pop()
        sealed = yield from _load_sealed_segments(
            stored.sealed or islice(from_blocks, max(stored.sealed_count, 0)), interned, numbers
        )
        if not stored.sealed and len(sealed) != stored.sealed_count:
            raise UnreadableSnapshot(f"the snapshot of the cluster image lacks segments of the topic {saved.name}")

        last = stored.open
        opened = OpenSegment(
            last.id,
            last.leader,
            last.leader_epoch,
            last.first_offset,
            intern(last.members),
            last.is_synced,
            image_transactions(last.transactions) if last.transactions else (),
            intern(last.dropped_members),
        )

        incarnations = intern(stored.member_incarnations)
        partition = PartitionImage(
            intern(stored.assigned), stored.log_start_offset, sealed, opened, incarnations, stored.copies
        )
        partition.former_assigned = intern(stored.former_assigned)
        partition.former_copies = stored.former_copies
        partition.unwitnessed_id = stored.unwitnessed_id
        partition.tails = tuple(map(image_tail, stored.tails))
        partition.is_automatic = stored.is_automatic
        partition.points = tuple(map(_point, stored.points))
        partition.lowered_below_id = stored.lowered_below_id
        partition.lowered_index = stored.lowered_index
        if stored.cleaned.offset or stored.cleaned.erased_index:
            partition.cleaned = Cleaned(stored.cleaned.offset, stored.cleaned.expiry_ms, stored.cleaned.erased_index)

        partitions.append(partition)
        yield

    return TopicImage(
        id=saved.id,
        name=saved.name,
        configs=_configs(saved.configs),
        partitions=partitions,
        epoch_floor=saved.epoch_floor,
        offset_floor=saved.offset_floor,
        deleted_ms=saved.deleted_ms,
        former_configs=_configs(saved.former_configs),
        restored_ms=saved.restored_ms,
    )


def _point(saved: SavedPoint) -> RecordsPoint:
    return RecordsPoint._make(getattr(saved, name) for name in RecordsPoint._fields)


def _saved_configs(configs: dict[str, str]) -> list[NamedValue]:
    return [NamedValue(name=name, value=value) for name, value in configs.items()]


def _configs(saved: list[NamedValue]) -> dict[str, str]:
    return {config.name: config.value for config in saved if config.value is not None}
