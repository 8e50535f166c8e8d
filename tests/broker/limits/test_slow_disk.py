"""A disk whose writes stall: producers wait for it, nobody else does."""

import os
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.reading import only_partition, read_all

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.runtime.disk.files import FOLDER_MODE, Buffer, OsFiles
from walrusmq.segments.leader import slow_writes
from walrusmq.segments.leader.partition import SLOW_WRITE_S

VERSION = 12
STALL_S = 0.2


@pytest.fixture(autouse=True)
def slow_writes_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Restore the real threshold, which conftest.py turns off."""
    monkeypatch.setattr(slow_writes, "SLOW_WRITE_S", SLOW_WRITE_S)
    monkeypatch.setattr("walrusmq.segments.leader.partition.SLOW_WRITE_S", SLOW_WRITE_S)


@pytest.fixture
def one_stall_is_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep all writes on the thread after `make_slow`."""
    monkeypatch.setattr(slow_writes, "TRIAL_WRITES", 1)


class StallingFiles(OsFiles):
    """Writes to the logs of topics take `stall_s`, or wait while `gate` is not set."""

    def __init__(self) -> None:
        self.stall_s = 0.0
        self.gate = threading.Event()
        self.gate.set()
        self.loop_stalls = 0
        self._logs: set[int] = set()
        self._loop_thread = threading.get_ident()

    def open(self, path: str, /, *, create: bool = False) -> int:
        fd = super().open(path, create=create)
        (self._logs.add if "/topics/" in path and path.endswith(".log") else self._logs.discard)(fd)
        return fd

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:  # type: ignore[override]
        if fd in self._logs:
            is_on_loop = threading.get_ident() == self._loop_thread
            self.loop_stalls += is_on_loop and self.stall_s > 0
            time.sleep(self.stall_s)
            if not is_on_loop:
                assert self.gate.wait(30)
        return super().pwrite(fd, data, position)


async def make_slow(wire: Wire, files: StallingFiles, topic: str = "t") -> None:
    """Append one batch whose write stalls the loop."""
    files.stall_s = STALL_S
    part = only_partition(await wire.ask(produce(topic, batch_of(b"first")), VERSION))
    assert (part.error_code, part.base_offset) == (0, 0)
    files.stall_s = 0.0


async def test_the_event_loop_only_waits_for_the_first_stalled_write(tmp_path: Path) -> None:
    files = StallingFiles()
    async with running_node(tmp_path, files=files) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        files.stall_s = STALL_S
        for number in range(4):
            wire.send(produce("t", batch_of(b"%d" % number)), VERSION)
        assert [part.base_offset for part in await _receive(wire, 4)] == [0, 1, 2, 3]
        assert files.loop_stalls == 1
        files.stall_s = 0.0
        assert [value for _, value in await read_all(wire, "t")] == [b"0", b"1", b"2", b"3"]


class WatchedFiles(OsFiles):
    """Records the blocking disk calls that are made on the event loop."""

    def __init__(self) -> None:
        self.made_on_loop: set[str] = set()
        self._loop_thread = threading.get_ident()

    def _note(self, call: str) -> None:
        if threading.get_ident() == self._loop_thread:
            self.made_on_loop.add(call)

    def open(self, path: str, /, *, create: bool = False) -> int:
        if create:
            self._note("open")
        return super().open(path, create=create)

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        self._note("mkdir")
        super().mkdir(path, mode)

    def unlink(self, path: str, /) -> None:  # type: ignore[override]
        self._note("unlink")
        os.unlink(path)

    def replace(self, source: str, target: str, /) -> None:  # type: ignore[override]
        self._note("replace")
        os.replace(source, target)

    def listdir(self, path: str, /) -> list[str]:  # type: ignore[override]
        self._note("listdir")
        return os.listdir(path)

    def fdatasync(self, fd: int, /) -> None:  # type: ignore[override]
        self._note("fdatasync")
        os.fsync(fd)

    def sync_folder(self, path: str, /) -> None:
        self._note("sync_folder")
        super().sync_folder(path)

    def remove_tree(self, path: str, /) -> None:
        self._note("remove_tree")
        super().remove_tree(path)


