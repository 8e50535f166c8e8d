"""Each row of the recovery table, for a segment's log, the journal and the metadata log."""

import asyncio
import logging
import os
import shutil

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, produce, settings
from support.nodes.replicated_topic import replicated_topic
from support.segments.journaled import WorstLuck
from support.waiting import until
from support.wire.reading import only_partition, read_compacted

from walrusmq.broker.metadata.commands import Loss
from walrusmq.broker.node import Node
from walrusmq.consensus.errors import MetadataDamaged
from walrusmq.protocol.messages.produce import PartitionProduceData
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader import rollover_thresholds
from walrusmq.segments.log import index_files
from walrusmq.segments.log.expected_files import EXPECTED_FILE
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.rollover_reason import RolloverReason

VALUES = [b"value %d " % number * 5 for number in range(5)]
ALL = dict(enumerate(VALUES))


def without(*offsets):
    return {offset: value for offset, value in ALL.items() if offset not in offsets}


def change(path, how):
    path.write_bytes(how(path.read_bytes()))


def flip(path, number):
    change(path, lambda data: data.replace(b"value %d" % number, b"vAlue %d" % number, 1))


class Single:
    """A single node that has acknowledged `VALUES` in one or two partitions, and has crashed."""

    def __init__(self, folder, caplog):
        self.folder, self.disk, self._caplog = folder, CrashDisk(folder), caplog
        self.disk.chance = WorstLuck()

    async def crash(self, *, through_journal=False, loses_power=True):
        node = Node(settings(self.folder), files=self.disk)
        await node.start()
        async with await Wire.to(node) as wire:
            topic_id = await create_topic(wire, "t", 2)
            for index in (0, 1) if through_journal else ():  # so that both files are made before the first round
                partition = node.led.get("t", index) or node.led._open(node.image.topics[topic_id], index)
                partition.log.adopt_file(*partition.log.make_file())
            for value in VALUES:
                request = produce("t", batch_of(value))
                if through_journal:
                    request.topic_data[0].partition_data.append(PartitionProduceData(index=1, records=batch_of(value)))
                assert not (await wire.ask(request, 9)).responses[0].partition_responses[0].error_code
        await node.store.background.drained()
        self.log = self.folder / "topics" / f"{topic_id.hex()}-0" / "0000000001.log"
        self.journal = self.folder / "topics" / "journal-1"
        self.batch_bytes = self.log.stat().st_size // len(VALUES)
        unsynced = {
            path: path.read_bytes() for path in (self.folder / EXPECTED_FILE, *self.folder.rglob("*.checkpoint"))
        }
        self.disk.power_off()
        await asyncio.gather(node.kill(), return_exceptions=True)
        self.disk.power_on() if loses_power else self.disk.restart_process()
        for path, content in unsynced.items():  # the kernel has written them by itself
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content)
        assert self.journal.exists() == through_journal

    async def check(self, left, *, is_loss):
        """The next start has these records. After a loss it logs an error, and reuses no offset."""
        self._caplog.clear()
        async with Node(settings(self.folder), files=self.disk) as node, await Wire.to(node) as wire:
            offset = only_partition(await wire.ask(produce("t", batch_of(b"new")), 9)).base_offset
            found = {record.offset: record.value for record in await read_compacted(wire, "t", max_wait_ms=0)}
            self.set_aside = node.store.names_set_aside()
        assert found == left | {offset: b"new"}
        assert offset >= len(VALUES) if is_loss else offset == len(left)
        assert any(record.levelno == logging.ERROR for record in self._caplog.records) == is_loss


@pytest.fixture
def single(tmp_path, caplog):
    return Single(tmp_path, caplog)


# A segment's log


async def test_a_torn_write_is_cut_from_a_log(single):
    await single.crash()
    change(single.log, lambda data: data + data[:70])
    await single.check(ALL, is_loss=False)


@pytest.mark.parametrize("loses_power", [False, True])
async def test_damage_in_a_log_loses_only_its_batch(single, loses_power):
    await single.crash(loses_power=loses_power)
    flip(single.log, 1)
    await single.check(without(1), is_loss=True)
    assert single.set_aside


async def test_no_offset_behind_a_hole_is_used_again_though_a_power_loss_may_explain_it(single):
    await single.crash()
    size = single.batch_bytes
    change(single.log, lambda data: data[:size] + bytes(size) + data[2 * size :])
    await single.check(without(1, 2, 3, 4), is_loss=True)


@pytest.mark.parametrize("proof", ["checkpoint", "index"])
async def test_a_log_that_is_shorter_than_a_file_beside_it_says_is_a_loss(single, monkeypatch, proof):
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 400)
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)
    await single.crash(loses_power=False)
    single.log.with_suffix(".index" if proof == "checkpoint" else ".checkpoint").unlink()
    os.truncate(single.log, single.batch_bytes)
    await single.check(without(1, 2, 3, 4), is_loss=True)


