"""Clusters of four to nine nodes in racks, which grow, restart, lose a rack, fill a disk and shrink under load.

After each event the cluster gets time to settle. The checks then judge where the replicas are, and what was copied.
They use none of the broker's own placement code.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import combinations, pairwise
from random import Random
from typing import Any
from unittest.mock import patch

from simulation.brokers.crowd import Crowd
from simulation.brokers.machine import Machine
from simulation.brokers.plan import Plan
from simulation.brokers.world import REPLICATED, STARTS, WRITABLE, BrokerWorld
from simulation.events import US_PER_S
from simulation.statistics import Statistics
from simulation.violations import Violation

from walrusmq.broker.metadata.commands import RolloverSegment, SetHolders
from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.runtime import disk_space

BALANCED = "once the nodes stay the same, each has its share"
RACKS_APART = "once the nodes stay the same, replicas and voters are in as many racks as they can be"
FEW_COPIES = "no more is copied than a change of the nodes needs"
AT_REST = "a balanced cluster makes no move"
RELIEVED = "a filling disk is relieved while others have room"

NO_RACK = "-"
LAYOUTS = (
    "----",
    "-----",
    "------",
    "aabb",
    "aaabb",
    "aabc",
    "aabbc",
    "aabcd",
    "aabbcc",
    "aaabcd",
    "aaabbcc",
    "aabbccdd",
    "aaabbbccc",
)
WIDE, TABLE, PINNED = "wide", "table", "pinned"
IDLE_TOPICS = {
    WIDE: (18, {}),
    TABLE: (9, {"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"}),
    PINNED: (1, {"walrus.rotation": "off"}),
}
"""Their segments never fill up, so only the cluster's own moves change them."""
RECORD_BYTES = 40_000
"""Records must outweigh the other files on a disk."""
QUIET_US = 2_500_000
"""Five checks of the balancer."""
MAX_GAP = 3
"""By how many partitions of a topic two comparable nodes may differ. The busy topic's partitions count for them too."""


