"""After a leader change, a forgotten producer is stored at once, and a batch that has overtaken others isn't."""

import asyncio
import errno
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce
from support.nodes.embedded_clusters import roll, three_nodes
from support.timing.clocks import pausable
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.partitions import earlier_batches
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.internal.hand_over_batches import EarlyBatch
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader import append_queue
from walrusmq.segments.log.open_log import OpenLog

pytestmark = pytest.mark.medium

RETRY = ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.fixture(autouse=True)
def _no_hurry(monkeypatch):
    monkeypatch.setattr(append_queue, "MAX_EARLY_S", 3600)
    monkeypatch.setattr(earlier_batches, "TIMEOUT_MS", 60_000)


@asynccontextmanager
async def led_by_one(folder, **given):
    async with three_nodes(folder, **given) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t")
        await roll(nodes, "t", 1)
        yield nodes


def request(sequence):
    return produce("t", batch_of(b"%d" % sequence, producer=Producer(7, 0, sequence)))


async def put_sequence(node, sequence):
    async with await Wire.to(node) as wire:
        part = only_partition(await wire.ask(request(sequence), 9))
        return part.error_code, part.base_offset


async def held_back(node, sequence):
    """Send a batch, and return its task once the leader has asked the others and keeps it waiting."""
    earlier = node.partitions.batch_forwarder.earlier
    sending = asyncio.create_task(put_sequence(node, sequence))
    await until(lambda: sending.done() or (node.store.appends.waiting_batches and earlier._noted))
    await until(lambda: not earlier._questions)
    assert not sending.done()
    assert node.led.get("t", 0).log_end_offset == 0
    return sending


async def test_an_expired_producer_is_stored_at_its_first_attempt(tmp_path):
    async with led_by_one(tmp_path, producer_id_expiration_ms=1) as nodes:
        for sequence, leader in enumerate((2, 3, 1, 2)):
            await roll(nodes, "t", leader)
            assert await put_sequence(nodes[leader - 1], sequence) == (0, sequence)


@pytest.mark.parametrize("through", [1, 2])
async def test_a_producer_that_was_never_seen_begins_anywhere_and_keeps_its_order(tmp_path, through):
    """Its topic was deleted and made again, for example."""
    async with led_by_one(tmp_path) as nodes, await Wire.to(nodes[through - 1]) as wire:
        await roll(nodes, "t", 2)
        requests = [request(sequence) for sequence in range(40, 45)]
        for each in requests:
            wire.send(each, 9)
        parts = [only_partition(await wire.receive(each, 9)) for each in requests]
        assert [(part.error_code, part.base_offset) for part in parts] == [(0, offset) for offset in range(5)]


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, 40])
@pytest.mark.parametrize("leaders", [[2], [2, 3]])
async def test_a_batch_stays_behind_one_that_is_being_handed_over(tmp_path, monkeypatch, first, leaders):
    async with led_by_one(tmp_path) as nodes:
        ask, is_on_its_way, may_arrive = (
            nodes[0].partitions.batch_forwarder._send_request,
            asyncio.Event(),
            asyncio.Event(),
        )

        async def slowly(*given):
            is_on_its_way.set()
            await may_arrive.wait()
            return await ask(*given)

        monkeypatch.setattr(nodes[0].partitions.batch_forwarder, "_send_request", slowly)
        for leader in leaders:
            await roll(nodes, "t", leader)
        overtaken = asyncio.create_task(put_sequence(nodes[0], first))
        await is_on_its_way.wait()
        early = await held_back(nodes[leaders[-1] - 1], first + 1)
        may_arrive.set()
        assert (await overtaken, await early) == ((0, 0), (0, 1))


@pytest.mark.parametrize("why", ["wrong node", "full disk", "no answer", "too many notes"])
async def test_a_batch_stays_behind_one_that_was_refused_or_may_have_been(tmp_path, monkeypatch, why):
    if why == "too many notes":
        monkeypatch.setattr(earlier_batches, "MAX_NOTED", 1)

    async with led_by_one(tmp_path) as nodes:
        if why == "full disk":
            with monkeypatch.context() as patch:
                patch.setattr(OpenLog, "write", Mock(side_effect=OSError(errno.ENOSPC, "full")))
                assert (await put_sequence(nodes[0], 0))[0] == ErrorCode.KAFKA_STORAGE_ERROR
        elif why == "no answer":
            monkeypatch.setattr(
                nodes[1].partitions.batch_forwarder.earlier,
                "_send_request",
                Mock(side_effect=PeerUnreachable("cut off")),
            )
        else:
            nodes[2].led.moves.stop_serving_moved()
            assert (await put_sequence(nodes[2], 0))[0] == RETRY
            if why == "too many notes":
                other = batch_of(b"x", producer=Producer(8, 0, 0))
                nodes[2].partitions.batch_forwarder.earlier.remember(bytes(16), 0, memoryview(other))
        await roll(nodes, "t", 2)
        early = await held_back(nodes[1], 1)
        assert (await put_sequence(nodes[1], 0), await early) == ((0, 0), (0, 1))


async def test_a_node_remembers_a_refused_batch_through_a_pause(tmp_path, monkeypatch):
    pause = pausable(monkeypatch)
    async with led_by_one(tmp_path) as nodes:
        nodes[2].led.moves.stop_serving_moved()
        assert (await put_sequence(nodes[2], 0))[0] == RETRY
        pause(3600)
        later = EarlyBatch(producer_id=7, producer_epoch=0, base_sequence=1)
        assert not nodes[2].led.earlier.has_none_before(nodes[0].led.get("t", 0).topic_id, 0, later)


async def test_the_next_leader_recognizes_a_retry_of_what_the_previous_one_stored(tmp_path):
    async with led_by_one(tmp_path) as nodes:
        assert await put_sequence(nodes[0], 0) == (0, 0)
        await roll(nodes, "t", 2)
        assert [await put_sequence(nodes[1], sequence) for sequence in (0, 1)] == [(0, 0), (0, 1)]


async def test_a_new_leader_still_waits_for_earlier_batches_after_a_pause(tmp_path, monkeypatch):
    pause = pausable(monkeypatch)
    async with led_by_one(tmp_path) as nodes:
        assert await put_sequence(nodes[0], 0) == (0, 0)
        await roll(nodes, "t", 2)
        assert await put_sequence(nodes[1], 1) == (0, 1)
        pause(earlier_batches.HAND_OVER_MS / 1000 + 1)
        await until(lambda: all(node.partitions.leases.is_valid for node in nodes))
        early = asyncio.create_task(put_sequence(nodes[1], 3))
        await until(lambda: early.done() or nodes[1].store.appends.waiting_batches)
        assert (await put_sequence(nodes[1], 2), await early) == ((0, 2), (0, 3))
