"""A new segment's first files share the journal's sync, and no power loss takes away a producer state."""

import asyncio
import errno
from contextlib import suppress
from itertools import count

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.replicated_topic import replicated_topic
from support.seeds import seeds
from support.segments.journaled import Journaled
from support.segments.segment_stores import TOPIC_ID, acknowledged

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.segments.log import journal_files
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.log.producer_files import read_producers
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import ProducerBatch, ProducerSnapshot
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenSegment


@pytest.fixture(autouse=True)
def small_journal(monkeypatch, caplog):
    monkeypatch.setattr(journal_files, "GROWTH_BYTES", 1024)
    caplog.set_level("CRITICAL", "walrusmq.segments")  # each cut makes every partition complain


class Offered(Journaled):
    """Tracks the producer states that the store has promised to keep."""

    def __init__(self, folder, disk=None):
        super().__init__(folder, disk)
        self.promised = {}
        """By partition and segment: the first offset, and the id of the producer."""

    async def offer(self, index, first_offset=10):
        self.promised.pop((index, 2), None)
        producers = [ProducerSnapshot(first_offset, 0, 2**60, (ProducerBatch(0, 0, 0, 1, 0),))]
        await self.store.accept_offer("t", TOPIC_ID, index, 2, first_offset, encode_snapshot(producers))
        self.promised[index, 2] = first_offset, first_offset

    async def send(self, index, sequence):
        """Returns the batch's offset."""
        now_ms = self.store.resources.clock.now_ms()
        batch = encode_batch([Record(0, now_ms, None, b"x")], producer=Producer(7, 0, sequence))
        appended = self[index].append(memoryview(bytearray(batch)), now_ms)
        assert await acknowledged(self[index], appended.end_offset) is None
        return appended.base_offset

    async def roll(self, index):
        await super().roll(index)
        self.promised[index, self.images[index].open.id] = self.images[index].open.first_offset, 7

    def check(self):
        for (index, segment_id), (first_offset, producer_id) in self.promised.items():
            folder = self.store.folder_of("t", TOPIC_ID, index)
            found = read_producers(self.disk, folder, segment_id, first_offset)
            assert [each.producer_id for each in found or ()] == [producer_id], f"partition {index} has lost its state"
            assert self.disk.exists(folder.file(segment_id, LOG))


async def tell(story):
    story.start()
    await story.offer(1)
    await story.send(0, 0)
    await story.roll(0)
    await story.send(0, 1)
    await story.roll(0)  # this cancels the entries of its second segment
    await story.offer(2)
    await story.offer(2, first_offset=20)
    await story.flush()
    await story.flush()
    await story.offer(3)
    await story.store.stop()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [None, *seeds(1, 20)])
async def test_a_power_loss_at_any_step_keeps_each_promised_producer_state(tmp_path, seed):
    for cut_at in count(1):
        (place := tmp_path / str(cut_at)).mkdir()
        story = Offered(place, None if seed is None else CrashDisk(place, seed + cut_at))
        story.disk.power_off(after_calls=cut_at)
        try:
            await tell(story)
        except OSError, KafkaError, AssertionError:
            if not story.disk.is_off:
                raise
        has_ended = not story.disk.is_off
        await story.cut_power()
        story.start().check()
        await story.cut_power()
        story.start().check()
        await story.store.stop()
        if has_ended:
            assert len(story.promised) == 5
            return


async def test_a_retry_after_a_power_loss_is_recognised_without_the_sealed_segment(tmp_path):
    story = Offered(tmp_path).start()
    assert await story.send(0, 0) == 0
    sealed_path = story[0].log.file.path
    await story.roll(0)
    await story.cut_power()
    story.disk.unlink(sealed_path)
    story.start()
    assert await story.send(0, 0) == 0
    assert story[0].log_end_offset == 1
    await story.store.stop()


async def test_of_two_overlapping_offers_the_recorded_one_counts_although_it_was_accepted_last(tmp_path):
    story = Offered(tmp_path).start()
    commit, may_end = story.store.resources.commit, asyncio.Event()
    keep_start = commit.keep_start

    async def slow_journal(start):
        await may_end.wait()
        return await keep_start(start)

    commit.keep_start = slow_journal
    first = asyncio.create_task(story.offer(0, first_offset=10))
    await asyncio.sleep(0)
    await story.offer(0, first_offset=20)
    may_end.set()
    await first
    story.store.follow("t", (TOPIC_ID, 0), OpenSegment(2, 1, 1, 10, (1, 2), is_synced=True), LogConfig())
    await story.store.background.drained()
    story.check()
    await story.store.stop()


