"""A node without a lease appends nothing, and doesn't claim to know where a log ends."""

from pathlib import Path

import pytest
from support.segments.segment_stores import StillClock, a_partition, a_store, append, read_all, values

from walrusmq.protocol.errors import NotLeaderOrFollower, OffsetOutOfRange
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader.partition_reads import read_records


async def test_an_append_needs_an_unexpired_lease(tmp_path: Path) -> None:
    clock = StillClock()
    store = a_store(tmp_path, clock=clock)
    partition = a_partition(store)
    append(partition, "alone")
    store.resources.lease.valid_until_s = clock.monotonic() + 3
    append(partition, "in time")
    clock.ms += 3_000
    with pytest.raises(NotLeaderOrFollower):
        append(partition, "late")
    store.resources.lease.valid_until_s = clock.monotonic() + 3
    append(partition, "again")
    await store.stop()
    store = a_store(tmp_path)
    assert values(read_all(a_partition(store))) == [b"alone", b"in time", b"again"]
    await store.stop()


async def test_without_a_lease_no_offset_is_reported_as_out_of_range(tmp_path: Path) -> None:
    """Another node may have appended it. The consumer would reset its offset and read everything again."""
    clock = StillClock()
    store = a_store(tmp_path, clock=clock)
    partition = a_partition(store)
    append(partition, "a")
    store.resources.lease.valid_until_s = clock.monotonic() + 3
    with pytest.raises(OffsetOutOfRange):
        read_records(partition, 2, 1000, minimum_one=True)
    clock.ms += 3_000
    with pytest.raises(NotLeaderOrFollower):
        read_records(partition, 2, 1000, minimum_one=True)
    assert read_records(partition, 1, 1000, minimum_one=True) is None
    await store.stop()


async def test_a_batch_after_a_refused_one_is_not_treated_as_a_gap(tmp_path: Path) -> None:
    clock = StillClock()
    store = a_store(tmp_path, clock=clock)
    partition = a_partition(store)
    append(partition, "a", producer=Producer(7, 0, 0))
    store.resources.lease.valid_until_s = clock.monotonic()
    with pytest.raises(NotLeaderOrFollower):
        append(partition, "b", producer=Producer(7, 0, 1))
    store.resources.lease.valid_until_s = clock.monotonic() + 3
    with pytest.raises(NotLeaderOrFollower):
        append(partition, "c", producer=Producer(7, 0, 2))
    assert [append(partition, value, producer=Producer(7, 0, sequence)).base_offset
            for sequence, value in ((1, "b"), (2, "c"))] == [1, 2]  # fmt: skip
    await store.stop()
