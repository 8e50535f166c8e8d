"""What a story's commands meet: nodes and clients in the test's own process, in virtual time."""

import asyncio
import math
import os
import random
import re
import signal
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any, BinaryIO

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import is_settled, voters
from support.processes.broker_process import free_address
from support.stories.mishaps import IS_COMMAND, Mishaps
from support.stories.screen import ERRORS, OUTPUT, Screen
from support.timing.futile_waits import no_clients_left, nobody_calls
from support.timing.virtual_time import VirtualTime
from support.waiting import until

import walrusmq
from walrusmq import Admin, Consumer, Producer, ShareConsumer
from walrusmq.broker.node import Node
from walrusmq.cli import main
from walrusmq.cli.output.progress import BAR
from walrusmq.client import TopicPartition
from walrusmq.runtime.timing import clocks

NOON_S = 1_769_860_800
"""When each story begins: 2026-01-31 12:00 UTC."""
MAX_STEP_S = 120
CHANGING = (
    r"(?<=127\.0\.0\.1:)(?!19\d\d\d)\d{5}",
    r"[0-9a-f]{8}-[0-9a-f-]{27}",
    r"(?<=TopicId: )\S{22}",
    r'(?<=_ms": \d{10})\d{3}',  # coordinators date their events by the steady clock
)
"""What differs from run to run. It is replaced character by character, so that columns stay in place."""
VERSION = re.compile(rf"{re.escape(walrusmq.__version__)}(  +)?")
"""Its length changes with releases. In a table, it has its padding with it."""


