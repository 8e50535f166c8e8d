"""What other brokers answer: quotas, moved controllers, missing APIs, and groups that aren't made of consumers."""

import asyncio
from collections.abc import Iterator

import pytest
from support.external.foreign_broker import ForeignBroker, foreign_broker

from walrusmq.client import Admin, BrokerError, ConnectError, TopicPartition
from walrusmq.client.network import cluster
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages import (
    create_partitions,
    create_topics,
    delete_topics,
    describe_configs,
    describe_groups,
    incremental_alter_configs,
    offset_commit,
    offset_fetch,
)
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
from walrusmq.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from walrusmq.protocol.messages.list_groups import ListedGroup, ListGroupsRequest, ListGroupsResponse
from walrusmq.protocol.messages.metadata import MetadataResponse

PAUSE_MS = 700
GROUPS = ListGroupsResponse(groups=[ListedGroup(group_id="g", group_state="Empty")])
CHANGES = {
    "CreateTopics": (
        lambda admin: admin.create_topic("t"),
        lambda code: create_topics.CreateTopicsResponse(topics=[create_topics.CreatableTopicResult(error_code=code)]),
    ),
    "DeleteTopics": (
        lambda admin: admin.delete_topic("t"),
        lambda code: delete_topics.DeleteTopicsResponse(
            responses=[delete_topics.DeletableTopicResult(error_code=code)]
        ),
    ),
    "CreatePartitions": (
        lambda admin: admin.add_partitions("t", 1),
        lambda code: create_partitions.CreatePartitionsResponse(
            results=[create_partitions.CreatePartitionsTopicResult(error_code=code)]
        ),
    ),
    "IncrementalAlterConfigs": (
        lambda admin: admin.alter_configs("t", {"retention.ms": "1"}),
        lambda code: incremental_alter_configs.IncrementalAlterConfigsResponse(
            responses=[incremental_alter_configs.AlterConfigsResourceResponse(error_code=code)]
        ),
    ),
}


@pytest.fixture
def broker() -> Iterator[ForeignBroker]:
    with foreign_broker() as broker:
        yield broker


async def test_a_pause_is_kept_and_is_no_timeout(broker: ForeignBroker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "GRACE_S", 0)
    broker.answer("ListGroups", ListGroupsResponse(throttle_time_ms=PAUSE_MS), GROUPS)
    async with Admin(broker.address, request_timeout_ms=PAUSE_MS - 200) as admin:
        await admin.ask(ListGroupsRequest())
        abandoned = asyncio.create_task(admin.ask(DescribeClusterRequest()))
        await asyncio.sleep(0)
        abandoned.cancel()
        assert await admin.ask(ListGroupsRequest()) == GROUPS
    first, second = broker.requests("ListGroups")
    assert second.at_s - first.at_s >= PAUSE_MS / 1000 - 0.01
    assert (len(broker.requests("ApiVersions")), broker.requests("DescribeCluster")) == (1, [])


async def test_closing_fails_the_requests_that_wait_for_a_pause(broker: ForeignBroker) -> None:
    broker.answer("ListGroups", ListGroupsResponse(throttle_time_ms=60_000))
    async with Admin(broker.address) as admin:
        await admin.ask(ListGroupsRequest())
        held = asyncio.create_task(admin.ask(ListGroupsRequest()))
        done, _ = await asyncio.wait([held], timeout=0.1)
        assert not done
    with pytest.raises(ConnectError, match="closed"):
        await held


@pytest.mark.parametrize("api", CHANGES)
async def test_a_change_is_retried_until_it_is_done_or_refused(broker: ForeignBroker, api: str) -> None:
    call, response = CHANGES[api]
    passing = [None, response(ErrorCode.THROTTLING_QUOTA_EXCEEDED), response(ErrorCode.NOT_CONTROLLER)]
    broker.answer(api, *passing, response(0), response(ErrorCode.POLICY_VIOLATION))
    async with Admin(broker.address) as admin:
        await call(admin)
        with pytest.raises(BrokerError, match="POLICY_VIOLATION"):
            await call(admin)
    assert len(broker.requests(api)) == 5


