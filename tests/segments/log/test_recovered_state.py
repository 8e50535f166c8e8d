"""What recovery finds follows from the intact batches alone, whichever files are left to help it."""

from itertools import accumulate
from random import Random

import pytest
from support.disks.lossy_disk import LossyDisk
from support.seeds import seeds
from support.segments.histories import (
    a_folder,
    check_indexes,
    contents,
    producer_ends_in,
    random_history,
    transactions_in,
    with_damage,
)
from support.segments.segment_stores import NOW_MS

from walrusmq.protocol.records.header import parse_header
from walrusmq.runtime.disk.recovery_table import Verdict
from walrusmq.runtime.disk.whole_files import opened, write_durably
from walrusmq.segments.log import index_files
from walrusmq.segments.log.corruption import SECTOR_BYTES
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import ABORTS, CHECKPOINT, INDEX, LOG, PRODUCERS, TIMES
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.recovery import LogRecovery
from walrusmq.segments.log.set_aside import SET_ASIDE
from walrusmq.segments.segment import NO_TIMESTAMP, OpenSegment


@pytest.fixture(autouse=True)
def small_indexes(monkeypatch):
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)


class Stored:
    """Two sealed segments, and an open one with a checkpoint after its first `synced` batches."""

    def __init__(self, chance):
        self.disk = LossyDisk(chance.getrandbits(32))
        self.folder = a_folder(self.disk)
        *self.sealed, piece, _ = random_history(chance, 4)
        for each in self.sealed:
            each.store(self.disk, self.folder)

        self.earlier = [batch for each in self.sealed for batch in each.batches]
        still_open, _ = transactions_in(self.earlier)
        known = piece.segment
        self.segment = OpenSegment(known.id, 1, known.leader_epoch, known.first_offset, (1,), transactions=still_open)
        self.path = self.folder.file(known.id, LOG)
        self.batches = piece.batches
        self.synced = chance.randint(1, len(self.batches) - 1)

        write_durably(self.disk, self.path, b"".join(self.batches[: self.synced]))
        self.recover()
        log = self.log
        blocks = log.index_files.next_blocks(log.indexes, log.position, log.end_offset)
        log.write_checkpoint(blocks, log.end_point(), self.producers.snapshot(NOW_MS))
        self.disk.sync_folder(self.folder.path)

    def replace_log(self, content):
        """Change the log without a sync."""
        with opened(self.disk, self.path) as fd:
            self.disk.pwrite(fd, content, 0)
            self.disk.ftruncate(fd, len(content))

    def spoil(self, chance, suffix):
        path = self.folder.file(self.segment.id, suffix)
        if self.disk.exists(path) and chance.random() < 0.5:
            write_durably(self.disk, path, with_damage([contents(self.disk)[path]], [0]))
        else:
            self.folder.remove_file(self.segment.id, suffix)

    def recover(self, **known):
        self.log = OpenLog(self.segment, self.folder, LogFile(HandlePool(self.disk, 1), self.path), self.disk)
        self.producers = Producers()
        sealed = [each.segment for each in self.sealed]
        recovery = LogRecovery(self.disk, self.log, self.producers, sealed, NOW_MS, log_start_offset=0, **known)
        recovery.recover()
        return recovery.recovery

    def check(self, kept):
        """Check the log, and all that is known about it, against the batches that it must have."""
        log = self.log
        content = b"".join(kept)
        assert contents(self.disk)[self.path] == content
        assert log.position == log.synced_position == len(content)
        assert log.synced_offset == log.end_offset
        assert not log.is_corrupt
        assert not self.disk.open_files

        times_ms = [parse_header(batch).max_timestamp for batch in kept]
        assert log.indexes.max_timestamp == log.synced_max_timestamp == max(times_ms, default=NO_TIMESTAMP)
        assert log.started_ms == (times_ms[0] if kept else -1)
        check_indexes(log.indexes, kept)

        still_open, aborts = transactions_in(self.earlier + kept)
        first_offset = self.segment.first_offset
        aborts = [abort for abort in aborts if abort.marker_offset >= first_offset]
        assert log.transactions.still_open() == still_open
        assert (list(log.transactions.aborts), log.transactions.abort_count) == (aborts, len(aborts))
        assert list(log.transactions.crossing) == [abort for abort in aborts if abort.first_offset < first_offset]

        headers = map(parse_header, self.earlier + kept)
        markers = {header.producer_id: header.base_offset for header in headers if header.is_control}
        assert self.producers.last_offsets(NOW_MS) == producer_ends_in(self.earlier + kept)
        assert self.producers.last_markers(NOW_MS) == set(markers.values())


