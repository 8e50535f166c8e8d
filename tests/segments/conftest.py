"""A store for the tests that never restart theirs."""

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import a_store


@pytest.fixture
def disk(tmp_path):
    return CrashDisk(tmp_path)


@pytest.fixture
async def store(tmp_path, disk):
    """A store on `disk`, whose clock stands still. Its periodic sync never comes."""
    started = a_store(tmp_path, disk, fsync_interval_ms=3_600_000)
    yield started
    await started.stop()
