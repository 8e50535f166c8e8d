"""The gateway's forwarding in virtual time. Its links lead to nodes in memory, whose responses the test chooses.

It runs on node 1 of three. Requests and responses pass through the codecs. The port and the guards are left out.
"""

import asyncio
import functools
import inspect
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import patch

from support.metadata.handler_fakes import FakeConnection, FakeNode
from support.timing.virtual_time import with_skipped_waits

from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.gateway.context import GatewayContext, RelayedSessions
from walrusmq.broker.gateway.link_pool import LinkPool, collect
from walrusmq.broker.gateway.listener import FORWARDED
from walrusmq.broker.gateway.newest_connections import NewestConnections
from walrusmq.broker.handlers.records.fetches import Fetches
from walrusmq.broker.metadata.commands import EndSession
from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.security.authorizer import UNRESTRICTED
from walrusmq.broker.security.gateway_tokens import GatewayTokens
from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.broker.server.request_memory import ConnectionLimits, RequestMemory
from walrusmq.broker.shares.sessions import Sessions
from walrusmq.protocol.codec import codec
from walrusmq.protocol.frames import decode_request_header, encode_response_header, response_header_version
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from walrusmq.segments.segment import OpenSegment

HANG_UP = "hang up"
"""In place of a response: the node has got the request, and closes the connection."""
PORT = 9092
#: A test that takes longer in virtual time, or sends more requests, hangs.
MAX_TEST_S = 1000
MAX_REQUESTS = 500


def now_ms() -> int:
    """The time since the test began."""
    return round(asyncio.get_running_loop().time() * 1000)


def logged(caplog: Any) -> list[str]:
    """The gateway's lines in the log."""
    return [record.getMessage() for record in caplog.records if record.name == "walrusmq.gateway"]


def limits(buffered_bytes: int = 1 << 28, files: int | None = None) -> ConnectionLimits:
    return ConnectionLimits(1000, files, 1000, 600_000, 100, 1 << 20, buffered_bytes)


def as_received(message: Any, version: int) -> Any:
    form = codec(type(message), version)
    return form.decode(form.encode(message))[0]


def response_to(request: Any, **fields: Any) -> Any:
    return API_BY_KEY[request.SCHEMA.api_key].response(**fields)


def with_scripted_nodes(test: Any) -> Any:
    """Run an async test in virtual time, with its fixture ``gateway`` started."""

    @with_skipped_waits
    @functools.wraps(test)
    async def run(**fixtures: Any) -> None:
        gateway = fixtures["gateway"]
        asyncio.get_running_loop()._clock_resolution = 1e-9  # on Windows, timers would fire up to 16 ms early
        with patch("walrusmq.broker.gateway.link.dial", lambda *arguments: gateway.dial(*arguments)):
            gateway.forwarder.start()
            await asyncio.sleep(0)
            async with asyncio.timeout(MAX_TEST_S):
                await test(**fixtures)
                await gateway.forwarder.stop()

    return run


class Asked(NamedTuple):
    """A request that a node has got."""

    node_id: int
    request: Any
    version: int
    client_id: str | None
    at_ms: int
    line: Line


