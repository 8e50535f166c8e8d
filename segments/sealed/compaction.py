"""Compaction of a partition's sealed segments: only the last value of each key is kept (Kafka's cleaner).

This module does no I/O. `plan_cleaning` says which segments are due. Then batches go in and batches come out, one at a
time, in two passes: `NewestOffsets.add_keys` collects the keys, and `compact_batches` rewrites each segment. Offsets,
their order and a batch's producer fields stay.

Only segments below the last stable offset are compacted. Aborted records are dropped, and don't supersede older values.
A commit or abort marker stays as long as its transaction has records, and is then treated like a tombstone.

A batch whose records can't be read (malformed or too large) is kept, and so are the records that it might replace.
"""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from itertools import chain, islice
from math import isqrt
from typing import NamedTuple

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES, Codec
from walrusmq.protocol.records.header import (
    CONTROL,
    DELETE_HORIZON,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    BatchHeader,
    parse_header,
)
from walrusmq.protocol.records.record_bytes import Pause, no_pause, pack, rebase_timestamps, unpack, walk
from walrusmq.protocol.records.skim import pick_records, skim
from walrusmq.protocol.records.varints import wrap_int64
from walrusmq.runtime.timing.clocks import is_ahead
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.log_config import FOREVER
from walrusmq.segments.segment import NO_TIMESTAMP, Abort, SealedSegment

HASH_BYTES = 47
"""The size of a key's hash, whose object then takes 80 bytes. Shorter keys, such as UUIDs, are stored as they are."""
DEFAULT_MAX_KEYS = 1_000_000
"""How many keys one round of compaction remembers (up to 170 MB). A log with more keys takes several rounds."""
MAX_UNSHARDED_KEYS = 80_000
KEY_SHARDS = 61
"""More keys are spread over so many dicts, because a dict holds the GIL while it grows."""
MIN_RECORDS_TO_PICK = 8
"""In a batch of so many records, the second pass skips the superseded ones without reading them."""
KEYS_PER_STEP = 256
"""How many keys are stored or freed between two pauses."""
OFFSETS_PER_STEP = 512
"""How many offsets are sorted between two pauses."""


class CleaningPlan(NamedTuple):
    """The input for one compaction round."""

    dirty: list[SealedSegment]
    """The sealed segments that were added since the last round and are old enough."""
    dirty_ratio: float
    """The size of the `dirty` segments, as a fraction of all bytes that the round would process."""


def plan_cleaning(
    sealed: Sequence[SealedSegment], cleaned_offset: int, now_ms: int, min_lag_ms: int
) -> Steps[CleaningPlan]:
    """Choose the segments to compact. It stops at the first segment with a record younger than `min_lag_ms`."""
    clean_bytes = dirty_bytes = 0
    dirty: list[SealedSegment] = []
    for segment in sealed:
        yield
        if segment.end_offset <= cleaned_offset:
            clean_bytes += segment.size_bytes
            continue
        if min_lag_ms and segment.max_timestamp > now_ms - min_lag_ms:
            break
        dirty.append(segment)
        dirty_bytes += segment.size_bytes
    return CleaningPlan(dirty, dirty_bytes / (clean_bytes + dirty_bytes) if dirty_bytes else 0.0)


