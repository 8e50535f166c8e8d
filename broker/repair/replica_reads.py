"""Reads the files of another node's replica of a segment, and answers such reads.

Every replica is a prefix of the same log, so a partial replica can be completed from any node. Repair and failovers
both do that.
"""

from functools import partial
from typing import NamedTuple

from walrusmq.broker.cluster.peer_handlers import CallPeer
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import InvalidRequest, KafkaError, KafkaStorageError
from walrusmq.protocol.messages.internal.read_copy import ReadCopyRequest, ReadCopyResponse
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.sealed.replica_files import COPIED, copied_path, read_part
from walrusmq.segments.store import SegmentStore

TIMEOUT_MS = 10_000


class LogName(NamedTuple):
    """One generation of a segment's log."""

    topic_id: bytes
    partition: int
    segment_id: int
    generation: int = 0


class ReplicaReads:
    """Sends and answers ReadCopy requests. The caller must verify the bytes that it receives."""

    def __init__(self, store: SegmentStore, call_peer: CallPeer) -> None:
        self._store = store
        self._call_peer = call_peer

    async def read(self, node_id: int, log: LogName, file: str, position: int, end: int = -1) -> bytes:
        """The next part of a file on that node, or nothing at its end. Raises KafkaError, TransportError."""
        return (await self._ask(node_id, ReadCopyRequest(**log._asdict(), file=file, position=position, end=end))).data

    async def doubt(self, node_id: int, log: LogName) -> None:
        """Tell a node that its replica of an open segment seems to be corrupted. Raises KafkaError, TransportError."""
        await self._ask(node_id, ReadCopyRequest(**log._asdict(), file=LOG, end=1, is_doubted=True))

    async def written_ms(self, node_id: int, log: LogName) -> int:
        """Fetch the modification time of a log on that node. Raises KafkaError, TransportError."""
        return (await self._ask(node_id, ReadCopyRequest(**log._asdict(), file=LOG, end=0))).written_ms

    async def _ask(self, node_id: int, request: ReadCopyRequest) -> ReadCopyResponse:
        try:
            response: ReadCopyResponse = await self._call_peer(node_id, request, TIMEOUT_MS)
        except KafkaError as error:
            raise type(error)(f"node {node_id} says: {error}") from None
        return response

    async def answer(self, request: ReadCopyRequest, peer: Peer) -> ReadCopyResponse:
        """Read a part of a file here. Raises InvalidRequest, KafkaStorageError."""
        if request.file not in COPIED or request.position < 0 or 0 <= request.end < request.position:
            raise InvalidRequest(f"a segment has no file {request.file!r}, or no position {request.position} in it")

        store = self._store
        if request.is_doubted:
            store.verify_replica((request.topic_id, request.partition), request.segment_id)

        folder = store.folder_of("", request.topic_id, request.partition)
        path = copied_path(folder, request.segment_id, request.generation, request.file)
        read = partial(read_part, store.files, path, request.position, None if request.end < 0 else request.end)
        try:
            if not request.end:
                return ReadCopyResponse(
                    written_ms=await store.resources.searches.run(partial(store.files.modified_ms, path))
                )
            return ReadCopyResponse(data=await store.resources.searches.run(read))
        except OSError as error:
            raise KafkaStorageError(str(error)) from error
