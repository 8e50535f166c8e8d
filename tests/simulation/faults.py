"""Injects faults, one after another, until the calm phase. The seed decides which and when."""

from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Protocol

from simulation.disk import HardStateStep, Step, Wear
from simulation.events import US_PER_MS, US_PER_S, EventQueue
from simulation.network import Network
from simulation.node import SimulatedNode
from simulation.plan import Plan
from simulation.raft_member import RaftMember
from simulation.statistics import Statistics
from simulation.trace import Trace

from walrusmq.consensus.raft.types import Role

DOWN_US = (5 * US_PER_MS, 7 * US_PER_S)
STALL_US = (50 * US_PER_MS, 4 * US_PER_S)
CUT_US = (100 * US_PER_MS, 7 * US_PER_S)
STORM_US = (200 * US_PER_MS, 3 * US_PER_S)
AT_SYNC_US = (0, 2 * US_PER_MS)
CRASH_AT_VOTE = 0.1
CRASH_AT_SYNC = 0.002
AT_A_SYNC = "crash at a sync"
STANDING_DISK = Wear(sync_us=(500_000, 4_000_000), slow=0.0, slow_us=(0, 0), failing=0.0)
FAILING_DISK = Wear(sync_us=(200, 2_000), slow=0.3, slow_us=(100_000, 1_500_000), failing=0.5)


class Victims(Protocol):
    """The parts of the world that faults can affect."""

    events: EventQueue
    network: Network
    trace: Trace
    statistics: Statistics
    nodes: dict[int, SimulatedNode]
    retired: set[int]

    def member(self, node_id: int) -> RaftMember | None:
        """The Raft member of a node that is up."""


