"""Compaction, merges, salvage and gathering rewrite a chain's files. A model says what consumers must then read."""

import errno
from itertools import count, pairwise
from random import Random

import pytest
from support.seeds import seeds
from support.segments.histories import (
    DatedDisk,
    a_folder,
    after_power_loss,
    check_indexes,
    contents,
    producer_ends_in,
    random_history,
    with_damage,
)
from support.segments.segment_stores import NOW_MS
from support.segments.transactional_log import filtered

from walrusmq.protocol.records.batch import decode_batches
from walrusmq.protocol.records.header import parse_header
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.whole_files import read_whole, write_durably
from walrusmq.runtime.work.background import Pace
from walrusmq.segments.log import index_files
from walrusmq.segments.log.abort_files import read_aborts, write_aborts
from walrusmq.segments.log.gaps import load_gaps
from walrusmq.segments.log.partition_folder import ABORTS, GAPS, LOG
from walrusmq.segments.log.transactions import Aborts
from walrusmq.segments.log_config import FOREVER
from walrusmq.segments.sealed import compacted_files
from walrusmq.segments.sealed.compacted_files import CompactedFiles, first_timestamp, salvage
from walrusmq.segments.sealed.compaction import CompactionRules, NewestOffsets
from walrusmq.segments.sealed.gathering import gather, sources_of, split_later_logs, stray_logs
from walrusmq.segments.segment import NO_TIMESTAMP, OpenSegment

RETENTION_MS = 500


@pytest.fixture(autouse=True)
def small_files(monkeypatch):
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)
    monkeypatch.setattr(compacted_files, "WRITE_BYTES", 3000)


def batches_in(log):
    batches = []
    while log:
        size = parse_header(log).size_bytes
        batches.append(log[:size])
        log = log[size:]
    return batches


