"""Counts the dead letters that ``walrusmq redrive`` has yet to send back."""

from itertools import zip_longest

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.activity.lag import least_lag
from walrusmq.broker.metadata.dead_letter_topics import holds_dead_letters
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.protocol.cursors import REDRIVE_CURSOR
from walrusmq.protocol.messages.internal.describe_activity import GroupOffsets
from walrusmq.runtime.timing.time_slicer import Steps


def count_waiting_letters(image: ClusterImage, activity: ClusterActivity) -> Steps[dict[str, int]]:
    """The count for each dead-letter topic. Empty while the node that has the cursor may be missing."""
    cursor = next((group for group in activity.groups() if group.group_id == REDRIVE_CURSOR), None)
    if cursor is None and activity.unreported.group_shards:
        return {}
    committed = {offsets.topic: offsets for offsets in cursor.committed} if cursor else {}

    waiting = {}
    for topic in image.visible_topics():
        yield
        if not holds_dead_letters(topic):
            continue

        offsets = committed.get(topic.name, GroupOffsets())
        columns = zip_longest(offsets.indexes, offsets.offsets, offsets.settled_ahead, fillvalue=0)
        positions = {index: (offset, settled) for index, offset, settled in columns}

        waiting[topic.name] = 0
        for index, partition in enumerate(topic.partitions):
            offset, settled = positions.get(index, (0, 0))
            deleted = max(0, partition.log_start_offset - offset)  # these may have been the settled ones
            unread = least_lag(offset, topic, index, activity) or 0
            waiting[topic.name] += max(0, unread - max(0, settled - deleted))
            yield

    return waiting
