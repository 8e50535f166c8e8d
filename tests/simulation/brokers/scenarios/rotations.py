"""Scenarios without faults, in which leadership moves from node to node."""

from simulation.brokers.careless import healthy_turmoil
from simulation.brokers.questions import Questions
from simulation.brokers.scene import Scene, scenario
from simulation.events import US_PER_S


@scenario(assigned=(), segment_entries=3, think_s=1.0, turmoil_us=2 * US_PER_S)
def careless_clients_meet_rotations(scene: Scene) -> None:
    healthy_turmoil(scene)


@scenario(nodes=3, assigned=(3, 1, 2), patience_us=20 * US_PER_S)
def admin_clients_meet_moves(scene: Scene) -> None:
    scene.produce(2)
    asking = scene.spawn(Questions(scene).run())
    scene.until(asking.done)
    asking.result()