class Chain:
    """A partition's sealed segments on a disk, and the records that a read_committed consumer must get."""

    def __init__(self, seed):
        self.chance = Random(seed)
        self.disk = DatedDisk(seed)
        self.folder = a_folder(self.disk)
        self.pieces = random_history(self.chance, 6)
        self.sealed = [piece.segment for piece in self.pieces]
        self.generations = count(1)
        for piece in self.pieces:
            piece.store(self.disk, self.folder)

        batches = [batch for piece in self.pieces for batch in piece.batches]
        self.aborts = [abort for piece in self.pieces for abort in piece.aborts]
        self.records = list(filtered(b"".join(batches), self.aborts))
        self.producer_ends = dict(self.chance.sample(sorted(producer_ends_in(batches).items()), 2))

        self.now_ms = NOW_MS
        self.cleaned_offset = 0
        self.horizons_ms = {}
        """When each tombstone expires, by its offset."""

    def files(self):
        rules = CompactionRules(self.now_ms, RETENTION_MS, self.producer_ends)
        crossing = Aborts(abort for segment in self.sealed for abort in segment.crossing_aborts)
        return CompactedFiles(self.disk, self.folder, rules, Pace(), crossing)

    def compact(self, *, may_leave):
        self.now_ms += self.chance.choice((1, RETENTION_MS))
        max_keys = self.chance.choice((8, 1000))
        generation = next(self.generations)

        def a_round():
            files = self.files()
            newest = NewestOffsets(max_keys)
            dirty = [segment for segment in self.sealed if segment.end_offset > self.cleaned_offset]
            files.collect_keys(dirty, self.cleaned_offset, newest)
            results = [files.compact(segment, newest, generation, may_leave=may_leave) for segment in self.sealed]
            return results, newest.end_offset, files.expiry_ms

        results, end_offset, expiry_ms = self._after_a_failed_attempt(a_round)
        assert end_offset > self.cleaned_offset or end_offset >= self.sealed[-1].end_offset
        assert max_keys == 8 or end_offset >= self.sealed[-1].end_offset
        assert expiry_ms == self._compact_model(end_offset)

        for old, new in zip(self.sealed, results, strict=True):
            if new is None or not new.size_bytes:
                assert not self.disk.exists(self.folder.file(old.id, LOG, generation))
            else:
                assert self.log_of(new) != self.log_of(old)
        sealed = [new or old for old, new in zip(self.sealed, results, strict=True)]
        assert may_leave or all(segment.size_bytes for segment in sealed)
        self.sealed = [segment for segment in sealed if segment.size_bytes]

    def _compact_model(self, end_offset):
        """Returns when the first of the remaining tombstones expires."""
        newest = {record.key: record for record in self.records if record.offset < end_offset}
        tombstones = [record.offset for record in newest.values() if record.value is None]
        horizons_ms = {offset: self.horizons_ms.get(offset, self.now_ms + RETENTION_MS) for offset in tombstones}
        kept = [record for record in newest.values() if horizons_ms.get(record.offset, FOREVER) > self.now_ms]

        self.records = [record for record in self.records if record in kept or record.offset >= end_offset]
        self.horizons_ms = horizons_ms
        self.cleaned_offset = end_offset
        return min((each for each in horizons_ms.values() if each > self.now_ms), default=FOREVER)

    def merge(self):
        start = self.chance.randrange(len(self.sealed))
        run = slice(start, start + self.chance.randint(2, 3))
        generation = next(self.generations)
        self.sealed[run] = [self._after_a_failed_attempt(lambda: self.files().merge(self.sealed[run], generation))]

    def _after_a_failed_attempt(self, work):
        """Let one write fail. That must leave no unfinished log behind. Then do the work again."""
        writes_left = self.chance.randrange(12)

        def fail_once(call):
            nonlocal writes_left
            writes_left -= call == "pwrite"
            if call == "pwrite" and writes_left == -1:
                raise OSError(errno.ENOSPC, "No space left on device")

        self.disk.before_call = fail_once
        try:
            return work()
        except OSError:
            for segment_id, generation in self.folder.logs():
                assert not generation or self.disk.exists(self.folder.file(segment_id, GAPS, generation))
            return work()
        finally:
            self.disk.before_call = lambda call: None

    def log_of(self, segment):
        return read_whole(self.disk, self.folder.log_of(segment))

    def aborts_of(self, segment):
        if not segment.generation:
            return self.pieces[segment.id - 1].aborts
        path = self.folder.file(segment.id, ABORTS, segment.generation)
        return list(read_aborts(self.disk, path, segment.size_bytes, segment.end_offset) or ())

    def check(self):
        """Consumers get the model's records, and each new log is durable and fits its metadata and its other files."""
        log = b"".join(map(self.log_of, self.sealed))
        aborts = [abort for segment in self.sealed for abort in self.aborts_of(segment)]
        assert list(filtered(log, aborts)) == self.records
        assert not self.disk.open_files

        files = contents(self.disk)
        durable = after_power_loss(self.disk)
        for segment in self.sealed:
            if segment.generation:
                self._check_files(segment)
                for path in (self.folder.log_of(segment), self.folder.file(segment.id, GAPS, segment.generation)):
                    assert durable.get(path) == files[path]

    def _check_files(self, segment):
        batches = batches_in(self.log_of(segment))
        headers = [parse_header(batch) for batch in batches]
        assert segment.size_bytes == sum(map(len, batches))
        assert all(header.partition_leader_epoch == segment.epoch_at(header.base_offset) for header in headers)
        assert segment.epoch_at(segment.end_offset) == segment.leader_epoch

        times_ms = [header.max_timestamp for header in headers if header.record_count]
        assert segment.max_timestamp == max(times_ms, default=NO_TIMESTAMP)
        assert segment.max_timestamp_offset == max(headers, key=lambda header: header.max_timestamp).base_offset
        assert first_timestamp(self.disk, self.folder, segment) == headers[0].max_timestamp

        aborts = self.aborts_of(segment)
        assert segment.abort_count == len(aborts)
        assert segment.crossing_aborts == tuple(each for each in aborts if each.first_offset < segment.first_offset)

        gaps = load_gaps(self.disk, self.folder.log_of(segment), segment)
        ends = [segment.first_offset, *(header.last_offset + 1 for header in headers[:-1])]
        assert [gaps.skip(end) for end in ends] == [header.base_offset for header in headers]

        stored = index_files.IndexFiles(self.disk, self.folder, segment.id, segment.generation)
        indexes, covered = stored.load(segment.first_offset, segment.size_bytes)
        assert covered == segment.size_bytes
        check_indexes(indexes, batches)

    def rewrite(self, *, may_leave):
        """Compact and merge at random. Returns each version of the metadata."""
        versions = [list(self.sealed)]
        for _ in range(6):
            if self.chance.random() < 0.3:
                self.merge()
            else:
                self.compact(may_leave=may_leave)
            self.check()
            versions.append(list(self.sealed))
        return versions


