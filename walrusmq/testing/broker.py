"""A broker for tests. It runs in a child process, and any thread can call it."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from walrusmq import client
from walrusmq.testing.arguments import checked_acls, checked_users
from walrusmq.testing.controls import Controls, warn_of_data_dir
from walrusmq.testing.errors import NOT_RUNNING
from walrusmq.testing.process.handles import Handle, RemoteClock

if TYPE_CHECKING:
    from walrusmq.testing.nodes.local_broker import LocalBroker

__tracebackhide__ = True


class Broker(Controls):
    """A Kafka-compatible broker that has its own port and cleans up after itself.

    >>> with Broker() as broker:
    ...     producer = Producer({"bootstrap.servers": broker.bootstrap_servers})

    You can also use ``async with``, or call ``start`` and ``stop``. The broker runs in a child process, so clients
    may block, and nothing that a test patches reaches it.

    All methods may be called from any thread. Those that don't wait for clients return within milliseconds, so
    coroutines may call them too. The waits have awaitable forms, which end in ``_async``.

    As a node of a `Cluster`, it shows the partitions that it leads and the groups that it coordinates.

    With unittest, use ``self.enterContext(Broker())``, or ``cls.enterClassContext(Broker())`` in Django's
    ``setUpTestData``. If you rerun a notebook cell, the previous broker on its ``port`` is stopped, unless something
    still refers to it. The data folder is temporary, so ``data_dir`` is ignored, with a warning.

    Args:
        port: The port for clients. 0 picks a free port.
        users: Passwords by user name. Clients must then authenticate, and `client_config` returns the arguments that
            they need.
        tls: Whether the port uses TLS. The certificates are created for you.
        acls: Access rules. Clients may then do only what these rules allow.
        assert_faults_used: By default, ``reset`` and the end of the ``with`` block raise if an injected fault has never
            happened. True demands each fault's whole number of ``times``, and False demands nothing.
        strict: Whether it is as slow and as strict as Kafka can be. By default, it is if pytest has
            ``--walrus-strict``.
        strict_except: The delays that a strict broker leaves out, such as ``["new-topics"]``. By default, those of
            pytest's option ``walrus_strict_except``.
        **settings: Any settings of ``walrusmq serve``, with underscores for dots, such as ``num_partitions=3``.
    """

    _noun = "broker"
    if TYPE_CHECKING:  # the test's process doesn't import the broker
        _handle: Handle[LocalBroker]
    _addresses: Mapping[str, str] = {}
    _node_id: int | None = None

    def __init__(
        self,
        *,
        port: int = 0,
        users: Mapping[str, str] | None = None,
        tls: bool = False,
        acls: Iterable[client.Acl | list[client.Acl]] | None = None,
        assert_faults_used: bool | None = None,
        strict: bool | None = None,
        strict_except: str | Iterable[str] | None = None,
        **settings: object,
    ) -> None:
        warn_of_data_dir(settings)
        security = {"users": checked_users(users), "tls": bool(tls), "acls": checked_acls(acls)}
        strictness = self._choose_strictness(strict, strict_except)
        arguments = {"port": port, "assert_faults_used": assert_faults_used, **security, **strictness}
        handle: Handle[LocalBroker] = Handle(("broker", {**arguments, **settings}))
        super().__init__(handle, RemoteClock(handle))

    @classmethod
    def _in_cluster(cls, handle: Handle[LocalBroker], clock: RemoteClock) -> Broker:
        """A node that its cluster has started."""
        broker = cls.__new__(cls)
        Controls.__init__(broker, handle, clock, is_running=True)
        return broker

    def __repr__(self) -> str:
        return f"<Broker {self._addresses.get('listen', 'that is not running')}>"

    @property
    def bootstrap_servers(self) -> str:
        """The address to give to clients: ``127.0.0.1:41234``."""
        return self._address("listen")

    @property
    def port(self) -> int:
        """The port for clients."""
        return int(self.bootstrap_servers.rpartition(":")[2])

    @property
    def internal_address(self) -> str:
        """The address that other nodes use to join this one."""
        return self._address("internal.listen")

    @property
    def node_id(self) -> int:
        """The node's id, as clients see it. In a cluster, ``lose_disk`` gives the node a new id."""
        if self._handle.is_foreign and self._node_id is not None:
            return self._node_id
        return self._handle.attributes.node_id

    def _address(self, name: str) -> str:
        if name not in (addresses := self._known_addresses()):
            raise RuntimeError(NOT_RUNNING)
        return addresses[name]

    def _known_addresses(self) -> Mapping[str, str]:
        if self._is_running and len(self._addresses) < 2:  # the node was still starting when we last asked
            self._refresh()
        return self._addresses

    def _refresh(self) -> None:
        self._node_id, self._addresses = self._handle.attributes.id_and_addresses

    def _forget(self) -> None:
        super()._forget()
        self._addresses = {}


def stand_in(**arguments: Any) -> Broker:
    """A broker in place of a server outside the test's process. So the test's log handlers don't get its log."""
    broker = Broker(**arguments)
    broker._handle.is_quiet = True
    broker._share_among_tests()
    return broker
