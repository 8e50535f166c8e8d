"""Scenarios in which disks hang, fail, fill up, or go back to a snapshot."""

import errno

from simulation.brokers.disk import TOPICS
from simulation.brokers.full_disks import (
    delete_records_on_full_disks,
    expire_on_full_disks,
    expire_unequal_replicas,
    fill_all_disks,
)
from simulation.brokers.machine import Machine
from simulation.brokers.plan import COMPACTED, EXPIRING, ROTATING
from simulation.brokers.rollbacks import roll_back_a_disk
from simulation.brokers.scene import Scene, scenario
from simulation.brokers.sick_files import HANGS, SYNCS, Sickness
from simulation.brokers.wire import Client
from simulation.events import US_PER_MS, US_PER_S

from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest


@scenario(think_s=0.3)
def the_controllers_disk_hangs(scene: Scene) -> None:
    scene.start_clients()
    scene.wait(500)
    controller = scene.machine_of(scene.leader.node.proposer.controller_id)
    for machine in dict.fromkeys([controller, scene.leader]):
        scene.sick_disks.infect(machine, Sickness("syncs hang", SYNCS, HANGS))
    scene.sick_disks.check_progress()
    for machine in scene.machines:
        scene.sick_disks.cure_after(machine, 0)


@scenario(think_s=0.3)
def all_disks_hang_together(scene: Scene) -> None:
    scene.start_clients()
    scene.wait(500)
    scene.sick_disks.majority_hangs()


@scenario(nodes=3, assigned=(), segment_entries=6, think_s=0.3, patience_us=20 * US_PER_S)
def all_disks_fill_up_together(scene: Scene) -> None:
    scene.start_clients()
    scene.wait(500)
    fill_all_disks(scene)


FULL = {"nodes": 3, "assigned": (), "think_s": 0.3, "has_transactions": True, "patience_us": 20 * US_PER_S}


@scenario(**FULL)
def retention_frees_full_disks(scene: Scene) -> None:
    scene.start_clients()
    expire_on_full_disks(scene)


@scenario(**FULL | {"fsync": "interval"})
def retention_frees_full_disks_when_only_a_doubtful_replica_is_whole(scene: Scene) -> None:
    expire_unequal_replicas(scene, power_losses=2, has_leader_room=False)


@scenario(**FULL)
def retention_frees_full_disks_when_only_a_node_with_room_is_whole(scene: Scene) -> None:
    expire_unequal_replicas(scene, power_losses=0, has_leader_room=True)


@scenario(**FULL)
def deleting_records_frees_full_disks(scene: Scene) -> None:
    scene.start_clients()
    delete_records_on_full_disks(scene)


JOURNALED = {"nodes": 3, "assigned": (), "sync_us": 5_000, "journal_bytes": 1 << 16, "checkpoint_bytes": 1 << 20}


@scenario(**JOURNALED)
def no_disk_has_room_to_replay_its_journal(scene: Scene) -> None:
    """Other programs take the space of the unsynced logs after a power loss. No second restart may be needed."""
    scene.start_clients()
    scene.wait(500)
    for machine in scene.machines:
        scene.cut_power(machine)
        machine.disk.capacity_bytes = machine.disk.used_bytes()
        machine.start()
    scene.until(lambda: all(machine.is_serving for machine in scene.machines))
    scene.wait(500)
    for machine in scene.machines:
        machine.disk.capacity_bytes = None


@scenario(**JOURNALED, copies=1, topics=(ROTATING, EXPIRING, COMPACTED), think_s=0.01)
def no_disk_has_room_to_replay_its_only_replicas(scene: Scene) -> None:
    no_disk_has_room_to_replay_its_journal(scene)


ROLLBACK = {"nodes": 3, "assigned": (), "segment_entries": 3, "patience_us": 20 * US_PER_S}


@scenario(**ROLLBACK)
def a_rolled_back_disk_wins_the_same_term_again(scene: Scene) -> None:
    roll_back_a_disk(scene, elections=1)


