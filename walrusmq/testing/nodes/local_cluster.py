"""A cluster with a thread of this process for each node. The child process runs one for each `Cluster`."""

import logging
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence, Set
from contextlib import AbstractContextManager, ExitStack
from itertools import islice
from typing import Any

from walrusmq.broker.node import Node
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.runtime.timing import clocks
from walrusmq.testing.errors import Forked
from walrusmq.testing.faults.planned_fault import Undo
from walrusmq.testing.nodes.broker_thread import BrokerThread
from walrusmq.testing.nodes.clock import Clock
from walrusmq.testing.nodes.host import ANY_PORT, Host
from walrusmq.testing.nodes.local_broker import LocalBroker
from walrusmq.testing.nodes.local_controls import (
    FAILOVER_TIMEOUT_S,
    LocalControls,
    Wanted,
    named,
    of_group,
    of_topic,
)
from walrusmq.testing.nodes.logs import without_logs
from walrusmq.testing.nodes.network import Link, Network, in_parallel
from walrusmq.testing.nodes.security import Security
from walrusmq.testing.polling import POLL_S, Polling
from walrusmq.testing.results import Group
from walrusmq.testing.state.contents import Span, View
from walrusmq.testing.state.replicas import shortages
from walrusmq.testing.strict.delays import Choice, chosen_delays
from walrusmq.testing.strict.strictness import Strictness
from walrusmq.testing.wire import OverTheWire

__tracebackhide__ = True


SHOWN_SHORTAGES = 3
NOT_RUNNING = "this cluster isn't running: use it in a with block, or call start() first"
QUICK = {
    "lease_ms": 2000,
    "lease_margin_ms": 100,
    "replica_lag_time_max_ms": 1500,
    "replica_rejoin_ms": 200,
    "repair_delay_ms": 2000,
    "offsets_topic_num_partitions": 3,
    "transaction_state_log_num_partitions": 3,
}
"""Settings that let a cluster recover within seconds. Shorter timeouts would expire by accident on a busy machine."""


