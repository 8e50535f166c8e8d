"""Sealed segments that a node reads for the leader of their partition."""

import errno
import os
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.sealed_replicas import flip
from support.segments.segment_stores import TOPIC_ID, Image, a_partition, a_store, append, roll
from support.segments.transactional_log import abort, write

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import ProducerBatch, ProducerSnapshot
from walrusmq.segments.reads import committed_reads
from walrusmq.segments.resources import NodeCallbacks
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import Abort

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


@pytest.mark.parametrize("is_retry", [False, True])
@pytest.mark.parametrize("seed", range(4))
async def test_the_producers_of_an_accepted_offer_survive_a_power_cut(
    tmp_path: Path, seed: int, is_retry: bool
) -> None:
    disk = CrashDisk(tmp_path, seed)
    store = a_store(tmp_path, disk)
    offer = "t", TOPIC_ID, 0, 2, 10, encode_snapshot([ProducerSnapshot(7, 0, 0, (ProducerBatch(0, 9, 0, 10, 0),))])
    if is_retry:
        disk.fail("pwrite", errno.ENOSPC, path=".producers")
        with pytest.raises(OSError, match="No space"):
            await store.accept_offer(*offer)

    await store.accept_offer(*offer)
    disk.power_off()
    await store.stop()
    disk.power_on()
    await a_store(tmp_path, disk).stop()  # it replays the journal
    assert [path.stem for path in tmp_path.glob("topics/*/*.producers")] == ["0000000002"]  # noqa: ASYNC240


async def released(store, partition, index=0) -> LocalSegment:
    """Seal the partition's first segment, and leave the partition to another node."""
    sealed = await roll(partition, Image())
    store.release(TOPIC_ID, index)
    return LocalSegment("t", TOPIC_ID, index, sealed)


async def test_a_read_has_whole_batches_and_their_aborts_up_to_a_limit(store, monkeypatch) -> None:
    async def read(offset: int, max_bytes: int = 1 << 20):
        found = await store.held.read(held, offset, max_bytes)
        return (
            [each.header.base_offset for each in decode_batches(found.records)],
            found.next_offset,
            list(found.aborts),
        )

    partition = a_partition(store)
    for _ in range(2):
        write(partition, 1, b"aborted")
        abort(partition, 1)
    append(partition, "a", "b")
    held = await released(store, partition)
    first, second = Abort(1, 0, 1), Abort(1, 2, 3)

    assert await read(0) == ([0, 1, 2, 3, 4], 6, [first, second])
    assert await read(2) == ([2, 3, 4], 6, [second])
    assert await read(5, 1) == ([4], 6, [])
    assert await read(6) == ([], 6, [])

    monkeypatch.setattr(committed_reads, "MAX_ABORTS_PER_READ", 1)
    assert await read(0) == ([0, 1], 2, [first])
    assert not store.resources.handles.pinned


async def test_a_segment_stays_open_between_reads_until_it_is_forgotten(store) -> None:
    segments = []
    for index in range(2):
        partition = a_partition(store, index=index)
        append(partition, "a", "b", timestamps=[5, 9])
        segments.append(await released(store, partition, index))

    for held in segments * 2:
        assert await store.held.first_since(held, 6, 0) == (9, 1)
    assert len(store.resources.handles) == 2

    for _ in range(2):
        store.held.forget(segments[0].key)
    assert len(store.resources.handles) == 1

    store.held.close()
    assert len(store.resources.handles) == 0


@pytest.mark.parametrize("fault", ["flipped", "removed"])
async def test_damage_that_a_read_meets_is_reported_for_repair(store, fault: str) -> None:
    reported = []
    store.resources.callbacks = NodeCallbacks(on_corruption=lambda _, segment, why: reported.append(segment))
    partition = a_partition(store)
    append(partition, "a")
    path = partition.log.file.path
    held = await released(store, partition)
    await store.held.read(held, 0, 1000)

    if fault == "flipped":
        flip(Path(path), held.segment.size_bytes - 2)
    else:
        store.resources.handles.close()
        os.unlink(path)

    with pytest.raises(KafkaStorageError, match="is damaged"):
        await store.held.read(held, 0, 1000)
    assert (reported, store.resources.handles.pinned) == ([held.segment], 0)
