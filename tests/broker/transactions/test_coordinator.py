"""The transaction coordinator of one node, over the wire, in both protocols."""

import asyncio
import copy
import errno
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.timing.clocks import StoppedClock
from support.waiting import PATIENCE_S, until
from support.wire.group_members import commit, committed, loaded, make_coordinator, stable_member
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.node import Node
from walrusmq.broker.transactions import shard, tickets
from walrusmq.broker.transactions import transaction as rules
from walrusmq.broker.transactions.coordinator import MAX_ID_LENGTH, Client
from walrusmq.broker.transactions.transaction import State
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    ErrorCode,
    InvalidProducerEpoch,
    InvalidProducerIdMapping,
    InvalidRequest,
    InvalidTxnState,
    PolicyViolation,
    ProducerFenced,
    TransactionalIdNotFound,
)
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.list_transactions import ListTransactionsRequest
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from walrusmq.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from walrusmq.protocol.records.batch import Producer, decode_batches
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.protocol.records.markers import COMMIT

started = TransactionalProducer.started
both_protocols = pytest.mark.parametrize("protocol", [1, 2])
STABLE_FETCH = OffsetFetchRequest(
    groups=[OffsetFetchRequestGroup(group_id="g", topics=[OffsetFetchRequestTopics(name="t", partition_indexes=[0])])],
    require_stable=True,
)


@pytest.fixture(autouse=True)
def _patient_coordinator(monkeypatch: pytest.MonkeyPatch) -> None:
    """These producers don't retry, so a slow disk must not end a request's wait for the change before it."""
    monkeypatch.setattr(shard, "CONCURRENT_WAIT_MS", PATIENCE_S * 1000)
    monkeypatch.setattr(tickets, "ANSWER_WITHIN_S", PATIENCE_S)


@asynccontextmanager
async def node_with_topic(folder: Path, **given: Any) -> AsyncIterator[tuple[Node, Wire]]:
    given = {"transaction_state_log_num_partitions": 1, "offsets_topic_num_partitions": 1, **given}
    async with running_node(folder, **given) as node, await Wire.to(node) as wire:
        if "t" not in node.image.topics_by_name:
            await create_topic(wire, "t", 2)
            await make_coordinator(wire)
        await loaded(node)
        yield node, wire


async def settled(node: Node, name: str = "x") -> None:
    """Wait for the markers. EndTxn normally does, but not on a busy machine."""
    coordinator = node.services.transactions()
    await until(lambda: not coordinator.is_loading and not coordinator.describe(name).is_open)


async def log_of(wire: Wire, index: int = 0) -> list[bytes | str]:
    """The values and markers in a partition."""
    response = await wire.ask(fetch("t", 0, partition=index), 12)
    return [
        ("commit" if record.key[-1] == COMMIT else "abort") if batch.header.is_control else record.value
        for batch in decode_batches(response.responses[0].partitions[0].records)
        for record in batch.records
    ]


def offset_in(response: Any) -> tuple[int, int]:
    part = response.groups[0].topics[0].partitions[0]
    return part.error_code, part.committed_offset


@both_protocols
async def test_records_and_offsets_are_committed_or_aborted_together(tmp_path: Path, protocol: int) -> None:
    async with node_with_topic(tmp_path) as (node, wire):
        producer = await started(wire, protocol=protocol)
        for offset, end in ((1, producer.commit), (2, producer.abort)):
            assert [await producer.write("t", b"%d" % offset, index=index) for index in (0, 1)] == [0, 0]
            assert await producer.commit_offset("g", offset) == 0
            assert (await committed(wire, "g"))[0] == (-1 if offset == 1 else 1)
            assert await end() == 0
            await settled(node)
            assert await committed(wire, "g") == (1, "")
        assert await log_of(wire) == await log_of(wire, 1) == [b"1", "commit", b"2", "abort"]
        assert producer.epoch == (0 if protocol == 1 else 2)
        assert node.services.transactions().counts == {"committed": 1, "aborted": 1}


