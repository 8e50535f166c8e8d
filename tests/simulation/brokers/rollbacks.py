"""In an outage, a whole disk goes back to a snapshot, and its node forms a majority with one that had been away.

Nothing can keep those two from forgetting records. But the intact node must keep them, and then join the others.
"""

from copy import deepcopy
from typing import TYPE_CHECKING

from simulation.brokers.clients import Producer
from simulation.brokers.disk import TOPICS
from simulation.brokers.machine import Machine
from simulation.brokers.records import Sent
from simulation.events import US_PER_S
from simulation.violations import Violation

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

NOTICED = "a node that a rolled-back disk has outvoted keeps its records, says so, and rejoins"
REPLICAS_RETURN = "all segments get their replicas"

FRACTION = 0.2
"""The share that begins with a rollback, of the seeds with three nodes, three synced replicas and no object store."""


def roll_back_in_some_seeds(world: BrokerWorld) -> None:
    plan = world.plan
    is_fit = (plan.nodes, plan.copies, plan.fsync, plan.local_retention_bytes) == (3, 3, "batch", None)
    if is_fit and world.random("has a rollback").random() < FRACTION:
        roll_back_a_disk(world, elections=world.random("elections").choice([0, 1, 1, 3]))


def roll_back_a_disk(world: BrokerWorld, elections: int) -> None:
    """Roll a disk back, and check how the intact node reacts. No client may be running.

    The disk forgets this many ``elections``. With exactly one, both histories usually reach the same Raft term.
    """
    chance, checks = world.random("rollback"), world.checks
    _write(world, "first")
    world.run_for(US_PER_S // 2)
    shuffled = chance.sample(world.machines, 3)
    away = next(machine for machine in shuffled if machine.node.log.core.leadership is None)
    rolled_back, intact = (machine for machine in shuffled if machine is not away)
    away.kill()
    snapshot, rewind_checks = deepcopy((rolled_back.disk.root, rolled_back.disk.unsynced)), checks.bookmark()
    for _ in range(elections):
        controller = world.machine_of(intact.node.log.leader)
        controller.kill()
        _start(world, controller)
    forgotten = _write(world, "forgotten")
    cuts = [way for other in (away, rolled_back) for way in ((intact.host, other.host), (other.host, intact.host))]
    if keeps_running := chance.random() < 0.3:
        world.run_for(US_PER_S // 2)
        world.network.cut += cuts
    else:
        intact.lose_power()
    rolled_back.lose_power()
    world.run_for(4 * US_PER_S if keeps_running else 0)  # until its lease has expired
    rolled_back.note("goes back to its snapshot")
    rolled_back.disk.root, rolled_back.disk.unsynced = snapshot
    rolled_back.disk.lose_power()
    rewind_checks(intact)
    _start(world, rolled_back, away)
    _write(world, "after the outage")
    world.network.cut.clear()
    intact.start()
    try:
        world.run_until(world.lacking, REPLICAS_RETURN)
    except Violation as violation:  # a node that hasn't noticed may break nearly any promise first
        raise Violation(NOTICED, f"after {intact} has returned, {violation}") from violation
    _check_kept(world, intact, forgotten)
    world.statistics.faults["roll back a disk"] += 1


def _start(world: BrokerWorld, *machines: Machine) -> None:
    for machine in machines:
        machine.start()
    world.run_until(lambda: [machine for machine in machines if not machine.is_serving], NOTICED)


def _write(world: BrokerWorld, name: str) -> list[Sent]:
    """Have some records acknowledged in the first partition, which neither expires nor is compacted."""

    async def write() -> None:
        producer = Producer(world, name, world.partitions[0])
        for _ in range(4):
            while not await producer.produce(2):
                pass

    count = len(world.checks.records.all)
    writing = world.spawn(write())
    world.run_until(lambda: not writing.done(), NOTICED, 1_000)
    return [record for record in world.checks.records.all[count:] if record.offset is not None]


def _check_kept(world: BrokerWorld, intact: Machine, forgotten: list[Sent]) -> None:
    """Check that the intact node still has each forgotten record, in a log or set aside, and says how to export it."""
    kept = {each for _, file in intact.disk.files(TOPICS) for each in world.checks.records.found_in(file.stable)}
    if missing := [record for record in forgotten if record not in kept]:
        raise Violation(NOTICED, f"{intact} no longer has {missing}")
    if not any("--export" in line for line in intact.node.monitoring.readiness.warnings()):
        raise Violation(NOTICED, f"{intact} doesn't say how to get {forgotten} back")
