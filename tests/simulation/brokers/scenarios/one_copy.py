"""Scenarios with a replication factor of 1, where no other copy can make up for a mistake."""

from __future__ import annotations

from simulation.brokers.clients import IdempotentProducer, Producer
from simulation.brokers.disk import TOPICS
from simulation.brokers.plan import EXPIRING, ROTATING
from simulation.brokers.scene import Scene, scenario
from simulation.brokers.transactions import FIRST_PROTOCOL, CommittedReader, TransactionalProducer

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC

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
