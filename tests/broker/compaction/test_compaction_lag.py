"""``min.compaction.lag.ms`` counts a record's age as retention does."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.timing.clocks import MovedClock
from support.wire.producing import put_batch
from support.wire.reading import read_compacted

from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.testing.state.maintenance import roll_over

DAY_MS = 86_400_000


async def put_versions(node, wire, timestamp_ms):
    await create_topic(wire, "t", cleanup_policy="compact", min_compaction_lag_ms=str(DAY_MS))
    await put_batch(wire, encode_batch([Record(place, timestamp_ms, b"ada", b"%d" % place) for place in range(3)]))
    await roll_over(node.services, "t")


async def count_after_compaction(node, wire):
    await node.partitions.cleaner.compact_all()
    return len(await read_compacted(wire, "t"))


@pytest.mark.parametrize("age_days", [0, 30])
async def test_versions_stay_for_the_lag_after_they_were_written_however_old_their_timestamps(tmp_path, age_days):
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await put_versions(node, wire, clock.now_ms() - age_days * DAY_MS)
        assert await count_after_compaction(node, wire) == 3

    clock.ms += DAY_MS // 2
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        assert await count_after_compaction(node, wire) == 3
        clock.ms += DAY_MS
        assert await count_after_compaction(node, wire) == 1


async def test_a_strict_test_broker_goes_by_the_timestamps_as_kafka_does(tmp_path):
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        node.settings.has_kafkas_expiry = True
        await put_versions(node, wire, clock.now_ms() - 30 * DAY_MS)
        assert await count_after_compaction(node, wire) == 1
