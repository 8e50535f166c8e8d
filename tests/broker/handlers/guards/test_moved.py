"""What a former leader or coordinator does with admin requests, leaves and commits."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire
from support.nodes.embedded_clusters import put
from support.nodes.moving_groups import move, moving_groups
from support.waiting import PATIENCE_S, until
from support.wire.group_members import COMMIT_VERSION, commit, commit_request, committed, fetch_error, stable_member

from walrusmq import Acl, Consumer
from walrusmq.broker.coordination import shards
from walrusmq.broker.forwarding import admin_forwarder
from walrusmq.broker.forwarding.admin_answers import is_refused
from walrusmq.broker.forwarding.admin_rules import AFTER_MOVE, AsIs
from walrusmq.broker.forwarding.read_forwarder import ReadForwarder
from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.gateway.context import ForwardingContext
from walrusmq.broker.gateway.listener import FORWARDED
from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.server.handling import SHORT_ELEMENTS
from walrusmq.client.admin import kafka_details
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.delete_records import (
    DeleteRecordsPartition,
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    DeleteRecordsTopicResult,
)
from walrusmq.protocol.messages.describe_producers import TopicRequest
from walrusmq.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequestGroup
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from walrusmq.protocol.messages.write_txn_markers import WritableTxnMarker, WritableTxnMarkerTopic
from walrusmq.runtime.timing.time_slicer import run_to_end

pytestmark = pytest.mark.medium

APIS = {API_BY_KEY[key].name: API_BY_KEY[key] for key in HANDLER_MODULES}
LEAVING = {"group_id": "b", "member_id": "m", "member_epoch": -1}
MARKER = WritableTxnMarker(producer_id=9, topics=[WritableTxnMarkerTopic(name="t", partition_indexes=[0])])
QUESTIONS = {
    "AlterShareGroupOffsets": {"group_id": "b"},
    "ConsumerGroupDescribe": {"group_ids": ["a", "b"]},
    "ConsumerGroupHeartbeat": LEAVING,
    "DeleteShareGroupOffsets": {"group_id": "b"},
    "DescribeGroups": {"groups": ["a", "b"]},
    "DescribeProducers": {"topics": [TopicRequest(name="t", partition_indexes=[1, 0])]},
    "DescribeShareGroupOffsets": {"groups": [DescribeShareGroupOffsetsRequestGroup(group_id="b")]},
    "DescribeTransactions": {"transactional_ids": ["x"]},
    "OffsetDelete": {"group_id": "b"},
    "OffsetFetch": {"groups": [OffsetFetchRequestGroup(group_id=name, topics=None) for name in "ab"]},
    "ShareGroupDescribe": {"group_ids": ["b"]},
    "ShareGroupHeartbeat": LEAVING,
    "WriteTxnMarkers": {"markers": [MARKER]},
}


@pytest.fixture(autouse=True)
def patient_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admin_forwarder, "COMMIT_TIMEOUT_S", PATIENCE_S)
    monkeypatch.setattr(shards, "LOAD_WAIT_S", PATIENCE_S)


async def introduce(wire: Wire, software: str) -> None:
    await wire.ask(ApiVersionsRequest(client_software_name=software, client_software_version="2.16.0"), 3)


def test_each_api_declares_what_a_former_leader_does_with_it() -> None:
    assert AFTER_MOVE.keys() == APIS.keys()
    assert {name for name, rule in AFTER_MOVE.items() if rule is not AsIs.UNAFFECTED} - FORWARDED.keys() == {"Produce"}


async def test_answers_are_the_same_after_a_move(tmp_path: Path) -> None:
    async def ask_all() -> list[object]:
        return [await wire.ask(APIS[name].request(**QUESTIONS[name]), APIS[name].max_version) for name in QUESTIONS]

    async with moving_groups(tmp_path) as (nodes, admin), await Wire.to(nodes[1]) as wire:
        await nodes[1].services.transactions().leader_for("x")
        await move(nodes, 1, TRANSACTIONS_TOPIC)
        before = await ask_all()
        assert (await admin.describe_group("b")).coordinator == 1
        assert not nodes[1].metrics.forwarded

        for topic in ("t", OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
            await move(nodes, 2, topic)
        assert await ask_all() == before
        assert (await admin.describe_group("b")).coordinator == 2
        assert nodes[1].metrics.forwarded == {(name,): 1 for name in QUESTIONS}

        for epoch in (0, 1):
            beat = APIS["ShareGroupHeartbeat"].request(
                **LEAVING | {"member_epoch": epoch}, subscribed_topic_names=["t"]
            )
            assert (await wire.ask(beat, 1)).error_code == ErrorCode.NOT_COORDINATOR

        await introduce(wire, "librdkafka")
        stable = await wire.ask(OffsetFetchRequest(group_id="b", topics=None, require_stable=True), 7)
        assert stable.topics[0].partitions[0].committed_offset == 1

        await introduce(wire, GATEWAY_CLIENT_ID)
        assert await fetch_error(wire, "b") == ErrorCode.NOT_COORDINATOR, "there is no second hop"

        await introduce(wire, "librdkafka")
        nodes[1].led.moves.begin_redirecting()
        assert await fetch_error(wire, "b") == 0, "a stopping node forwards while it can"
        nodes[1].services.fetches.is_ending_waits = True
        wire.send(OffsetFetchRequest(group_id="b"), 7)
        assert await wire.is_closed_by_peer()


async def test_each_deletion_happens_once_and_needs_its_right(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def trim(wire: Wire) -> list[tuple[int, int]]:
        topic = DeleteRecordsTopic(
            name="t", partitions=[DeleteRecordsPartition(partition_index=at, offset=-1) for at in (0, 1)]
        )
        answer = await wire.ask(DeleteRecordsRequest(topics=[topic], timeout_ms=30_000), 2)
        return [(part.error_code, part.low_watermark) for part in answer.topics[0].partitions]

    caplog.set_level("INFO", "walrusmq.audit")
    given = {
        "authorizer": "standard",
        "allow_everyone_if_no_acl_found": True,
        "cluster_secret": "the same on all nodes",
    }
    async with moving_groups(tmp_path, **given) as (nodes, admin), await Wire.to(nodes[1]) as wire:
        await put(list(nodes.values()), "t", b"1", b"2")
        await admin.create_acls([Acl.allow("User:bob", "delete", group="d")])
        await move(nodes, 2, "t")
        await move(nodes, 2)

        assert await trim(wire) == [(0, 2), (0, 0)]
        assert caplog.text.count("deleted records of") == 2
        async with await Wire.to(nodes[3]) as never_led:
            assert await trim(never_led) == [(ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)] * 2

        answer = await wire.ask(DeleteGroupsRequest(groups_names=["b", "a", "d"]), 2)
        codes = [(result.group_id, result.error_code) for result in answer.results]
        assert codes == [("b", 0), ("a", 0), ("d", ErrorCode.GROUP_AUTHORIZATION_FAILED)]
        assert await admin.list_groups() == {}


async def test_a_members_commits_are_forwarded_until_it_is_sent_away(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with moving_groups(tmp_path) as (nodes, admin), await Wire.to(nodes[1]) as wire:
        member = await stable_member(wire, "b", session_timeout_ms=600_000)
        named = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        for offset in (5, 7):
            await move(nodes, 2)
            assert await commit(wire, "b", offset, **named) == 0
            assert await member.heartbeat(wire) == ErrorCode.NOT_COORDINATOR
            assert await commit(wire, "b", offset + 1, **named) == ErrorCode.NOT_COORDINATOR
            assert await committed(wire, "b") == (offset, "")
            await move(nodes, 1)
            assert await member.heartbeat(wire) == 0

        await move(nodes, 3)
        await introduce(wire, "apache-kafka-java")
        with monkeypatch.context() as stuck:
            stuck.setattr(admin_forwarder, "COMMIT_TIMEOUT_S", 0.01)
            stuck.setattr(ReadForwarder, "forward", lambda *_: asyncio.Event().wait())
            assert await commit(wire, "b", 9, **named) == ErrorCode.NOT_COORDINATOR
        assert not nodes[1].services.reads().clients
        assert await commit(wire, "b", 10, **named) == ErrorCode.NOT_COORDINATOR

        leave = LeaveGroupRequest(group_id="b", members=[MemberIdentity(member_id=member.member_id)])
        assert (await wire.ask(leave, 5)).error_code == 0
        assert not (await admin.describe_group("b")).members


async def test_a_member_that_may_be_aiokafka_repeats_a_slow_commit_at_the_same_node(tmp_path, monkeypatch) -> None:
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        member = await stable_member(wire, "b", session_timeout_ms=600_000)
        named = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        await move(nodes, 2)
        with monkeypatch.context() as stuck:
            stuck.setattr(admin_forwarder, "COMMIT_TIMEOUT_S", 0.01)
            stuck.setattr(ReadForwarder, "forward", lambda *_: asyncio.Event().wait())
            assert await commit(wire, "b", 5, **named) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

        forwarded = dict(nodes[1].metrics.forwarded)
        assert await commit(wire, "b", 6, **named) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert nodes[1].metrics.forwarded == forwarded  # a queued commit doesn't wait

        (connection,) = [each for each in nodes[1].listener.connections if each.stalled_commit_s]
        connection.stalled_commit_s -= admin_forwarder.COMMIT_TIMEOUT_S
        assert await commit(wire, "b", 7, **named) == 0
        assert await committed(wire, "b") == (7, "")
        assert await member.heartbeat(wire) == ErrorCode.NOT_COORDINATOR


def test_only_a_moved_coordinator_makes_a_commit_worth_repeating() -> None:
    partitions = [OffsetCommitResponsePartition(error_code=code) for code in ErrorCode]
    response = OffsetCommitResponse(topics=[OffsetCommitResponseTopic(partitions=partitions)])
    run_to_end(admin_forwarder._ask_to_repeat(response))

    changes = {
        code: each.error_code for code, each in zip(ErrorCode, partitions, strict=True) if each.error_code != code
    }
    assert changes == {ErrorCode.NOT_COORDINATOR: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS}


async def test_commits_without_a_membership_are_forwarded_in_order_until_one_is_refused(
    tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr(admin_forwarder, "QUEUED_COMMITS_S", PATIENCE_S)
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        await move(nodes, 2)
        requests = [commit_request("b", offset) for offset in range(2, 30)]
        for request in requests:
            wire.send(request, COMMIT_VERSION)
        answers = [await wire.receive(request, COMMIT_VERSION) for request in requests]
        assert {answer.topics[0].partitions[0].error_code for answer in answers} == {0}
        assert await committed(wire, "b") == (29, "")

        # After a refusal, the client commits at the new coordinator. What it has queued here must not follow.
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(ReadForwarder, "has_room", lambda *_: False)
            assert await commit(wire, "b", 30) == ErrorCode.NOT_COORDINATOR
        assert await commit(wire, "b", 31) == ErrorCode.NOT_COORDINATOR
        assert await committed(wire, "b") == (29, "")

        # An admin client stays here, so its later resets must get through.
        monkeypatch.setattr(admin_forwarder, "QUEUED_COMMITS_S", 0)
        assert await commit(wire, "b", 32) == 0
        assert await committed(wire, "b") == (32, "")


async def test_a_librdkafka_member_that_reads_uncommitted_gets_its_offsets_or_is_disconnected(tmp_path: Path) -> None:
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        await introduce(wire, "librdkafka")
        await stable_member(wire, "b", session_timeout_ms=600_000)
        await move(nodes, 2)
        assert await committed(wire, "b") == (1, "")

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(ReadForwarder, "has_room", lambda *_: False)
            wire.send(OffsetFetchRequest(group_id="b"), 7)
            assert await wire.is_closed_by_peer()


async def test_a_request_follows_one_more_move_but_not_two(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:

    ask, targets = ForwardingContext.ask, []

    async def ask_too_late(*arguments):
        if targets:
            await move(nodes, targets.pop(0))
        return await ask(*arguments)

    monkeypatch.setattr(ForwardingContext, "ask", ask_too_late)
    async with moving_groups(tmp_path, gateway_listen="127.0.0.1:0") as (nodes, _):
        for connect in (Wire.to, Wire.through):
            await move(nodes, 2)
            async with await connect(nodes[1]) as wire:
                targets += [3]
                assert await committed(wire, "b") == (1, "")
                targets += [2, 3]
                assert await fetch_error(wire, "b") == ErrorCode.NOT_COORDINATOR


@pytest.mark.slow
async def test_a_former_coordinator_still_forwards_after_a_restart(tmp_path: Path) -> None:
    async with moving_groups(tmp_path, offsets_topic_replication_factor=1) as (nodes, admin):
        await move(nodes, 3)
        await move(nodes, 1)
        await admin.group_offsets("b")  # node 1 has loaded it
        await nodes.kill(3)
        await nodes.start(3)
        await until(lambda: nodes[3].store.resources.lease.is_valid)
        async with await Wire.to(nodes[3]) as wire:
            assert await committed(wire, "b") == (1, "")


@pytest.fixture
def no_forwarding(monkeypatch):
    """As with Kafka, or with a node whose lease has ended."""
    monkeypatch.setattr(admin_forwarder._Question, "_may_forward", lambda _: False)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
async def test_our_consumer_leaves_after_a_move_even_if_nothing_is_forwarded(tmp_path, no_forwarding, protocol):
    async with moving_groups(tmp_path) as (nodes, admin), await Wire.to(nodes[1]) as wire:
        async with Consumer(
            nodes[1].bootstrap_servers, "t", group="d", group_protocol=protocol, enable_auto_commit=False
        ) as consumer:
            await until(consumer.assignment)
            await move(nodes, 2)
        assert not (await admin.describe_group("d")).members
        assert await fetch_error(wire, "b") == ErrorCode.NOT_COORDINATOR


async def test_only_a_healthy_node_forwards_and_only_what_a_client_wouldnt_take_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        former = nodes[1]
        await move(nodes, 2)

        static_leave = APIS["ConsumerGroupHeartbeat"].request(**LEAVING | {"member_epoch": -2}, instance_id="i")
        assert (await wire.ask(static_leave, 1)).error_code != ErrorCode.NOT_COORDINATOR
        assert await commit(wire, "b", 5, member_id="m", generation_id_or_member_epoch=0) != ErrorCode.NOT_COORDINATOR

        with monkeypatch.context() as patch:
            patch.setattr(ReadForwarder, "has_room", lambda *_: False)
            assert await fetch_error(wire, "b") == ErrorCode.NOT_COORDINATOR

        with monkeypatch.context() as patch:
            own = former.store.resources.lease
            patch.setattr(type(own), "is_valid", property(lambda lease: lease is not own))
            assert await fetch_error(wire, "b") == ErrorCode.NOT_COORDINATOR

        with monkeypatch.context() as patch:
            patch.setattr(type(former.image), "has_leader", lambda *_: False)
            assert await fetch_error(wire, "b") == ErrorCode.NOT_COORDINATOR
        assert former.metrics.forwarded == {("ConsumerGroupHeartbeat",): 1, ("OffsetCommit",): 1}

        monkeypatch.setattr(ReadForwarder, "has_room", lambda *_: False)
        former.led.moves.begin_redirecting()
        assert await fetch_error(wire, "b") == ErrorCode.NOT_COORDINATOR

        await introduce(wire, "librdkafka")
        assert (await wire.ask(static_leave, 1)).error_code == ErrorCode.NOT_COORDINATOR
        wire.send(OffsetFetchRequest(group_id="b"), 7)
        assert await wire.is_closed_by_peer()


async def test_a_connection_is_sent_away_for_each_shard_by_itself(tmp_path: Path) -> None:
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        members = {group: await stable_member(wire, group, session_timeout_ms=600_000) for group in "ab"}

        async def is_forwarded(group: str) -> bool:
            named = {"member_id": members[group].member_id, "generation_id_or_member_epoch": members[group].generation}
            return not await commit(wire, group, 5, **named)

        await move(nodes, 2)
        assert [await members[group].heartbeat(wire) for group in "ba"] == [ErrorCode.NOT_COORDINATOR, 0]
        await move(nodes, 2, index=1)
        assert [await is_forwarded(group) for group in "ab"] == [True, False]

        assert await members["a"].heartbeat(wire) == ErrorCode.NOT_COORDINATOR
        assert [await is_forwarded(group) for group in "ab"] == [False, False]


async def test_a_refused_commit_sends_the_connection_away_for_one_more_shard(tmp_path: Path) -> None:
    named = {"member_id": "m", "generation_id_or_member_epoch": 1}
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        for index in (0, 1):
            await move(nodes, 2, index=index)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(ReadForwarder, "has_room", lambda *_: False)
            assert [await commit(wire, group, 5, **named) for group in "ab"] == [ErrorCode.NOT_COORDINATOR] * 2

        assert [await commit(wire, group, 6, **named) for group in "ab"] == [ErrorCode.NOT_COORDINATOR] * 2
        assert not nodes[1].metrics.forwarded


@pytest.mark.parametrize("count", [1, SHORT_ELEMENTS + 1])
def test_a_refusal_is_found_in_the_last_part_of_a_response(count: int) -> None:
    def is_refusal(code: ErrorCode) -> bool:
        parts = [DeleteRecordsPartitionResult() for _ in range(count)]
        parts[-1].error_code = code
        topics = [DeleteRecordsTopicResult(), DeleteRecordsTopicResult(partitions=parts)]
        return run_to_end(is_refused(DeleteRecordsRequest(), DeleteRecordsResponse(topics=topics)))

    expected = {"NOT_COORDINATOR", "NOT_LEADER_OR_FOLLOWER", "COORDINATOR_LOAD_IN_PROGRESS"}
    assert {code.name for code in ErrorCode if is_refusal(code)} == expected


async def test_unknown_partitions_dont_keep_a_request_from_following_a_move(tmp_path: Path) -> None:
    topics = [TopicRequest(name="unknown", partition_indexes=[0]), TopicRequest(name="t", partition_indexes=[2, 0])]
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        await move(nodes, 2, "t")
        answer = await wire.ask(APIS["DescribeProducers"].request(topics=topics), 0)

    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    codes = {
        (topic.name, part.partition_index): part.error_code for topic in answer.topics for part in topic.partitions
    }
    assert codes == {("unknown", 0): unknown, ("t", 2): unknown, ("t", 0): 0}


async def test_kafkas_tools_find_a_moved_coordinator_even_if_nothing_is_forwarded(tmp_path, no_forwarding):
    request = APIS["OffsetDelete"].request(group_id="b")
    async with moving_groups(tmp_path) as (nodes, admin):
        await admin.group_offsets("b")
        await move(nodes, 2)
        assert (await kafka_details.ask(admin, "deleting offsets", request, coordinator="b")).error_code == 0
