"""Moving a partition's log start into its open segment."""

from __future__ import annotations

from support.segments.segment_stores import Image, a_partition, a_store, append, append_durably, roll

from walrusmq.segments.leader.chain_changes import move_log_start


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