async def test_no_offset_of_a_synced_end_is_used_again_though_its_headers_are_unreadable(single, monkeypatch):
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 400)
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)
    await single.crash(loses_power=False)
    single.log.with_suffix(".checkpoint").unlink()  # the index proves the sync, and has no end offset
    change(single.log, lambda data: data[: single.batch_bytes].ljust(len(data), b"\0"))
    await single.check(without(1, 2, 3, 4), is_loss=True)


async def test_a_log_that_is_shorter_than_the_journal_says_keeps_what_the_journal_has(single):
    await single.crash()
    # the records look years old, and a rollover would take the log out of the journal
    node = Node(settings(single.folder, log_roll_ms=10**15, log_retention_ms=-1), files=single.disk)
    await node.start()
    async with await Wire.to(node) as wire:
        request = produce("t", batch_of(b"other"))
        request.topic_data[0].partition_data[0].index = 1
        await wire.ask(request, 9)
        request.topic_data[0].partition_data.append(PartitionProduceData(index=0, records=batch_of(b"journaled")))
        await wire.ask(request, 9)
    single.disk.power_off()
    await asyncio.gather(node.kill(), return_exceptions=True)
    single.disk.power_on()
    os.truncate(single.log, single.batch_bytes)
    await single.check(without(1, 2, 3, 4) | {5: b"journaled"}, is_loss=True)


@pytest.mark.parametrize("loses_power", [False, True])
@pytest.mark.parametrize("what", ["log", "folder"])
async def test_a_missing_log_or_folder_is_a_loss(single, what, loses_power):
    await single.crash(loses_power=loses_power)
    single.log.unlink() if what == "log" else shutil.rmtree(single.log.parent)
    await single.check({}, is_loss=True)


@pytest.mark.parametrize("filler", [b"\0", b"?"])
async def test_a_log_that_is_wholly_overwritten_is_a_loss(single, filler):
    await single.crash()
    change(single.log, lambda data: filler * len(data))
    await single.check({}, is_loss=True)


async def test_the_segment_after_a_log_that_is_gone_since_a_clean_stop_works(tmp_path):
    async with replicated_topic(tmp_path, 1) as nodes:
        await nodes.create(1)
        await nodes.put(b"lost", producer=Producer(7, 0, 0))
        await nodes.pop(1).stop()
        nodes.log_path(1).unlink()
        await nodes.start(1)
        await nodes[1].rollovers.begin(nodes[1].led.get("t", 0), RolloverReason.MANUAL)
        assert await nodes.put(b"lost", producer=Producer(7, 0, 0)) == 0
        assert await nodes.put(b"new") == 1
        assert nodes.log_path(1, 2).stat().st_size == len(batch_of(b"new"))


# The journal


async def test_a_torn_frame_is_cut_from_the_journal(single):
    await single.crash(through_journal=True)
    change(single.journal, lambda data: data[: data.index(b"value 4")].ljust(len(data), b"\0"))
    await single.check(without(4), is_loss=False)


@pytest.mark.parametrize("loses_power", [False, True])
@pytest.mark.parametrize("first_lost", [0, 2])
async def test_a_short_journal_is_a_loss_after_a_power_loss(single, caplog, first_lost, loses_power):
    await single.crash(through_journal=True, loses_power=loses_power)
    change(single.journal, lambda data: data[: data.index(b"value %d" % first_lost) if first_lost else 0])
    await single.check(without(*range(first_lost, 5)) if loses_power else ALL, is_loss=loses_power)
    assert ("journal-1 is shorter than it was" in caplog.text) == loses_power


@pytest.mark.parametrize(
    ("harm", "lost"),
    [
        pytest.param(lambda data: data.replace(b"value 0", b"vAlue 0", 1), [0], id="the first frame"),
        pytest.param(lambda data: data.replace(b"value 2", b"vAlue 2", 1), [2], id="a later frame"),
        pytest.param(lambda data: b"?" + data[1:], [0], id="the kind of file"),
        pytest.param(lambda data: data[:5] + b"?" + data[6:], [0], id="the number of the use"),
        pytest.param(lambda data: data[:14] + bytes([data[14] ^ 1]) + data[15:], [0], id="the mark"),
        pytest.param(lambda data: data[:22] + b"?" + data[23:], [0], id="the size of a frame"),
        pytest.param(lambda data: bytes(512) + data[512:], [0, 1], id="a sector of zeros"),
        pytest.param(lambda data: bytes(4096) + data[4096:], range(5), id="a block of zeros"),
        pytest.param(lambda data: b"?" * len(data), range(5), id="all of it"),
    ],
)
async def test_damage_in_the_journal_loses_only_its_frames(single, harm, lost):
    await single.crash(through_journal=True)
    change(single.journal, harm)
    await single.check(without(*lost), is_loss=True)
    assert "topics/set-aside/journal-1" in single.set_aside


