"""Scenarios with a replication factor of 1, where no other replica can make up for a mistake."""

import errno
import re

from simulation.brokers.checks import log_path
from simulation.brokers.clients import IdempotentProducer, Producer
from simulation.brokers.disk import DATA, TOPICS
from simulation.brokers.plan import COMPACTED, EXPIRING, ROTATING
from simulation.brokers.scene import Scene, scenario
from simulation.brokers.sick_files import READS, Sickness
from simulation.brokers.transactions import FIRST_PROTOCOL, CommittedReader, TransactionalProducer
from simulation.events import US_PER_S

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.commands import AssignPartition
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.segments.log.expected_files import EXPECTED_FILE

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
    """Kill the partition's leader, then the coordinator. Each stays away until the transaction is overdue."""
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


def _lose_open_log(scene: Scene) -> None:
    opened, records = scene.checks.partition(scene.where).open, scene.checks.records
    machine = scene.machine_of(opened.leader)
    path = log_path(scene.checks.image.topics_by_name[scene.where[0]], 0, opened)
    machine.kill()
    lost = list(records.found_in(machine.disk.content(path)))
    assert lost, "the open log has a record"
    for record in lost:
        record.keeps_offset_spent = True
    records.lose(machine, lost)
    scene.damage.remove(machine, path)


@scenario(**SINGLE | {"topics": (COMPACTED,)}, segment_entries=3, checkpoint_bytes=1 << 20)
def a_log_vanishes_whose_producer_state_was_never_written(scene: Scene) -> None:
    scene.leader.disk.fails_sync = lambda path: ".producers" in path
    scene.produce(3)
    scene.until(lambda: scene.checks.partition(scene.where).sealed)
    scene.produce()
    _lose_open_log(scene)


@scenario(**SINGLE, segment_entries=3)
def a_log_vanishes_after_a_restart_has_dropped_it_from_the_expected_files(scene: Scene) -> None:
    """The partition has rotated to this node without any producer state."""
    scene.produce(3)
    scene.until(lambda: scene.checks.partition(scene.where).sealed)
    scene.produce()
    machine = scene.machine_of(scene.checks.partition(scene.where).open.leader)
    machine.kill()
    machine.disk.wipe(f"{DATA}/{EXPECTED_FILE}")
    scene.restart(machine)
    _lose_open_log(scene)


@scenario(**SINGLE | {"topics": (ROTATING, COMPACTED)}, patience_us=20 * US_PER_S)
def an_open_log_cannot_be_read_after_a_crash(scene: Scene) -> None:
    """The node starts, serves its other partition, and opens this one by itself once the disk reads again."""
    scene.produce()
    path = log_path(scene.checks.image.topics_by_name[ROTATING], 0, scene.checks.partition(scene.where).open)
    scene.sick_disks.infect(scene.leader, Sickness("a bad sector", READS, errno.EIO, f"{re.escape(path)}$"))
    scene.restart(scene.leader)
    writing = scene.spawn(IdempotentProducer(scene, "idempotent", (COMPACTED, 0)).produce(1))
    scene.until(writing.done)
    assert scene.checks.known((COMPACTED, 0)).end == 1
    assert any(path.rpartition("/")[0] in line for line in scene.leader.node.monitoring.readiness.warnings())
    scene.sick_disks.cure_after(scene.leader, 0)


@scenario(**SINGLE, fsync="interval", patience_us=20 * US_PER_S)
def a_segments_first_sync_fails_and_its_log_cannot_be_truncated(scene: Scene) -> None:
    """The partition moves, so its empty segment leaves the metadata, and nothing will ever expire the file."""
    calls = frozenset({"fdatasync", "ftruncate"})
    scene.sick_disks.infect(scene.leader, Sickness("syncs and cuts fail", calls, errno.EIO, r"/topics/.*\.log$"))
    scene.produce()
    topic_id = scene.checks.image.topics_by_name[ROTATING].id
    scene.deliver(AssignPartition(topic_id=topic_id, copies=1, assigned=[1], is_reassignment=True))
    scene.until(lambda: scene.checks.partition(scene.where).open.id > 1)
    scene.sick_disks.cure_after(scene.leader, 0)
    assert not scene.checks.partition(scene.where).sealed
