"""When a segment is full, and what happens if nothing seals it."""

import itertools
from pathlib import Path

import pytest
from support.segments.segment_stores import NOW_MS, Image, a_partition, a_store, append, append_durably, roll

from walrusmq.segments.leader import partition as partition_module
from walrusmq.segments.leader import rollover_thresholds
from walrusmq.segments.leader.partition import SegmentStopped
from walrusmq.segments.log_config import FOREVER, Durability, LogConfig
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenSegment

UNLIMITED = LogConfig(max_segment_entries=FOREVER, segment_bytes=FOREVER, segment_ms=FOREVER)


async def test_a_segment_stops_by_itself_before_its_index_overflows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (rollover_thresholds, partition_module):
        monkeypatch.setattr(module, "MAX_ENTRIES", 10)
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, UNLIMITED)
    told = []
    partition.request_rollover = lambda partition, reason: told.append(reason)
    append(partition, *"abcdefghi")
    assert partition.rollover_due(NOW_MS + 10**12) is None
    append(partition, *"jkl")
    assert partition.rollover_due(NOW_MS) == RolloverReason.ENTRIES
    assert told == [RolloverReason.ENTRIES]
    with pytest.raises(SegmentStopped):
        append(partition, "m")
    assert (await roll(partition, image)).end_offset == 12
    await append_durably(partition, "m")
    await store.stop()


async def test_new_settings_apply_to_the_open_segment(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=UNLIMITED)
    told = []
    partition.request_rollover = lambda partition, reason: told.append(reason)
    for _ in range(5):
        append(partition, "x")
    partition.config = LogConfig(max_segment_entries=3, durability=Durability.NEVER)
    assert partition.rollover_due(NOW_MS) == RolloverReason.ENTRIES
    append(partition, "x")
    assert told == [RolloverReason.ENTRIES]
    await store.stop()


async def test_checkpoints_are_written_at_byte_intervals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 3000)
    store = a_store(tmp_path)
    for index, config in enumerate([UNLIMITED, LogConfig(durability=Durability.NEVER)]):
        partition = a_partition(store, config=config, index=index)
        places = set()
        for _ in range(12):
            await append_durably(partition, "x" * 900)
            places.add(partition.log.checkpoint_position)
        steps = sorted(places)
        assert len(steps) == 4
        assert all(3000 <= after - before < 4000 for before, after in itertools.pairwise(steps))
        await store.background.drained()
        has_checkpoint = store.files.exists(partition.log.folder.file(partition.log.segment.id, "checkpoint"))
        assert has_checkpoint == (config is UNLIMITED), "without syncs nothing can be trusted"
    await store.stop()


async def test_entries_count_from_the_segments_own_first_offset(store, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (rollover_thresholds, partition_module):
        monkeypatch.setattr(module, "MAX_ENTRIES", 5)
    image = Image(open=OpenSegment(2, 1, 0, 100, (1,)))
    partition = a_partition(store, image, LogConfig(max_segment_entries=2))

    states = []
    for _ in range(5):
        append(partition, "x")
        states.append((partition.rollover_due(NOW_MS) is not None, partition.is_open))

    assert states == [(False, True), (True, True), (True, True), (True, True), (True, False)]