async def test_the_records_before_a_checkpoint_do_not_depend_on_the_journal(single, monkeypatch):
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 400)
    await single.crash(through_journal=True)
    assert single.log.with_suffix(".checkpoint").exists()
    flip(single.journal, 1)
    await single.check(ALL, is_loss=True)


async def test_a_checkpoint_of_an_earlier_release_does_not_hide_what_the_journal_has_lost(single, monkeypatch):
    monkeypatch.setattr(OpenLog, "needs_own_sync", property(lambda log: log.has_final_end))
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 400)
    await single.crash(through_journal=True)
    assert single.log.with_suffix(".checkpoint").exists()
    flip(single.journal, 1)
    await single.check(without(1), is_loss=True)
    assert any(name.endswith(".log") for name in single.set_aside)


async def test_a_missing_journal_is_a_loss_after_a_power_loss(single, caplog):
    await single.crash(through_journal=True)
    single.journal.unlink()
    await single.check({}, is_loss=True)
    assert "journal-1 is gone" in caplog.text


# The metadata log


def metadata_log(folder):
    return max(folder.glob("metadata/*.log"))


METADATA_LOSSES = {
    "damaged": lambda folder, _: change(metadata_log(folder), lambda data: data[:100] + b"?!" + data[102:]),
    "zeros": lambda folder, _: change(metadata_log(folder), lambda data: bytes(len(data))),
    "short": lambda folder, _: change(metadata_log(folder), lambda data: data[:-200]),
    "put back": lambda folder, older: metadata_log(folder).write_bytes(older),
    "missing": lambda folder, _: metadata_log(folder).unlink(),
    "without its vote": lambda folder, _: (folder / "metadata" / "hard_state").unlink(),
}


async def test_a_torn_entry_is_cut_from_the_metadata_log(single):
    await single.crash()
    change(metadata_log(single.folder), lambda data: data + data[64:80])
    await single.check(ALL, is_loss=False)


@pytest.mark.parametrize("loss", METADATA_LOSSES)
async def test_a_single_node_does_not_start_with_a_metadata_log_that_has_lost_entries(single, loss):
    async with Node(settings(single.folder), files=single.disk):
        older = metadata_log(single.folder).read_bytes()
    await single.crash(loses_power=False)
    METADATA_LOSSES[loss](single.folder, older)
    with pytest.raises(MetadataDamaged, match="restore the metadata folder"):
        await Node(settings(single.folder), files=single.disk).start()


@pytest.mark.medium
@pytest.mark.parametrize(("node_id", "loss"), [*((2, loss) for loss in METADATA_LOSSES), (1, "damaged"), (1, "gone")])
async def test_a_member_gets_lost_metadata_from_the_others_and_keeps_its_id_and_records(
    tmp_path, caplog, node_id, loss
):
    """Node 1 is the founder. No node has ``join`` when it starts again."""
    async with replicated_topic(tmp_path) as nodes:
        folder = tmp_path / str(node_id)
        older = metadata_log(folder).read_bytes()
        await nodes.create(node_id)
        await nodes.put(b"the only copy")
        incarnation, term = nodes[node_id].me.incarnation, nodes[node_id].log.term
        await nodes.kill(node_id)
        shutil.rmtree(folder / "metadata") if loss == "gone" else METADATA_LOSSES[loss](folder, older)
        nodes.disks[node_id] = CrashDisk(folder)
        await nodes.start(node_id)
        assert (nodes[node_id].node_id, nodes[node_id].log.term >= term) == (node_id, True)
        assert nodes[node_id].image.nodes[node_id].has_lost(Loss.ANY, incarnation)
        assert await nodes.read() == {0: b"the only copy"}
        assert "gets the metadata from the other nodes" in caplog.text
        assert (folder / "metadata" / "set-aside-1").exists() == (loss != "gone")


# Replicas


@pytest.mark.medium
async def test_a_damaged_journal_is_a_known_loss_in_a_cluster(tmp_path):
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1, partitions=2)
        async with await Wire.to(nodes[2]) as wire:
            for value in VALUES:
                request = produce("t", batch_of(value))
                request.topic_data[0].partition_data.append(PartitionProduceData(index=1, records=batch_of(value)))
                await wire.ask(request, 9)
        incarnation = nodes[2].me.incarnation
        await nodes.kill(2)
        flip(tmp_path / "2" / "topics" / "journal-1", 2)
        await nodes.start(2)
        assert nodes[2].image.nodes[2].has_lost(Loss.ANY, incarnation)
        await until(lambda: nodes.leader.image.has_leader(nodes.partition()) and nodes.leader.led.get("t", 0))
        assert await nodes.read() == ALL
