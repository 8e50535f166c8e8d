"""A share group with two workers on one partition, and the promises about its queue."""

import asyncio
from typing import TYPE_CHECKING, Any

from simulation.brokers.plan import ROTATING
from simulation.brokers.records import Sent
from simulation.brokers.wire import RETRY_S, Client, Unanswered

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.protocol.messages import share_acknowledge, share_fetch
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from walrusmq.protocol.records.batch import decode_batches

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

ACCEPTED_ONCE = "an accepted record is never delivered again"
NONE_SKIPPED = "a share group gets every record"

FRACTION = 0.3
"""The fraction of the seeds that have a share group. The leader of the group's partition doesn't rotate."""
GROUP = "queue"
WHERE = (ROTATING, 0)
ACCEPT, RELEASE = 1, 2
DELIVERY_LIMIT = 25
SETTINGS = {"group.share.min.record.lock.duration.ms": 1_000, "group.share.max.delivery.count.limit": DELIVERY_LIMIT}
CONFIGS = {
    "share.auto.offset.reset": "earliest",
    "share.record.lock.duration.ms": "1500",
    "share.delivery.count.limit": str(DELIVERY_LIMIT),
}


class Queue:
    """Tracks which records the workers have accepted, and which acceptances the broker has confirmed."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self.is_used = False
        self.answered: set[Sent] = set()
        """The records that a worker has tried to accept, whatever came of it."""
        self.accepted_us: dict[Sent, int] = {}
        """When each acceptance was confirmed."""

    def start(self, fraction: float = FRACTION) -> None:
        """Start the workers, in some seeds."""
        self.is_used = self._world.random("share group").random() < fraction
        for name in "ab" if self.is_used else "":
            self._world.spawn(Worker(self._world, f"worker {name}", self).run())

    def delivered(self, record: Sent, node_id: int, asked_us: int) -> None:
        """Check that the record wasn't accepted before. A deposed leader behind a firewall is excused for a lease."""
        world, accepted_us = self._world, self.accepted_us.get(record)
        if accepted_us is None or accepted_us >= asked_us or world.checks.has_lost_data:
            return
        if not any(each.node_id == node_id and world.faults.may_be_misjudged(each) for each in world.machines):
            world.checks.fail(ACCEPTED_ONCE, f"node {node_id} delivers {record}, accepted at {accepted_us} µs")

    def backlog(self) -> list[Sent]:
        """The promised records that aren't aborted, and that no worker has tried to accept.

        Empty after data loss, which may reuse offsets.
        """
        checks = self._world.checks
        if not self.is_used or checks.has_lost_data or WHERE not in checks.records.promised:
            return []
        promised = checks.records.promised[WHERE].by_offset.values()
        due = [
            record for record in promised if record.transaction is None or record.transaction.is_committed is not False
        ]
        return [record for record in due if record not in self.answered and not record.is_forfeit]


