"""Scripts for the rare orders of events in which a guard of the replication matters.

Each has five nodes. Nodes 3 to 5 have the only partition, and node 3 leads it. Nodes 1 and 2 make a majority with any
one of them. The usual checks judge the run, and the usual calm follows it.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from dataclasses import replace
from typing import Any

from simulation.brokers.careless import healthy_turmoil
from simulation.brokers.clients import IdempotentProducer, Producer
from simulation.brokers.crowd import crowded_turmoil
from simulation.brokers.disk import TOPICS
from simulation.brokers.full_disks import fill_all_disks
from simulation.brokers.machine import Machine
from simulation.brokers.pauses import pause_together
from simulation.brokers.plan import COMPACTED, EXPIRING, ROTATING, Plan
from simulation.brokers.registry import TOPIC as SCHEMAS
from simulation.brokers.rollbacks import roll_back_a_disk
from simulation.brokers.sick_files import HANGS, SYNCS, Sickness
from simulation.brokers.transactions import FIRST_PROTOCOL, CommittedReader, TransactionalProducer
from simulation.brokers.world import BrokerWorld
from simulation.events import US_PER_MS, US_PER_S
from simulation.violations import Violation

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.commands import EndSession, RolloverSegment, SetFeatureLevel, SetHolders
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC

SCRIPT = "the scenario goes as planned"
PLAN = Plan(nodes=5, assigned=(3, 4, 5), rejoin_ms=100, repair_delay_ms=100, think_s=0.05, patience_us=8 * US_PER_S)
LONG_US = 60 * US_PER_S
"""For faults that last until the script ends."""

Script = Callable[["Scene"], None]
PLANS: dict[Script, Plan] = {}


def scenario(**plan: Any) -> Callable[[Script], Script]:
    def register(script: Script) -> Script:
        PLANS[script] = replace(PLAN, **plan)
        return script

    return register


class Scene(BrokerWorld):
    """A world whose turmoil is a script."""

    def __init__(self, script: Script, seed: int = 0, show: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, plan=PLANS[script], show=show)
        self._script = script
        self.where = self.partitions[0]
        self._producer = Producer(self, "producer", self.where)

    def turmoil(self) -> None:
        self.network.retransmit_us = 20 * US_PER_MS
        self.leader, *self.followers = self.machines[2:]
        self.run_until(lambda: len(self.machines[0].node.log.core.configuration.voters) < self.plan.nodes, SCRIPT)
        self.wait(100)
        self._script(self)
        self.faults.holding.clear()
        self.network.cut.clear()
        self.network.rejected.clear()
        for machine in self.machines:
            machine.deaf_until_us = 0
            machine.start()

    def wait(self, duration_ms: int) -> None:
        self.run_for(duration_ms * US_PER_MS)

    def until(self, condition: Callable[[], object]) -> None:
        self.run_until(lambda: not condition(), SCRIPT, US_PER_MS)

    def produce(self, count: int = 1) -> None:
        """Send records, and go on whether or not they are acknowledged."""
        self.spawn(self._producer.produce(count))
        self.wait(100)

    def keep_writing(self, producer: TransactionalProducer) -> None:
        """Run it until the calm."""
        self._writers.append(producer)
        self.spawn(producer.run())

    def sealed_segment(self) -> None:
        self.produce(2 * self.plan.segment_entries)
        self.until(lambda: self.checks.partition(self.where).sealed)
        self.wait(100)

    def cut(self, source: Machine, target: Machine) -> None:
        self.network.cut.append((source.host, target.host))

    def restart(self, machine: Machine) -> None:
        machine.kill()
        machine.start()
        self.until(lambda: machine.is_serving)

    def wipe(self, machine: Machine) -> None:
        machine.kill()
        self.faults.destroy(machine)
        self.restart(machine)

    def cut_power(self, machine: Machine, *, keeps: bool = False) -> None:
        """The machine keeps all of its unsynced records, or none."""
        machine.disk.persist(lambda _: True)
        for path, file in machine.disk.files(TOPICS):
            if keeps:
                file.sync(file.cached)
                self.checks.synced(machine, path, file.stable)
            file.cached = bytearray(file.stable)
        machine.lose_power()

    def hold_proposals(self) -> None:
        self.faults.holding += self.machines

    def held(self, kind: type, **fields: object) -> Any:
        """The first delayed proposal that has these fields, if there is one."""
        of_kind = (each for each in self.faults.held if isinstance(each, kind))
        return next((each for each in of_kind if all(getattr(each, name) == fields[name] for name in fields)), None)

    def deliver(self, command: object) -> None:
        if command is not None:
            self.faults.deliver(command)
            self.wait(50)

    def depose_leader(self) -> None:
        """The leader is declared dead, and runs on without learning of it."""
        node = self.leader.node
        self.leader.deaf_until_us = LONG_US
        renew, node.cluster.registration.renew = node.cluster.registration.renew, lambda: self.leader.is_deaf or renew()
        self.faults.misjudge(self.leader, LONG_US)
        self.deliver(EndSession(node_id=node.node_id, incarnation=node.me.incarnation))

    def closers(self) -> list[Machine]:
        """The followers, in the order in which they try to close the segment while both are witnesses."""
        turn = int.from_bytes(self.checks.image.topics_by_name[self.where[0]].id[:4]) % 2
        return self.followers[turn:] + self.followers[:turn]


# Open segments


@scenario()
def a_witness_lags_behind_the_fence(scene: Scene) -> None:
    """A wiped member asks it for its end. The last record reaches it afterwards, from the deposed leader."""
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
    """And the deposed leader sends them another record."""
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
    """A short copy is filled after its seal was proposed. Then the deposed leader's record reaches it, and the seal."""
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
    """It has run all the time, so it is a witness. But it lacks the last record."""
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
def the_last_copy_moves_between_two_answers(scene: Scene) -> None:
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
    """It notices nothing, and is the only member that is up."""
    scene.produce()
    older = {path: bytes(file.cached) for path, file in scene.leader.disk.files(TOPICS)}
    scene.produce()
    for machine in (scene.leader, *scene.followers):
        machine.kill()
    scene.damage.put_back(scene.leader, TOPICS, older)
    scene.restart(scene.leader)
    scene.until(lambda: len(scene.checks.image.live_nodes) == 3)
    scene.wait(500)


