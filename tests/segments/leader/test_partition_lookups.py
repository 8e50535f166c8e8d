"""The age of a partition's segments, the ends of merged epochs, and lookups that meet damage."""

import os
from dataclasses import replace
from pathlib import Path

import pytest
from support.nodes.sealed_replicas import flip
from support.segments.segment_stores import NOW_MS, TOPIC_ID, Image, a_partition, a_store, append, append_durably, roll

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.segments.leader.partition_lookups import (
    end_offset_for_epoch,
    is_open_past,
    offset_for_timestamp,
    offset_of_max_timestamp,
    open_written_ms,
    written_ms,
)
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import NodeCallbacks
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import EpochSpan, OpenSegment, SealedSegment

ANY_TIME = LogConfig(durability=Durability.NEVER, timestamp_after_max_ms=NOW_MS)
WRITTEN_MS = 7000


def set_written(path):
    os.utime(path, (WRITTEN_MS / 1000, WRITTEN_MS / 1000))


@pytest.mark.parametrize(
    ("timestamp", "age_from"), [(500, WRITTEN_MS), (9000, 9000), (-1, WRITTEN_MS), (2 * NOW_MS, WRITTEN_MS)]
)
@pytest.mark.parametrize("has_restarted", [False, True])
async def test_the_open_segment_is_as_old_as_its_newest_record_or_its_last_write(
    store, timestamp, age_from, has_restarted
):
    partition = a_partition(store, config=replace(ANY_TIME, timestamp_after_max_ms=2 * NOW_MS))
    assert (is_open_past(partition, NOW_MS), open_written_ms(partition)) == (False, None)

    append(partition, "a", timestamps=[timestamp], now_ms=WRITTEN_MS)
    if has_restarted:
        partition.log.written_ms = -1
        set_written(partition.log.file.path)
    assert [is_open_past(partition, age_from + later) for later in (0, 1)] == [False, True]


async def test_an_open_segment_of_unknown_age_stays(store):
    partition = a_partition(store, config=ANY_TIME)
    append(partition, "a", timestamps=[-1], now_ms=WRITTEN_MS)
    partition.log.written_ms = -1
    partition.log.file.close()
    os.unlink(partition.log.file.path)
    assert (is_open_past(partition, NOW_MS), open_written_ms(partition)) == (False, None)


async def test_a_sealed_segment_is_as_old_as_its_file_and_the_next_has_no_age_yet(store):
    image = Image()
    partition = a_partition(store, image, ANY_TIME)
    append(partition, "a")
    sealed = await roll(partition, image)
    set_written(partition.log.folder.log_of(sealed))

    assert (await written_ms(partition, sealed), open_written_ms(partition)) == (WRITTEN_MS, None)
    with pytest.raises(KafkaStorageError):
        await written_ms(partition, replace(sealed, generation=1))


async def test_the_holder_of_a_segment_answers_for_it(store):
    class Holder:
        async def written_ms(self, partition, segment):
            return 1000 * segment.id

        async def first_since(self, partition, segment, timestamp, start_offset):
            return timestamp, start_offset + 1

    store.node_id = 1
    store.resources.callbacks = NodeCallbacks(remote_reader=Holder())
    sealed = SealedSegment(4, 2, 0, 0, 10, 100, 50, 0, (2,))
    partition = a_partition(store, Image([sealed], OpenSegment(5, 1, 1, 10, (1,)), log_start_offset=3))

    assert await written_ms(partition, sealed) == 4000
    assert [await offset_for_timestamp(partition, each) for each in (50, 51)] == [(50, 4), None]
    assert await offset_of_max_timestamp(partition) == (50, 4)


async def test_each_epoch_of_a_merged_segment_keeps_its_end(store):
    spans = (EpochSpan(2, 5, 8), EpochSpan(4, 8, 12), EpochSpan(6, 12, 20))
    sealed = [
        SealedSegment(1, 1, 0, 0, 5, 0, -1, -1, (1,)),
        SealedSegment(7, 1, 6, 5, 20, 0, -1, -1, (1,), epochs=spans),
    ]
    partition = a_partition(store, Image(sealed, OpenSegment(9, 1, 8, 20, (1,))))

    ends = [end_offset_for_epoch(partition, epoch) for epoch in range(9)]

    assert ends == [(0, 5), (0, 5), (2, 8), (2, 8), (4, 12), (4, 12), (6, 20), (6, 20), (8, 20)]


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_a_lookup_that_meets_damage_fails_and_starts_a_repair(store, is_sealed):
    repairs = []
    store.resources.callbacks = NodeCallbacks(on_corruption=lambda _, segment, why: repairs.append(segment.id))
    image = Image()
    partition = a_partition(store, image, ANY_TIME)
    partition.request_rollover = lambda _, reason: repairs.append(reason)
    append(partition, "a", timestamps=[5])
    path, size_bytes = Path(partition.log.file.path), partition.log.position
    if is_sealed:
        await roll(partition, image)

    flip(path, size_bytes - 2)

    with pytest.raises(KafkaStorageError, match="can't be searched"):
        await offset_for_timestamp(partition, 5)
    assert repairs == [1 if is_sealed else RolloverReason.RECOVERY]


async def test_the_first_lookup_after_a_clean_stop_loads_the_indexes(tmp_path):
    store = a_store(tmp_path)
    append(a_partition(store), "a", "b", timestamps=[5, 9])
    await store.stop()

    store = a_store(tmp_path)
    partition = a_partition(store)
    found = await offset_for_timestamp(partition, 6)
    await store.stop()

    assert (found, partition.saved_state) == ((9, 1), None)


async def test_the_largest_timestamp_of_a_recovered_log_counts_while_a_later_record_waits_for_its_sync(store, disk):
    await append_durably(a_partition(store), "a", "b", timestamps=[9, 5])
    store.release(TOPIC_ID, 0)
    partition = a_partition(store)

    with disk.held("fdatasync"):
        append(partition, "c", timestamps=[20])
        assert await offset_of_max_timestamp(partition) == (9, 0)
