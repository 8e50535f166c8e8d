"""Turns the metadata (*image*) in a restored snapshot into the metadata of a new cluster with one node. No I/O."""

from collections.abc import Container, Sequence
from dataclasses import replace

from walrusmq.broker.metadata.commands import ALL_NODES
from walrusmq.broker.metadata.floors import floors_beyond
from walrusmq.broker.metadata.image import ClusterImage, NodeImage, PartitionImage
from walrusmq.broker.metadata.image_parts import NOT_CLEANED
from walrusmq.broker.metadata.store_claim import StoreClaim, StoreLineage
from walrusmq.broker.metadata.topics import INTERNAL_TOPICS, OFFSETS_TOPIC
from walrusmq.broker.metadata.transaction_facts import pass_on_aborts
from walrusmq.broker.object_store.lineage import Origin, encode_origins
from walrusmq.segments.segment import Abort, OpenSegment, OpenTransaction, SealedSegment

MAX_PRODUCER_EPOCH = 2**15 - 1


def drop_transactions(image: ClusterImage) -> list[bytes]:
    """Forget the transactional ids. Otherwise a producer could commit a transaction whose records are lost.

    Returns the ids of the internal topics that were removed.
    """
    names = image.topics_by_name.keys() & (set(INTERNAL_TOPICS) - {OFFSETS_TOPIC})
    return [image.topics.pop(image.topics_by_name.pop(name).id).id for name in sorted(names)]


def keep_stored(partition: PartitionImage, unreadable: Container[str] = ()) -> None:
    """End a partition with its last uploaded segment, and drop the earlier segments that can't be read.

    Transactions that were aborted in the dropped segments stay aborted.
    """
    _cut(partition)

    kept: list[SealedSegment] = []
    for segment in partition.sealed:
        if not segment.stored_key or segment.stored_key in unreadable:
            pass_on_aborts(kept, len(kept), segment, is_lost=True)
        else:
            kept.append(segment)
    partition.sealed = kept


def _cut(partition: PartitionImage) -> None:
    sealed = partition.sealed
    opened = partition.open
    after_stored = next((at + 1 for at in reversed(range(len(sealed))) if sealed[at].stored_key), 0)
    place = next((at for at in range(after_stored, len(sealed)) if sealed[at].size_bytes), len(sealed))
    lost = sealed[place:]
    del sealed[place:]
    end_offset = lost[0].first_offset if lost else opened.first_offset

    # A transaction whose abort marker is lost counts as open, and is aborted again. A transaction whose commit marker
    # is lost stays committed.
    aborted = [reopen(abort) for segment in lost for abort in segment.crossing_aborts]
    still_open = [
        transaction
        for transaction in (*aborted, *opened.transactions)
        if sealed and transaction.first_offset < end_offset
    ]
    partition.open = replace(
        opened,
        first_offset=max(end_offset, partition.log_start_offset),
        transactions=tuple(sorted(still_open, key=lambda transaction: transaction.first_offset)),
    )


def reopen(abort: Abort) -> OpenTransaction:
    """The transaction as it was before its marker. An abort doesn't keep the epoch, so it gets the highest."""
    return OpenTransaction(abort.producer_id, MAX_PRODUCER_EPOCH, abort.first_offset)


def give_to(image: ClusterImage, node_id: int, now_ms: int, origins: Sequence[Origin]) -> None:
    """Make this node the only node. Leader epochs and producer ids jump past any that the old cluster has used.

    The last of the ``origins`` is this restore.
    """
    floors = floors_beyond(image, now_ms)
    incarnation = image.applied_index
    alone = (node_id,)

    node = NodeImage(
        id=node_id,
        incarnation=incarnation,
        rack=None,
        listeners={},
        software_version="",
        highest_feature_level=image.feature_level,
        is_live=False,
    )
    image.nodes = {node_id: node}
    image.removed_nodes = set()
    image.pending_balance = image.pending_balance._replace(successions=())  # the heirs are gone too
    image.deleted_topics = {}
    image.node_configs = {name: configs for name, configs in image.node_configs.items() if name == ALL_NODES}

    image.next_producer_id = floors.producer_id
    image.first_epochs.floor = max(image.first_epochs.floor, floors.leader_epoch)
    image.store = StoreClaim(image.store.owner)
    image.store_lineage = StoreLineage(origins=encode_origins(origins))

    other_url = origins[-1].other_url
    for topic in image.topics.values():
        highest = max(partition.open.leader_epoch for partition in topic.partitions)
        topic.epoch_floor = epoch = max(topic.epoch_floor, floors.leader_epoch, highest + 1)

        for partition in topic.partitions:
            old = partition.open
            partition.open = OpenSegment(
                id=old.id,
                leader=node_id,
                leader_epoch=epoch,
                first_offset=old.first_offset,
                members=alone,
                transactions=old.transactions,
            )
            partition.assigned = alone
            partition.former_assigned = ()
            partition.member_incarnations = (incarnation,)
            partition.cleaned = NOT_CLEANED  # the objects may be from before the last round
            partition.sealed = [
                replace(segment, leader=node_id, holders=(), stored_key=_key_at(other_url, segment.stored_key))
                for segment in partition.sealed
            ]


def _key_at(url: str, key: str) -> str:
    return key if not url or "://" in key else f"{url}/{key}"
