"""The mark may lag behind the log, but after no crash or disk fault is it ahead."""

import pytest
from support.disks.crash_disk import CrashDisk

from walrusmq.consensus.raft.types import NOBODY, HardState
from walrusmq.consensus.sync_mark import SyncMark


def loaded(path, disk):
    mark = SyncMark(str(path), disk)
    mark.load()
    return mark


def content(mark):
    return mark.hard_state, mark.last_index


@pytest.mark.parametrize("seed", range(8))
def test_a_lowered_mark_stays_low_through_a_power_loss(tmp_path, seed):
    disk, path = CrashDisk(tmp_path, seed), tmp_path / "mark"
    mark = loaded(path, disk)
    mark.advance(HardState(2, 1), 8)
    mark.advance(None, 9)
    assert content(loaded(path, disk)) == (HardState(2, 1), 9)

    disk.power_on()
    mark.advance(None, 10)
    mark.lower(4)
    disk.power_on()
    assert content(loaded(path, disk)) in [(HardState(2, 1), 4), (HardState(0), 0)]


def test_only_a_change_is_written_and_only_lowering_is_synced(tmp_path):
    disk = CrashDisk(tmp_path)
    mark = loaded(tmp_path / "mark", disk)
    calls = []
    for step in (
        lambda: mark.advance(HardState(2), 5),
        lambda: mark.lower(5),
        lambda: mark.lower(4),
        lambda: mark.advance(None, 4),
    ):
        step()
        calls.append(disk.calls[:])
        disk.calls.clear()

    assert calls == [["open", "pwrite"], [], ["pwrite", "fdatasync"], []]


def test_a_mark_that_cannot_be_written_warns_once_and_holds_nothing_up(tmp_path, caplog):
    disk = CrashDisk(tmp_path)
    mark = loaded(tmp_path / "mark", disk)
    disk.fail("open", times=9)
    mark.advance(HardState(2), 5)
    mark.advance(None, 6)
    mark.lower(1)

    assert (content(mark), len(caplog.records)) == ((HardState(2), 1), 1)


def test_any_damage_makes_the_mark_count_as_missing(tmp_path):
    disk, path = CrashDisk(tmp_path), tmp_path / "mark"
    loaded(path, disk).advance(HardState(2, 1), 5)
    whole = path.read_bytes()

    for at, byte in enumerate(whole):
        for damaged in (whole[:at], whole[:at] + bytes([byte ^ 1]) + whole[at + 1 :]):
            path.write_bytes(damaged)
            assert content(loaded(path, disk)) == (HardState(0), 0)


@pytest.mark.parametrize(
    ("marked", "stored", "is_ahead"),
    [
        ((2, NOBODY), (1, 3), True),
        ((2, 1), (2, NOBODY), True),
        ((2, 1), (2, 3), True),
        ((2, 1), (2, 1), False),
        ((2, NOBODY), (2, 1), False),
        ((2, 1), (3, NOBODY), False),
    ],
)
def test_it_is_ahead_with_a_later_term_or_a_forgotten_vote(tmp_path, marked, stored, is_ahead):
    mark = loaded(tmp_path / "mark", CrashDisk(tmp_path))
    mark.advance(HardState(*marked), 0)
    assert mark.is_ahead_of(HardState(*stored)) == is_ahead
