"""Scenarios in which an open segment loses its leader or its followers.

The *members* are the nodes that replicate the segment. A *closer* is a member that asks the others how much they have,
and proposes the seal. A *witness* is a member that must have every acknowledged record (see `failover_end`).
"""

from simulation.brokers.clients import IdempotentProducer, Producer
from simulation.brokers.crowd import crowded_turmoil
from simulation.brokers.disk import TOPICS
from simulation.brokers.plan import COMPACTED, ROTATING
from simulation.brokers.scene import LONG_US, SCRIPT, Scene, scenario
from simulation.events import US_PER_S
from simulation.violations import Violation

from walrusmq.broker.metadata.commands import RolloverSegment
from walrusmq.segments.restarts.progress import PROGRESS_FILE


@scenario()
def a_witness_lags_behind_the_fence(scene: Scene) -> None:
    """A wiped member asks the witness where its log ends. Afterwards, the deposed leader's last record arrives."""
    wiped, witness = scene.closers()
    scene.cut(scene.leader, witness)
    scene.produce()
    scene.leader.deaf_until_us = witness.deaf_until_us = LONG_US
    scene.hold_proposals()
    scene.wipe(wiped)
    scene.depose_leader()
    scene.wait(400)
    scene.network.cut.clear()
    scene.wait(700)
    scene.deliver(scene.held(RolloverSegment))


@scenario()
def the_followers_restart_before_the_seal_arrives(scene: Scene) -> None:
    """After their restart, the deposed leader sends the followers another record."""
    scene.hold_proposals()
    scene.depose_leader()
    scene.until(lambda: scene.held(RolloverSegment))
    for follower in scene.followers:
        follower.kill()
    for follower in scene.followers:
        scene.restart(follower)
    scene.wait(300)
    scene.produce()
    scene.deliver(scene.held(RolloverSegment))


@scenario()
def two_closers_choose_different_ends(scene: Scene) -> None:
    """One closer proposes a seal without the last record, and the other closer then copies that record to it.

    The same record also arrives from the deposed leader. Finally, the seal without the record is committed.
    """
    first, second = scene.closers()
    scene.cut(scene.leader, first)
    scene.cut(second, first)
    scene.produce()
    scene.hold_proposals()
    scene.depose_leader()
    scene.wait(200)
    scene.network.cut.remove((second.host, first.host))
    scene.until(lambda: scene.held(RolloverSegment, end_offset=0))
    scene.until(lambda: scene.held(RolloverSegment, end_offset=1))
    scene.network.cut.clear()
    scene.wait(1_400)
    scene.deliver(scene.held(RolloverSegment, end_offset=0))


@scenario()
def only_a_wiped_member_is_up(scene: Scene) -> None:
    scene.produce()
    for machine in (scene.leader, *scene.followers):
        machine.kill()
    scene.wipe(scene.followers[0])
    scene.until(lambda: len(scene.checks.image.live_nodes) == 3)
    scene.wait(500)


@scenario(fsync="interval")
def only_a_member_that_lost_power_is_up(scene: Scene) -> None:
    scene.produce()
    scene.leader.kill()
    scene.followers[1].kill()
    scene.cut_power(scene.followers[0])
    scene.restart(scene.followers[0])
    scene.until(lambda: len(scene.checks.image.live_nodes) == 3)
    scene.wait(500)


@scenario(fsync="interval")
def the_leader_reboots_before_it_is_missed(scene: Scene) -> None:
    scene.produce()
    scene.cut_power(scene.leader)
    scene.restart(scene.leader)
    scene.produce()


@scenario()
def only_a_follower_that_was_lost_is_up(scene: Scene) -> None:
    """The leader loses its link to a follower. That follower never restarts, so it is a witness, but lacks a record."""
    scene.produce()
    scene.hold_proposals()
    scene.network.rejected.append((scene.leader.host, scene.followers[0].host))
    scene.network.reset((scene.leader.host, scene.followers[0].host))
    scene.produce()
    scene.wait(300)
    scene.leader.kill()
    scene.followers[1].kill()
    scene.faults.holding.clear()
    scene.until(lambda: scene.checks.partition(scene.where).sealed)


@scenario(fsync="interval")
def the_leader_and_a_follower_die(scene: Scene) -> None:
    scene.produce()
    scene.leader.kill()
    scene.followers[0].kill()
    scene.until(lambda: scene.checks.partition(scene.where).sealed)


@scenario()
def a_holder_is_wiped_before_the_seal_arrives(scene: Scene) -> None:
    scene.produce()
    scene.hold_proposals()
    scene.leader.kill()
    scene.until(lambda: scene.held(RolloverSegment))
    scene.followers[0].process.freeze(US_PER_S)
    scene.wipe(scene.followers[1])
    scene.deliver(scene.held(RolloverSegment))


@scenario(fsync="interval")
def all_members_lose_power(scene: Scene) -> None:
    scene.produce()
    for machine in (scene.leader, *scene.followers):
        scene.cut_power(machine, keeps=machine is scene.leader)


