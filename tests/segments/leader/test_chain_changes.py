"""Changes to a partition's chain of sealed segments, and the removal of their files."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
from support.segments.segment_stores import Image, a_partition, a_store, append, append_durably, read_all, roll, values

from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader.chain_changes import move_log_start, switch_generation, switch_holders
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import merge_pieces


async def test_a_segment_that_was_sealed_below_the_log_start_is_dropped_though_the_start_stays(tmp_path):
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image)
    await append_durably(partition, "deleted")
    assert move_log_start(partition, 1) == []
    sealed = await roll(partition, image)
    assert move_log_start(partition, 1) == [sealed]
    await store.stop()


async def test_the_log_start_never_lifts_the_last_stable_offset_above_the_high_watermark(tmp_path):
    store = a_store(tmp_path)
    partition = a_partition(store)
    append(partition, "not synced yet")
    move_log_start(partition, 1)
    assert partition.last_stable_offset == partition.high_watermark == 0
    await store.stop()


DELAY_S = 30


async def with_three_segments(store):
    image = Image()
    partition = a_partition(store, image, LogConfig(file_delete_delay_ms=DELAY_S * 1000))
    for sequence, value in enumerate("abc"):
        await append_durably(partition, value, producer=Producer(7, 0, sequence))
        await roll(partition, image)
    return partition, image.sealed


def rewritten(partition, pieces, **changes):
    """The next generation of these segments, with its file."""
    folder = partition.log.folder
    data = b"".join(Path(folder.log_of(piece)).read_bytes() for piece in pieces)
    segment = replace(merge_pieces(pieces), generation=1, size_bytes=len(data), **changes)
    Path(folder.log_of(segment)).write_bytes(data)
    return segment


def stems(partition, suffix):
    return sorted(path.stem.lstrip("0") for path in Path(partition.log.folder.path).glob(f"*.{suffix}"))


@pytest.mark.parametrize(
    ("change", "chain", "records", "logs", "producer_files"),
    [
        ("expired", [3], "c", ["3", "4"], ["3", "4"]),
        ("emptied", [1, 3], "ac", ["1", "3", "4"], ["3", "4"]),
        ("compacted", [1, 2, 3], "abc", ["1", "2-1", "3", "4"], ["2", "3", "4"]),
        ("salvaged", [1, 2, 3], "abc", ["1", "2", "2-1", "3", "4"], ["2", "3", "4"]),
        ("merged", [1, 3], "abc", ["1", "3-1", "4"], ["3", "4"]),
        ("unknown", [1, 2, 3], "abc", ["1", "2", "3", "4"], ["2", "3", "4"]),
    ],
)
async def test_the_chain_changes_at_once_and_obsolete_files_go_after_the_delay(
    virtual_time, store, change, chain, records, logs, producer_files
):
    partition, sealed = await with_three_segments(store)
    if change == "salvaged":
        store.resources.salvaged_logs.add(partition.log.folder.log_of(sealed[1]))

    if change == "expired":
        move_log_start(partition, 2)
    elif change in ("emptied", "unknown"):
        switch_generation(partition, 2 if change == "emptied" else 9, None)
    else:
        segment = rewritten(partition, sealed[1:] if change == "merged" else sealed[1:2])
        switch_generation(partition, segment.id, segment)

    assert [segment.id for segment in partition.chain.sealed] == chain
    assert b"".join(values(read_all(partition))).decode() == records

    await asyncio.sleep(DELAY_S - 1)
    assert set(stems(partition, "log")) >= {"1", "2", "3"}

    await asyncio.sleep(2)
    assert (stems(partition, "log"), stems(partition, "producers")) == (logs, producer_files)


async def test_pieces_stay_on_a_node_that_lacks_their_merged_log(virtual_time, store):
    store.node_id = 1
    partition, sealed = await with_three_segments(store)
    merged = replace(merge_pieces(sealed[1:]), generation=1, holders=(2,))

    switch_generation(partition, merged.id, merged)
    await asyncio.sleep(2 * DELAY_S)

    assert partition.chain.sealed == [sealed[0], merged]
    assert stems(partition, "log") == ["1", "2", "3", "4"]


async def test_new_holders_wake_the_readers_of_a_known_segment(store):
    partition, sealed = await with_three_segments(store)
    wakes = []
    partition.watch(wakes.append)

    switch_holders(partition, replace(sealed[0], id=9, holders=(2,)))
    switch_holders(partition, replace(sealed[0], holders=(1, 2)))

    assert [segment.holders for segment in partition.chain.sealed] == [(1, 2), (1,), (1,)]
    assert wakes == [partition]


@pytest.mark.parametrize("failed_writes", [1, 2], ids=["before the removal", "once that has made room"])
async def test_producer_state_that_a_seal_could_not_write_is_saved_when_its_logs_go(
    virtual_time, store, disk, failed_writes
):
    image = Image()
    partition = a_partition(store, image, LogConfig(file_delete_delay_ms=0))
    await append_durably(partition, "a", producer=Producer(7, 0, 0))
    disk.fail("open", path="2.producers", times=failed_writes)
    await roll(partition, image)
    assert stems(partition, "producers") == []

    disk.fail("unlink", path="1.log", times=100 if failed_writes == 1 else 0)
    move_log_start(partition, 1)
    await asyncio.sleep(0.01)

    assert stems(partition, "producers") == ["2"]
