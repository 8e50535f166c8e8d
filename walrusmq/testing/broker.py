"""A broker for tests. It runs in its own thread, and any other thread can call it."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import sys
import tempfile
import weakref
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import AbstractContextManager
from typing import Any, Literal, TypeVar

from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.testing import maintenance
from walrusmq.testing.broker_thread import RESPONSE_TIMEOUT_S, BrokerThread, Forked
from walrusmq.testing.clock import Clock
from walrusmq.testing.contents import Contents, Group, Member, Span
from walrusmq.testing.disk import TemporaryDisk
from walrusmq.testing.faults import Fault, FaultPlan, Request
from walrusmq.testing.groups import delete_groups, expire_session, groups_of, rebalance
from walrusmq.testing.records import records_of, spans_of
from walrusmq.testing.topics import create_topic, delete_topics, plain_configs

__tracebackhide__ = True

T = TypeVar("T")

NOT_RUNNING = "this broker isn't running: use it in a with block, or call start() first"
DEFAULTS = {
    "listen": "127.0.0.1:0",
    "internal.listen": "127.0.0.1:0",
    "http.listen": "127.0.0.1:0",
    "fsync": "never",
    "log.segment.delete.delay.ms": 0,
}
"""Free ports for all listeners. The data is temporary, so nothing is synced."""


class Broker(Contents):
    """A Kafka-compatible broker that has its own port and cleans up after itself.

    >>> with Broker() as broker:
    ...     producer = Producer({"bootstrap.servers": broker.bootstrap_servers})

    You can also use ``async with``, or call ``start`` and ``stop``. The broker runs in a thread, so clients may block.
    All methods may be called from any thread. Except for ``wait_for`` and ``wait_for_records``, they return within
    milliseconds, so coroutines may call them too. Those two have awaitable forms, which end in ``_async``.
    """

    def __init__(self, *, port: int = 0, assert_faults_used: bool = False, **settings: object) -> None:
        """Clients connect to ``port``; 0 takes a free one.

        ``settings`` are those of ``walrusmq serve``, with underscores for dots: ``Broker(num_partitions=3)``. With
        ``assert_faults_used``, the end of the with block fails if a planned fault hasn't happened.
        """
        self._settings = {**DEFAULTS, "listen": f"127.0.0.1:{port}"}
        self._settings |= {name.replace("_", "."): value for name, value in settings.items()}
        self._asserts_faults_used = assert_faults_used
        self._thread: BrokerThread | None = None
        self._node: Node | None = None
        self._ending: Node | None = None
        """The node that is stopping. If that wait is interrupted, the next one takes over."""
        self._starting: asyncio.Task[None] | None = None
        self._folder: _Folder | None = None
        self._disk = TemporaryDisk()
        self._addresses: dict[str, str] = {}
        """The addresses that its listeners bound. A restart reuses them."""
        self._reserved: list[socket.socket] = []
        self._plan = FaultPlan()
        self.clock = Clock()
        """The broker's clock: ``broker.clock.advance(days=8)``."""

    def __enter__(self) -> Broker:
        self.start()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.stop()
        self._check_faults(error_type)

    async def __aenter__(self) -> Broker:
        thread, starting = self._start()
        try:
            await asyncio.to_thread(thread.result, starting)
        except BaseException:
            self.stop()
            raise
        return self

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        await asyncio.to_thread(self.stop)
        self._check_faults(error_type)

    def __repr__(self) -> str:
        return f"<Broker {self._addresses.get('listen', 'that is not running')}>"

    def start(self) -> None:
        """Start the broker, and return once clients can connect.

        Raises OSError if the port is taken, and SettingError for an unknown setting or an invalid value.
        """
        thread, starting = self._start()
        try:
            thread.result(starting)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Stop the broker, and remove its data. Does nothing if it isn't running, or runs in a parent process."""
        thread, folder = self._thread, self._folder
        if thread is None or folder is None or thread.is_forked:
            return
        self._thread = self._folder = None
        try:
            thread.resume()
            thread.run(self._end(Node.kill))
        finally:
            self._addresses = {}
            while self._reserved:
                self._reserved.pop().close()
            thread.stop()
            folder.remove()

    def restart(self) -> None:
        """Restart the broker with the same address and data. This also works after ``kill``."""
        thread, folder = self._thread, self._folder
        if thread is None or folder is None:
            raise RuntimeError(NOT_RUNNING)
        thread.resume()
        thread.run(self._end(Node.stop))
        thread.run(self._begin(folder.name))

    def kill(self) -> None:
        """Kill the broker, like SIGKILL: connections close, and requests in progress get no response.

        Its data stays as it is. ``restart`` brings it back.
        """

        async def die(node: Node) -> None:
            self._disk.is_cut_off = True
            await self._end(Node.kill)

        self._ask(die)

    def pause(self) -> AbstractContextManager[None]:
        """Freeze the broker until ``resume``, or the end of a with block. Connections stay open, and requests wait."""
        self._ask(_nothing)
        assert self._thread is not None, "a running broker has a thread"
        self._thread.pause()
        return _Pause(self)

    def resume(self) -> None:
        """Continue after ``pause``."""
        if self._thread is not None:
            self._thread.resume()

    def reset(self) -> None:
        """Delete all topics, groups and planned faults, for the next test. Clients stay connected."""

        async def forget(node: Node) -> None:
            self._plan.faults.clear()
            self._plan.end_delays()
            await delete_groups(node.services)
            await delete_topics(node.services)

        self._ask(forget)

    @property
    def bootstrap_servers(self) -> str:
        """The address to give to clients: ``127.0.0.1:41234``."""
        if not self._addresses:
            raise RuntimeError(NOT_RUNNING)
        return self._addresses["listen"]

    @property
    def port(self) -> int:
        """The port for clients."""
        return int(self.bootstrap_servers.rpartition(":")[2])

    @property
    def internal_address(self) -> str:
        """The address that other nodes use to join this one."""
        return self._addresses["internal.listen"]

    def create_topic(self, name: str, *, partitions: int | None = None, **configs: object) -> None:
        """Create a topic, which can be used at once.

        ``configs`` are Kafka's, with underscores for dots: ``cleanup_policy="compact"``. Raises a BrokerError that
        says what is wrong with the topic.
        """
        named = plain_configs(name, configs)
        self._ask(lambda node: create_topic(node.services, name, partitions, named))

    def records(self, topic: str) -> list[Record]:
        """A topic's readable records, sorted by partition and offset. Empty if the topic doesn't exist."""
        return self._ask(lambda node: records_of(node.services, topic))

    @property
    def groups(self) -> dict[str, Group]:
        """The consumer groups by name, with their members and offsets."""
        return self._ask(lambda node: groups_of(node.services))

    def _run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._ask(lambda _: work())

    def _spans(self) -> dict[TopicPartition, Span]:
        return self._ask(lambda node: spans_of(node.services))

    def fail(self, request: Request, *, error: str, times: int | None = 1) -> Fault:
        """Fail the next requests of this type with a Kafka error, without carrying them out.

        With ``times=None``, the fault lasts until it is cancelled, for example at the end of a with block.

        >>> broker.fail("Produce", error="NOT_LEADER_OR_FOLLOWER")
        """
        return self._plan_fault(self._plan.refusal(request, error, times))

    def delay(self, request: Request, seconds: float, *, times: int | None = 1) -> Fault:
        """Serve the next requests of this type, but delay their responses by ``seconds``."""
        return self._plan_fault(self._plan.delay(request, seconds, times))

    def drop_connection(
        self, request: Request = "Produce", *, after: Literal["request", "append"] = "request", times: int | None = 1
    ) -> Fault:
        """Close the connection instead of responding to the next requests of this type.

        With ``after="request"``, the request isn't carried out. With ``after="append"``, it is, and only the response
        is lost.
        """
        return self._plan_fault(self._plan.lost_connection(request, after, times))

    def expire_session(self, member: Member) -> None:
        """Remove a member from its group, as if its session had timed out.

        >>> broker.expire_session(broker.groups["billing"].members[0])
        """
        self._ask(lambda node: expire_session(node.services, member))

    def rebalance(self, group: str) -> None:
        """Make all members of a consumer group rejoin. Raises LookupError if there is no such group."""
        self._ask(lambda node: rebalance(node.services, group))

    def roll_over(self, topic: str) -> None:
        """Begin a new segment in each partition of a topic."""
        self._ask(lambda node: maintenance.roll_over(node.services, topic))

    def compact(self) -> None:
        """Compact all topics with ``cleanup.policy=compact``, up to their last records."""
        self._ask(lambda node: maintenance.compact(node.services, node.partitions.cleaner))

    def apply_retention(self) -> None:
        """Remove the records that exceed their topic's retention time or size."""
        self._ask(lambda node: maintenance.apply_retention(node.services, node.partitions.retention))

    def _ask(self, question: Callable[[Node], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine in the broker's thread, and return its result."""
        node, thread = self._node, self._thread
        if thread is None:
            raise RuntimeError(NOT_RUNNING)
        if thread.is_forked:
            raise Forked
        if thread.is_paused:
            raise RuntimeError("this broker is paused: call resume() first")
        if node is None:
            raise RuntimeError("this broker was killed: call restart() first")
        return thread.run(question(node))

    def _plan_fault(self, fault: Fault) -> Fault:
        async def plan(_: Node) -> None:
            self._plan.faults.append(fault)

        self._ask(plan)
        return fault

    def _check_faults(self, error_type: type[BaseException] | None) -> None:
        """Fail for unused faults, unless the test has already failed: that error is more useful."""
        unused = [fault for fault in self._plan.faults if fault.is_unused]
        self._plan.faults.clear()
        if self._asserts_faults_used and unused and error_type is None:
            raise AssertionError(f"planned faults didn't happen: {'; '.join(map(repr, unused))}")

    def _start(self) -> tuple[BrokerThread, Future[None]]:
        if self._thread is not None:
            raise RuntimeError("this broker is already running")
        folder, thread = _Folder(), BrokerThread("walrusmq-broker")
        thread.start()
        self._folder, self._thread = folder, thread
        return thread, thread.submit(self._begin(folder.name))

    async def _begin(self, folder: str) -> None:
        self._starting = asyncio.current_task()
        self._disk = TemporaryDisk()
        addresses = self._addresses or self._reserve_addresses()
        settings = Settings.load({**self._settings, **addresses, "data.dir": folder})
        node = Node(settings, files=self._disk, clock=self.clock, new_route=self._plan.new_route)
        node.store.shared.clients_now_ms = self.clock._clients_now_ms
        await node.start()
        assert node.internal_address is not None, "a running node has an internal listener"
        self._addresses = {
            "listen": "{}:{}".format(*node.listen_address),
            "internal.listen": "{}:{}".format(*node.internal_address),
        }
        self._node = node

    def _reserve_addresses(self) -> dict[str, str]:
        """Pick free ports and hold them until ``stop``, so that no other test gets them while this broker is down.

        A socket that is bound but doesn't listen holds a port. Only Linux lets the node listen there at the same time.
        """
        addresses: dict[str, str] = {}
        for name in ("listen", "internal.listen"):
            if sys.platform == "linux" and self._settings[name] == DEFAULTS[name]:
                holder = socket.socket()
                self._reserved.append(holder)
                holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                holder.bind(("127.0.0.1", 0))
                addresses[name] = "{}:{}".format(*holder.getsockname())
        return addresses

    async def _end(self, end: Callable[[Node], Coroutine[Any, Any, None]]) -> None:
        """Stop or kill the node, if there is one, and return once its files are closed."""
        self._plan.end_delays()
        if self._starting is not None and not self._starting.done():  # the start was interrupted: let it clean up
            if not self._starting.cancelling():
                self._starting.cancel()
            await asyncio.wait([self._starting])
        node = self._ending = self._node or self._ending
        self._node = None
        if node is not None:
            await end(node)
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                while node.is_stuck:
                    await node.stop()
        self._ending = None


class _Pause(AbstractContextManager[None]):
    """Resumes a broker at the end of a with block."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker

    def __enter__(self) -> None:
        return None

    def __exit__(self, *_: object) -> None:
        self._broker.resume()


class _Folder:
    """A temporary folder. Unlike a TemporaryDirectory, it survives the exit of a forked process."""

    def __init__(self) -> None:
        self.name = tempfile.mkdtemp(prefix="walrusmq-")
        self.remove = weakref.finalize(self, self._remove, self.name, os.getpid())

    @staticmethod
    def _remove(path: str, owner_pid: int) -> None:
        if os.getpid() == owner_pid and os.path.exists(path):
            shutil.rmtree(path)


async def _nothing(_: Node) -> None:
    """Do nothing. Running this checks that the broker is up."""