class NewestOffsets:
    """The newest offset of each key in a stretch of log.

    It holds at most `max_keys` keys, unless a single batch has more.

    Call `add_keys` for each batch in order, and then `settle`. After that, it answers queries about any batch.
    """

    __slots__ = (
        "_key_count",
        "_offsets",
        "_shards",
        "_skimmed",
        "end_offset",
        "max_keys",
        "start_offset",
        "unread",
        "why_unread",
    )

    def __init__(self, max_keys: int = DEFAULT_MAX_KEYS) -> None:
        self.max_keys = max_keys
        self.start_offset = 0
        """The first offset given to `add_keys`. Earlier records are kept unless their key appears again."""
        self.end_offset = 0
        """The offset after the last batch given to `add_keys`. Records from here on are always kept."""
        self.unread = 0
        """Batches whose records couldn't be read."""
        self.why_unread = ""
        """The error of the last batch that couldn't be read."""
        self._shards: list[dict[bytes, int]] = [{}]
        self._key_count = 0
        """An upper bound, which counts a key each time that it is stored."""
        self._offsets = array("q")
        self._skimmed = array("q")
        """The base offsets of the long batches that `skim` has accepted, up to `max_keys` of them."""

    def has_room_for(self, header: BatchHeader) -> bool:
        """Whether there is room for as many keys as a batch may have."""
        if self._key_count + header.record_count > self.max_keys:
            self._key_count = sum(map(len, self._shards))
        return not self._key_count or self._key_count + header.record_count <= self.max_keys

    def skip_batch(self, header: BatchHeader) -> None:
        """Take the next batch without its keys, so that its records supersede nothing."""
        if not self.end_offset:
            self.start_offset = header.base_offset
        self.end_offset = header.last_offset + 1

    def add_keys(
        self, header: BatchHeader, batch: bytes, max_bytes: int = MAX_UNPACKED_BYTES, pause: Pause = no_pause
    ) -> None:
        """Record the offsets and keys of the next batch, which may unpack to `max_bytes`."""
        self.skip_batch(header)
        if header.is_control:
            return

        try:
            offsets, keys = self._read_keys(header, unpack(batch, max_bytes)[1], pause)
        except KafkaError as error:
            self.unread += 1
            self.why_unread = f"offset {header.base_offset}: {error}"
            # Add a placeholder that is too long to be a real key, so that the batch doesn't count as superseded.
            self._store([(header.base_offset.to_bytes(HASH_BYTES + 1), header.last_offset)], pause)
            self._key_count += 1
            return

        self._key_count += len(keys)
        for first in range(0, len(keys), KEYS_PER_STEP):
            pause()
            step = slice(first, first + KEYS_PER_STEP)
            stored = [key if len(key) < HASH_BYTES else _hash(key) for key in keys[step]]
            self._store(zip(stored, offsets[step], strict=True), pause)

    def _store(self, entries: Iterable[tuple[bytes, int]], pause: Pause) -> None:
        shards = self._shards
        if len(shards) > 1:
            for key, offset in entries:
                shards[hash(key) % KEY_SHARDS][key] = offset
            return

        shards[0].update(entries)
        if len(shards[0]) > MAX_UNSHARDED_KEYS:
            self._shards = [{} for _ in range(KEY_SHARDS)]
            unsharded = iter(shards[0].items())
            while some := list(islice(unsharded, KEYS_PER_STEP)):
                pause()
                self._store(some, pause)

    def _read_keys(self, header: BatchHeader, records: bytes, pause: Pause) -> tuple[Sequence[int], list[bytes]]:
        """The offsets and the keys of the records that have a key. Raises what `walk` does."""
        keys: list[bytes] = []
        skimmed = skim(records, header, pause, keys)
        if skimmed is not None and skimmed.has_all_keys:
            if len(keys) >= MIN_RECORDS_TO_PICK and len(self._skimmed) < self.max_keys:
                self._skimmed.append(header.base_offset)
            return range(header.base_offset, header.last_offset + 1), keys

        keys.clear()
        offsets = array("q")
        for _, _, _, offset_delta, key_at, key_bytes, _, _ in walk(records, header, pause):
            if key_bytes >= 0:
                offsets.append(header.base_offset + offset_delta)
                keys.append(records[key_at : key_at + key_bytes])
        return offsets, keys

    def settle(self, end_offset: int = 0, pause: Pause = no_pause) -> None:
        """Finish the first pass. `end_offset` is where the stretch ends, if that may be after its last batch."""
        if not self.end_offset:
            self.start_offset = end_offset
        self.end_offset = max(self.end_offset, end_offset)
        offsets = chain.from_iterable(shard.values() for shard in self._shards)
        self._offsets = _sort_offsets(offsets, self.end_offset - self.start_offset, pause)

    def release_some(self) -> bool:
        """Free some of the keys, and return whether any are left. No query may follow.

        Freeing a million at once would hold the event loop.
        """
        shard = self._shards[-1]
        for _ in range(min(len(shard), KEYS_PER_STEP)):
            shard.popitem()

        if not shard:
            self._shards.pop()
        return bool(self._shards)

    def knows_all_of(self, header: BatchHeader) -> bool:
        """Whether a batch was given to `add_keys`."""
        return self.start_offset <= header.base_offset < self.end_offset

    def are_all_superseded(self, header: BatchHeader) -> bool:
        """Whether newer records replace all records of a batch that was given to `add_keys`.

        It needs only the header.
        """
        offsets = self._offsets
        at = bisect_left(offsets, header.base_offset)
        return at == len(offsets) or offsets[at] > header.last_offset

    def survivors(self, header: BatchHeader) -> list[int] | None:
        """The indexes of a batch's records that nothing supersedes. None if `is_newest` has to be asked for each."""
        base_offset = header.base_offset
        at = bisect_left(self._skimmed, base_offset)
        if at == len(self._skimmed) or self._skimmed[at] != base_offset:
            return None

        first = bisect_left(self._offsets, base_offset)
        end = bisect_left(self._offsets, header.last_offset + 1)
        return [offset - base_offset for offset in self._offsets[first:end]]

    def is_newest(self, key: bytes, offset: int) -> bool:
        """Whether no later record with that key is known."""
        stored = key if len(key) < HASH_BYTES else _hash(key)
        return self._shards[hash(stored) % len(self._shards)].get(stored, -1) <= offset


