"""A member of a share group that sends raw requests to nodes in the test's own loop."""

import asyncio
from collections.abc import Sequence
from typing import Any

from support.nodes.embedded import Wire
from support.waiting import PATIENCE_S, until
from support.wire.wire_transactions import RETRIED

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import share_acknowledge, share_fetch
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from walrusmq.protocol.records.batch import decode_batches

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
GROUP = "g"
#: For a wait that only records or an error may end. It is longer than a test's patience.
FOREVER_MS = 60_000

type Verdict = tuple[int, int, int]
"""First offset, last offset and acknowledge type."""


async def configure(nodes: Sequence[Node], group: str = GROUP, **configs: object) -> None:
    """Set a group's configs, which use underscores for dots, and wait until all nodes know them."""
    changes = [AlterableConfig(name=name.replace("_", "."), value=str(value)) for name, value in configs.items()]
    resource = AlterConfigsResource(resource_type=ResourceType.GROUP, resource_name=group, configs=changes)
    async with await Wire.to(nodes[0]) as wire:
        (result,) = (await wire.ask(IncrementalAlterConfigsRequest(resources=[resource]), 1)).responses
    assert not result.error_code, result.error_message
    index = nodes[0].image.applied_index
    await until(lambda: all(node.image.applied_index >= index for node in nodes))


async def share_group(nodes: Sequence[Node], group: str = GROUP, **configs: object) -> None:
    """Create an empty group that begins at the start of its topics."""
    await configure(nodes, group, **{"share_auto_offset_reset": "earliest", **configs})
    joining = ShareGroupHeartbeatRequest(group_id=group, member_id="founder", subscribed_topic_names=["t"])
    leaving = ShareGroupHeartbeatRequest(group_id=group, member_id="founder", member_epoch=-1)
    async with asyncio.timeout(PATIENCE_S):
        while True:
            for node in nodes:
                async with await Wire.to(node) as wire:
                    await wire.ask(FindCoordinatorRequest(key=group), 3)
                    if (code := (await wire.ask(joining, 1)).error_code) not in RETRIED:
                        assert code == (await wire.ask(leaving, 1)).error_code == 0
                        return
            await asyncio.sleep(0.01)


def parts_of(response: Any) -> list[Any]:
    assert response.error_code == 0, response.error_message
    return [part for topic in response.responses for part in topic.partitions]


def acquired(response: Any) -> list[tuple[int, bytes | None, int]]:
    """Offset, value and delivery count of each acquired record. An offset without a record has no value."""
    found = []
    for part in parts_of(response):
        values = {record.offset: record.value for batch in decode_batches(part.records) for record in batch.records}
        for each in part.acquired_records:
            offsets = range(each.first_offset, each.last_offset + 1)
            found += [(offset, values.get(offset), each.delivery_count) for offset in offsets]
    return found


class Sharer:
    """A share session on a connection of its own."""

    def __init__(self, wire: Wire, topic_id: bytes, member: str, group: str, partitions: Sequence[int]) -> None:
        self.wire = wire
        self.epoch = 0
        self._topic_id = topic_id
        self._names = {"group_id": group, "member_id": member}
        self._partitions = partitions

    @classmethod
    async def at(
        cls,
        node: Node,
        member: str = "a",
        *,
        group: str = GROUP,
        partitions: Sequence[int] = (0,),
        gateway: bool = False,
    ) -> Sharer:
        """The member reads the topic ``t``."""
        wire = await (Wire.through(node) if gateway else Wire.to(node))
        return cls(wire, node.image.topics_by_name["t"].id, member, group, partitions)

    async def __aenter__(self) -> Sharer:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.wire.writer.close()

    async def fetch(self, *verdicts: Verdict, **fields: Any) -> Any:
        """The verdicts are for the first partition."""
        partitions = [share_fetch.FetchPartition(partition_index=index) for index in self._partitions]
        partitions[0].acknowledgement_batches = _batches(share_fetch, verdicts)
        topics = [share_fetch.FetchTopic(topic_id=self._topic_id, partitions=partitions)]
        usual = {"min_bytes": 1, "max_bytes": 1 << 20, "max_records": 500, "topics": topics}
        return await self._ask(share_fetch.ShareFetchRequest, usual | fields)

    async def take(self, count: int, **fields: Any) -> list[tuple[int, bytes | None, int]]:
        """Fetch until at least this many records are acquired."""
        found: list[tuple[int, bytes | None, int]] = []
        async with asyncio.timeout(PATIENCE_S):
            while len(found) < count:
                found += acquired(await self.fetch(max_wait_ms=FOREVER_MS, **fields))
        return found

    async def acknowledge(self, *verdicts: Verdict, partition: int = 0, **fields: Any) -> ErrorCode:
        """Returns the partition's error."""
        batches = _batches(share_acknowledge, verdicts)
        partitions = [
            share_acknowledge.AcknowledgePartition(partition_index=partition, acknowledgement_batches=batches)
        ]
        topics = [share_acknowledge.AcknowledgeTopic(topic_id=self._topic_id, partitions=partitions)]
        renews = any(kind == RENEW for _, _, kind in verdicts)
        fields = {"topics": topics, "is_renew_ack": renews, **fields}
        response = await self._ask(share_acknowledge.ShareAcknowledgeRequest, fields)
        return ErrorCode(response.error_code or max((part.error_code for part in parts_of(response)), default=0))

    async def close(self, *verdicts: Verdict) -> ErrorCode:
        return await self.acknowledge(*verdicts, share_session_epoch=-1)

    async def _ask(self, cls: Any, fields: dict[str, Any]) -> Any:
        request = cls(**{**self._names, "share_session_epoch": self.epoch, **fields})
        response = await self.wire.ask(request, 2)
        if not response.error_code:
            self.epoch = request.share_session_epoch + 1
        return response


def _batches(messages: Any, verdicts: Sequence[Verdict]) -> list[Any]:
    return [
        messages.AcknowledgementBatch(first_offset=first, last_offset=last, acknowledge_types=[kind])
        for first, last, kind in verdicts
    ]


def waiting(node: Node) -> int:
    """How many share fetches stand in the lines of a node's queues."""
    deliveries = node.services.shares.started
    return 0 if deliveries is None else sum(len(queue.waiters) for queue in deliveries._queues.values())
