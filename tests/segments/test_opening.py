"""What a start knows about a log before it is opened, and what it concludes from a scan."""

import logging
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from support.nodes.sealed_replicas import flip
from support.segments.segment_stores import (
    NOW_MS,
    TOPIC_ID,
    Image,
    a_partition,
    a_store,
    acknowledged,
    append,
    read_all,
    roll,
    values,
)

from walrusmq.protocol.errors import KafkaStorageError, OutOfOrderSequenceNumber
from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.disk.whole_files import read_whole
from walrusmq.segments.log.expected_files import EXPECTED_FILE
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import EarlierBatchesPending
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import OpenSegment

KEY = TOPIC_ID, 0


class Restarted:
    """A partition with a sealed record and an open one, both of producer 7, and the store of the next start."""

    def __init__(self, folder, disk):
        self.folder, self.disk, self.image = folder, disk, Image()
        self.store = None

    async def after(self, ending, *, meanwhile=lambda path: None, is_restored=False):
        store = a_store(self.folder, self.disk)
        partition = a_partition(store, self.image)
        append(partition, "sealed", producer=Producer(7, 0, 0))
        await roll(partition, self.image)
        await store.background.run(store.resources.commit.journal.flush)  # or its replay would bring the files back
        await acknowledged(partition, append(partition, "open", producer=Producer(7, 0, 1)).end_offset)
        if ending == "kill":
            self.disk.power_off()
        await store.stop()
        self.disk.restart_process()

        meanwhile(partition.log.file.path)
        self.store = a_store(self.folder, self.disk, is_restored=is_restored)
        return self.store


@pytest.fixture
async def restarted(tmp_path, disk):
    made = Restarted(tmp_path, disk)
    yield made
    await made.store.stop()


def remove_folder(log_path):
    shutil.rmtree(os.path.dirname(log_path))


@pytest.mark.parametrize(
    ("ending", "meanwhile", "has_files", "has_end", "is_loss"),
    [
        ("stop", str, True, True, False),
        ("stop", remove_folder, True, True, None),
        ("kill", str, True, False, False),
        ("kill", os.unlink, True, False, True),
        ("kill", remove_folder, False, False, True),
    ],
)
async def test_only_a_log_without_a_recorded_end_must_be_checked_for_a_loss(
    restarted, ending, meanwhile, has_files, has_end, is_loss
):
    opener = (await restarted.after(ending, meanwhile=meanwhile)).opener
    sealed, segment = restarted.image.sealed, restarted.image.open

    assert (opener.has_files(KEY), opener.has_end(KEY, segment)) == (has_files, has_end)
    assert opener.may_have_lost(KEY, sealed, segment) != has_end
    assert is_loss is None or opener.check_size("t", KEY, sealed, segment)().is_loss == is_loss
    assert opener.may_have_lost(KEY, sealed, replace(segment, id=3))


@pytest.mark.parametrize(("changes", "is_loss"), [({}, True), ({"holders": (2,)}, False), ({"size_bytes": 0}, False)])
async def test_a_partition_without_a_folder_has_lost_it_if_this_node_should_have_sealed_records(
    restarted, changes, is_loss
):
    store = await restarted.after("kill")
    store.node_id = 1
    key, sealed, segment = (TOPIC_ID, 1), [replace(restarted.image.sealed[0], **changes)], restarted.image.open

    assert store.opener.may_have_lost(key, sealed, segment) == is_loss
    assert store.opener.check_size("t", key, sealed, segment)().is_loss == is_loss


@pytest.mark.parametrize(
    "reason", ["clean stop", "clean stop in another segment", "replicated", "offered", "no folder"]
)
async def test_no_log_is_scanned_ahead_whose_end_is_found_in_another_way(restarted, reason):
    store = await restarted.after("stop" if "clean stop" in reason else "kill")
    key = (TOPIC_ID, 1) if reason == "no folder" else KEY
    segment = restarted.image.open
    if reason == "replicated":
        segment = replace(segment, members=(1, 2))
    if reason in ("offered", "clean stop in another segment"):
        segment = OpenSegment(3, 1, 0, 2, (1,))
    if reason == "offered":
        await store.accept_offer("t", *KEY, 3, 2, encode_snapshot([]))

    assert await store.opener.scan_ahead("t", key, restarted.image.sealed, segment, 0) is None


@pytest.mark.parametrize("is_current", [True, False])
async def test_a_scan_on_a_thread_is_used_unless_the_segment_has_changed(restarted, is_current):
    store = await restarted.after("kill")
    sealed, segment = restarted.image.sealed, restarted.image.open
    scanned = await store.opener.scan_ahead("t", KEY, sealed, segment, 0)

    if not is_current:
        segment = replace(segment, is_synced=True)
    partition = store.open_partition("t", *KEY, LogConfig(), sealed, segment, 0, scanned=scanned)

    assert (partition.log is scanned.log) == is_current
    assert values(read_all(partition)) == [b"sealed", b"open"]
    assert append(partition, "open", producer=Producer(7, 0, 1)).base_offset == 1


