"""Nodes with different retentions join, restart and leave.

A model of a few lines says which retention the cluster has. It uses none of the broker's rules.
"""

import math
from collections.abc import Callable
from random import Random
from typing import Any

from simulation.brokers.crowd import Crowd
from simulation.brokers.machine import Machine
from simulation.brokers.plan import Plan
from simulation.brokers.world import REPLICATED, STARTS, WRITABLE, BrokerWorld
from simulation.events import US_PER_MS, US_PER_S

from walrusmq.broker.metadata.commands import MoveLogStart, RegisterNode, RemoveNode, UnregisterNode

KEPT = "no record goes before the cluster's retention allows it"
EXPIRED = "records go once the cluster's retention allows it"

HOUR_MS = 3_600_000
WEEK_MS = 168 * HOUR_MS
RETENTIONS_MS = (None, None, HOUR_MS, 30 * 24 * HOUR_MS, math.inf)
"""What a node may state. None: nothing."""
AGES_MS = {"day": 24 * HOUR_MS, "fortnight": 2 * WEEK_MS, "year": 52 * WEEK_MS}
"""Each topic's records are written with this age, so that every retention deletes a different set of topics."""
PARTITIONS = 4
EVENTS = 6
IN_FLIGHT_US = 200 * US_PER_MS
"""A deletion that was proposed just before the retention rose may be applied this much later."""


class SettingsWorld(BrokerWorld):
    """One seed: each node's first settings, and a few events."""

    option = " --settings"
    ages_by_timestamp = True

    def __init__(
        self, seed: int, *, build: None = None, minutes: int | None = None, show: Callable[[str], None] | None = None
    ) -> None:
        super().__init__(seed, plan=Plan(topics=(), lease_ms=1_500), show=show)
        self._chance = Random(f"{seed} settings")
        self._given_ms: dict[Machine, float | None] = {}
        """What each machine's node states at its next start."""
        self._stated_ms: dict[int, float | None] = {}
        self._retention_ms: float = WEEK_MS
        self._expired_until_us = dict.fromkeys(AGES_MS, -math.inf)
        """When the retention last allowed each topic's records to go."""

    def settings(self, machine: Machine) -> dict[str, object]:
        given = super().settings(machine)
        if (retention_ms := self._given_ms.setdefault(machine, self._chance.choice(RETENTIONS_MS))) is not None:
            given["log.retention.ms"] = "forever" if retention_ms == math.inf else retention_ms
        return given

    # The model

    def command_applied(self, index: int, command: Any) -> None:
        super().command_applied(index, command)
        self._expired_until_us |= dict.fromkeys(self._expired_topics(), self.events.now_us)

        if isinstance(command, RegisterNode):
            new_ms = self._given_ms[self.machine_at(command.listeners[0].host)]
            old_ms = self._stated_ms.get(command.node_id, new_ms)
            is_founder = not self._stated_ms
            self._stated_ms[command.node_id] = new_ms

            has_say = old_ms == self._retention_ms or set(self._stated_ms.values()) == {new_ms}
            self._decide(may_keep_less=is_founder or (has_say and new_ms not in (None, old_ms)))
        elif isinstance(command, RemoveNode | UnregisterNode):
            del self._stated_ms[command.node_id]
            self._decide(may_keep_less=False)
        elif isinstance(command, MoveLogStart):
            name = self.checks.image.topics[command.topic_id].name
            if self.events.now_us > self._expired_until_us[name] + IN_FLIGHT_US:
                self.checks.fail(KEPT, f"{name} lost records with {self._retention_ms} ms, from {self._stated_ms}")

    def _decide(self, *, may_keep_less: bool) -> None:
        stated = set(self._stated_ms.values())
        if stated == {None}:
            self._retention_ms = max(self._retention_ms, WEEK_MS)
        elif may_keep_less:
            self._retention_ms = max(stated - {None})
        else:
            self._retention_ms = max(self._retention_ms, *(stated - {None}))

    def _expired_topics(self) -> list[str]:
        return [name for name, age_ms in AGES_MS.items() if age_ms > self._retention_ms]

    # The events

    def turmoil(self) -> None:
        self._crowds = [Crowd(self, name, PARTITIONS, age_ms=age_ms) for name, age_ms in AGES_MS.items()]
        self._on_each_topic(Crowd.begin)

        events = self._chance.choices([self._join, self._restart, self._remove, self._change_all], k=EVENTS)
        for event in events:
            name = event.__name__.replace("_", " ").strip()
            self.trace.note("world", name)
            self.statistics.faults[name] += 1
            event()
            self.run_until(self.lacking, REPLICATED)

            self._on_each_topic(Crowd.write)
            self.run_for(3 * US_PER_S)
            self.run_until(self._overdue, EXPIRED)

        self._on_each_topic(Crowd.end)

    def _join(self) -> None:
        self.add_machine().start()
        self.run_until(self._not_serving, STARTS)

    def _restart(self) -> None:
        self._restart_with(self._chance.choice(self.in_service), self._chance.choice(RETENTIONS_MS))

    def _change_all(self) -> None:
        retention_ms = self._chance.choice(RETENTIONS_MS)
        for machine in self.in_service:
            self._restart_with(machine, retention_ms)

    def _remove(self) -> None:
        machine = self._chance.choice(self.in_service)
        if self._chance.random() < 0.5:
            machine.kill()
        self.operator.replace(machine)
        self.run_until(self._unfinished_jobs, WRITABLE)

    def _restart_with(self, machine: Machine, retention_ms: float | None) -> None:
        self._chance.choice([machine.kill, machine.lose_power])()
        self.run_for(self._chance.choice([1, 4]) * US_PER_S)

        self._given_ms[machine] = retention_ms
        machine.start()
        self.run_until(self.lacking, REPLICATED)

    def _on_each_topic(self, work: Callable[[Crowd], Any]) -> None:
        tasks = [self.spawn(work(crowd)) for crowd in self._crowds]
        self.run_until(lambda: not all(task.done() for task in tasks), WRITABLE)

    def _overdue(self) -> list[str]:
        return [
            f"{name}/{index}"
            for name in self._expired_topics()
            for index, partition in enumerate(self.checks.image.topics_by_name[name].partitions)
            if partition.log_start_offset < self._crowds[0].writes
        ]