class StoryTime(VirtualTime):
    """The date moves only by the whole seconds that a step takes. So timestamps and ages are the same in each run."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop)
        self._date_s = NOON_S
        self._step_began_s = 0.0

    @property
    def step_s(self) -> int:
        return math.floor(round(self.elapsed_s - self._step_began_s, 5))

    def begin_step(self) -> None:
        self._date_s += self.step_s
        self._step_began_s = self.elapsed_s

    def _wall_s(self) -> float:
        return self._date_s + self.step_s + self._suspended_s


class Stage:
    """The public methods, and those of `Mishaps`, are a story's words. Node N appears at 127.0.0.1:1909N."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.nodes: dict[int, Node] = {}
        self.screen = Screen()
        self.address = free_address()
        """Of the first node. Nothing listens there in a story without nodes."""
        self.other_address = free_address()
        self.admin = Admin(self.address, client_id="admin")
        self.patch = stack.enter_context(pytest.MonkeyPatch.context())
        self.mishaps = Mishaps(self.patch, lambda text: self.screen.note(f"{self.time.step_s} s: {text}"))

        self._producer: Producer | None = None
        self._aliases = {self.address: "127.0.0.1:19091", self.other_address: "127.0.0.1:19099", str(folder): "FOLDER"}
        self._changing = list(CHANGING)
        self._tasks: list[asyncio.Task[None]] = []
        self._pipes: dict[str, BinaryIO] = {}
        self._stack = stack
        self._main = main
        self._clients = AsyncExitStack()
        self._running: dict[int, AsyncExitStack] = {}

        self._set_surroundings(stack)
        self._loop = stack.enter_context(asyncio.Runner(loop_factory=asyncio.SelectorEventLoop)).get_loop()
        self.time = stack.enter_context(StoryTime(self._loop))
        stack.callback(lambda: self.run(self._close()))

    def _set_surroundings(self, stack: ExitStack) -> None:
        stack.callback(random.setstate, random.getstate())
        stack.callback(time.tzset)
        variables = stack.enter_context(pytest.MonkeyPatch.context())
        self.setenv = variables.setenv
        for name in [name for name in os.environ if name.startswith(("WALRUS", "SCHEMA_", "FORCE_COLOR", "TTY_"))]:
            variables.delenv(name)

        plain_terminal = {"TERM": "dumb", "NO_COLOR": "1", "COLUMNS": "200", "LINES": "50"}
        own = {"WALRUS_BOOTSTRAP": self.address, "XDG_RUNTIME_DIR": str(self.folder), "TZ": "UTC"}
        for name, value in (plain_terminal | own).items():
            variables.setenv(name, value)
        time.tzset()

        self.patch.chdir(self.folder)
        self.patch.setattr(asyncio, "run", lambda work: self.run(_as_command(work)))
        self.patch.setattr("click.termui.visible_prompt_func", self._answer)
        self.patch.setattr(BAR, "show", lambda *_: None)  # its thread would stop the time

    def _answer(self, prompt: str) -> str:
        """Echo the answer to a question, as a terminal does."""
        answer = "^D"  # if the input has ended
        try:
            answer = input()
        finally:
            self.screen.add(ERRORS, f"{prompt}{answer}\n".encode())
        return answer

    async def _close(self) -> None:
        await self._end_tasks()
        await self._clients.aclose()
        await self.admin.close()
        with no_clients_left():
            for node_id in reversed(self._running):
                await self._running[node_id].aclose()

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine. Nothing happens between two such calls."""
        limit = self._loop.call_later(MAX_STEP_S, self._loop.stop)
        try:
            return self._loop.run_until_complete(work)
        finally:
            limit.cancel()

    def begin_step(self) -> None:
        self.screen = Screen()
        self.time.begin_step()
        random.seed(1)

    def use(self, program: Callable[[list[str]], int]) -> None:
        """From now on, give the commands to this function in place of ``walrusmq``."""
        self._main = program

    def command(self, words: list[str], typed: bytes = b"", *, is_terminal: bool = False) -> int:
        """Run a command, and return its exit code."""
        pipes, self._pipes = self._pipes, {}
        with self.screen.attached(typed, pipes, is_terminal=is_terminal):
            code = self._main([self.real(word) for word in words])

        for api in self.mishaps.end():
            self.screen.note(f"no {api} request was hit")
        self.run(self._end_tasks())
        return code

    async def _end_tasks(self) -> None:
        while self._tasks:
            task = self._tasks.pop()
            if not task.cancel():
                task.result()
            await asyncio.wait([task])

    def real(self, text: str) -> str:
        for real, alias in self._aliases.items():
            text = text.replace(alias, real)
        return text

    def masked(self, text: str) -> str:
        for real, alias in self._aliases.items():
            text = text.replace(real, alias)
        text = VERSION.sub(lambda match: "x.y.z".ljust(len(match[0]) if match[1] else 0), text)
        return re.sub("|".join(self._changing), lambda match: "x" * len(match[0]), text)

    def alias(self, real: str, shown: str) -> None:
        """Let a fixed text stand for one that differs from run to run, in commands and in their output."""
        self._aliases[real] = shown

    def mask(self, pattern: str) -> None:
        """Hide something else that differs from run to run."""
        self._changing.append(pattern)

    async def start(self, count: int = 1, has_registry: bool = False, **settings: Any) -> None:
        """Start so many more nodes."""
        for node_id in range(len(self.nodes) + 1, len(self.nodes) + count + 1):
            listen = self.address if node_id == 1 else free_address()
            own = {"listen": listen, "internal_listen": free_address(), "fsync": "never"}
            own |= {"join": "{}:{}".format(*self.nodes[1].internal_address)} if self.nodes else {}
            registry = {"schema_registry_listen": free_address()} if has_registry else {}

            self._running[node_id] = AsyncExitStack()
            with nobody_calls():
                node = running_node(self.folder / f"node-{node_id}", **own | settings | registry)
                self.nodes[node_id] = await self._running[node_id].enter_async_context(node)

            self.alias(listen, f"127.0.0.1:1909{node_id}")
            self.alias(own["internal_listen"], f"127.0.0.1:1919{node_id}")
            for address in registry.values():
                self.alias(address, f"127.0.0.1:1929{node_id}")
            if node_id == 1:
                self._changing.append(re.escape(self.nodes[1].cluster_id))

        if len(self.nodes) == 3:
            await until(lambda: all(len(voters(node)) == 3 and is_settled(node) for node in self.nodes.values()))

    async def start_other(self, **settings: Any) -> Admin:
        """Start a second cluster, at `other_address`. It appears at 127.0.0.1:19099."""
        self._running[0] = AsyncExitStack()
        node = running_node(self.folder / "other", listen=self.other_address, fsync="never", **settings)
        await self._running[0].enter_async_context(node)
        return await self._clients.enter_async_context(Admin(self.other_address, client_id="admin"))

    async def stop(self, node_id: int) -> None:
        """Shut a node down."""
        await self._running.pop(node_id).aclose()

    async def topic(self, name: str, partitions: int = 1, **configs: object) -> None:
        """Create a topic. Underscores stand for the dots of settings."""
        named = {key.replace("_", "."): str(value) for key, value in configs.items()}
        await self.admin.create_topic(name, partitions=partitions, configs=named)

    async def send(self, topic: str, values: Iterable[Any], partition: int = 0, ago_s: float = 0, **more: Any) -> None:
        """Store one record for each value, or for each pair of key and value. A text stands for its characters."""
        if self._producer is None:
            self._producer = await self._clients.enter_async_context(Producer(self.address, client_id="shop"))
        await _send(self._producer, topic, values, partition, ago_s, **more)

    async def transaction(self, name: str, *places: tuple[str, int], values: str = "t", end: str = "") -> Producer:
        """Write to partitions in a transaction. It stays open, unless it ends with ``commit`` or ``abort``."""
        producer = Producer(self.address, transactional_id=name, client_id=name, transaction_timeout_ms=900_000)
        await self._clients.enter_async_context(producer)
        await producer.begin_transaction()
        for topic, partition in places:
            await _send(producer, topic, values, partition, 0)

        if end:
            await getattr(producer, f"{end}_transaction")()
        return producer

    async def commit(self, group: str, **offsets: list[int | None]) -> None:
        """Give a group offsets: for each topic, a list by partition."""
        places = {TopicPartition(topic, index): at for topic, ats in offsets.items() for index, at in enumerate(ats)}
        await self.admin.reset_group(group, {where: at for where, at in places.items() if at is not None})

    async def offsets(self, group: str) -> str:
        """A group's committed offsets."""
        return " ".join(f"{where}@{at}" for where, at in sorted((await self.admin.group_offsets(group)).items()))

    async def member(self, group: str, *topics: str, **settings: Any) -> Consumer:
        """Start a member that reads and commits nothing by itself."""
        usual = {"client_id": "app", "enable_auto_commit": False, "auto_offset_reset": "earliest"}
        return await self._clients.enter_async_context(Consumer(self.address, *topics, group=group, **usual | settings))

    async def worker(self, group: str, *topics: str, **settings: Any) -> ShareConsumer:
        """Start a member of a share group."""
        usual = {"client_id": "worker", "auto_offset_reset": "earliest"}
        worker = ShareConsumer(self.address, *topics, group=group, **usual | settings)
        return await self._clients.enter_async_context(worker)

    def later(self, seconds: float, step: Callable[[], Awaitable[Any]]) -> None:
        """Let something happen while the next command runs."""

        async def wait_and_act() -> None:
            await asyncio.sleep(seconds)
            await step()

        self._tasks.append(self._loop.create_task(wait_and_act()))

    def interrupt(self, seconds: float, number: int = signal.SIGINT) -> None:
        """Send a signal to the next command, if it still runs then."""

        async def schedule() -> None:
            self._loop.call_soon(signal.raise_signal, number)  # in a task, the command would take that for blocked

        self.later(seconds, schedule)

    def writer(self, *steps: str | bytes | float) -> None:
        """Let a program write into the next command's input. A number is a pause. After the last step, it exits."""
        self._pipes["stdin"], pipe = self._open_pipe()

        async def write() -> None:
            for step in steps:
                if isinstance(step, int | float):
                    await asyncio.sleep(step)
                else:
                    pipe.write(step if isinstance(step, bytes) else step.encode())
            pipe.close()

        self.later(0, write)

    def reader(self, *steps: tuple[float, int]) -> None:
        """Let a program read the next command's output: after each pause, so many bytes. Then it exits."""
        pipe, self._pipes["stdout"] = self._open_pipe()
        os.set_blocking(pipe.fileno(), False)

        async def read() -> None:
            for pause_s, size_bytes in steps:
                await asyncio.sleep(pause_s)
                taken = b""
                while len(taken) < size_bytes and (more := pipe.read(size_bytes - len(taken))):
                    taken += more
                    await asyncio.sleep(0.02 if len(taken) < size_bytes else 0)  # the command may write on
                self.screen.add(OUTPUT, taken)
            pipe.close()

        self.later(0, read)

    def _open_pipe(self) -> list[BinaryIO]:
        ends = zip(os.pipe(), ("rb", "wb"), strict=True)
        return [self._stack.enter_context(open(descriptor, mode, buffering=0)) for descriptor, mode in ends]

    def file(self, name: str, content: str | bytes) -> None:
        """Write a file in the commands' folder."""
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else self.real(content).encode())

    def limit(self, name: str, value: object) -> None:
        """Replace a named limit in ``walrusmq.cli``, so that a few records reach it."""
        self.patch.setattr(f"walrusmq.cli.{name}", value)

    def show_bar(self) -> None:
        """From now on, note each state of the progress bar."""
        is_visible = False

        def show(text: str, done: int, total: int | None) -> None:
            nonlocal is_visible
            is_visible = True
            self.screen.note(f"bar: {text} ({done} of {total})")

        def hide() -> None:
            nonlocal is_visible
            if is_visible:
                self.screen.note("no bar")
            is_visible = False

        self.patch.setattr(BAR, "show", show)
        self.patch.setattr(BAR, "hide", hide)

    def show_settings(self, client: type) -> None:
        """From now on, note the plain settings with which commands create this kind of client."""
        create = client.__init__

        def note_and_create(made: object, *arguments: Any, **settings: Any) -> None:
            if IS_COMMAND.get():
                plain = [f"{name}={value!r}" for name, value in sorted(settings.items()) if not callable(value)]
                self.screen.note(f"{client.__name__}({', '.join([*map(repr, arguments[1:]), *plain])})")
            create(made, *arguments, **settings)

        self.patch.setattr(client, "__init__", note_and_create)


async def _as_command(work: Coroutine[Any, Any, Any]) -> Any:
    IS_COMMAND.set(True)
    return await work


async def _send(producer: Producer, topic: str, values: Iterable[Any], index: int, ago_s: float, **more: Any) -> None:
    more.setdefault("timestamp_ms", clocks.wall_ms() - round(1000 * ago_s))
    pairs = [value if isinstance(value, tuple) else (None, value) for value in values]
    for delivery in [await producer.enqueue(topic, value, key, index, **more) for key, value in pairs]:
        await delivery
