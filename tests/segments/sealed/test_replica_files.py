"""A replica of a sealed log is completed from another, whatever is wrong with either."""

from __future__ import annotations

import errno
import os
from dataclasses import replace
from itertools import accumulate, pairwise
from pathlib import Path
from random import Random

import pytest
from support.seeds import seeds
from support.segments.segment_stores import TOPIC_ID

from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.log.partition_folder import UNSYNCED, PartitionFolder
from walrusmq.segments.sealed.compacted_files import salvage
from walrusmq.segments.sealed.replica_files import SealedReplica
from walrusmq.segments.segment import SealedSegment

BATCHES = [
    encode_batch([Record(each, 1000, None, b"value")], base_offset=each, leader_epoch=0)
    for each in (10, 11, 13, 14, 15)
]
LOG = b"".join(BATCHES)
SEGMENT = SealedSegment(1, 1, 0, 10, 16, len(LOG), 1000, 10, (1,))
EPOCH = range(12, 16)
"""No checksum covers it, and it changes no record."""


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
    return Path(replica.path).read_bytes()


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
