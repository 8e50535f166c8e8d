"""No reader gets a damaged byte, whichever byte it is, and verification never holds the event loop for long."""

import asyncio
from itertools import product
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.sealed_replicas import content, flip
from support.segments.segment_stores import (
    NOW_MS,
    Image,
    StillClock,
    a_partition,
    a_store,
    append,
    append_durably,
    batch,
    read_all,
    read_batches,
    read_bytes,
    roll,
)

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.segments.leader.partition_lookups import offset_for_timestamp
from walrusmq.segments.log import running_sums, scanner, verification
from walrusmq.segments.log.verification import BATCH_COST_BYTES, FRESH_S, FreshOffsets
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import NodeCallbacks
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import OpenSegment

NEVER = LogConfig(durability=Durability.NEVER)
SIZE = len(batch("0"))
FIELDS = {"high offset": 1, "middle offset": 5, "low offset": 7, "length": 11, "epoch": 15, "magic": 16, "value": 67}


def append_numbers(partition, count=3):
    for number in range(count):
        append(partition, str(number), timestamps=[NOW_MS + number])
    return Path(partition.log.file.path)


def offsets(partition):
    """Each record's value is its true offset."""
    records = read_all(partition)
    assert [int(each.value) for each in records] == [each.offset for each in records]
    return [each.offset for each in records]


@pytest.mark.parametrize("number", range(3))
@pytest.mark.parametrize("field", FIELDS)
async def test_the_only_replica_loses_just_the_damaged_batch_and_its_file_is_named(tmp_path, field, number, caplog):
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, NEVER)
    log = append_numbers(partition)
    await roll(partition, image)
    assert offsets(partition) == [0, 1, 2]
    flip(log, number * SIZE + FIELDS[field])
    assert offsets(partition) == [each for each in range(3) if each != number]
    assert f"{log.name} is damaged" in caplog.text
    assert f"Consumers of t-0 skip offset {number}." in caplog.text
    await store.stop()


async def test_reads_go_around_damage_that_isnt_mended_and_the_log_names_its_offsets(tmp_path, caplog):
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, NEVER)
    log = append_numbers(partition, 300)
    await roll(partition, image)
    whole = content(log)
    log.write_bytes(whole[: SIZE + 30] + bytes(64) + whole[SIZE + 94 : -2 * len(batch("299"))])
    flip(log, 7 * SIZE + FIELDS["value"])
    damaged, left = content(log), [each for each in range(298) if each not in (1, 2, 7)]
    assert offsets(partition) == left
    assert "skip offsets 1 to 2, 7, 298 to 299." in caplog.text
    for offset in range(298):
        first = next(each for each in left if each >= offset)
        assert read_batches(partition, offset)[0].header.base_offset == first
        assert await offset_for_timestamp(partition, NOW_MS + offset) == (NOW_MS + first, first)
    assert (content(log), store.names_set_aside()) == (damaged, [])
    await store.stop()


async def test_reads_go_around_further_damage_too(tmp_path):
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, NEVER)
    log = append_numbers(partition, 5)
    await roll(partition, image)
    for number, left in ((1, [0, 2, 3, 4]), (2, [0, 3, 4])):
        flip(log, number * SIZE + FIELDS["value"])
        assert offsets(partition) == left
    await store.stop()


@pytest.mark.parametrize("field", ["high offset", "middle offset", "low offset", "epoch"])
async def test_a_start_doesnt_believe_a_damaged_header_of_the_last_batch(tmp_path, field, caplog):
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    for number in range(3):
        await append_durably(partition, str(number))
    disk.power_off()
    await store.stop()
    disk.restart_process()
    flip(Path(partition.log.file.path), 2 * SIZE + FIELDS[field])
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    assert (offsets(partition), partition.log_end_offset) == ([0, 1], 3)
    assert len(store.names_set_aside()) == 1
    assert "consumers skip offset 2." in caplog.text
    await append_durably(partition, "3")
    disk.power_off()
    await store.stop()
    disk.restart_process()
    store = a_store(tmp_path, disk)
    assert offsets(a_partition(store)) == [0, 1, 3], "the gap that the first start has left is no damage"
    await store.stop()