class Worker(Client):
    """Takes a few records at a time. It accepts most, releases some, and lets the locks of others expire."""

    def __init__(self, world: BrokerWorld, name: str, queue: Queue) -> None:
        super().__init__(world, name)
        self._queue = queue
        self._epoch = 0

    async def run(self) -> None:
        await self._configure()
        while True:
            try:
                await self._join()
                self._epoch = 0
                while await self._work():
                    pass
            except Unanswered:
                self.note("gets no answer")
            await self.back_off()

    async def _configure(self) -> None:
        configs = [AlterableConfig(name=name, value=value) for name, value in CONFIGS.items()]
        resource = AlterConfigsResource(resource_type=ResourceType.GROUP, resource_name=GROUP, configs=configs)
        request = IncrementalAlterConfigsRequest(resources=[resource])
        while (await self.ask_any(request, 1, 2)).responses[0].error_code:  # noqa: ASYNC110 (a retry)
            await asyncio.sleep(RETRY_S)

    async def _join(self) -> None:
        """Join the group with a single heartbeat, since the session outlasts most runs. Raises Unanswered."""
        found = await self.ask_any(FindCoordinatorRequest(key=GROUP, key_type=0), 3)
        joining = ShareGroupHeartbeatRequest(group_id=GROUP, member_id=self.name, subscribed_topic_names=[WHERE[0]])
        if found.error_code or (await self.ask(found.host, joining, 1)).error_code:
            raise Unanswered

    async def _work(self) -> bool:
        """Fetch and answer once. Returns whether the session goes on. Raises Unanswered."""
        node_id, host = await self.leader(WHERE)
        topic_id, asked_us = self.checks.image.topics_by_name[WHERE[0]].id, self.world.events.now_us
        topic = share_fetch.FetchTopic(topic_id=topic_id, partitions=[share_fetch.FetchPartition(partition_index=0)])
        request = share_fetch.ShareFetchRequest(
            max_wait_ms=1_000, min_bytes=1, max_records=self.chance.choice([3, 50]), topics=[topic]
        )
        if (parts := await self._ask_in_session(host, request)) is None:
            return False
        held = [each for part in parts for each in self._acquired(part, node_id, asked_us)]
        await asyncio.sleep(self.chance.choice([0.01, 0.01, 0.2]))
        verdicts = [
            (offset, record, RELEASE if count < 3 and self.chance.random() < 0.1 else ACCEPT)
            for offset, record, count in held
            if count > 1 or self.chance.random() > 0.05
        ]
        return not verdicts or await self._acknowledge(host, topic_id, verdicts)

    def _acquired(self, part: Any, node_id: int, asked_us: int) -> list[tuple[int, Sent | None, int]]:
        """Each acquired offset with its record, if it has one, and its delivery count."""
        data, found = bytes(part.records or b""), []
        if self.world.faults.is_rotten(data):
            return []
        batches = [each for each in decode_batches(data) if not each.header.is_control]
        values = {record.offset: record.value for each in batches for record in each.records}
        for run in part.acquired_records:
            self.note(f"gets {run.first_offset} to {run.last_offset} from node {node_id}, time {run.delivery_count}")
            for offset in range(run.first_offset, run.last_offset + 1):
                record = next(self.checks.records.found_in(values.get(offset, b"")), None)
                if record is not None:
                    self.checks.promise(record, offset, "delivered")
                    self._queue.delivered(record, node_id, asked_us)
                found.append((offset, record, run.delivery_count))
        return found

    async def _acknowledge(self, host: str, topic_id: bytes, verdicts: list[tuple[int, Sent | None, int]]) -> bool:
        batches = [
            share_fetch.AcknowledgementBatch(first_offset=offset, last_offset=offset, acknowledge_types=[kind])
            for offset, _, kind in verdicts
        ]
        partition = share_acknowledge.AcknowledgePartition(partition_index=0, acknowledgement_batches=batches)
        topic = share_acknowledge.AcknowledgeTopic(topic_id=topic_id, partitions=[partition])
        accepted = [record for _, record, kind in verdicts if record is not None and kind == ACCEPT]
        self._queue.answered.update(accepted)
        if not await self._ask_in_session(host, share_acknowledge.ShareAcknowledgeRequest(topics=[topic])):
            return False
        self.note(f"has accepted {[record.offset for record in accepted]}")
        self.world.statistics.records_accepted += len(accepted)
        for record in accepted:
            self._queue.accepted_us.setdefault(record, self.world.events.now_us)
        return True

    async def _ask_in_session(self, host: str, request: Any) -> list[Any] | None:
        """The partitions of the response, or None after an error."""
        request.group_id, request.member_id, request.share_session_epoch = GROUP, self.name, self._epoch
        response = await self.ask(host, request, 2)
        self._epoch += 1
        parts = [part for topic in response.responses for part in topic.partitions]
        if code := response.error_code or max((part.error_code for part in parts), default=0):
            self.note(f"error {code} from {host}")
            return None
        return parts
