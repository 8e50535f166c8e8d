"""Disks that are slow together, as on throttled cloud volumes. They aren't sick, so the cluster must keep working."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from simulation.brokers.clients import IdempotentProducer
from simulation.brokers.machine import Machine
from simulation.brokers.sync_queue import SyncQueue
from simulation.events import US_PER_S
from simulation.violations import Violation

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

NEVER_STUCK = "while the disks are slow, no partition pauses for longer than its syncs explain"
NOBODY_DROPPED = "while all disks are equally slow, every follower stays"

LANES = 64
SLACK_US = 5 * US_PER_S
SYNCS_FOR_A_PAUSE = 60
"""The syncs in a row that a record may wait for, after one node has failed and also while segments roll over."""


class SlowDisks:
    """Slows down disks by ``plan.slow_sync_us``, and watches one steady producer for each partition."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self._chance = world.random("slow disks")
        self._sync_us = world.plan.slow_sync_us
        self._acknowledged_us = dict.fromkeys(world.partitions, world.events.now_us)
        self.longest_us = 0
        self.limit_us = SLACK_US + SYNCS_FOR_A_PAUSE * self._sync_us

    @contextmanager
    def slowing(self, machines: Sequence[Machine]) -> Iterator[None]:
        world = self._world
        producers = [world.spawn(self._produce(where)) for where in world.partitions]
        self._await_records()
        for machine in machines:
            machine.note(f"takes up to {self._sync_us} µs for a sync")
            machine.disk.syncs = SyncQueue(int(self._sync_us * self._chance.uniform(0.8, 1)), LANES)
        yield
        for machine in machines:
            machine.disk.syncs = SyncQueue(world.plan.sync_us, world.plan.sync_lanes)
        self._acknowledged_us.clear()
        world.run_until(lambda: not all(each.done() for each in producers), NEVER_STUCK)

    async def _produce(self, where: tuple[str, int]) -> None:
        producer = IdempotentProducer(self._world, f"steady {where[0]}/{where[1]}", where)
        while self._acknowledged_us:
            if await producer.produce(1) and self._acknowledged_us:
                self._acknowledged_us[where] = self._world.events.now_us
            await asyncio.sleep(0.2)

    def _run_until(self, condition: Callable[[], object]) -> None:
        world = self._world
        until_us = world.events.now_us + 2 * self.limit_us
        while not condition():
            world.run_for(US_PER_S // 10)
            where, since_us = min(self._acknowledged_us.items(), key=lambda each: each[1])
            self.longest_us = max(self.longest_us, world.events.now_us - since_us)
            if self.longest_us > self.limit_us:
                took = f"{self.longest_us / US_PER_S:.1f} s, with syncs of {self._sync_us / US_PER_S} s"
                raise Violation(NEVER_STUCK, f"{where} has taken no record for {took}")
            if world.events.now_us > until_us:
                raise Violation(NEVER_STUCK, f"the cluster hasn't settled: {world.lacking()}")

    def _await_records(self, count: int = 2) -> None:
        """Run until each partition has acknowledged so many more records."""
        for _ in range(count):
            since_us = self._world.events.now_us
            self._run_until(lambda since_us=since_us: min(self._acknowledged_us.values()) > since_us)

    def _controller(self) -> Machine:
        def leading() -> list[Machine]:
            return [each for each in self._world.in_service if each.is_serving and each.node.log.core.may_serve]

        self._run_until(leading)
        return leading()[0]

    def nothing_fails(self) -> None:
        """Long enough for each segment to fill up, if the plan's segments are small."""
        self._await_records(8)

    def nobody_is_dropped(self) -> None:
        self.nothing_fails()
        for machine in self._world.in_service:
            if rests := machine.node.partitions.replication().rejoins.backing_off(machine.monotonic()):
                raise Violation(NOBODY_DROPPED, f"{machine} has given up on the nodes {rests}")

    def _goes_and_returns(self, machine: Machine) -> None:
        machine.kill()
        self._await_records()
        machine.start()
        self._run_until(lambda: machine.is_serving)
        self._await_records()

    def the_controller_is_killed(self) -> None:
        self._goes_and_returns(self._controller())

    def another_node_is_killed(self) -> None:
        controller = self._controller()
        self._goes_and_returns(self._chance.choice([each for each in self._world.in_service if each is not controller]))

    def the_controller_freezes(self) -> None:
        self._world.faults.freeze(self._controller(), 2 * US_PER_S)
        self._await_records(4)

    def the_controller_restarts(self) -> None:
        machine = self._controller()
        old = machine.node
        machine.stop(US_PER_S)
        self._run_until(lambda: machine.node is not old and machine.is_serving)
        self._await_records()

    def a_node_is_replaced(self) -> None:
        """The node that joins has a fast disk."""
        operator = self._world.operator
        operator.replace(self._chance.choice(self._world.in_service))
        self._run_until(lambda: operator.jobs[-1].done())
        self._await_records()


def slow_turmoil(world: BrokerWorld) -> None:
    """Usually all disks are slow, and sometimes all but one. Groups, transactions and share groups must get on too."""
    chance, disks = world.random("slow turmoil"), SlowDisks(world)
    are_all_slow = chance.random() < 0.7
    failures = (
        disks.the_controller_is_killed, disks.another_node_is_killed, disks.the_controller_freezes,
        disks.the_controller_restarts, disks.a_node_is_replaced,
    )  # fmt: skip
    world.start_clients()
    world.rack_readers.start()
    world.queue.start()
    with disks.slowing(world.machines if are_all_slow else chance.sample(world.machines, len(world.machines) - 1)):
        for story in (disks.nobody_is_dropped if are_all_slow else disks.nothing_fails, chance.choice(failures)):
            world.statistics.faults[f"slow disks: {story.__name__.replace('_', ' ')}"] += 1
            story()
        world.sick_disks.check_progress()
