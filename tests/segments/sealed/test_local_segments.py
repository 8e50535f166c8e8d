"""Sealed segments that a node reads for the leader of their partition."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import TOPIC_ID, Image, a_partition, a_store, append, roll

from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import ProducerBatch, ProducerSnapshot
from walrusmq.segments.sealed.local_segments import LocalSegment

LENGTH_AT = 8
"""The position of the length field in a batch header."""


async def test_a_batch_with_a_damaged_header_is_not_sent(tmp_path: Path) -> None:
    image = Image()
    store = a_store(tmp_path)
    partition = a_partition(store, image)
    first = append(partition, b"good" * 100)
    append(partition, b"damaged" * 100)
    log = Path(partition.log.file.path)
    sealed = await roll(partition, image)
    data = bytearray(log.read_bytes())  # noqa: ASYNC240
    second = int.from_bytes(data[LENGTH_AT : LENGTH_AT + 4]) + LENGTH_AT + 4
    data[second + LENGTH_AT + 1] ^= 0x10
    log.write_bytes(data)  # noqa: ASYNC240

    stretch = await store.held.read(LocalSegment("t", TOPIC_ID, 0, sealed), 0, 1 << 20)

    assert stretch.records == data[:second]
    assert stretch.next_offset == first.end_offset
    await store.stop()


@pytest.mark.parametrize("seed", range(4))
async def test_the_producers_of_an_accepted_offer_survive_a_power_cut(tmp_path: Path, seed: int) -> None:
    disk = CrashDisk(tmp_path, seed)
    store = a_store(tmp_path, disk)
    await store.accept_offer(
        "t", TOPIC_ID, 0, 2, 10, encode_snapshot([ProducerSnapshot(7, 0, 0, (ProducerBatch(0, 9, 0, 10, 0),))])
    )
    disk.power_off()
    await store.stop()
    disk.power_on()
    assert [path.stem for path in tmp_path.glob("topics/*/*.producers")] == ["0000000002"]  # noqa: ASYNC240
