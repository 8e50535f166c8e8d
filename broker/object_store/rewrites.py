"""Keeps a compacted partition restorable while compaction rewrites its segments. No I/O.

Compaction removes a record because of a later one, so a snapshot can't mix the results of different rounds. And a busy
partition almost always has a rewritten segment that isn't uploaded yet. Three rules solve that:

1. The cleaner uses a segment only after it is uploaded.
2. Each node remembers the *originals*: the uploaded segments that compaction has replaced. A snapshot names those
   instead of their rewrites, so it never waits for a rewrite's upload.
3. Once in each snapshot interval, the cleaner pauses until the rewrites are uploaded. The originals are then forgotten.

If the store fails, the cleaner breaks the first rule, so that the disks don't fill. A restart forgets the originals.
In both cases the partition is *unrestorable* until its segments are uploaded: see ``stale_partitions``.
"""

import sys
from bisect import bisect_left
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.compaction.store_limit import NO_LIMIT, STORE_IS_BEHIND, StoreLimit
from walrusmq.broker.metadata.commands import (
    CompactSegment,
    EndSession,
    MoveLogStart,
    RegisterNode,
    RolloverSegment,
    SetHolders,
)
from walrusmq.broker.metadata.image_parts import HoldersChanged, RolledOver
from walrusmq.broker.metadata.store_claim import ClaimStore
from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.segments.segment import place_of

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.metadata.image import PartitionImage, TopicImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.segments.log_config import LogConfig
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import PartitionKey, SealedSegment

DEFERRED_BYTES = 64 << 10
"""A smaller rewrite is uploaded at once, because that costs little more than the request."""
LONGEST_DEFERRAL_MS = 300_000
"""Rewrites wait for one snapshot interval, but no longer than this. Until then, the store can't repair them."""
FIRST_WAIT_S = 300.0
MAX_DOUBLINGS = 4
"""How long the cleaner waits for a slow store. The wait doubles each time, so that the uploads finish at last."""
MAX_ORIGINALS = 100_000
"""Limits the memory for one partition."""

AT_ONCE = -inf
NOT_PLANNED = inf
"""The deadlines of rewrites that mustn't be deferred, and of a partition that has no rewrites."""
ALL_STORED = sys.maxsize
"""The `Rewrites.stored_offset` of a partition that lacks no object. It is above every offset."""


def lacks_object(segment: SealedSegment) -> bool:
    return bool(segment.size_bytes) and not segment.stored_key


class _Wait(NamedTuple):
    """The cleaner has waited since ``since_s`` for the uploads of the segments below an id."""

    below_id: int
    since_s: float


@dataclass(slots=True)
class _Progress:
    """How far the store is behind one partition. Times are monotonic."""

    unstored_ids: list[int]
    """The sealed segments without an object, in order."""
    originals: dict[int, SealedSegment] = field(default_factory=dict)
    is_restorable: bool = True
    needed_below_id: int | None = None
    """Compaction may have used the segments below this id. The store has caught up once it has them all.

    None while it has used none.
    """
    due_s: float = NOT_PLANNED
    """When the rewrites are to be uploaded."""
    is_uploading: bool = False
    """Whether the uploads of the rewrites have been started."""
    wait: _Wait | None = None
    """None while the cleaner waits for no upload."""
    timeouts: int = 0

    def lacks_any_below(self, segment_id: int) -> bool:
        return bool(self.unstored_ids) and self.unstored_ids[0] < segment_id

    def update(self, segment_id: int, segment: SealedSegment | None) -> None:
        place = bisect_left(self.unstored_ids, segment_id)
        if self.unstored_ids[place : place + 1] == [segment_id]:
            del self.unstored_ids[place]

        if segment is not None and lacks_object(segment):
            self.unstored_ids.insert(place, segment_id)

    def add_original(self, segment: SealedSegment) -> None:
        if not self.is_restorable or segment.id in self.originals:
            return

        if lacks_object(segment) or len(self.originals) >= MAX_ORIGINALS:
            self.lose_originals()
        else:
            self.originals[segment.id] = segment

    def lose_originals(self) -> None:
        self.originals = {}
        self.is_restorable = False
        self.due_s = AT_ONCE


