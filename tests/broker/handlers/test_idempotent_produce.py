"""Idempotent producers over the wire (KIP-98): each batch once, in order, across rollovers and restarts."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.chains import sealed_of
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node, settings
from support.waiting import until
from support.wire.producing import try_put
from support.wire.reading import only_partition, read_all

from walrusmq.broker.node import Node
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.log import producers
from walrusmq.segments.rollover_reason import RolloverReason

REMEMBERED = 5
MAX_SEQUENCE = 2**31 - 1


async def new_producer(wire: Wire) -> int:
    answer = await wire.ask(InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=60_000), 4)
    assert (answer.error_code, answer.producer_epoch) == (0, 0)
    producer_id: int = answer.producer_id
    return producer_id


async def put_sequence(
    wire: Wire, producer_id: int, sequence: int, *values: bytes, epoch: int = 0, **how: Any
) -> tuple[int, int]:
    """Send one batch to ``t``. Return the error code and the base offset."""
    producer = Producer(producer_id, epoch, sequence)
    return await try_put(wire, *(values or (b"%d" % sequence,)), producer=producer, **how)


async def roll(node: Node) -> None:
    before = len(sealed_of(node, "t"))
    await node.rollovers.begin(node.led.by_name["t"][0], RolloverReason.MANUAL)
    assert len(sealed_of(node, "t")) == before + 1


async def test_a_retry_is_stored_once_and_gets_the_original_offset(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await wire.ask(produce("t", batch_of(b"of another")), 9)
        producer = await new_producer(wire)
        for _ in range(3):
            assert await put_sequence(wire, producer, 0, b"a", b"b") == (0, 1)
        assert await put_sequence(wire, producer, 2, b"c") == (0, 3)
        assert await put_sequence(wire, producer, 0, b"a", b"b") == (0, 1)
        assert [value for _, value in await read_all(wire, "t")] == [b"of another", b"a", b"b", b"c"]


async def test_a_retry_is_detected_after_another_producer_has_filled_segments(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer, other = await new_producer(wire), await new_producer(wire)
        assert await put_sequence(wire, producer, 0) == (0, 0)
        for sequence in range(REMEMBERED + 1):
            assert await put_sequence(wire, other, sequence) == (0, sequence + 1)
            await roll(node)
        assert await put_sequence(wire, producer, 0) == (0, 0)
        assert len(await read_all(wire, "t")) == REMEMBERED + 2


async def test_a_flood_of_producers_on_one_connection_does_not_evict_other_producers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(producers, "MAX_PRODUCERS", 20)

    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as flood:
        await create_topic(wire, "t")
        assert await put_sequence(wire, 5, 0) == (0, 0)
        for stranger in range(1000, 1100):
            await put_sequence(flood, stranger, 0)
        assert await put_sequence(wire, 5, 0) == (0, 0)


async def test_a_batch_after_a_gap_is_rejected_until_the_gap_is_filled(tmp_path: Path, caplog) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await new_producer(wire)
        assert await put_sequence(wire, producer, 0) == (0, 0)
        assert await put_sequence(wire, producer, 2) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
        assert await put_sequence(wire, producer, 1) == (0, 1)
        assert await put_sequence(wire, producer, 2) == (0, 2)

    (line,) = [line for line in caplog.messages if "OUT_OF_ORDER_SEQUENCE_NUMBER for t/0" in line]
    assert "sequence number 2 where 1 is next" in line


async def test_the_batches_behind_a_refused_one_wait_for_its_retry(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        producer = await new_producer(wire)
        missing = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1
        assert await put_sequence(wire, producer, 0) == missing
        await create_topic(wire, "t")
        assert [await put_sequence(wire, producer, sequence) for sequence in (1, 2)] == [missing] * 2
        assert [await put_sequence(wire, producer, sequence) for sequence in (0, 1, 2)] == [(0, 0), (0, 1), (0, 2)]


@pytest.mark.parametrize(("sequence", "refusals"), [(1, 1), (7, 0)])
async def test_a_producer_that_has_retried_elsewhere_is_refused_once_at_most(tmp_path, sequence, refusals) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as elsewhere:
        producer = await new_producer(wire)
        await put_sequence(wire, producer, 0)
        await create_topic(wire, "t")
        for earlier in range(sequence):
            assert await put_sequence(elsewhere, producer, earlier) == (0, earlier)

        answers = [await put_sequence(wire, producer, sequence) for _ in range(refusals + 1)]
        assert answers[-1] == (0, sequence)


async def test_an_unknown_producer_can_start_at_any_sequence_number(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await new_producer(wire)
        assert await put_sequence(wire, producer, 1234) == (0, 0)
        assert await put_sequence(wire, producer, 1235) == (0, 1)
        assert await put_sequence(wire, producer, 0) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)


async def test_epochs_only_increase_and_each_starts_at_sequence_0(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await new_producer(wire)
        assert await put_sequence(wire, producer, 0) == (0, 0)
        assert await put_sequence(wire, producer, 1, epoch=1) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
        assert await put_sequence(wire, producer, 0, epoch=1) == (0, 1)
        assert await put_sequence(wire, producer, 1, epoch=0) == (ErrorCode.INVALID_PRODUCER_EPOCH, -1)


async def test_sequence_numbers_wrap_around(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await new_producer(wire)
        assert await put_sequence(wire, producer, MAX_SEQUENCE - 1, b"a", b"b", b"c") == (0, 0)
        assert await put_sequence(wire, producer, MAX_SEQUENCE - 1, b"a", b"b", b"c") == (0, 0)
        assert await put_sequence(wire, producer, 1) == (0, 3)


async def test_each_partition_remembers_the_last_five_batches(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2)
        producer = await new_producer(wire)
        for sequence in range(REMEMBERED + 1):
            for partition in (0, 1):
                assert await put_sequence(wire, producer, sequence, partition=partition) == (0, sequence)
        assert await put_sequence(wire, producer, 0) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
        for sequence in range(1, REMEMBERED + 1):
            for partition in (0, 1):
                assert await put_sequence(wire, producer, sequence, partition=partition) == (0, sequence)


async def test_a_retry_with_acks_0_is_stored_once(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        batch = batch_of(b"x", producer=Producer(await new_producer(wire), 0, 0))
        for _ in range(3):
            wire.send(produce("t", batch, acks=0), 9)
        assert only_partition(await wire.ask(produce("t", batch), 9)).base_offset == 0
        assert await read_all(wire, "t") == [(0, b"x")]


@pytest.mark.parametrize("rollovers", [0, 1, 3])
@pytest.mark.parametrize("end", ["stop", "kill", "power"])
async def test_duplicates_and_gaps_are_detected_after_rollovers_restarts_and_crashes(
    tmp_path: Path, rollovers: int, end: str
) -> None:
    disk = CrashDisk(tmp_path, rollovers)
    node = Node(settings(tmp_path), files=disk)
    await node.start()
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t")
        producer = await new_producer(wire)
        for sequence in range(REMEMBERED):
            assert await put_sequence(wire, producer, sequence) == (0, sequence)
        for _ in range(rollovers):
            await roll(node)
    if end != "stop":
        disk.power_off()
    await node.stop()
    if end == "kill":
        disk.restart_process()
    elif end == "power":
        disk.power_on()
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        for sequence in range(REMEMBERED):
            assert await put_sequence(wire, producer, sequence) == (0, sequence)
        assert await put_sequence(wire, producer, REMEMBERED + 1) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
        assert await put_sequence(wire, producer, REMEMBERED) == (0, REMEMBERED)
        assert len(await read_all(wire, "t")) == REMEMBERED + 1


async def test_a_batch_and_its_retry_that_both_wait_for_a_rollover_are_stored_once(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as again:
        await create_topic(wire, "t")
        producer = await new_producer(wire)
        assert await put_sequence(wire, producer, 0) == (0, 0)
        batch = batch_of(b"1", producer=Producer(producer, 0, 1))
        node.led.by_name["t"][0].stop()  # as a rollover does first
        wire.send(produce("t", batch), 9)
        again.send(produce("t", batch), 9)
        await until(lambda: node.store.appends.waiting_bytes == 2 * len(batch))
        await roll(node)
        for each in (wire, again):
            part = only_partition(await each.receive(produce("t", None), 9))
            assert (part.error_code, part.base_offset) == (0, 1)
        assert await read_all(wire, "t") == [(0, b"0"), (1, b"1")]


async def test_five_batches_in_flight_stay_in_order_across_rollovers(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_segment_entries="1")
        producer = await new_producer(wire)
        for start in range(0, 200, REMEMBERED):
            for sequence in range(start, start + REMEMBERED):
                batch = batch_of(b"%d" % sequence, producer=Producer(producer, 0, sequence))
                wire.send(produce("t", batch), 9)
            for sequence in range(start, start + REMEMBERED):
                part = only_partition(await wire.receive(produce("t", None), 9))
                assert (part.error_code, part.base_offset) == (0, sequence)
        assert await read_all(wire, "t") == [(sequence, b"%d" % sequence) for sequence in range(200)]
        assert len(sealed_of(node, "t")) >= 99


async def test_producer_ids_are_unique_across_restarts(tmp_path: Path) -> None:
    ids: list[int] = []
    for _ in range(4):
        async with running_node(tmp_path) as node, await Wire.to(node) as wire:
            ids += [await new_producer(wire) for _ in range(20)]
    assert len(set(ids)) == len(ids)


async def test_a_batch_waits_for_earlier_ones_that_the_last_leader_hands_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.segments.leader.append_queue.MAX_EARLY_S", 3600)

    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as other:
        await create_topic(wire, "t")
        producer = await new_producer(wire)
        assert await put_sequence(wire, producer, 0) == (0, 0)
        node.led.by_name["t"][0].producers.await_hand_over(node.clock.now_ms())
        for sequence in (2, 4):  # the second request repeats the first, so it takes the fast path
            early = asyncio.create_task(put_sequence(wire, producer, sequence))
            await asyncio.sleep(0)
            assert await put_sequence(other, producer, sequence - 1) == (0, sequence - 1)
            assert await early == (0, sequence)
