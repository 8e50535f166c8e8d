"""All requests agree on what a strict broker knows of a topic, and the kit's own changes show at once."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.embedded import Wire
from support.waiting import PATIENCE_S, until
from support.wire.producing import try_put
from support.wire.reading import only_partition

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import (
    create_topics,
    delete_records,
    describe_configs,
    describe_producers,
    fetch,
    list_offsets,
    offset_commit,
    offset_for_leader_epoch,
)
from walrusmq.protocol.messages import describe_topic_partitions as pages
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.testing.nodes.local_broker import LocalBroker
from walrusmq.testing.strict import late_metadata
from walrusmq.testing.strict.late_metadata import LATE_S, OPENING_S
from walrusmq.testing.strict.notes import NOTES

UNKNOWN = "UNKNOWN_TOPIC_OR_PARTITION"
NOT_LEADER = "NOT_LEADER_OR_FOLLOWER"


@pytest.fixture
def clock(monkeypatch):
    """The delays last until the test moves it. The kit's own waits keep the real clock."""
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(late_metadata, "clocks", SimpleNamespace(steady_s=lambda: clock.now_s))
    yield clock
    NOTES.take()


@pytest.fixture
def broker(request, clock):
    with LocalBroker(
        strict=True, strict_except=getattr(request, "param", ()), offsets_topic_num_partitions=1
    ) as broker:
        yield broker


@pytest.fixture
async def wire(broker):
    async with await connect(broker) as wire:
        yield wire


async def connect(broker):
    return Wire(*await asyncio.open_connection("127.0.0.1", broker.port))


async def create(wire):
    topic = create_topics.CreatableTopic(name="t", num_partitions=1, replication_factor=1)
    (created,) = (await wire.ask(create_topics.CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7)).topics
    return created


async def delete(wire):
    await wire.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=10_000), 5)


async def is_listed(wire):
    by_metadata = await wire.ask(MetadataRequest(topics=None), 9)
    return "t" in [topic.name for topic in by_metadata.topics]


def errors(*parts):
    return {ErrorCode(part.error_code).name for part in parts}


async def descriptions(wire):
    """The errors of the requests that describe the topic."""
    metadata = MetadataRequest(topics=[MetadataRequestTopic(name="t")], allow_auto_topic_creation=False)
    page = pages.DescribeTopicPartitionsRequest(topics=[pages.TopicRequest(name="t")])
    return errors(*(await wire.ask(metadata, 9)).topics, *(await wire.ask(page, 0)).topics)


async def configs(wire):
    resource = describe_configs.DescribeConfigsResource(resource_type=2, resource_name="t", configuration_keys=None)
    return errors(*(await wire.ask(describe_configs.DescribeConfigsRequest(resources=[resource]), 4)).results)


async def commit(wire):
    partition = offset_commit.OffsetCommitRequestPartition(partition_index=0, committed_offset=0)
    topics = [offset_commit.OffsetCommitRequestTopic(name="t", partitions=[partition])]
    return errors(only_partition(await wire.ask(offset_commit.OffsetCommitRequest(group_id="g", topics=topics), 8)))


async def start_coordinator(wire):
    await wire.ask(FindCoordinatorRequest(key="g"), 3)
    async with asyncio.timeout(PATIENCE_S):
        answers = await commit(wire)
        while answers != {UNKNOWN}:  # the coordinator is loading
            answers = await commit(wire)


async def leaders_answers(wire):
    """The errors of the requests for the partition's leader."""
    read = fetch.FetchTopic(topic="t", partitions=[fetch.FetchPartition(partition=0, partition_max_bytes=1000)])
    end = list_offsets.ListOffsetsTopic(name="t", partitions=[list_offsets.ListOffsetsPartition(timestamp=-1)])
    start = delete_records.DeleteRecordsTopic(name="t", partitions=[delete_records.DeleteRecordsPartition(offset=0)])
    epoch = offset_for_leader_epoch.OffsetForLeaderTopic(
        topic="t", partitions=[offset_for_leader_epoch.OffsetForLeaderPartition()]
    )
    producers = describe_producers.TopicRequest(name="t", partition_indexes=[0])
    requests = [
        (fetch.FetchRequest(topics=[read]), 12),
        (list_offsets.ListOffsetsRequest(replica_id=-1, topics=[end]), 5),
        (delete_records.DeleteRecordsRequest(topics=[start], timeout_ms=10_000), 2),
        (offset_for_leader_epoch.OffsetForLeaderEpochRequest(topics=[epoch]), 4),
        (describe_producers.DescribeProducersRequest(topics=[producers]), 0),
    ]
    answers = [only_partition(await wire.ask(request, version)) for request, version in requests]
    code, _ = await try_put(wire, b"a")
    return errors(*answers) | {ErrorCode(code).name}


