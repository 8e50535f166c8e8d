"""A sector that can't be read."""

import asyncio
import errno
import os
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from support.disks.sick_disk import sick
from support.nodes.embedded import Wire, fetch
from support.nodes.embedded_clusters import roll
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.nodes.sealed_replicas import content, log_of
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader import rollover_thresholds
from walrusmq.segments.log.expected_files import EXPECTED_FILE
from walrusmq.segments.log.recovery import LogRecovery

pytestmark = pytest.mark.medium

VALUE = b"x" * 100_000


class BadSector:
    """One byte of a file that can't be read until it is written."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, path: Path, position: int) -> None:
        self._inode, self._position = path.stat().st_ino, position
        self.is_bad = True
        pread, pwrite, sendfile = os.pread, os.pwrite, os.sendfile

        def write(fd: int, data: bytes, at: int) -> int:
            self.is_bad &= not self._covers(fd, at, len(data))
            return pwrite(fd, data, at)

        monkeypatch.setattr(os, "pread", lambda fd, size, at: self._check(fd, at, size) or pread(fd, size, at))
        monkeypatch.setattr(os, "sendfile", lambda to, *part: self._check(*part) or sendfile(to, *part))
        monkeypatch.setattr(os, "pwrite", write)

    def _covers(self, fd: int, at: int, size: int) -> bool:
        return os.fstat(fd).st_ino == self._inode and at <= self._position < at + size

    def _check(self, fd: int, at: int, size: int) -> None:
        if self.is_bad and self._covers(fd, at, size):
            raise OSError(errno.EIO, os.strerror(errno.EIO))


async def fetch_once(nodes: Nodes) -> list[int]:
    async with await Wire.to(nodes.leader) as wire:
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            part = only_partition(await wire.ask(fetch("t", 0, max_wait_ms=100), 12))
            return [offset for offset, _ in found_in(part)]
    return []


@pytest.mark.parametrize(("is_sealed", "position"), [(False, 150_000), (True, 0)])
async def test_a_bad_sector_is_served_from_another_replica_and_written_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_sealed: bool, position: int
) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1, walrus_rotation="off")
        for _ in range(3):
            await nodes.put(VALUE)
        if is_sealed:
            await roll(list(nodes.values()), "t", 2)
        data = nodes.log_path(2).read_bytes()
        sector = BadSector(monkeypatch, nodes.log_path(2), position)
        async with asyncio.timeout(PATIENCE_S):
            while not (found := await fetch_once(nodes)):
                pass
        assert found == [0, 1, 2]
        await until(lambda: not sector.is_bad and len(nodes.partition().sealed[0].holders) == 3)
        assert nodes.log_path(2).read_bytes() == data
        assert nodes[2].disk.fault is None


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_an_only_replica_is_named_in_the_log_and_nothing_of_it_is_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, is_sealed: bool
) -> None:
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        for _ in range(3):
            await nodes.put(VALUE)
        if is_sealed:
            await roll(list(nodes.values()), "t", 1)
        sector = BadSector(monkeypatch, nodes.log_path(1), 150_000)
        async with asyncio.timeout(PATIENCE_S):
            while f"{nodes.log_path(1)} can't be read" not in caplog.text:
                assert await fetch_once(nodes) == []
        sector.is_bad = False
        async with asyncio.timeout(PATIENCE_S):
            while not (found := await fetch_once(nodes)):
                pass
        assert found == [0, 1, 2]


async def test_in_a_cluster_the_scrubber_drops_the_unreadable_batch_of_an_only_replica(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with replicated_topic(tmp_path, 2, scrub_bytes_per_second=1 << 35) as nodes:
        await nodes.create(1, walrus_rotation="off")
        for _ in range(3):
            await nodes.put(VALUE)
        await roll(list(nodes.values()), "t", 1)
        sector = BadSector(monkeypatch, nodes.log_path(1), 150_000)
        await until(lambda: nodes.partition().sealed[0].generation > 0)
        sector.is_bad = False  # another file may get the old log's inode
        assert await nodes.read() == {0: VALUE, 2: VALUE}


@pytest.mark.parametrize(("suffix", "is_killed"), [(".checkpoint", True), (".index", True), (".times", False)])
async def test_an_unreadable_file_that_can_be_rebuilt_blocks_no_partition(tmp_path, monkeypatch, suffix, is_killed):
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", len(VALUE))
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        for _ in range(3):
            await nodes.put(VALUE)
        await until(nodes.log_path(1).with_suffix(".checkpoint").exists)
        await (nodes.kill(1) if is_killed else nodes.pop(1).stop())
        with sick(nodes.disks[1], ("pread",), errno.EIO, suffix):
            await nodes.start(1)
            assert await nodes.put(b"new") == 3
            assert await nodes.read() == {0: VALUE, 1: VALUE, 2: VALUE, 3: b"new"}


@pytest.mark.parametrize("name", ["segments.clean", "metadata.mark", "00000000000000000001.log"])
async def test_a_node_that_cannot_read_one_of_its_own_files_names_it_and_changes_nothing(tmp_path, name):
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        await nodes.put(b"kept")
        await nodes.pop(1).stop()
        with sick(nodes.disks[1], ("pread",), errno.EIO, name), pytest.raises(OSError, match=f"output error.*{name}"):
            await nodes.start(1)
        await nodes.start(1)
        assert await nodes.read() == {0: b"kept"}


async def test_a_clean_stop_keeps_the_proof_of_a_log_that_could_not_be_opened(tmp_path):
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        await nodes.put(b"a", b"b", b"c")
        path = nodes.log_path(1)
        await until(lambda: path.name.encode() in (content(path.parents[2] / EXPECTED_FILE) or b""))
        await nodes.kill(1)
        with sick(nodes.disks[1], ("pread",), errno.EIO, f"-0/{path.name}"):
            await nodes.start(1)
            assert (await nodes.send(b"refused")).error_code == ErrorCode.KAFKA_STORAGE_ERROR
            await nodes.pop(1).stop()
        os.truncate(path, 0)  # as a check of the file system may do
        await nodes.start(1)
        assert await nodes.put(b"new") >= 3


async def test_a_read_error_does_not_make_a_node_forget_that_a_log_is_short(tmp_path, monkeypatch):
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 2 * len(VALUE))
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        for sequence in range(3):
            last = await nodes.put(VALUE, producer=Producer(7, 0, sequence))
        path = nodes.log_path(1)
        await until(path.with_suffix(".checkpoint").exists)
        await nodes.kill(1)
        os.truncate(path, path.stat().st_size // 3)
        with sick(nodes.disks[1], ("pread",), errno.EIO, "0000000002.producers"):
            await nodes.start(1)
            assert nodes[1].led.unopened
        await until(lambda: not nodes[1].led.unopened)
        assert await nodes.put(b"new") > last


async def test_a_second_clean_stop_keeps_the_end_of_a_log_that_could_not_be_opened(tmp_path):
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        for value in (b"a", b"b", b"c"):
            await nodes.put(value)
        path = nodes.log_path(1)
        await nodes.pop(1).stop()
        os.truncate(path, path.stat().st_size // 3)
        with sick(nodes.disks[1], ("pread",), errno.EIO, f"-0/{path.name}"):
            await nodes.start(1)
            assert nodes[1].led.unopened
            await nodes.pop(1).stop()
        await nodes.start(1)
        assert await nodes.put(b"new") == 3


async def test_a_partition_that_opens_late_is_scanned_on_a_thread_and_knows_its_producers(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        await nodes.put(b"a", producer=Producer(7, 0, 0))
        await nodes.kill(1)
        threads, scan = set(), LogRecovery.scan
        with sick(nodes.disks[1], ("pread",), errno.EIO, "0000000001.producers"):
            nodes.log_path(1).with_suffix(".producers").write_bytes(b"unreadable")
            await nodes.start(1)
            monkeypatch.setattr(LogRecovery, "scan", lambda self: threads.add(threading.get_ident()) or scan(self))
        await until(lambda: not nodes[1].led.unopened)
        assert threads
        assert threading.get_ident() not in threads
        assert await nodes.put(b"a", producer=Producer(7, 0, 0)) == 0
        assert await nodes.put(b"b", producer=Producer(7, 0, 1)) == 1
        assert await nodes.read() == {0: b"a", 1: b"b"}


@pytest.mark.parametrize("victim", [1, 2])
async def test_a_list_of_gaps_with_a_bad_sector_is_replaced(tmp_path, monkeypatch, victim):
    async with replicated_topic(tmp_path, scrub_bytes_per_second=1 << 33, log_cleaner_backoff_ms=10**7) as nodes:
        await nodes.create(1, 2, 3, cleanup_policy="compact")
        for value in (b"old", b"new"):
            await nodes.put(value, key=b"a")
        await roll(list(nodes.values()), "t", 1)
        await nodes[1].partitions.cleaner.compact_all()
        await until(lambda: log_of(nodes[victim]).with_suffix(".gaps").exists())
        path = log_of(nodes[victim]).with_suffix(".gaps")
        with path.open("rb") as gaps:  # while it is open, no other file can get its inode
            data, sector = gaps.read(), BadSector(monkeypatch, path, 0)
            await until(lambda: not os.fstat(gaps.fileno()).st_nlink)
            await until(lambda: content(path) == data and len(nodes.partition().sealed[0].holders) == 3)
            sector.is_bad = False
