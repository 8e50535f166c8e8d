"""A replica of a sealed log is completed from another, whatever is wrong with either."""

import errno
import os
from contextlib import suppress
from dataclasses import replace
from itertools import accumulate, pairwise
from pathlib import Path
from random import Random

import pytest
from support.seeds import seeds
from support.segments.histories import (
    DatedDisk,
    Piece,
    a_folder,
    after_power_loss,
    check_indexes,
    contents,
    random_history,
    with_damage,
)
from support.segments.segment_stores import TOPIC_ID

from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.header import parse_header
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.disk.whole_files import opened, write_whole
from walrusmq.segments.log import index_files
from walrusmq.segments.log.abort_files import read_aborts
from walrusmq.segments.log.gaps import Gaps, encode_gaps
from walrusmq.segments.log.partition_folder import ABORTS, CHECKPOINT, GAPS, UNSYNCED, PartitionFolder
from walrusmq.segments.log.set_aside import SET_ASIDE
from walrusmq.segments.sealed import replica_files
from walrusmq.segments.sealed.compacted_files import salvage
from walrusmq.segments.sealed.replica_files import SealedReplica, copied_path, cut, read_part, set_aside_surplus
from walrusmq.segments.segment import SealedSegment

BATCHES = [
    encode_batch([Record(each, 1000, None, b"value")], base_offset=each, leader_epoch=0)
    for each in (10, 11, 13, 14, 15)
]
LOG = b"".join(BATCHES)
SEGMENT = SealedSegment(1, 1, 0, 10, 16, len(LOG), 1000, 10, (1,))
EPOCH = range(12, 16)
"""No checksum covers it, and it changes no record."""
OWN_TIME_MS = 1000


def a_replica(tmp_path: Path, own: bytes | None) -> SealedReplica:
    files = OsFiles()
    replica = SealedReplica(files, PartitionFolder(files, str(tmp_path), "t", TOPIC_ID, 0), SEGMENT)
    path = Path(replica.path)
    path.unlink(missing_ok=True)
    if own is not None:
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(own)
    replica.begin()
    return replica


def complete(replica: SealedReplica, sources: list[bytes], part_bytes: int) -> bytes:
    fill(replica, sources, part_bytes)
    return Path(replica.path).read_bytes()


def fill(replica: SealedReplica, sources: list[bytes], part_bytes: int) -> None:
    while not replica.is_whole:
        if replica.check() is None:
            continue
        begin = replica.position
        for source in sources:
            replica.forget_added()
            while replica.position == begin and (data := source[replica.wanted_position :][:part_bytes]):
                if replica.add(data) is not None:
                    break
        assert replica.position > begin


def test_any_prefix_is_completed_from_parts_of_any_size(tmp_path):
    for size in range(0, len(LOG), 7):
        assert complete(a_replica(tmp_path, LOG[:size] or None), [LOG], size % 200 + 1) == LOG


def test_a_flipped_bit_is_neither_kept_nor_copied(tmp_path):
    size = len(BATCHES[0])
    for position in range(len(LOG)):
        if position % size not in EPOCH:
            damaged = bytearray(LOG)
            damaged[position] ^= 0x10
            assert complete(a_replica(tmp_path, bytes(damaged)), [LOG], size) == LOG, position
            assert complete(a_replica(tmp_path, None), [bytes(damaged), LOG], size) == LOG, position


def test_a_corrupt_batch_from_another_node_is_reported_as_soon_as_it_is_complete(tmp_path):
    damaged = bytearray(BATCHES[0])
    damaged[-2] ^= 1
    replica = a_replica(tmp_path, None)

    assert replica.add(bytes(damaged[:-1])) is None
    assert replica.add(bytes(damaged[-1:])) is not None


def test_a_salvage_keeps_every_intact_batch(tmp_path):
    for number in range(len(BATCHES)):
        damaged = bytearray(LOG)
        damaged[number * len(BATCHES[0]) + 65] ^= 1
        replica = a_replica(tmp_path, bytes(damaged))
        new, lost_bytes = salvage(OsFiles(), replica._folder, SEGMENT, 0, 7)
        assert Path(replica._folder.log_of(new)).read_bytes() == b"".join(BATCHES[:number] + BATCHES[number + 1 :])
        assert lost_bytes == len(BATCHES[0])