async def test_a_new_topic_is_unknown_to_all_requests_then_refused_by_its_leader_and_then_open(broker, wire, clock):
    await start_coordinator(wire)
    created = await create(wire)
    assert created.configs
    assert not [config for config in created.configs if config.name.startswith("walrus.")]
    assert errors(await create(wire)) == {"TOPIC_ALREADY_EXISTS"}

    by_id = MetadataRequest(topics=[MetadataRequestTopic(topic_id=created.topic_id, name=None)])
    assert errors(*(await wire.ask(by_id, 12)).topics) == {"UNKNOWN_TOPIC_ID"}
    assert not await is_listed(wire)
    for ask in (descriptions, configs, commit, leaders_answers):
        assert await ask(wire) == {UNKNOWN}

    clock.now_s += LATE_S
    assert await is_listed(wire)
    for ask in (descriptions, configs, commit):
        assert await ask(wire) == {"NONE"}
    assert await leaders_answers(wire) == {NOT_LEADER}
    assert broker.records("t") == []

    clock.now_s += OPENING_S
    assert await leaders_answers(wire) == {"NONE"}


async def test_a_topic_that_is_created_on_demand_is_open_once_it_shows(wire, clock):
    await wire.ask(MetadataRequest(topics=[MetadataRequestTopic(name="t")], allow_auto_topic_creation=True), 9)
    assert await leaders_answers(wire) == {UNKNOWN}

    clock.now_s += LATE_S
    assert await leaders_answers(wire) == {"NONE"}


async def test_a_topic_does_not_vanish_again_when_its_creation_is_answered(broker, wire, clock):
    broker.delay("CreateTopics", 10 * PATIENCE_S)
    async with await connect(broker) as creator:
        creating = asyncio.create_task(create(creator))
        await until(lambda: "t" in broker._host.node.image.topics_by_name)
        assert not await is_listed(wire)

        clock.now_s += LATE_S
        assert await is_listed(wire)
        broker._host.forget_faults()
        await creating
    assert await is_listed(wire)


async def is_answered_only_later(broker, clock, ask):
    """Another connection's round trips show that the node has had its chance."""
    async with await connect(broker) as asker, await connect(broker) as other:
        asking = asyncio.create_task(ask(asker))
        for _ in range(20):
            await is_listed(other)
        was_waiting = not asking.done()

        clock.now_s += LATE_S + OPENING_S
        await asking
    return was_waiting


@pytest.mark.parametrize("ask", [leaders_answers, configs])
async def test_no_request_misses_a_deleted_topic_while_it_is_listed(broker, wire, clock, ask):
    broker.create_topic("t")
    broker.create_topic("other")
    await delete(wire)
    assert await is_listed(wire)
    assert await descriptions(wire) == {"NONE"}
    assert await try_put(wire, b"a", topic="other") == (0, 0)

    assert await is_answered_only_later(broker, clock, ask)
    assert await ask(wire) == await descriptions(wire) == {UNKNOWN}


async def test_no_member_is_assigned_a_topic_that_does_not_show_yet(broker, wire, clock):
    await start_coordinator(wire)
    await create(wire)
    join = ConsumerGroupHeartbeatRequest(
        group_id="g", member_id="m", rebalance_timeout_ms=1000, subscribed_topic_names=["t"], topic_partitions=[]
    )
    assert await is_answered_only_later(broker, clock, lambda asker: asker.ask(join, 1))


async def test_a_planned_fault_is_not_hidden_with_its_topic(broker, wire):
    await create(wire)
    broker.fail("Metadata", error="LEADER_NOT_AVAILABLE")
    assert await descriptions(wire) == {"LEADER_NOT_AVAILABLE", UNKNOWN}


async def test_what_the_kit_does_to_a_topic_shows_at_once(broker, wire):
    await create(wire)
    broker.send("t", b"a")
    assert await descriptions(wire) == await leaders_answers(wire) == {"NONE"}

    await delete(wire)
    broker.create_topic("t")
    assert await descriptions(wire) == await leaders_answers(wire) == {"NONE"}

    await delete(wire)
    broker.reset()
    assert not await is_listed(wire)

    await create(wire)
    broker.restart()
    async with await connect(broker) as wire:
        assert await is_listed(wire)


@pytest.mark.parametrize(
    ("broker", "listings"),
    [(["new-topics"], [True, True, True]), (["deleted-topics"], [False, False, False])],
    indirect=["broker"],
)
async def test_each_of_the_two_delays_can_be_turned_off(broker, wire, listings):
    seen = []
    for change in (create, delete, create):
        await change(wire)
        seen.append(await is_listed(wire))
    assert seen == listings
