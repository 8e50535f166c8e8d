"""Resetting a group while its members run: no commit from before the reset can undo it."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.coordinators.consumer_world import encoded
from support.nodes.embedded import Wire, create_topic, running_node
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.group_members import (
    StaticMember,
    commit,
    commit_request,
    committed,
    join_request,
    loaded,
    make_coordinator,
    sync_request,
)
from support.wire.group_members import stable_member as static_member
from support.wire.held_commits import hold_next_commit
from support.wire.wire_transactions import Route, WireProducer

from walrusmq import Acl
from walrusmq.broker.groups import reset_fences
from walrusmq.client import Admin
from walrusmq.client.offsets.committed import decode_assignment
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolSubscription
from walrusmq.protocol.messages.join_group import JoinGroupRequestProtocol
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from walrusmq.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

UNKNOWN, REBALANCING = ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.REBALANCE_IN_PROGRESS
SETTINGS = {"offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1}


@asynccontextmanager
async def started(folder: Path, **given):
    """A node with the topic t, and a connection to it. A second call loads what the first has stored."""
    async with running_node(folder, **SETTINGS, **given) as node, await Wire.to(node) as wire:
        if "t" not in node.image.topics_by_name:
            await create_topic(wire, "t", 2)
        await make_coordinator(wire)
        await loaded(node)
        yield node, wire


async def reset(wire: Wire, offset: int, **given) -> tuple[int, str]:
    response = await wire.ask(commit_request("g", offset, is_reset=True, is_live=True, **given), 9)
    return response.live_error_code, response.live_error_message


def named(member) -> dict:
    return {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}


async def join_consumer(wire: Wire, member_id: str) -> dict:
    request = ConsumerGroupHeartbeatRequest(
        group_id="g", member_id=member_id, rebalance_timeout_ms=9000, subscribed_topic_names=["t"], topic_partitions=[]
    )
    response = await wire.ask(request, 1)
    assert not response.error_code
    return {"member_id": member_id, "generation_id_or_member_epoch": response.member_epoch}


async def commit_in(producer: WireProducer, wire: Wire, offset: int, partition: int = 0, **member) -> int:
    part = TxnOffsetCommitRequestPartition(partition_index=partition, committed_offset=offset)
    request = TxnOffsetCommitRequest(
        transactional_id=producer.transactional_id, group_id="g", producer_id=producer.id,
        producer_epoch=producer.epoch, topics=[TxnOffsetCommitRequestTopic(name="t", partitions=[part])], **member,
    )  # fmt: skip
    return (await wire.ask(request, 5)).topics[0].partitions[0].error_code


async def test_a_removed_member_commits_neither_with_its_id_nor_without_even_at_the_next_coordinator(tmp_path) -> None:
    async with started(tmp_path) as (_, wire):
        member = await static_member(wire, "g")
        assert await commit(wire, "g", 9, **named(member)) == 0
        assert await commit(wire, "g", 2, is_reset=True) == UNKNOWN  # without --live, as in Kafka
        assert await reset(wire, 2) == (0, "")
        assert [await commit(wire, "g", 9, **named(member)), await commit(wire, "g", 9)] == [UNKNOWN] * 2
    async with started(tmp_path) as (_, wire):
        assert await reset(wire, 2) == (0, "")  # as after a lost response
        assert await member.heartbeat(wire) == UNKNOWN
        assert [await commit(wire, "g", 9, **named(member)), await commit(wire, "g", 9)] == [UNKNOWN] * 2
        assert await committed(wire, "g") == (2, "")


@pytest.mark.parametrize("end", ["they are back", "time", "another client", "an operator"])
async def test_a_fence_stops_only_the_removed_members_and_only_until_they_are_back(tmp_path, monkeypatch, end) -> None:
    if end == "time":
        monkeypatch.setattr(reset_fences, "FENCE_MS", 0)
    async with started(tmp_path) as (_, wire):
        await static_member(wire, "g")
        await reset(wire, 2)
        if end == "they are back":
            leaving = MemberIdentity(member_id=(await static_member(wire, "g")).member_id)
            await wire.ask(LeaveGroupRequest(group_id="g", members=[leaving]), 5)
    async with started(tmp_path) as (_, wire):
        wire.client_id = "tool" if end == "another client" else wire.client_id
        assert await commit(wire, "g", 5, is_reset=end == "an operator") == 0


async def test_a_fence_from_the_future_stands_no_longer_than_any_other(tmp_path, monkeypatch) -> None:
    clock = MovedClock()
    async with started(tmp_path, clock=MovedClock(clock.ms + 365 * 86_400_000)) as (_, wire):
        await static_member(wire, "g")
        await reset(wire, 2)
    async with started(tmp_path, clock=clock) as (_, wire):
        assert await commit(wire, "g", 5) == UNKNOWN
    monkeypatch.setattr(reset_fences, "FENCE_MS", 0)
    async with started(tmp_path, clock=clock) as (_, wire):
        assert await commit(wire, "g", 5) == 0


async def test_a_member_that_had_dropped_out_before_the_reset_cannot_undo_it(tmp_path) -> None:
    """After a missed poll, aiokafka leaves. A later commit of its program comes as if from outside the group."""
    async with started(tmp_path) as (_, wire):
        leaving = MemberIdentity(member_id=(await static_member(wire, "g")).member_id)
        await wire.ask(LeaveGroupRequest(group_id="g", members=[leaving]), 5)
        assert await reset(wire, 2) == (0, "")
        assert await commit(wire, "g", 9) == UNKNOWN
    async with started(tmp_path) as (_, wire):
        assert (await commit(wire, "g", 9), await committed(wire, "g")) == (UNKNOWN, (2, ""))
        wire.client_id = "tool"
        assert await commit(wire, "g", 5) == 0


async def test_a_member_that_comes_back_with_the_same_id_cannot_use_its_old_epoch(tmp_path) -> None:
    async with started(tmp_path) as (_, wire):
        old = await join_consumer(wire, "m")
        assert await reset(wire, 2) == (0, "")
    async with started(tmp_path) as (_, wire):
        assert await commit(wire, "g", 9, **old) == UNKNOWN
        asking = [OffsetFetchRequestGroup(group_id="g", member_id=each, member_epoch=2, topics=None) for each in "mx"]
        assert [each.error_code for each in (await wire.ask(OffsetFetchRequest(groups=asking), 9)).groups] == [
            0,
            UNKNOWN,
        ]
        beat = ConsumerGroupHeartbeatRequest(group_id="g", member_id="m", member_epoch=2)
        assert (await wire.ask(beat, 1)).error_code == ErrorCode.FENCED_MEMBER_EPOCH
        new = await join_consumer(wire, "m")
        assert await commit(wire, "g", 9, **old) == ErrorCode.STALE_MEMBER_EPOCH
        assert await committed(wire, "g") == (2, "")
        assert await commit(wire, "g", 3, **new) == 0


async def test_a_member_that_was_rejoining_gets_no_partitions_before_it_learns_of_its_removal(tmp_path) -> None:
    async with started(tmp_path) as (node, wire), await Wire.to(node) as operator:
        member = await static_member(wire, "g")
        assert (await operator.ask(join_request("g"), 9)).error_code == ErrorCode.MEMBER_ID_REQUIRED  # holds the join
        rejoining = join_request("g", member_id=member.member_id, group_instance_id="i")
        wire.send(rejoining, 9)
        await until(lambda: node.coordinator.group("g").state.value == "PreparingRebalance")
        assert await reset(operator, 2) == (0, "")
        assert (await wire.receive(rejoining, 9)).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    async with started(tmp_path) as (node, wire):
        joined = await wire.ask(rejoining, 9)
        synced = await wire.ask(sync_request("g", member.member_id, joined.generation_id), 5)
        assert (joined.error_code, synced.error_code, decode_assignment(bytes(synced.assignment))) == (0, 0, ())
        wire.client_id = "kafka-python-3.0"
        assert [await member.heartbeat(wire), await commit(wire, "g", 9, **named(member))] == [REBALANCING] * 2
        member.generation = joined.generation_id
        assert await member.heartbeat(wire) == UNKNOWN
        wire.client_id = "test"
        assert [await member.heartbeat(wire), await commit(wire, "g", 9, **named(member))] == [UNKNOWN] * 2
        rejoining.protocols[0].name = "stream"
        assert (await wire.ask(rejoining, 9)).error_code == UNKNOWN
        assert not node.coordinator.group("g").members


@pytest.mark.parametrize(("sends_heartbeats", "joins"), [(True, 1), (False, reset_fences.MAX_JOINS_ALONE)])
async def test_a_member_that_keeps_its_id_is_told_to_drop_it_when_it_joins(tmp_path, sends_heartbeats, joins) -> None:
    """The clients in Go and Ruby drop their id only if JoinGroup refuses it."""
    async with started(tmp_path) as (_, wire):
        member = await static_member(wire, "g")
        rejoining = join_request("g", member_id=member.member_id, group_instance_id="i")
        await reset(wire, 2)

        for _ in range(joins):
            joined = await wire.ask(rejoining, 9)
            assert not joined.error_code
            member.generation = joined.generation_id
            if sends_heartbeats:
                assert await member.heartbeat(wire) == UNKNOWN

        assert (await wire.ask(rejoining, 9)).error_code == UNKNOWN
        assert await commit(wire, "g", 9) == UNKNOWN


@pytest.mark.parametrize("has_consumer_protocol", [False, True])
async def test_a_static_member_that_drops_its_id_during_a_reset_is_not_fenced(
    tmp_path, monkeypatch, has_consumer_protocol
) -> None:
    """A refused commit makes Java drop its id, and may be followed by a heartbeat. FENCED_INSTANCE_ID would end it."""
    protocols = [JoinGroupRequestProtocol(name="range", metadata=encoded(ConsumerProtocolSubscription(topics=["t"])))]
    async with started(tmp_path) as (node, wire), await Wire.to(node) as operator:
        if has_consumer_protocol:
            await join_consumer(wire, "m")
        joined = await wire.ask(join_request("g", group_instance_id="i", protocols=protocols), 9)
        member = StaticMember("g", joined.member_id, joined.generation_id)
        without_id = StaticMember("g", "", -1)

        is_storing, may_go_on = hold_next_commit(monkeypatch)
        resetting = asyncio.ensure_future(reset(operator, 2))
        await is_storing.wait()
        refusals = [await commit(wire, "g", 9, **named(member)), await without_id.heartbeat(wire)]
        for_predecessor = await StaticMember("g", "older", member.generation).heartbeat(wire)
        may_go_on.set()

        assert await resetting == (0, "")
        assert refusals == [UNKNOWN] * 2
        assert for_predecessor == ErrorCode.FENCED_INSTANCE_ID


async def test_no_request_without_a_member_id_is_fenced(tmp_path) -> None:
    """After an interrupted reset, the group still lists the members that have dropped their ids."""
    async with started(tmp_path) as (_, wire):
        member = await static_member(wire, "g")

        assert await StaticMember("g", "", -1).heartbeat(wire) == UNKNOWN
        assert await commit(wire, "g", 9, group_instance_id="i") == UNKNOWN
        assert (await wire.ask(sync_request("g", "", -1, group_instance_id="i"), 5)).error_code == UNKNOWN
        assert await member.heartbeat(wire) == 0


async def test_a_commit_that_was_checked_before_the_reset_is_not_stored_after_it(tmp_path, monkeypatch) -> None:
    async with started(tmp_path) as (node, wire), await Wire.to(node) as operator:
        member = await static_member(wire, "g")
        checked, may_go_on = hold_next_commit(monkeypatch)
        late = asyncio.ensure_future(commit(wire, "g", 9, **named(member)))
        await checked.wait()
        assert await reset(operator, 2) == (0, "")
        may_go_on.set()
        assert (await late, await committed(wire, "g")) == (UNKNOWN, (2, ""))


async def test_a_waiting_commit_that_names_no_member_is_not_stored_after_a_reset(tmp_path, monkeypatch) -> None:
    """The group is empty, so no check of a member can refuse it."""
    async with started(tmp_path) as (node, wire), await Wire.to(node) as operator:
        checked, may_go_on = hold_next_commit(monkeypatch)
        late = asyncio.ensure_future(commit(wire, "g", 9))
        await checked.wait()
        assert await reset(operator, 2) == (0, "")
        may_go_on.set()
        assert (await late, await committed(wire, "g")) == (UNKNOWN, (2, ""))


@pytest.mark.parametrize("is_reloaded", [False, True])
async def test_an_open_transaction_commits_only_the_offsets_that_were_not_reset(tmp_path, is_reloaded) -> None:
    async with started(tmp_path) as (node, wire):
        member, producer = await static_member(wire, "g"), await WireProducer(Route([node]), adds=True).init()
        assert [await commit_in(producer, wire, 9, each, **named(member)) for each in (0, 1)] == [0, 0]
        assert await reset(wire, 2) == (0, "")
        assert [await commit_in(producer, wire, 10, **named(member)), await commit_in(producer, wire, 10)] == [
            UNKNOWN
        ] * 2
        if not is_reloaded:
            await producer.end(commits=True)
            await node.coordinator.committed.wait_for_markers("g", None, asyncio.get_running_loop().time() + 15)
            assert [await committed(wire, "g", partition=each) for each in (0, 1)] == [(2, ""), (9, "")]
            return
    async with started(tmp_path) as (node, wire):
        producer.route = Route([node])
        await producer.end(commits=True)
        await node.coordinator.committed.wait_for_markers("g", None, asyncio.get_running_loop().time() + 15)
        assert [await committed(wire, "g", partition=each) for each in (0, 1)] == [(2, ""), (9, "")]


async def test_a_transactional_client_that_names_no_member_is_refused_by_name(tmp_path) -> None:
    async with started(tmp_path) as (node, wire):
        member, producer = await static_member(wire, "g"), await WireProducer(Route([node]), adds=True).init()
        wire.client_id = "old-processor"
        assert await commit_in(producer, wire, 9) == 0
        assert (await reset(wire, 2))[0] == ErrorCode.NON_EMPTY_GROUP
        await producer.end(commits=True)
    async with started(tmp_path) as (_, wire):
        code, message = await reset(wire, 2)
        assert (code, await member.heartbeat(wire)) == (ErrorCode.NON_EMPTY_GROUP, 0)
        assert "old-processor" in message
        assert member.member_id in message


@pytest.mark.parametrize(
    ("joining", "resetting", "code"),
    [
        ({"protocol_type": "connect"}, {}, ErrorCode.NON_EMPTY_GROUP),
        ({}, {"partition": 7}, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
    ],
)
async def test_a_refused_reset_changes_nothing(tmp_path, joining, resetting, code) -> None:
    async with started(tmp_path) as (_, wire):
        member = await static_member(wire, "g", **joining)
        assert (await reset(wire, 2, **resetting))[0] == code
        assert (await member.heartbeat(wire), await committed(wire, "g")) == (0, (-1, ""))


@pytest.mark.parametrize(
    ("resource", "code"),
    [({"group": "g"}, ErrorCode.GROUP_AUTHORIZATION_FAILED), ({"topic": "t"}, ErrorCode.TOPIC_AUTHORIZATION_FAILED)],
)
async def test_a_user_without_the_rights_neither_removes_a_member_nor_learns_of_one(tmp_path, resource, code) -> None:
    async with (
        started(tmp_path, authorizer="standard", allow_everyone_if_no_acl_found=True) as (node, wire),
        Admin(node.bootstrap_servers) as admin,
    ):
        member = await static_member(wire, "g", protocol_type="connect" if "group" in resource else "consumer")
        await admin.create_acls([Acl.allow("somebody", "read", **resource)])
        found, message = await reset(wire, 2)
        assert (found, member.member_id in message) == (code, False)
        assert member.member_id in node.coordinator.group("g").members
        assert not node.coordinator.committed.of("g")