async def test_retries_end_with_the_last_error(broker: ForeignBroker) -> None:
    call, response = CHANGES["CreateTopics"]
    broker.answer("CreateTopics", response(ErrorCode.THROTTLING_QUOTA_EXCEEDED))
    async with Admin(broker.address, request_timeout_ms=300) as admin:
        with pytest.raises(BrokerError, match="THROTTLING_QUOTA_EXCEEDED"):
            await call(admin)


async def test_look_ups_are_retried(broker: ForeignBroker) -> None:
    loading = [ListGroupsResponse(error_code=code) for code in (14, 15)]
    broker.answer("ListGroups", None, *loading, GROUPS)
    configs = describe_configs.DescribeConfigsResponse(results=[describe_configs.DescribeConfigsResult()])
    broker.answer("DescribeConfigs", None, configs)
    async with Admin(broker.address) as admin:
        assert await admin.list_groups() == {"g": "Empty"}
        assert await admin.describe_configs("t") == {}
        for call in (admin.list_topics, admin.describe_topics, admin.describe_cluster):
            expected = await call()
            broker.answer("Metadata", None, MetadataResponse(), broker.metadata())
            assert await call() == expected


async def test_a_client_goes_back_to_the_bootstrap_addresses_when_told_to(broker: ForeignBroker) -> None:
    with foreign_broker() as old:
        old.answer("Metadata", MetadataResponse(error_code=ErrorCode.REBOOTSTRAP_REQUIRED))
        broker.answer("Metadata", old.metadata(), None, broker.metadata())
        async with Admin(broker.address) as admin:
            (node,) = (await admin.describe_cluster()).nodes
    assert (node.port, len(old.requests("Metadata"))) == (broker.port, 1)


async def test_nothing_is_sent_that_the_broker_does_not_offer(broker: ForeignBroker) -> None:
    async with Admin(broker.address) as admin:
        for request, version in ((DescribeTopicPartitionsRequest(), 0), (DescribeClusterRequest(), 99)):
            with pytest.raises(ConnectError) as raised:
                await admin.ask(request, version=version)
            assert raised.value.reason == ConnectError.VERSION
        assert await admin.describe_segments("t") == []
    assert {each.api for each in broker.asked} == {"ApiVersions", "Metadata"}


@pytest.mark.parametrize("protocol_type", ["connect", "consumer"])
@pytest.mark.parametrize("assignment", [b'{"leader": 1}', b"\xff\xff\xff"])
async def test_a_group_with_other_assignments_is_described(
    broker: ForeignBroker, protocol_type: str, assignment: bytes
) -> None:
    member = describe_groups.DescribedGroupMember(member_id="m", member_assignment=assignment)
    group = describe_groups.DescribedGroup(group_state="Stable", protocol_type=protocol_type, members=[member])
    broker.answer("DescribeGroups", describe_groups.DescribeGroupsResponse(groups=[group]))
    async with Admin(broker.address) as admin:
        (described,) = (await admin.describe_group("g")).members
    assert (described.member_id, described.partitions) == ("m", ())


async def test_an_open_transaction_does_not_hide_a_groups_offsets(broker: ForeignBroker) -> None:
    broker.answer("OffsetFetch", offset_fetch.OffsetFetchResponse(groups=[offset_fetch.OffsetFetchResponseGroup()]))
    async with Admin(broker.address) as admin:
        await admin.group_offsets("g")
    assert [each.request.require_stable for each in broker.requests("OffsetFetch")] == [False]


async def test_resetting_an_active_group_says_to_stop_it(broker: ForeignBroker) -> None:
    def refusal(code: int) -> offset_commit.OffsetCommitResponse:
        partitions = [offset_commit.OffsetCommitResponsePartition(error_code=code)]
        return offset_commit.OffsetCommitResponse(
            topics=[offset_commit.OffsetCommitResponseTopic(name="t", partitions=partitions)]
        )

    broker.answer("OffsetCommit", refusal(ErrorCode.REBALANCE_IN_PROGRESS), refusal(ErrorCode.UNKNOWN_MEMBER_ID))
    async with Admin(broker.address) as admin:
        with pytest.raises(BrokerError, match=r"UNKNOWN_MEMBER_ID .stop the group's members"):
            await admin.reset_group("g", {TopicPartition("t", 0): 0})
