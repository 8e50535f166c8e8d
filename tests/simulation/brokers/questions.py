"""Admin clients that never forget a leader or coordinator. They keep asking while those move, and check each answer."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from simulation.brokers.wire import Client

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.messages import alter_partition_reassignments as reassignments
from walrusmq.protocol.messages import delete_records, describe_producers, offset_commit
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

ANSWERS = "while nothing fails, the node that is asked gives the right answer"
WHOLE = "a listing has all groups of the shards that it names"
GROUP = "watched"
SHARD = OFFSETS_TOPIC, 0
MOVES = 8
MAX_THINK_S = 0.04


class Questions:
    """One group commits rising offsets, while its coordinator and its partition's leader go round the nodes."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self._where = world.partitions[0]
        self._committed = 0
        self._is_over = False

    async def run(self) -> None:
        mover = Client(self._world, "mover")
        while not self._committed:
            await self._commit(mover)
        self._first_coordinator = self._host_of(SHARD)
        self._first_leader = self._host_of(self._where)

        questions = self._commit, self._ask_coordinator, self._ask_leader, self._list
        asking = [self._world.spawn(self._repeat(question)) for question in questions]
        for _ in range(MOVES):
            for where in (SHARD, self._where):
                await self._move(mover, where)

        self._is_over = True
        await asyncio.gather(*asking)

    def _host_of(self, where: tuple[str, int]) -> str:
        leader = self._world.checks.partition(where).open.leader
        return next(machine.host for machine in self._world.machines if machine.node_id == leader)

    def _check(self, holds: bool, check: str, answer: Any) -> None:
        if not holds:
            self._world.checks.fail(check, repr(answer))

    async def _repeat(self, question: Callable[[Client], Awaitable[None]]) -> None:
        client = Client(self._world, f"asker{question.__name__}")
        while not self._is_over:
            await question(client)
            await asyncio.sleep(client.chance.uniform(0, MAX_THINK_S))

    async def _move(self, client: Client, where: tuple[str, int]) -> None:
        before = self._host_of(where)
        leader = self._world.checks.partition(where).open.leader
        others = [machine.node_id for machine in self._world.machines if machine.node_id != leader]
        partition = reassignments.ReassignablePartition(
            partition_index=where[1], replicas=[*client.chance.sample(others, 2), leader]
        )
        topic = reassignments.ReassignableTopic(name=where[0], partitions=[partition])
        while self._host_of(where) == before:
            await client.ask_any(reassignments.AlterPartitionReassignmentsRequest(topics=[topic]), 0, 2)
            await asyncio.sleep(0.1)

    async def _commit(self, client: Client) -> None:
        found = await client.ask_any(FindCoordinatorRequest(key=GROUP), 3, 2)
        offset = self._committed + 1
        partition = offset_commit.OffsetCommitRequestPartition(partition_index=self._where[1], committed_offset=offset)
        topic = offset_commit.OffsetCommitRequestTopic(name=self._where[0], partitions=[partition])

        answer = await client.ask(found.host, offset_commit.OffsetCommitRequest(group_id=GROUP, topics=[topic]), 8)
        if not answer.topics[0].partitions[0].error_code:
            self._committed = offset

    async def _ask_coordinator(self, client: Client) -> None:
        committed = self._committed
        answer = await client.ask(self._first_coordinator, OffsetFetchRequest(group_id=GROUP, topics=None), 7)
        self._check(
            bool(answer.topics) and answer.topics[0].partitions[0].committed_offset >= committed, ANSWERS, answer
        )

        answer = await client.ask(self._first_coordinator, DescribeGroupsRequest(groups=[GROUP]), 5)
        self._check(answer.groups[0].group_state == "Empty", ANSWERS, answer)

    async def _ask_leader(self, client: Client) -> None:
        name, index = self._where
        nothing = delete_records.DeleteRecordsPartition(partition_index=index, offset=0)
        to_trim = delete_records.DeleteRecordsTopic(name=name, partitions=[nothing])
        to_describe = describe_producers.TopicRequest(name=name, partition_indexes=[index])

        for request in (
            delete_records.DeleteRecordsRequest(topics=[to_trim]),
            describe_producers.DescribeProducersRequest(topics=[to_describe]),
        ):
            answer = await client.ask(self._first_leader, request, 0)
            self._check(not answer.topics[0].partitions[0].error_code, ANSWERS, answer)

    async def _list(self, client: Client) -> None:
        request = ListGroupsRequest(include_shards=True)
        for answer in await asyncio.gather(*(client.ask(each.host, request, 5) for each in self._world.machines)):
            self._check(not answer.error_code, ANSWERS, answer)
            self._check(
                not answer.shards.indexes or GROUP in [group.group_id for group in answer.groups], WHOLE, answer
            )
