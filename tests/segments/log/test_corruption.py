"""Logs that are damaged in the middle. The intact batches on both sides are kept."""

from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import a_partition, a_store, append, append_durably, batch, read_all, values

from walrusmq.protocol.records.header import pack_place
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.segments.log import corruption
from walrusmq.segments.log.corruption import ByteRange, find_corruption
from walrusmq.segments.log.scanner import LogPlace, scan_log

PLACE = LogPlace(first_offset=0, leader_epoch=3)


def a_log(*contents: bytes) -> tuple[bytes, list[int]]:
    """Batches of two entries each, and where each of them begins."""
    log, starts = b"", []
    for number, content in enumerate(contents):
        one = batch(content, b"and more")
        pack_place(one, 0, 2 * number, len(one) - 12, PLACE.leader_epoch)
        starts.append(len(log))
        log += one
    return log, starts


def stretches(log: bytes) -> list[ByteRange]:
    """The damage that a scan of the log finds."""

    def read(size: int, position: int) -> bytes:
        return log[position : position + size]

    next_offset = 0
    try:
        for _, header in scan_log(read, 0, len(log), 0, PLACE):
            next_offset = header.last_offset + 1
    except CorruptLog as found:
        return find_corruption(read, found.position, len(log), next_offset, PLACE)
    return []


def test_a_flipped_bit_only_affects_its_own_batch() -> None:
    log, starts = a_log(b"a", b"b" * 40, b"c", b"d")
    start, end = starts[1], starts[2]
    for position in range(start, end):
        for bit in (0, 6):
            flipped = bytearray(log)
            flipped[position] ^= 1 << bit
            assert stretches(bytes(flipped)) == [ByteRange(start, end)], position - start


def test_several_damaged_places_are_found() -> None:
    log, starts = a_log(*(b"%d" % number for number in range(8)))
    wiped = bytearray(log)
    for number in (1, 4, 5):
        wiped[starts[number] : starts[number] + 70] = bytes(70)
    assert stretches(bytes(wiped)) == [ByteRange(starts[1], starts[2]), ByteRange(starts[4], starts[6])]


def test_a_log_that_was_cut_anywhere_has_a_torn_tail_and_no_damage() -> None:
    """This holds even if a record's value contains valid batches."""
    inner, _ = a_log(b"x", b"y", b"z")
    log, starts = a_log(b"a", inner)
    for size in range(starts[1], len(log)):
        assert stretches(log[:size]) == []


def test_the_search_gives_up_after_too_many_fake_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(corruption, "MAX_FALSE_BATCHES", 5)
    log, starts = a_log(*(b"%d" % number for number in range(9)))
    wrong = bytearray(log)
    for start in starts[1:8]:
        wrong[start + 65] ^= 1
    assert stretches(bytes(wrong)) == [ByteRange(starts[1], len(log))], "all of it is kept elsewhere"


async def test_intact_batches_after_a_damaged_one_survive_a_kill(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    ends = []
    for number in range(5):
        await append_durably(partition, f"{number}")
        ends.append(partition.log.position)
    path = Path(partition.log.file.path)
    disk.power_off()
    await store.stop()
    disk.restart_process()
    content = bytearray(path.read_bytes())  # noqa: ASYNC240
    content[ends[1] + 65] ^= 1
    path.write_bytes(content)  # noqa: ASYNC240
    for _ in range(2):
        store = a_store(tmp_path, disk)
        partition = a_partition(store)
        assert [(record.offset, record.value) for record in read_all(partition)] == [
            (0, b"0"), (1, b"1"), (3, b"3"), (4, b"4"),
        ]  # fmt: skip
        assert partition.log_end_offset == 5
        (kept,) = store.names_set_aside()
        assert (tmp_path / kept).read_bytes() == content[ends[1] : ends[2]]
        disk.power_off()
        await store.stop()
        disk.restart_process()
    (line,) = [record.getMessage() for record in caplog.records if "is damaged at byte" in record.getMessage()]
    assert f"after offset 1 (a batch doesn't match its checksum): {ends[2] - ends[1]} bytes can't be read" in line


async def test_recovery_from_damage_requires_a_new_epoch(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a")
    await append_durably(partition, "b")
    path = Path(partition.log.file.path)
    disk.power_off()
    await store.stop()
    disk.restart_process()
    path.write_bytes(b"\xff" + path.read_bytes()[1:])  # noqa: ASYNC240
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    assert partition.recovery is not None
    assert partition.recovery.needs_rollover
    assert values(read_all(partition)) == [b"b"]
    await store.stop()


async def test_data_after_a_hole_left_by_a_power_loss_is_set_aside(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """It was never acknowledged: its producer sends it again, together with what is missing."""
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a")
    hole = partition.log.position
    append(partition, "b")
    behind = partition.log.position
    append(partition, "c")
    path = Path(partition.log.file.path)
    content = path.read_bytes()  # noqa: ASYNC240
    disk.power_off()
    await store.stop()
    disk.power_on()
    path.write_bytes(content[:hole] + bytes(behind - hole) + content[behind:])  # noqa: ASYNC240
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    assert values(read_all(partition)) == [b"a"]
    (kept,) = store.names_set_aside()
    assert (tmp_path / kept).read_bytes().endswith(content[behind:])
    assert "may not have been synced" in caplog.text
    await store.stop()


@pytest.mark.parametrize("seed", range(8))
def test_a_power_cut_after_a_repair_leaves_the_old_log_or_the_new(tmp_path: Path, seed: int) -> None:
    disk, log = CrashDisk(tmp_path, seed), tmp_path / "log"
    log.write_bytes(b"good BAD good")
    corruption.remove_ranges(disk, str(log), [ByteRange(5, 9)], str(tmp_path / "kept"))
    disk.power_on()
    assert log.read_bytes() in (b"good BAD good", b"good good")
