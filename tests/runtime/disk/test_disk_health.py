"""When a disk counts as sick. The tests take the looks themselves."""

import asyncio
import errno
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.disks.crash_disk import CrashDisk
from support.disks.sick_disk import HANGS, SYNCS, WRITES, sick
from support.waiting import PATIENCE_S, until

from walrusmq.runtime.disk.disk_health import CHECK_S, MAX_UNREADABLE_FILES, SYNCS_IN_A_ROW, DiskHealth
from walrusmq.runtime.disk.watched_files import RECENT_SYNCS, Call
from walrusmq.runtime.disk.whole_files import read_file, write_durably

TIMEOUT_LOOKS = 8


@pytest.fixture
def disk(tmp_path: Path) -> CrashDisk:
    return CrashDisk(tmp_path)


@pytest.fixture
def reported() -> list[str]:
    """The paths that ``health`` has reported as unreadable."""
    return []


@pytest.fixture
async def health(disk: CrashDisk, tmp_path: Path, reported: list[str]) -> AsyncIterator[DiskHealth]:
    health = DiskHealth(disk, str(tmp_path), (), lambda: TIMEOUT_LOOKS * CHECK_S)
    health.on_unreadable = lambda path, _: reported.append(path)
    yield health
    await health.stop()


async def check_until_healthy(health: DiskHealth) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while health.fault is not None:
            health.check()
            await asyncio.sleep(0.001)


async def test_a_call_hangs_after_the_timeout_and_until_it_returns(disk: CrashDisk, health: DiskHealth) -> None:
    with sick(disk, SYNCS, HANGS):
        syncing = asyncio.create_task(asyncio.to_thread(health.files.sync_folder, health.folder))
        await until(lambda: health.files.under_way)
        for _ in range(TIMEOUT_LOOKS):
            health.check()
        assert health.fault is None
        for _ in range(100):
            health.check()
            assert health.problem.endswith(f"is failing: fsync of {health.folder} has taken more than 2 s")
    await syncing
    await check_until_healthy(health)
    assert not disk.listdir(health.folder)


@pytest.mark.parametrize(
    ("error", "is_sick"),
    [(errno.EIO, True), (errno.EROFS, True), (errno.ENOSPC, False), (errno.EDQUOT, False), (errno.EMFILE, False)],
)
async def test_a_failed_write_makes_it_sick_unless_a_limit_was_the_reason(
    virtual_time, disk: CrashDisk, health: DiskHealth, error: int, is_sick: bool
) -> None:
    with sick(disk, WRITES, error):
        with pytest.raises(OSError, match=str(error)):
            write_durably(health.files, f"{health.folder}/file", b"data")
        for _ in range(20):  # the probes fail too
            health.check()
            assert (health.fault is not None) == is_sick
            await asyncio.sleep(0.001)
    await check_until_healthy(health)


async def test_read_errors_are_damage_until_many_files_have_them(
    disk: CrashDisk, health: DiskHealth, reported: list[str]
) -> None:
    paths = [f"{health.folder}/{number}.log" for number in range(MAX_UNREADABLE_FILES)]
    with sick(disk, ("pread",), errno.EIO, ".log"):
        for path in [paths[0]] * 10 + paths:
            assert health.fault is None
            write_durably(health.files, path, b"data")
            with suppress(OSError):
                read_file(health.files, path)
            health.check()
            if health._probing is not None:  # timeouts are counted in checks, so a running probe would seem to hang
                await health._probing
    assert f"pread of {paths[-1]} has failed" in health.problem
    assert set(reported) == set(paths[:-1])


async def test_timeouts_grow_with_the_latest_syncs_up_to_the_disks_timeout(health: DiskHealth) -> None:
    health.files.recent_syncs_s.extend([0.01] * RECENT_SYNCS)
    assert health.scaled_timeout_s(2) == 2
    health.files.recent_syncs_s.append(1.5)
    assert (health.scaled_timeout_s(2), health.usual_sync_s) == (1.5 * SYNCS_IN_A_ROW, 0.01)
    health.files.recent_syncs_s.append(3600)
    assert health.scaled_timeout_s(2) == health.timeout_s() * SYNCS_IN_A_ROW


async def test_an_idle_node_notices_that_its_disk_is_fast_again(health: DiskHealth) -> None:
    health.files.recent_syncs_s.extend([1000] * RECENT_SYNCS)
    await until(lambda: health.check() or health.usual_sync_s < 1000)


class Watched:
    """The health of a mock of a disk, checked by its own timer. ``events`` has what it has reported, and when."""

    def __init__(self, time):
        self.disk = Mock(pwrite=Mock(side_effect=lambda fd, data, position: len(data)))
        self.events = []
        self._time = time

        self.health = DiskHealth(self.disk, "data", ["inner"], lambda: 2)
        self.health.on_fault = lambda: self.note(self.health.fault.text)
        self.health.on_recovery = lambda: self.note("recovered")
        self.health.on_unreadable = lambda path, reason: self.note(f"{path}: {reason}")
        self.health.start()

    def note(self, event):
        self.events.append((self._time.elapsed_s, event))

    def fail(self, path, *, is_write):
        self.health.files.record_failure("call", path, OSError(errno.EIO, "broken"), is_write)

    def count_probes(self):
        return self.disk.open.call_count // 2


