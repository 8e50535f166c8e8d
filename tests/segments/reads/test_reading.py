"""The small tables that reads keep, and the limits on the region that a read may have."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.sealed_replicas import flip
from support.segments.segment_stores import a_partition, a_store, append, read_bytes

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.log import verification
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.reads import reading
from walrusmq.segments.reads.reading import UnreadableRanges

NEVER = LogConfig(durability=Durability.NEVER)


def test_a_reader_skips_adjacent_unreadable_ranges_in_one_step(chance):
    for _ in range(30):
        bounds = sorted(chance.sample(range(20), 8))
        chosen = chance.sample([range(*bounds[at : at + 2]) for at in range(7)], 4)
        ranges = UnreadableRanges()
        for each in chosen:
            ranges.add(each.start, each.stop)

        readable = set(range(21)).difference(*chosen)
        assert [ranges.past(offset) for offset in range(21)] == [
            min(each for each in readable if each >= offset) for offset in range(21)
        ]


def test_the_lowest_unreadable_range_makes_room_for_a_new_one(monkeypatch):
    monkeypatch.setattr(reading, "MAX_RANGES", 2)
    ranges = UnreadableRanges()

    for start in 20, 10, 30:
        ranges.add(start, start + 5)

    assert [ranges.past(offset) for offset in (10, 20, 30)] == [10, 25, 35]


async def test_a_small_read_has_every_batch_that_fits(store):
    partition = a_partition(store, config=NEVER)
    for _ in range(5):
        append(partition, "a", "b")
    batch_bytes = partition.log.position // 5

    for offset in range(10):
        left = 5 - offset // 2
        for max_bytes in (count * batch_bytes + more for count in range(1, 6) for more in (-1, 0, 1)):
            count = min(left, max_bytes // batch_bytes)
            assert len(read_bytes(partition, offset, max_bytes, minimum_one=False)) == count * batch_bytes
            assert len(read_bytes(partition, offset, max_bytes)) == max(1, count) * batch_bytes


async def test_while_many_files_are_pinned_only_the_first_read_of_a_response_gets_one(tmp_path):
    store = a_store(tmp_path, max_open_files=2)
    first, second = (a_partition(store, config=NEVER, index=index) for index in range(2))
    for partition in first, second:
        append(partition, "a")

    region = read_records(first, 0, 1000, minimum_one=False)
    assert not read_bytes(second, 0, minimum_one=False)
    assert read_bytes(second, 0, minimum_one=True)

    region.handle.unpin()
    assert read_bytes(second, 0, minimum_one=False)
    await store.stop()


async def test_each_response_has_a_new_budget_for_verifying_even_if_it_begins_with_fresh_records(store, monkeypatch):
    monkeypatch.setattr(verification, "BUDGET_BYTES", verification.BATCH_COST_BYTES)
    partition = a_partition(store, config=NEVER)
    append(partition, "old")
    assert read_bytes(partition, 0)
    append(partition, "fresh")

    assert read_bytes(partition, 1, minimum_one=False)
    assert not read_bytes(partition, 0, minimum_one=False)

    assert read_bytes(partition, 1)
    assert read_bytes(partition, 0, minimum_one=False)


async def test_a_read_ends_with_the_batch_that_uses_up_the_budget(store, monkeypatch):
    partition = a_partition(store, config=NEVER)
    for _ in range(6):
        append(partition, bytes(5000))
    batch_bytes = partition.log.position // 6
    monkeypatch.setattr(verification, "BUDGET_BYTES", 3 * batch_bytes)
    monkeypatch.setattr(verification, "BATCH_COST_BYTES", batch_bytes)
    monkeypatch.setattr(verification, "_verify_quickly", lambda *_: ())

    assert [len(read_bytes(partition, offset)) for offset in (0, 1, 5)] == [2 * batch_bytes] * 2 + [batch_bytes]


@pytest.mark.parametrize("is_used", [False, True])
async def test_the_verdict_on_a_large_batch_waits_for_its_consumer_and_expires_soon_after(
    virtual_time, store, monkeypatch, is_used
):
    monkeypatch.setattr(verification, "BUDGET_BYTES", 100)
    partition = a_partition(store, config=NEVER)
    append(partition, bytes(1000))
    assert not read_bytes(partition, 0)

    await asyncio.sleep(verification.KEEP_FOR_CONSUMER_S - 1)
    if is_used:
        assert read_bytes(partition, 0)
        await asyncio.sleep(verification.KEEP_VERDICT_S - 1)
        assert read_bytes(partition, 0)

    await asyncio.sleep(2)
    assert not read_bytes(partition, 0), "it is verified again"
    await asyncio.sleep(1)
    assert not store.resources.handles.pinned


async def test_a_large_batch_that_could_not_be_read_is_soon_verified_again(virtual_time, store, monkeypatch):
    monkeypatch.setattr(verification, "BUDGET_BYTES", 100)
    partition = a_partition(store, config=NEVER)
    append(partition, bytes(1000))
    log = Path(partition.log.file.path)
    flip(log, 70)

    assert [read_bytes(partition, 0), read_bytes(partition, 0)] == [b"", b""], "the thread is at work"
    await asyncio.sleep(1)
    flip(log, 70)
    with pytest.raises(KafkaStorageError):
        read_bytes(partition, 0)

    await asyncio.sleep(verification.KEEP_VERDICT_S)
    assert not read_bytes(partition, 0)
    await asyncio.sleep(1)
    assert read_bytes(partition, 0)


async def test_a_first_batch_whose_length_leads_past_the_log_is_an_error_even_if_it_is_fresh(store):
    partition = a_partition(store, config=NEVER)
    append(partition, "old")
    read_bytes(partition, 0)
    position = partition.log.position
    append(partition, "fresh")

    flip(Path(partition.log.file.path), position + 10, bit=0)  # in the batch's length

    with pytest.raises(KafkaStorageError, match="would end at"):
        read_bytes(partition, 1, max_bytes=1)
