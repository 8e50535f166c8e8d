"""Clients that register, delete and look up schemas at any node, and the checks on what they are told."""

import asyncio
import json
from itertools import count
from typing import TYPE_CHECKING, Any, NamedTuple

from simulation.brokers.wire import TIMEOUT_S, Client, Unanswered

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

ONE_SCHEMA = "no id is given to two schemas"
KEPT = "an acknowledged schema keeps its id and version"
ANSWERS = "once the faults end, every node's registry answers"

PORT = 8081
TOPIC = "_schemas"
CLIENTS = 3
SUBJECTS = ("a-value", "b-value")
DELETED_FRACTION = 0.3
OK, SERVER_ERROR = 200, 500


class Acknowledged(NamedTuple):
    subject: str
    text: str
    id: int


class _Exchange(asyncio.Protocol):
    """Collects one response, or what comes of it before the connection ends."""

    def __init__(self) -> None:
        self.received = b""
        self.has_ended = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        self.received += data
        head, _, body = self.received.partition(b"\r\n\r\n")
        if body and b"Content-Length: %d\r\n" % len(body) in head:
            self.has_ended.set()

    def connection_lost(self, error: Exception | None) -> None:
        self.has_ended.set()


class RegistryClient(Client):
    timeout_s = TIMEOUT_S

    async def request(self, method: str, path: str, body: object = None, host: str = "") -> tuple[int, Any]:
        """The status and the JSON. Without a ``host``, each attempt asks a random node."""
        content = b"" if body is None else json.dumps(body).encode()
        while True:
            asked = host or self.chance.choice(self.world.in_service).host
            head = f"{method} {path} HTTP/1.1\r\nHost: {asked}\r\n"
            head += f"Content-Type: application/json\r\nContent-Length: {len(content)}\r\n\r\n"
            try:
                status, answer = await _exchange(asked, head.encode() + content, self.timeout_s)
            except Unanswered:
                status, answer = SERVER_ERROR, "no answer"
            self.note(f"{method} {path} at {asked}: {status} {answer}")
            if status < SERVER_ERROR:
                return status, answer
            await self.back_off()


async def _exchange(host: str, request: bytes, timeout_s: float) -> tuple[int, Any]:
    """Raises Unanswered."""
    try:
        async with asyncio.timeout(timeout_s):
            transport, exchange = await asyncio.get_running_loop().create_connection(_Exchange, host, PORT)
            try:
                transport.write(request)
                await exchange.has_ended.wait()
            finally:
                transport.abort()
        head, _, body = exchange.received.partition(b"\r\n\r\n")
        return int(head[9:12]), json.loads(body)
    except OSError, ValueError:  # a node may die in the middle of its answer
        raise Unanswered from None


class Registry:
    """The registry's workload, which `start` begins. Each schema is unique, and compatible with all others."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self._numbers = count()
        self._texts: dict[int, str] = {}
        """The text of each schema by its id, including deleted schemas."""
        self._versions: dict[Acknowledged, int] = {}
        self.kept: list[Acknowledged] = []
        """The registered schemas that no client deletes."""
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        self._tasks = [self._world.spawn(self._run(self.client(str(number)))) for number in range(CLIENTS)]

    def client(self, name: str) -> RegistryClient:
        return RegistryClient(self._world, f"registry client {name}")

    def check_end(self) -> None:
        """After the faults, check that every node knows every schema, and can register a new one."""
        world = self._world
        world.run_until(lambda: sum(not each.done() for each in self._tasks), ANSWERS)
        last = {each: world.spawn(self._check_all(self.client(each.host), each.host)) for each in world.in_service}
        world.run_until(lambda: [machine for machine, task in last.items() if not task.done()], ANSWERS)

    async def _run(self, client: RegistryClient) -> None:
        while not self._world.is_calm:
            if client.chance.random() < DELETED_FRACTION:
                await self.register_and_delete(client)
            else:
                await self.register(client)
            if self.kept:
                await self._check(client, client.chance.choice(self.kept[-CLIENTS:]))
            await asyncio.sleep(client.chance.expovariate(1 / self._world.plan.think_s))

    async def register(self, client: RegistryClient, host: str = "") -> None:
        self.kept.append(await self._register(client, client.chance.choice(SUBJECTS), host))

    async def register_and_delete(self, client: RegistryClient) -> None:
        """Register a schema and delete it permanently, so that compaction removes the record with the highest id."""
        subject = f"brief-{next(self._numbers)}"
        await self._register(client, subject)
        await client.request("DELETE", f"/subjects/{subject}")
        await client.request("DELETE", f"/subjects/{subject}?permanent=true")

    async def _register(self, client: RegistryClient, subject: str, host: str = "") -> Acknowledged:
        field = {"name": f"f{next(self._numbers)}", "type": "int", "default": 0}
        text = json.dumps({"type": "record", "name": "R", "fields": [field]}, separators=(",", ":"))
        status, answer = await client.request("POST", f"/subjects/{subject}/versions", {"schema": text}, host)
        assert status == OK, answer
        if (other := self._texts.setdefault(answer["id"], text)) != text:
            client.checks.fail(ONE_SCHEMA, f"id {answer['id']} is {other} and {text}")
        self._world.statistics.acknowledged += 1
        return Acknowledged(subject, text, answer["id"])

    async def _check(self, client: RegistryClient, known: Acknowledged, host: str = "") -> None:
        status, answer = await client.request("GET", f"/schemas/ids/{known.id}", host=host)
        if status != OK or answer["schema"] != known.text:
            client.checks.fail(ONE_SCHEMA if status == OK else KEPT, f"{known} is now {answer}")
        status, answer = await client.request("POST", f"/subjects/{known.subject}", {"schema": known.text}, host)
        if status != OK or answer["id"] != known.id:
            client.checks.fail(KEPT, f"{known} is now {answer}")
        elif (version := self._versions.setdefault(known, answer["version"])) != answer["version"]:
            client.checks.fail(KEPT, f"{known} was version {version}, and is now {answer}")

    async def _check_all(self, client: RegistryClient, host: str) -> None:
        for known in self.kept[:]:
            await self._check(client, known, host)
        await self.register(client, host)