@pytest.mark.parametrize("seed", seeds(10, 500))
def test_compaction_and_merges_keep_exactly_the_newest_committed_records(seed):
    chain = Chain(seed)
    chain.rewrite(may_leave=True)

    batches = [batch for segment in chain.sealed for batch in batches_in(chain.log_of(segment))]
    assert chain.producer_ends.items() <= producer_ends_in(batches).items()

    markers = {header.base_offset for header in map(parse_header, batches) if header.is_control}
    aborts = [abort for segment in chain.sealed for abort in chain.aborts_of(segment)]
    assert aborts == [abort for abort in chain.aborts if abort.marker_offset in markers]


@pytest.mark.parametrize("seed", seeds(10, 500))
def test_older_metadata_gathers_the_newest_records_from_the_logs_of_all_generations(seed):
    chain = Chain(seed)
    disk, folder = chain.disk, chain.folder
    older = chain.chance.choice(chain.rewrite(may_leave=False))
    strays = stray_logs(disk, folder, folder.logs())

    newest = {segment.id: segment for segment in chain.sealed}
    generation = next(chain.generations)
    wanted = [(segment, generation) for segment in older if sources_of(segment, strays)]
    sources = dict.fromkeys(source for segment, _ in wanted for source in sources_of(segment, strays))
    if wanted:
        newest |= {segment.id: segment for segment in gather(disk, folder, wanted, list(sources))}

    chain.sealed = [newest[segment.id] for segment in older if newest[segment.id].size_bytes]
    chain.check()


@pytest.mark.parametrize("seed", seeds(10, 500))
def test_merged_logs_that_are_newer_than_the_metadata_are_split_by_epoch_and_lose_no_batch(seed):
    chain = Chain(seed)
    disk, folder = chain.disk, chain.folder
    chain.merge()
    chain.merge()
    first = chain.chance.choice(chain.pieces).segment
    opened = OpenSegment(first.id, 1, first.leader_epoch, first.first_offset, (1,))
    for log in folder.logs():
        is_current = any(log == (segment.id, segment.generation) for segment in chain.sealed)
        if not is_current and chain.chance.random() < 0.7:
            folder.remove_log(*log)

    split_later_logs(disk, folder, opened, stray_logs(disk, folder, folder.logs((opened.id, 0))))

    durable = after_power_loss(disk)
    names = dict(sorted(folder.logs((opened.id, 0))))
    logs = [durable[folder.file(segment_id, LOG, generation)] for segment_id, generation in names.items()]
    assert b"".join(logs) == b"".join(batch for piece in chain.pieces[opened.id - 1 :] for batch in piece.batches)
    for log in logs:
        epochs = [batch.header.partition_leader_epoch for batch in decode_batches(log)]
        assert all(one == other for one, other in pairwise(epochs))


@pytest.mark.parametrize("seed", seeds(10, 500))
def test_damage_is_never_compacted_and_its_salvage_exposes_no_aborted_record(seed):
    chain = Chain(seed)
    disk, folder = chain.disk, chain.folder
    for place, piece in enumerate(chain.pieces):
        segment = piece.segment
        lost = chain.chance.sample(range(len(piece.batches)), len(piece.batches) // 2)
        write_aborts(
            disk, folder.file(segment.id, ABORTS), Aborts(piece.aborts), segment.size_bytes, segment.end_offset
        )
        write_durably(disk, folder.log_of(segment), with_damage(piece.batches, lost))
        with pytest.raises(CorruptLog):
            chain.files().compact(segment, NewestOffsets(), 1, may_leave=True)

        chain.sealed[place], lost_bytes = salvage(disk, folder, segment, 0, 1)

        assert lost_bytes == sum(len(piece.batches[each]) for each in lost)
        assert chain.aborts_of(chain.sealed[place]) == piece.aborts
        for header in (parse_header(piece.batches[each]) for each in lost):
            chain.records = [
                each for each in chain.records if not header.base_offset <= each.offset <= header.last_offset
            ]
    chain.check()