class Faults:
    """Injects faults from its creation until `stop`."""

    def __init__(self, world: Victims, random: Random, plan: Plan) -> None:
        self._world = world
        self._random = random
        self._plan = plan
        self._is_at_work = True
        self._kinds: list[tuple[str, Callable[[], None]]] = [
            ("crash", self._crash),
            ("crash of the leader", self._crash_leader),
            ("crash of all", self._crash_all),
            ("stall", self._stall),
            ("stall of the leader", self._stall_leader),
            ("node cut off", self._cut_off),
            ("leader cut off", self._cut_off_leader),
            ("split", self._split),
            ("cut one way", self._cut_one_way),
            ("node that nobody hears", self._mute),
            ("node that hears nobody", self._deafen),
            ("failing disk", self._fail_disk),
            ("disks that stand still", self._hold_disks),
            ("storm", self._storm),
        ]
        world.network.weather = plan.weather
        for node in world.nodes.values():
            self.cover(node)
        self._plan_next()

    def cover(self, node: SimulatedNode) -> None:
        """Add a node to the targets."""
        if self._is_at_work:
            node.disk.wear = self._plan.wear
            node.disk.on_sync = partial(self._synced, node)

    def stop(self) -> None:
        """Stop injecting faults, repair everything, and restart the nodes that are down."""
        self._is_at_work = False
        self._world.network.mend()
        for node in self._world.nodes.values():
            node.disk.mend()
            node.resume()
            if not node.is_up and node.node_id not in self._world.retired:
                node.start()

    def _plan_next(self) -> None:
        delay_us = int(self._random.expovariate(1 / self._plan.fault_gap_us))
        self._world.events.after(delay_us, self._strike)

    def _strike(self) -> None:
        if not self._is_at_work:
            return
        kind, inject = self._random.choice(self._kinds)
        self._world.trace.note("fault", kind)
        self._world.statistics.faults[kind] += 1
        inject()
        self._plan_next()

    def _crash(self) -> None:
        self._crash_one(self._any_node())

    def _crash_leader(self) -> None:
        self._crash_one(self._leader())

    def _crash_all(self) -> None:
        for node in list(self._world.nodes.values()):
            self._crash_one(node)

    def _crash_one(self, node: SimulatedNode) -> None:
        if not node.is_up:
            return
        node.crash()
        self._world.events.after(self._draw_us(DOWN_US), lambda: self._restart(node))

    def _synced(self, node: SimulatedNode, steps: Sequence[Step]) -> None:
        """The moment after a sync is critical: what is in flight then, and what a crash would lose."""
        is_vote = any(isinstance(step, HardStateStep) for step in steps)
        if self._random.random() < (CRASH_AT_VOTE if is_vote else CRASH_AT_SYNC) * self._plan.harshness:
            self._world.trace.note("fault", AT_A_SYNC)
            self._world.statistics.faults[AT_A_SYNC] += 1
            self._world.events.after(self._random.randint(*AT_SYNC_US), partial(self._crash_one, node))

    def _restart(self, node: SimulatedNode) -> None:
        if not node.is_up and node.node_id not in self._world.retired:
            node.start()

    def _stall(self) -> None:
        self._any_node().stall(self._draw_us(STALL_US))

    def _stall_leader(self) -> None:
        self._leader().stall(self._draw_us(STALL_US))

    def _fail_disk(self) -> None:
        disk = self._any_node().disk
        disk.wear = FAILING_DISK

        def mend() -> None:
            disk.wear = self._plan.wear

        self._later(STORM_US, mend)

    def _hold_disks(self) -> None:
        """Stall several nodes' disks together, as if they shared one."""
        nodes = list(self._world.nodes.values())
        held = [node.disk for node in self._random.sample(nodes, self._random.randint(1, len(nodes)))]
        for disk in held:
            disk.wear = STANDING_DISK

        def resume() -> None:
            for disk in held:
                disk.wear = self._plan.wear

        self._later(STORM_US, resume)

    def _cut_off(self) -> None:
        self._isolate(self._any_node())

    def _cut_off_leader(self) -> None:
        self._isolate(self._leader())

    def _split(self) -> None:
        """Split the network in two. Sometimes one node can reach both sides."""
        nodes = list(self._world.nodes)
        self._random.shuffle(nodes)
        middle = self._random.randrange(1, len(nodes)) if len(nodes) > 1 else 0
        bridge = self._random.choice((0, 0, 1))
        self._cut([(here, there) for here in nodes[:middle] for there in nodes[middle + bridge :]], both_ways=True)

    def _isolate(self, node: SimulatedNode) -> None:
        self._cut([(node.node_id, other) for other in self._world.nodes if other != node.node_id], both_ways=True)

    def _cut_one_way(self) -> None:
        self._cut([(self._any_node().node_id, self._any_node().node_id)], both_ways=False)

    def _mute(self) -> None:
        node_id = self._any_node().node_id
        self._cut([(node_id, other) for other in self._world.nodes], both_ways=False)

    def _deafen(self) -> None:
        node_id = self._any_node().node_id
        self._cut([(other, node_id) for other in self._world.nodes], both_ways=False)

    def _cut(self, links: list[tuple[int, int]], *, both_ways: bool) -> None:
        network = self._world.network
        for here, there in links:
            network.cut(here, there)
            if both_ways:
                network.cut(there, here)
        self._later(CUT_US, network.heal)

    def _storm(self) -> None:
        network = self._world.network
        network.weather = self._plan.weather.worse()

        def calm_down() -> None:
            network.weather = self._plan.weather

        self._later(STORM_US, calm_down)

    def _later(self, span_us: tuple[int, int], action: Callable[[], None]) -> None:
        """Undo a fault after a while, unless everything has been repaired by then."""

        def undo() -> None:
            if self._is_at_work:
                action()

        self._world.events.after(self._draw_us(span_us), undo)

    def _draw_us(self, span_us: tuple[int, int]) -> int:
        """A log-uniform duration: 50 to 100 ms is as likely as 2 to 4 s."""
        least, most = span_us
        return int(least * (most / least) ** self._random.random())

    def _any_node(self) -> SimulatedNode:
        return self._random.choice(list(self._world.nodes.values()))

    def _leader(self) -> SimulatedNode:
        """A node that claims to be the leader, if any."""
        leaders = [
            node
            for node in self._world.nodes.values()
            if (member := self._world.member(node.node_id)) is not None and member.core.role is Role.LEADER
        ]
        return self._random.choice(leaders) if leaders else self._any_node()
