"""For a bench: a viewer's rights, and a cluster whose nodes give the reports of activity that the test has written."""

import asyncio
from types import SimpleNamespace
from typing import Any

from support.metadata.image_commands import topic_id
from support.nodes.bench import Bench

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.messages.internal.describe_activity import (
    DescribeActivityRequest,
    DescribeActivityResponse,
    GroupActivity,
    GroupMember,
    GroupOffsets,
    LedPartitions,
)
from walrusmq.protocol.messages.internal.describe_record_times import UNKNOWN_TIME, DescribeRecordTimesResponse
from walrusmq.segments.log_config import LogConfig


class Viewer:
    """It may describe all but the `hidden` names. The cluster's name is "cluster"."""

    def __init__(self, *hidden: str) -> None:
        self.hidden = set(hidden)

    def sees(self, topic: str | None = None, group: str | None = None) -> bool:
        return (topic or group or "cluster") not in self.hidden

    def allows(self, operation: object, kind: object, name: str) -> bool:
        return name not in self.hidden


def services_of(bench: Bench, **more: Any) -> SimpleNamespace:
    """What handlers know of a node, as far as the bench has it."""
    led = SimpleNamespace(log_config=lambda _: LogConfig(), is_reserved=is_internal)
    return SimpleNamespace(**bench.parts._asdict() | {"led": led} | more)


def ends(*rows: tuple[int, int, int, int, int]) -> LedPartitions:
    """Each row has a topic's number, an index, a segment's id, its high watermark and its size."""
    numbers, indexes, segment_ids, high_watermarks, sizes = map(list, zip(*rows, strict=True))
    return LedPartitions(
        topic_ids=list(map(topic_id, numbers)),
        indexes=indexes,
        segment_ids=segment_ids,
        high_watermarks=high_watermarks,
        open_bytes=sizes,
    )


def group(name: str, members: int = 1, *, committed: dict[str, dict[int, int]], **facts: Any) -> GroupActivity:
    offsets = [
        GroupOffsets(topic=topic, indexes=list(at), offsets=list(at.values())) for topic, at in committed.items()
    ]
    clients = [GroupMember(client_id="app", client_host="/host")] * members
    return GroupActivity(group_id=name, state="Stable", members=clients, committed=offsets, **facts)


class Reporters:
    """A node without an entry in `reports` doesn't answer."""

    def __init__(self, bench: Bench) -> None:
        self.bench = bench
        self.reports = {node_id: DescribeActivityResponse() for node_id in bench.image.nodes}
        self.asked: list[tuple[float, int]] = []
        self.answer_s = 0.0
        self.times_ms: dict[tuple[int, int], int] = {}
        """When records were written, by the node that knows it and their offset."""
        self.is_failing_over = True

        failovers = SimpleNamespace(is_under_way=lambda _: self.is_failing_over)
        self.node = services_of(bench, cluster=SimpleNamespace(call=self._call), failovers=failovers)
        own = SimpleNamespace(describe=None, record_times=None)
        self.activity = ClusterActivity(self.node, own, include_health=True)

    async def _call(self, node_id: int, request: Any, timeout_ms: int, here: object) -> Any:
        self.asked.append((self.bench.time.elapsed_s, node_id))
        await asyncio.sleep(self.answer_s)
        if node_id not in self.reports:
            raise TransportError("it is silent")
        if isinstance(request, DescribeActivityRequest):
            return self.reports[node_id]

        assert len(request.topic_ids) == len(request.indexes) == len(request.offsets)
        return DescribeRecordTimesResponse(
            timestamps=[self.times_ms.get((node_id, offset), UNKNOWN_TIME) for offset in request.offsets],
            record_offsets=[offset + node_id for offset in request.offsets],
        )
