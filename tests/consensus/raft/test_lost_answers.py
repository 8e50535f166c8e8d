"""Answers that get lost: an idle group mustn't wait for its next command to learn that entries arrived."""

from __future__ import annotations

from random import Random

import pytest

from walrusmq.consensus.entry import KIND_CONFIGURATION, Entry
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember, encode_configuration
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NO_SNAPSHOT, AppendResponse, HardState, Message, Role

PAIR = Configuration(tuple(QuorumMember(node_id, "host", node_id, is_voter=True) for node_id in (1, 2)))


class Pair:
    """Two voters, with instant disks, whose messages arrive unless they are ``lost``."""

    def __init__(self) -> None:
        founding = (Entry(1, 1, encode_configuration(PAIR), KIND_CONFIGURATION),)
        self.now_s = 0.0
        self.nodes = {
            node_id: RaftNode(
                RaftConfig(node_id=node_id, founders=Configuration()),
                HardState(1),
                NO_SNAPSHOT,
                LogView(0, 0, founding),
                0.0,
                Random(node_id),
            )
            for node_id in (1, 2)
        }

    def lost(self, message: Message) -> bool:
        return False

    def pass_time(self, seconds: float) -> None:
        until_s = self.now_s + seconds
        while self.now_s < until_s:
            self.now_s += 0.05
            for node in self.nodes.values():
                node.tick(self.now_s)
            self.settle()

    def settle(self) -> None:
        messages = self._handed_out()
        while messages:
            for message in messages:
                if not self.lost(message):
                    self.nodes[message.to].step(message, self.now_s)
            messages = self._handed_out()

    def _handed_out(self) -> list[Message]:
        messages: list[Message] = []
        for node in self.nodes.values():
            while (ready := node.ready(self.now_s)) is not None:
                messages += ready.messages
                if ready.must_persist:
                    node.persisted(ready.mark, self.now_s)
                messages += ready.messages_after
        return messages


@pytest.mark.parametrize("losses", [1, 3])
def test_a_command_is_committed_even_if_its_acknowledgement_is_lost(losses: int) -> None:
    pair = Pair()
    pair.pass_time(5)
    leader = next(node for node in pair.nodes.values() if node.role is Role.LEADER)
    index, _ = leader.propose(b"x")
    left = iter(range(losses))

    def lost(message: Message) -> bool:
        return isinstance(message, AppendResponse) and message.index >= index and next(left, None) is not None

    pair.lost = lost  # type: ignore[method-assign]
    pair.settle()
    assert leader.commit < index
    pair.pass_time(1)
    assert leader.commit == index
    assert all(node.commit == index for node in pair.nodes.values())
