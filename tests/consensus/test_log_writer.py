"""The order of the metadata log's writes, their retries, and when a snapshot is due."""

import asyncio

import pytest
from support.consensus.journal import FOLDER, fail, heal
from support.consensus.raft_samples import answer
from support.disks.lossy_disk import LossyDisk

from walrusmq.consensus import log_writer
from walrusmq.consensus.entry import Entry
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.log_writer import REPLAY_COST, RETRY_DISK_S, LogWriter
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.types import NO_SNAPSHOT, Ready, Snapshot

EVERY_ENTRIES = 4


class Writing:
    def __init__(self):
        self.disk = LossyDisk()
        self.storage = GroupStorage(FOLDER, self.disk, log_file_bytes=100)
        self.storage.open()
        self.woken = asyncio.Event()
        self.writer = LogWriter(self.storage, EVERY_ENTRIES, self.woken.set)
        self.entries = []
        self.saved = []

    def queue(self, *payloads, snapshot=None, messages=()):
        entries = [Entry(index, 1, payload) for index, payload in enumerate(payloads, len(self.entries) + 1)]
        self.entries += entries
        self.writer.add(Ready((), None, snapshot, tuple(entries), tuple(messages), (), ()))

    def start(self, now_s=0.0):
        self.woken.clear()
        return self.writer.start_write(LogView(0, 0, self.entries), now_s)

    async def write(self, *payloads, now_s=0.0):
        self.queue(*payloads)
        self.start(now_s)
        await self.woken.wait()
        return self.writer.pop_written()

    def save_snapshot(self, index, may_finish=None):
        async def finish():
            if may_finish is not None:
                await may_finish.wait()
            return Snapshot(index, 1, b"state")

        self.writer.save_snapshot(finish, lambda snapshot, older: self.saved.append((snapshot.last_index, older)))

    def log_files(self):
        return [name for name in self.disk.listdir(FOLDER) if name.endswith(".log")]


@pytest.fixture
async def writing(virtual_time):
    made = Writing()
    yield made
    await made.writer.wait()
    made.writer.close()
    assert not made.disk.open_files


async def test_messages_wait_until_all_earlier_writes_have_been_collected(writing):
    writer, message = writing.writer, answer(1, 2, 1)
    writing.queue(b"a")
    writing.start()
    writing.queue(messages=[message])

    await writer.wait()
    assert (writing.start(), writer.is_writing, writer.has_queued) == ([], True, True)

    assert writer.pop_written().batch.entries == writing.entries
    assert (writing.start(), writer.is_writing, writer.has_queued) == ([message], False, False)


async def test_a_failed_write_is_repeated_after_a_pause_and_ahead_of_later_entries(writing, virtual_time):
    fail(writing.disk, "pwrite")
    failed = await writing.write(b"a")
    assert failed.error is not None
    heal(writing.disk)

    writing.writer.retry_later(failed.batch, 5.0)
    writing.start(5.0 + RETRY_DISK_S / 2)
    assert not writing.writer.is_writing

    began_s = virtual_time.elapsed_s
    await writing.woken.wait()
    assert virtual_time.elapsed_s - began_s == pytest.approx(RETRY_DISK_S, abs=0.01)

    written = await writing.write(b"b", now_s=5.0 + RETRY_DISK_S)
    assert (written.error, [entry.payload for entry in written.batch.entries]) == (None, [b"a", b"b"])


async def test_a_snapshot_is_due_by_entries_or_bytes_but_only_after_the_log_has_grown_in_proportion(
    writing, monkeypatch
):
    def first_due(last, written_before):
        writer.plan_snapshot(last, written_before)
        return next((index for index in range(20) if writer.is_snapshot_due(index)), None)

    writer = writing.writer
    await writing.write(bytes(200))
    written = writing.storage.log.written_bytes
    monkeypatch.setattr(log_writer, "SNAPSHOT_EVERY_BYTES", 100)

    assert first_due(Snapshot(10, 1, b""), written - 99) == 10 + EVERY_ENTRIES
    assert first_due(Snapshot(10, 1, b""), written - 100) == 11
    assert first_due(Snapshot(10, 1, bytes(100 * REPLAY_COST)), written - 100) == 11
    assert first_due(Snapshot(10, 1, bytes(101 * REPLAY_COST)), written - 100) is None


async def test_a_members_full_disk_makes_snapshots_due_sooner(writing):
    reserve = writing.storage.reserve
    reserve.grow(0)
    await writing.write(bytes(log_writer.SNAPSHOT_EVERY_BYTES // 2))
    writing.writer.plan_snapshot(NO_SNAPSHOT, 0)
    assert not writing.writer.is_snapshot_due(1)

    reserve.used_percent = 50

    assert writing.writer.is_snapshot_due(1)


async def test_while_a_snapshot_is_saved_neither_another_nor_the_leaders_is_written(writing):
    writer, may_finish = writing.writer, asyncio.Event()
    await writing.write(b"a")
    writing.save_snapshot(1, may_finish)
    assert (await writing.write(b"b")).error is None

    writing.queue(snapshot=Snapshot(9, 1, b"the leader's"))
    writing.start()
    assert (writer.is_writing, writer.is_snapshot_due(100)) == (False, False)

    may_finish.set()
    await writing.woken.wait()
    assert writing.saved == [(1, 0)]
    assert [writer.is_snapshot_due(EVERY_ENTRIES + more) for more in (0, 1)] == [False, True]
    assert (await writing.write()).batch.snapshot.last_index == 9


@pytest.mark.parametrize("is_failing", [False, True])
async def test_the_files_before_the_older_snapshot_are_removed_by_one_write_that_cannot_fail(
    writing, caplog, is_failing
):
    for index in range(1, 5):
        await writing.write(bytes(100))
        if index % 2 == 0:
            writing.save_snapshot(index)
            await writing.writer.wait()
    assert writing.saved == [(2, 0), (4, 2)]
    files = writing.log_files()

    if is_failing:
        fail(writing.disk, "unlink")
    assert (await writing.write()).error is None
    assert (writing.log_files() == files) == ("couldn't be removed" in caplog.text) == is_failing

    writing.start()
    assert not writing.writer.is_writing


async def test_upkeep_stores_the_history_first_and_grows_the_reserve_only_for_a_larger_snapshot(writing):
    class Guard:
        def next_write(self, now_s):
            return due.pop() if due else None

    async def upkeep(snapshot_bytes):
        """Whether it has done anything, and the reserve's size afterwards."""
        writing.woken.clear()
        writing.writer.start_maintenance(Guard(), snapshot_bytes, 0.0)
        await asyncio.sleep(1)
        return writing.woken.is_set(), writing.disk.size_of(f"{FOLDER}/reserve")

    due = [lambda: None]
    assert await upkeep(0) == (True, None)

    _, size_bytes = await upkeep(0)
    assert await upkeep(0) == (False, size_bytes)
    assert await upkeep(1000) == (True, size_bytes + 2000)
    assert await upkeep(999) == (False, size_bytes + 2000)

    due = [lambda: 1 // 0]
    await upkeep(0)
    with pytest.raises(ZeroDivisionError):
        await upkeep(0)


async def test_entries_that_replace_others_are_found_after_a_power_loss(writing):
    for payload in b"kept", b"replaced":
        await writing.write(payload * 30)

    del writing.entries[1:]
    assert (await writing.write(b"new")).error is None

    crashed = writing.disk.clone()
    crashed.crash()
    assert GroupStorage(FOLDER, crashed).open().entries == writing.entries