class BadSectors(OsFiles):
    """A disk on which every read that touches one of these byte ranges fails."""

    def __init__(self, bad: list[range]) -> None:
        self._bad = bad

    def is_readable(self, start: int, end: int) -> bool:
        return not any(start < each.stop and each.start < end for each in self._bad)

    def pread(self, fd: int, size: int, position: int, /) -> bytes:
        if not self.is_readable(position, position + size):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return super().pread(fd, size, position)


@pytest.mark.parametrize("sector_bytes", [512, 4096])
@pytest.mark.parametrize("seed", seeds(5, 200))
def test_a_salvage_loses_only_the_batches_that_touch_an_unreadable_sector(
    tmp_path: Path, seed: int, sector_bytes: int
) -> None:
    chance = Random(seed)
    offsets = list(accumulate(chance.choices([1, 2], k=100)))
    values = [chance.randbytes(chance.randrange(chance.choice([20, 200, 2 * sector_bytes]))) for _ in offsets]
    batches = [
        encode_batch([Record(offset, 1000, None, value)], base_offset=offset, leader_epoch=3)
        for offset, value in zip(offsets, values, strict=True)
    ]
    log, spans = b"".join(batches), list(pairwise(accumulate(map(len, batches), initial=0)))
    segment = SealedSegment(1, 1, 3, offsets[0], offsets[-1] + 1, len(log), 1000, offsets[0], (1,))
    folder = PartitionFolder(OsFiles(), str(tmp_path), "t", TOPIC_ID, 0)
    Path(folder.path).mkdir()
    Path(folder.log_of(segment)).write_bytes(log)
    sectors = [range(at, at + sector_bytes) for at in range(0, len(log), sector_bytes)]
    for sector in sectors:
        bad = [sector, *chance.sample(sectors, chance.randrange(3))]
        disk = BadSectors(bad)
        new, _ = salvage(disk, folder, segment, 0, 7)
        kept = Path(folder.log_of(new)).read_bytes()
        # A batch also survives if its unreadable bytes happen to be zeros.
        pairs = zip(batches, spans, strict=True)
        assert kept == b"".join(batch for batch, span in pairs if disk.is_readable(*span) or batch in kept), bad


def test_a_log_whose_sync_failed_is_written_again_even_after_another_generation_was_copied(tmp_path: Path) -> None:
    files = OsFiles()
    folder = PartitionFolder(files, str(tmp_path), "t", TOPIC_ID, 0)
    old = Path(a_replica(tmp_path, LOG).path)
    mark = Path(folder.file(SEGMENT.id, UNSYNCED))
    mark.touch()

    def copy_generation(generation: int) -> None:
        replica = SealedReplica(files, folder, replace(SEGMENT, generation=generation))
        replica.begin()
        complete(replica, [LOG], len(LOG))
        replica.finish(-1)

    copy_generation(7)
    assert mark.exists()
    folder.remove_log(SEGMENT.id, 7)
    copy_generation(0)
    assert not mark.exists()
    assert old.read_bytes() == LOG


def without_some_batches(chance: Random, piece: Piece) -> tuple[Piece, bytes]:
    """A later generation that lacks some batches outside transactions, and the content of its `.gaps` file."""
    batches = [each for each in piece.batches[:-1] if parse_header(each).is_transactional or chance.random() < 0.5]
    batches.append(piece.batches[-1])
    segment = replace(piece.segment, generation=3, size_bytes=sum(map(len, batches)))

    gaps = Gaps()
    next_offset = segment.first_offset
    for header in map(parse_header, batches):
        gaps.add(next_offset, header.base_offset)
        next_offset = header.last_offset + 1
    return Piece(segment, batches, piece.aborts), encode_gaps(gaps, segment)


def fail_next(disk: DatedDisk, failing_call: str) -> None:
    def fail(call: str) -> None:
        if call == failing_call:
            disk.before_call = lambda call: None
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    disk.before_call = fail


def put_replica(disk: DatedDisk, folder: PartitionFolder, segment: SealedSegment, log: bytes, is_synced: bool) -> None:
    path = folder.log_of(segment)
    with opened(disk, path, create=True) as fd:
        disk.pwrite(fd, log, 0)
        if not is_synced:
            fail_next(disk, "fdatasync")
        with suppress(OSError):
            folder.sync_log(fd, segment.id)
    disk.set_modified_ms(path, OWN_TIME_MS)
    write_whole(disk, folder.file(segment.id, CHECKPOINT), b"from when it was open")


