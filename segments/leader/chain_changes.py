"""Applies retention, compaction and repair to a partition's *chain*, which is its list of sealed segments.

`LedPartitions` calls these functions after the metadata log has recorded the change. The chain changes at once.
Obsolete files are removed after ``file.delete.delay.ms``, so that a running backup still finds them.
"""

from collections.abc import Container, Sequence
from functools import partial

from walrusmq.runtime.disk.files import Files
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producer_files import save_producers
from walrusmq.segments.segment import SealedSegment, place_of


def move_log_start(partition: Partition, offset: int, kept_ids: Container[int] = ()) -> list[SealedSegment]:
    """Advance the log start to `offset`. Removes the sealed segments before it, and returns their metadata.

    Those with `kept_ids` stay, for a restore. Nothing happens for an offset below the current start. The files
    are removed in the background.
    """
    if offset < partition.log_start_offset:
        return []
    dropped = partition.advance_log_start(offset, kept_ids)
    if dropped:
        work = partial(_remove_segments, partition.resources.files, partition.log, dropped)
        partition.resources.removals.add(
            f"removing segments of {partition}", work, partition.config.file_delete_delay_ms
        )
    return dropped


def switch_generation(partition: Partition, segment_id: int, segment: SealedSegment | None) -> None:
    """Read a sealed segment from its compacted or merged file. A `segment` of None removes it from the chain."""
    place = place_of(partition.chain.sealed, segment_id)
    if place is None:
        return

    old = partition.chain.sealed[place]
    if segment is None:
        partition.chain.remove(place)
        work = partial(_remove_segments, partition.resources.files, partition.log, [old])
    else:
        pieces = partition.chain.absorb(place, segment)
        if pieces and not partition.chain.holds(segment):
            return  # an earlier leader has merged them, and `Inventory` keeps them until that log is safe
        if pieces:
            work = partial(_remove_segments, partition.resources.files, partition.log, pieces)
            what = f"removing the merged segments of {partition}"
            partition.resources.removals.add(what, work, partition.config.file_delete_delay_ms)

        if partition.log.folder.log_of(old) in partition.resources.salvaged_logs:
            return
        work = partial(partition.log.folder.remove_log, old.id, old.generation)

    what = f"removing generation {old.generation} of {partition}:{old.id}"
    partition.resources.removals.add(what, work, partition.config.file_delete_delay_ms)


def switch_holders(partition: Partition, segment: SealedSegment) -> None:
    """Update which nodes have replicas of a sealed segment. `Inventory` removes the local replica if it is obsolete."""
    place = place_of(partition.chain.sealed, segment.id)
    if place is not None:
        partition.chain.replace(place, segment)
        partition.notify()  # readers may be waiting for an intact replica


def _remove_segments(files: Files, log: OpenLog, segments: Sequence[SealedSegment]) -> None:
    """On the thread for removals, remove sealed segments that lie before the open one. Raises OSError."""
    if log.unwritten_producers is not None:  # save the producer state: only these logs can rebuild it
        save_producers(files, log, log.unwritten_producers)
    log.folder.remove_segments((segment.id, segment.generation) for segment in segments)
    if log.unwritten_producers is not None:  # a full disk has room for it now
        save_producers(files, log, log.unwritten_producers)