class Rewrites:
    """Follows the compacted partitions of the whole cluster, because any node may take a snapshot or upload."""

    def __init__(
        self, parts: NodeParts, log_config: Callable[[TopicImage], LogConfig], is_store_down: Callable[[], bool]
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._clock = parts.clock
        self._log_config = log_config
        self._is_store_down = is_store_down
        self._progress: dict[PartitionKey, _Progress] = {}

    def follow(self, change: MetadataChange) -> None:
        """Keep track of the segments that an applied command has sealed, stored, rewritten or dropped."""
        match command := change.command:
            case RolloverSegment():
                self._add_sealed((command.topic_id, command.partition), change.result_as(RolledOver).sealed)
            case SetHolders():
                key = command.topic_id, command.partition
                self._replace_segment(key, change.result_as(HoldersChanged), is_compaction=command.is_compaction)
            case MoveLogStart():
                self._drop_expired((command.topic_id, command.partition), change.result_as(tuple))
            case RegisterNode() | EndSession():
                self.end_deferrals()
            case ClaimStore() if command.folder:
                self.end_deferrals()
            case _ if change.affects_everything or isinstance(command, CompactSegment):
                self.forget()

    def _add_sealed(self, key: PartitionKey, segment: SealedSegment) -> None:
        if progress := self._progress_of(key, changed_id=segment.id):
            progress.update(segment.id, segment)

    def _replace_segment(self, key: PartitionKey, change: HoldersChanged, *, is_compaction: bool) -> None:
        progress = self._progress_of(key, changed_id=change.old.id)
        if progress is None:
            return

        progress.update(change.old.id, change.new)
        for piece in change.merged:
            progress.update(piece.id, None)

        if change.new is None or change.new.generation != change.old.generation:
            for segment in (*change.merged, change.old):
                progress.add_original(segment)

            is_repair = change.new is not None and not is_compaction
            progress.due_s = AT_ONCE if is_repair else min(progress.due_s, self._next_due_s())
            progress.needed_below_id = self._image.partition(*key).open.id
        elif progress.originals and change.old.stored_key and not change.new.stored_key:
            progress.due_s = AT_ONCE  # an object is lost, so originals may be lost too

        self._settle(key)

    def _drop_expired(self, key: PartitionKey, dropped: tuple[SealedSegment, ...]) -> None:
        if progress := self._progress.get(key):
            gone = {segment.id for segment in dropped}
            progress.unstored_ids = [segment_id for segment_id in progress.unstored_ids if segment_id not in gone]
            self._settle(key)

    def forget(self) -> None:
        """Start over, because segments may have changed in unknown ways, or the originals' objects may be gone."""
        self._progress = {}

    def end_deferrals(self) -> None:
        """Make all rewrites due, for example because a node has started that doesn't know their originals."""
        for progress in self._progress.values():
            if progress.originals:
                progress.due_s = AT_ONCE

    def _next_due_s(self) -> float:
        deferral_ms = min(self._parts.settings.remote_snapshot_interval_ms or inf, LONGEST_DEFERRAL_MS)
        return self._clock.monotonic() + deferral_ms / 1000

    def _progress_of(self, key: PartitionKey, changed_id: int = -1) -> _Progress | None:
        """None unless the partition is compacted and stored. The caller knows the past of segment ``changed_id``."""
        topic = self._image.topics.get(key[0])
        if topic is None or not (config := self._log_config(topic)).is_stored:
            self._progress.pop(key, None)
            return None

        if key not in self._progress and config.compaction is not None:
            partition = topic.partitions[key[1]]
            unstored = filter(lacks_object, partition.sealed)
            progress = _Progress([segment.id for segment in unstored if segment.id != changed_id])
            if progress.unstored_ids:  # compaction may have used them
                progress.lose_originals()
                progress.needed_below_id = partition.open.id
            self._progress[key] = progress

        return self._progress.get(key)

    def _settle(self, key: PartitionKey) -> None:
        """Forget the originals once the store has caught up."""
        progress = self._progress[key]
        if progress.needed_below_id is not None and not progress.lacks_any_below(progress.needed_below_id):
            self._progress[key] = _Progress(progress.unstored_ids)

    def is_restorable(self, key: PartitionKey) -> bool:
        """Whether a snapshot may name `restorable_segments`."""
        progress = self._progress_of(key)
        return progress is None or progress.is_restorable

    def restorable_segments(self, key: PartitionKey, partition: PartitionImage) -> list[SealedSegment]:
        """A copy of the partition's sealed segments, with the originals in place of their rewrites."""
        progress = self._progress.get(key)
        if progress is None or not progress.originals:
            return partition.sealed[:]

        originals = progress.originals
        segments = [segment for segment in partition.sealed if segment.id not in originals]
        segments += [
            segment
            for segment in originals.values()
            if segment.end_offset > partition.log_start_offset or partition.keeps(segment)
        ]
        return sorted(segments, key=attrgetter("id"))

    def stored_offset(self, key: PartitionKey) -> int:
        """Where the first of the `restorable_segments` without an object begins, or else `ALL_STORED`."""
        progress = self._progress_of(key)
        if progress is None:
            return ALL_STORED

        sealed = self._image.partition(*key).sealed
        for segment_id in progress.unstored_ids:
            if segment_id not in progress.originals and (place := place_of(sealed, segment_id)) is not None:
                return sealed[place].first_offset
        return ALL_STORED

    def has_original(self, name: SegmentName) -> bool:
        """Whether a restore has this segment's records, even without its object."""
        progress = self._progress.get((name.topic_id, name.partition))
        return progress is not None and name.segment_id in progress.originals

    def has_all_originals(self, key: PartitionKey) -> bool:
        """Whether the partition is compacted, and `has_original` holds for each segment without an object."""
        progress = self._progress.get(key)
        return progress is not None and bool(progress.originals) and self.stored_offset(key) == ALL_STORED

    def original_keys(self) -> Iterator[list[str]]:
        """The keys of the objects that the next snapshot may name, although the metadata doesn't."""
        for progress in list(self._progress.values()):
            yield [segment.stored_key for segment in progress.originals.values()]

    def is_deferred(self, current: LocalSegment) -> bool:
        """Whether a segment's upload should wait, because compaction may rewrite it again."""
        segment = current.segment
        progress = self._progress.get((current.topic_id, current.index))
        if progress is None or segment.id not in progress.originals or segment.size_bytes < DEFERRED_BYTES:
            return False

        # A cluster that loses a segment's only node gets the segment back from its object.
        is_exposed = len(segment.holders) == 1 and len(self._image.nodes) > 1
        return not is_exposed and self._clock.monotonic() < progress.due_s

    def newly_due(self) -> Iterator[SegmentName | None]:
        """Yield the segments whose deferral has ended since the last call, and None so that the caller can pause."""
        now_s = self._clock.monotonic()
        for key, progress in list(self._progress.items()):
            if key[0] not in self._image.topics:
                self._progress.pop(key, None)
            elif progress.due_s <= now_s and not progress.is_uploading:
                progress.is_uploading = True
                yield from [SegmentName(*key, segment_id) for segment_id in progress.unstored_ids]
            yield None

    def cleaner_limit(self, key: PartitionKey) -> StoreLimit | None:
        """What the cleaner may do with a partition now. None if it must wait for uploads."""
        progress = self._progress_of(key)
        if progress is None:
            return NO_LIMIT

        # The open segment may be sealed before the cleaner has planned its round.
        sealed_so_far = StoreLimit(end_offset=self._image.partition(*key).open.first_offset)
        if not progress.unstored_ids:
            return sealed_so_far

        is_due = progress.due_s <= self._clock.monotonic()
        stored_offset = self.stored_offset(key)
        if not is_due and stored_offset == ALL_STORED:
            progress.wait = None
            return sealed_so_far

        if self._is_store_down() or self._has_timed_out(key, progress):
            return STORE_IS_BEHIND
        return None if is_due else StoreLimit(end_offset=stored_offset)

    def _has_timed_out(self, key: PartitionKey, progress: _Progress) -> bool:
        """Time the cleaner's wait for the uploads that are under way. Each timeout allows it one round."""
        now_s = self._clock.monotonic()
        is_due = progress.due_s <= now_s
        awaited_ids = (unstored for unstored in progress.unstored_ids if is_due or unstored not in progress.originals)
        if progress.wait is None or next(awaited_ids) >= progress.wait.below_id:
            progress.wait = _Wait(self._image.partition(*key).open.id, now_s)

        if now_s - progress.wait.since_s < FIRST_WAIT_S * 2**progress.timeouts:
            return False

        progress.timeouts = min(progress.timeouts + 1, MAX_DOUBLINGS)
        progress.wait = progress.wait._replace(since_s=now_s)
        return True
