"""No log traps a client that can't pass a batch without records. ``interop/test_log_shapes.py`` has the real ones."""

import asyncio
import random

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, running_node
from support.nodes.embedded_clusters import known_to_all, leading, roll, three_nodes
from support.seeds import seeds
from support.wire.placing import placed
from support.wire.producing import put_batch
from support.wire.reading import only_partition

from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.records.batch import decode_batches

pytestmark = pytest.mark.medium

WAIT_MS = 200


def after_the_last_record(batches, offset):
    """kafkajs and sarama. If they have to drop all records, they try the next offset."""
    assert any(batch.records for batch in batches)
    return max(offset, *(record.offset for batch in batches for record in batch.records)) + 1


def after_the_last_batch_with_records(batches, offset):
    """kafka-go, which would also hand each marker to the application."""
    assert batches[0].records
    assert all(batch.records for batch in batches[:-1])
    assert all(record.offset < offset for batch in batches if batch.header.is_control for record in batch.records)
    return max(batch.header.last_offset for batch in batches if batch.records) + 1


def after_the_last_batch(batches, offset):
    """Java, librdkafka and most others."""
    return batches[-1].header.last_offset + 1


CLIENTS = [
    (after_the_last_record, 10),
    (after_the_last_record, 11),
    (after_the_last_batch_with_records, 10),
    (after_the_last_batch, 10),
    (after_the_last_batch, 12),
]


async def read_to_the_end(wire, client, version, offset, **options):
    """The offsets of the records, and the position at which the client has to wait."""
    found = []
    for _ in range(500):
        data = only_partition(await wire.ask(fetch("t", offset, max_wait_ms=WAIT_MS, **options), version))
        assert not data.error_code
        if not (batches := list(decode_batches(data.records))):
            return found, offset

        shown = (record for batch in batches if not batch.header.is_control for record in batch.records)
        found += [record.offset for record in shown if record.offset >= offset]
        offset = client(batches, offset)
    raise AssertionError(f"the client spins at offset {offset}")


@pytest.mark.parametrize("seed", seeds(3, 200))
async def test_each_client_gets_each_record_of_any_log_and_then_waits(seed, virtual_time, tmp_path):
    chance = random.Random(seed)
    async with three_nodes(tmp_path, log_retention_ms=-1) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t")
        await known_to_all(nodes, "t")

        offsets, starts, end = [], {0}, 0
        for _ in range(chance.randint(1, 8)):
            async with await Wire.to(leading(nodes, "t")) as wire:
                empty_share = chance.choice([0, 0.6, 1, 1])
                for _ in range(chance.choice([1, 3, 20])):
                    if chance.random() < empty_share:
                        span, own = chance.choice([1, 1, 2, 1000, 2**31 - 1]), []
                    else:
                        span = chance.randint(1, 4)
                        own = sorted(chance.sample(range(end, end + span), chance.randint(1, span)))
                    await put_batch(wire, placed(end, end + span, *own), "t")
                    offsets += own
                    starts |= {end, end + span - 1}
                    end += span
            await asyncio.sleep(30)  # a long gap fills a segment, which is then sealed
            if chance.random() < 0.9:
                await roll(nodes, "t", chance.randint(1, 3))

        for start in chance.sample(sorted(starts), min(len(starts), 8)):
            options = {"partition_max_bytes": chance.choice([1, 200, 1 << 20]), "isolation_level": chance.randint(0, 1)}
            for client, version in CLIENTS:
                async with await Wire.to(leading(nodes, "t")) as wire:
                    found, position = await read_to_the_end(wire, client, version, start, **options)
                assert found == [offset for offset in offsets if offset >= start]
                is_in_long_gap = client is after_the_last_batch_with_records and position - start >= 2**31 - 2
                assert position == end or is_in_long_gap


async def test_empty_batches_stay_hidden_after_a_restart(tmp_path):
    async with running_node(tmp_path, log_retention_ms=-1) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        for batch in (placed(0, 1, 0), placed(1, 2), placed(2, 3), placed(3, 4, 3), placed(4, 5)):
            await put_batch(wire, batch, "t")

    async with running_node(tmp_path, log_retention_ms=-1) as node, await Wire.to(node) as wire:
        assert await read_to_the_end(wire, after_the_last_batch_with_records, 10, 0) == ([0, 3], 5)


async def test_a_gap_in_a_deleted_topic_hides_nothing_of_its_successor(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await put_batch(wire, placed(0, 2), "t")
        await wire.ask(fetch("t", 0), 12)

        await wire.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=10_000), 5)
        await create_topic(wire, "t")
        await put_batch(wire, placed(0, 2, 0, 1), "t")
        await put_batch(wire, placed(2, 3), "t")
        await put_batch(wire, batch_of(b"last"), "t")

        assert await read_to_the_end(wire, after_the_last_batch, 12, 0) == ([0, 1, 3], 4)
