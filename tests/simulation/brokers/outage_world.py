"""Nodes fail in turn, stay away for longer than each timer, and return in any order, one of them with an empty disk.

A model of a few lines says when the manual promises a quorum. It uses none of the broker's rules.
"""

from collections import Counter
from collections.abc import Callable, Collection
from contextlib import ExitStack
from itertools import combinations
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from simulation.brokers.crowd import Crowd
from simulation.brokers.disk import DATA
from simulation.brokers.machine import Machine
from simulation.brokers.plan import COMPACTED, ROTATING, Plan
from simulation.brokers.world import BrokerWorld
from simulation.events import US_PER_S
from simulation.statistics import Statistics

from walrusmq.broker.cluster import joins
from walrusmq.broker.object_store import rewrites
from walrusmq.broker.partitions import moves, rebalancing
from walrusmq.broker.placement import newcomers
from walrusmq.broker.replication import rejoins

QUORUM = "whenever the manual promises a quorum, the running nodes have one"
TAKES_RECORDS = "with a quorum, a partition takes records if one of its members has kept running"
THREE_VOTE = "three voters never become one"

TIMER_S = 5
"""In place of each timer of five minutes or more."""
SHORTENED = (
    (joins, "VOTER_LOST_S", TIMER_S),
    (newcomers, "UNKNOWN_FOR_S", TIMER_S),
    (rejoins, "FORGIVEN_S", TIMER_S),
    (rebalancing, "LONGEST_RETRY_S", TIMER_S),
    (moves, "RACK_READER_S", TIMER_S),
    (rewrites, "LONGEST_DEFERRAL_MS", TIMER_S * 1000),
)
SHORTENED_SETTINGS = ("connections.max.idle.ms", "log.roll.ms", "log.cleaner.delete.retention.ms", "repair.delay.ms")
OUTAGE_US = (2 * TIMER_S + 2) * US_PER_S
"""A new controller starts the timers again."""

NO_RACK = "-"
LAYOUTS = ("---", "---", "abc", "----", "aabc", "-----", "-----", "aabbc", "------", "-------")
STEPS = 7


class Promise(NamedTuple):
    """Which failures the cluster survives, from the time when it last had a quorum."""

    nodes: frozenset[Machine]
    racks: frozenset[str] = frozenset()
    """The racks whose loss it survives too."""

    def holds(self, running: Collection[Machine]) -> bool:
        down = self.nodes.difference(running)
        down_racks = {machine.world.rack_of(machine) for machine in down}
        return 2 * len(down) < len(self.nodes) or (len(down_racks) == 1 and down_racks <= self.racks)