@both_protocols
async def test_a_repeated_end_succeeds_and_the_opposite_one_fails(tmp_path: Path, protocol: int) -> None:
    async with node_with_topic(tmp_path) as (_, wire):
        producer = await started(wire, protocol=protocol)
        assert await producer.commit() == ErrorCode.INVALID_TXN_STATE
        assert await producer.write("t", b"a") == 0
        again, opposite = copy.copy(producer), copy.copy(producer)
        assert [await producer.commit(), await again.commit()] == [0, 0]
        assert again.identity == producer.identity
        assert await opposite.abort() == ErrorCode.INVALID_TXN_STATE
        assert await log_of(wire) == [b"a", "commit"]


@both_protocols
async def test_a_new_instance_aborts_and_fences_the_old_one(tmp_path: Path, protocol: int) -> None:
    async with node_with_topic(tmp_path) as (_, wire):
        old = await started(wire, protocol=protocol)
        assert [await old.write("t", b"old"), await old.commit_offset("g", 1)] == [0, 0]
        new = await started(wire, protocol=protocol)
        assert await new.write("t", b"new") == 0
        assert [await old.commit(), await old.abort(), await old.init(**old.identity)] == [
            ErrorCode.PRODUCER_FENCED
        ] * 3
        assert await old.add("t", 0, version=1) == [ErrorCode.INVALID_PRODUCER_EPOCH]
        assert await old.init(version=3, **old.identity) == ErrorCode.INVALID_PRODUCER_EPOCH
        assert await log_of(wire) == [b"old", "abort", b"new"]
        assert offset_in(await wire.ask(STABLE_FETCH, 9)) == (0, -1)
        assert await new.commit() == 0


def test_the_old_instance_is_fenced_at_each_step_of_a_takeover() -> None:
    old = rules.init_producer(None, rules.NOBODY, 1000, 1, 0)
    writing = rules.with_partitions(old, old.identity, {"orders": [0]}, 0)

    aborting = rules.init_producer(writing, rules.NOBODY, 1000, None, 0)
    aborted = rules.complete_transaction(aborting, 0)
    replaced = rules.init_producer(aborted, rules.NOBODY, 1000, None, 0)

    for step in (aborting, aborted, replaced):
        with pytest.raises(ProducerFenced):
            rules.init_producer(step, old.identity, 1000, None, 0)


@both_protocols
async def test_a_transaction_is_aborted_at_its_deadline_and_its_producer_can_go_on(
    tmp_path: Path, protocol: int
) -> None:
    async with node_with_topic(tmp_path) as (node, wire):
        producer = await started(wire, protocol=protocol, timeout_ms=1)
        assert await producer.add("t", 0) == [0]
        await settled(node)
        assert await producer.commit() == (
            ErrorCode.PRODUCER_FENCED if protocol == 1 else ErrorCode.TRANSACTION_ABORTABLE
        )
        assert protocol == 1 or await producer.abort() == 0
        assert [await producer.init(**producer.identity), await producer.write("t", b"a")] == [0, 0]
        assert await log_of(wire) == ["abort", b"a"]
        assert node.services.transactions().counts == {"timed_out": 1}


@pytest.mark.parametrize(
    ("client_id", "code"),
    [("billing", ErrorCode.TRANSACTION_ABORTABLE), ("app-StreamThread-12-producer", ErrorCode.INVALID_PRODUCER_EPOCH)],
)
async def test_a_commit_after_a_timeout_gets_the_error_that_its_client_recovers_from(tmp_path, client_id, code):
    async with node_with_topic(tmp_path) as (node, wire):
        wire.client_id = client_id
        producer = await started(wire)
        assert await producer.write("t", b"late") == 0
        await node.services.transactions().time_out("x")
        assert [await producer.commit_offset("g", 1), await producer.commit()] == [code, code]
        assert [await producer.abort(), await producer.write("t", b"a"), await producer.commit()] == [0, 0, 0]
        await started(wire)
        assert await producer.commit() == ErrorCode.PRODUCER_FENCED
        assert await producer.commit_offset("g", 1) == ErrorCode.INVALID_PRODUCER_EPOCH


