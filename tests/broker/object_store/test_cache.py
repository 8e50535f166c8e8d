"""Which blocks the cache keeps, and that its accounts match its blocks and its files."""

import asyncio
from random import Random
from types import SimpleNamespace

import pytest

from walrusmq.broker.object_store import cache as cache_module
from walrusmq.broker.object_store.cache import MIN_COST_BYTES, BlockCache
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.timing.clocks import SystemClock
from walrusmq.segments.log.handles import HandlePool


class Disk(OsFiles):
    free_blocks = 1000
    is_broken = False

    def free_bytes(self, path):
        if self.is_broken:
            raise OSError("the disk is broken")
        return self.free_blocks * MIN_COST_BYTES


class Cache(BlockCache):
    """It has room for four blocks, two of them passed, and two in memory. A block is named by a letter."""

    def __init__(self, folder):
        self.disk, self.folder = Disk(), folder
        shared = SimpleNamespace(files=self.disk, clock=SystemClock(), handles=HandlePool(self.disk, 10))
        super().__init__(shared, str(folder), lambda: 4 * MIN_COST_BYTES)

    async def add(self, names, *, is_awaited=True):
        """Returns the blocks that got room."""
        added = ""
        for name in names:
            if self.reserve((name, 0), 1, None, is_awaited=is_awaited):
                added += name
                try:
                    await self.fill((name, 0), name.encode() * 3)
                except OSError:
                    self.fill_in_memory((name, 0), name.encode() * 3)
        return added

    def read(self, names, *, to_end=True):
        for name in names:
            self.use((name, 0))
            self.get((name, 0)).is_finished = to_end
            if to_end:
                self.finish((name, 0))

    @property
    def names(self):
        return "".join(name for name in "abcdefgh" if self.get((name, 0)))


@pytest.fixture
async def cache(virtual_time, tmp_path, monkeypatch):
    monkeypatch.setattr(cache_module, "MAX_PASSED_BYTES", 2 * MIN_COST_BYTES)
    monkeypatch.setattr(cache_module, "MAX_MEMORY_BYTES", 2 * MIN_COST_BYTES)
    cache = Cache(tmp_path / "cache")
    yield cache
    await cache.stop()
    assert not cache.folder.exists()


async def test_a_block_waits_five_seconds_for_its_first_reader_and_read_ahead_gets_half_of_the_cache(cache):
    assert await cache.add("abc", is_awaited=False) == "ab"
    assert await cache.add("cde") == "cd"
    await asyncio.sleep(5)
    assert await cache.add("e") == ""
    await asyncio.sleep(0.125)
    assert (await cache.add("efg", is_awaited=False), cache.names) == ("ef", "cdef")


async def test_a_block_in_use_gives_way_only_to_a_waiting_reader_and_only_if_no_other_can(cache):
    await cache.add("abcd")
    cache.read("bacd", to_end=False)
    await asyncio.sleep(0.875)
    assert await cache.add("e", is_awaited=False) == ""
    cache.read("d")
    assert (await cache.add("e"), cache.names) == ("e", "abce")
    assert (await cache.add("f"), cache.names) == ("f", "acef")

    cache.read("ef", to_end=False)
    await asyncio.sleep(0.125)
    assert (await cache.add("g", is_awaited=False), cache.names) == ("g", "cefg")


async def test_a_scan_pushes_out_its_own_blocks_and_not_one_that_was_read_twice(cache):
    await cache.add("a")
    cache.read("aa")
    for name in "bcdefg":
        await cache.add(name)
        cache.read(name)
    assert cache.names == "aefg"

    await cache.add("b")
    cache.read("b")
    assert (await cache.add("h"), cache.names) == ("h", "bfgh")


async def test_the_files_take_half_of_the_free_space_but_one_block_always_fits(cache):
    cache.disk.free_blocks = 3
    assert await cache.add("abcd") == "ab"
    cache.read("ab")
    assert cache.reserve(("c", 0), 9 * MIN_COST_BYTES, None, is_awaited=True)
    assert (cache.names, cache.size_bytes) == ("c", 9 * MIN_COST_BYTES)

    assert await cache.add("d") == "", "a block that is being downloaded stays"
    cache.remove(("c", 0))
    assert await cache.add("de", is_awaited=False) == "d"


async def test_blocks_that_cant_be_written_stay_in_memory_and_the_oldest_goes_first(cache):
    await cache.add("ab")
    cache.disk.is_broken = True
    for name in "cde":
        cache.reserve((name, 0), 1, None, is_awaited=True)
        cache.read("ab" * (name == "c"))
    for name in "cde":
        cache.fill_in_memory((name, 0), f"<{name}>".encode())

    block = cache.get(("e", 0))
    assert (cache.names, cache.memory_bytes, block.files.pread(0, 1, 1)) == ("bde", 2 * MIN_COST_BYTES, b"e")
    assert (block.is_in_memory, cache.get(("b", 0)).is_in_memory) == (True, False)


async def test_the_accounts_and_the_files_match_the_blocks(cache):
    chance = Random(1)
    for _ in range(120):
        name = chance.choice("abcdefgh")
        cache.disk.is_broken = chance.random() < 0.3
        if name not in cache.names:
            await cache.add(name, is_awaited=chance.random() < 0.7)
        elif chance.random() < 0.2:
            cache.remove((name, 0))
        else:
            cache.read(name, to_end=chance.random() < 0.5)
        await asyncio.sleep(0.5)

        on_disk = [name for name in cache.names if not cache.get((name, 0)).is_in_memory]
        assert sorted(path.read_text() for path in cache.folder.iterdir()) == [name * 3 for name in on_disk]
        assert cache.size_bytes == len(cache.names) * MIN_COST_BYTES <= 4 * MIN_COST_BYTES
        assert cache.memory_bytes == cache.size_bytes - len(on_disk) * MIN_COST_BYTES <= 2 * MIN_COST_BYTES

    for name in cache.names:
        cache.remove((name, 0))
    cache.disk.is_broken = False
    assert await cache.add("abc", is_awaited=False) == "ab"
