"""A member of a consumer group over a plain socket: it joins, syncs, sends heartbeats, and rejoins when told to.

One request is in flight at a time. Members are cheap, so one process can run thousands.
"""

import asyncio
import struct
from typing import Any

from benchmarks.requests import CLIENT_ID
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.frames import decode_response, encode_request
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse

JOIN_VERSION = 7
SYNC_VERSION = 5
HEARTBEAT_VERSION = 4
SESSION_MS = 30_000
REBALANCE_MS = 60_000
PROTOCOL_TYPE = "consumer"
PROTOCOL = "range"
ASSIGNMENT = bytes(100)
#: A subscription to one topic, version 0.
METADATA = struct.pack(">hih9si", 0, 1, 9, b"benchmark", -1)
SIZE_BYTES = 4
#: Size, correlation id, tagged fields, throttle time.
HEARTBEAT_ERROR_AT = SIZE_BYTES + 4 + 1 + 4
RESPONSE_TIMEOUT_S = 60.0


class Connection(asyncio.Protocol):
    """Exchanges frames with a broker, one at a time."""

    def __init__(self) -> None:
        self._received = bytearray()
        self._transport: asyncio.WriteTransport
        self._answer: asyncio.Future[bytes] | None = None

    @classmethod
    async def to(cls, bootstrap: str) -> Connection:
        host, port = bootstrap.rsplit(":", 1)
        _, connection = await asyncio.get_running_loop().create_connection(cls, host, int(port))
        return connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.WriteTransport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._received += data
        size = SIZE_BYTES + int.from_bytes(self._received[:SIZE_BYTES], "big")
        if len(self._received) < SIZE_BYTES or len(self._received) < size or self._answer is None:
            return
        response, self._answer = self._answer, None
        received, self._received = bytes(self._received), bytearray()
        if not response.done():
            response.set_result(received)

    def connection_lost(self, error: Exception | None) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(error or ConnectionError("the broker closed the connection"))

    async def exchange(self, request_frame: bytes) -> bytes:
        """Send a frame, and return the response frame with its size prefix."""
        self._answer = response = asyncio.get_running_loop().create_future()
        self._transport.write(request_frame)
        return await response

    async def ask(self, request: Any, version: int) -> Any:
        """Send a request, and return its decoded answer."""
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            received = await self.exchange(encode_request(request, version, 1, CLIENT_ID))
        return decode_response(received[SIZE_BYTES:], request.SCHEMA.api_key, version)[0]

    def close(self) -> None:
        self._transport.close()


class Member:
    """A dynamic group member, which has no ``group.instance.id``."""

    def __init__(self, connection: Connection, group_id: str) -> None:
        self.group_id = group_id
        self.member_id = ""
        self.generation = -1
        self.is_stable = False
        self.group_size = 0
        """The member count if this is the leader, otherwise 0."""
        self._connection = connection
        self._heartbeat = b""

    async def join(self) -> None:
        """Become a member of a stable generation, however many rebalances that takes."""
        self.is_stable = False
        while not self.is_stable:
            joined = await self._joined()
            self.generation, self.group_size = joined.generation_id, len(joined.members)
            synced = await self._synced(joined)
            if synced.error_code == 0:
                self._heartbeat = self._heartbeat_frame()
                self.is_stable = True
            elif synced.error_code not in (ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION):
                raise RuntimeError(f"SyncGroup was answered with error {synced.error_code}")

    async def beat(self) -> bool:
        """Send a heartbeat; False if the group is rebalancing. Raises RuntimeError on any other error."""
        received = await self._connection.exchange(self._heartbeat)
        error = int.from_bytes(received[HEARTBEAT_ERROR_AT : HEARTBEAT_ERROR_AT + 2], "big", signed=True)
        if error not in (ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION):
            raise RuntimeError(f"a heartbeat was answered with error {error}")
        return error == ErrorCode.NONE

    def close(self) -> None:
        """Disconnect without leaving the group."""
        self._connection.close()

    async def _joined(self) -> JoinGroupResponse:
        while True:
            request = JoinGroupRequest(
                group_id=self.group_id,
                session_timeout_ms=SESSION_MS,
                rebalance_timeout_ms=REBALANCE_MS,
                member_id=self.member_id,
                protocol_type=PROTOCOL_TYPE,
                protocols=[JoinGroupRequestProtocol(name=PROTOCOL, metadata=METADATA)],
            )
            response: JoinGroupResponse = await self._connection.ask(request, JOIN_VERSION)
            self.member_id = response.member_id
            if response.error_code == 0:
                return response
            if response.error_code != ErrorCode.MEMBER_ID_REQUIRED:
                raise RuntimeError(f"JoinGroup was answered with error {response.error_code}")

    async def _synced(self, joined: JoinGroupResponse) -> SyncGroupResponse:
        request = SyncGroupRequest(
            group_id=self.group_id,
            generation_id=joined.generation_id,
            member_id=self.member_id,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=PROTOCOL,
            assignments=[
                SyncGroupRequestAssignment(member_id=member.member_id, assignment=ASSIGNMENT)
                for member in joined.members
            ],
        )
        response: SyncGroupResponse = await self._connection.ask(request, SYNC_VERSION)
        return response

    def _heartbeat_frame(self) -> bytes:
        request = HeartbeatRequest(group_id=self.group_id, generation_id=self.generation, member_id=self.member_id)
        return encode_request(request, HEARTBEAT_VERSION, 1, CLIENT_ID)
