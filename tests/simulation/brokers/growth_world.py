"""Clusters of four to nine nodes in racks, which grow, restart, lose a rack, fill disks, shrink and get new nodes.

After each event the cluster gets time to settle. The checks then judge where the replicas are, and what was copied.
They use none of the broker's own placement code.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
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
from walrusmq.runtime.disk import disk_space

BALANCED = "once the nodes stay the same, each has its share"
RACKS_APART = "once the nodes stay the same, replicas and voters are in as many racks as they can be"
FEW_COPIES = "no more is copied than a change of the nodes needs"
AT_REST = "a balanced cluster makes no move"
RELIEVED = "a filling disk is relieved while others have room"
AS_SAFE = "no move costs a segment a replica or a rack"
HEIR = "a replacement takes its predecessor's share"
ROOM = "no balancing fills a disk beyond 70%"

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
    PINNED: (2, {"walrus.rotation": "off"}),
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
        self._holders: dict[tuple[str, int, int], set[int]] = {}
        self._most_assigned: Counter[int] = Counter()
        """The most partitions of the table that each node has had at once."""
        self._on_move: Callable[[RolloverSegment], None] | None = None
        """Called once, when a partition of the table gets other nodes."""

    def rack_of(self, machine: Machine) -> str | None:
        rack = self._layout[machine.number - 1]
        return None if rack == NO_RACK else rack

    def command_applied(self, index: int, command: Any) -> None:
        super().command_applied(index, command)
        if not isinstance(command, RolloverSegment | SetHolders):
            return

        topic = self.checks.image.topics[command.topic_id]
        if topic.name not in IDLE_TOPICS:
            return
        self._moved_us = self.events.now_us

        segment = topic.name, command.partition, command.segment_id
        if isinstance(command, SetHolders):
            self._check_move(segment, self._holders.get(segment, set()), set(command.holders))
            self._holders[segment] = set(command.holders)
            return

        self._holders[segment] = set(command.members)
        self._most_assigned |= Counter(node_id for each in self._partitions(TABLE) for node_id in each.assigned)
        if self._on_move and topic.name == TABLE and set(command.next_members[1:]) - set(command.members):
            on_move, self._on_move = self._on_move, None
            on_move(command)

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

        growth = self._chance.choice([self._grow, self._grow, self._grow_with_failure, self._grow_onto_small_disk])
        events = [self._restart, self._lose_rack, self._shrink, self._replace, self._add_small_topics]
        first, second = self._chance.sample(events, 2)
        last = self._chance.choice([second, second, self._fill_disk, self._restart_with_filled_disks])
        for event in (growth, first, last):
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

    def _grow_with_failure(self) -> None:
        """A node is killed when it begins to copy a partition. In some seeds it stays away until it is replaced."""
        down_us = self._chance.choice([US_PER_S * 2, self.plan.repair_delay_ms * 1_000 + 3 * US_PER_S])

        def kill_newcomer(command: RolloverSegment) -> None:
            machine = self.machine_of(max(set(command.next_members[1:]) - set(command.members)))
            self.events.after(0, machine.kill)
            self.events.after(down_us, machine.start)

        self._on_move = kill_newcomer
        while len(self.machines) < len(self._layout):
            self.add_machine().start()
        self.run_until(self._not_serving, STARTS)
        self._moved_us = self.events.now_us
        self._await_rest()

        # The kill may come with the last move, and a node that is down has no share.
        self._on_move = None
        self.run_until(self._not_serving, STARTS)
        self._settle()

    def _grow_onto_small_disk(self) -> None:
        """The last node has room for few partitions of the table, whose records are all in open segments."""
        self._write()
        self._write()
        partition_bytes = 3 * RECORD_BYTES

        while len(self.machines) < len(self._layout) - 1:
            self.add_machine().start()
        small = self.add_machine()
        small.disk.reported_bytes = 4 * partition_bytes
        small.start()
        self.run_until(self._not_serving, STARTS, 10_000)
        self._moved_us = self.events.now_us
        self._await_rest()

        if self._most_assigned[small.node_id] * partition_bytes > 0.7 * small.disk.reported_bytes:
            raise Violation(ROOM, f"{small} got {self._most_assigned[small.node_id]} partitions of the table")

        small.disk.reported_bytes = None
        self._settle()

    def _replace(self) -> None:
        """A new node joins the rack of another, which is then removed. In some seeds, that one is dead."""
        self._write()
        old = self._chance.choice(self.in_service)
        before = self._held_records()
        is_dead = self._chance.random() < 0.5
        if is_dead:
            old.kill()

        self._layout.append(self._layout[old.number - 1])
        new = self.add_machine()
        new.start()
        self.run_until(lambda: not new.is_serving, STARTS, 10_000)
        self.operator.replace(old)
        self.run_until(self._unfinished_jobs, WRITABLE)
        self._settle()

        # Other nodes may get a part of it only as far as they are emptier.
        after = self._held_records()
        gap = MAX_GAP * self._crowds[0].writes
        if any(held > max(before[node_id], after[new.node_id]) + gap for node_id, held in after.items()):
            raise Violation(HEIR, f"node {new.node_id} has replaced node {old.node_id}: {before} became {after}")

    def _add_small_topics(self) -> None:
        """Compacted topics with one small record each end up on half of the nodes. That must copy no large record."""
        before = self._places()
        small = [
            Crowd(self, f"small-{number}", 1, IDLE_TOPICS[TABLE][1], 8) for number in range(2 * len(self.in_service))
        ]
        for crowd in small:
            self._finish([self.spawn(crowd.begin())])

        def delete(crowds: Iterable[Crowd]) -> None:
            self._finish([self.spawn(crowd.end()) for crowd in crowds])
            self.run_for(QUIET_US)

        small.sort(key=lambda crowd: self._partitions(crowd.name)[0].open.leader)
        delete(small[len(small) // 2 :])
        delete(small[: len(small) // 2])
        self._settle()

        for segment, nodes in self._places().items():
            if before.get(segment, nodes) != nodes:
                raise Violation(FEW_COPIES, f"small topics have moved {segment} from {before[segment]} to {nodes}")

    def _restart_with_filled_disks(self) -> None:
        """All disks but one are three quarters full, while two nodes restart."""
        self._write()
        _, *filled = self._chance.sample(self.in_service, len(self.in_service))

        def keep_filled() -> None:
            for machine in filled:
                machine.disk.reported_bytes = machine.disk.used_bytes() * 4 // 3
            if filled:
                self.events.after(US_PER_S // 50, keep_filled)

        keep_filled()
        for machine in filled[:2]:
            self._await_restart(machine, partial(machine.stop, US_PER_S))
        self._settle()

        for machine in filled:
            machine.disk.reported_bytes = None
        filled.clear()

    def _await_restart(self, machine: Machine, end: Callable[[], None]) -> None:
        node = machine.node
        end()
        self.run_until(lambda: machine.node is node or not machine.is_serving, STARTS)

    def _restart(self) -> None:
        self._write()
        machine = self._chance.choice(self.in_service)
        before = self._places()
        copied = self._copied_records() - self._copied_records([machine])

        if self._chance.random() < 0.5:
            self._await_restart(machine, partial(machine.stop, US_PER_S))
        else:
            self.events.after(US_PER_S, machine.start)
            self._await_restart(machine, machine.kill)
        self._settle()

        for segment, nodes in self._places().items():
            if before.get(segment, nodes) != nodes:
                raise Violation(FEW_COPIES, f"a restart of {machine} moved {segment} from {before[segment]} to {nodes}")
        self._check_copied(copied, 0)

    def _lose_rack(self) -> None:
        """The rack stays away until its replicas are replaced. It is a single node if no rack can be spared."""
        lost = [self._chance.choice(self.in_service)]
        is_pinned_apart = not any(self._missing_racks(partition.assigned) for partition in self._partitions(PINNED))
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
        self._await_rest()

        for check, faults in ((RACKS_APART, self._rack_faults()), (BALANCED, self._imbalances())):
            if fault := next(faults, None):
                raise Violation(check, f"a later move has undone it: {fault}")

    def _await_rest(self) -> None:
        self.run_until(lambda: self.events.now_us < self._moved_us + QUIET_US, AT_REST)

    def _check_move(self, segment: tuple[str, int, int], old: set[int], new: set[int]) -> None:
        """Repair may replace a dead holder with any node. A rack may be lost only if it has no other live node."""
        image = self.checks.image
        dropped = [node_id for node_id in old - new if image.is_live(node_id)]
        staying = [node.id for node in image.live_nodes if not node.is_leaving]
        old_racks = {self._rack(node_id) for node_id in old if image.is_live(node_id)}
        racks = min(len(old_racks), len(set(map(self._rack, staying))), self.plan.copies)
        if dropped and (len(new) < self.plan.copies or len(set(map(self._rack, new))) < racks):
            self.checks.fail(AS_SAFE, f"{segment} has moved from {old} to {new}")

    def _held_records(self) -> Counter[int]:
        """How many large records each node has. Each partition has got as many as all others."""
        held: Counter[int] = Counter()
        for crowd in self._crowds:
            for partition in self._partitions(crowd.name):
                held.update(dict.fromkeys(partition.open.members, crowd.writes - partition.open.first_offset))
                for segment in partition.sealed:
                    held.update(dict.fromkeys(segment.holders, segment.end_offset - segment.first_offset))
        return held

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
