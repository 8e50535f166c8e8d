"""A whole cluster in one thread: nodes, network, disks, clients and faults, all drawn from one seed.

A run has two phases. During the turmoil, faults are injected and only safety is checked. During the calm, the group
must elect a leader, accept commands, bring all members to the same state, and keep its leader whatever happens to
others.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random

from simulation.checks import Checks
from simulation.clients import Administrator, Client
from simulation.disk import Disk, Wear, empty_disk
from simulation.events import US_PER_MS, US_PER_S, EventQueue
from simulation.faults import Faults
from simulation.network import Network, Packet
from simulation.node import Part, SimulatedNode
from simulation.plan import Plan, draw_plan
from simulation.raft_member import RaftMember
from simulation.session_checks import ONE_ELECTION, SessionChecks
from simulation.session_member import SessionMember
from simulation.statistics import Statistics
from simulation.trace import Trace
from simulation.violations import Violation

from walrusmq.consensus.group_storage import FIRST_TERM
from walrusmq.consensus.raft.config import IDLE_HEARTBEAT_S, RaftConfig
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import HardState, Role

LIVENESS = "once the faults end, a leader is elected and commands go through"
CONVERGENCE = "once the faults end, every member reaches the same state"
SESSIONS_BEGIN = "once the faults end, every member is live"
STEADY_LEADER = "a returning node doesn't disrupt the leader"
STEADY_DISKS = "the leader and all sessions survive stalled disks"
STEPS_DOWN = "a leader that can't reach a majority steps down"

ELECTION_US = 1_200 * US_PER_MS
"""The maximum election timeout."""
LIVENESS_US = 8 * ELECTION_US
"""The deadline for electing a leader and acknowledging commands: an election or two, plus time to resume."""
CONVERGENCE_US = 10 * US_PER_S
SETTLED_COMMANDS = 10
"""Commands that are acknowledged before the group counts as settled."""
CUT_OFF_US = 2 * ELECTION_US
"""Long enough for a node without pre-vote to start several elections."""
RETURN_US = ELECTION_US
"""Long enough for a returning node to disrupt the others."""
HELD_US = 3 * ELECTION_US
"""How long disks stall. If nodes were silent for this long, the leader would step down and all sessions expire."""
HELD_DISK = Wear(sync_us=(2 * HELD_US, 2 * HELD_US), slow=0.0, slow_us=(0, 0), failing=0.0)
STEP_US = 50 * US_PER_MS
PIECE_BYTES = 700
"""A snapshot takes several messages."""


@dataclass(frozen=True, slots=True)
class Build:
    """The classes that nodes are built from. Tests substitute faulty ones to check that they are caught."""

    core: type[RaftNode] = RaftNode
    member: type[RaftMember] = RaftMember
    disk: type[Disk] = Disk
    sessions: type[SessionMember] = SessionMember


class World:
    """One seed. `run` raises Violation if an invariant is broken."""

    option = ""
    """The command line option that selects this kind of world."""

    def __init__(
        self,
        seed: int,
        *,
        build: Build | None = None,
        plan: Plan | None = None,
        minutes: int | None = None,
        show: Callable[[str], None] | None = None,
    ) -> None:
        """``plan`` and ``minutes`` of turmoil override the seed's values. ``show`` gets the trace line by line."""
        self.seed = seed
        self.events = EventQueue()
        self.trace = Trace(self.events, show)
        self.statistics = Statistics(worlds=1)
        self.plan = plan or draw_plan(self._random("plan"))
        if minutes is not None:
            self.plan = replace(self.plan, turmoil_us=minutes * 60 * US_PER_S)
        self.network = Network(self.events, self._random("network"), self._deliver)
        self.nodes: dict[int, SimulatedNode] = {}
        self.retired: set[int] = set()
        """Nodes that were definitely removed and are permanently shut down."""
        self.checks = Checks({}, self.statistics)
        self.session_checks = SessionChecks()
        self.checks.on_committed = lambda entry: self.session_checks.committed(entry, self._sessions())
        self._build = build or Build()
        self._faults: Faults | None = None
        self._founders = Configuration(
            tuple(QuorumMember(node_id, "host", 1, is_voter=True) for node_id in range(1, self.plan.founders + 1))
        )
        for member in self._founders.members:
            self._make_node(member.node_id)
        self._clients = [
            Client(self, f"client{number}", self._random(f"client {number}"), self.plan.think_us)
            for number in range(1, self.plan.clients + 1)
        ]
        self._administrator = Administrator(self, self._random("administrator"), self.plan.change_gap_us)

    def member(self, node_id: int) -> RaftMember | None:
        """The Raft member of a node that is up."""
        for part in self.nodes[node_id].parts:
            if isinstance(part, RaftMember):
                return part
        return None

    def add_node(self) -> int:
        """Start another node with an empty disk. It waits for a leader to contact it."""
        node_id = max(self.nodes) + 1
        node = self._make_node(node_id)
        if self._faults is not None:
            self._faults.cover(node)
        node.start()
        return node_id

    def retire(self, node_id: int) -> None:
        """Permanently shut down a node that was definitely removed."""
        node = self.nodes[node_id]
        self.retired.add(node_id)
        if node.is_up:
            node.crash()

    def run(self) -> Statistics:
        """Turmoil, then calm. Raises Violation."""
        for node in list(self.nodes.values()):
            node.start()
        self._faults = faults = Faults(self, self._random("faults"), self.plan)
        self._run_for(self.plan.turmoil_us)
        self._administrator.stop()
        faults.stop()
        self.trace.note("world", "calm from here on")
        self._settle()
        self._prove_calm()
        self._converge()
        return self._sum_up()

    def _prove_calm(self) -> None:
        """Check that the leader survives faults on other nodes, and is replaced when it is cut off."""
        self._cut_off_a_follower()
        self._hold_disks()
        self._cut_off_the_leader()

    def _settle(self) -> None:
        """Wait until a leader accepts commands and has no transfer pending from the turmoil."""
        acknowledged = self.statistics.acknowledged

        def is_settled() -> bool:
            leader = self._leader()
            has_taken = self.statistics.acknowledged >= acknowledged + SETTLED_COMMANDS
            return leader is not None and leader.core.accepts_proposals and has_taken

        self._wait_for(is_settled, LIVENESS_US, LIVENESS)

    def _cut_off_a_follower(self) -> None:
        """Cut off a follower for several election timeouts. Its return must not change the leader or the term."""
        leader = self._expect_leader()
        followers = sorted(leader.core.configuration.voters - {leader.node_id})
        if len(followers) < 2:
            return
        term = leader.core.term
        away = self._random("follower").choice(followers)
        self.trace.note("world", f"cuts off node {away}, a follower")
        self._isolate(away)
        self._run_for(CUT_OFF_US)
        self.network.heal()
        self.trace.note("world", f"node {away} is back")
        self._run_for(RETURN_US)
        if leader.core.role is not Role.LEADER or leader.core.term != term:
            raise Violation(
                STEADY_LEADER,
                f"node {leader.node_id} led in term {term}, node {away} was cut off from it and came back;"
                f" now node {leader.node_id} is {leader.core.role.value} in term {leader.core.term}",
            )

    def _hold_disks(self) -> None:
        """Stall the followers' disks, and maybe the leader's. The leader and all sessions must survive."""
        self._wait_for(self._are_all_live, CONVERGENCE_US, SESSIONS_BEGIN)
        self._wait_for(self._are_alike, CONVERGENCE_US, CONVERGENCE)
        leader = self._expect_leader()
        term = leader.core.term
        members = {member.node_id for member in leader.core.configuration.members}
        held = members - {leader.node_id} if self._random("held").random() < 0.5 else members
        sessions = [member for member in self._sessions() if member.node_id in members]
        lapses = [member.lapses for member in sessions]
        self.trace.note("world", f"holds the disks of {sorted(held)}")
        for node_id in held:
            self.nodes[node_id].disk.wear = HELD_DISK
        self._run_for(HELD_US)
        for node_id in held:
            self.nodes[node_id].disk.mend()
        self.trace.note("world", "lets the disks go on")
        if leader.core.role is not Role.LEADER or leader.core.term != term:
            raise Violation(
                STEADY_DISKS,
                f"node {leader.node_id} led in term {term}, the disks of {sorted(held)} stalled;"
                f" now it is {leader.core.role.value} in term {leader.core.term}",
            )
        if [member.lapses for member in sessions] != lapses:
            raise Violation(STEADY_DISKS, "a session expired while the disks were stalled")

    def _cut_off_the_leader(self) -> None:
        """Cut off the leader. It must step down, and the others must continue."""
        self._wait_for(self._are_all_live, CONVERGENCE_US, SESSIONS_BEGIN)
        leader = self._expect_leader()
        if len(leader.core.configuration.voters) < 3:
            return
        term = leader.core.term
        stay = {member.node_id for member in leader.core.configuration.members} - {leader.node_id}
        others = [member for member in self._sessions() if member.node_id in stay]
        lapses = [member.lapses for member in others]
        self.trace.note("world", f"cuts off node {leader.node_id}, the leader")
        self._isolate(leader.node_id)
        self._run_for(CUT_OFF_US)
        if leader.core.role is Role.LEADER:
            raise Violation(STEPS_DOWN, f"node {leader.node_id} still leads in term {leader.core.term}, all alone")
        self._settle()
        if self._expect_leader().core.term == term + 1 and [member.lapses for member in others] != lapses:
            raise Violation(ONE_ELECTION, f"a session expired during the election for term {term + 1}")
        self.network.heal()
        self.trace.note("world", f"node {leader.node_id} is back")

    def _converge(self) -> None:
        """Wait until every member has caught up."""
        self._wait_for(self._are_alike, CONVERGENCE_US, CONVERGENCE)
        leader = self._expect_leader()
        for member in self._members_of(leader):
            self.checks.check_end(member)

    def _are_all_live(self) -> bool:
        """Whether every member of the group has a session."""
        members = {member.node_id for member in self._expect_leader().core.configuration.members}
        live = {member.node_id for member in self._sessions() if member.is_valid()}
        return members <= live

    def _are_alike(self) -> bool:
        """Whether all members have applied what the leader had committed when the question was asked."""
        leader = self._leader()
        if leader is None:
            return False
        goal = leader.core.commit
        members = self._members_of(leader)
        if len(members) < len(leader.core.configuration.members):
            return False
        self._run_for(STEP_US)
        return all(member.image.applied_index >= goal for member in members)

    def _random(self, purpose: str) -> Random:
        """A separate generator for each use, so that an extra draw in one place doesn't affect the others."""
        return Random(f"{self.seed} {purpose}")

    def _make_node(self, node_id: int) -> SimulatedNode:
        first_term = FIRST_TERM if self._founders.member(node_id) is not None else 0
        disk = self._build.disk(self.events, self._random(f"disk {node_id}"), empty_disk(HardState(first_term)))
        self.checks.disks[node_id] = disk
        node = SimulatedNode(
            node_id, self.events, self.network, disk, self.trace, self._random(f"node {node_id}"), self._make_parts
        )
        self.nodes[node_id] = node
        return node

    def _make_parts(self, node: SimulatedNode) -> list[Part]:
        is_founder = self._founders.member(node.node_id) is not None
        config = RaftConfig(
            node_id=node.node_id,
            founders=self._founders if is_founder else Configuration(),
            idle_heartbeat_s=IDLE_HEARTBEAT_S,
            message_bytes=self.plan.message_bytes,
            piece_bytes=PIECE_BYTES,
        )
        raft = self._build.member(node, config, self.checks, self._build.core)
        return [raft, self._build.sessions(node, raft, self.session_checks)]

    def _deliver(self, packet: Packet) -> None:
        self.nodes[packet.target].receive(packet)

    def _isolate(self, node_id: int) -> None:
        for other in self.nodes:
            self.network.cut(node_id, other)
            self.network.cut(other, node_id)

    def _sessions(self) -> list[SessionMember]:
        """The session parts of all nodes that are up."""
        return [part for node in self.nodes.values() for part in node.parts if isinstance(part, SessionMember)]

    def _leader(self) -> RaftMember | None:
        """The leader with the highest term, if there is one."""
        leaders = [
            member
            for node_id in self.nodes
            if (member := self.member(node_id)) is not None and member.core.role is Role.LEADER
        ]
        return max(leaders, key=lambda member: member.core.term, default=None)

    def _expect_leader(self) -> RaftMember:
        leader = self._leader()
        if leader is None:
            raise Violation(LIVENESS, "the group lost its leader after the faults ended")
        return leader

    def _members_of(self, leader: RaftMember) -> list[RaftMember]:
        """The running members of the leader's configuration."""
        ids = [member.node_id for member in leader.core.configuration.members]
        return [member for node_id in ids if (member := self.member(node_id)) is not None]

    def _run_for(self, for_us: int) -> None:
        until_us = self.events.now_us + for_us
        while self.events.run_next(until_us):
            pass

    def _wait_for(self, condition: Callable[[], bool], at_most_us: int, check: str) -> None:
        until_us = self.events.now_us + at_most_us
        while not condition():
            if self.events.now_us >= until_us:
                raise Violation(check, f"still false after {at_most_us / US_PER_S} s: {self._describe()}")
            self._run_for(STEP_US)

    def _describe(self) -> str:
        """Each node in a few words."""
        states = []
        for node_id in self.nodes:
            member = self.member(node_id)
            if member is not None:
                core = member.core
                states.append(
                    f"node {node_id} {core.role.value} term {core.term} log {core.log.last_index} commit {core.commit}"
                    f" applied {member.image.applied_index} voters {sorted(core.configuration.voters)}"
                )
        return "; ".join(states)

    def _sum_up(self) -> Statistics:
        figures = self.statistics
        figures.virtual_us = self.events.now_us
        figures.events = self.events.event_count
        figures.sessions_given_up = len(self.session_checks.ended)
        figures.packets_lost = self.network.lost
        figures.packets_doubled = self.network.doubled
        figures.packets_late = self.network.late
        disks = [node.disk for node in self.nodes.values()]
        figures.failed_syncs = sum(disk.failed_syncs for disk in disks)
        figures.lost_rounds = sum(disk.lost_rounds for disk in disks)
        return figures
