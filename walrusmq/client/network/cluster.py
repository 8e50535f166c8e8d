"""The connections of one client: to any node, to a leader, to a coordinator. Keeps the metadata fresh."""

import asyncio
import math
import os
import ssl
from collections.abc import Awaitable, Callable, Container, Coroutine, Iterable
from functools import wraps
from typing import Any, cast

from walrusmq.client.addresses import FailedPaths, parse_addresses
from walrusmq.client.errors import (
    FORKED,
    BrokerError,
    ClientError,
    Closed,
    ConnectError,
    Timeout,
    check_positive,
    none_reached,
    the_one,
)
from walrusmq.client.login import Login, TokenProvider
from walrusmq.client.metadata import CREATION_TIMEOUT_S, NOBODY, Metadata, Node, Topic, can_name_a_topic
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.connection import MAX_THROTTLE_S, Connection
from walrusmq.client.servers import Servers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from walrusmq.protocol.schema import Request
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.network.address import HostPort, address_text, is_ip_address, is_loopback
from walrusmq.runtime.network.dialing import first_to_connect
from walrusmq.runtime.work.tasks import start_task

CONNECT_TIMEOUT_S = 4.0
"""The timeout per address. A missing broker must be reported within five seconds."""
SWITCH_WAIT_S = 1.0
"""How long requests wait for a connection to another node, before they go to one that has just failed."""
SHARING = "share"
"""The purpose of a share session's connection. Closing it releases the session's records."""
GRACE_S = 1.0
"""A call is cancelled this long after its timeout. The delay lets a more specific error arrive first."""
EXPECTS_LOGIN = "the broker seems to expect a login (SASL): pass sasl_plain_username and sasl_plain_password"
MAX_TRIED_NODES = 3
"""How many nodes are tried at startup. If none is reachable, the advertised addresses are wrong."""
MAX_COORDINATORS = 10_000
"""How many groups' and transactional ids' coordinators are remembered. An `Admin` may meet ever new ones."""
GROUP = 0
TRANSACTION = 1
"""The kinds of coordinators in FindCoordinator."""
COORDINATED = {GROUP: "group", TRANSACTION: "transactional id"}
UNKNOWN_NODE = -1
"""A placeholder for the node behind a bootstrap address until it is known."""
NOT_THE_COORDINATOR = frozenset(
    {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS}
)
MISSING_TOPIC = frozenset({ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.LEADER_NOT_AVAILABLE})


def bounded[Method: Callable[..., Coroutine[Any, Any, Any]]](method: Method) -> Method:
    """Limit a client's method to ``request_timeout_ms`` as a whole, however many requests and retries it needs.

    If a broker throttles the client, the time counts from the end of the throttling.
    """

    @wraps(method)
    async def call(client: Any, *args: Any, **kwargs: Any) -> Any:
        cluster: Cluster = client._cluster
        cluster.check_caller()
        loop = asyncio.get_running_loop()
        limit_s = cluster.request_timeout_s + GRACE_S
        clock = client_clock()
        began = clock.monotonic()
        limit = asyncio.timeout(None)
        timer: asyncio.TimerHandle

        def expire() -> None:
            nonlocal timer
            since = min(max(cluster.throttled_until, began), began + MAX_THROTTLE_S)
            if (left_s := since + limit_s - clock.monotonic()) > 0:
                timer = loop.call_later(left_s, expire)
            else:
                limit.reschedule(loop.time())

        timer = loop.call_later(limit_s, expire)
        try:
            async with limit:
                return await method(client, *args, **kwargs)
        except TimeoutError:
            if not limit.expired():
                raise
        finally:
            timer.cancel()
        name = method.__name__.strip("_")
        timeout_s = cluster.request_timeout_s
        raise Timeout(f"{name} took longer than {timeout_s:g} s: check the brokers, or raise request_timeout_ms")

    return cast("Method", call)