@both_protocols
async def test_a_transaction_cannot_begin_with_a_gap(tmp_path: Path, protocol: int) -> None:
    async with node_with_topic(tmp_path) as (_, wire):
        producer = await started(wire, protocol=protocol)

        async def send(sequence: int) -> int:
            batch = batch_of(b"a", producer=Producer(producer.producer_id, 0, sequence), flags=TRANSACTIONAL)
            request = produce("t", batch)
            request.transactional_id = "x"
            return (await wire.ask(request, 10 + protocol)).responses[0].partition_responses[0].error_code

        if protocol == 1:
            assert [await send(0), await producer.add("t", 0)] == [ErrorCode.TRANSACTION_ABORTABLE, [0]]
        assert [await send(1), await send(0), await send(1)] == [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, 0, 0]


async def test_a_late_end_cannot_end_the_next_transaction(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path) as (node, abandoned), await Wire.to(node) as wire:
        for protocol in (2, 1):
            producer = await started(wire, protocol=protocol)
            assert await producer.write("t", b"first") == 0
            late = producer.end_request(is_commit=True)
            assert [await producer.commit(), await producer.write("t", b"second")] == [0, 0]
            if protocol == 2:
                assert (await abandoned.ask(late, 5)).error_code == ErrorCode.PRODUCER_FENCED
            else:
                abandoned.send(late, 3)
                assert await abandoned.is_closed_by_peer()
            assert (await producer.described()).transaction_state == "Ongoing"


async def test_late_offsets_cannot_join_the_next_transaction(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path) as (node, abandoned), await Wire.to(node) as wire:
        producer = await started(wire, protocol=1)
        assert [await producer.commit_offset("g", 1), await producer.commit()] == [0, 0]
        assert await producer.commit_offset("g", 2) == 0
        abandoned.send(producer.offset_request("g", 1), 3)
        assert await abandoned.is_closed_by_peer()
        assert await producer.commit() == 0
        await settled(node)
        assert await committed(wire, "g") == (2, "")


async def test_a_producer_gets_a_new_id_after_its_last_epoch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rules, "MAX_EPOCH", 1)
    async with node_with_topic(tmp_path) as (node, wire):
        producer, identities = await started(wire), []
        for _ in range(4):
            identities.append((producer.producer_id, producer.epoch))
            assert await producer.write("t", b"a") == 0
            retry = copy.copy(producer)
            assert [await producer.commit(), await retry.commit()] == [0, 0]
            assert retry.identity == producer.identity
        await settled(node)
        assert identities == [(0, 0), (0, 1), (1, 0), (1, 1)]
        assert await log_of(wire) == [b"a", "commit"] * 4


async def test_an_open_transaction_and_its_offsets_survive_a_restart(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path) as (_, wire):
        producer = await started(wire)
        assert [await producer.write("t", b"a"), await producer.commit_offset("g", 5)] == [0, 0]
        before = await producer.described()
    async with node_with_topic(tmp_path) as (node, producer.wire):
        assert offset_in(await producer.wire.ask(STABLE_FETCH, 9)) == (ErrorCode.UNSTABLE_OFFSET_COMMIT, -1)
        await until(lambda: not node.services.transactions().is_loading)
        assert await producer.described() == before
        assert await producer.commit() == 0
    async with node_with_topic(tmp_path) as (node, wire):
        await settled(node)
        assert (await log_of(wire), await committed(wire, "g")) == ([b"a", "commit"], (5, ""))


