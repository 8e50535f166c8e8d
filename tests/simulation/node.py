"""A simulated machine: a clock, a disk, and several cores that share them and the network.

Each core is driven by a part. Each part has its own channel, so different kinds of messages can share the network.
Every event on a node goes through `run`, and each part settles afterwards.
"""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Protocol

from simulation.clock import DriftingClock
from simulation.disk import Disk
from simulation.events import US_PER_MS, Action, EventQueue
from simulation.network import Network, Packet
from simulation.trace import Trace

TICK_US = 40 * US_PER_MS
"""Two or three ticks in each heartbeat's interval."""
MAX_BACKLOG = 20_000
"""The maximum number of events that queue up for a stalled process."""


class Part(Protocol):
    """One core of a node with its driver."""

    channel: str

    def receive(self, body: Any) -> None:
        """Handle a packet on this part's channel."""

    def tick(self) -> None:
        """Handle a clock tick."""

    def settle(self) -> None:
        """Carry out the core's pending work after an event."""


class SimulatedNode:
    """One node across restarts. ``make_parts`` builds its cores from what the disk holds."""

    def __init__(
        self,
        node_id: int,
        events: EventQueue,
        network: Network,
        disk: Disk,
        trace: Trace,
        random: Random,
        make_parts: Callable[[SimulatedNode], list[Part]],
    ) -> None:
        self.node_id = node_id
        self.disk = disk
        self.clock = DriftingClock(events, random)
        self.random = random
        self.is_up = False
        self.is_stalled = False
        self.starts = 0
        self.requests_taken: set[object] = set()
        """Survives crashes: TCP never delivers a duplicate packet to the next process."""
        self.parts: list[Part] = []
        self._events = events
        self._network = network
        self._trace = trace
        self._make_parts = make_parts
        self._backlog: list[Action] = []

    def start(self) -> None:
        """Boot the machine from its disk, with a new clock."""
        assert not self.is_up, "a node runs once"
        self.starts += 1
        self.is_up = True
        self.clock = DriftingClock(self._events, self.random)
        self.parts = self._make_parts(self)
        self.note("starts")
        self._settle()
        self._plan_tick()

    def crash(self) -> None:
        """Cut the power. Memory is lost, and the disk keeps a random part of its unsynced writes."""
        assert self.is_up, "only what runs can crash"
        self.note("crashes")
        self.is_up = self.is_stalled = False
        self._backlog.clear()
        self.parts = []
        self.disk.crash()

    def stall(self, for_us: int) -> None:
        """Freeze the process for a while. Events queue up, and are delivered before the next tick."""
        if not self.is_up or self.is_stalled:
            return
        self.note(f"stalls for {for_us // US_PER_MS} ms")
        self.is_stalled = True
        start = self.starts

        def end() -> None:
            if self.starts == start:
                self.resume()

        self._events.after(for_us, end)

    def resume(self) -> None:
        """Resume the process if it is stalled."""
        if not self.is_stalled:
            return
        self.note(f"goes on with {len(self._backlog)} that waited")
        self.is_stalled = False
        backlog, self._backlog = self._backlog, []
        for action in backlog:  # all in one iteration, as a driver drains its inbox
            action()
        self._settle()

    def run(self, action: Action) -> None:
        """Run an action on the node, unless it is down."""
        if not self.is_up:
            return
        if self.is_stalled:
            assert len(self._backlog) < MAX_BACKLOG, "too much waits for a stalled node"
            self._backlog.append(action)
            return
        action()
        self._settle()

    def after(self, delay_us: int, action: Action) -> None:
        """Run an action later, unless the node crashes first."""
        self._events.after(delay_us, self.in_this_life(action))

    def in_this_life(self, action: Action) -> Action:
        """Wrap an action so that it does nothing once the node has crashed."""
        start = self.starts

        def run_if_alive() -> None:
            if self.starts == start:
                self.run(action)

        return run_if_alive

    def send(self, target: int, channel: str, body: Any) -> None:
        """Hand a packet to the network."""
        self._network.send(Packet(self.node_id, target, channel, body))

    def receive(self, packet: Packet) -> None:
        """Deliver a packet to its part."""
        for part in self.parts:
            if part.channel == packet.channel:
                self.run(partial(part.receive, packet.body))
                return

    def note(self, what: str) -> None:
        """Add a line to the trace."""
        self._trace.note(f"node {self.node_id}", what)

    def _settle(self) -> None:
        for part in self.parts:
            part.settle()

    def _plan_tick(self) -> None:
        self.after(TICK_US, self._tick)

    def _tick(self) -> None:
        for part in self.parts:
            part.tick()
        self._plan_tick()