def end_of(batches):
    return parse_header(batches[-1]).last_offset + 1


@pytest.mark.parametrize("seed", seeds(25, 2000))
def test_recovery_rebuilds_and_names_exactly_the_files_that_it_needs_and_lacks(seed):
    chance = Random(seed)
    stored = Stored(chance)
    has_aborts = stored.log.transactions.abort_count > 0
    synced_bytes = stored.log.position
    kept = stored.batches[: chance.randint(stored.synced, len(stored.batches) - 1)]
    torn = stored.batches[len(kept)][: chance.choice((0, 10, -1))]
    stored.replace_log(b"".join(kept) + torn)

    spoiled = [suffix for suffix in (CHECKPOINT, INDEX, TIMES, ABORTS, PRODUCERS) if chance.random() < 0.35]
    for suffix in spoiled:
        stored.spoil(chance, suffix)
    has_checkpoint = CHECKPOINT not in spoiled
    is_rebuilt = {
        "producers": not has_checkpoint and PRODUCERS in spoiled,
        "indexes": has_checkpoint and (INDEX in spoiled or TIMES in spoiled),
        "aborted transactions": has_checkpoint and has_aborts and ABORTS in spoiled,
    }

    recovery = stored.recover()

    stored.check(kept)
    assert recovery.rebuilt == [name for name in is_rebuilt if is_rebuilt[name]]
    assert all(name in str(recovery) for name in recovery.rebuilt)
    assert (recovery.verdict, recovery.cut_bytes) == (Verdict.TORN if torn else Verdict.WHOLE, len(torn))
    assert recovery.scanned_bytes == len(b"".join(kept) + torn) - (synced_bytes if has_checkpoint else 0)
    assert stored.log.end_offset == end_of(kept)

    stored.disk.crash()
    assert stored.recover().verdict is Verdict.WHOLE
    stored.check(kept)


@pytest.mark.parametrize("seed", seeds(20, 2000))
def test_a_loss_costs_only_the_damaged_batches_and_a_second_crash_reuses_none_of_their_offsets(seed, caplog):
    chance = Random(seed)
    stored = Stored(chance)
    batches = stored.batches
    if is_short := chance.random() < 0.4:
        kept = batches[: chance.randrange(stored.synced)]
        lost = []
        stored.replace_log(b"".join(kept) + batches[len(kept)][: chance.choice((0, 10, -1))])
    else:
        batches = batches[: chance.choice((stored.synced, len(batches)))]
        places = sorted({chance.randrange(stored.synced), chance.randrange(stored.synced)})
        kept = [batch for place, batch in enumerate(batches) if place not in places]
        lost = [with_damage([batches[place]], [0]) for place in places]
        stored.replace_log(with_damage(batches, places))
    if not is_short or chance.random() < 0.5:
        stored.spoil(chance, CHECKPOINT)  # the index still proves what was synced

    recovery = stored.recover()

    assert recovery.verdict is (Verdict.SHORT if is_short else Verdict.CORRUPT)
    assert stored.path in caplog.text
    stored.check(kept)
    # The node skips the offsets behind a short log when it sees the verdict. If it dies first, only the floor is left.
    assert is_short or stored.log.end_offset >= end_of(batches)

    stored.disk.crash()
    stored.recover()

    stored.check(kept)
    assert stored.log.end_offset >= end_of(batches)

    aside = {path: data for path, data in contents(stored.disk).items() if SET_ASIDE in path}
    assert b"".join(aside.values()) == b"".join(lost)
    assert recovery.corrupt_bytes == sum(map(len, lost))
    assert all(path in caplog.text for path in aside)


@pytest.mark.parametrize("seed", seeds(15, 2000))
def test_a_sector_that_a_power_loss_left_unwritten_ends_the_log_and_is_no_loss(seed):
    chance = Random(seed)
    stored = Stored(chance)
    content = b"".join(stored.batches)
    synced_bytes = stored.log.position
    sector = chance.randrange(synced_bytes, len(content)) // SECTOR_BYTES * SECTOR_BYTES
    start, end = max(sector, synced_bytes), min(sector + SECTOR_BYTES, len(content))
    with_hole = content[:start] + bytes(end - start) + content[end:]
    stored.replace_log(with_hole)

    recovery = stored.recover(has_lost_power=True)

    ends = accumulate(map(len, stored.batches))
    stored.check([batch for batch, at in zip(stored.batches, ends, strict=True) if with_hole[:at] == content[:at]])
    assert not recovery.verdict.is_loss
