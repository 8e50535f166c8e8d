"""Finds the stuck groups. Coordinators report unmoved offsets, and the partitions tell whether records wait there."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.overview.cluster_activity import ClusterActivity, RecordPlace
from walrusmq.broker.overview.lag import MAX_TIMED_RECORDS, is_out_of_reach, next_record, partition_lag
from walrusmq.client.metadata import TopicPartition
from walrusmq.findings.applications import StuckGroup
from walrusmq.protocol.messages.clients import ClientReport, UnmovedOffsets
from walrusmq.runtime.time_slicer import Steps

MAX_SUSPECTS = MAX_TIMED_RECORDS // 2
"""Each costs two reads. Further groups are only reported as behind."""


class Suspect(NamedTuple):
    """An unmoved offset, with the first and the last of the readable records that follow it."""

    unmoved: UnmovedOffsets
    since_ms: int
    where: TopicPartition
    offset: int
    first: RecordPlace
    last: RecordPlace


async def find_stuck_groups(
    reports: Sequence[ClientReport], node: Services, activity: ClusterActivity
) -> list[StuckGroup]:
    """The groups that have had an unread record for all the time that an offset hasn't moved."""
    suspects: list[Suspect] = []
    for report in reports:
        suspects += await node.slicer.run(_suspects(report, node.image, activity))
    del suspects[MAX_SUSPECTS:]

    times = await activity.record_times(place for suspect in suspects for place in (suspect.first, suspect.last))

    by_group: dict[str, list[Suspect]] = {}
    async for suspect in node.slicer.each(suspects):
        if suspect.first in times and times[suspect.first] < suspect.since_ms:
            by_group.setdefault(suspect.unmoved.group_id, []).append(suspect)

    return [
        StuckGroup(
            group=group,
            offsets={suspect.where: suspect.offset for suspect in stuck},
            client=_client(min(stuck, key=lambda suspect: suspect.where)),
            is_growing=any(times.get(suspect.last, 0) >= suspect.since_ms for suspect in stuck),
        )
        async for group, stuck in node.slicer.each(by_group.items())
    ]


def _suspects(report: ClientReport, image: ClusterImage, activity: ClusterActivity) -> Steps[list[Suspect]]:
    """A group that waits for a dead node or for an open transaction has no record to skip, and is left out."""
    suspects = []
    live = activity.answering()

    for unmoved in report.unmoved:
        topic = image.topics_by_name.get(unmoved.topic)
        for index, offset in zip(unmoved.indexes, unmoved.offsets, strict=True):
            yield
            if topic is None or index >= len(topic.partitions) or not partition_lag(offset, topic, index, activity):
                continue

            first = next_record(offset, topic, index, activity)
            stable_end = activity.high_watermark(topic, index) - activity.held_back(topic, [index])
            if first.offset >= stable_end or is_out_of_reach(topic.partitions[index], first.offset, live):
                continue

            suspect = Suspect(
                unmoved=unmoved,
                since_ms=report.unmoved_since_ms,
                where=TopicPartition(topic.name, index),
                offset=offset,
                first=first,
                last=first._replace(offset=stable_end - 1),
            )
            suspects.append(suspect)

    return suspects


def _client(suspect: Suspect) -> str:
    for owner in suspect.unmoved.owners:
        if suspect.where.partition in owner.indexes:
            return f"{owner.client_id} at {owner.host}"
    return ""
