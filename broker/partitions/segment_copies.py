"""Moves sealed segments to other nodes: copies the files, then proposes one metadata command.

Until that command is applied the copy doesn't count, and the files here stay.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import MoveSegment
from walrusmq.protocol.errors import KafkaStorageError, error_for
from walrusmq.protocol.messages.internal.copy_segment import CopySegmentRequest, CopySegmentResponse
from walrusmq.protocol.records.crc import crc32c
from walrusmq.segments.copied_files import COPIED
from walrusmq.segments.local_segments import LocalSegment
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.segment import place_of

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import SendRequest
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.metadata.proposer import Proposer
    from walrusmq.broker.settings import Settings
    from walrusmq.segments.store import SegmentStore

PART_TIMEOUT_MS = 30_000
"""The other node syncs each part."""


class SegmentCopies:
    """Used on the event loop. One segment is copied at a time, within ``segment.copy.bytes.per.second``."""

    def __init__(
        self,
        image: ClusterImage,
        proposer: Proposer,
        store: SegmentStore,
        settings: Settings,
        send_request: SendRequest,
    ) -> None:
        self._image = image
        self._proposer = proposer
        self._store = store
        self._settings = settings
        self._send_request = send_request
        self._next_part_s = 0.0
        self._is_copying = asyncio.Lock()

    async def move(self, held: LocalSegment, source: int, target: int) -> None:
        """Move a segment from ``source`` to ``target``.

        Nothing happens if ``source`` doesn't hold it any more. Raises KafkaError, TransportError, OSError. The move may
        still have taken effect then: check the image.
        """
        async with self._is_copying:
            sealed = self._image.partition(held.topic_id, held.index).sealed
            place = place_of(sealed, held.segment.id)
            if place is not None and source in sealed[place].members:
                await self._move(held, source, target)

    async def _move(self, held: LocalSegment, source: int, target: int) -> None:
        incarnation = self._image.nodes[target].incarnation  # if it restarts from here on, the copy doesn't count
        for file in COPIED:
            await self._send_file(held, target, file)
        is_undated = held.segment.max_timestamp < 0 < held.segment.size_bytes
        written_ms = await self._store.written_ms(held) if is_undated else -1
        await self._send(target, _request(held, is_complete=True, written_ms=written_ms))
        await self._proposer.propose(
            MoveSegment(
                topic_id=held.topic_id,
                partition=held.index,
                segment_id=held.segment.id,
                generation=held.segment.generation,
                source=source,
                target=target,
                target_incarnation=incarnation,
            )
        )

    async def _send_file(self, held: LocalSegment, target: int, file: str) -> None:
        data = await self._store.read_copied(held, file, 0)
        if file == LOG and not data and held.segment.size_bytes:
            raise KafkaStorageError(f"the log of segment {held.segment.id} of {held.topic}-{held.index} is missing")
        position = 0
        while data or (file == LOG and not position):  # a log is sent even if it is empty
            await self._keep_pace(len(data))
            checksum = crc32c(data)
            await self._send(target, _request(held, file=file, position=position, data=data, checksum=checksum))
            if not data:
                return
            position += len(data)
            data = await self._store.read_copied(held, file, position)

    async def _keep_pace(self, size: int) -> None:
        now_s = asyncio.get_running_loop().time()
        begin_s = max(now_s, self._next_part_s)
        self._next_part_s = begin_s + size / self._settings.segment_copy_bytes_per_second
        await asyncio.sleep(begin_s - now_s)

    async def _send(self, target: int, request: CopySegmentRequest) -> None:
        request.applied_index = self._image.applied_index
        response: CopySegmentResponse = await self._send_request(target, request, PART_TIMEOUT_MS)
        if response.error_code:
            raise error_for(response.error_code, response.error_message or "")


def _request(
    held: LocalSegment, *, file: str = "", position: int = 0, data: bytes = b"", checksum: int = 0,
    is_complete: bool = False, written_ms: int = -1,
) -> CopySegmentRequest:  # fmt: skip
    return CopySegmentRequest(
        topic_id=held.topic_id,
        partition=held.index,
        segment_id=held.segment.id,
        generation=held.segment.generation,
        file=file,
        position=position,
        data=data,
        checksum=checksum,
        is_complete=is_complete,
        written_ms=written_ms,
    )
