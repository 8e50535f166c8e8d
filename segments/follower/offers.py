"""The segments that this node has agreed to lead or follow next, with the producer state at which they begin.

Before a node seals a segment, it sends an *offer* to the replicas of the next segment. The offer carries the sequence
numbers of idempotent producers, so that duplicates are still detected after the leader has changed.
"""

from functools import partial

from walrusmq.runtime.disk.files import Files
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.log.producer_files import write_producers
from walrusmq.segments.log.producer_snapshots import decode_snapshot
from walrusmq.segments.log.segment_start import SegmentStart
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.segment import NO_TIMESTAMP, OpenSegment, PartitionKey
from walrusmq.segments.sync_policy import store_start

MAX_OFFERS = 16
"""The limit on offers for one segment. In a failover, several nodes may offer it with different first offsets."""


class Offers:
    """Stores accepted offers until their segments open.

    An offer is kept as the `RecoveryPoint` of an empty log, so opening the log needs no recovery.
    """

    def __init__(self, resources: StoreResources) -> None:
        self._resources = resources
        self._offers: dict[PartitionKey, list[RecoveryPoint]] = {}
        """By partition: the offers for its next segment."""
        self._latest: dict[PartitionKey, RecoveryPoint] = {}
        """The offer that came last. Only its producer state stays on the disk, though others may be accepted later."""
        self._latest_at_s: dict[PartitionKey, float] = {}

    async def accept(
        self,
        key: PartitionKey,
        folder: PartitionFolder,
        segment_id: int,
        first_offset: int,
        producers: bytes,
        files: Files | None = None,
    ) -> None:
        """Store an offer. If it has no producers, no folder is created. Raises OSError, struct.error."""
        snapshot = decode_snapshot(producers)
        offer = RecoveryPoint(
            segment_id=segment_id,
            first_offset=first_offset,
            end_offset=first_offset,
            position=0,
            max_timestamp=NO_TIMESTAMP,
            started_ms=-1,
            producers=producers,
        )
        latest = self._latest.get(key)
        if snapshot and latest == offer and any(stored is latest for stored in self._offers.get(key, ())):
            return  # a repeat of the last offer, whose sender timed out

        self._latest[key] = offer
        self._latest_at_s[key] = self._resources.clock.monotonic()
        if snapshot or folder.is_made:
            start = SegmentStart(files or self._resources.files, folder, segment_id, first_offset, producers)
            await store_start(self._resources, start, partial(self._prepare, start))

        known = self._offers.get(key, [])
        if known and known[0].segment_id > segment_id:
            raise FileExistsError(f"segment {segment_id} has been followed by another")
        others = [other for other in known if other.segment_id == segment_id and other.first_offset != first_offset]
        if len(others) >= MAX_OFFERS:
            raise FileExistsError(f"segment {segment_id} was offered with {MAX_OFFERS} first offsets")
        self._offers[key] = [*others, offer]

    def has(self, key: PartitionKey, segment_id: int) -> bool:
        """Whether this segment was offered, and hasn't been opened here."""
        return any(offer.segment_id == segment_id for offer in self._offers.get(key, ()))

    def has_recent(self, key: PartitionKey, segment_id: int, within_s: float) -> bool:
        """Whether an offer of this segment has just arrived. An older one has probably been abandoned."""
        latest = self._latest.get(key)
        if latest is None or latest.segment_id != segment_id:
            return False
        return self._resources.clock.monotonic() - self._latest_at_s[key] < within_s

    def open(self, key: PartitionKey, folder: PartitionFolder, segment: OpenSegment) -> RecoveryPoint | None:
        """Remove and return the offer that matches a newly opened segment, if there is one."""
        offers = self._offers.get(key, [])
        latest = self._latest.get(key)
        chosen = next((offer for offer in offers if offer.is_about(segment)), None)
        if offers and offers[0].segment_id <= segment.id:
            self.forget(key)

        if chosen is not None and chosen is not latest and folder.is_made:
            snapshot = decode_snapshot(chosen.producers)
            work = partial(write_producers, self._resources.files, folder, segment.id, segment.first_offset, snapshot)
            self._resources.file_thread(folder).start(f"writing the producer state of {folder.path}", work)
        return chosen

    def forget(self, key: PartitionKey) -> None:
        """Drop a partition's offers."""
        self._offers.pop(key, None)
        self._latest.pop(key, None)
        self._latest_at_s.pop(key, None)

    def _prepare(self, start: SegmentStart) -> bool:
        folder = start.folder
        if self._resources.files.size_of(start.log_path):
            raise FileExistsError(f"{start.log_path} already has records")
        if folder.is_durable:
            folder.make_again()
        start.folders = folder.create(start.log_path)
        return True