@pytest.fixture
async def watched(virtual_time):
    watched = Watched(virtual_time)
    await asyncio.sleep(CHECK_S / 2)
    yield watched
    await watched.health.stop()
    assert not watched.health.is_watching


async def test_a_disk_recovers_with_a_probe_of_each_folder_after_a_quiet_second(watched, caplog):
    watched.fail("first", is_write=True)
    watched.fail("second", is_write=True)
    await asyncio.sleep(0.5)
    watched.fail("third", is_write=True)
    watched.fail("unread", is_write=False)
    await watched.health.examine()

    await asyncio.sleep(30)
    assert watched.events == [(0.25, "call of first has failed: broken"), (2, "recovered")]
    assert caplog.messages == [f"the disk of data is failing: {watched.events[0][1]}", "the disk of data works again"]

    steps = [name for name, *_ in watched.disk.mock_calls if not name.endswith("_bytes")]
    assert steps == ["open", "pwrite", "fdatasync", "pread", "close", "unlink"] * 2
    assert [Path(call.args[0]).parent for call in watched.disk.unlink.call_args_list] == [
        Path("data"),
        Path("data/inner"),
    ]


@pytest.mark.parametrize(("gap_s", "is_failing"), [(14.75, True), (15, False)])
async def test_only_read_errors_of_one_minute_add_up(watched, gap_s, is_failing):
    for number in (0, 0, 1, 2, 3, 4):
        await asyncio.sleep(gap_s if number else CHECK_S)
        watched.fail(str(number), is_write=False)

    await asyncio.sleep(2)
    watched.fail("5", is_write=False)
    await asyncio.sleep(CHECK_S)

    events = [event for _, event in watched.events]
    assert events[:5] == [f"{number}: broken" for number in (0, 0, 1, 2, 3)]
    failure = "call of {} has failed: broken, as have reads of 4 other files"
    assert events[5:] == (
        [failure.format(4), "recovered", "5: broken"] if is_failing else ["4: broken", failure.format(5)]
    )


@pytest.mark.parametrize(("code", "is_failing"), [(None, False), (errno.ENOSPC, False), (errno.EIO, True)])
async def test_an_examination_finds_a_broken_disk_at_once(watched, code, is_failing):
    watched.disk.pread.side_effect = code and OSError(code, "broken")
    await asyncio.gather(watched.health.examine(), watched.health.examine())
    assert watched.events[-1:] == [(0.125, "a new file in data can't be written and read: broken")] * is_failing
    assert watched.disk.close.call_count == watched.disk.unlink.call_count == (1 if is_failing else 2)

    await watched.health.stop()
    watched.disk.reset_mock()
    await watched.health.examine()
    assert not watched.disk.open.called


async def test_a_log_that_cannot_be_written_fails_the_disk_for_as_long(watched):
    watched.health.is_log_failing = lambda: watched.health.check_count <= 8
    await asyncio.sleep(9)
    assert watched.events == [(0.25, "the metadata log can't be written"), (3.25, "recovered")]


@pytest.mark.parametrize(("sync_s", "probes"), [(0.24, 0), (0.25, 2)])
async def test_a_slow_disk_is_probed_every_five_seconds_until_it_is_fast(watched, sync_s, probes):
    assert (watched.health.usual_sync_s, watched.health.scaled_timeout_s(0.1)) == (0, 0.1)
    watched.health.files.recent_syncs_s.extend([0.1, 0.2, sync_s, sync_s])
    assert (watched.health.usual_sync_s, watched.health.scaled_timeout_s(1, steps=2)) == (0.2, 16 * sync_s)

    await asyncio.sleep(10)
    assert watched.count_probes() == probes


async def test_a_hanging_call_lengthens_timeouts_and_then_keeps_reports_off_the_disk(watched):
    health = watched.health
    health.files.under_way[0] = Call("fsync", "path")
    states = []
    for free_bytes in range(6):
        watched.disk.free_bytes.return_value = free_bytes
        states.append((health.is_stalled, health.scaled_timeout_s(3), health.space().free_bytes))
        await asyncio.sleep(CHECK_S)

    assert states == [(False, 3, 0), (False, 3, 1), (False, 3, 2), (False, 4, 3), (False, 6, 4), (True, 8, 4)]
    assert health.is_full()

    health.files.under_way.clear()
    watched.disk.free_bytes.side_effect = OSError(errno.EIO, "broken")
    assert (health.is_full(), health.space().free_bytes) == (False, 4)