async def test_records_of_the_open_log_are_verified_once_they_arent_fresh(tmp_path):
    clock, rollovers = StillClock(), []
    store = a_store(tmp_path, clock=clock)
    partition = a_partition(store, config=NEVER)
    partition.request_rollover = lambda _, reason: rollovers.append(reason)
    log = append_numbers(partition, 1)
    read_bytes(partition, 0)
    append(partition, "1")
    flip(log, SIZE + FIELDS["value"])
    assert read_bytes(partition, 1) == content(log)[SIZE:]
    clock.ms += int(FRESH_S * 1000)
    with pytest.raises(KafkaStorageError, match=log.name):
        read_bytes(partition, 1)
    assert rollovers == [RolloverReason.RECOVERY]
    await store.stop()


async def test_damage_is_logged_once_even_if_the_segment_already_waits_for_its_seal(tmp_path, caplog):
    """A replicated segment waits like this for as long as all disks are full."""
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    log = append_numbers(partition)
    partition.stop()
    flip(log, SIZE + FIELDS["value"])
    for _ in range(2):
        with pytest.raises(KafkaStorageError):
            read_bytes(partition, 1)
    assert caplog.text.count(f"{log.name} (t) is damaged") == 1
    await store.stop()


async def test_a_lowered_offset_isnt_taken_for_a_gap(tmp_path):
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    log = append_numbers(partition, 2)
    log.write_bytes(content(log)[:SIZE] + bytes(8) + content(log)[SIZE + 8 :])
    with pytest.raises(KafkaStorageError):
        read_bytes(partition, 1)
    await store.stop()


async def test_a_search_by_time_never_answers_a_damaged_offset(tmp_path):
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, NEVER)
    log = append_numbers(partition)
    await roll(partition, image)
    flip(log, SIZE + FIELDS["middle offset"])
    with pytest.raises(KafkaStorageError):
        await offset_for_timestamp(partition, NOW_MS + 1)
    assert await offset_for_timestamp(partition, NOW_MS + 1) == (NOW_MS + 2, 2)
    await store.stop()


async def test_the_reads_of_one_response_share_a_budget(tmp_path, monkeypatch):
    monkeypatch.setattr(verification, "BUDGET_BYTES", 5 * BATCH_COST_BYTES)
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    append_numbers(partition)
    sizes = [len(read_bytes(partition, 0, minimum_one=is_first)) for is_first in (True, False, False, True)]
    assert sizes == [3 * SIZE, 2 * SIZE, 0, 3 * SIZE]
    assert store.resources.handles.pinned == 0
    await store.stop()


@pytest.mark.parametrize("field", FIELDS)
async def test_a_long_backlog_of_small_batches_is_verified_within_the_budget(tmp_path, monkeypatch, field):
    monkeypatch.setattr(scanner, "SKIM_BLOCK_BYTES", 10 * SIZE)
    monkeypatch.setattr(verification, "BUDGET_BYTES", 50 * verification.SKIMMED_BATCH_COST_BYTES)
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, NEVER)
    log = append_numbers(partition, 300)
    await roll(partition, image)
    with monkeypatch.context() as without_sums:
        without_sums.setattr(running_sums, "SUM_BLOCK_BYTES", 0)
        assert 45 * SIZE < len(read_bytes(partition, 0)) < 60 * SIZE
    assert offsets(partition) == list(range(300))
    flip(log, 7 * SIZE + FIELDS[field])
    assert offsets(partition) == [each for each in range(300) if each != 7]
    await store.stop()


@pytest.mark.parametrize("is_corrupt", [False, True])
async def test_a_batch_beyond_the_budget_is_verified_on_a_thread(tmp_path, monkeypatch, is_corrupt):
    monkeypatch.setattr(verification, "BUDGET_BYTES", SIZE - 1)
    store, ready = a_store(tmp_path), asyncio.Event()
    partition = a_partition(store, config=NEVER)
    log = append_numbers(partition)
    if is_corrupt:
        flip(log, FIELDS["value"])
    partition.watch(lambda _: ready.set())
    assert read_bytes(partition, 0) == b""
    await ready.wait()
    if is_corrupt:
        with pytest.raises(KafkaStorageError):
            read_bytes(partition, 0)
    else:
        assert len(read_batches(partition, 0)) == 1
    assert store.resources.handles.pinned == 0
    await store.stop()