@scenario(fsync="interval")
def the_last_replica_moves_between_two_answers(scene: Scene) -> None:
    """No member is a witness. The only one with the record copies it to one that has answered, and is then wiped."""
    closer, filled, last = scene.leader, *scene.followers
    scene.produce()
    scene.hold_proposals()
    for machine in (closer, filled, last):
        scene.cut_power(machine, keeps=machine is last)
    scene.network.rejected += [(closer.host, last.host), (filled.host, closer.host)]
    for machine in (closer, filled, last):
        scene.restart(machine)
    scene.until(lambda: scene.held(RolloverSegment, end_offset=1))
    scene.wait(2_200)
    last.kill()
    scene.network.rejected.remove((closer.host, last.host))
    scene.wipe(last)
    scene.wait(2_500)
    scene.deliver(scene.held(RolloverSegment, end_offset=0))


@scenario()
def a_member_comes_back_with_an_older_log(scene: Scene) -> None:
    """The member can't detect that its files were rolled back, and no other member is up."""
    scene.produce()
    older = {path: bytes(file.cached) for path, file in scene.leader.disk.files(TOPICS)}
    scene.produce()
    for machine in (scene.leader, *scene.followers):
        machine.kill()
    scene.damage.put_back(scene.leader, TOPICS, older)
    scene.restart(scene.leader)
    scene.until(lambda: len(scene.checks.image.live_nodes) == 3)
    scene.wait(500)


@scenario(copies=2, assigned=(3, 4), topics=(ROTATING, COMPACTED))
def a_crash_damages_one_log_and_shortens_another(scene: Scene) -> None:
    """Only the damage can be detected. With two replicas, one trusted member's answer is enough."""
    victim, other = scene.leader, scene.followers[0]
    second = Producer(scene, "second", scene.partitions[1])
    for _ in range(2):
        older = {path: bytes(file.cached) for path, file in victim.disk.files(TOPICS)}
        scene.until(scene.spawn(second.produce(1)).done)
        scene.produce()
    victim.kill()
    other.kill()
    scene.damage.put_back(victim, TOPICS, older, lambda path: not path.endswith(PROGRESS_FILE))  # so it goes unnoticed
    scene.damage.remove(victim, scene.open_log(scene.where))
    scene.restart(victim)
    scene.until(lambda: not scene.checks.image.is_live(other.node_id))
    scene.wait(3000)


@scenario(topics=(ROTATING, COMPACTED))
def a_log_is_shortened_after_a_clean_stop(scene: Scene) -> None:
    """One member stays away. The other partition goes on, and the damaged one waits."""
    second = Producer(scene, "second", scene.partitions[1])
    scene.until(scene.spawn(second.produce(1)).done)
    scene.produce(2)
    members = scene.leader, *scene.followers
    for machine in scene.machines[:2]:  # without a quorum, the members seal nothing as they stop
        machine.kill()
    for machine in members:
        machine.stop(LONG_US)
    scene.until(lambda: all(machine.node is None for machine in members))
    ids = [scene.checks.partition(where).open.id for where in scene.partitions]
    for machine in members[:2]:
        scene.damage.cut_last_batch(machine, scene.open_log(scene.where))
    for machine in scene.machines[:4]:
        machine.start()
    scene.until(lambda: scene.checks.partition(scene.partitions[1]).open.id > ids[1])
    scene.wait(3000)


@scenario(topics=(COMPACTED,), segment_entries=3)
def the_closer_has_lost_its_producer_state(scene: Scene) -> None:
    """Its files go back to before a rollover. It recovers its replica twice while the other members are down."""
    producer, closer = IdempotentProducer(scene, "idempotent", scene.where), scene.leader
    scene.until(scene.spawn(producer.produce(1)).done)
    older = {path: bytes(file.cached) for path, file in closer.disk.files(TOPICS)}
    scene.until(scene.spawn(producer.produce(2)).done)
    scene.until(lambda: scene.checks.partition(scene.where).sealed)
    scene.produce()
    for machine in (closer, *scene.followers):
        machine.kill()
    scene.damage.put_back(closer, TOPICS, older, lambda path: not path.endswith(PROGRESS_FILE))  # so it goes unnoticed
    for _ in range(2):
        scene.restart(closer)
        scene.wait(1_500)
    scene.faults.holding += scene.followers
    for follower in scene.followers:
        scene.restart(follower)
    scene.until(scene.spawn(producer.produce(1)).done)


@scenario()
def a_node_restarts_with_its_replica_for_a_seal_that_is_late(scene: Scene) -> None:
    """The node isn't a member, and has only copied the log for the seal. So it must not set that log aside."""
    scene.produce()
    scene.hold_proposals()
    for follower in scene.followers:
        follower.kill()
    scene.produce()
    scene.until(lambda: scene.held(RolloverSegment))
    copier = scene.machine_of(min(scene.held(RolloverSegment).members))
    scene.restart(copier)
    if kept := copier.node.store.names_set_aside():
        raise Violation(SCRIPT, f"{copier} has set aside {kept}")


@scenario(nodes=3, assigned=(), crowd=150, sync_us=60_000, sync_lanes=64, patience_us=60 * US_PER_S)
def a_node_fails_in_a_crowd(scene: Scene) -> None:
    crowded_turmoil(scene)
