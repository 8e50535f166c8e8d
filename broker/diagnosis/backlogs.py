"""Looks up the records that wait at groups' unmoved offsets. ``findings/stuck_groups.py`` judges them."""

from __future__ import annotations

from collections.abc import Sequence

from walrusmq.broker.activity.cluster_activity import ClusterActivity, RecordPlace
from walrusmq.broker.activity.lag import MAX_TIMED_RECORDS, is_out_of_reach, next_record, partition_lag
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.findings.stuck_groups import Backlog, Suspect, list_suspects
from walrusmq.protocol.messages.clients import ClientReport
from walrusmq.runtime.timing.time_slicer import Steps

MAX_BACKLOGS = MAX_TIMED_RECORDS // 2
"""Each costs two reads. Further groups are only reported as behind."""


async def find_backlogs(reports: Sequence[ClientReport], node: Services, activity: ClusterActivity) -> list[Backlog]:
    """When the first and the last waiting record were written, for each unmoved offset that has any."""
    spans = await node.slicer.run(_locate_records(reports, node.image, activity))
    del spans[MAX_BACKLOGS:]

    times = await activity.record_times(place for _, first, last in spans for place in (first, last))
    return [
        Backlog(suspect, times[first], times.get(last, 0))
        async for suspect, first, last in node.slicer.each(spans)
        if first in times
    ]


def _locate_records(
    reports: Sequence[ClientReport], image: ClusterImage, activity: ClusterActivity
) -> Steps[list[tuple[Suspect, RecordPlace, RecordPlace]]]:
    """Each suspect with its first and its last readable record.

    A group that waits for a dead node or for an open transaction has no record to skip, and is left out.
    """
    spans = []
    live = activity.answering()

    for suspect in list_suspects(reports):
        yield
        name, index = suspect.where
        topic = image.topics_by_name.get(name)
        if topic is None or index >= len(topic.partitions) or not partition_lag(suspect.offset, topic, index, activity):
            continue

        first = next_record(suspect.offset, topic, index, activity)
        stable_end = activity.high_watermark(topic, index) - activity.held_back(topic, [index])
        if first.offset < stable_end and not is_out_of_reach(topic.partitions[index], first.offset, live):
            spans.append((suspect, first, first._replace(offset=stable_end - 1)))

    return spans