class OutageWorld(BrokerWorld):
    """One seed: a layout of racks, and a few steps. In each, some nodes fail and others return at the same moment."""

    option = " --outages"

    def __init__(
        self, seed: int, *, build: None = None, minutes: int | None = None, show: Callable[[str], None] | None = None
    ) -> None:
        self._chance = Random(f"{seed} outages")
        layout = self._chance.choice(LAYOUTS)
        self._layout = self._chance.sample(layout, len(layout))
        plan = Plan(
            nodes=len(layout),
            topics=(ROTATING, COMPACTED),
            segment_entries=12,
            think_s=4.0,
            lease_ms=1_500,
            snapshot_entries=self._chance.choice([15, 5_000]),
            has_transactions=self._chance.random() < 0.3,
            local_retention_bytes=self._chance.choice([None, None, None, 1_000]),
        )
        super().__init__(seed, plan=plan, show=show)

        self._may_wipe = self._chance.random() < 0.5
        self._wiped: set[Machine] = set()
        """The machines whose node has an empty disk, and hasn't joined yet."""

    def rack_of(self, machine: Machine) -> str | None:
        rack = self._layout[machine.number - 1]
        return None if rack == NO_RACK else rack

    def settings(self, machine: Machine) -> dict[str, object]:
        return super().settings(machine) | dict.fromkeys(SHORTENED_SETTINGS, TIMER_S * 1000)

    def run(self) -> Statistics:
        with ExitStack() as stack:
            for change in SHORTENED:
                stack.enter_context(patch.object(*change))
            return super().run()

    def turmoil(self) -> None:
        self.trace.note("world", f"the racks are {''.join(self._layout)}")
        self._probe = Crowd(self, "probe", 3)
        self._probing = self.spawn(self._probe.begin())
        self.run_until(lambda: not self._probing.done(), TAKES_RECORDS)
        self.start_clients()
        self.run_for(US_PER_S)

        self._away: list[Machine] = []
        self._promise = self._state_promise()
        for _ in range(STEPS):
            self._step()

        for machine in self._away:
            machine.start()
        self.run_until(lambda: not self._probing.done(), TAKES_RECORDS)
        self.partitions += [(self._probe.name, index) for index in range(self._probe.partition_count)]

    def _step(self) -> None:
        failing, returning = self._draw_change()
        self.trace.note("world", f"{failing} fail, and {returning} return")
        self._away = [machine for machine in [*self._away, *failing] if machine not in returning]
        for machine in failing:
            self._chance.choice([machine.kill, machine.lose_power])()
        for machine in returning:
            self._start(machine)

        if self._promise.holds(self._running()):
            self.statistics.faults["an outage with a quorum"] += 1
            self.run_for(2 * US_PER_S)  # until the old leases have ended
            self.run_until(self._without_lease, QUORUM)
            self._write()
        else:
            self.statistics.faults["an outage without a promise"] += 1

        self._outlast_timers()

    def _draw_change(self) -> tuple[list[Machine], list[Machine]]:
        """Mostly a change that the cluster must survive."""
        up = [machine for machine in self.machines if machine not in self._away]
        changes = [
            (list(failing), list(returning))
            for failing_count in range(3)
            for returning_count in range(3)
            for failing in combinations(up, failing_count)
            for returning in combinations(self._away, returning_count)
            if failing or returning
        ]
        running = set(self._running())
        survivable = [each for each in changes if self._promise.holds(running - {*each[0]} | {*each[1]})]
        return self._chance.choice(survivable if survivable and self._chance.random() < 0.8 else changes)

    def _start(self, machine: Machine) -> None:
        if self._may_wipe and self._chance.random() < 0.3:
            self.statistics.faults["a return with an empty disk"] += 1
            self._may_wipe = False
            self._wiped.add(machine)
            self.faults.destroy(machine, DATA)
        machine.start()

    def _running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine not in self._away and machine not in self._wiped]

    def _without_lease(self) -> list[Machine]:
        return [
            machine
            for machine in self._running()
            if not (machine.is_serving and machine.node.store.resources.lease.is_valid)
        ]

    def _write(self) -> None:
        """A partition whose members have all been down may have to wait for them."""
        if self._probing.done():
            self._probing = self.spawn(self._probe.write())

        def waiting() -> list[int]:
            return [index for index in self._probe.waiting if self._has_witness(index)]

        self.run_for(US_PER_S // 10)
        self.run_until(waiting, TAKES_RECORDS)

    def _has_witness(self, index: int) -> bool:
        image = self.checks.image
        return bool(image.current_members(self.checks.partition((self._probe.name, index))))

    def _outlast_timers(self) -> None:
        self.run_for(OUTAGE_US)
        if self._wiped and not self._without_lease() and self._running():
            self.run_until(lambda: [each for each in self._wiped - {*self._away} if not each.is_serving], QUORUM)
            self._wiped &= {*self._away}
            self.run_for(OUTAGE_US)

        if self._running() and not self._without_lease():
            self._promise = self._state_promise()

        for machine in self._running():
            if machine.is_serving and len(machine.node.log.core.configuration.voters) == 1:
                self.checks.fail(THREE_VOTE, f"{machine} knows {machine.node.log.core.configuration}")

    def _state_promise(self) -> Promise:
        """Any majority of the running nodes is a quorum. A single missing node counts too, if that makes them odd."""
        running = frozenset(self._running())
        racks = Counter(map(self.rack_of, running))
        count = (len(running) - 1) | 1
        can_spread = None not in racks and sum(min(size, count // 2) for size in racks.values()) >= count
        if can_spread and len(racks) < len(running):
            return Promise(running, frozenset(racks))

        is_one_missing = len(running) == len(self.machines) - 1 and len(running) % 2 == 0
        return Promise(frozenset(self.machines) if is_one_missing else running)