@scenario(**ROLLBACK, snapshot_entries=3)
def a_rolled_back_disk_outvotes_a_higher_term_and_all_logs_are_compacted(scene: Scene) -> None:
    roll_back_a_disk(scene, elections=3)


@scenario(nodes=3, assigned=())
def a_topic_is_deleted_through_a_node_that_lags(scene: Scene) -> None:
    """Another node has confirmed the topic's creation, so no node may deny that the topic exists."""
    controller = scene.machine_of(scene.machines[0].node.proposer.controller_id)
    lagging = next(machine for machine in scene.machines if machine is not controller)
    scene.sick_disks.infect(lagging, Sickness("syncs hang", SYNCS, HANGS, "/metadata"))
    scene.sick_disks.cure_after(lagging, US_PER_S)
    admin, topic = Client(scene, "admin"), CreatableTopic(name="brief", num_partitions=1, replication_factor=1)
    scene.until(
        scene.spawn(admin.ask(controller.host, CreateTopicsRequest(topics=[topic], timeout_ms=5_000), 5, 5)).done
    )
    assert topic.name not in lagging.node.image.topics_by_name
    request = DeleteTopicsRequest(topic_names=[topic.name], timeout_ms=5_000)
    deleting = scene.spawn(admin.ask(lagging.host, request, 5, 5))
    scene.until(deleting.done)
    assert not deleting.result().responses[0].error_code, deleting.result()


def _sicken(scene: Scene, machine: Machine, calls: set[str], paths: str, duration_ms: int) -> None:
    sickness = Sickness(f"{' and '.join(sorted(calls))} fail", frozenset(calls), errno.EIO, paths)
    scene.sick_disks.infect(machine, sickness)
    scene.sick_disks.cure_after(machine, duration_ms * US_PER_MS)
    machine.start()
    scene.wait(duration_ms)
    assert sickness.struck, f"{machine} hasn't met its sick disk"


@scenario(topics=(EXPIRING,), segment_entries=2, patience_us=20 * US_PER_S)
def the_removal_of_an_expired_segment_fails(scene: Scene) -> None:
    scene.sealed_segment()
    scene.until(lambda: scene.checks.partition(scene.where).log_start_offset)
    _sicken(scene, scene.machine_of(scene.checks.partition(scene.where).open.leader), {"unlink"}, r"\.log$", 600)


@scenario(topics=(EXPIRING,), segment_entries=2, snapshot_entries=1, patience_us=20 * US_PER_S)
def a_returning_node_cannot_list_its_expired_segments(scene: Scene) -> None:
    scene.sealed_segment()
    scene.followers[0].kill()
    scene.until(lambda: scene.checks.partition(scene.where).log_start_offset)
    _sicken(scene, scene.followers[0], {"listdir"}, r"/topics/\w+-0$", 2_500)


@scenario(**JOURNALED, patience_us=20 * US_PER_S)
def a_disk_fails_while_its_journal_is_replayed(scene: Scene) -> None:
    """All three nodes are needed for three replicas, so this one must get its partitions back without a restart."""
    scene.start_clients()
    scene.wait(500)
    scene.cut_power(scene.leader)
    _sicken(scene, scene.leader, {"pwrite"}, r"/topics/.*\.log$", 500)


@scenario(**JOURNALED | {"checkpoint_bytes": 600}, think_s=0.02)
def the_journal_goes_back_in_a_power_loss_of_all_machines(scene: Scene) -> None:
    """The logs keep their sizes, and have zeros wherever only the journal had the records."""
    scene.start_clients()
    scene.wait(100)
    victim = scene.damage.victim = scene.leader
    older = {path: bytes(file.cached) for path, file in victim.disk.files(TOPICS)}
    scene.wait(700)
    for path, file in victim.disk.files(TOPICS):
        if path.endswith(".log"):
            file.stable += bytes(len(file.cached) - len(file.stable))
        elif "/journal" not in path:
            file.sync(file.cached)
    for machine in scene.machines:
        scene.cut_power(machine)
    scene.damage.put_back(victim, TOPICS, older, only=lambda path: "/journal" in path)
