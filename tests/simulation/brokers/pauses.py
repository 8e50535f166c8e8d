"""All machines pause together, as when a laptop sleeps. Nothing has failed, so no node may be declared dead."""

from typing import TYPE_CHECKING

from simulation.events import US_PER_MS, US_PER_S
from simulation.violations import Violation

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import DropFollowers, EndSession, RegisterNode, RolloverSegment
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

NO_SILENCE = "after all nodes have paused together, none is given up"

FRACTION = 0.15
"""The fraction of the seeds that begin with pauses."""
PAUSES_MS = (1_500, 5_000, 5_000, 20_000)
MAX_STAGGER_US = 30_000
"""The machines stop and go on within this time of each other."""
VERDICTS = (RolloverReason.LEADER_LOST, RolloverReason.REPLICA_LOST)


def pause_in_some_seeds(world: BrokerWorld) -> None:
    if world.random("has pauses").random() < FRACTION:
        pause_together(world, 2)


def pause_together(world: BrokerWorld, count: int) -> None:
    """Pause all machines ``count`` times. The cluster must be healthy, so that only a pause can explain a failover."""
    chance, image, verdicts = world.random("pauses"), world.machines[0].node.image, []

    def collect(change: MetadataChange) -> None:
        command = change.command
        is_lost = isinstance(command, RolloverSegment) and command.reason in VERDICTS
        if is_lost or isinstance(command, DropFollowers | EndSession | RegisterNode):
            verdicts.append(command)

    term = world.machines[0].node.log.term
    image.subscribe(collect)
    for _ in range(count):
        duration_us = chance.choice(PAUSES_MS) * US_PER_MS
        for machine in [*chance.sample(world.in_service, len(world.in_service)), world.clients]:
            world.faults.freeze(machine, duration_us)
            world.run_for(chance.randrange(MAX_STAGGER_US // len(world.in_service)))
        world.run_for(duration_us + US_PER_S + chance.randrange(US_PER_S // 2))
        world.statistics.faults["pause all"] += 1
    image.unsubscribe(collect)
    if verdicts:
        raise Violation(NO_SILENCE, f"the cluster has decided {verdicts[0]}")
    if world.machines[0].node.log.term != term:
        raise Violation(NO_SILENCE, f"the controller of term {term} was replaced")
