"""Copies sealed segments to this node. It verifies the bytes that are already here, and fetches the rest."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.holders import live_holders
from walrusmq.broker.metadata.image import StaleMove
from walrusmq.broker.pacing.throttle import Throttle
from walrusmq.broker.placement.holders import nearest_first
from walrusmq.broker.repair.kept_logs import KeptLogs, Pin
from walrusmq.broker.repair.local_replicas import LocalReplicas
from walrusmq.broker.repair.replica_reads import LogName, ReplicaReads
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.broker.repair.stored_replicas import StoredReplicas
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    BrokerNotAvailable,
    CorruptMessage,
    InvalidRequest,
    KafkaError,
    KafkaStorageError,
    ReplicaNotAvailable,
)
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest, HoldSegmentResponse
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.disk.whole_files import write_whole
from walrusmq.runtime.work.tasks import start_task
from walrusmq.segments.log.partition_folder import GAPS, LOG
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.sealed.replica_files import PART_BYTES, SealedReplica
from walrusmq.segments.segment import STORE, SealedSegment, merge_pieces, place_of

if TYPE_CHECKING:
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.consensus.transport.hello import Peer
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.repair")

type CheckRoom = Callable[[LocalSegment, DiskSpace], Awaitable[None]]
"""Raises a KafkaError unless the node may take a replica that leaves it this much space."""

MAX_SMALL_PULLS = 32
MAX_LARGE_PULLS = 4
"""How many segments are fetched at once. A segment is large if it exceeds `PART_BYTES`."""
ANSWER_S = 2.0
"""How long a request waits for the metadata, and then for its transfer."""
ASK_TIMEOUT_MS = 2 * ANSWER_S * 1000 + 3000
"""The requesting node's timeout. It covers both waits of `ANSWER_S`, and the network."""


@dataclass(slots=True)
class Transfer:
    """A replica that is being completed."""

    held: LocalSegment
    done_bytes: int = 0
    source: int = -1
    """The node that the bytes come from, or `STORE` for the object store. It is -1 until the first bytes arrive."""


def _describe_failures(failures: dict[int, Exception]) -> list[str]:
    return [f"node {source}: {error}" for source, error in failures.items()]