async def test_files_are_never_created_synced_or_removed_on_the_event_loop(tmp_path: Path) -> None:
    files = WatchedFiles()
    checks = {"monitor_check_ms": 20, "log_retention_check_interval_ms": 20, "log_cleaner_backoff_ms": 20}
    async with running_node(tmp_path, files=files, **checks) as node, await Wire.to(node) as wire:
        files.made_on_loop.clear()
        await create_topic(wire, "short", walrus_segment_entries="2", retention_bytes="0")
        await create_topic(wire, "compacted", walrus_segment_entries="2", cleanup_policy="compact")
        for _ in range(9):
            keyed = encode_batch([Record(0, 1_700_000_000_000, b"key", b"value", ())])
            for topic in ("short", "compacted"):
                assert only_partition(await wire.ask(produce(topic, keyed), VERSION)).error_code == 0
        await until(lambda: node.led.find("short", 0, -1).log_start_offset > 0)
        await until(lambda: node.metrics.compactions > 0)
        await wire.ask(DeleteTopicsRequest(topic_names=["short"], timeout_ms=10_000), 5)
        assert files.made_on_loop == set()


async def test_taking_over_a_partition_makes_no_blocking_disk_calls_on_the_event_loop(tmp_path: Path) -> None:
    files = WatchedFiles()
    async with three_nodes(tmp_path, files=files, **LONG_LEASES) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t")
        files.made_on_loop.clear()
        for offset in range(6):
            assert await put(nodes, "t", b"x") == offset
            await roll(nodes, "t", leading(nodes, "t").node_id % 3 + 1)
        assert files.made_on_loop == set()


async def _receive(wire: Wire, count: int) -> list[Any]:
    return [only_partition(await wire.receive(produce("t", None), VERSION)) for _ in range(count)]


@pytest.mark.parametrize("acks", [1, -1])
@pytest.mark.parametrize("fsync", ["batch", "interval", "never"])
@pytest.mark.usefixtures("one_stall_is_enough")
async def test_all_fsync_and_acks_modes_work_during_and_after_a_slowdown(
    tmp_path: Path, acks: int, fsync: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = StallingFiles()
    async with running_node(tmp_path, files=files, fsync=fsync) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await make_slow(wire, files)
        for number in range(1, 4):
            request = produce("t", batch_of(b"x"), acks=acks)
            assert only_partition(await wire.ask(request, VERSION)).base_offset == number
        assert node.store.slow_writes.is_slow()
        monkeypatch.setattr(slow_writes, "RECOVERY_S", 0.0)
        for number in range(4, 7):
            request = produce("t", batch_of(b"x"), acks=acks)
            assert only_partition(await wire.ask(request, VERSION)).base_offset == number
        assert not node.store.slow_writes.is_slow()
        assert node.metrics.entries_appended == 7
        assert len(await read_all(wire, "t")) == 7


@pytest.mark.usefixtures("one_stall_is_enough")
async def test_acks_0_stays_in_order_and_gets_backpressure(tmp_path: Path) -> None:
    files = StallingFiles()
    async with (
        running_node(tmp_path, files=files, max_unanswered_requests=20) as node,
        await Wire.to(node) as wire,
        await Wire.to(node) as reader,
    ):
        await create_topic(wire, "t")
        await make_slow(wire, files)
        files.gate.clear()
        for number in range(200):
            wire.send(produce("t", batch_of(b"%d" % number), acks=0), VERSION)
        await until(lambda: node.store.appends.waiting_batches == 20 and bool(node.listener.memory.kept_bytes))
        files.gate.set()
        await until(lambda: node.led.by_name["t"][0].high_watermark == 201)
        read = [value for _, value in await read_all(reader, "t")]
        assert read == [b"first", *(b"%d" % number for number in range(200))]


@pytest.mark.usefixtures("one_stall_is_enough")
async def test_rollovers_on_a_slow_disk_lose_and_duplicate_nothing(tmp_path: Path) -> None:
    files = StallingFiles()
    async with running_node(tmp_path, files=files) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_segment_entries="20")
        await make_slow(wire, files)
        files.stall_s = 0.001
        expected = []
        for number in range(100):
            value = b"%d" % number
            expected.append(value)
            wire.send(produce("t", batch_of(value, producer=Producer(7, 0, number))), VERSION)
        for part in await _receive(wire, 100):
            assert part.error_code == 0
        files.stall_s = 0.0
        assert len(node.led.by_name["t"][0].chain) > 1
        assert [value for _, value in await read_all(wire, "t")] == [b"first", *expected]


async def test_a_batch_that_times_out_during_a_slow_write_is_still_stored(tmp_path: Path) -> None:
    files = StallingFiles()
    async with running_node(tmp_path, files=files) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await make_slow(wire, files)
        files.gate.clear()
        request = produce("t", batch_of(b"late"))
        request.timeout_ms = 50
        part = only_partition(await wire.ask(request, VERSION))
        assert part.error_code == ErrorCode.REQUEST_TIMED_OUT
        files.gate.set()
        await until(lambda: node.led.by_name["t"][0].high_watermark == 2)
        assert only_partition(await wire.ask(produce("t", batch_of(b"x")), VERSION)).base_offset == 2