@pytest.mark.parametrize(
    ("durability", "is_torn", "needs_rollover"),
    [(Durability.BATCH, False, False), (Durability.BATCH, True, False), (Durability.INTERVAL, False, True)],
)
async def test_a_scan_is_logged_and_ends_a_segment_that_may_have_lost_acknowledged_records(
    restarted, caplog, durability, is_torn, needs_rollover
):
    def tear(path):
        with open(path, "ab") as file:
            file.write(b"\1" * is_torn)

    store = await restarted.after("kill", meanwhile=tear)
    with caplog.at_level(logging.INFO, "walrusmq.segments"):
        partition = a_partition(store, restarted.image, LogConfig(durability=durability))

    levels = [record.levelname for record in caplog.records if "recovered after an unclean stop" in record.message]
    assert (levels, partition.recovery.needs_rollover) == (["WARNING" if is_torn else "INFO"], needs_rollover)


async def test_a_log_that_is_gone_after_a_clean_stop_keeps_its_end_and_takes_nothing(restarted, caplog):
    partition = a_partition(await restarted.after("stop", meanwhile=os.unlink), restarted.image)

    assert (partition.log_end_offset, partition.cannot_load) == (2, True)
    assert "entries from offset 1 to 1" in caplog.text
    with pytest.raises(KafkaStorageError):
        append(partition, "x")


@pytest.mark.parametrize("is_settled", [False, True])
async def test_the_end_of_a_missing_folder_is_kept_until_the_start_has_dealt_with_the_loss(restarted, is_settled):
    store = await restarted.after("stop", meanwhile=remove_folder)
    if is_settled:
        store.opener.settle_losses()

    assert list(store.opener.unopened_points()) == ([] if is_settled else [KEY])


@pytest.mark.parametrize(
    ("is_restored", "first_offset", "leader", "error"),
    [
        (False, 2, 1, OutOfOrderSequenceNumber),
        (False, 2, 2, EarlierBatchesPending),
        (False, 50, 1, None),
        (True, 50, 2, None),
    ],
    ids=["rollover", "new leader", "skipped offsets", "restore"],
)
async def test_a_gap_in_a_producers_batches_is_an_error_a_wait_or_the_result_of_a_loss(
    restarted, is_restored, first_offset, leader, error
):
    store = await restarted.after("stop", is_restored=is_restored)
    assert store.is_restored == is_restored
    image = restarted.image
    partition = a_partition(store, image)
    await roll(partition, image)
    producers = partition.producers.snapshot(NOW_MS)
    store.release(*KEY)
    await store.background.drained()  # without an offer, the next segment's files are removed

    image.open = OpenSegment(3, leader, leader - 1, first_offset, (leader,))
    partition = a_partition(store, image)
    partition.producers.restore(producers)

    if error is None:
        assert append(partition, "x", producer=Producer(7, 0, 9)).base_offset == first_offset
    else:
        with pytest.raises(error):
            append(partition, "x", producer=Producer(7, 0, 9))


async def test_offsets_below_the_log_start_are_never_used_again(restarted):
    store = await restarted.after("kill")
    restarted.image.move_log_start(9)

    assert append(a_partition(store, restarted.image), "x").base_offset == 9


async def test_a_shortened_log_reuses_no_offset_even_if_the_disk_refuses_its_floor(restarted, disk):
    def shorten(path):
        os.truncate(path, 0)
        disk.fail("pwrite", path=".floor", times=100)

    partition = a_partition(await restarted.after("stop", meanwhile=shorten), restarted.image)

    assert partition.log_end_offset >= 2
    assert partition.recovery.needs_rollover


async def test_a_shortened_log_reuses_no_offset_even_if_a_start_ends_before_it_is_opened(restarted, tmp_path, disk):
    interrupted = await restarted.after("stop", meanwhile=lambda path: os.truncate(path, 0))
    disk.power_off()
    await interrupted.stop()
    disk.restart_process()

    restarted.store = a_store(tmp_path, disk)
    assert a_partition(restarted.store, restarted.image).log_end_offset >= 2


async def test_an_open_log_that_no_other_file_proves_is_expected_at_the_next_start(restarted):
    store = await restarted.after("stop", meanwhile=lambda path: os.unlink(path.removesuffix("log") + "producers"))

    a_partition(store, restarted.image)

    assert b"/0000000002.log 1\n" in read_whole(store.files, f"{store.folder}/{EXPECTED_FILE}")


async def test_damage_in_the_middle_of_a_scanned_log_ends_its_segment(tmp_path, disk):
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await acknowledged(partition, append(partition, "damaged").end_offset)
    position = partition.log.position
    await acknowledged(partition, append(partition, "intact").end_offset)
    store.release(*KEY)

    flip(Path(partition.log.file.path), position - 2)
    recovery = a_partition(store).recovery
    await store.stop()

    assert (recovery.corrupt_bytes, recovery.needs_rollover) == (position, True)