class Transfers:
    """Completes and verifies this node's replicas of sealed segments.

    A replica that this node has confirmed is kept until the segment changes.
    """

    def __init__(
        self, parts: NodeParts, store: SegmentStore, replica_reads: ReplicaReads, check_room: CheckRoom
    ) -> None:
        self._check_room = check_room
        self._parts = parts
        self._image = parts.image
        self._store = store
        self._replica_reads = replica_reads

        self._small_pulls = asyncio.Semaphore(MAX_SMALL_PULLS)
        self._large_pulls = asyncio.Semaphore(MAX_LARGE_PULLS)
        self._running: set[asyncio.Task[None]] = set()
        self._throttle = Throttle(lambda: parts.settings.segment_copy_bytes_per_second)
        self.in_progress: dict[LogName, Transfer] = {}
        self.is_serving = False
        """Whether this node accepts requests to copy segments. False during startup recovery, and after `stop`."""

        self.local = LocalReplicas(parts.image, store)
        self.stored = StoredReplicas(parts.image, store.files, self.local)
        self.kept = KeptLogs(parts.image, self._running)

    async def stop(self) -> None:
        """Abandon the transfers. What they have written is used the next time."""
        self.is_serving = False
        for task in self._running:
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)
        await self.local.stop()

    async def answer(self, request: HoldSegmentRequest, peer: Peer) -> HoldSegmentResponse:
        """See `hold`."""
        return await self.hold(request, peer.node_id)

    async def hold(self, request: HoldSegmentRequest, asker: int) -> HoldSegmentResponse:
        """Copy or verify a segment for its partition's leader, which repeats the request until `is_held` is true.

        Raises KafkaError.
        """
        name = SegmentName(request.topic_id, request.partition, request.segment_id)
        current = await self.caught_up(name, request.applied_index)
        segment = current.segment
        if segment.version != request.version or request.generation < segment.generation:
            raise StaleMove(f"segment {segment.id} has changed since version {request.version}")

        if request.generation > segment.generation:
            if request.size_bytes <= 0:
                raise InvalidRequest(f"a log can't have {request.size_bytes} bytes")
            whole = merge_pieces(self._pieces(name, request.merged_from)) if request.merged_from else segment
            new = replace(
                whole,
                generation=request.generation,
                size_bytes=request.size_bytes,
                max_timestamp=request.max_timestamp,
                stored_key="",
            )
            work = partial(self._complete, replace(current, segment=new), [asker])
        elif not self._store.holds(segment):
            work = partial(self._complete, current, self._sources(segment))
        elif request.must_verify or await self.local.size_of(current) < segment.size_bytes:
            work = partial(self._verify, current)
        else:
            return HoldSegmentResponse(is_held=True)

        pin = self.kept.keep(current, request.generation)
        if pin.work is None:
            pin.work = self._begin(work())
        return HoldSegmentResponse(is_held=await self._outcome(pin, ANSWER_S))

    def _pieces(self, name: SegmentName, first_id: int) -> list[SealedSegment]:
        sealed = self._image.partition(name.topic_id, name.partition).sealed
        first = place_of(sealed, first_id)
        last = place_of(sealed, name.segment_id)
        if first is None or last is None or first >= last:
            raise StaleMove(f"segment {first_id} is gone")
        return sealed[first : last + 1]

    async def complete(self, current: LocalSegment, sources: Sequence[int]) -> None:
        """Make this node's replica whole, and keep it.

        Raises CorruptMessage if a batch is corrupt or missing in all sources, ReplicaNotAvailable if a source that may
        have it is unreachable, and other KafkaErrors.
        """
        pin = self.kept.keep(current, current.segment.generation)
        if pin.work is not None:  # let an earlier transfer end, and then try with these sources
            await asyncio.wait([pin.work])
        pin.work = self._begin(self._complete(current, sources))
        await self._outcome(pin, None)

    async def restore_gaps(self, held: LocalSegment) -> None:
        """If this node lacks a compacted log's list of gaps, get it from another holder, unless none has it.

        Raises ReplicaNotAvailable while a holder that may have it can't send it, StaleMove, OSError.
        """
        image = self._image
        segment = held.segment
        replica = SealedReplica(self._store.files, self.local.folder_of(held), segment)
        if not segment.size_bytes or not await self.local.run(name_of(held), replica.lacks_gaps):
            return

        others = [
            node_id for node_id in segment.holders if node_id != self._parts.me.node_id and node_id in image.nodes
        ]
        down = [f"node {node_id} is down" for node_id in others if not image.is_live(node_id)]
        failures = await self._pull_gaps(held, replica, list(filter(image.is_live, others)))
        if await self.local.run(name_of(held), replica.lacks_gaps) and (
            why := "; ".join(down + _describe_failures(failures))
        ):
            raise ReplicaNotAvailable(f"segment {segment.id} needs the .gaps file of another holder ({why})")

    async def caught_up(self, name: SegmentName, applied_index: int) -> LocalSegment:
        """Wait until the metadata has reached ``applied_index``, and return the segment.

        Raises BrokerNotAvailable, StaleMove.
        """
        image = self._image
        if self.is_serving:
            await self._parts.proposer.log.wait_until(lambda: image.applied_index >= applied_index, ANSWER_S)
        if not self.is_serving or image.applied_index < applied_index:
            raise BrokerNotAvailable("it is starting, stopping, or behind with the metadata")

        current = find_sealed(image, name)
        if current is None:
            raise StaleMove(f"segment {name.segment_id} is gone")
        return current

    def _sources(self, segment: SealedSegment) -> list[int]:
        """The live holders, in the order in which they are asked for the bytes."""
        me = self._parts.me.node_id
        return nearest_first(self._image, me, live_holders(self._image, segment), turn=segment.id + me)

    def _begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        if not self.is_serving:
            work.close()
            raise BrokerNotAvailable("it is stopping")

        task = start_task(work, name="completing a replica")
        self._running.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if not task.cancelled() and (error := task.exception()) and not isinstance(error, KafkaError | OSError):
            logger.error("completing a replica failed", exc_info=error)

    async def _outcome(self, pin: Pin, timeout_s: float | None) -> bool:
        """Whether the work has ended in time. Raises its error as a KafkaError."""
        work = pin.work
        assert work is not None
        await asyncio.wait([work], timeout=timeout_s)
        if not work.done():
            return False

        if pin.work is work:
            pin.work = None
        error = BrokerNotAvailable("it is stopping") if work.cancelled() else work.exception()
        if error is not None:
            raise error if isinstance(error, KafkaError) else KafkaStorageError(str(error))
        return True

    async def _verify(self, held: LocalSegment) -> None:
        try:
            await self.local.verify_replica(held)
        except CorruptMessage as corruption:
            self._store.resources.report_corruption(self.local.folder_of(held), held.segment, str(corruption))
            raise

    async def _complete(self, held: LocalSegment, sources: Sequence[int]) -> None:
        log = LogName(*held.key)
        segment = held.segment
        slots = self._large_pulls if segment.size_bytes > PART_BYTES else self._small_pulls

        async with slots:
            transfer = self.in_progress[log] = Transfer(held)
            try:
                replica = await self.begin_replica(held)
                failures = await self._pull_gaps(held, replica, sources)
                is_cut_off = sources and all(isinstance(failures.get(source), TransportError) for source in sources)
                if is_cut_off and not self.stored.objects_of(held):
                    raise ReplicaNotAvailable(f"no node can be reached ({'; '.join(_describe_failures(failures))})")

                while not replica.is_whole:
                    self._check_wanted(held)
                    if await self.local.run(name_of(held), replica.check) is not None:
                        await self._pull(transfer, replica, sources)
                    transfer.done_bytes = replica.position

                is_undated = segment.max_timestamp < 0 and transfer.source != -1
                written_ms = await self._written_ms(transfer.source, held) if is_undated else -1
                await self.local.run(name_of(held), partial(replica.finish, written_ms))
            finally:
                del self.in_progress[log]
                if transfer.source != -1:
                    self.local.register_folder(held)

        self._parts.metrics.repaired_segments += 1
        if replica.was_corrupt:
            logger.warning("%s (%s) had damage, and was repaired from another replica", replica.path, held.topic)

    async def begin_replica(self, held: LocalSegment) -> SealedReplica:
        """Get ready to write a replica, if there is room for it. Raises StaleMove, NotLeaderOrFollower, OSError."""
        store = self._store
        # This node may have been a follower of the segment, so wait for its pending writes.
        await store.resources.file_thread(self.local.folder_of(held)).drained()
        await self.local.set_aside_surplus(name_of(held))
        self._check_wanted(held)
        replica = SealedReplica(store.files, self.local.folder_of(held), held.segment)

        was_repaired = held == find_sealed(self._image, name_of(held)) and store.holds(held.segment)
        if not was_repaired and (missing := held.segment.size_bytes - await self.local.size_of(held)) > 0:
            space = await self.local.run(name_of(held), partial(DiskSpace.of, store.files, store.folder))
            await self._check_room(held, space.after(missing))
            self._check_wanted(held)
        await self.local.run(name_of(held), replica.begin)
        return replica

    def _check_wanted(self, held: LocalSegment) -> None:
        current = find_sealed(self._image, name_of(held))
        if current is None or current.segment.generation > held.segment.generation:
            raise StaleMove(f"segment {held.segment.id} is gone, or was compacted")

    async def _pull_gaps(
        self, held: LocalSegment, replica: SealedReplica, sources: Sequence[int]
    ) -> dict[int, Exception]:
        """Get a compacted log's list of gaps, if any source has one. Raises StaleMove, OSError.

        Returns the errors of the sources that may have the list, but couldn't send it.
        """
        if not held.segment.generation:
            return {}

        name = name_of(held)
        failures: dict[int, Exception] = {}
        for source in sources:
            if not await self.local.run(name, replica.lacks_gaps):
                break

            data = bytearray()
            try:
                while part := await self._replica_reads.read(source, LogName(*held.key), GAPS, len(data)):
                    data += part
            except (TransportError, KafkaError) as error:
                failures[source] = error

            self._check_wanted(held)
            await self.local.run(name, partial(self._add_gaps, held, replica, bytes(data)))
        return failures

    def _add_gaps(self, held: LocalSegment, replica: SealedReplica, data: bytes) -> None:
        """Use another node's list of gaps, if it is valid. Called on a thread. Raises OSError."""
        replica.add_gaps(data)
        # Compaction and salvage read the list from the disk, even if `replica` is never finished.
        if not replica.lacks_gaps() and self._store.files.exists(replica.path):
            path = self.local.folder_of(held).file(held.segment.id, GAPS, held.segment.generation)
            write_whole(self._store.files, path, data)

    async def _pull(self, transfer: Transfer, replica: SealedReplica, sources: Sequence[int]) -> None:
        """Get at least the next batch, from the first source that has it intact. Raises as `complete`."""
        begin = replica.position
        problems = []
        kind: type[KafkaError] = CorruptMessage
        sources = [*sources, STORE] if self.stored.objects_of(transfer.held) else sources

        for source in sorted(sources, key=lambda node_id: node_id != transfer.source):
            try:
                problem = await self._pull_from(source, transfer.held, replica)
            except TransportError as error:
                kind = ReplicaNotAvailable
                problem = str(error)
            except KafkaError as error:
                problem = str(error)
                if source == STORE:
                    kind = ReplicaNotAvailable

            if replica.position > begin:
                transfer.source = source
                self._parts.metrics.repaired_bytes += replica.position - begin
                return

            source_name = "the object store" if source == STORE else f"node {source}"
            problems.append(f"{source_name}: {problem}")
            replica.forget_added()
        raise kind(f"no node can send the batch at byte {begin} ({'; '.join(problems) or 'no other is live'})")

    async def _pull_from(self, source: int, held: LocalSegment, replica: SealedReplica) -> str | None:
        """Fetch at least one batch from a source.

        Returns a description of any corruption in the source's replica. Raises KafkaError, TransportError, OSError.
        """
        begin = replica.position
        log = LogName(*held.key)
        end = held.segment.size_bytes
        while replica.position == begin:
            if source == STORE:
                data = await self.stored.read(held, replica.wanted_position)
            else:
                data = await self._replica_reads.read(source, log, LOG, replica.wanted_position, end)
            if not data:
                return "its replica is missing or short"

            await self._throttle.spend(len(data))
            if (corruption := await self.local.run(name_of(held), partial(replica.add, data))) is not None:
                return corruption
        return None

    async def _written_ms(self, source: int, held: LocalSegment) -> int:
        if source == STORE:
            return await self.stored.written_ms(held.segment)
        try:
            return await self._replica_reads.written_ms(source, LogName(*held.key))
        except TransportError as error:
            raise ReplicaNotAvailable(f"node {source}: {error}") from error
