"""Which blocks are downloaded ahead of a consumer, and what a failed download does. No store or file is real."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.object_store import reads
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.object_store.objects import BLOCK_BYTES, Block, Table
from walrusmq.broker.object_store.reads import StoredReads
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.segments.reads.reading import NOTHING_HERE
from walrusmq.segments.segment import SealedSegment


class Reader:
    """A partition with its store and its cache. A letter names a segment, and a block has one offset."""

    last_stable_offset = 10**6

    def __init__(self, bench, monkeypatch, *block_counts, block_bytes=BLOCK_BYTES, held="", room=99):
        self.bench, self.chain, self.room = bench.build(), self, room
        self.sealed, self.tables, self.known, self.cached, self.errors = [], {}, {}, {}, {}
        for at, (key, count) in enumerate(zip("abcdefgh", block_counts, strict=False)):
            facts = at, 1, 0, 100 * at, 100 * at + 100, count * block_bytes, 0, 0, (2,) * (key in held)
            self.sealed.append(SealedSegment(*facts, stored_key=key * bool(count)))
            self.tables[key] = Table()
            firsts = range(100 * at, 100 * at + count)
            self.tables[key].blocks = [Block(0, block_bytes, first, first + 1, 0, 0, 0, 0) for first in firsts]

        self.get, self.failed, self.worked = self.cached.get, bench.noting("can't"), lambda _: None
        self.use = self.finish = self.notify = lambda *_: None
        monkeypatch.setattr(reads, "cut_region", self.cut)
        shared = SimpleNamespace(clock=bench.parts.clock, verifier=SimpleNamespace(allowance=min))
        self.reads = StoredReads(shared, self, self, self)

    def __str__(self):
        return "t-0"

    def fail(self, step):
        if step in self.errors:
            raise self.errors.pop(step)

    def at_offset(self, offset):
        return offset // 100

    def known_table(self, segment):
        return self.known.get(segment.stored_key)

    async def table(self, segment):
        self.fail(segment.stored_key)
        return self.known.setdefault(segment.stored_key, self.tables[segment.stored_key])

    async def block(self, segment, block):
        name = f"{segment.stored_key}{block.first_offset % 100}"
        self.bench.note(name)
        await asyncio.sleep(0.01)
        self.fail(name)

    def reserve(self, key, size_bytes, indexes, is_awaited):
        if is_awaited or len(self.cached) < self.room:
            self.cached[key] = SimpleNamespace(file=None, files=None, used_s=None, ahead_bytes=0, indexes=indexes)
        return self.get(key)

    def remove(self, key):
        del self.cached[key]

    async def fill(self, key, data):
        filled_s = self.bench.parts.clock.monotonic()
        vars(self.cached[key]).update(file=SimpleNamespace(path="/block"), is_in_memory=False, filled_s=filled_s)

    def cut(self, files, file, index, place, offset, **_):
        self.fail("cut")
        self.cached["abcdefgh"[offset // 100], offset % 100].used_s = 0
        return SimpleNamespace(position=0, size=1)

    def read(self, offset):
        return self.reads.read(self, self.sealed[offset // 100], offset, 100, True)

    async def downloads(self, offset):
        """Read a block twice, once it is there."""
        while self.read(offset) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        self.read(offset)
        return " ".join(untimed(await self.bench.after(0.02)))


@pytest.mark.parametrize(
    ("counts", "options", "downloads"),
    [
        (
            [40],
            {},
            ["a0 a1", "a2 a3", "a4 a5 a6", "a7 a8 a9 a10 a11", " ".join(f"a{at}" for at in range(12, 21)), "a21"],
        ),
        ([40], {"room": 3}, ["a0 a1", "a2", "", "a3"]),
        ([2, 0, 1, 9], {}, ["a0 a1", "c0 d0"]),
        ([2, 1, 1], {"held": "b"}, ["a0 a1", ""]),
        ([1] * 8, {"block_bytes": 10}, ["a0 b0 c0"]),
    ],
)
async def test_the_distance_doubles_with_each_block_that_a_consumer_reaches(
    bench, monkeypatch, counts, options, downloads
):
    reader = Reader(bench, monkeypatch, *counts, **options)
    assert [await reader.downloads(offset) for offset in range(len(downloads))] == downloads
    assert reader.read(99) is NOTHING_HERE
    await reader.reads.stop()


async def test_a_failed_download_is_reported_and_gives_up_its_room(bench, monkeypatch):
    reader = Reader(bench, monkeypatch, 2, 1, 1)
    reader.errors = {name: StoreError(f"no {name}") for name in ("a0", "a1", "b")}
    assert reader.read(0) is None
    assert "can't be read no a0" in untimed(await bench.after(0.1))
    assert not reader.cached
    with pytest.raises(KafkaStorageError, match=r"^t-0 can't be read at offset 0: no a0$"):
        reader.read(0)

    await asyncio.sleep(0.5)
    assert "can't be read no a1" in await reader.downloads(0)
    assert list(reader.cached) == [("a", 0)]
    assert "can't be read no b" in await reader.downloads(1)


@pytest.mark.parametrize(("error", "raised"), [(CorruptLog(5, "bad"), KafkaStorageError), (OSError("bad"), OSError)])
async def test_a_block_that_cannot_be_read_from_the_cache_is_downloaded_again(bench, monkeypatch, error, raised):
    reader = Reader(bench, monkeypatch, 1)
    await reader.downloads(0)
    reader.errors["cut"] = error

    with pytest.raises(raised, match="bad"):
        reader.read(0)

    warning = f"WARNING /block is damaged, and is downloaded again: {error} " * (raised is KafkaStorageError)
    assert await reader.downloads(0) == f"{warning}a0"