class GrowthWorld(BrokerWorld):
    """One seed: a layout of racks, an order of joining, and two more events."""

    option = " --growth"

    def __init__(
        self, seed: int, *, build: None = None, minutes: int | None = None, show: Callable[[str], None] | None = None
    ) -> None:
        self._chance = Random(f"{seed} growth")
        plan = Plan(segment_entries=6, think_s=2.0, repair_delay_ms=4_000, lease_ms=1_500, journal_bytes=1 << 16)
        super().__init__(seed, plan=plan, show=show)

        layout = self._chance.choice(LAYOUTS)
        self._layout = self._chance.sample(layout, len(layout))
        self._moved_us = 0
        self._has_small_disk = False

    def rack_of(self, machine: Machine) -> str | None:
        rack = self._layout[machine.number - 1]
        return None if rack == NO_RACK else rack

    def command_applied(self, index: int, command: Any) -> None:
        super().command_applied(index, command)
        is_move = isinstance(command, RolloverSegment | SetHolders)
        if is_move and self.checks.image.topics[command.topic_id].name in IDLE_TOPICS:
            self._moved_us = self.events.now_us

    def run(self) -> Statistics:
        with patch.multiple(disk_space, EXHAUSTED_BYTES=0, FULL_BYTES=0, TIGHT_BYTES=0):  # these disks hold a megabyte
            return super().run()

    def turmoil(self) -> None:
        self.trace.note("world", f"the racks are {''.join(self._layout)}")
        self._crowds = [
            Crowd(self, name, partitions, configs, RECORD_BYTES) for name, (partitions, configs) in IDLE_TOPICS.items()
        ]
        self._finish([self.spawn(crowd.begin()) for crowd in self._crowds])
        self.start_clients()

        first, second = self._chance.sample([self._restart, self._lose_rack, self._shrink], 2)
        for event in (self._grow, first, self._chance.choice([second, self._fill_disk])):
            name = event.__name__.replace("_", " ").strip()
            self.trace.note("world", name)
            self.statistics.faults[name] += 1
            event()

        self.partitions += [(crowd.name, index) for crowd in self._crowds for index in range(crowd.partition_count)]

    # The events

    def _grow(self) -> None:
        before = self._places()
        stages = [before]
        while len(self.machines) < len(self._layout):
            self.add_machine().start()
            self.run_until(self._not_serving, STARTS, 10_000)
            stages.append(self._places())
        self._settle()

        after = self._places()
        for segment, nodes in before.items():
            allowed = {WIDE: self._missing_racks(nodes), TABLE: len(nodes), PINNED: 0}[segment[0]]
            if len(after[segment] - nodes) > allowed:
                raise Violation(FEW_COPIES, f"{segment} has moved from {nodes} to {after[segment]}")

        # Each replica that has changed its node may have been copied once, and a third as much again.
        # Each join counts by itself, since the balancer can't know that another will follow.
        changed = sum(len(new[segment] - old[segment]) for old, new in pairwise([*stages, after]) for segment in before)
        self._check_copied(0, changed * 4 // 3)

    def _restart(self) -> None:
        self._write()
        machine = self._chance.choice(self.in_service)
        before = self._places()
        copied = self._copied_records() - self._copied_records([machine])

        node = machine.node
        if self._chance.random() < 0.5:
            machine.stop(US_PER_S)
        else:
            machine.kill()
            self.events.after(US_PER_S, machine.start)
        self.run_until(lambda: machine.node is node or not machine.is_serving, STARTS)
        self._settle()

        for segment, nodes in self._places().items():
            if before.get(segment, nodes) != nodes:
                raise Violation(FEW_COPIES, f"a restart of {machine} moved {segment} from {before[segment]} to {nodes}")
        self._check_copied(copied, 0)

    def _lose_rack(self) -> None:
        """The rack stays away until its replicas are replaced. It is a single node if no rack can be spared."""
        lost = [self._chance.choice(self.in_service)]
        is_pinned_apart = not self._missing_racks(self._partitions(PINNED)[0].assigned)
        if self._can_spread_voters() and is_pinned_apart:
            lost = [
                machine for machine in self.in_service if self._rack(machine.node_id) == self._rack(lost[0].node_id)
            ]
        for machine in lost:
            machine.lose_power()

        self._write()
        self.run_for(self.plan.repair_delay_ms * 1_000 + US_PER_S)

        for machine in lost:
            machine.start()
        self._settle()

    def _shrink(self) -> None:
        self.operator.replace(self._chance.choice(self.in_service))
        self.run_until(self._unfinished_jobs, WRITABLE)
        self._settle()

    def _fill_disk(self) -> None:
        """One disk turns out to be small. In some seeds, other programs have filled it."""
        self._write()
        racks = Counter(self._rack(machine.node_id) for machine in self.in_service)
        spare = [each for each in self.in_service if len(racks) > 3 or racks[self._rack(each.node_id)] > 1]
        if not spare or len(self.in_service) == 3:
            return
        disk = max((machine.disk for machine in spare), key=lambda disk: disk.used_bytes())
        self._has_small_disk = True
        moved_us = self._moved_us

        if self._chance.random() < 0.3:
            disk.foreign_bytes = 8 * disk.used_bytes()
            disk.reported_bytes = 10 * disk.used_bytes()
            self.run_for(QUIET_US)
            if self._moved_us != moved_us:
                raise Violation(AT_REST, "segments have left a disk that other programs have filled")
            return

        disk.reported_bytes = disk.used_bytes() * 10 // 9
        self.run_until(lambda: disk.used_bytes() > 0.8 * disk.reported_bytes, RELIEVED)
        self._settle()
        disk.reported_bytes = None

    def _write(self) -> None:
        self._finish([self.spawn(crowd.write()) for crowd in self._crowds])

    def _finish(self, tasks: list[asyncio.Task[None]]) -> None:
        self.run_until(lambda: not all(task.done() for task in tasks), WRITABLE)

    # The checks

    def _settle(self) -> None:
        self._moved_us = self.events.now_us
        self.run_until(self.lacking, REPLICATED)
        self.run_until(lambda: next(self._rack_faults(), None), RACKS_APART)
        self.run_until(lambda: next(self._imbalances(), None), BALANCED)
        self.run_until(lambda: self.events.now_us < self._moved_us + QUIET_US, AT_REST)

        for check, faults in ((RACKS_APART, self._rack_faults()), (BALANCED, self._imbalances())):
            if fault := next(faults, None):
                raise Violation(check, f"a later move has undone it: {fault}")

    def _rack(self, node_id: int) -> str | int:
        return self.rack_of(self.machine_of(node_id)) or node_id

    def _missing_racks(self, nodes: Iterable[int]) -> int:
        racks = {self._rack(machine.node_id) for machine in self.in_service}
        return min(self.plan.copies, len(racks)) - len(set(map(self._rack, nodes)))

    def _partitions(self, topic: str) -> list[PartitionImage]:
        return self.checks.image.topics_by_name[topic].partitions

    def _places(self) -> dict[tuple[str, int, int], set[int]]:
        """The nodes of each segment of the idle topics."""
        places = {}
        for topic in IDLE_TOPICS:
            for index, partition in enumerate(self._partitions(topic)):
                places[topic, index, partition.open.id] = set(partition.open.members)
                places |= {(topic, index, segment.id): set(segment.holders) for segment in partition.sealed}
        return places

    def _copied_records(self, machines: Iterable[Machine] = ()) -> float:
        return sum(machine.node.metrics.repaired_bytes for machine in machines or self.in_service) / RECORD_BYTES

    def _check_copied(self, before: float, allowed: int) -> None:
        """The busy topic's small records add up to less than one large record."""
        copied = self._copied_records() - before
        if copied > allowed + 1:
            raise Violation(FEW_COPIES, f"{copied:.1f} records were copied, and {allowed} would do")

    def _voters(self) -> frozenset[int]:
        return self.in_service[0].node.log.core.configuration.voters

    def _survive(self, voters: Iterable[int]) -> bool:
        votes = Counter(map(self._rack, voters))
        return 2 * max(votes.values()) < votes.total()

    def _can_spread_voters(self) -> bool:
        nodes = [machine.node_id for machine in self.in_service]
        count = min(7, (len(nodes) - 1) | 1)
        return any(map(self._survive, combinations(nodes, count)))

    def _rack_faults(self) -> Iterator[str]:
        if self._can_spread_voters() and not self._survive(self._voters()):
            yield f"the voters are {set(self._voters())}"
        for segment, nodes in self._places().items():
            if segment[0] != PINNED and self._missing_racks(nodes):
                yield f"{segment} is on {nodes}"

    def _imbalances(self) -> Iterator[str]:
        """Nodes are comparable if their racks have the same size."""
        if self._has_small_disk:
            return
        nodes = [machine.node_id for machine in self.in_service]
        sizes = Counter(map(self._rack, nodes))
        for topic in (WIDE, TABLE):
            led = Counter(partition.open.leader for partition in self._partitions(topic))
            written = Counter(node_id for partition in self._partitions(topic) for node_id in partition.open.members)
            for one, other in combinations(nodes, 2):
                if abs(led[one] - led[other]) > MAX_GAP:
                    yield f"the nodes lead {dict(led)} partitions of {topic}"
                is_comparable = sizes[self._rack(one)] == sizes[self._rack(other)]
                if is_comparable and abs(written[one] - written[other]) > MAX_GAP:
                    yield f"the nodes write {dict(written)} partitions of {topic}"
