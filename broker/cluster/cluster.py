"""`Cluster`, through which the rest of the node joins the cluster, calls other nodes, and leaves.

The *image* is the node's copy of the cluster's metadata. An *incarnation* is one registration of a node.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Any

from walrusmq.broker.cluster.cluster_secret import ClusterSecret
from walrusmq.broker.cluster.errors import NoClusterYet
from walrusmq.broker.cluster.founding import listening_time_s, wait_for_cluster, wait_for_member
from walrusmq.broker.cluster.registration import Registration
from walrusmq.broker.cluster.runs import NodeRun
from walrusmq.broker.data_folder import MembersUnknown, NodeIdentity, OwnCluster, founder
from walrusmq.broker.metadata.commands import LostSegment
from walrusmq.broker.metadata.own_protections import NODE_TLS
from walrusmq.broker.node_parts import NodeParts, PartitionCallbacks, ServingCallbacks
from walrusmq.broker.on_demand import OnDemand
from walrusmq.consensus.raft.errors import NotLeader
from walrusmq.consensus.raft.types import NOBODY, Message
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.errors import ShunnedCluster
from walrusmq.protocol.errors import error_for
from walrusmq.runtime.network.address import Address, HostPort, is_loopback
from walrusmq.runtime.network.sockets import bound_socket, naming_setting
from walrusmq.runtime.work.background import import_missing
from walrusmq.runtime.work.tasks import shielded, start_task

if TYPE_CHECKING:
    from walrusmq.broker.cluster.multi_node import MultiNode
    from walrusmq.broker.cluster.node_status import DescribedNodes
    from walrusmq.broker.cluster.peer_calls import Peers
    from walrusmq.broker.cluster.peer_handlers import AnswerHere, PeerHandler, StreamHandler
    from walrusmq.broker.cluster.removal import Outcome
    from walrusmq.consensus.transport.dialed_connection import DialedConnection
    from walrusmq.consensus.transport.hello import Peer
    from walrusmq.protocol.messages.internal.describe_members import DescribeMembersResponse

logger = logging.getLogger("walrusmq.cluster")

BACKLOG = 16
CATCH_UP_MS = 5_000
"""How long an admin request waits for a lagging node. A disk that needs longer counts as faulty by default."""
COPY_WAIT_S = 0.5
"""How long a node listens for a controller if its metadata came from a backup and names no other voter.

