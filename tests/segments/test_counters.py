"""What a store counts and says about its disk: syncs, refused writes, and removals that have to be repeated."""

import asyncio
import errno
import os

from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import a_store

from walrusmq.segments.counters import MAX_RECENT_SYNCS, RecentSyncs, StoreCounters
from walrusmq.segments.full_disk import RefusedWrites
from walrusmq.segments.removals import MAX_REMOVAL_DELAY_S


async def test_the_time_in_syncs_includes_the_one_that_is_running(virtual_time):
    counters = StoreCounters()
    assert {getattr(counters, name) or 0 for name in StoreCounters.__slots__} == {0}

    readings = []
    for seconds in (2, 3):
        began_s = counters.begin_sync()
        virtual_time.block(seconds)
        readings += [counters.synced_s(), counters.end_sync(began_s)]
        virtual_time.block(100)
        readings += [counters.synced_s(), counters.syncs]
    assert readings == [2, 2, 2, 1, 5, 3, 5, 2]


def test_each_sync_is_passed_on_once_and_in_bulk():
    passed = []
    recent = RecentSyncs(lambda seconds, entries: passed.append(list(zip(seconds, entries, strict=True))))
    for number in range(MAX_RECENT_SYNCS + 1):
        recent.add(number, number - 1)
    recent.flush()

    assert passed == [[(0, 0), *((number, number - 1) for number in range(1, MAX_RECENT_SYNCS))], [(256, 255)]]


def test_a_full_disk_is_reported_until_it_has_room_and_other_errors_until_it_recovers(tmp_path, caplog):
    disk, counters = CrashDisk(tmp_path), StoreCounters()
    refused = RefusedWrites(disk, counters)
    disk.room = 0
    for partition, code in [("a", errno.ENOSPC), ("a", errno.ENOSPC), ("b", errno.EIO), ("c", errno.EIO)]:
        refused.add(partition, OSError(code, os.strerror(code)))
    assert (counters.failed_writes, len(caplog.records)) == (4, 3)

    def named():
        return [line.partition(" can't be written: ")[0] for line in refused.describe(str(tmp_path))]

    refused.discard("c")
    assert named() == ["a", "b"]

    refused.clear()
    assert named() == ["a"]

    refused.add("b", OSError(errno.EIO, "again"))
    disk.heal()
    assert named() == ["b"]


async def test_a_removal_waits_for_its_delay_and_is_repeated_until_it_works(virtual_time, tmp_path, caplog):
    store = a_store(tmp_path)
    attempts = []

    def remove(name, failures=0):
        attempts.append((name, round(virtual_time.elapsed_s)))
        if [each for each, _ in attempts].count(name) <= failures:
            raise OSError(errno.EBUSY, "busy")

    removals = store.resources.removals
    removals.add("removing the busy one", lambda: remove("busy", failures=3))
    removals.add("removing the late one", lambda: remove("late"), delay_ms=60_000)
    removals.add("removing the last one", lambda: remove("last"), delay_ms=2**62)
    await asyncio.sleep(MAX_REMOVAL_DELAY_S + 1)

    removals.add("removing one at the stop", lambda: remove("stop"), delay_ms=60_000)
    await store.stop()

    assert [name for name, _ in attempts] == [*["busy"] * 4, "late", "last", "stop"]
    assert [at_s for _, at_s in attempts[4:]] == [60, MAX_REMOVAL_DELAY_S, MAX_REMOVAL_DELAY_S + 1]
    assert caplog.messages == ["removing the busy one failed, and will be tried again: [Errno 16] busy"]
