"""Random histories of a partition, and what their batches mean, as a model for the files of segments."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from random import Random

from support.disks.lossy_disk import Buffer, Inode, LossyDisk
from support.segments.segment_stores import NOW_MS, TOPIC_ID

from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.header import TRANSACTIONAL, pack_place, parse_header
from walrusmq.protocol.records.markers import Marker, encode_marker, read_marker
from walrusmq.runtime.disk.whole_files import write_durably
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.segment import Abort, OpenTransaction, SealedSegment

PRODUCER_IDS = (0, 7, 8)


class DatedDisk(LossyDisk):
    """Also has modification times. Each change of a file sets its time to `NOW_MS`."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__(seed)
        self._times_ms: dict[Inode, int] = {}

    def modified_ms(self, path: str, /) -> int:
        return self._times_ms.get(self.names[path], NOW_MS)

    def set_modified_ms(self, path: str, written_ms: int, /) -> None:
        self._times_ms[self.names[path]] = written_ms

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:
        self._times_ms.pop(self.open_files[fd], None)
        return super().pwrite(fd, data, position)

    def ftruncate(self, fd: int, size: int, /) -> None:
        self._times_ms.pop(self.open_files[fd], None)
        super().ftruncate(fd, size)


def a_folder(disk: LossyDisk) -> PartitionFolder:
    folder = PartitionFolder(disk, "/data/topics", "t", TOPIC_ID, 0)
    disk.mkdir(folder.path)
    return folder


def contents(disk: LossyDisk, folder: str = "") -> dict[str, bytes]:
    """The files in a folder and below it, by path."""
    return {path: bytes(inode.cached) for path, inode in disk.names.items() if path.startswith(f"{folder}/")}


def after_power_loss(disk: LossyDisk) -> dict[str, bytes]:
    """The files that a power loss might leave. The disk itself doesn't change."""
    clone = disk.clone()
    clone.crash()
    return contents(clone)


@dataclass
class Piece:
    """A segment as it was sealed."""

    segment: SealedSegment
    batches: list[bytes]
    aborts: list[Abort]
    """Those whose marker is in it."""

    def store(self, disk: LossyDisk, folder: PartitionFolder) -> None:
        write_durably(disk, folder.log_of(self.segment), b"".join(self.batches))


def random_history(chance: Random, segment_count: int) -> list[Piece]:
    """Segments with few keys, tombstones, changes of epoch, and transactions that cross them. All transactions end."""
    writer = _Writer(chance)
    pieces: list[Piece] = []
    epoch = 0
    for segment_id in range(1, segment_count + 1):
        batches = [writer.next_batch(epoch) for _ in range(chance.randint(2, 14))]
        if segment_id == segment_count:
            batches += [writer.marker(producer_id, epoch) for producer_id in sorted(writer.open)]

        headers = [parse_header(batch) for batch in batches]
        first_offset = headers[0].base_offset
        newest = max(headers, key=lambda header: header.max_timestamp)
        _, aborts = transactions_in(writer.batches)
        aborts = [abort for abort in aborts if abort.marker_offset >= first_offset]

        segment = SealedSegment(
            id=segment_id,
            leader=1,
            leader_epoch=epoch,
            first_offset=first_offset,
            end_offset=writer.offset,
            size_bytes=sum(map(len, batches)),
            max_timestamp=newest.max_timestamp,
            max_timestamp_offset=newest.base_offset,
            holders=(1,),
            abort_count=len(aborts),
            crossing_aborts=tuple(abort for abort in aborts if abort.first_offset < first_offset),
        )
        pieces.append(Piece(segment, batches, aborts))
        epoch = chance.choice((epoch, segment_id))
    return pieces


class _Writer:
    def __init__(self, chance: Random) -> None:
        self._chance = chance
        self._sequences: Counter[int] = Counter()
        self.offset = 0
        self.open: set[int] = set()
        self.batches: list[bytes] = []

    def next_batch(self, epoch: int) -> bytes:
        chance = self._chance
        producer_id = chance.choice((None, None, *PRODUCER_IDS))
        if producer_id in self.open and chance.random() < 0.6:
            return self.marker(producer_id, epoch)

        records = [self._record(delta) for delta in range(chance.randint(1, 3))]
        if producer_id is None:
            return self._place(encode_batch(records), epoch)

        producer = Producer(producer_id, 0, self._sequences[producer_id])
        self._sequences[producer_id] += len(records)
        self.open.add(producer_id)
        return self._place(encode_batch(records, producer=producer, flags=TRANSACTIONAL), epoch)

    def marker(self, producer_id: int, epoch: int) -> bytes:
        self.open.remove(producer_id)
        marker = Marker(producer_id, 0, self.offset, is_commit=self._chance.random() < 0.5)
        return self._place(encode_marker(marker, self._timestamp()), epoch)

    def _record(self, delta: int) -> Record:
        chance = self._chance
        value = chance.choice((None, b"small", b"small", b"large" * 500))
        return Record(delta, self._timestamp(), b"%d" % chance.randrange(12), value)

    def _timestamp(self) -> int:
        return NOW_MS - self._chance.randrange(1, 1000)

    def _place(self, data: Buffer, epoch: int) -> bytes:
        batch = bytearray(data)
        pack_place(batch, 0, self.offset, parse_header(batch).batch_length, epoch)
        self.offset = parse_header(batch).last_offset + 1
        self.batches.append(bytes(batch))
        return bytes(batch)


def transactions_in(batches: Iterable[bytes]) -> tuple[tuple[OpenTransaction, ...], list[Abort]]:
    """The transactions that are open after these batches, and those that were aborted."""
    opened: dict[int, OpenTransaction] = {}
    aborts = []
    for batch in batches:
        header = parse_header(batch)
        producer_id = header.producer_id
        if header.is_control:
            ended = opened.pop(producer_id, None)
            if ended is not None and not read_marker(batch).is_commit:
                aborts.append(Abort(producer_id, ended.first_offset, header.base_offset))
        elif header.is_transactional:
            opened.setdefault(producer_id, OpenTransaction(producer_id, 0, header.base_offset))
    return tuple(opened.values()), aborts


def producer_ends_in(batches: Iterable[bytes]) -> dict[int, int]:
    """The last offset that each producer has sent."""
    headers = (header for header in map(parse_header, batches) if not header.is_control)
    return {header.producer_id: header.last_offset for header in headers if header.producer_id >= 0}


def with_damage(batches: Sequence[bytes], places: Iterable[int]) -> bytes:
    """The log of these batches, in which those at some places have a wrong checksum."""
    log = bytearray(b"".join(batches))
    ends = list(accumulate(map(len, batches)))
    for place in places:
        log[ends[place] - 1] ^= 1
    return bytes(log)


def check_indexes(indexes: SegmentIndexes, batches: Sequence[bytes]) -> None:
    """Check that indexes are the same as if these batches had been appended one by one."""
    expected = SegmentIndexes(indexes.offsets.first_offset)
    expected.add_batches(zip(accumulate(map(len, batches), initial=0), map(parse_header, batches), strict=False))

    assert indexes.offsets.positions == expected.offsets.positions
    assert indexes.offsets.relative_offsets == expected.offsets.relative_offsets
    assert indexes.times.relative_offsets == expected.times.relative_offsets
    assert indexes.times.timestamps == expected.times.timestamps