async def test_the_offers_of_many_partitions_share_their_syncs(tmp_path):
    story, syncs = Offered(tmp_path).start(), []
    await story.offer(0)
    sync_folder = story.disk.sync_folder
    story.disk.sync_folder = lambda path: (syncs.append(path), sync_folder(path))
    before = story.store.counters.syncs
    with story.disk.held("fdatasync"):
        offers = asyncio.gather(*(story.offer(index) for index in range(1, 50)))
        for _ in range(5):  # until each offer has written its files, and waits for the journal
            await story.store.background.drained()
            await asyncio.sleep(0)
    await offers
    assert story.store.counters.syncs - before <= 2
    assert not syncs
    await story.cut_power()
    story.start().check()
    await story.store.stop()


@pytest.mark.parametrize("path", ["journal", ".producers"])
async def test_a_failed_sync_loses_no_producer_state(tmp_path, path):
    story = Offered(tmp_path).start()
    story.disk.fail("fdatasync", errno.EIO, path=path)
    await story.offer(0)
    with suppress(OSError):
        await story.flush()
    await story.cut_power()
    story.start().check()
    await story.store.stop()


async def test_a_refused_write_leaves_no_file_that_proves_a_log(tmp_path):
    story = Offered(tmp_path).start()
    story.disk.fail("pwrite", errno.ENOSPC, path=".producers")
    with pytest.raises(OSError, match="No space"):
        await story.offer(0)
    assert not story.store.folder_of("t", TOPIC_ID, 0).had_log(2)
    await story.store.stop()


async def test_a_failed_sync_of_the_producer_state_does_not_fail_its_log(tmp_path):
    story = Offered(tmp_path).start()
    await story.send(0, 0)
    await story.roll(0)
    await story.send(0, 1)

    story.disk.fail("fdatasync", path=".producers", times=2)
    assert await story.store.resources.commit.sync_file(story[0].log) is None
    assert story[0].log.unwritten_producers

    await story.cut_power()
    story.start()
    assert await story.send(0, 0) == 0, "a duplicate"
    assert await story.send(0, 2) == 2
    await story.store.stop()


async def test_a_replay_needs_no_new_file_for_an_intact_producer_state(tmp_path):
    story = Offered(tmp_path).start()
    await story.offer(0)
    await story.kill()
    story.disk.fail("open", errno.ENOSPC, path=".producers.new")
    assert story.start().store.resources.commit.journal.is_in_use
    await story.cut_power()
    story.start().check()
    await story.store.stop()


async def test_the_journal_takes_the_first_files_of_a_nodes_new_segment(tmp_path):
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create()
        await nodes.put(b"x", producer=Producer(7, 0, 0))
        await nodes[1].rollovers.begin(nodes[1].led.get("t", 0), RolloverReason.MANUAL)
        assert nodes[1].store.resources.commit.journal.has_starts


@pytest.mark.parametrize("reason", ["too large", "disk is tight"])
async def test_first_files_that_the_journal_does_not_take_are_synced_by_themselves(tmp_path, monkeypatch, reason):
    story = Offered(tmp_path).start()
    if reason == "too large":
        monkeypatch.setattr("walrusmq.segments.sync.commit.MAX_JOURNALED_BYTES", 10)
    else:
        story.disk.room = 10_000

    await story.offer(1)
    assert story.journal_sizes() == []

    await story.cut_power()
    story.start().check()
    await story.kill()


async def test_first_files_leave_the_journal_for_their_own_folder_before_that_is_moved(tmp_path):
    story = Offered(tmp_path).start()
    for index in 1, 2:
        await story.offer(index)
    story.disk.calls.clear()

    story.store.resources.commit.journal.sync_folder(story.store.folder_of("t", TOPIC_ID, 1).path)

    assert story.disk.calls == ["fdatasync", "sync_folder", "sync_folder"]
    await story.kill()
