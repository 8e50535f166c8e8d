"""Finds the *stale* partitions, which are older than their snapshot, if the snapshot doesn't list them. No I/O."""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.store_claim import begun_at
from walrusmq.broker.object_store.lineage import StalePartition
from walrusmq.broker.object_store.stale_partitions import last_stored_ms
from walrusmq.broker.restore.source import CLOCKS_APART_MS

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import TopicImage
    from walrusmq.broker.restore.later_segments import UnreferencedObject
    from walrusmq.broker.restore.source import Source


def find_unlisted(
    source: Source, topic: TopicImage, index: int, objects: Sequence[UnreferencedObject]
) -> StalePartition | None:
    """Check a partition in a snapshot that doesn't list its stale ones, as those of 0.6.0 don't.

    It is stale if the snapshot doesn't know of a segment that was uploaded before the snapshot began.
    """
    partition = topic.partitions[index]
    if not any(found.segment_id >= partition.open.id and _is_older(found, source) for found in objects):
        return None

    return StalePartition(
        topic=topic.name,
        partition=index,
        as_of_ms=last_stored_ms(partition, source.name.taken_ms),
        first_offset=partition.open.first_offset,
        end_offset=sys.maxsize,
    )


def _is_older(found: UnreferencedObject, source: Source) -> bool:
    """Whether an upload began before the previous snapshot ended, or clearly before this one's time."""
    parent = source.description.parent if source.description else ""
    if parent and begun_at(found.key) <= int(parent.rpartition("/")[2].partition("-")[0]):
        return True

    return begun_at(found.key) <= source.name.log_index and found.modified_ms < source.name.taken_ms - CLOCKS_APART_MS
