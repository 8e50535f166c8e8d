"""A simulated machine: a clock, a disk, and a bundle of cores that share them and the network.

Each core is driven by a part. Parts talk through packets with a channel of their own, so that further kinds of messages
ride along; whatever happens to a node happens through `run`, and each part settles behind it.
"""

from __future__ import annotations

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
"""What a stalled process finds when it goes on."""


class Part(Protocol):
    """One core of a node with its driver."""

    channel: str

    def receive(self, body: Any) -> None:
        """A packet of this part's channel has come."""

    def tick(self) -> None:
        """Time has gone on."""

    def settle(self) -> None:
        """Something has happened: carry out what the core wants now."""


class SimulatedNode:
    """One node through all its starts. ``make_parts`` builds its cores from what the disk holds."""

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
        """The machine comes up, with what its disk holds and a clock that knows nothing of the last one."""
        assert not self.is_up, "a node runs once"
        self.starts += 1
        self.is_up = True
        self.clock = DriftingClock(self._events, self.random)
        self.parts = self._make_parts(self)
        self.note("starts")
        self._settle()
        self._plan_tick()

    def crash(self) -> None:
        """The power fails: memory is gone, and the disk keeps of its unsynced writes what it will."""
        assert self.is_up, "only what runs can crash"
        self.note("crashes")
        self.is_up = self.is_stalled = False
        self._backlog.clear()
        self.parts = []
        self.disk.crash()

    def stall(self, for_us: int) -> None:
        """The process gets no time for a while; what comes meanwhile waits, and then comes before the next tick."""
        if not self.is_up or self.is_stalled:
            return
        self.note(f"stalls for {for_us // US_PER_MS} ms")
        self.is_stalled = True
        start = self.starts

        def end() -> None:
            if self.starts == start:
                self.go_on()

        self._events.after(for_us, end)

    def go_on(self) -> None:
        """The process gets time again, if it got none."""
        if not self.is_stalled:
            return
        self.note(f"goes on with {len(self._backlog)} that waited")
        self.is_stalled = False
        backlog, self._backlog = self._backlog, []
        for action in backlog:  # all in one turn, as a driver takes what has gathered in its inbox
            action()
        self._settle()

    def run(self, action: Action) -> None:
        """Have something happen to the node; a node that is down doesn't notice."""
        if not self.is_up:
            return
        if self.is_stalled:
            assert len(self._backlog) < MAX_BACKLOG, "too much waits for a stalled node"
            self._backlog.append(action)
            return
        action()
        self._settle()

    def after(self, delay_us: int, action: Action) -> None:
        """Have something happen later, if the node lives until then without a crash between."""
        self._events.after(delay_us, self.in_this_life(action))

    def in_this_life(self, action: Action) -> Action:
        """The action as it does nothing once the node has crashed."""
        start = self.starts

        def run_if_alive() -> None:
            if self.starts == start:
                self.run(action)

        return run_if_alive

    def send(self, target: int, channel: str, body: Any) -> None:
        """Hand a packet to the network."""
        self._network.send(Packet(self.node_id, target, channel, body))

    def receive(self, packet: Packet) -> None:
        """A packet has come for one of the parts."""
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
