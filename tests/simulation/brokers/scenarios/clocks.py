"""Scenarios in which wall clocks are wrong for a moment."""

from simulation.brokers.plan import EXPIRING
from simulation.brokers.scene import Scene, scenario
from simulation.brokers.wrong_clocks import GOES_ON, HOUR_MS, all_goes_on, with_wrong_clocks
from simulation.events import US_PER_S

QUIET = {"nodes": 3, "assigned": (3, 1, 2), "topics": (EXPIRING,), "patience_us": 20 * US_PER_S}


@scenario(**QUIET)
def a_record_comes_from_the_future(scene: Scene) -> None:
    with_wrong_clocks(scene, [scene.clients], 8 * HOUR_MS, scene.produce)
    all_goes_on(scene)


@scenario(**QUIET, local_retention_bytes=0)
def all_clocks_are_ahead_for_a_moment(scene: Scene) -> None:
    """Nothing tells the segment's age, until the partition gets another record."""
    with_wrong_clocks(scene, [*scene.machines, scene.clients], 8 * HOUR_MS, scene.produce)
    retentions = [each.node.partitions.retention for each in scene.machines]
    scene.run_until(lambda: not any(each.problems() for each in retentions), GOES_ON)
    scene.produce()
    all_goes_on(scene)
    scene.run_until(lambda: any(each.problems() for each in retentions), GOES_ON)