@scenario()
def a_node_restarts_with_its_copy_for_a_seal_that_is_late(scene: Scene) -> None:
    """It is no member of the segment, and has nothing that the cluster doesn't know."""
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


# Sealed segments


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
    copier.process.call_soon(copier.node.partitions.sealed.check_all)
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


# A single copy

SINGLE = {"nodes": 3, "copies": 1, "assigned": (3,), "topics": (ROTATING,)}


@scenario(**SINGLE, segment_entries=2)
def segments_travel(scene: Scene) -> None:
    for _ in range(6):
        scene.produce(12)


@scenario(**SINGLE, lease_ms=1_000)
def the_leader_is_cut_off(scene: Scene) -> None:
    scene.produce()
    for other in scene.machines[:2]:
        scene.cut(scene.leader, other)
    scene.until(lambda: not scene.checks.image.is_live(3))
    scene.produce()


@scenario(**SINGLE, segment_entries=1)
def a_producer_retries_after_a_rollover(scene: Scene) -> None:
    producer = IdempotentProducer(scene, "idempotent", scene.where)
    first = scene.spawn(producer.produce(1))
    scene.until(first.done)
    scene.cut(scene.leader, scene.clients)
    second = scene.spawn(producer.produce(1))
    scene.until(second.done)


@scenario(**SINGLE | {"topics": (ROTATING, EXPIRING)}, sync_us=5_000, journal_bytes=1 << 16, checkpoint_bytes=1 << 20)
def the_journal_rots_in_a_power_loss(scene: Scene) -> None:
    """Only the journal has synced the records, and its second frame is damaged."""
    other = Producer(scene, "other", scene.partitions[1])
    for count in (3, 3, 1, 1, 1):
        scene.spawn(other.produce(count))
        scene.produce(count)
    journal, records = f"{TOPICS}/journal-1", scene.checks.records
    scene.cut_power(scene.leader)
    for record in records.all:
        record.keeps_offset_spent = True
    records.lose(scene.leader, records.all)
    scene.damage.rot(scene.leader, journal, scene.leader.disk.content(journal).index(b"WQj1", 1) + 40)
    scene.restart(scene.leader)


@scenario(**SINGLE, segment_entries=2, has_transactions=True)
def nodes_die_as_a_commit_begins(scene: Scene) -> None:
    """First the partition's leader, then the coordinator. Each stays away until the transaction is overdue."""
    producer = TransactionalProducer(scene, "producer", FIRST_PROTOCOL)
    scene.keep_writing(producer)
    scene.spawn(CommittedReader(scene, "reader", scene.where).run())
    scene.until(lambda: scene.statistics.transactions >= 10)

    def victims() -> list[int]:
        coordinator = state_partition(scene.checks.image, TRANSACTIONS_TOPIC, producer.name)
        return [scene.checks.partition(scene.where).open.leader, coordinator.open.leader]

    for role in range(2):
        scene.until(lambda: producer.is_committing and len(set(victims())) == 2)
        victim = scene.machine_of(victims()[role])
        victim.kill()
        producer.must_abort = True  # the next transaction mustn't complete this one by chance
        scene.wait(2_300)
        scene.restart(victim)
        scene.until(lambda: not producer.must_abort)


# Sick disks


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


@scenario(nodes=3, assigned=(), crowd=150, sync_us=60_000, sync_lanes=64, patience_us=60 * US_PER_S)
def a_node_fails_in_a_crowd(scene: Scene) -> None:
    crowded_turmoil(scene)


# Faults that hit all machines at once


@scenario(nodes=3, assigned=(), segment_entries=3, think_s=0.2)
def all_machines_pause_together(scene: Scene) -> None:
    scene.start_clients()
    scene.wait(500)
    pause_together(scene, 3)


@scenario(nodes=3, assigned=(), segment_entries=6, think_s=0.3, patience_us=20 * US_PER_S)
def all_disks_fill_up_together(scene: Scene) -> None:
    scene.start_clients()
    scene.wait(500)
    fill_all_disks(scene)


ROLLBACK = {"nodes": 3, "assigned": (), "segment_entries": 3, "patience_us": 20 * US_PER_S}


@scenario(**ROLLBACK)
def a_rolled_back_disk_wins_the_same_term_again(scene: Scene) -> None:
    roll_back_a_disk(scene, elections=1)


@scenario(**ROLLBACK, snapshot_entries=3)
def a_rolled_back_disk_outvotes_a_higher_term_and_all_logs_are_compacted(scene: Scene) -> None:
    roll_back_a_disk(scene, elections=3)


# Rotations


@scenario(assigned=(), segment_entries=3, think_s=1.0, turmoil_us=2 * US_PER_S)
def careless_clients_meet_rotations(scene: Scene) -> None:
    healthy_turmoil(scene)


# The schema registry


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


@scenario(nodes=3, assigned=(), patience_us=40 * US_PER_S)
def nodes_of_an_idle_cluster_freeze(scene: Scene) -> None:
    """Each is declared dead as soon as in a busy cluster, and the others keep their leases."""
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
    """Whether it is the controller, and its last heartbeat has announced a long pause."""
    leadership = machine.node.log.core.leadership
    return leadership is not None and leadership.is_idle
