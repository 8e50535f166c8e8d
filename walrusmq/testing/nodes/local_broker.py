"""A broker in a thread of this process. The child process runs one for each `Broker`."""

from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from typing import Any

from walrusmq.broker.node import Node
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.acls import Acl
from walrusmq.testing.errors import NOT_RUNNING
from walrusmq.testing.nodes.clock import Clock
from walrusmq.testing.nodes.host import Host
from walrusmq.testing.nodes.local_controls import LocalControls, Wanted
from walrusmq.testing.nodes.network import Network
from walrusmq.testing.nodes.security import Security
from walrusmq.testing.strict.delays import Choice, chosen_delays
from walrusmq.testing.strict.strictness import Strictness

__tracebackhide__ = True


class LocalBroker(LocalControls):
    """Implements `Broker`, where the methods are documented. Any thread may call it.

    A `LocalCluster` passes the same ``clock``, ``security`` and ``strictness`` to all its nodes. ``defaults`` has the
    settings of the whole project, by their dotted names.
    """

    def __init__(
        self,
        clock: Clock | None = None,
        security: Security | None = None,
        strictness: Strictness | None = None,
        /,
        *,
        port: int = 0,
        users: Mapping[str, str] | None = None,
        tls: bool = False,
        acls: Iterable[Acl | list[Acl]] | None = None,
        assert_faults_used: bool | None = None,
        strict: bool = False,
        strict_except: Iterable[str] = (),
        defaults: Mapping[str, object] | None = None,
        **settings: object,
    ) -> None:
        dotted = {name.replace("_", "."): value for name, value in settings.items()}
        self._host = Host(
            {"listen": f"127.0.0.1:{port}", **dotted},
            clock or Clock(),
            security or Security(users, tls, acls),
            strictness or Strictness(chosen_delays(Choice.checked(strict, strict_except))),
            defaults or {},
        )
        self._port = port
        self._hosts = (self._host,)
        self._network = Network(self._hosts)
        self._asserts_faults_used = assert_faults_used

    def __repr__(self) -> str:
        return f"<Broker {self._host.addresses.get('listen', 'that is not running')}>"

    def _join_network(self, network: Network) -> None:
        """Use a cluster's network. The network is built from the brokers' hosts, so the brokers must exist first."""
        self._network = network

    def start(self) -> None:
        self._host.open()
        try:
            self._network.start(self._hosts)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        self._host.close()

    def check_faults(self, *, has_failed: bool) -> None:
        faults = self._host.plan.faults
        unused = [fault for fault in faults if (fault.is_unused if self._asserts_faults_used else not fault.used)]
        faults.clear()

        if unused and self._asserts_faults_used is not False and not has_failed:
            raise AssertionError(
                f"planned faults didn't happen: {'; '.join(map(repr, unused))}. "
                "Check the names that they are aimed at, or pass assert_faults_used=False"
            )

    @property
    def chosen_ports(self) -> set[int]:
        return {self._port} - {0}

    @property
    def id_and_addresses(self) -> tuple[int | None, dict[str, str]]:
        """The node's id and the addresses of its listeners, as far as they are known without waiting."""
        return self._host.node_id, self._host.addresses

    @property
    def clock(self) -> Clock:
        return self._host.clock

    @property
    def bootstrap_servers(self) -> str:
        return self._address("listen")

    @property
    def port(self) -> int:
        return int(self.bootstrap_servers.rpartition(":")[2])

    @property
    def internal_address(self) -> str:
        return self._address("internal.listen")

    @property
    def node_id(self) -> int:
        node_id = self._host.node_id
        return self._ask(_own_id) if node_id is None else node_id

    def _address(self, name: str) -> str:
        if name not in self._host.addresses:
            raise RuntimeError(NOT_RUNNING)
        return self._host.addresses[name]

    def _servers_for(self, topic: str) -> str:
        self._address("listen")
        return self._host.own_address

    def _open_hosts(self) -> Sequence[Host]:
        self._host.own_thread()
        return self._hosts

    def _hosts_that_are_on(self) -> Sequence[Host]:
        self._host.check_is_awake()
        return self._hosts

    def _ask[T](self, question: Callable[[Node], Coroutine[Any, Any, T]]) -> T:
        if self._host.is_starting:
            self._network.serving()
        return self._host.ask(question)

    def _run[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._ask(lambda _: work())

    def _leaders(self, wanted: Wanted) -> Mapping[TopicPartition, Host | None]:
        async def led(node: Node) -> dict[TopicPartition, Host]:
            return {
                TopicPartition(topic.name, index): self._host
                for topic, index, partition in node.image.partitions()
                if wanted(topic, index) and node.led.leads(partition)
            }

        return self._ask(led)


async def _own_id(node: Node) -> int:
    return node.node_id
