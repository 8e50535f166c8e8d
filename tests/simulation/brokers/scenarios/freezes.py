"""Scenarios in which processes get no CPU for a while."""

from simulation.brokers.machine import Machine
from simulation.brokers.pauses import pause_together
from simulation.brokers.scene import SCRIPT, Scene, scenario
from simulation.events import US_PER_S
from simulation.violations import Violation


@scenario(nodes=3, assigned=(), segment_entries=3, think_s=0.2)
def all_machines_pause_together(scene: Scene) -> None:
    scene.start_clients()
    scene.wait(500)
    pause_together(scene, 3)


@scenario(nodes=3, assigned=(), patience_us=40 * US_PER_S)
def nodes_of_an_idle_cluster_freeze(scene: Scene) -> None:
    """A frozen node is declared dead as quickly as in a busy cluster, and the other nodes keep their leases."""
    chance = scene.random("idle freezes")
    for hits_controller in (False, True):
        scene.until(lambda: any(_rests(machine) for machine in scene.machines))
        scene.wait(chance.randrange(1_000, 2_000))
        frozen = next(machine for machine in scene.machines if _rests(machine) == hits_controller)
        others = [machine for machine in scene.machines if machine is not frozen]
        settings, config = frozen.node.settings, frozen.node.log.core.config
        limit_s = (settings.lease_ms + settings.lease_margin_ms) / 1000 + 2 * config.heartbeat_s
        limit_s += config.election_max_s if hits_controller else 0
        scene.faults.freeze(frozen, 6 * US_PER_S)
        for _ in range(int(limit_s * 100)):
            scene.wait(10)
            if not all(each.node.cluster.registration.session.is_valid(each.monotonic()) for each in others):
                raise Violation(SCRIPT, f"another node has lost its lease while {frozen} is frozen")
        if any(each.node.image.is_live(frozen.node_id) for each in others):
            raise Violation(SCRIPT, f"{frozen} is still live after {limit_s} s")
        scene.wait(3_000)


def _rests(machine: Machine) -> bool:
    """Whether the machine runs the controller, and its last heartbeat has announced a long pause."""
    leadership = machine.node.log.core.leadership
    return leadership is not None and leadership.is_idle
