"""Heartbeat over the wire: a repeated heartbeat is handled like the first one."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, running_node
from support.wire.group_members import join_request, make_coordinator, stable_member

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest
from walrusmq.protocol.messages.metadata import MetadataRequest

HEARTBEAT_KEY = 12


def beat_of(group: str, member_id: str, generation: int) -> HeartbeatRequest:
    return HeartbeatRequest(group_id=group, generation_id=generation, member_id=member_id)


@pytest.mark.parametrize("version", range(5))
async def test_repeated_heartbeats_are_answered_and_counted(tmp_path: Path, version: int) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        member = await stable_member(wire, "g")
        beat = beat_of("g", member.member_id, member.generation)
        before = node.metrics.requests[HEARTBEAT_KEY]
        for number in range(5):
            assert (await wire.ask(beat, version)).error_code == 0
            assert wire.last_correlation_id == wire._correlation_id
            if number == 2:
                assert (await wire.ask(MetadataRequest(topics=[]), 12)).brokers, "interleaved request"
        assert node.metrics.requests[HEARTBEAT_KEY] - before == 5


async def test_one_connection_can_carry_heartbeats_for_several_members(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        members = {group: await stable_member(wire, group) for group in ("a", "b")}
        for _ in range(3):
            for group, member in members.items():
                beat = beat_of(group, member.member_id, member.generation)
                assert (await wire.ask(beat, 4)).error_code == 0
                stranger = beat_of(group, "no one", member.generation)
                assert (await wire.ask(stranger, 4)).error_code == ErrorCode.UNKNOWN_MEMBER_ID


async def test_repeated_heartbeats_see_a_rebalance_start_and_finish(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as other:
        await make_coordinator(wire)
        member = await stable_member(wire, "g")
        beat = beat_of("g", member.member_id, member.generation)
        assert [(await wire.ask(beat, 4)).error_code for _ in range(2)] == [0, 0]
        other.send(join_request("g"), 3)
        told = ErrorCode.NONE
        async with asyncio.timeout(10):
            while told == ErrorCode.NONE:
                told = (await wire.ask(beat, 4)).error_code
        assert told == ErrorCode.REBALANCE_IN_PROGRESS
        assert (await wire.ask(beat, 4)).error_code == ErrorCode.REBALANCE_IN_PROGRESS
        again = await stable_member(wire, "g", member_id=member.member_id)
        assert again.generation > member.generation
        assert (await wire.ask(beat, 4)).error_code == ErrorCode.ILLEGAL_GENERATION
        assert (await wire.ask(beat_of("g", member.member_id, again.generation), 4)).error_code == 0