class Line(asyncio.Transport):
    """A node's end of a link. It answers one request at a time."""

    def __init__(self, gateway: ScriptedGateway, link: Any, address: tuple[str, int], node_id: int) -> None:
        super().__init__()
        self.link = link
        self.address = address
        self.node_id = node_id
        self.tls: str | None = None
        """The listener whose TLS files the link uses."""
        self.greeting: Any = None
        self.client: Any = None
        """Whom the greeting's token stands for."""
        self.is_reading = True
        self.stirred = asyncio.Event()
        self._gateway = gateway
        self._is_closed = False
        self._received = bytearray()
        self._frames: deque[bytes] = deque()
        self._serving = asyncio.create_task(self._serve())

    def write(self, data: Any) -> None:
        self._received += data
        while len(self._received) >= (end := 4 + int.from_bytes(self._received[:4])):
            self._frames.append(bytes(self._received[4:end]))
            del self._received[:end]
        self.stirred.set()

    def abort(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._serving.cancel()
            asyncio.get_running_loop().call_soon(self.link.connection_lost, None)

    def is_closing(self) -> bool:
        return self._is_closed

    def pause_reading(self) -> None:
        self.is_reading = False

    def resume_reading(self) -> None:
        self.is_reading = True
        self.stirred.set()

    async def hold(self, asked: Asked, is_due: Callable[[], object]) -> None:
        """Wait as a fetch does: until it is due, its time is up, or the gateway sends another request."""
        with suppress(TimeoutError):
            async with asyncio.timeout(asked.request.max_wait_ms / 1000):
                await self._until(lambda: is_due() or (self._frames and asked.client_id == GATEWAY_CLIENT_ID))

    async def _until(self, condition: Callable[[], object]) -> None:
        while not condition():
            self.stirred.clear()
            await self.stirred.wait()

    async def _serve(self) -> None:
        while True:
            await self._until(lambda: self._frames and self.node_id not in self._gateway.silent)
            frame = self._frames.popleft()
            header, body_at = decode_request_header(frame)
            key, version = header.api_key, header.api_version
            request = codec(API_BY_KEY[key].request, version).decode(frame, body_at)[0]

            response = await self._answer(Asked(self.node_id, request, version, header.client_id, now_ms(), self))
            if response is HANG_UP:
                self.abort()
                return

            head = encode_response_header(0, bool(response_header_version(key, version)))
            await self._send(head + codec(type(response), version).encode(response))

    async def _answer(self, asked: Asked) -> Any:
        if self.greeting is None:
            self.greeting = asked.request
            return self._gateway.greet(self)
        if isinstance(asked.request, ApiVersionsRequest):
            return ApiVersionsResponse()
        return await self._gateway.answer(asked)

    async def _send(self, frame: bytes) -> None:
        rest = memoryview(len(frame).to_bytes(4) + frame)
        while rest and not self._is_closed:
            await self._until(lambda: self.is_reading)
            buffer = self.link.get_buffer(-1)
            size = min(len(buffer), len(rest))
            buffer[:size] = rest[:size]
            rest = rest[size:]
            self.link.buffer_updated(size)


class Client(FakeConnection):
    """A client's connection. Each is newer than the last."""

    __hash__ = object.__hash__
    __eq__ = object.__eq__

    def __init__(self, gateway: ScriptedGateway, opened_at: float) -> None:
        super().__init__()
        self.opened_at = opened_at
        self.is_closing = False
        self.memory = RequestMemory(1 << 28)
        self.outgoing = SimpleNamespace(is_exclusive=False, is_sending=False, is_paused=False)
        self._gateway = gateway
        self._on_closed: Callable[[], None] = lambda: None

    def when_closed(self, callback: Callable[[], None]) -> None:
        self._on_closed = callback

    def close(self) -> None:
        self.is_closing = True
        self._gateway.forwarder.forget(self)
        self._on_closed()

    async def ask(self, request: Any, version: int | None = None) -> Any:
        """Returns the gateway's response, or CLOSE_CONNECTION. The default is the API's latest version."""
        api = API_BY_KEY[request.SCHEMA.api_key]
        version = api.max_version if version is None else version
        forward = functools.partial(FORWARDED[api.name], as_received(request, version))

        response = await collect(forward, self._gateway.context(self, version))
        return response if response is CLOSE_CONNECTION else as_received(response, version)


class _Node(FakeNode):
    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.slicer.clock = lambda: 0.0
        self.clock = self.awake = SimpleNamespace(monotonic=lambda: asyncio.get_running_loop().time())
        self.fetches = Fetches(10)
        self.gateway_tokens = GatewayTokens()
        self.knows_clients = False
        self.moved: set[int] = set()
        """The nodes whose registered addresses may be stale."""

    def access_of(self, principal: str, host: str) -> Any:
        return UNRESTRICTED

    def may_have_moved(self, node_id: int) -> bool:
        return node_id in self.moved


class ScriptedGateway:
    """``serve`` gives the usual response to an `Asked`. ``own_ports`` has the addresses of node 1 by listener key."""

    def __init__(
        self,
        serve: Callable[[Asked], Any] = lambda asked: response_to(asked.request),
        *,
        kind: type[LinkPool] = LinkPool,
        own_ports: dict[str, tuple[str, int]] | None = None,
        **settings: Any,
    ) -> None:
        self.serve = serve
        self.asked: list[Asked] = []
        self.lines: list[Line] = []
        self.refusing: set[int] = set()
        self.silent: set[int] = set()
        """The nodes that refuse connections, and those that accept them but answer nothing."""
        self.max_share_sessions = 100
        self._scripts: dict[int, deque[Any]] = defaultdict(deque)
        self._opened_at = count(1)
        self._share_sessions = Sessions(lambda: self.max_share_sessions, RelayedSessions)
        self._newest_connections = NewestConnections()

        self.node = _Node(**settings)
        self.image = self.node.image
        for node_id in (2, 3):
            self.node.join(node_id, CLIENT=(f"node-{node_id}", PORT))

        addresses = own_ports or {"CLIENT": ("node-1", PORT)}
        ports = [SimpleNamespace(key=key, name=key, address=address) for key, address in addresses.items()]
        self.forwarder = kind(self.node, ports, SimpleNamespace(dialer=self._dialer), limits())

    def connect(self) -> Client:
        return Client(self, next(self._opened_at))

    async def ask(self, request: Any, version: int | None = None) -> Any:
        """Ask as a new client."""
        return await self.connect().ask(request, version)

    def create(self, name: str, *leaders: int, is_replicated: bool = True) -> bytes:
        """Add a topic with a partition for each leader, and return its id."""
        partitions = [PartitionImage((1, 2, 3), 0, [], OpenSegment(0, 0, 0, 0, ()), ()) for _ in leaders]
        topic = TopicImage(name.encode().ljust(16)[:16], name, {}, partitions)
        self.image.topics[topic.id] = self.image.topics_by_name[name] = topic

        for index, leader in enumerate(leaders):
            self.lead(name, index, leader, is_replicated=is_replicated)
        return topic.id

    def delete(self, name: str) -> None:
        del self.image.topics[self.image.topics_by_name.pop(name).id]

    def lead(self, name: str, index: int, leader: int, *, is_replicated: bool = True) -> None:
        """Give a partition a leader, in the next epoch. The first epoch is 1."""
        partition = self.image.topics_by_name[name].partitions[index]
        members = (leader, *(other for other in (1, 2, 3) if is_replicated and other != leader))
        partition.open = OpenSegment(partition.open.id + 1, leader, partition.open.leader_epoch + 1, 0, members)
        partition.member_incarnations = tuple(self.image.nodes[each].incarnation for each in members)

    def leads(self, node_id: int, topic: str | bytes, index: int) -> bool:
        known = self.image.topic(topic)
        return known is not None and known.partitions[index].open.leader == node_id

    def script(self, node_id: int, *steps: Any) -> None:
        """Set a node's next responses. A step may be a function of the `Asked`. None stands for the usual response."""
        self._scripts[node_id].extend(steps)

    def after(self, delay_ms: int, action: Callable[..., object], *arguments: Any) -> None:
        """Do something later, and let the waiting fetches look again."""

        def act() -> None:
            action(*arguments)
            for line in self.lines:
                line.stirred.set()

        asyncio.get_running_loop().call_later(delay_ms / 1000, act)

    def cut(self, node_id: int) -> None:
        """Break the links to a node."""
        for line in self.open_lines(node_id):
            line.link.get_buffer(-1)  # the event loop learns of the end by reading
            line.abort()

    def crash(self, node_id: int) -> None:
        """End a node's process. Its session goes on, but its replicated partitions begin to fail over."""
        self.refusing.add(node_id)
        self.node.disconnected.add(node_id)
        self.cut(node_id)

    def declare_dead(self, node_id: int) -> None:
        self.node.apply(EndSession(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation))

    def open_lines(self, node_id: int | None = None) -> list[Line]:
        return [line for line in self.lines if node_id in (None, line.node_id) and not line.is_closing()]

    @property
    def asked_nodes(self) -> list[int]:
        return [asked.node_id for asked in self.asked]

    def context(self, client: Client, version: int) -> GatewayContext:
        links, account = self.forwarder.admit(client)
        return GatewayContext(
            self.node,
            client,
            version,
            "test",
            links=links,
            account=account,
            bytes_per_client=self.forwarder.bytes_per_client,
            share_sessions=self._share_sessions,
            newest_connections=self._newest_connections,
        )

    async def dial(self, link: Any, host: str, port: int, tls: str | None = None) -> None:
        """A host that isn't called ``node-N`` stands for node 1."""
        await asyncio.sleep(0)
        node_id = int(host.removeprefix("node-")) if host.startswith("node-") else 1
        if node_id in self.refusing:
            raise ConnectionRefusedError("connection refused")

        line = Line(self, link, (host, port), node_id)
        line.tls = tls
        self.lines.append(line)
        link.connection_made(line)

    def greet(self, line: Line) -> Any:
        """Answer a link's first request."""
        line.client = self.node.gateway_tokens.redeem(bytes(line.greeting.gateway_token), line.node_id, b"")
        return ApiVersionsResponse()

    async def answer(self, asked: Asked) -> Any:
        self.asked.append(asked)
        assert len(self.asked) <= MAX_REQUESTS, "the gateway asks without end"

        script = self._scripts[asked.node_id]
        response = await _take(script.popleft(), asked) if script else None
        return await _take(self.serve, asked) if response is None else response

    def _dialer(self, listeners: Any) -> Any:
        name = next((name for name in listeners if name.endswith("SSL")), None)
        return None if name is None else SimpleNamespace(connect=functools.partial(self.dial, tls=name))


async def _take(step: Any, asked: Asked) -> Any:
    outcome = step(asked) if callable(step) else step
    return await outcome if inspect.isawaitable(outcome) else outcome
