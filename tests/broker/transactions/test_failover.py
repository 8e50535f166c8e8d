"""Transactions whose partition of ``__transaction_state`` changes its leader."""

from pathlib import Path

import pytest
from support.nodes.embedded import Wire
from support.nodes.embedded_clusters import known_to_all
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.waiting import until
from support.wire.group_members import committed, loaded, make_coordinator
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.node import Node
from walrusmq.broker.replication.member_changes import wanted_change

pytestmark = pytest.mark.slow

SETTINGS = {"offsets_topic_num_partitions": 3, "transaction_state_log_num_partitions": 3}


def coordinator_of(nodes: Nodes, topic: str, key: str) -> Node | None:
    return nodes.get(state_partition(nodes[1].image, topic, key).open.leader)


async def test_open_decided_and_abandoned_transactions_end_after_their_coordinator_is_killed(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, **SETTINGS) as nodes, await Wire.to(nodes[1]) as to_leader:
        await nodes.create(1, 2, 3)
        await make_coordinator(to_leader)
        await nodes[1].services.transactions().leader_for("")
        await known_to_all(list(nodes.values()), TRANSACTIONS_TOPIC)
        names = [f"x{number}" for number in range(20)]
        names = [each for each in names if coordinator_of(nodes, TRANSACTIONS_TOPIC, each) is nodes[3]]
        group = next(each for each in "abcdef" if coordinator_of(nodes, OFFSETS_TOPIC, each) is nodes[3])
        async with await Wire.to(nodes[3]) as wire:
            patient = await TransactionalProducer.started(wire, names[0])
            decided = await TransactionalProducer.started(wire, names[1])
            abandoned = await TransactionalProducer.started(wire, names[2], timeout_ms=2000)
            for producer in (patient, decided, abandoned):
                assert await producer.write("t", b"a", wire=to_leader) == 0
            assert await patient.commit_offset(group, 5) == 0
            nodes[3].services.transactions().shards._send = lambda *_: None
            assert await decided.commit() == 0
        await nodes.kill(3, loses_power=True)

        def open_ones() -> set[int]:
            return set(nodes[1].led.get("t", 0).log.transactions.open)

        await until(lambda: open_ones() == {patient.producer_id}, 30)  # no client has asked the new coordinator
        async with await Wire.to(coordinator_of(nodes, TRANSACTIONS_TOPIC, patient.name)) as wire:
            patient.wire = decided.wire = abandoned.wire = wire
            assert await patient.commit() == 0
            coordinator = coordinator_of(nodes, TRANSACTIONS_TOPIC, patient.name).services.transactions()
            await until(lambda: not any(coordinator.describe(name).is_open for name in names[:3]))
            states = [(await each.described()).transaction_state for each in (patient, decided, abandoned)]
        assert (states, open_ones()) == (["CompleteCommit", "CompleteCommit", "CompleteAbort"], set())
        await loaded(successor := coordinator_of(nodes, OFFSETS_TOPIC, group))
        async with await Wire.to(successor) as wire:
            assert await committed(wire, group) == (5, "")


async def test_all_replicas_sync_an_epoch_before_it_is_given_out_also_with_fsync_interval(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, fsync="interval", **SETTINGS) as nodes:
        await nodes[1].services.transactions().leader_for("x")
        await known_to_all(list(nodes.values()), TRANSACTIONS_TOPIC)
        partition = state_partition(nodes[1].image, TRANSACTIONS_TOPIC, "x")
        assert (len(partition.open.members), partition.open.is_synced) == (3, True)
        coordinator = nodes[partition.open.leader]
        async with await Wire.to(coordinator) as wire:
            await TransactionalProducer.started(wire, "x")
        state_log = coordinator.services.transactions().shards.log
        led = state_log.open(state_log.index_of("x"))
        assert led.log.synced_offset == led.log_end_offset > 0
        assert wanted_change(coordinator.image, partition, led.config, frozenset()) is None
