"""A cluster of brokers. A test can kill, pause, wipe or cut off each of them."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import TYPE_CHECKING, Any

from walrusmq.testing.arguments import Unusable, checked_acls
from walrusmq.testing.broker import Broker
from walrusmq.testing.controls import Controls, warn_of_data_dir
from walrusmq.testing.process.handles import Handle, RemoteClock, handle_of, undo_of
from walrusmq.testing.process.unpatched import InThread

if TYPE_CHECKING:
    from walrusmq.testing.nodes.local_broker import LocalBroker
    from walrusmq.testing.nodes.local_cluster import LocalCluster
    from walrusmq.testing.strict.delays import Delay

__tracebackhide__ = True

MAX_NODES = 9
"""More nodes would only take longer to start."""


class Cluster(Controls):
    """A cluster that cleans up after itself. Each broker has its own port.

    >>> with Cluster(nodes=3) as cluster:
    ...     producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    ...     cluster.leader("orders").kill()

    It has the methods of a `Broker`, for all nodes together. After a fault, those methods wait for the failover.

    A failover takes a moment after ``kill``, and two or three seconds after ``pause`` or `isolate`. Without a majority
    of the nodes, the methods raise a RuntimeError. The nodes in ``brokers`` have the same methods.

    Args:
        nodes: The number of nodes, from 1 to 9.
        ports: Each node's port for clients. By default, free ports are picked.
        **settings: The other arguments of `Broker`, including ``users``, ``tls``, ``acls`` and ``strict``. They apply
            to all nodes.
    """

    _noun = "cluster"
    if TYPE_CHECKING:  # the test's process doesn't import the broker
        _handle: Handle[LocalCluster]

    def __init__(self, nodes: int = 3, *, ports: Sequence[int] = (), **settings: Any) -> None:
        if not 1 <= nodes <= MAX_NODES:
            raise ValueError(f"a cluster has 1 to {MAX_NODES} nodes here, not {nodes}")
        if ports and len(ports) != nodes:
            raise ValueError(f"{nodes} nodes need {nodes} ports, not {len(ports)}")
        warn_of_data_dir(settings)
        settings["acls"] = checked_acls(settings.get("acls"))
        settings |= self._choose_strictness(settings.get("strict"), settings.get("strict_except"))
        handle: Handle[LocalCluster] = Handle(("cluster", {"nodes": nodes, "ports": tuple(ports), **settings}))
        super().__init__(handle, RemoteClock(handle))
        self.brokers: tuple[Broker, ...] = ()
        """The nodes, each a full ``Broker``. The first is the node that created the cluster."""

    def __repr__(self) -> str:
        return f"<Cluster {self.bootstrap_servers if self.brokers else 'that is not running'}>"

    @property
    def bootstrap_servers(self) -> str:
        """The addresses of all nodes, to give to clients."""
        return ",".join(filter(None, (broker._known_addresses().get("listen") for broker in self.brokers)))

    def leader(self, topic: str, partition: int = 0) -> Broker:
        """The node that leads a partition now. Raises LookupError if there is no such partition."""
        return self._broker_of(self._handle.methods.leader(topic, partition))

    def coordinator(self, group: str) -> Broker:
        """The node that coordinates a consumer group now, or will when its first member joins."""
        return self._broker_of(self._handle.methods.coordinator(group))

    def controller(self) -> Broker:
        """The node that leads the metadata log now."""
        return self._broker_of(self._handle.methods.controller())

    def cut_link(self, one: Broker, other: Broker) -> AbstractContextManager[None]:
        """Keep two nodes from reaching each other until ``heal``, or the end of a with block. Clients reach both."""
        return undo_of(self._handle.methods.cut_link(*self._refer_to(one, other)))

    def isolate(self, broker: Broker) -> AbstractContextManager[None]:
        """Cut all links of a node until ``heal``, or the end of a ``with`` block. Clients still reach it."""
        return undo_of(self._handle.methods.isolate(*self._refer_to(broker)))

    def heal(self, *brokers: Broker) -> None:
        """Heal the link between two nodes, all links of one node, or without an argument all links."""
        self._handle.methods.heal(*self._refer_to(*brokers))

    def wait_for_copies(self, *, timeout: float = 30) -> None:
        """Wait until all records and committed offsets are fully replicated on working nodes.

        Raises AssertionError after ``timeout`` seconds, with what is missing.
        """
        self._handle.methods.wait_for_copies(timeout=timeout)

    async def wait_for_copies_async(self, *, timeout: float = 30) -> None:
        """Like ``wait_for_copies``, but the event loop keeps running."""
        await InThread(partial(self.wait_for_copies, timeout=timeout))

    def _refer_to(self, *brokers: Broker) -> list[Any]:
        """Nodes as arguments of a call. The child process raises for any that isn't a node of this cluster."""
        return [
            broker._handle.reference if broker in self.brokers else Unusable("Broker", repr(broker))
            for broker in brokers
        ]

    def _broker_of(self, node: LocalBroker) -> Broker:
        return next(broker for broker in self.brokers if broker._handle is handle_of(node))

    def _refresh(self) -> None:
        if not self.brokers:
            nodes = self._handle.attributes.brokers
            self.brokers = tuple(Broker._in_cluster(handle_of(node), self.clock) for node in nodes)
        for broker in self.brokers:
            broker._refresh()

    def _set_delays(self, delays: frozenset[Delay]) -> None:
        super()._set_delays(delays)
        for broker in self.brokers:
            broker._set_delays(delays)

    def _forget(self) -> None:
        super()._forget()
        for broker in self.brokers:
            broker._forget()
        self.brokers = ()
