"""One file of the journal through its cycles, and the replay of one log."""

from contextlib import suppress
from itertools import count, product

import pytest
from support.disks.lossy_disk import LossyDisk, PowerLoss
from support.segments.histories import a_folder, after_power_loss
from support.segments.segment_stores import TOPIC_ID

from walrusmq.runtime.disk.recovery_table import Verdict
from walrusmq.runtime.disk.whole_files import write_durably
from walrusmq.segments.log import journal_files
from walrusmq.segments.log.journal_files import (
    BATCHES,
    CREATED,
    OF_PRODUCERS,
    SHRUNK_BYTES,
    SYNCED,
    ByteRun,
    JournaledLog,
    JournalFile,
    journaled_logs,
    pack_entry,
    pack_log_id,
)

TOPICS = "/data/topics"
PATH = f"{TOPICS}/journal-0"
LOG_ID = pack_log_id(TOPIC_ID, 0, 1)
GROWTH_BYTES = 512
OLD = [bytes([number]) * 40 for number in range(1, 7)]
NEW = [b"a" * 40, b"b" * 40, b"c" * 40]


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(journal_files, "GROWTH_BYTES", GROWTH_BYTES)


def used(*cycles):
    """A file that was cleared before each of these cycles, and its disk."""
    disk = LossyDisk()
    file = JournalFile(disk, PATH)
    for number, frames in enumerate(cycles, 1):
        file.clear()
        file.begin(number)
        for frame in frames:
            file.append(frame[:1], frame[1:])
    return file, disk


def loaded(disk):
    file = JournalFile(disk, PATH)
    return list(map(bytes, file.load())), file.verdict


@pytest.mark.parametrize("cycles", [[OLD], [OLD, []], [OLD, NEW], [NEW, OLD], [OLD, NEW, NEW[:1]]])
def test_only_the_frames_of_the_last_cycle_survive_a_power_loss(cycles):
    _, disk = used(*cycles)

    for _ in range(5):
        crashed = disk.clone()
        crashed.crash()
        assert loaded(crashed) == (cycles[-1], Verdict.WHOLE)


@pytest.mark.parametrize("cycles", [[NEW], [OLD, NEW], [OLD, NEW[:1]]])
def test_a_flipped_bit_costs_one_frame_and_is_a_loss_unless_that_was_the_last(cycles):
    file, disk = used(*cycles)
    frames, content = cycles[-1], disk.names[PATH].cached
    frame_bytes = file.position // len(frames)

    for position in range(0 if len(frames) > 1 else 20, file.position):  # a lone frame's header alone names its cycle
        content[position] ^= 1
        found, verdict = loaded(disk)
        content[position] ^= 1

        lost = position // frame_bytes
        assert (found, verdict.is_loss) == (frames[:lost] + frames[lost + 1 :], lost < len(frames) - 1), position


def test_a_file_grows_in_steps_and_is_continued_after_a_load():
    file, disk = used([bytes([1]) * 200] * 3)
    assert disk.size_of(PATH) == 2 * GROWTH_BYTES
    room_bytes = 2 * GROWTH_BYTES - file.position - (file.position // 3 - 200)
    assert [file.must_grow_for(room_bytes + more) for more in (0, 1)] == [False, True]

    continued = JournalFile(disk, PATH)
    continued.load()
    assert (continued.number, continued.synced_bytes) == (1, GROWTH_BYTES)

    continued.append(b"more")
    assert loaded(disk) == ([bytes([1]) * 200] * 3 + [b"more"], Verdict.WHOLE)


def test_a_shrunk_or_removed_file_grows_again_with_its_next_frame():
    for free, size_bytes in (JournalFile.shrink, SHRUNK_BYTES), (JournalFile.remove, None):
        file, disk = used(OLD, [])
        free(file)
        assert (disk.size_of(PATH), loaded(disk)) == (size_bytes, ([], Verdict.WHOLE))

        file.append(b"next")
        assert [len(after_power_loss(disk)[PATH]) for _ in range(5)] == [GROWTH_BYTES] * 5


@pytest.mark.parametrize("is_shrunk", [False, True])
def test_no_power_loss_takes_the_valid_start_from_a_file_that_has_had_a_frame(is_shrunk):
    for seed, calls_left in product(range(20), range(9)):
        file, disk = used(OLD)
        disk.chance.seed(seed)
        calls = count()

        def cut_power(_, calls=calls, calls_left=calls_left):
            if next(calls) == calls_left:
                raise PowerLoss

        disk.before_call = cut_power
        with suppress(PowerLoss):
            file.clear()
            if is_shrunk:
                file.shrink()
                file.clear()  # so that the new size is synced
            file.begin(2)
            file.append(pack_entry(LOG_ID, CREATED, 0, 2000), bytes(2000))
        disk.crash()

        found = JournalFile(disk, PATH)
        found.load()
        assert found.has_valid_start, (seed, calls_left)


@pytest.mark.parametrize("content", [b"", bytes(SHRUNK_BYTES - 1), bytes(512), b"\1" * 512])
def test_an_overwritten_file_has_no_valid_start(content):
    _, disk = used(OLD)
    disk.names[PATH].cached[:] = content

    found = JournalFile(disk, PATH)
    assert (found.load(), found.has_valid_start) == ([], False)


def test_entries_are_joined_into_runs_until_their_log_is_synced():
    other_id = pack_log_id(TOPIC_ID, 1, 1)
    entries = [
        (LOG_ID, BATCHES, 0, b"void"),
        (other_id, CREATED, OF_PRODUCERS, b"producers"),
        (other_id, CREATED, 0, b"t"),
        (LOG_ID, SYNCED, 0, b""),
        *((LOG_ID, BATCHES, position, data) for position, data in [(4, b"ab"), (6, b"c"), (9, b"d")]),
    ]
    frame = b"".join(pack_entry(*head, len(data)) + data for *head, data in entries)

    logs = journaled_logs([memoryview(frame)])

    assert logs[LOG_ID] == JournaledLog(LOG_ID, None, [(4, b"abc"), (9, b"d")])
    assert logs[other_id] == JournaledLog(other_id, "t", [], b"producers")
    assert [logs[each].synced_bytes for each in (LOG_ID, other_id)] == [10, 0]


@pytest.mark.parametrize(
    ("found", "topic", "is_copy", "replayed", "has_checkpoint"),
    [
        (b"..cd", None, False, b"..cd", True),
        (b"..", None, False, b"..cd", True),
        (b"..", None, True, b"..cd", True),
        (b".", None, False, b".\0cd", False),
        (b".", None, True, b".", True),
        (None, None, False, None, True),
        (None, "t", False, b"\0\0cd", False),
    ],
)
def test_a_replay_fills_the_log_but_leaves_no_hole_in_a_copy_and_revives_no_deleted_log(
    found, topic, is_copy, replayed, has_checkpoint
):
    disk = LossyDisk()
    folder = a_folder(disk)
    path = folder.file(1, "log")
    write_durably(disk, folder.file(1, "checkpoint"), b"")
    if found is not None:
        write_durably(disk, path, found)
    log = JournaledLog(LOG_ID, topic, [ByteRun(2, bytearray(b"cd"))])
    assert log.is_in_log(disk, TOPICS) == (found == replayed and not is_copy)

    log.replay(disk, TOPICS, is_copy=is_copy)

    assert [after_power_loss(disk).get(path) for _ in range(5)] == [replayed] * 5
    assert (disk.exists(folder.file(1, "checkpoint")), disk.open_files) == (has_checkpoint, {})
