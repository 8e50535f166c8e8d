"""Scenarios in which the holders of a sealed segment change, through compaction or a repair."""

from copy import copy

from simulation.brokers.machine import Machine
from simulation.brokers.plan import COMPACTED
from simulation.brokers.scene import LONG_US, Scene, scenario

from walrusmq.broker.metadata.commands import SetFeatureLevel, SetHolders


@scenario(topics=(COMPACTED,), segment_entries=4)
def a_segment_is_compacted(scene: Scene) -> None:
    scene.sealed_segment()
    scene.until(lambda: scene.checks.partition(scene.where).sealed[0].generation)


def _repair_in_vain(scene: Scene) -> tuple[SetHolders, Machine]:
    """A holder is down, and another node copies its segment. The holder is back before the command arrives."""
    scene.sealed_segment()
    scene.hold_proposals()
    absent = scene.machine_of(
        next(each for each in (3, 4, 5) if each != scene.checks.partition(scene.where).open.leader)
    )
    absent.kill()
    scene.until(lambda: scene.held(SetHolders))
    command = scene.held(SetHolders)
    scene.restart(absent)
    return command, scene.machine_of(min(command.holders))


@scenario(segment_entries=1)
def a_repair_arrives_after_another_change(scene: Scene) -> None:
    command, _ = _repair_in_vain(scene)
    other = copy(command)
    other.holders, other.confirmed_by = [3, 4, 5], []
    scene.deliver(other)
    scene.wait(1_500)
    scene.deliver(command)


@scenario(segment_entries=1)
def a_repair_arrives_after_a_restart(scene: Scene) -> None:
    command, copier = _repair_in_vain(scene)
    scene.restart(copier)
    scene.wait(1_500)
    scene.deliver(command)


@scenario(segment_entries=1)
def a_repair_arrives_after_an_inventory(scene: Scene) -> None:
    command, copier = _repair_in_vain(scene)
    copier.process.call_soon(copier.node.partitions.repair().check_all)
    scene.wait(1_500)
    scene.deliver(command)


@scenario(segment_entries=1, snapshot_entries=1)
def a_new_holder_restarts_with_an_old_image(scene: Scene) -> None:
    command, copier = _repair_in_vain(scene)
    returned = scene.checks.image.applied_index
    while copier.node.log.core.snapshot.last_index < returned:  # its next start must find all holders live
        scene.deliver(SetFeatureLevel(level=scene.checks.image.feature_level))
    copier.deaf_until_us = LONG_US
    scene.deliver(command)
    copier.kill()
    scene.wait(50)
    copier.start()
    scene.wait(2_500)