def first_read(partition, offset):
    """The first batch that a consumer gets, or None if it has to ask again."""
    try:
        return next(iter(read_batches(partition, offset, 3000)), None)
    except KafkaStorageError:
        return None


async def first_read_for_another_node(partition, store, offset):
    held = LocalSegment("t", partition.topic_id, 0, partition.chain.sealed[0])
    store.held.forget(held.key)
    try:
        return next(decode_batches((await store.held.read(held, offset, 3000)).records))
    except KafkaStorageError:
        return None


@pytest.mark.parametrize("reader", ["open", "sealed", "another node"])
async def test_no_flipped_bit_in_a_header_makes_a_read_skip_or_change_a_batch(tmp_path, reader):
    """Three batches share an index entry. The damaged replica is never mended, so each read meets the damage."""
    store = a_store(tmp_path, callbacks=NodeCallbacks(on_corruption=lambda *_: True))
    image = Image(open=OpenSegment(1, 1, 0, 0, (1, 2)))
    partition = a_partition(store, image, NEVER)
    for _ in range(48):
        append(partition, *[bytes(480)] * 3)
    log = Path(partition.log.file.path)
    batches = list(decode_batches(content(log)))
    if reader != "open":
        await roll(partition, image)
    size = batches[0].header.size_bytes
    for number, at, bit in product((0, 3, 5, 47), (0, 7, 8, 10, 11, 15, 16, 23, 26), range(8)):
        flip(log, number * size + at, bit)
        for wanted in batches[number : number + 2]:
            if reader == "sealed":
                partition.chain.replace(0, image.sealed[0])
            offset = wanted.header.last_offset
            if reader == "another node":
                found = await first_read_for_another_node(partition, store, offset)
            else:
                found = first_read(partition, offset)
            assert found in (None, wanted), f"bit {bit} of byte {at} of batch {number}"
            assert found is None or wanted is not batches[number]
        flip(log, number * size + at, bit)
    await store.stop()


async def test_a_sealed_log_that_vanishes_after_its_first_read_is_reported(tmp_path):
    reports = []
    store = a_store(tmp_path, callbacks=NodeCallbacks(on_corruption=lambda *what: not reports.append(what[-1])))
    image = Image()
    partition = a_partition(store, image, NEVER)
    log = append_numbers(partition)
    await roll(partition, image)
    assert offsets(partition) == [0, 1, 2]
    partition.chain.log(0).file.close()  # as when many files are open
    log.unlink()
    assert read_bytes(partition, 0) == b""
    assert set(reports) == {f"only 0 of its {3 * SIZE} bytes are there"}
    await store.stop()


async def test_a_read_of_fresh_records_does_not_believe_the_older_headers_before_them(tmp_path):
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    log = append_numbers(partition, 2)
    read_bytes(partition, 0, SIZE)
    append(partition, "2")
    flip(log, SIZE + FIELDS["middle offset"])
    with pytest.raises(KafkaStorageError, match=log.name):
        read_bytes(partition, 2)
    await store.stop()


def test_a_record_counts_as_fresh_only_if_it_is_and_a_steady_reader_at_the_end_never_verifies(chance):
    for longest_pause_s in FRESH_S / 4, 2 * FRESH_S:
        fresh, now_s, appended_s = FreshOffsets(), 0.0, [0.0]
        assert not fresh.is_fresh(0, 1, now_s)

        for _ in range(100):
            appended_s.append(now_s)
            now_s += chance.uniform(0, longest_pause_s)
            end_offset = len(appended_s)

            trusted = [offset for offset in range(end_offset) if fresh.is_fresh(offset, end_offset, now_s)]
            assert all(now_s - appended_s[offset] < FRESH_S for offset in trusted)
            assert longest_pause_s > FRESH_S or end_offset - 1 in trusted
