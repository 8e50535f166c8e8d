"""An idle group sends few heartbeats, and notices a silent leader as soon as a busy one does."""

from random import Random
from statistics import mean

import pytest

from walrusmq.consensus.entry import KIND_CONFIGURATION, Entry
from walrusmq.consensus.raft.config import IDLE_HEARTBEAT_S, RaftConfig
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember, encode_configuration
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NO_SNAPSHOT, AppendResponse, HardState, Role

THREE = Configuration(tuple(QuorumMember(node_id, "host", node_id, is_voter=True) for node_id in (1, 2, 3)))
STEP_S = 0.01


class Group:
    """Three voters with instant disks and messages. A node gets a tick only when it asks for one."""

    def __init__(self, seed=0, idle_heartbeat_s=IDLE_HEARTBEAT_S):
        self.is_lost = lambda message: self.cut_off in (message.sender, message.to)
        founding = (Entry(1, 1, encode_configuration(THREE), KIND_CONFIGURATION),)
        self.now_s = 0.0
        self.cut_off = None
        self.nodes = {}
        for node_id in THREE.voters:
            config = RaftConfig(node_id=node_id, founders=Configuration(), idle_heartbeat_s=idle_heartbeat_s)
            chance = Random(f"{seed} {node_id}")
            self.nodes[node_id] = RaftNode(config, HardState(1), NO_SNAPSHOT, LogView(0, 0, founding), 0.0, chance)
        self.pass_time(5 + Random(seed).random())
        (self.leader,) = self.leaders()

    def leaders(self):
        return [node for node in self.nodes.values() if node.role is Role.LEADER]

    def pass_time(self, seconds):
        for _ in range(round(seconds / STEP_S)):
            self.now_s += STEP_S
            for node in self.nodes.values():
                if self.now_s >= (node.idle_until_s or 0):
                    node.tick(self.now_s)
                self._deliver()

    def rounds_in(self, seconds):
        before = self.leader.leadership.rounds.latest
        self.pass_time(seconds)
        return self.leader.leadership.rounds.latest - before

    def seconds_until(self, condition):
        began_s = self.now_s
        while not condition():
            assert self.now_s < began_s + 10
            self.pass_time(STEP_S)
        return self.now_s - began_s

    def _deliver(self):
        while readies := [(node, ready) for node in self.nodes.values() if (ready := node.ready(self.now_s))]:
            for node, ready in readies:
                if ready.must_persist:
                    node.persisted(ready.receipt, self.now_s)
                for message in (*ready.messages, *ready.messages_after):
                    if not self.is_lost(message):
                        self.nodes[message.to].step(message, self.now_s)


def test_an_idle_leader_keeps_its_place_with_two_heartbeats_a_second():
    group = Group()
    term = group.leader.term
    assert 55 <= group.rounds_in(30) <= 60
    assert {node.term for node in group.nodes.values()} == {term}


@pytest.mark.parametrize(
    "disturb",
    [
        pytest.param(lambda group: group.leader.propose(b"x"), id="a command"),
        pytest.param(lambda group: group.leader.leadership.end_idle(), id="end_idle"),
    ],
)
def test_work_ends_the_rest_for_a_while(disturb):
    group = Group()
    disturb(group)
    assert group.rounds_in(1) >= 8
    group.pass_time(1)
    assert group.rounds_in(1) <= 2


def test_the_group_does_not_rest_while_a_member_is_silent():
    group = Group()
    group.cut_off = min(THREE.voters - {group.leader.node_id})
    group.pass_time(IDLE_HEARTBEAT_S)
    assert group.rounds_in(10) >= 80


def test_an_idle_leader_that_is_cut_off_steps_down_within_an_election_time():
    for seed in range(10):
        group = Group(seed)
        group.cut_off = group.leader.node_id
        waited_s = group.seconds_until(lambda leader=group.leader: leader.role is not Role.LEADER)
        assert waited_s <= group.leader.config.election_max_s + 2 * STEP_S


@pytest.mark.parametrize("losses", [1, 3])
def test_a_command_is_committed_even_if_its_acknowledgement_is_lost(losses):
    """The leader mustn't need another command to learn that its entries have arrived."""
    group = Group()
    index, _ = group.leader.propose(b"x")
    left = {node_id: iter([True] * losses) for node_id in group.nodes}
    group.is_lost = lambda message: (
        isinstance(message, AppendResponse) and message.index >= index and next(left[message.sender], False)
    )
    group.pass_time(STEP_S)
    assert group.leader.commit < index
    group.pass_time(1)
    assert all(node.commit == index for node in group.nodes.values())


def failover_s(seed, idle_heartbeat_s):
    group = Group(seed, idle_heartbeat_s)
    group.cut_off = group.leader.node_id
    return group.seconds_until(lambda: any(node is not group.leader for node in group.leaders()))


@pytest.mark.slow
def test_a_silent_leader_is_replaced_as_soon_as_in_a_group_that_never_rests():
    idle, busy = ([failover_s(seed, pause_s) for seed in range(40)] for pause_s in (IDLE_HEARTBEAT_S, 0.0))
    assert max(idle) <= Group().leader.config.election_max_s
    assert mean(idle) <= mean(busy) + 0.05
