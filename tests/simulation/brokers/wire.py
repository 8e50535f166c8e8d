"""How the simulated clients talk to nodes: Kafka's protocol over the simulated TCP."""

import asyncio
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any

from simulation.brokers.machine import CLIENT_PORT
from simulation.brokers.records import Where
from simulation.events import US_PER_S

from walrusmq.protocol.frames import decode_response, encode_request
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

TIMEOUT_S = 2.5
RETRY_S = 0.15
PATIENT_SYNCS = 10
"""On slow disks, clients wait for this many syncs more. Real clients wait for 30 s."""


class Unanswered(Exception):
    """The connection failed, or the answer took too long."""


class Wire(asyncio.Protocol):
    """A connection. Requests may be sent before earlier ones are answered."""

    def __init__(self, extra_s: float = 0.0) -> None:
        """``extra_s`` is added to each timeout."""
        self.extra_s = extra_s
        self.transport: Any = None
        self._received = b""
        self._waiting: deque[tuple[asyncio.Future[Any], int, int]] = deque()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def connection_lost(self, error: Exception | None) -> None:
        while self._waiting:
            self._waiting.popleft()[0].set_result(None)

    def data_received(self, data: bytes) -> None:
        self._received += data
        while len(self._received) >= (end := 4 + int.from_bytes(self._received[:4])):
            frame, self._received = self._received[4:end], self._received[end:]
            answer, api_key, version = self._waiting.popleft()
            answer.set_result(decode_response(frame, api_key, version)[0])

    def send(self, request: Any, version: int, timeout_s: float = TIMEOUT_S) -> asyncio.Future[Any]:
        """The future gets the response, or None if there will be none."""
        loop = asyncio.get_running_loop()
        answer = loop.create_future()
        if self.transport.is_closing():
            answer.set_result(None)
            return answer
        self._waiting.append((answer, request.SCHEMA.api_key, version))
        self.transport.write(encode_request(request, version, 0, "simulated"))
        loop.call_later(timeout_s + self.extra_s, lambda: answer.done() or self.transport.abort())
        return answer


class Client:
    """Keeps a connection to each host, and asks any node who leads."""

    def __init__(self, world: BrokerWorld, name: str) -> None:
        self.world = world
        self.name = name
        self.chance = world.random(name)
        self.checks = world.checks
        self._wires: dict[str, Wire] = {}
        self._leader: tuple[int, str] | None = None

    def note(self, what: str) -> None:
        self.world.trace.note(self.name, what)

    async def wire(self, host: str) -> Wire:
        """Raises Unanswered."""
        wire = self._wires.get(host)
        if wire is None or wire.transport.is_closing():
            new_wire = partial(Wire, PATIENT_SYNCS * self.world.plan.slow_sync_us / US_PER_S)
            try:
                async with asyncio.timeout(0.5):
                    _, wire = await asyncio.get_running_loop().create_connection(new_wire, host, CLIENT_PORT)
            except OSError:
                raise Unanswered from None
            self._wires[host] = wire
        return wire

    async def ask(self, host: str, request: Any, version: int, timeout_s: float = TIMEOUT_S) -> Any:
        """Raises Unanswered."""
        response = await (await self.wire(host)).send(request, version, timeout_s)
        if response is None:
            raise Unanswered
        return response

    async def ask_any(self, request: Any, version: int, timeout_s: float = 0.5) -> Any:
        """Ask random nodes until one answers."""
        while True:
            host = self.chance.choice([each for each in self.world.machines if not each.is_retired]).host
            try:
                return await self.ask(host, request, version, timeout_s)
            except Unanswered:
                await asyncio.sleep(RETRY_S / 3)

    async def leader(self, where: Where) -> tuple[int, str]:
        """The id and host of the node that leads the partition, according to this client's cached metadata."""
        request = MetadataRequest(topics=[MetadataRequestTopic(name=where[0])], allow_auto_topic_creation=False)
        while self._leader is None:
            response = await self.ask_any(request, 9)
            hosts = {broker.node_id: broker.host for broker in response.brokers}
            for partition in response.topics[0].partitions:
                if partition.partition_index == where[1] and partition.leader_id in hosts:
                    self._leader = partition.leader_id, hosts[partition.leader_id]
            if self._leader is None:
                await asyncio.sleep(2 * RETRY_S)
        return self._leader

    async def back_off(self) -> None:
        """Wait after an error, and then look for the leader again."""
        self._leader = None
        await asyncio.sleep(self.chance.uniform(0, 2 * RETRY_S))
