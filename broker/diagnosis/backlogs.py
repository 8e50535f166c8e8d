"""Looks up the records that wait at groups' unmoved offsets. ``findings/stuck_groups.py`` judges them."""

from __future__ import annotations

from collections.abc import Sequence

from walrusmq.broker.activity.cluster_activity import ClusterActivity, RecordPlace
from walrusmq.broker.activity.lag import MAX_TIMED_RECORDS, is_out_of_reach, next_record, partition_lag, readings
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.client.offsets.gaps import BEHIND_S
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
    moving = {suspect.group for suspect, _, _ in spans if suspect.is_member_moving}
    behind = await _find_behind_elsewhere(moving, reports, node, activity)

    return [
        Backlog(suspect, times[first], times.get(last, 0), is_behind_elsewhere=suspect.group in behind)
        async for suspect, first, last in node.slicer.each(spans)
        if first in times
    ]


async def _find_behind_elsewhere(
    groups: set[str], reports: Sequence[ClientReport], node: Services, activity: ClusterActivity
) -> set[str]:
    """Those of the groups that are behind in a partition whose offset moves."""
    if not groups:
        return set()

    places = await node.slicer.run(_locate_moving(groups, reports, node.image, activity))
    del places[MAX_TIMED_RECORDS:]

    times = await activity.record_times(place for _, place in places)
    behind_ms = node.clock.now_ms() - 1000 * BEHIND_S
    return {group async for group, place in node.slicer.each(places) if place in times and times[place] <= behind_ms}


def _locate_moving(
    groups: set[str], reports: Sequence[ClientReport], image: ClusterImage, activity: ClusterActivity
) -> Steps[list[tuple[str, RecordPlace]]]:
    """The groups' next records in the partitions whose offsets move."""
    unmoved = set()
    for suspect in list_suspects(reports):
        yield
        unmoved.add((suspect.group, *suspect.where))

    places = []
    for group in activity.groups():
        if group.group_id not in groups:
            continue

        for topic, offsets in readings(group, image):
            for index, offset in offsets.items():
                yield
                is_moving = topic.name in group.subscribed and (group.group_id, topic.name, index) not in unmoved
                if is_moving and offset is not None and partition_lag(offset, topic, index, activity):
                    places.append((group.group_id, next_record(offset, topic, index, activity)))

    return places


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
