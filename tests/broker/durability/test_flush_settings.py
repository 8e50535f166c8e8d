"""Kafka's flush settings only add syncs."""

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, create_topic, running_node, settings
from support.wire.producing import put
from support.wire.reading import read_compacted

from walrusmq.broker.node import Node
from walrusmq.broker.settings.value_types import MAX_INT64


@pytest.mark.parametrize(
    ("of_node", "of_topic", "survives"),
    [
        ({}, {"flush_ms": str(MAX_INT64)}, True),
        ({}, {"flush_messages": "10000"}, True),
        ({"log_flush_interval_messages": 10_000}, {}, True),
        ({"fsync": "batch", "log_flush_interval_ms": 600_000}, {}, True),
        ({"fsync": "never"}, {"flush_messages": "1"}, True),
        ({"fsync": "interval", "fsync_interval_ms": 600_000}, {"flush_messages": "10000"}, False),
    ],
)
async def test_an_acknowledged_record_survives_a_power_loss_unless_fsync_says_otherwise(
    tmp_path, of_node, of_topic, survives
):
    disk = CrashDisk(tmp_path)
    node = Node(settings(tmp_path, **of_node), files=disk)
    await node.start()
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t", **of_topic)
        await put(wire, b"paid")

    disk.power_off()
    await node.kill()
    disk.power_on()

    async with running_node(tmp_path, files=disk, **of_node) as node, await Wire.to(node) as wire:
        assert [record.value for record in await read_compacted(wire, "t")] == [b"paid"] * survives
