"""A cluster of brokers. A test can stop, pause or cut off each of them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import Any

from walrusmq.testing.broker import Broker
from walrusmq.testing.broker_thread import BrokerThread
from walrusmq.testing.wire import OverTheWire

__tracebackhide__ = True

MAX_NODES = 9
"""More nodes would only take longer to start."""
LOGGERS = ("walrusmq.cluster", "walrusmq.metadata", "walrusmq.transport")
"""These warn of missing nodes, which is no news while a cluster starts or stops."""


class Cluster(OverTheWire):
    """A cluster that cleans up after itself. Each broker has its own port and thread.

    >>> with Cluster(nodes=3) as cluster:
    ...     producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    ...     cluster.brokers[0].restart()
    """

    def __init__(self, nodes: int = 3, *, ports: Sequence[int] = (), **settings: Any) -> None:
        """Clients connect to ``ports``, one for each node; by default, free ports are chosen.

        ``settings`` apply to all nodes, as for ``Broker``.
        """
        if not 1 <= nodes <= MAX_NODES:
            raise ValueError(f"a cluster has 1 to {MAX_NODES} nodes here, not {nodes}")
        if ports and len(ports) != nodes:
            raise ValueError(f"{nodes} nodes need {nodes} ports, not {len(ports)}")
        self._ports = tuple(ports) or (0,) * nodes
        self._settings = settings
        self._stack = ExitStack()
        self.brokers: tuple[Broker, ...] = ()
        """The nodes, starting with the founder. Each is a full ``Broker``."""

    def __enter__(self) -> Cluster:
        self.start()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        brokers = self.brokers
        self.stop()
        for broker in brokers:
            broker.__exit__(error_type)  # checks that its planned faults happened

    async def __aenter__(self) -> Cluster:
        starting = asyncio.create_task(asyncio.to_thread(self.start))
        try:
            await asyncio.shield(starting)
        except asyncio.CancelledError:
            await starting  # a thread can't be cancelled
            self.stop()
            raise
        return self

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        await asyncio.to_thread(self.__exit__, error_type)

    @property
    def bootstrap_servers(self) -> str:
        """The addresses of all nodes, to give to clients."""
        return ",".join(broker.bootstrap_servers for broker in self.brokers)

    def start(self) -> None:
        """Start all nodes, and wait for the voters to be chosen. With three or more, any one may then fail."""
        if self.brokers:
            raise RuntimeError("this cluster is already running")
        with ExitStack() as stack:
            first = Broker(port=self._ports[0], **self._settings)
            first.start()
            stack.callback(first.stop)
            join = first.internal_address
            others = [Broker(port=port, join=join, **self._settings) for port in self._ports[1:]]
            stack.callback(self._stop_all, (first, *others))
            with _without_warnings([first] if len(others) > 1 else []):  # that two nodes are too few
                self._at_once(Broker.start, others)
            self._thread = BrokerThread("walrusmq-client")
            self._thread.start()
            stack.callback(self._thread.stop)
            self.brokers = (first, *others)
            self._stack = stack.pop_all()

    def stop(self) -> None:
        """Stop all nodes, and remove their data."""
        self.brokers, self._thread = (), None
        self._stack.close()

    def _stop_all(self, brokers: Sequence[Broker]) -> None:
        with _without_warnings(brokers):
            self._at_once(Broker.stop, brokers)

    @staticmethod
    def _at_once(do: Callable[[Broker], None], brokers: Sequence[Broker]) -> None:
        """Call a function on several nodes in parallel. Waits for all of them, then raises the first error."""
        with ThreadPoolExecutor(MAX_NODES) as threads:
            list(threads.map(do, brokers))


@contextmanager
def _without_warnings(brokers: Sequence[Broker]) -> Iterator[None]:
    """Drop these brokers' warnings about other nodes. Errors are still logged."""
    threads = {broker._thread.ident for broker in brokers if broker._thread is not None}

    def is_wanted(record: logging.LogRecord) -> bool:
        return record.levelno != logging.WARNING or record.thread not in threads

    with ExitStack() as stack:
        for logger in map(logging.getLogger, LOGGERS):
            logger.addFilter(is_wanted)
            stack.callback(logger.removeFilter, is_wanted)
        yield
