"""A network that loses, duplicates, delays and reorders packets. Each direction of a link can be cut separately."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Any, NamedTuple

from simulation.events import EventQueue

MAX_PACKETS_UNDER_WAY = 20_000
"""The limit on packets in flight. Exceeding it means that something is sending in a loop."""


STORM_LATE_US = (20_000, 2_000_000)


class Packet(NamedTuple):
    """A message between nodes. ``channel`` names its core, and only that core understands the body."""

    source: int
    target: int
    channel: str
    body: Any


@dataclass(frozen=True, slots=True)
class Weather:
    """How the network treats each packet. Chances are between 0 and 1, delays in microseconds."""

    lost: float
    doubled: float
    late: float
    """The probability that a packet arrives long after later ones."""
    delay_us: tuple[int, int]
    late_us: tuple[int, int]

    def worse(self) -> Weather:
        """The same network in a storm, where faults hit a large share of the packets."""
        return replace(
            self, lost=self.lost + 0.2, doubled=self.doubled + 0.3, late=self.late + 0.3, late_us=STORM_LATE_US
        )


CALM = Weather(lost=0.0, doubled=0.0, late=0.0, delay_us=(200, 2_000), late_us=(0, 0))
"""A healthy local network."""


class Network:
    """Passes packets to ``deliver``, unreliably. Every decision is drawn from ``random``."""

    def __init__(self, events: EventQueue, random: Random, deliver: Callable[[Packet], None]) -> None:
        self.weather = CALM
        self.lost = 0
        self.doubled = 0
        self.late = 0
        self._events = events
        self._random = random
        self._deliver = deliver
        self._cuts: set[tuple[int, int]] = set()
        self._under_way = 0
        self._mended_us = -1

    def send(self, packet: Packet) -> None:
        """Accept a packet from its sender."""
        weather, draw = self.weather, self._random.random
        if weather.lost and draw() < weather.lost:
            self.lost += 1
            return
        copies = 1
        if weather.doubled and draw() < weather.doubled:
            self.doubled += 1
            copies = 2
        for _ in range(copies):
            self._under_way += 1
            assert self._under_way <= MAX_PACKETS_UNDER_WAY, "packets are sent without end"
            self._events.after(self._delay_us(weather), partial(self._arrive, packet, self._events.now_us))

    def cut(self, source: int, target: int) -> None:
        """Block traffic from ``source`` to ``target``. The other direction is unaffected."""
        self._cuts.add((source, target))

    def mend(self) -> None:
        """Stop injecting faults. Packets in flight are lost along with their connections."""
        self.weather = CALM
        self._mended_us = self._events.now_us
        self.heal()

    def heal(self) -> None:
        """Restore all cut links."""
        self._cuts.clear()

    def _delay_us(self, weather: Weather) -> int:
        if weather.late and self._random.random() < weather.late:
            self.late += 1
            return self._random.randint(*weather.late_us)
        return self._random.randint(*weather.delay_us)

    def _arrive(self, packet: Packet, sent_us: int) -> None:
        self._under_way -= 1
        if sent_us <= self._mended_us or (packet.source, packet.target) in self._cuts:
            self.lost += 1
            return
        self._deliver(packet)
