"""Chooses the *floors* after a restore: the lowest offsets, producer ids and leader epochs that the node may use.

They must exceed every number that was given out after the backup. The backup can't know those numbers, and it may be
restored twice. So the floors are derived from the clock, and grow faster than ordinary use consumes numbers. If the
clock is behind, a fixed step is added to the backup's numbers instead.
"""

from walrusmq.broker.metadata.command_checks import HIGHEST_NAMED_EPOCH
from walrusmq.broker.metadata.commands import RaiseFloors
from walrusmq.broker.metadata.image import ClusterImage

ORIGIN_MS = 1_735_689_600_000
"""The start of 2025."""
NUMBERS_PER_MS = 10_000
"""The growth of the floors for offsets and producer ids. At this rate, they fit JavaScript's numbers until 2053."""
EPOCH_MS = 500
"""The floor for leader epochs grows by one in this time. At this rate, an epoch's 31 bits last until 2058."""
OFFSET_STEP = 2**31
"""More offsets than a segment can have."""
PRODUCER_ID_STEP = 2**20
EPOCH_STEP = 2**20


def offset_beyond(end_offset: int, now_ms: int) -> int:
    """The next offset of a restored partition whose known records end at ``end_offset``."""
    by_clock = _number_at(now_ms)
    return by_clock if by_clock > end_offset else end_offset + OFFSET_STEP


def floors_beyond(image: ClusterImage, now_ms: int, *, keeps_folder: bool = False) -> RaiseFloors:
    """The command that raises the floors of a restored image."""
    epoch = max((now_ms - ORIGIN_MS) // EPOCH_MS, image.applied_index + EPOCH_STEP)
    return RaiseFloors(
        producer_id=max(_number_at(now_ms), image.next_producer_id + PRODUCER_ID_STEP),
        leader_epoch=min(epoch, HIGHEST_NAMED_EPOCH),
        offset=offset_beyond(0, now_ms),
        keeps_folder=keeps_folder,
    )


def last_restore(image: ClusterImage) -> int:
    """Identify the last restore from a backup by its floor of leader epochs, or return 0 if there was none.

    Deleting topics raises the floor too, but only a restore raises it to `EPOCH_STEP`.
    """
    floor = image.first_epochs.floor
    return floor if floor >= EPOCH_STEP else 0


def last_loss(image: ClusterImage, topic_name: str) -> int:
    """Like `last_restore`, but a jump in the offsets of this topic's first partition counts too.

    Each loss of its newest records causes such a jump, to a number that tells its time.
    """
    topic = image.topic(topic_name)
    jumped = 0 if topic is None else topic.partitions[0].open.first_offset // (NUMBERS_PER_MS * EPOCH_MS)
    return max(last_restore(image), jumped if EPOCH_STEP <= jumped <= HIGHEST_NAMED_EPOCH else 0)


def lowest_fresh_producer_id(image: ClusterImage) -> int:
    """Each producer id from before the last restore is lower than this. So may be some that were given out since."""
    return image.next_producer_id - PRODUCER_ID_STEP + 1 if last_restore(image) else 0


def _number_at(now_ms: int) -> int:
    return (now_ms - ORIGIN_MS) * NUMBERS_PER_MS
