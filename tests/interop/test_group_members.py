"""Group membership: static members, independent groups, and non-consumer protocols."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiokafka import AIOKafkaConsumer, TopicPartition
from confluent_kafka import Consumer
from support.clients.confluent import produce_values
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess
from support.waiting import PROCESS_PATIENCE_S
from support.wire.raw_client import RawClient

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment

POLL_MS = 100
RECORDS = 100
PARTITIONS = 4
DESCRIBE_VERSION, FIND_VERSION, JOIN_VERSION, SYNC_VERSION = 6, 6, 9, 5


@asynccontextmanager
async def static_member(broker: BrokerProcess, topic: str, instance: str) -> AsyncIterator[AIOKafkaConsumer]:
    consumer = AIOKafkaConsumer(
        topic,
        bootstrap_servers=broker.bootstrap,
        group_id="static",
        group_instance_id=instance,
        session_timeout_ms=10_000,
        heartbeat_interval_ms=200,
    )
    await consumer.start()
    yield consumer
    await consumer.stop()


async def shared_out(*members: AIOKafkaConsumer) -> None:
    """Wait until each of the members has partitions, and none still has those of another."""
    async with asyncio.timeout(PROCESS_PATIENCE_S):
        while any(len(member.assignment()) != PARTITIONS // len(members) for member in members):
            await asyncio.gather(*(member.getmany(timeout_ms=POLL_MS) for member in members))


async def restart_a_static_member(broker: BrokerProcess, topic: str) -> None:
    async with static_member(broker, topic, "stays") as stays:
        async with static_member(broker, topic, "restarts") as goes:
            await shared_out(stays, goes)
            owned: dict[str, set[TopicPartition]] = {"stays": stays.assignment(), "restarts": goes.assignment()}
            generation = goes._coordinator.generation
        async with static_member(broker, topic, "restarts") as back:
            await shared_out(stays, back)
            assert {"stays": stays.assignment(), "restarts": back.assignment()} == owned
            assert (stays._coordinator.generation, back._coordinator.generation) == (generation, generation)


async def test_a_static_member_comes_back_to_the_same_partitions_in_the_same_generation(broker: BrokerProcess) -> None:
    await restart_a_static_member(broker, make_topic(broker, partitions=PARTITIONS))


async def read_all_asynchronously(broker: BrokerProcess, topic: str) -> list[bytes]:
    values: list[bytes] = []
    async with (
        asyncio.timeout(PROCESS_PATIENCE_S),
        AIOKafkaConsumer(
            topic, bootstrap_servers=broker.bootstrap, group_id="aiokafka", auto_offset_reset="earliest"
        ) as consumer,
    ):
        while len(values) < RECORDS:
            for records in (await consumer.getmany(timeout_ms=POLL_MS)).values():
                values += [record.value for record in records]
    return values


def read_in_a_group(broker: BrokerProcess, topic: str) -> list[bytes]:
    consumer = Consumer(
        {"bootstrap.servers": broker.bootstrap, "group.id": "confluent", "auto.offset.reset": "earliest"}
    )
    consumer.subscribe([topic])
    messages = consumer.consume(RECORDS, PROCESS_PATIENCE_S)
    consumer.close()
    return [message.value() for message in messages]


async def read_twice(broker: BrokerProcess, topic: str) -> list[list[bytes]]:
    return await asyncio.gather(
        read_all_asynchronously(broker, topic), asyncio.to_thread(read_in_a_group, broker, topic)
    )


async def test_two_groups_each_read_all_of_a_topic(broker: BrokerProcess, topic: str) -> None:
    """Some fake brokers deliver the records to the first group only."""
    values = [b"%d" % number for number in range(RECORDS)]
    produce_values(broker.bootstrap, topic, values)
    assert await read_twice(broker, topic) == [values, values]


def join(client: RawClient, group: str, member_id: str, metadata: bytes) -> JoinGroupResponse:
    """Join with the protocol of schema registries; a member without an id is given one first (KIP-394)."""
    request = JoinGroupRequest(
        group_id=group,
        session_timeout_ms=10_000,
        rebalance_timeout_ms=10_000,
        member_id=member_id,
        protocol_type="sr",
        protocols=[JoinGroupRequestProtocol(name="v0", metadata=metadata)],
    )
    answer = client.ask(request, JOIN_VERSION)
    assert isinstance(answer, JoinGroupResponse)
    if answer.error_code == ErrorCode.MEMBER_ID_REQUIRED:
        return join(client, group, answer.member_id, metadata)
    assert answer.error_code == ErrorCode.NONE
    return answer


@pytest.mark.parametrize("metadata", [b"", bytes(range(256))])
def test_a_group_with_a_custom_protocol_passes_bytes_through(broker: BrokerProcess, metadata: bytes) -> None:
    """This is how schema registries elect their leader."""
    assignment = metadata[::-1]
    group = f"registry-{len(metadata)}"
    with RawClient(broker.bootstrap) as client:
        client.ask(FindCoordinatorRequest(coordinator_keys=[group]), FIND_VERSION)
        joined = join(client, group, "", metadata)
        assert (joined.protocol_type, joined.protocol_name) == ("sr", "v0")
        assert [member.metadata for member in joined.members] == [metadata]
        request = SyncGroupRequest(
            group_id=group,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            protocol_type="sr",
            protocol_name="v0",
            assignments=[SyncGroupRequestAssignment(member_id=joined.member_id, assignment=assignment)],
        )
        synced = client.ask(request, SYNC_VERSION)
        assert (synced.error_code, synced.assignment) == (ErrorCode.NONE, assignment)
        (described,) = client.ask(DescribeGroupsRequest(groups=[group]), DESCRIBE_VERSION).groups
        assert (described.protocol_type, described.group_state) == ("sr", "Stable")
        assert described.members[0].member_assignment == assignment
