"""The boundaries of the rules by which recovery tells a torn write from a loss, on logs that are built byte by byte."""

from pathlib import Path

import pytest
from support.segments.segment_stores import a_store

from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.runtime.disk.recovery_table import Verdict
from walrusmq.segments.log import corruption
from walrusmq.segments.log.partition_folder import LOG, PRODUCERS, TOPIC_NAME_FILE, PartitionFolder
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.recovery import UNKNOWN_ENTRIES, LogRecovery
from walrusmq.segments.segment import OpenSegment


def batch(offset):
    """Three records from this offset on, in leader epoch 0."""
    data = encode_batch([Record(delta, 0, None, b"value") for delta in range(3)])
    return offset.to_bytes(8) + data[8:12] + bytes(4) + data[16:]


def garbled(offset):
    """A batch with an intact header and a wrong checksum."""
    return batch(offset).replace(b"value", b"vAlue")


SIZE = len(batch(0))
HOLE = bytes(SIZE)


class Crashed:
    """A partition's folder, as a start finds it."""

    def __init__(self, resources, parent):
        self._resources = resources
        self.folder = PartitionFolder(resources.files, str(parent), "t", bytes(16), 0)
        Path(self.folder.path).mkdir()

    def add_companions(self, segment_id):
        Path(self.folder.path, TOPIC_NAME_FILE).touch()
        Path(self.folder.file(segment_id, PRODUCERS)).touch()

    def recovery(self, content, *, segment_id=1, members=(1,), **known):
        if content is not None:
            Path(self.folder.file(segment_id, LOG)).write_bytes(content)
        self.log = self._resources.make_log(self.folder, OpenSegment(segment_id, 1, 0, 0, members))
        return LogRecovery(self._resources.files, self.log, Producers(), [], 0, log_start_offset=0, **known)

    def scan(self, content, **known):
        """Recover a log. Returns the verdict, the number of batches that are kept, and the next offset."""
        recovery = self.recovery(content, **known)
        recovery.scan()
        return recovery.recovery.verdict, self.log.position // SIZE, self.log.end_offset


@pytest.fixture
async def crashed(tmp_path):
    store = a_store(tmp_path)
    yield Crashed(store.resources, tmp_path)
    await store.stop()


@pytest.mark.parametrize(
    ("segment_id", "has_lost_power", "verdict"),
    [(1, False, Verdict.MISSING), (1, True, Verdict.WHOLE), (2, False, Verdict.MISSING), (2, True, Verdict.MISSING)],
)
async def test_a_companion_file_proves_a_missing_log_except_the_first_after_a_power_loss(
    crashed, segment_id, has_lost_power, verdict
):
    recovery = crashed.recovery(None, segment_id=segment_id, has_lost_power=has_lost_power)
    assert recovery.check_size() is Verdict.WHOLE
    crashed.add_companions(segment_id)
    assert recovery.check_size() is verdict


@pytest.mark.parametrize(
    ("tail", "known", "may_have_lost"),
    [
        pytest.param(b"", {}, False, id="whole"),
        pytest.param(b"", {"synced_bytes": SIZE + 1}, True, id="shorter than it was"),
        pytest.param(bytes(HEADER_BYTES - 1), {}, False, id="less than a header"),
        pytest.param(bytes(HEADER_BYTES), {}, True, id="a zeroed header"),
        pytest.param(batch(3)[:-1], {}, False, id="a partial batch"),
        pytest.param(garbled(3), {}, True, id="a bad batch of full length"),
        pytest.param(garbled(3), {"has_lost_power": True}, False, id="a bad batch after a power loss"),
    ],
)
async def test_a_replica_reports_a_loss_unless_its_crash_explains_the_tail(crashed, tail, known, may_have_lost):
    assert crashed.recovery(batch(0) + tail, members=(1, 2), **known).scan_prefix() == may_have_lost
    assert crashed.log.end_offset == 3


@pytest.mark.parametrize(
    ("bad", "has_lost_power", "synced_bytes", "verdict", "kept"),
    [
        pytest.param(HOLE, True, SIZE, Verdict.TORN, 1, id="an unsynced hole"),
        pytest.param(HOLE, True, SIZE + 1, Verdict.CORRUPT, 2, id="a synced hole"),
        pytest.param(HOLE, False, SIZE, Verdict.CORRUPT, 2, id="no power loss"),
        pytest.param(garbled(3), True, SIZE, Verdict.CORRUPT, 2, id="no hole"),
    ],
)
async def test_batches_behind_bad_bytes_are_kept_unless_a_power_loss_explains_those(
    crashed, bad, has_lost_power, synced_bytes, verdict, kept
):
    found = crashed.scan(batch(0) + bad + batch(6), has_lost_power=has_lost_power, synced_bytes=synced_bytes)
    assert found == (verdict, kept, 9)


async def test_a_torn_tail_behind_a_hole_skips_no_further_offsets(crashed):
    assert crashed.scan(batch(0) + HOLE + batch(6) + HOLE, has_lost_power=True) == (Verdict.TORN, 1, 9)


@pytest.mark.parametrize(
    ("last", "next_offset"),
    [
        pytest.param(garbled(3), 6, id="damaged records"),
        pytest.param(batch(2), 6, id="too low an offset"),
        pytest.param(batch(259), 6, id="too high an offset"),
        pytest.param(HOLE, 3 + UNKNOWN_ENTRIES, id="no header"),
        pytest.param(garbled(1 + UNKNOWN_ENTRIES), 3 + UNKNOWN_ENTRIES, id="an impossible header"),
    ],
)
async def test_the_offsets_of_a_damaged_last_batch_are_not_used_again(crashed, last, next_offset):
    assert crashed.scan(batch(0) + last, synced_bytes=2 * SIZE) == (Verdict.CORRUPT, 1, next_offset)


@pytest.mark.parametrize(
    ("last", "synced_batches", "next_offset"),
    [
        pytest.param(garbled(9), 4, 12, id="damaged records"),
        pytest.param(garbled(1), 4, 9 + UNKNOWN_ENTRIES, id="too low an offset"),
        pytest.param(HOLE, 4, 9 + UNKNOWN_ENTRIES, id="no header"),
        pytest.param(garbled(9), 3, 9, id="not synced"),
    ],
)
async def test_earlier_damage_does_not_make_a_synced_last_batch_look_torn(crashed, last, synced_batches, next_offset):
    found = crashed.scan(batch(0) + garbled(3) + batch(6) + last, synced_bytes=synced_batches * SIZE)

    assert found == (Verdict.CORRUPT, 2, next_offset)
    (kept,) = Path(crashed.folder.path).parent.glob("set-aside/*")
    assert kept.read_bytes() == garbled(3) + (last if synced_batches == 4 else b"")


async def test_synced_offsets_are_not_used_again_if_the_search_for_intact_batches_gives_up(crashed, monkeypatch):
    monkeypatch.setattr(corruption, "MAX_FALSE_BATCHES", 1)
    rest = garbled(3) + garbled(6) + batch(9)

    assert crashed.scan(batch(0) + rest, synced_bytes=4 * SIZE) == (Verdict.CORRUPT, 1, 12)
    (kept,) = Path(crashed.folder.path).parent.glob("set-aside/*")
    assert kept.read_bytes() == rest


async def test_in_a_log_with_gaps_a_batch_with_a_wrong_offset_may_have_had_any_offset(crashed):
    crashed.folder.allow_gaps(1)
    assert crashed.scan(batch(0) + batch(2)) == (Verdict.CORRUPT, 1, 3 + UNKNOWN_ENTRIES)