def _sort_offsets(offsets: Iterator[int], span: int, pause: Pause) -> array[int]:
    """Sort by buckets, because one call of `sorted` would keep the GIL from the event loop until it ends.

    The offsets lie within `span`. Its square root limits both the size of a bucket and their number.
    """
    width = max(OFFSETS_PER_STEP, isqrt(span))
    buckets: defaultdict[int, array[int]] = defaultdict(partial(array, "q"))
    while some := list(islice(offsets, OFFSETS_PER_STEP)):
        pause()
        for offset in some:
            buckets[offset // width].append(offset)

    ordered = array("q")
    for number in sorted(buckets):
        pause()
        ordered.extend(sorted(buckets.pop(number)))
    return ordered


def _hash(key: bytes) -> bytes:
    return blake2b(key, digest_size=HASH_BYTES).digest()


@dataclass(frozen=True, slots=True)
class CompactionRules:
    """What a round needs to know besides the batches."""

    now_ms: int
    delete_retention_ms: int
    """How long a tombstone stays after the round that first saw it, for readers that haven't seen it yet."""
    producer_ends: Mapping[int, int]
    """The last offset of each producer that is still remembered.

    That batch is kept, even if empty, so that the producer's sequence number can be found again.
    """
    max_unpacked_bytes: int = MAX_UNPACKED_BYTES
    """The limit on a batch's decompressed size."""
    last_markers: Container[int] = ()
    """The offsets of the remembered producers' last markers, which are kept so that their state can be rebuilt."""
    may_expire: bool = True
    """False while a segment is skipped, because its records may need the tombstones and markers after them."""

    def horizon_of(self, header: BatchHeader) -> int | None:
        """A batch's delete horizon. If a clock that was behind has set it, retention counts from the batch's time."""
        horizon_ms = header.delete_horizon_ms
        time_ms = header.max_timestamp
        if horizon_ms is not None and is_ahead(time_ms, horizon_ms) and not is_ahead(time_ms, self.now_ms):
            return time_ms + self.delete_retention_ms
        return horizon_ms

    def has_expired(self, horizon_ms: int | None) -> bool:
        """Whether a tombstone or a marker with this delete horizon may be removed."""
        return self.may_expire and horizon_ms is not None and self.now_ms >= horizon_ms

    def is_producers_end(self, header: BatchHeader) -> bool:
        """Whether a batch is the last one of a producer."""
        return header.producer_id >= 0 and self.producer_ends.get(header.producer_id) == header.last_offset


class Outcomes:
    """Tells which batches were aborted. One instance is used for a whole round, oldest segment first."""

    def __init__(self) -> None:
        self._aborts: dict[int, tuple[array[int], array[int]]] = {}
        self.have_records: set[int] = set()
        """The producers of which this round has kept a transactional record since their last marker."""

    def enter(self, aborts: Iterable[Abort]) -> None:
        """Begin the next segment.

        `aborts` are the aborted transactions that overlap it, in the order of their markers.
        """
        self._aborts.clear()
        for producer_id, first_offset, marker_offset in aborts:
            first_offsets, marker_offsets = self._aborts.setdefault(producer_id, (array("q"), array("q")))
            first_offsets.append(first_offset)
            marker_offsets.append(marker_offset)

    def is_aborted(self, header: BatchHeader) -> bool:
        """Whether a batch of the current segment belongs to an aborted transaction."""
        if not header.is_transactional or header.producer_id not in self._aborts:
            return False
        first_offsets, marker_offsets = self._aborts[header.producer_id]
        at = bisect_left(marker_offsets, header.base_offset)
        return at < len(first_offsets) and first_offsets[at] <= header.base_offset


class RetainedBatch(NamedTuple):
    """A batch that stays."""

    data: bytes | memoryview
    header: BatchHeader
    is_as_it_was: bool
    expiry_ms: int = FOREVER
    """When the batch's tombstones may be removed."""


def compact_batches(
    batches: Iterable[bytes | memoryview],
    newest: NewestOffsets,
    rules: CompactionRules,
    last_offset: int,
    pause: Pause = no_pause,
    outcomes: Outcomes | None = None,
) -> Iterator[RetainedBatch]:
    """The second pass over one segment, whose last batch ends at `last_offset`.

    That batch is kept, even if empty, so that readers find the end of the segment. Batches that lose no records come
    out unchanged.
    """
    outcomes = outcomes or Outcomes()
    for data in batches:
        header = parse_header(data)
        if header.base_offset >= newest.end_offset:
            yield RetainedBatch(data, header, True)
            continue

        kept = None
        if header.is_control:
            is_needed = header.producer_id in outcomes.have_records
            outcomes.have_records.discard(header.producer_id)
            kept = RetainedBatch(data, header, True) if is_needed else _kept_marker(data, rules)
        # In a log with many updates, most batches are superseded. The header shows that, so they aren't unpacked.
        elif not (outcomes.is_aborted(header) or (newest.knows_all_of(header) and newest.are_all_superseded(header))):
            try:
                kept = _drop_obsolete_records(data, newest, rules, pause)
            except KafkaError:
                kept = RetainedBatch(data, header, True)
            if kept is not None and header.is_transactional:
                outcomes.have_records.add(header.producer_id)

        if kept is None and (header.last_offset == last_offset or rules.is_producers_end(header)):
            kept = RetainedBatch(data, header, True) if not header.record_count else _drop_all_records(header)
        if kept is not None:
            yield kept


def _drop_obsolete_records(
    data: bytes | memoryview, newest: NewestOffsets, rules: CompactionRules, pause: Pause
) -> RetainedBatch | None:
    """Return the batch without its obsolete records, or None if all are obsolete.

    Raises KafkaError if it is malformed.
    """
    header, records = unpack(data, rules.max_unpacked_bytes)
    horizon = rules.horizon_of(header)
    is_over = rules.has_expired(horizon)

    picked = header
    survivors = newest.survivors(header)
    if survivors is not None and len(survivors) < header.record_count:
        records = pick_records(records, survivors, pause)
        picked = header._replace(record_count=len(survivors))

    kept = bytearray()
    count = 0
    latest = NO_TIMESTAMP
    known_delta = None
    has_tombstones = False
    for start, end, timestamp_delta, offset_delta, key_at, key_bytes, _, value_bytes in walk(records, picked, pause):
        is_tombstone = value_bytes < 0
        if key_bytes < 0 or (is_over and is_tombstone):
            continue
        if survivors or newest.is_newest(records[key_at : key_at + key_bytes], header.base_offset + offset_delta):
            kept += records[start:end]
            count += 1
            has_tombstones |= is_tombstone
            if timestamp_delta != known_delta:
                latest = max(latest, wrap_int64(header.base_timestamp + timestamp_delta))
                known_delta = timestamp_delta
    if not count:
        return None

    begins_to_wait = horizon is None and has_tombstones and rules.may_expire
    expiry_ms = horizon if horizon is not None and has_tombstones and rules.may_expire else FOREVER
    if count == header.record_count and not begins_to_wait:
        return RetainedBatch(data, header, True, expiry_ms)

    after = header._replace(
        record_count=count,
        attributes=header.attributes & (TRANSACTIONAL | CONTROL | LOG_APPEND_TIME | DELETE_HORIZON),
        max_timestamp=header.max_timestamp if header.has_log_append_time else latest,
    )
    if begins_to_wait:
        waiting = _with_horizon(after, bytes(kept), Codec(header.codec), rules, pause)
        return waiting._replace(expiry_ms=waiting.header.base_timestamp)
    return _pack_batch(after, kept, Codec(header.codec))._replace(expiry_ms=expiry_ms)


def _kept_marker(data: bytes | memoryview, rules: CompactionRules) -> RetainedBatch | None:
    """Return a marker whose transaction has no records left, or None once it has expired.

    It is kept as long as a tombstone, for consumers that have already read some of the transaction's records.
    """
    header = parse_header(data)
    horizon = rules.horizon_of(header)
    if horizon is None and rules.may_expire:
        with suppress(KafkaError):
            _, records = unpack(data)
            for _ in walk(records, header):
                pass  # a malformed marker stays as it is
            return _with_horizon(header, records, Codec.NONE, rules, no_pause)
    elif rules.has_expired(horizon) and header.base_offset not in rules.last_markers:
        return None
    return RetainedBatch(data, header, True)


def _with_horizon(
    header: BatchHeader, records: bytes, codec: Codec, rules: CompactionRules, pause: Pause
) -> RetainedBatch:
    """Rewrite a batch with the time at which its tombstones expire, in place of its base timestamp (KIP-534)."""
    horizon = rules.now_ms + rules.delete_retention_ms
    after = header._replace(attributes=header.attributes | DELETE_HORIZON, base_timestamp=horizon)
    return _pack_batch(after, rebase_timestamps(records, header, horizon, pause), codec)


def _drop_all_records(header: BatchHeader) -> RetainedBatch:
    """Return the batch without its records, but with its largest timestamp.

    The result is neither part of a transaction nor a marker.
    """
    after = header._replace(record_count=0, attributes=header.attributes & LOG_APPEND_TIME, base_timestamp=NO_TIMESTAMP)
    if header.is_control:
        after = after._replace(producer_id=-1, producer_epoch=-1)
    return _pack_batch(after, b"", Codec.NONE)


def _pack_batch(header: BatchHeader, records: bytes | bytearray, codec: Codec) -> RetainedBatch:
    data = bytes(pack(header, records, codec))
    return RetainedBatch(data, parse_header(data), False)