async def test_a_commit_whose_markers_were_not_written_is_finished_after_a_restart(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_with_topic(tmp_path, files=disk) as (node, wire):
        producer = await started(wire)
        assert await producer.write("t", b"a") == 0
        disk.fail("pwrite", errno.ENOSPC, path=node.led.get("t", 0).log.folder.path, times=1_000_000)
        assert await producer.commit() == 0
        assert (await producer.described()).transaction_state == "PrepareCommit"
    async with node_with_topic(tmp_path) as (node, wire):
        await settled(node)
        assert await log_of(wire) == [b"a", "commit"]


async def test_a_decision_that_cannot_be_stored_has_no_effect_and_can_be_retried(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_with_topic(tmp_path, files=disk) as (node, wire):
        producer = await started(wire)
        assert await producer.write("t", b"a") == 0
        disk.fail("pwrite", errno.ENOSPC, path=node.led.get("__transaction_state", 0).log.folder.path)
        assert await producer.commit() == ErrorCode.NOT_COORDINATOR
        assert await log_of(wire) == [b"a"]
        assert await producer.commit() == 0


async def test_a_decision_is_synced_before_its_markers_whatever_the_topics_ask_for(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with node_with_topic(tmp_path, files=disk, fsync="interval") as (node, wire), await Wire.to(node) as other:
        producer = await started(wire)
        assert await producer.write("t", b"a") == 0
        state_log, request = node.led.get("__transaction_state", 0), producer.end_request(is_commit=True)
        end_before = state_log.log_end_offset
        with disk.held("fdatasync"):
            wire.send(request, 5)
            await until(lambda: state_log.log_end_offset > end_before)
            assert await log_of(other) == [b"a"]
            assert node.services.transactions().describe("x").state is State.ONGOING
        assert (await wire.receive(request, 5)).error_code == 0


async def test_a_stable_fetch_waits_for_the_transaction_and_a_later_commit_wins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.broker.handlers.offset_fetch.STABLE_WAIT_S", 60)
    async with node_with_topic(tmp_path) as (node, wire), await Wire.to(node) as other:
        producer = await started(wire)
        assert [await producer.commit_offset("g", 5), await commit(wire, "g", 7)] == [0, 0]
        other.send(STABLE_FETCH, 9)
        assert await other.is_silent(0.02)
        assert await producer.commit() == 0
        assert offset_in(await other.receive(STABLE_FETCH, 9)) == (0, 7)


async def test_pending_offsets_keep_a_group_from_expiring_but_go_with_it(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path) as (node, wire):
        producer = await started(wire)
        assert await producer.commit_offset("g", 5) == 0
        await node.coordinator.expire_offsets()
        assert (await wire.ask(DeleteGroupsRequest(groups_names=["g"]), 2)).results[0].error_code == 0
        assert await producer.commit() == 0
        await settled(node)
        assert (await committed(wire, "g"), node.coordinator.groups()) == ((-1, ""), [])


async def test_offsets_of_a_stale_member_are_refused(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path) as (_, wire):
        producer, member = await started(wire), await stable_member(wire, "g")
        for group, member_id, generation, code in [
            ("g", member.member_id, member.generation, 0),
            ("g", "", -1, 0),
            ("g", member.member_id, member.generation + 1, ErrorCode.ILLEGAL_GENERATION),
            ("g", "another", member.generation, ErrorCode.UNKNOWN_MEMBER_ID),
            ("none", "another", 1, ErrorCode.ILLEGAL_GENERATION),
        ]:
            named = {"member_id": member_id, "generation_id_or_member_epoch": generation}
            assert await producer.commit_offset(group, 1, **named) == code


async def test_an_operator_can_abort_a_whole_transaction_but_not_commit_it(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path) as (node, wire):
        producer = await started(wire, protocol=1)
        assert [await producer.write("t", b"a", index=index) for index in (0, 1)] == [0, 0]
        for is_commit, code in ((True, ErrorCode.INVALID_REQUEST), (False, 0)):
            topics = [WritableTxnMarkerTopic(name="t", partition_indexes=[0])]
            marker = WritableTxnMarker(transaction_result=is_commit, topics=topics, **producer.identity)
            response = await wire.ask(WriteTxnMarkersRequest(markers=[marker]), 1)
            assert response.markers[0].topics[0].partitions[0].error_code == code
        await settled(node)
        assert await log_of(wire) == await log_of(wire, 1) == [b"a", "abort"]
        assert await producer.commit() == ErrorCode.PRODUCER_FENCED


async def test_transactions_are_listed_by_their_filters(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path) as (_, wire):
        busy, idle = await started(wire, "busy"), await started(wire, "idle")
        assert await busy.add("t", 0, 2) == [ErrorCode.OPERATION_NOT_ATTEMPTED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
        assert await busy.add("t", 0) == [0]
        for filters, names in [
            ({}, ["busy", "idle"]),
            ({"state_filters": ["Ongoing", "Nonsense"]}, ["busy"]),
            ({"producer_id_filters": [idle.producer_id]}, ["idle"]),
            ({"state_filters": ["Ongoing"], "duration_filter": 3_600_000}, []),
            ({"transactional_id_pattern": "i.*"}, ["idle"]),
        ]:
            response = await wire.ask(ListTransactionsRequest(**filters), 2)
            assert [each.transactional_id for each in response.transaction_states] == names
        broken = await wire.ask(ListTransactionsRequest(transactional_id_pattern="["), 2)
        assert broken.error_code == ErrorCode.INVALID_REGULAR_EXPRESSION


async def test_idle_ids_expire_and_give_their_memory_back(tmp_path: Path) -> None:
    clock = StoppedClock()
    async with node_with_topic(tmp_path, clock=clock, transactional_id_expiration_ms=1000) as (node, wire):
        busy, idle = await started(wire, "busy"), await started(wire, "idle")
        assert await busy.add("t", 0) == [0]
        coordinator, used = node.services.transactions(), node.services.transactions().memory.used
        for code in (0, ErrorCode.TRANSACTIONAL_ID_NOT_FOUND):
            clock.seconds += 0.6
            await coordinator.expire_ids()
            assert [(await each.described()).error_code for each in (busy, idle)] == [0, code]
        assert coordinator.memory.used < used
        assert await idle.add("t", 0) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING]
    async with node_with_topic(tmp_path, clock=clock) as (node, wire):
        coordinator = node.services.transactions()
        await until(lambda: not coordinator.is_loading)
        assert [name for name, _ in await node.slicer.run(coordinator.transactions())] == ["busy"]
        await coordinator.delete("busy")
        assert coordinator.memory.used == 0


async def test_an_id_from_the_future_ages_from_the_next_start(tmp_path: Path) -> None:
    clock = StoppedClock()
    async with node_with_topic(tmp_path, clock=clock) as (node, wire):
        await started(wire, "idle")
    clock.ms -= 86_400_000
    async with node_with_topic(tmp_path, clock=clock, transactional_id_expiration_ms=1000) as (node, wire):
        coordinator = node.services.transactions()
        await until(lambda: not coordinator.is_loading)
        clock.seconds += 1.1
        await coordinator.expire_ids()
        assert await node.slicer.run(coordinator.transactions()) == []


async def test_a_clock_that_was_ahead_at_the_start_expires_no_id_and_is_logged(tmp_path: Path, caplog) -> None:
    clock, year_ms = StoppedClock(), 365 * 86_400_000
    async with node_with_topic(tmp_path, clock=clock) as (node, wire):
        await started(wire, "idle")
    clock.ms += year_ms
    async with node_with_topic(tmp_path, clock=clock) as (node, wire):
        coordinator, groups = node.services.transactions(), node.coordinator
        await until(lambda: not coordinator.is_loading)
        clock.ms -= year_ms
        for _ in range(2):
            await coordinator.expire_ids()
            await groups.expire_offsets()
        assert [name for name, _ in await node.slicer.run(coordinator.transactions())] == ["idle"]
        assert caplog.text.count("the clock has jumped by -31536000 s") == 2


async def test_the_ids_that_have_been_idle_longest_make_room_for_new_ones(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with node_with_topic(tmp_path, max_transactions_bytes=1 << 20, fsync="never") as (node, wire):
        idle, running, busy = [await started(wire, name) for name in ("idle", "running", "busy")]
        assert await running.write("t", b"a") == 0
        for count in range(400):
            assert await TransactionalProducer(wire, f"{count:0{MAX_ID_LENGTH}}").init() == 0
            if count % 100 == 0:
                assert [await busy.write("t", b"b"), await busy.commit()] == [0, 0]
        assert 0.45 < node.services.transactions().memory.used / (1 << 20) <= 0.51
        assert "max.transactions.bytes is 1,048,576" in caplog.text
        assert await running.commit() == 0
        assert await idle.add("t", 0) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING]
        assert [await idle.init(), await idle.write("t", b"a"), await idle.commit()] == [0, 0, 0]


async def test_making_room_unfences_no_producer_even_after_a_restart(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path, fsync="never") as (node, wire):
        zombie, successor, only = [await started(wire, name) for name in ("pay", "pay", "only")]
        for producer in (successor, only):
            assert [await producer.write("t", b"a"), await producer.commit()] == [0, 0]
        await until(lambda: not any(node.services.transactions().describe(name).is_open for name in ("pay", "only")))
    async with node_with_topic(tmp_path, fsync="never") as (node, zombie.wire):
        coordinator = node.services.transactions()
        for name in ("pay", "only"):  # a load sends their markers again, and until then they aren't idle
            await settled(node, name)
        coordinator.memory.capacity = 100_000
        for count in range(100):
            await coordinator.initialize(f"short-{count}", rules.NOBODY, 60_000, Client("/other", 0))
        assert await zombie.init(**zombie.identity) == ErrorCode.PRODUCER_FENCED
        assert "only" not in dict(await node.slicer.run(coordinator.transactions()))


async def test_an_address_makes_room_with_its_own_ids_and_never_with_open_transactions(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path, fsync="never") as (node, wire):
        await started(wire, "small")
        coordinator, other = node.services.transactions(), Client("/other", 0)
        coordinator.memory.capacity = 20_000
        for count in range(30):
            await coordinator.initialize(f"short-{count}", rules.NOBODY, 60_000, other)
        with pytest.raises(PolicyViolation):  # noqa: PT012
            for count in range(30):
                identity = await coordinator.initialize(f"open-{count}", rules.NOBODY, 60_000, other)
                await coordinator.add(f"open-{count}", identity, {"t": [0]}, other)
        names = {name for name, _ in await node.slicer.run(coordinator.transactions())}
        assert names >= {"small", *(f"open-{each}" for each in range(count))} > {"small"}


async def test_a_transaction_gets_room_when_many_addresses_have_filled_the_memory_with_ids(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path, fsync="never") as (node, wire):
        await started(wire, "first")
        coordinator = node.services.transactions()
        for count in range(40):
            await coordinator.initialize(f"pod-{count}", rules.NOBODY, 60_000, Client(f"/pod-{count}", 0))
        producer = await started(wire)
        coordinator.memory.capacity = coordinator.memory.used
        assert [await producer.write("t", b"a"), await producer.commit()] == [0, 0]


async def test_bad_ids_and_timeouts_and_too_many_partitions_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.broker.transactions.shard.MAX_TOPICS", 1)
    async with node_with_topic(tmp_path, message_max_bytes=1000, transaction_max_timeout_ms=70_000) as (_, wire):
        producer = await started(wire)
        for timeout_ms in (0, -1, 70_001):
            assert await producer.init(timeout_ms) == ErrorCode.INVALID_TRANSACTION_TIMEOUT
        assert await TransactionalProducer(wire, "x" * (MAX_ID_LENGTH + 1)).init() == ErrorCode.INVALID_REQUEST
        await create_topic(wire, "wide", 200)
        assert set(await producer.add("wide", *range(200))) == {ErrorCode.POLICY_VIOLATION}
        assert [await producer.write("t", b"a"), await producer.write("wide", b"a")] == [0, ErrorCode.POLICY_VIOLATION]
        assert await producer.commit() == 0


async def test_a_member_cant_commit_for_another_members_partition_even_at_its_current_epoch(tmp_path):
    async def join(member_id):
        joining = {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": ["t"], "topic_partitions": []}
        response = await wire.ask(ConsumerGroupHeartbeatRequest(group_id="g", member_id=member_id, **joining), 1)
        return {"member_id": member_id, "generation_id_or_member_epoch": response.member_epoch}

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await wire.ask(FindCoordinatorRequest(coordinator_keys=["g"]), 4)
        owner, other = await join("owner"), await join("other")
        producer = await TransactionalProducer.started(wire)
        assert await producer.commit_offset("g", 1, **other) == ErrorCode.ILLEGAL_GENERATION
        assert await producer.commit_offset("g", 1, **owner) == 0


def ask_for_ticket(node: Node, name: str, producer_id: int, epoch: int) -> asyncio.Future[Any]:
    """Ask as the leader of t-0 does. The result is the transaction's number, or an error."""
    ticket = asyncio.get_running_loop().create_future()
    node.services.transactions().verify(
        name, producer_id, epoch, [("t", 0)], True, lambda answers: ticket.set_result(*answers)
    )
    return ticket


async def test_an_open_transaction_answers_only_for_its_own_producer_epoch_and_partitions(tmp_path: Path) -> None:
    async with node_with_topic(tmp_path, fsync="never") as (node, wire):
        producer = await started(wire, protocol=1)
        assert await producer.add("t", 0) == [0]
        coordinator = node.services.transactions()
        own_id = producer.producer_id

        assert coordinator.claims(own_id, "t", 0)
        assert coordinator.claims(own_id, "t", 1) is coordinator.claims(own_id + 1, "t", 0) is False

        for name, error in (("x", InvalidProducerEpoch), ("unknown", InvalidProducerIdMapping), ("", InvalidRequest)):
            assert isinstance(await ask_for_ticket(node, name, own_id, 1), error)

        assert not await coordinator.abort_producer(own_id + 1, 0)
        with pytest.raises(InvalidProducerEpoch):
            await coordinator.abort_producer(own_id, 1)
        assert [name for name, _ in await node.slicer.run(coordinator.open_transactions())] == ["x"]


async def test_a_transaction_gives_tickets_until_its_commit_is_stored_and_then_cannot_be_aborted(tmp_path, monkeypatch):
    monkeypatch.setattr(shard, "MARKERS_WAIT_MS", 0)
    monkeypatch.setattr("walrusmq.broker.transactions.markers.Markers.append", lambda *_: None)
    async with node_with_topic(tmp_path, fsync="never") as (node, wire):
        producer = await started(wire, protocol=1)
        assert await producer.add("t", 0) == [0]
        coordinator = node.services.transactions()
        identity = coordinator.describe("x").identity

        own_shard = coordinator.shards.of("x")
        with monkeypatch.context() as patch:
            patch.setattr(coordinator.shards, "run_effects", lambda _: None)  # holds the write back
            committing = asyncio.create_task(producer.commit())
            await until(lambda: own_shard.effects)
            assert ask_for_ticket(node, "x", *identity).result() == coordinator.describe("x").number

        coordinator.shards.run_effects(own_shard)
        assert await committing == 0

        late = ask_for_ticket(node, "x", *identity)
        assert not late.done()
        with pytest.raises(InvalidTxnState):
            await coordinator.abort_producer(*identity)

    assert late.result().code == ErrorCode.NOT_COORDINATOR


async def test_requests_wait_for_a_loading_shard_and_listings_do_not_guess(tmp_path, monkeypatch) -> None:
    may_finish = asyncio.Event()

    def load_slowly(*_: object) -> Iterator[None]:
        while not may_finish.is_set():
            yield

    async with running_node(tmp_path, transaction_state_log_num_partitions=1) as node, await Wire.to(node) as wire:
        await started(wire, "stored")

    monkeypatch.setattr(shard.TransactionShard, "loaded", load_slowly)
    monkeypatch.setattr("walrusmq.broker.coordination.shards.LOAD_WAIT_S", PATIENCE_S)
    async with running_node(tmp_path, fsync="never", transaction_state_log_num_partitions=1) as node:
        coordinator = node.services.transactions()
        await until(lambda: coordinator.is_loading)

        assert coordinator.claims(7, "t", 0) is None
        with pytest.raises(CoordinatorLoadInProgress):
            await node.slicer.run(coordinator.transactions())

        ticket = ask_for_ticket(node, "x", 7, 0)
        requests = asyncio.gather(ticket, coordinator.fence("x"), coordinator.time_out("x"), return_exceptions=True)
        asyncio.get_running_loop().call_soon(may_finish.set)
        outcomes = [type(each) for each in await requests]
        assert outcomes == [InvalidProducerIdMapping, TransactionalIdNotFound, TransactionalIdNotFound]


async def test_idle_ids_expire_without_being_asked(tmp_path: Path) -> None:
    settings = {"transactional_id_expiration_ms": 1, "transaction_remove_expired_transaction_cleanup_interval_ms": 1}
    async with node_with_topic(tmp_path, fsync="never", **settings) as (node, wire):
        await started(wire)

        await until(lambda: node.services.transactions().memory.used == 0)


@both_protocols
async def test_a_refusal_for_lack_of_memory_is_logged(tmp_path: Path, caplog, protocol: int) -> None:
    async with node_with_topic(tmp_path, fsync="never") as (node, wire):
        await started(wire)
        producer = await started(wire, protocol=protocol)  # an id with a second instance is never evicted
        node.services.transactions().memory.capacity = 0

        assert await producer.write("t", b"a") == ErrorCode.POLICY_VIOLATION
        assert "refusing a transactional producer" in caplog.text