class LocalCluster(LocalControls):
    """Implements `Cluster`, where the methods are documented. Any thread may call it."""

    def __init__(
        self, clock: Clock | None = None, /, *, nodes: int = 3, ports: Sequence[int] = (), **settings: Any
    ) -> None:
        self._ports = tuple(ports) or (0,) * nodes
        defaults = settings.get("defaults") or {}
        quick = {name: value for name, value in QUICK.items() if name.replace("_", ".") not in defaults}
        self._settings: dict[str, Any] = {**quick, **settings}
        self._stack = ExitStack()
        self._thread: BrokerThread | None = None
        self._hosts = ()
        self._network = Network(())
        self.brokers: tuple[LocalBroker, ...] = ()
        self._last_brokers: tuple[LocalBroker, ...] = ()
        self.clock = clock or Clock()

    def __repr__(self) -> str:
        return f"<Cluster {self.bootstrap_servers if self.brokers else 'that is not running'}>"

    @property
    def bootstrap_servers(self) -> str:
        return _addresses(self._hosts)

    def start(self) -> None:
        if self.brokers:
            raise RuntimeError("this cluster is already running")

        brokers = self._new_brokers()
        self._last_brokers = brokers
        network = Network([broker._host for broker in brokers])

        with ExitStack() as stack:
            stack.callback(_close_all, network.hosts)
            for broker in brokers:
                broker._join_network(network)
                broker._host.open()

            # While the nodes join one by one, they would warn that a cluster of two is too small.
            with _without_warnings(network.hosts if len(brokers) > 2 else ()):
                network.start(network.hosts)

            self._thread = BrokerThread("walrusmq-client")
            self._thread.start()
            stack.callback(self._thread.stop)

            self.brokers = brokers
            self._hosts = network.hosts
            self._network = network
            stack.callback(self._forget)

            if not network.external_nodes():
                self.wait_for_copies()
            self._stack = stack.pop_all()

    def _new_brokers(self) -> tuple[LocalBroker, ...]:
        security = Security(self._settings.get("users"), bool(self._settings.get("tls")), self._settings.get("acls"))
        choice = Choice.checked(self._settings.get("strict"), self._settings.get("strict_except"))
        strictness = Strictness(chosen_delays(choice))
        brokers = tuple(
            LocalBroker(self.clock, security, strictness, port=port, **self._settings) for port in self._ports
        )

        if "schema_registry_listen" in self._settings:  # only one node can have a fixed port
            for broker in brokers[1:]:
                broker._host.settings["schema.registry.listen"] = ANY_PORT
        return brokers

    def stop(self) -> None:
        self._stack.close()

    def check_faults(self, *, has_failed: bool) -> None:
        for broker in self._last_brokers:
            broker.check_faults(has_failed=has_failed)

    @property
    def chosen_ports(self) -> set[int]:
        return set(self._ports) - {0}

    def create_topic(
        self, name: str, *, partitions: int | None = None, replication_factor: int | None = None, **configs: object
    ) -> None:
        create = wire.create_topic if (wire := self._wire()) else super().create_topic
        create(name, partitions=partitions, replication_factor=replication_factor, **configs)

    def _records(self, topic: str, view: View) -> list[Record]:
        return wire._records(topic, view) if (wire := self._wire()) else super()._records(topic, view)

    def _count_offsets(self, topic: str) -> int:
        return wire._count_offsets(topic) if (wire := self._wire()) else super()._count_offsets(topic)

    @property
    def transactions(self) -> dict[str, str]:
        return wire.transactions if (wire := self._wire()) else super().transactions

    @property
    def groups(self) -> dict[str, Group]:
        return wire.groups if (wire := self._wire()) else super().groups

    def _groups_with(self, name: str) -> dict[str, Group]:
        return wire._groups_with(name) if (wire := self._wire()) else super()._groups_with(name)

    def _spans(self) -> dict[TopicPartition, Span]:
        return wire._spans() if (wire := self._wire()) else super()._spans()

    def _unread(self, group: Group) -> int:
        return wire._unread(group) if (wire := self._wire()) else super()._unread(group)

    def _wire(self) -> OverTheWire | None:
        """A client to inspect the cluster with, if a node has joined from outside and can't be read directly."""
        return OverTheWire(self._own_addresses(), self._thread) if self._network.external_nodes() else None

    def leader(self, topic: str, partition: int = 0) -> LocalBroker:
        found = self._wait_for_leaders(lambda image, index: (image.name, index) == (topic, partition))
        if not found:
            raise LookupError(f"there is no partition {partition!r} of {topic!r}; {self.summary()}")
        return self._broker_with_id(*found.values())

    def coordinator(self, group: str) -> LocalBroker:

        async def make_topic(node: Node) -> None:  # the coordinator starts on first use, which needs the node's loop
            await node.coordinator.shards.log.make()

        self._ask(make_topic)
        return self._broker_with_id(*self._wait_for_leaders(of_group(group)).values())

    def controller(self) -> LocalBroker:
        return self.brokers[self._hosts.index(self._controller())]

    def cut_link(self, one: LocalBroker, other: LocalBroker) -> AbstractContextManager[None]:
        link = frozenset((self._host_of(one), self._host_of(other)))
        if len(link) == 1:
            raise ValueError(f"a link connects two nodes, but both are {one!r}")
        return self._cut({link})

    def isolate(self, broker: LocalBroker) -> AbstractContextManager[None]:
        return self._cut(self._links_of(broker))

    def heal(self, *brokers: LocalBroker) -> None:
        if len(brokers) > 2:
            raise TypeError(f"heal() takes at most two nodes, not {len(brokers)}")
        self._check_is_running()
        self._heal(set(self._network.cut_links).intersection(*map(self._links_of, brokers)))

    def wait_for_copies(self, *, timeout: float = 30) -> None:
        self._settle_replication()
        polling = Polling(timeout)
        while True:
            with polling.looking():
                missing = self._shortages()
            if not missing:
                return
            if polling.is_over:
                raise self._timed_out(f"not fully copied after {timeout:g} s: {', '.join(missing)}")
            time.sleep(polling.pause_s)

    def summary(self) -> str:
        return "; ".join([super().summary(), *self._faults()])

    def _faults(self) -> list[str]:
        """Describe each node that is down or paused, and each link that is cut."""
        names = {host: f"brokers[{at}]" for at, host in enumerate(self._hosts)}
        links = sorted(" and ".join(sorted(names[host] for host in link)) for link in self._network.cut_links)
        nodes = [f"{names[host]} is {'paused' if host.is_on else 'down'}" for host in names if not host.is_awake]
        return [*nodes, *(f"the link between {link} is cut" for link in links)]

    def _shortages(self) -> list[str]:
        serving = [node for host in self._serving() if (node := host.node) is not None]
        known = {host.node_id for host in self._hosts}

        async def find(controller: Node) -> list[str]:
            incarnations = {node.node_id: node.me.incarnation for node in serving}
            return list(islice(shortages(controller.services, incarnations, known), SHOWN_SHORTAGES))

        return self._ask(find)

    def _cut(self, links: Set[Link]) -> Undo:
        self._settle_markers()
        new = links - self._network.cut_links
        self._network.set_cut_links(self._network.cut_links | new)
        return Undo(lambda: self._heal(new))

    def _heal(self, links: Set[Link]) -> None:
        self._network.set_cut_links(self._network.cut_links - links)

    def _links_of(self, broker: LocalBroker) -> set[Link]:
        return self._network.links_of([self._host_of(broker)])

    def _host_of(self, broker: LocalBroker) -> Host:
        self._check_is_running()
        if broker not in self.brokers:
            raise ValueError(f"{broker!r} isn't a node of this cluster: use brokers[0], or leader(topic), for example")
        return broker._host

    def _broker_with_id(self, node_id: int) -> LocalBroker:
        return next(broker for broker in self.brokers if broker._host.node_id == node_id)

    def _check_is_running(self) -> BrokerThread:
        if self._thread is None:
            raise RuntimeError(NOT_RUNNING)
        if self._thread.is_forked:
            raise Forked
        return self._thread

    def _forget(self) -> None:
        self.brokers = ()
        self._hosts = ()
        self._network = Network(())
        self._thread = None

    def _open_hosts(self) -> Sequence[Host]:
        self._check_is_running()
        return [host for host in self._hosts if host.thread is not None]

    def _hosts_that_are_on(self) -> Sequence[Host]:
        hosts = [host for host in self._open_hosts() if host.is_on]
        if not hosts:
            raise RuntimeError("all nodes of this cluster are down: call restart() first")
        return hosts

    def _serving(self) -> list[Host]:
        self._check_is_running()
        serving = self._network.serving()
        if not serving:
            why = ", ".join(self._faults()) or "too many disks were lost before the cluster had recovered"
            raise RuntimeError(f"this cluster has no majority: {why}")
        return serving

    def _controller(self) -> Host:
        if external := self._network.external_nodes():
            raise RuntimeError(
                f"this call needs all nodes in brokers, but node {min(external)} has joined from outside"
            )
        ends_s = clocks.steady_s() + FAILOVER_TIMEOUT_S
        while clocks.steady_s() < ends_s:
            for host in self._serving():
                if (node := host.node) is not None and node.log.may_serve:
                    return host
            time.sleep(POLL_S)
        raise TimeoutError(f"this cluster has elected no controller within {FAILOVER_TIMEOUT_S:g} s")

    def _ask[T](self, question: Callable[[Node], Coroutine[Any, Any, T]]) -> T:
        return self._controller().ask(question)

    def _run[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._check_is_running().run(work())

    def _servers_for(self, topic: str) -> str:
        if not self._network.external_nodes():
            self._wait_for_leaders(of_topic(topic))
        return self._own_addresses()

    def _own_addresses(self) -> str:
        return ",".join(host.own_address for host in self._serving())

    def _leaders(self, wanted: Wanted) -> Mapping[TopicPartition, Host | None]:
        serving = {host.node_id: host for host in self._serving()}

        async def find(node: Node) -> dict[TopicPartition, Host | None]:
            leaders = {}
            for topic, index, partition in node.image.partitions():
                if wanted(topic, index):
                    topic_partition = TopicPartition(topic.name, index)
                    if serving.keys().isdisjoint(partition.open.members):
                        raise RuntimeError(
                            "; ".join([f"no node that works has {named(topic_partition)}", *self._faults()])
                        )
                    leaders[topic_partition] = serving.get(partition.open.leader)
            return leaders

        return self._ask(find)


def _addresses(hosts: Sequence[Host]) -> str:
    return ",".join(host.addresses["listen"] for host in hosts if host.addresses)


def _close_all(hosts: Sequence[Host]) -> None:
    with _without_warnings(hosts):
        in_parallel(Host.close, hosts)


def _without_warnings(hosts: Sequence[Host]) -> AbstractContextManager[None]:
    """Suppress these nodes' warnings, because missing peers are expected while a cluster starts or stops."""
    threads = {host.thread.ident for host in hosts if host.thread is not None}
    return without_logs(lambda record: record.levelno == logging.WARNING and record.thread in threads)
