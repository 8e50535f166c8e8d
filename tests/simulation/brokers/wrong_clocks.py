"""Wall clocks jump hours ahead or back, and are then corrected. A time that lies ahead must hold nothing up."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from simulation.brokers.plan import EXPIRING
from simulation.events import US_PER_MS, US_PER_S

if TYPE_CHECKING:
    from simulation.brokers.machine import Machine
    from simulation.brokers.world import BrokerWorld

GOES_ON = "after a wrong clock, writes, uploads and retention go on"

FRACTION = 0.15
"""The fraction of the seeds that begin with wrong clocks."""
HOUR_MS = 3_600_000
SETTINGS = {"log.message.timestamp.after.max.ms": 24 * HOUR_MS}
"""So that records from the future are accepted."""


def jump_in_some_seeds(world: BrokerWorld) -> None:
    chance = world.random("wrong clocks")
    if chance.random() >= FRACTION:
        return
    everybody = [*world.in_service, world.clients]
    wrong, by_ms = chance.sample(everybody, chance.randint(1, len(everybody))), chance.choice([8, 8, -8]) * HOUR_MS
    with_wrong_clocks(world, wrong, by_ms, lambda: world.run_for(chance.randint(300, 2_000) * US_PER_MS))
    all_goes_on(world)


def with_wrong_clocks(world: BrokerWorld, machines: Sequence[Machine], by_ms: int, work: Callable[[], object]) -> None:
    world.statistics.faults["clock ahead" if by_ms > 0 else "clock behind"] += 1
    for machine in machines:
        machine.set_clock_off(by_ms)
    work()
    for machine in machines:
        machine.set_clock_off(0)


def all_goes_on(world: BrokerWorld) -> None:
    """Everything that was written so far must expire, or reach the object store."""
    nodes, since_us = [machine.node for machine in world.in_service], world.events.now_us
    ends = {(each.topic, each.index): each.high_watermark for node in nodes for each in node.led}

    def lacking() -> object:
        kept = [
            at for at, end in ends.items() if at[0] == EXPIRING and world.checks.partition(at).log_start_offset < end
        ]
        past_s = (world.events.now_us - since_us) / US_PER_S
        return kept or [
            node.node_id for node in nodes if node.object_store and node.object_store.backlog.age_s > past_s
        ]

    world.run_for(US_PER_S)
    world.run_until(lacking, GOES_ON)
