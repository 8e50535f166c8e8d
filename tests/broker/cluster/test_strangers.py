"""Requests from non-members and misbehaving members can't harm a node or its metadata."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.consensus.raw_peers import RawDialer
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq.broker.metadata.command_encoding import encode_command
from walrusmq.broker.metadata.commands import CreateTopic, NamedValue, NewPartition
from walrusmq.broker.node import Node
from walrusmq.consensus.raft.configuration import AddLearner
from walrusmq.consensus.raft.types import AppendRequest, Message, TimeoutNow, VoteRequest
from walrusmq.consensus.transport.framing import read_response
from walrusmq.consensus.transport.hello import HelloIdentity
from walrusmq.consensus.transport.raft_messages import to_wire
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY, Purpose
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from walrusmq.protocol.messages.internal.raft_messages import RaftMessagesResponse
from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest
from walrusmq.runtime.network.address import Address

STRANGER = 4711
GUEST = 2


@asynccontextmanager
async def met_by(node: Node, node_id: int, purpose: Purpose = Purpose.CONTROL) -> AsyncIterator[RawDialer]:
    """A connection to the node from a peer that claims this id."""
    assert node.internal_address is not None
    async with RawDialer.to(Address(*node.internal_address)) as dialer:
        await dialer.greet(HelloIdentity(node.cluster_id, node_id, bytes(16)), purpose=purpose)
        yield dialer


async def answer(dialer: RawDialer, request: Any, response: type) -> Any:
    dialer.request(1, request)
    frame = await dialer.frame()
    _, start = read_response(frame)
    return codec(response, 0).decode(frame, start)[0]


def leaders_messages(sender: int, to: int, term: int) -> list[Message]:
    """The messages that a leader or candidate sends."""
    return [
        AppendRequest(sender=sender, to=to, term=term, prev_index=0, prev_term=0, commit=0, round=1),
        VoteRequest(sender=sender, to=to, term=term + 1, last_index=1 << 40, last_term=term, is_transfer=True),
        TimeoutNow(sender=sender, to=to, term=term + 1),
    ]


@pytest.mark.parametrize("node_id", [STRANGER, GUEST], ids=["a stranger", "a learner"])
async def test_a_non_voter_cannot_depose_the_controller(tmp_path: Path, node_id: int) -> None:
    async with running_node(tmp_path) as node, met_by(node, node_id) as dialer:
        await node.log.change_members(AddLearner(GUEST, "127.0.0.1", 1))
        term = node.log.term
        for message in leaders_messages(node_id, node.node_id, term):
            assert await answer(dialer, to_wire([message]), RaftMessagesResponse) == RaftMessagesResponse()
        await node.log.change_members(AddLearner(3, "127.0.0.1", 1))
        assert (node.log.leader, node.log.term, node.failure) == (node.node_id, term, None)


async def test_a_non_member_can_only_ask_to_join(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        harmful = {
            "ForwardPropose": ForwardProposeRequest(timeout_ms=1_000, command=encode_command(topic("t"))),
            "NodeHeartbeat": NodeHeartbeatRequest(node_id=node.node_id, incarnation=node.me.incarnation),
            "RemoveNode": RemoveNodeRequest(node_id=node.node_id),
        }
        for api in INTERNAL_API_BY_KEY.values():
            if api.name in ("Hello", "HelloProof", "Ping", "RaftMessages", "JoinCluster"):
                continue
            async with met_by(node, STRANGER, api.purpose) as dialer:
                refused = await answer(dialer, harmful.get(api.name, api.request()), api.response)
            assert refused.error_code == ErrorCode.INVALID_REQUEST, api.name
            assert refused.error_message == f"node {STRANGER} isn't a member of the cluster"
        assert not node.image.topics


def topic(name: str, *, partitions: int = 1, **configs: str) -> CreateTopic:
    return CreateTopic(
        topic_id=bytes(range(16)),
        name=name,
        partitions=[NewPartition(assigned=[1]) for _ in range(partitions)],
        configs=[NamedValue(name=name.replace("_", "."), value=value) for name, value in configs.items()],
    )


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (b"\x7f\xff\0\0", ErrorCode.INVALID_REQUEST),
        (b"", ErrorCode.INVALID_REQUEST),
        (encode_command(topic("t")) + b"\0", ErrorCode.INVALID_REQUEST),
        (encode_command(topic("..")), ErrorCode.INVALID_TOPIC_EXCEPTION),
        (encode_command(topic("t", segment_bytes="many")), ErrorCode.INVALID_CONFIG),
        (encode_command(topic("t", partitions=10_001)), ErrorCode.POLICY_VIOLATION),
    ],
    ids=["unknown type", "nothing", "too long", "illegal name", "unreadable config", "too many partitions"],
)
async def test_an_invalid_command_from_a_member_is_rejected(tmp_path: Path, command: bytes, code: ErrorCode) -> None:
    async with running_node(tmp_path) as node, met_by(node, GUEST) as dialer:
        await node.log.change_members(AddLearner(GUEST, "127.0.0.1", 1))
        last_index = node.log.core.log.last_index
        request = ForwardProposeRequest(timeout_ms=1_000, command=command)
        refused = await answer(dialer, request, ForwardProposeResponse)
        assert refused.error_code == code
        assert node.log.core.log.last_index == last_index


async def test_a_member_cannot_send_heartbeats_for_another_node(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, met_by(node, GUEST) as dialer:
        await node.log.change_members(AddLearner(GUEST, "127.0.0.1", 1))
        beat = NodeHeartbeatRequest(node_id=node.node_id, incarnation=node.me.incarnation)
        assert (await answer(dialer, beat, NodeHeartbeatResponse)).error_code == ErrorCode.INVALID_REQUEST


async def test_an_unreadable_command_in_the_log_is_skipped_at_each_start(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        with pytest.raises(Exception, match="no metadata command of type 32767"):
            await node.log.propose(b"\x7f\xff\0\0")
        await node.proposer.propose(topic("later"))
    async with running_node(tmp_path) as node:
        await until(lambda: node.lifecycle.is_serving)
        assert list(node.image.topics_by_name) == ["later"]
