"""Asks the nodes what a plan needs to know beyond the metadata: their disks, and the open segments that they lead."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.disks import Disk, Disks
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.internal.describe_node import DescribeNodeRequest, DescribeNodeResponse
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.segment import PartitionKey

logger = logging.getLogger("walrusmq.cluster")

REPORT_TIMEOUT_MS = 2_000


class DiskReports:
    """If a node doesn't answer, its last report still counts."""

    def __init__(
        self, image: ClusterImage, slicer: TimeSlicer, send: Callable[[int, Any, int], Awaitable[Any]]
    ) -> None:
        self._image = image
        self._slicer = slicer
        self._send = send
        self._reports: dict[int, DescribeNodeResponse] = {}

    async def collect(self) -> Disks:
        """Ask all live nodes."""
        request = DescribeNodeRequest(lists_open_segments=True)
        node_ids = [node.id for node in self._image.live_nodes]
        await asyncio.gather(*(self._ask(node_id, request) for node_id in node_ids))
        self._reports = reports = {node_id: self._reports[node_id] for node_id in node_ids if node_id in self._reports}

        by_node = {
            node_id: Disk(DiskSpace(report.disk_free_bytes, report.disk_total_bytes), report.size_bytes)
            for node_id, report in reports.items()
            if report.disk_total_bytes > 0
        }

        open_bytes: dict[PartitionKey, int] = {}
        shared: set[PartitionKey] = set()
        async for led in self._slicer.each(led for report in list(reports.values()) for led in report.open_segments):
            topic = self._image.topics.get(led.topic_id)
            if topic is None or led.partition >= len(topic.partitions):
                continue

            if topic.partitions[led.partition].open.id == led.segment_id:  # otherwise the metadata has its size
                open_bytes[led.topic_id, led.partition] = led.size_bytes
            if led.has_share_groups:
                shared.add((led.topic_id, led.partition))
        return Disks(by_node, open_bytes, shared)

    async def _ask(self, node_id: int, request: DescribeNodeRequest) -> None:
        try:
            report = await self._send(node_id, request, REPORT_TIMEOUT_MS)
        except (TransportError, KafkaError) as error:
            logger.debug("node %d hasn't reported its disk: %s", node_id, error)
            return
        if not report.error_code:
            self._reports[node_id] = report
