"""When a disk counts as sick. The tests take the looks themselves."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.disks.sick_disk import HANGS, SYNCS, WRITES, sick
from support.waiting import PATIENCE_S, until

from walrusmq.runtime.disk.disk_health import CHECK_S, MAX_UNREADABLE_FILES, SYNCS_IN_A_ROW, DiskHealth
from walrusmq.runtime.disk.watched_files import RECENT_SYNCS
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