A message from a controller shows that the backup is outdated.
"""
MULTI_NODE_MODULES = (
    "walrusmq.broker.cluster.multi_node",
    "walrusmq.broker.partitions.peer_requests",
    "walrusmq.broker.repair.assembly",
    "walrusmq.broker.replication.assembly",
    "walrusmq.broker.transactions.traffic",
    "walrusmq.broker.activity.own_activity",
)
"""The largest modules that the multi-node components and their handlers need. Importing them takes 100 ms."""


class Cluster:
    """Works the same in a one-node cluster, so callers needn't check whether there are other nodes.

    A single node listens for peers, but imports the code for them only when the first one connects. That import would
    take a third of its startup time.
    """

    partitions: PartitionCallbacks
    """Set by `PartitionServices`, which is built on top of this object."""
    streamed: StreamHandler
    """The handler of the batches that leaders replicate to this node. Set when the first peer appears."""

    def __init__(self, parts: NodeParts, run: NodeRun, serving: ServingCallbacks) -> None:
        self.internal_address: HostPort | None = None
        """The address for other nodes."""
        self.registration = Registration(parts, run, self._reached_at, self._update_lease)
        self.counters = TransportCounters()
        self.cluster_secret = ClusterSecret(parts)
        self._serving = serving
        self._parts = parts
        self._run = run
        self._handler_loaders: list[Callable[[], Mapping[type, PeerHandler]]] = []
        self._socket: socket.socket | None = None
        self._multi_node: MultiNode | None = None
        """None while this node is alone. Each method below says what a single node does instead."""
        self._loading = OnDemand(self._start_loading)
        self._has_log = False

    def register_handlers(self, load: Callable[[], Mapping[type, PeerHandler]]) -> None:
        """Register handlers for peer requests. ``load`` returns them when the first peer appears."""
        assert self._multi_node is None, "handlers are registered before the first request"
        self._handler_loaders.append(load)

    async def listen(self) -> None:
        """Listen for other nodes, before the metadata log is open. Raises OSError, SecretNeeded."""
        if self._parts.me.has_joined or self._multi_node is not None:
            await self._ensure_multi_node()
        else:
            self._socket = self._socket or self._bind()
            host, port = self._socket.getsockname()[:2]
            self.internal_address = host, port

    async def wait_for_call(self, wait_s: float) -> Address | None:
        """Wait for a cluster member to connect, and return its address or None.

        Call this before `listen`. Raises OSError.
        """
        parts = self._parts
        self._socket = self._bind()
        return await wait_for_member(self._socket, parts.me.cluster_id, parts.encryption.between_nodes, wait_s)

    async def greet(self, addresses: Collection[Address]) -> list[Peer]:
        """The nodes of this cluster that answer at these addresses. Raises OSError, SecretNeeded."""
        return await (await self._ensure_multi_node()).peers.greet(addresses) if addresses else []

    async def join_or_found(self) -> NodeIdentity:
        """Listen, and find an identity for an empty data folder.

        The node joins the cluster in the ``join`` setting. Without that setting, it joins a cluster whose member
        connects to it, or else founds a new cluster. Waits until the cluster is available. Raises JoinRefused, OSError,
        SecretNeeded.
        """
        settings = self._parts.settings
        if not settings.join:
            await self.listen()
            assert self._socket is not None, "a node that hasn't joined only binds its port"
            caller = await wait_for_cluster(self._socket, settings, self._parts.encryption.between_nodes)
            if caller is None:
                return founder(settings.node_id, settings.cluster_id)
            settings.join = (caller,)
            self.cluster_secret.distrust_caller()

        peers = (await self._ensure_multi_node()).peers
        try:
            joined = await peers.join(settings.node_id, settings.join)
        except NoClusterYet:
            return self._found(peers)
        except ShunnedCluster as error:
            logger.warning("join is ignored: %s, whose snapshot this node restores as a cluster of its own", error)
            settings.join = ()
            return self._found(peers)

        return NodeIdentity(
            joined.node_id,
            joined.cluster_id,
            has_joined=True,
            has_zero_epochs=joined.has_zero_epochs,
            replaces=joined.replaces,
            given_node_id=None if settings.node_id == joined.node_id else settings.node_id,
        )

    def _found(self, peers: Peers) -> NodeIdentity:
        identity = founder(self._parts.settings.node_id, self._parts.settings.cluster_id)
        peers.set_ids(identity.node_id, identity.cluster_id)
        return identity

    async def find_members(self) -> None:
        """Connect to the members in the open metadata log, or ask for them if it lists none yet.

        Raises OwnCluster, MembersUnknown, JoinRefused.
        """
        join = self._parts.settings.join
        folder = self._parts.settings.data_dir
        log = self._parts.proposer.log
        self._has_log = True

        if self._multi_node is None and log.is_alone:
            is_rescue = self._parts.me.restored_from and self._parts.settings.rescued_cluster_id
            if join and not (self._parts.settings.join_or_found or is_rescue):
                raise OwnCluster(
                    f"{folder} belongs to a node that founded a cluster of its own, {self._parts.me.cluster_id}: to "
                    "join another one, start with an empty data.dir; to keep this one, leave join out"
                )
            assert self._socket is not None, "listen() must be called first"
            asyncio.get_running_loop().add_reader(self._socket.fileno(), self._first_peer_connected)
            return

        if self._multi_node is None:
            await self._ensure_multi_node()
            return

        multi_node = self._multi_node
        if not log.configuration.members and not multi_node.peers.has_met:
            if not join:
                raise MembersUnknown(f"{folder} belongs to a node that knows no other member yet: set join")
            await multi_node.peers.rediscover(join)
        multi_node.start()

    async def register(self, listen_addresses: dict[str, HostPort]) -> None:
        """Register this incarnation and its client addresses, by listener key. Waits for a controller.

        Raises RemovedFromCluster, OutdatedMetadata, FeatureLevelTooLow.
        """
        parts = self._parts
        is_only_voter = parts.proposer.log.configuration.voters == {parts.me.node_id}
        if self._run.has_copied_metadata and is_only_voter and listening_time_s(parts.settings):
            await parts.lifecycle.unless_failed(asyncio.sleep(COPY_WAIT_S))

        self.registration.listen_addresses = listen_addresses
        await self.registration.register()
        self._tighten_internal_port()
        if self._multi_node is not None:
            await self._multi_node.wait_for_promotion()

    async def report_loss(self, only: tuple[bytes, int, int] | None = None) -> None:
        """Register again, as a node that may have lost records. The node stops being a replica of all open segments.

        ``only`` limits the loss to one segment, by topic id, partition and id. Returns once the report is applied.
        If the node stops first, the caller is cancelled, and the next start reports the loss.
        """
        lost = None if only is None else LostSegment(topic_id=only[0], partition=only[1], segment_id=only[2])
        await self.registration.report_loss(lost)

    async def end_session(self, timeout_s: float) -> None:
        """Tell the others that this node is shutting down, if that can be done within ``timeout_s``."""
        await self.registration.end(timeout_s)

    async def stop(self) -> None:
        """Close everything."""
        await self.registration.stop()
        if self._loading.started is not None:
            await asyncio.wait([self._loading.started])
        if self._multi_node is not None:
            await self._multi_node.stop()
        self._close_socket()

    def _bind(self) -> socket.socket:
        listen = self._parts.settings.internal_listen
        if self._parts.settings.cluster_secret is None and not is_loopback(listen.host):
            from walrusmq.consensus.transport.errors import SecretNeeded

            raise SecretNeeded(
                f"internal.listen {listen} can be reached from outside: set cluster.secret, the same on all nodes"
            )

        with naming_setting("internal.listen", listen):
            listening_socket = bound_socket(*listen)
        try:
            listening_socket.listen(BACKLOG)
        except BaseException:
            listening_socket.close()
            raise
        return listening_socket

    def _close_socket(self) -> None:
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket.fileno())
            self._socket.close()
            self._socket = None

    def _first_peer_connected(self) -> None:
        """Handle the first peer. Its connection waits in the listen backlog until the transport is loaded."""
        assert self._socket is not None, "listen() must be called first"
        asyncio.get_running_loop().remove_reader(self._socket.fileno())
        self._loading().add_done_callback(_log_failure)

    def _start_loading(self) -> asyncio.Task[MultiNode]:
        return start_task(self._load_multi_node(), name="loading the multi-node components")

    async def _ensure_multi_node(self) -> MultiNode:
        """Load the multi-node components on first use. Raises OSError, SecretNeeded."""
        return await shielded(self._loading())

    async def _load_multi_node(self) -> MultiNode:
        if self._parts.lifecycle.is_serving:  # a node that is still starting has no clients to delay
            await import_missing(MULTI_NODE_MODULES)
        from walrusmq.broker.cluster.multi_node import MultiNode

        multi_node = MultiNode(
            parts=self._parts,
            serving=self._serving,
            partitions=self.partitions,
            registration=self.registration,
            run=self._run,
            counters=self.counters,
            cluster_secret=self.cluster_secret,
            streamed=lambda *arguments: self.streamed(*arguments),
        )
        for load in self._handler_loaders:
            multi_node.handlers.add(load())
        self.streamed = self.partitions.stream_handler()

        listening_socket = self._socket
        self._socket = None
        if listening_socket is not None:
            asyncio.get_running_loop().remove_reader(listening_socket.fileno())

        self._multi_node = multi_node
        self.internal_address = await multi_node.peers.listen(listening_socket)
        if self._has_log:
            multi_node.start()
        return multi_node

    def _update_lease(self) -> None:
        if self._multi_node is not None:  # the lease of a single node never ends
            self._multi_node.update_lease()

    def _reached_at(self, listen: HostPort) -> HostPort:
        """Translate a listen address into one that other machines can reach."""
        return listen if self._multi_node is None else self._multi_node.peers.reached_at(listen)

    async def call(self, node_id: int, request: Any, timeout_ms: float, here: AnswerHere | None = None) -> Any:
        """Ask a node, and return its response unless that is an error.

        A request to this node itself goes to the callback ``here``, without a time limit, because a one-node cluster
        has no transport. Raises the node's KafkaError if it refuses, NotSent if the request certainly had no effect,
        and OutcomeUnknown if it may have had one.
        """
        if here is not None and node_id == self._parts.me.node_id:
            response = await here(request)
        else:
            response = await self.request(node_id, request, timeout_ms)
        if response.error_code:
            raise error_for(response.error_code, response.error_message or "")
        return response

    async def request(self, node_id: int, request: Any, timeout_ms: float) -> Any:
        """Like `call`, for a caller that needs the response even if it is an error. Raises NotSent, OutcomeUnknown."""
        if self._multi_node is None:
            from walrusmq.consensus.transport.errors import PeerUnreachable

            raise PeerUnreachable(f"there is no connection to node {node_id}: this one is alone")
        return await self._multi_node.request(node_id, request, timeout_ms)

    def may_have_moved(self, node_id: int) -> bool:
        """Whether another node's registered addresses may belong to a different host by now."""
        return self._multi_node is not None and self._multi_node.peers.may_have_moved(node_id)

    def is_copy(self) -> bool:
        """Whether this node has started from a copy of its metadata, or without any."""
        return self._run.has_copied_metadata

    def is_member_away(self) -> bool:
        """Whether this node lacks a connection to any other member."""
        return self._multi_node is not None and bool(self._multi_node.peers.transport.peers_down)

    def unreachable_nodes(self) -> list[int]:
        """See `Transport.peers_impaired`."""
        return [] if self._multi_node is None else self._multi_node.peers.transport.peers_impaired

    def has_stream(self, node_id: int) -> bool:
        """Whether batches can be sent to that node now."""
        return self.stream_to(node_id) is not None

    def is_connected(self, node_id: int) -> bool:
        """Like `has_stream`, but true for this node too."""
        return node_id == self._parts.me.node_id or self.has_stream(node_id)

    def steady_links_s(self) -> dict[int, float | None]:
        """`Transport.steady_s` for each other live node."""
        return {} if self._multi_node is None else self._multi_node.peers.steady_links_s()

    def stream_to(self, node_id: int) -> DialedConnection | None:
        """See `Transport.stream_to`."""
        return None if self._multi_node is None else self._multi_node.peers.transport.stream_to(node_id)

    async def others_have_applied(self) -> None:
        """Wait for the other live nodes to catch up, so that a client sees its change on any of them.

        This waits for a fraction of a second at most.
        """
        if self._multi_node is not None:
            await self._multi_node.have_applied()

    async def catch_up(self, request_timeout_ms: int = 2 * CATCH_UP_MS) -> None:
        """Wait until this node has applied everything that the controller has committed.

        Admin requests call this before they consult the image. Otherwise a node with a slow disk could fail to find a
        topic that another node has just created. After half the request's timeout or `CATCH_UP_MS`, or if no controller
        answers, the request goes ahead with the image as it is.
        """
        if self._multi_node is not None:
            await self._multi_node.catch_up(min(request_timeout_ms / 2, CATCH_UP_MS) / 1000)

    async def has_applied(self, index: int) -> None:
        """Wait until this node has applied that entry of the metadata log, for half a second at most."""
        if self._multi_node is not None:
            await self._multi_node.applied_here.wait_for_entry(index)

    async def describe_nodes(self, address_of: Callable[[int], HostPort | None]) -> DescribedNodes:
        """Describe all nodes, live or not, with their own reports and the addresses from ``address_of``."""
        return await (await self._ensure_multi_node()).status.describe_nodes(address_of)

    def failing_disks(self) -> dict[int, str]:
        """The disk problems that nodes have reported, by node id. Only the controller knows them."""
        return {} if self._multi_node is None else self._multi_node.controller.disk_failures.problems()

    async def describe_members(self) -> DescribeMembersResponse:
        """Each member's position in the metadata log, from the controller or, failing that, from this node."""
        return await (await self._ensure_multi_node()).status.describe_members()

    async def remove_node(self, node_id: int, *, loses_records: bool = False) -> Outcome:
        """Remove a node permanently, and wait until it is gone.

        With ``loses_records``, a dead node is removed even if it has the only replica of some records.
        """
        from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest

        request = RemoveNodeRequest(node_id=node_id, loses_records=loses_records)
        return await (await self._ensure_multi_node()).removal.remove_node(request)

    def on_change(self, now_s: float) -> None:
        """Called when the metadata log advances."""
        if self._multi_node is not None:
            self._multi_node.on_change(now_s)
            self._tighten_internal_port()

    def _tighten_internal_port(self) -> None:
        self.cluster_secret.require_if_proven(self._drop_unproven)
        _require_tls_if_common(self._parts, self._drop_plaintext)

    def _drop_plaintext(self) -> None:
        if self._multi_node is not None:
            self._multi_node.peers.transport.drop_plaintext()

    def _drop_unproven(self) -> None:
        if self._multi_node is not None:
            self._multi_node.peers.transport.drop_unproven()

    def send(self, node_id: int, message: Message) -> None:
        """Send a Raft message. It may be lost."""
        if self._multi_node is not None:
            self._multi_node.peers.send(node_id, message)

    async def forward(self, node_id: int, command: bytes, timeout_s: float) -> tuple[int, int]:
        """Forward a command to the leader, and return its position in the log.

        Raises NotLeader, ProposalUncertain, ProposalRefused.
        """
        if self._multi_node is None:
            raise NotLeader(NOBODY)
        return await self._multi_node.peers.forward(node_id, command, timeout_s)


def _log_failure(loading: asyncio.Task[MultiNode]) -> None:
    if not loading.cancelled() and (error := loading.exception()) is not None:
        logger.error("other nodes can't connect until this one is restarted: %s", error, exc_info=error)


def _require_tls_if_common(parts: NodeParts, drop_plaintext: Callable[[], None]) -> None:
    """On a node that has TLS by default, refuse nodes without it once each member's profile says that it has TLS.

    The default depends on a node's version and listeners, and those change one node at a time. Only a node that has
    registered knows all members.
    """
    settings = parts.settings
    credentials = parts.encryption.between_nodes
    is_stated = settings.security_inter_broker_protocol is not None or settings.allow_plaintext_nodes
    if credentials is None or is_stated or parts.me.incarnation < 0:
        return

    profiles = [node.profile for node in parts.image.nodes.values()]
    is_common = all(profile is not None and NODE_TLS in profile.protections for profile in profiles)
    if is_common and credentials.allows_plaintext:
        credentials.allows_plaintext = False
        drop_plaintext()