class Cluster:
    """The connection handling behind Producer, Consumer and Admin. Each has its own instance."""

    def __init__(
        self,
        bootstrap_servers: str | Iterable[str],
        *,
        client_id: str,
        request_timeout_ms: int,
        ssl_context: ssl.SSLContext | None,
        sasl_mechanism: str | None = None,
        sasl_plain_username: str | None = None,
        sasl_plain_password: str | None = None,
        sasl_oauth_token_provider: TokenProvider | None = None,
    ) -> None:
        check_positive(request_timeout_ms=request_timeout_ms)
        self.metadata = Metadata()
        self.request_timeout_s = request_timeout_ms / 1000
        self._custom_connect: Callable[[str, int], Awaitable[Connection]] | None = None
        self.client_id = client_id

        self.login = Login.of(
            sasl_mechanism,
            sasl_plain_username,
            sasl_plain_password,
            sasl_oauth_token_provider,
            has_tls=ssl_context is not None,
        )
        if isinstance(bootstrap_servers, Servers):
            ssl_context = bootstrap_servers.ssl_context
            self.login = bootstrap_servers.login
        self._ssl_context = ssl_context

        addresses = parse_addresses(bootstrap_servers)
        for address in addresses:
            if address.needs_tls and ssl_context is None:
                raise ValueError(f"{address} needs TLS: pass ssl_context=ssl.create_default_context()")
            if address.needs_login and self.login is None:
                raise ValueError(f"{address} needs a login: pass sasl_plain_username and sasl_plain_password")
        self.bootstrap = [(address.host, address.port) for address in addresses]

        self._connections: dict[tuple[int, str], Connection] = {}
        self._opening: dict[tuple[int, str], asyncio.Task[Connection]] = {}
        self._search: asyncio.Task[Connection] | None = None
        self._search_began = 0.0
        self._failed = FailedPaths()
        self._last_asked = ""
        """The address that `any_connection` chose last."""

        self._coordinators: BoundedDict[tuple[int, str], int] = BoundedDict(MAX_COORDINATORS)
        self._next_refresh: dict[bool, tuple[set[str], asyncio.Task[dict[str, int]]]] = {}
        """The pending metadata refreshes and their topics. The key says whether the refresh may auto-create topics."""

        self._tasks: set[asyncio.Task[Any]] = set()
        self._is_closed = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._pid = 0

    async def start(self) -> None:
        """Connect to any of the addresses, and discover the nodes. On failure, close and raise ConnectError."""
        self.check_caller()
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()
        client_clock().add(self)

        try:
            await self._learn_nodes()
            if (UNKNOWN_NODE, "") in self._connections:
                await self._reach_a_node()
        except BaseException:
            await self.close()
            raise

    @property
    def is_forked(self) -> bool:
        """Whether this process is a fork of the one that started the client. The parent owns the connections."""
        return self._loop is not None and self._pid != os.getpid()

    def check_caller(self) -> None:
        """Raise Closed if the caller would wait for an event loop that isn't its own."""
        if self.is_forked:
            raise Closed(FORKED)
        if self._loop is not None and not self._is_closed and asyncio._get_running_loop() is not self._loop:
            advice = "create one in each loop, or use walrusmq.blocking"
            raise Closed(f"the client belongs to the event loop that started it: {advice}")

    async def _learn_nodes(self) -> None:
        """Fetch the list of nodes. An empty list isn't an error, because a tool may be connecting to diagnose it.

        A broker that expects a login answers this request by closing the connection. A broker that has just died looks
        the same, so each address gets a second try before the login is blamed.
        """
        closed_by: set[str] = set()
        while True:
            try:
                self._apply_metadata(await self.ask(MetadataRequest(topics=[])))
                return
            except ConnectError as error:
                is_repeated = error.address in closed_by
                if error.reason != ConnectError.LOST or (is_repeated and self.login is not None):
                    raise
                if is_repeated:
                    raise ConnectError(ConnectError.LOGIN, error.address, EXPECTS_LOGIN) from None
                closed_by.add(error.address)

    async def _reach_a_node(self) -> None:
        """Check the advertised addresses now, so that wrong ones don't fail the first record."""
        nodes = list(self.metadata.nodes)[:MAX_TRIED_NODES]
        results = await asyncio.gather(*map(self.connection, nodes), return_exceptions=True)
        problems = [result for result in results if isinstance(result, BaseException)]
        if problems and len(problems) == len(results):
            raise problems[0]

    async def close(self) -> None:
        """Close all connections."""
        if self.is_forked:
            return
        self._is_closed = True
        client_clock().remove(self)

        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()

    def pending_work(self) -> list[asyncio.Future[Any]]:
        """The connection attempts and the requests that are under way, except for long polls."""
        answers = [answer for connection in self._connections.values() for answer in connection.pending_answers()]
        return [work for work in (*self._tasks, *answers) if not work.done()]

    @property
    def throttled_until(self) -> float:
        """When the last pause that a broker has asked for ends, by the `ClientClock`."""
        return max((connection.throttled_until for connection in self._connections.values()), default=-math.inf)

    async def ask[R](self, request: Request[R], *, version: int | None = None) -> R:
        """Ask any node. Raises ConnectError."""
        connection = await self.any_connection()
        return await connection.send(request, self.request_timeout_s, version=version)

    async def retry[R](self, what: str, attempt: Callable[[], Awaitable[R]], codes: Container[int] = ()) -> R:
        """Call ``attempt``, and retry after a connection error or one of these error codes, until the timeout."""
        backoff = RequestBackoff(self.request_timeout_s)
        while True:
            try:
                return await attempt()
            except (ConnectError, BrokerError) as error:
                if isinstance(error, BrokerError) and error.is_retriable:
                    self.prefer_another_node()
                if isinstance(error, BrokerError) and error.code not in codes:
                    raise
                await backoff.wait(what, error)

    async def ask_node[R](
        self, node_id: int, request: Request[R], *, version: int | None = None, purpose: str = "", wait_s: float = 0
    ) -> R:
        """Ask one node, which may take ``wait_s`` longer than usual. Raises ConnectError."""
        connection = await self.connection(node_id, purpose)
        return await connection.send(request, self.request_timeout_s + wait_s, version=version)

    def open_connection(self, node_id: int, purpose: str = "") -> Connection | None:
        """The connection to a node, if there is one."""
        known = self._connections.get((node_id, purpose))
        return known if known is not None and known.lost is None else None

    async def connection(self, node_id: int, purpose: str = "") -> Connection:
        """Return an open connection to a node.

        Each ``purpose`` has its own connection, so that slow requests, such as fetches, don't block other requests.
        """
        key = node_id, purpose
        known = self._connections.get(key)
        if known is not None and known.lost is None:
            return known
        if self._is_closed:
            raise Closed("the client is closed")
        opening = self._opening.get(key)
        if opening is None:
            opening = self._opening[key] = self._shared_task(self._open(key))
            opening.add_done_callback(lambda _: self._opening.pop(key, None))
        return await self._join(opening)

    async def _open(self, key: tuple[int, str]) -> Connection:
        node = self.metadata.nodes.get(key[0])
        if node is None:
            raise ConnectError(ConnectError.OTHER, "", f"the cluster has no node {key[0]} at the moment")

        try:
            connection = await self._connect(node.host, node.port)
        except ConnectError as error:
            self.prefer_another_node()  # the one that listed this node may be out of date
            self._failed.add(error.address)
            raise self._blame_advertised_address(node, error) from None
        return self._keep_as(key, connection)

    def _blame_advertised_address(self, node: Node, error: ConnectError) -> ConnectError:
        if (node.host, node.port) in self.bootstrap:
            return error

        advice = "change the broker's advertised address (advertised.listener, Kafka: advertised.listeners)"
        came_by_loopback = any(is_loopback(host) for host, _ in self.bootstrap)
        if came_by_loopback and is_ip_address(node.host) and not is_loopback(node.host):
            advice = (
                "let the broker advertise localhost (advertised.listener, Kafka: advertised.listeners). If a WalrusMQ "
                "node is set up so already, it has replaced that address: set advertised.loopback.adapt=false"
            )

        message = (
            f"{error.message}. The cluster advertises this address for node {node.node_id}. If it is wrong for "
            f"this machine, {advice}"
        )
        return ConnectError(error.reason, error.address, message)

    def connect_with(self, connect: Callable[[str, int], Awaitable[Connection]]) -> None:
        """Open all connections through ``connect``, as a node's overview page does to act for its viewer.

        This isn't a constructor argument, because the public clients build their `Cluster`, and don't offer the option.
        """
        self._custom_connect = connect

    async def _connect(self, host: str, port: int) -> Connection:
        if self._custom_connect is not None:
            return await self._custom_connect(host, port)
        return await Connection.open(
            host,
            port,
            client_id=self.client_id,
            timeout_s=CONNECT_TIMEOUT_S,
            ssl_context=self._ssl_context,
            login=self.login,
        )

    async def any_connection(self) -> Connection:
        """A connection to any node, preferably one that hasn't just failed. Raises ConnectError."""
        if self._is_closed:
            raise Closed("the client is closed")

        connection = self._best_connection()
        if connection is not None and (better := self._better_addresses(connection)):
            search = self._search_among(better)
            wait_s = self._search_began + SWITCH_WAIT_S - client_clock().monotonic()
            await asyncio.wait([search], timeout=max(wait_s, 0))
            connection = self._best_connection()

        if connection is None:
            connection = await self._join(self._search_among([*self.bootstrap, *self._node_addresses()]))

        self._last_asked = connection.address
        return connection

    def prefer_another_node(self) -> None:
        """Turn away from the node that `ask` used last. It didn't help, and may be cut off from its cluster."""
        self._failed.add(self._last_asked)

    async def avoid_cut_off_node(self) -> None:
        """Check that the node that `ask` uses still knows a controller. If not, the next request prefers another.

        A node without a controller would hold a change until the request's whole timeout is used up.
        """
        if len(self.metadata.nodes) > 1:
            self._apply_metadata(await self.ask(MetadataRequest(topics=[])))

    def _best_connection(self) -> Connection | None:
        """The open connection whose last failure is longest ago. Nodes that the cluster doesn't list come last."""
        ranks = {}
        for (node_id, purpose), connection in self._connections.items():
            if connection.lost is None and not purpose:
                is_unlisted = node_id != UNKNOWN_NODE and node_id not in self.metadata.nodes
                ranks[connection] = is_unlisted, self._failed.rank(connection.address)
        return min(ranks, key=lambda connection: ranks[connection], default=None)

    def _better_addresses(self, connection: Connection) -> list[HostPort]:
        rank = self._failed.rank(connection.address)
        return [address for address in self._node_addresses() or self.bootstrap if self._rank(address) < rank]

    def _node_addresses(self) -> list[HostPort]:
        return [(node.host, node.port) for node in self.metadata.nodes.values()]

    def _rank(self, address: HostPort) -> int:
        return self._failed.rank(address_text(*address))

    def _search_among(self, addresses: list[HostPort]) -> asyncio.Task[Connection]:
        """The search for a connection that is in progress, or a new one."""
        if self._is_closed:
            raise Closed("the client is closed")

        if self._search is None or self._search.done():
            self._search = self._shared_task(self._connect_to_any(addresses))
            self._search_began = client_clock().monotonic()
        return self._search

    def _distrust_silent(self, timed_out: Connection, silent_s: float) -> None:
        """After a timeout, avoid each connection that was silent meanwhile. A NAT forgets them all at once.

        Unused ones are closed, or probed if they hold a share session. The others have their own timeouts, and closing
        them would repeat their work.
        """
        # The fault may have begun a little after the silence, so only its second half counts.
        since = client_clock().monotonic() - silent_s / 2
        for (_, purpose), connection in self._connections.items():
            if connection.lost is not None or connection.received_at >= since:
                continue
            if not connection.is_unused_since(since):
                self._failed.add(connection.address)
            elif purpose == SHARING:
                connection.probe(self.request_timeout_s)
            else:
                connection.close()

        self._failed.add(timed_out.address)

    def _shared_task[R](self, work: Coroutine[Any, Any, R]) -> asyncio.Task[R]:
        """Start a task that several callers may wait for. They all get its error, so asyncio must not log it."""
        task = start_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        return task

    async def _join[R](self, task: asyncio.Task[R]) -> R:
        """Wait for shared work. It continues if this caller is cancelled."""
        await asyncio.wait([task])
        if task.cancelled():
            raise Closed("the client is closed")
        return task.result()

    async def _connect_to_any(self, addresses: list[HostPort]) -> Connection:
        async def connect(address: HostPort) -> Connection:
            try:
                return await self._connect(*address)
            except ConnectError:
                self._failed.add(address_text(*address))
                raise

        best_first = sorted(dict.fromkeys(addresses), key=self._rank)
        connection = await first_to_connect(best_first, connect, _none_reached)

        node_id = self._node_at(connection.address)
        if node_id == UNKNOWN_NODE and (failed := self.open_connection(UNKNOWN_NODE)) is not None:
            failed.close()  # only one bootstrap connection is kept
        return self._keep_as((node_id, ""), connection)

    def _node_at(self, address: str) -> int:
        for node in self.metadata.nodes.values():
            if address_text(node.host, node.port) == address:
                return node.node_id
        return UNKNOWN_NODE

    def _keep_as(self, key: tuple[int, str], connection: Connection) -> Connection:
        other = self._connections.get(key)
        if other is not None and other.lost is None:  # another task connected first, and may be using it
            connection.close()
            return other

        connection.on_timeout = self._distrust_silent
        self._connections[key] = connection
        return connection

    async def refresh(self, topics: Iterable[str], *, create: bool = False) -> dict[str, int]:
        """Refresh the partition leaders of these topics. Returns the error codes of those that failed.

        With ``create``, a topic that doesn't exist is created if the broker allows that. Concurrent calls share a
        request if they agree on ``create``.
        """
        names = set(topics)
        invalid = {name: ErrorCode.INVALID_TOPIC_EXCEPTION.value for name in names if not can_name_a_topic(name)}
        if create not in self._next_refresh or self._next_refresh[create][1].done():  # a program may cancel all tasks
            self._next_refresh[create] = set(), self._shared_task(self._ask_for_metadata(create))
        requested, request = self._next_refresh[create]
        requested.update(names - invalid.keys())
        errors = await self._join(request)
        return {name: code for name, code in errors.items() if name in names} | invalid

    async def _ask_for_metadata(self, create: bool) -> dict[str, int]:
        await asyncio.sleep(0)  # let other callers add their topics
        requested, _ = self._next_refresh.pop(create)
        topics = [MetadataRequestTopic(name=name) for name in requested]
        response = await self.describe(MetadataRequest(topics=topics, allow_auto_topic_creation=create))
        return {
            topic.name: topic.error_code for topic in response.topics if topic.error_code and topic.name is not None
        }

    async def describe(self, request: MetadataRequest) -> MetadataResponse:
        """Ask until a response names live nodes, and apply it to the metadata. Raises a ClientError."""
        backoff = RequestBackoff(self.request_timeout_s)
        while True:
            response: MetadataResponse = await self.ask(request)
            if response.controller_id == NOBODY and len(response.brokers) > 1:  # the node may be out of date
                self.prefer_another_node()
                response = await self.ask(request)
            if self._apply_metadata(response):
                return response

            why = "the broker knows no live node: the cluster is starting, or has lost its majority"
            if response.error_code == ErrorCode.REBOOTSTRAP_REQUIRED:
                why = "the broker says to start again from the bootstrap addresses"
                self._start_again(ConnectError(ConnectError.LOST, "", why))
            elif response.error_code:
                why = str(BrokerError(response.error_code, "describing the cluster"))
            await backoff.wait("asking for metadata", ConnectError(ConnectError.OTHER, "", why))

    def _apply_metadata(self, response: MetadataResponse) -> bool:
        """Apply a response, unless it says nothing about the cluster."""
        if _is_incomplete(response):
            self.prefer_another_node()
        if response.error_code or not response.brokers:
            return False

        self.metadata.apply(response)
        self._name_first_connection()
        return True

    def _start_again(self, why: ConnectError) -> None:
        """Forget all nodes, so that the next request goes to a bootstrap address (KIP-1102)."""
        for connection in self._connections.values():
            connection.close(why)
        self._connections.clear()
        for node_id in list(self.metadata.nodes):
            self.metadata.forget_node(node_id)

    def _name_first_connection(self) -> None:
        """Store the bootstrap connection under its node id, now that the nodes are known."""
        connection = self._connections.pop((UNKNOWN_NODE, ""), None)
        if connection is None:
            return
        for node in self.metadata.nodes.values():
            if address_text(node.host, node.port) == connection.address and (node.node_id, "") not in self._connections:
                self._connections[node.node_id, ""] = connection
                return
        self._connections[UNKNOWN_NODE, ""] = connection

    async def topic(self, name: str, timeout_s: float = CREATION_TIMEOUT_S, *, create: bool = False) -> Topic:
        """A topic, as it was last seen. Raises BrokerError if it doesn't exist. For ``create``, see `refresh`."""
        backoff = RequestBackoff(timeout_s)
        while True:
            known = self.metadata.topics.get(name)
            if known is not None:
                return known

            problem: ClientError | None = None
            try:
                codes = await self.refresh([name], create=create)
                code = codes.get(name, 0)
                if code:
                    problem = BrokerError(code, f"topic {name}")
                    if not problem.is_retriable:
                        raise problem
            except ConnectError as error:
                problem = error

            if name not in self.metadata.topics:
                await backoff.wait(f"finding topic {name}", problem)

    async def leader(self, topic: str, partition: int, timeout_s: float | None = None) -> int:
        """A partition's leader. Waits until there is one. Raises BrokerError if the topic has no such partition."""
        backoff = RequestBackoff(timeout_s or self.request_timeout_s)
        while True:
            if self.metadata.leader(topic, partition) is None:
                await self.refresh([topic])  # the topic may have more partitions by now
            known = await self.topic(topic)
            if not 0 <= partition < len(known.leaders):
                raise BrokerError(
                    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic}-{partition}", f"{topic} has {len(known.leaders)}"
                )
            leader = self.metadata.leader(topic, partition)
            if leader is not None:
                return leader
            problem = BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, f"{topic}-{partition}")
            await backoff.wait(f"finding the leader of {topic}-{partition}", problem)

    async def coordinator(self, key: str, kind: int = GROUP) -> int:
        """The node that coordinates a group or a transactional id. Raises BrokerError."""
        known = self._coordinators.get((kind, key))
        what = f"finding the coordinator of {COORDINATED[kind]} {key}"
        if known is not None and known in self.metadata.nodes:
            return known

        backoff = RequestBackoff(self.request_timeout_s)
        while True:
            response = await self.ask(FindCoordinatorRequest(coordinator_keys=[key], key_type=kind))
            found = the_one(response.coordinators, what)
            if not found.error_code:
                self.metadata.nodes[found.node_id] = Node(found.node_id, found.host, found.port)
                self._coordinators[kind, key] = found.node_id
                return int(found.node_id)

            problem = BrokerError(found.error_code, what, found.error_message)
            if not problem.is_retriable:
                raise problem
            self.prefer_another_node()
            await backoff.wait("finding a coordinator", problem)

    def forget_coordinator(self, key: str, kind: int = GROUP) -> None:
        """Look a coordinator up again before the next request."""
        if self._coordinators.pop((kind, key), None) is not None:
            self.prefer_another_node()

    async def ask_coordinator[R](
        self,
        key: str,
        request: Request[R],
        error_codes: Callable[[R], Iterable[int]],
        *,
        kind: int = GROUP,
        version: int | None = None,
        purpose: str = "",
        wait_s: float = 0,
    ) -> R:
        """Send a request to a coordinator, and retry if the coordinator has moved. Raises a ClientError.

        ``error_codes`` extracts the error codes from a response.
        """
        backoff = RequestBackoff(self.request_timeout_s)
        while True:
            problem: ClientError | None = None
            try:
                node_id = await self.coordinator(key, kind)
                response = await self.ask_node(node_id, request, version=version, purpose=purpose, wait_s=wait_s)
                code = next((code for code in error_codes(response) if code in NOT_THE_COORDINATOR), 0)
                if not code:
                    return response
                problem = BrokerError(code, f"{COORDINATED[kind]} {key}")
            except ConnectError as error:
                problem = error
            self.forget_coordinator(key, kind)
            await backoff.wait(f"asking the coordinator of {COORDINATED[kind]} {key}", problem)


def _is_incomplete(response: MetadataResponse) -> bool:
    """Whether a response lacks the controller, a topic or a leader. Another node may know them."""
    if response.error_code or not response.brokers or response.controller_id == NOBODY:
        return True

    for topic in response.topics:
        if topic.error_code in MISSING_TOPIC or any(partition.leader_id == NOBODY for partition in topic.partitions):
            return True
    return False


def _none_reached(errors: list[BaseException]) -> BaseException:
    """Combine the errors of all addresses. An unexpected error is raised as it is."""
    problems = []
    for error in errors:
        if not isinstance(error, ConnectError):
            return error
        problems.append(error)

    # The first problem decides about a retry, and a refused login says more than a host that is off.
    return none_reached(sorted(problems, key=lambda problem: problem.reason == ConnectError.TIMEOUT))