@pytest.mark.parametrize("seed", seeds(6, 300))
@pytest.mark.parametrize("state", ["missing", "whole", "long", "short", "damaged", "unreadable", "foreign"])
def test_a_repair_leaves_the_sealed_log_with_its_files_and_tells_whether_the_disk_was_to_blame(
    state, seed, monkeypatch, caplog
):
    chance = Random(f"{state} {seed}")
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)
    monkeypatch.setattr(replica_files, "PART_BYTES", chance.choice((300, 3000)))
    disk = DatedDisk(seed)
    folder = a_folder(disk)

    earlier, piece, later = random_history(chance, 3)
    piece, gaps = without_some_batches(chance, piece) if chance.random() < 0.5 else (piece, None)
    segment, log = piece.segment, b"".join(piece.batches)
    places = range(len(piece.batches))
    own = {
        "long": log + later.batches[0],
        "short": log[: chance.randrange(len(log))],
        "damaged": with_damage(piece.batches, {chance.choice(places), chance.choice(places)}),
        "foreign": b"".join(chance.choice((earlier, later)).batches),
    }.get(state, log)
    if state != "missing":
        put_replica(disk, folder, segment, own, is_synced=chance.random() < 0.5)

    replica = SealedReplica(disk, folder, segment)
    replica.begin()
    assert replica.lacks_gaps() == (gaps is not None)
    if gaps is not None:
        replica.add_gaps(gaps)
        replica.add_gaps(gaps[:-1])
    assert not replica.lacks_gaps()

    if state == "unreadable":
        fail_next(disk, "pread")
    is_intact = state in ("whole", "long")
    sources = [] if is_intact else [with_damage(piece.batches, [chance.choice(places)]), log]
    fill(replica, sources, chance.choice((50, 4000)))
    written_ms = chance.choice((-1, 0, 5))
    replica.finish(written_ms)

    assert (replica.was_corrupt, replica.is_unreadable) == (state in ("damaged", "unreadable"), state == "unreadable")
    if written_ms >= 0:
        assert disk.modified_ms(replica.path) == written_ms
    assert not folder.is_unsynced(segment.id)
    assert not disk.open_files

    stored = index_files.IndexFiles(disk, folder, segment.id, segment.generation)
    indexes, covered = stored.load(segment.first_offset, len(log))
    assert covered == len(log)
    check_indexes(indexes, piece.batches)

    aside = {path: data for path, data in contents(disk).items() if SET_ASIDE in path}
    assert list(aside.values()) == ([own] if state == "foreign" else [])
    assert all(path in caplog.text for path in aside)

    disk.crash()
    files = contents(disk)
    aborts = read_aborts(disk, folder.file(segment.id, ABORTS, segment.generation), len(log), segment.end_offset)
    assert files[replica.path] == log
    assert list(aborts or ()) == piece.aborts
    assert read_part(disk, copied_path(folder, segment.id, segment.generation, GAPS), 0, None) == (gaps or b"")
    assert folder.file(segment.id, CHECKPOINT) not in files


@pytest.mark.parametrize("seed", seeds(10, 300))
def test_a_log_is_cut_only_behind_its_sealed_end_and_keeps_its_time(seed, caplog):
    chance = Random(seed)
    disk = DatedDisk(seed)
    folder = a_folder(disk)
    piece, later = random_history(chance, 2)
    segment, log = piece.segment, b"".join(piece.batches)
    surplus = b"".join(later.batches[: chance.randrange(3)])
    path = folder.log_of(segment)
    put_replica(disk, folder, segment, log + surplus, is_synced=True)

    is_kept = chance.random() < 0.7
    if is_kept:
        set_aside_surplus(disk, folder, segment.id, segment.end_offset, chance.choice((0, len(log))))
    else:
        cut(disk, path, len(log))

    aside = {name: data for name, data in after_power_loss(disk).items() if SET_ASIDE in name}
    assert list(aside.values()) == ([surplus] if surplus and is_kept else [])
    assert all(name in caplog.text for name in aside)
    assert (contents(disk)[path], disk.modified_ms(path)) == (log, OWN_TIME_MS)
