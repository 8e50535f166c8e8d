"""Scenarios in which the schema registry's leader fails."""

from simulation.brokers.machine import Machine
from simulation.brokers.registry import TOPIC as SCHEMAS
from simulation.brokers.scene import Scene, scenario
from simulation.events import US_PER_MS, US_PER_S


def _registrys_leader(scene: Scene) -> Machine:
    return scene.machine_of(scene.checks.partition((SCHEMAS, 0)).open.leader)


def _one_more_schema(scene: Scene) -> None:
    count = len(scene.registry.kept)
    scene.until(lambda: len(scene.registry.kept) > count)


@scenario(nodes=3, assigned=(), lease_ms=1_500, think_s=0.3, patience_us=40 * US_PER_S, has_registry=True)
def schemas_are_registered_during_failovers(scene: Scene) -> None:
    """Each fault hits the leader while it has a write under way. Then come the usual random faults."""
    faults, chance = scene.faults, scene.random("registry faults")
    scene.registry.start()
    for fault in chance.sample([faults.kill, faults.cut_power, faults.freeze, faults.isolate, faults.stop], 3):
        _one_more_schema(scene)
        scene.spawn(scene.registry.register(scene.registry.client(fault.__name__), _registrys_leader(scene).host))
        scene.run_for(chance.randrange(10 * US_PER_MS))
        fault(_registrys_leader(scene), 3 * US_PER_S)
        scene.wait(3_000)
        scene.until(lambda: all(machine.is_serving for machine in scene.machines))
    faults.begin()
    scene.wait(3_000)
    scene.is_ending = True
    scene.run_for(max(0, faults.ends_us - scene.events.now_us))


@scenario(nodes=3, assigned=(), patience_us=40 * US_PER_S, has_registry=True)
def the_highest_id_is_deleted_and_compacted_away(scene: Scene) -> None:
    deleting = scene.spawn(scene.registry.register_and_delete(scene.registry.client("deleting")))
    scene.until(deleting.done)
    scene.restart(_registrys_leader(scene))
    scene.until(lambda: any(each.generation for each in scene.checks.partition((SCHEMAS, 0)).sealed))
    scene.restart(_registrys_leader(scene))


@scenario(nodes=3, assigned=(), lease_ms=1_500, patience_us=40 * US_PER_S, has_registry=True)
def a_request_follows_the_lead_away_from_a_frozen_registry(scene: Scene) -> None:
    scene.until(scene.spawn(scene.registry.register(scene.registry.client("first"))).done)
    scene.wait(300)  # only the second schema is at stake, even if the first was answered too early
    leader = _registrys_leader(scene)
    other = next(each for each in scene.machines if each is not leader)
    scene.faults.freeze(leader, 12 * US_PER_S)
    patient = scene.registry.client("patient")
    patient.timeout_s = 30
    asking = scene.spawn(patient.request("GET", "/subjects", host=other.host))
    scene.until(lambda: _registrys_leader(scene) is not leader)
    scene.wait(3_000)
    assert asking.done(), "the request still waits for the frozen node"


@scenario(nodes=3, assigned=(), patience_us=40 * US_PER_S, has_registry=True)
def the_registrys_leader_is_cut_off_and_loses_power(scene: Scene) -> None:
    scene.until(scene.spawn(scene.registry.register(scene.registry.client("first"))).done)
    scene.wait(300)  # only the second schema is at stake, even if the first was answered too early
    leader = _registrys_leader(scene)
    for other in scene.machines:
        scene.cut(leader, other)
    second = scene.spawn(scene.registry.register(scene.registry.client("second"), leader.host))
    scene.wait(200)
    scene.cut_power(leader)
    scene.until(lambda: _registrys_leader(scene) is not leader)
    scene.network.cut.clear()
    leader.start()
    scene.until(second.done)
