"""The multi-node components. They are loaded when another node first appears or is asked about."""

import asyncio
import contextlib
import logging
from typing import Any

from walrusmq.broker.cluster.abstention import Abstention
from walrusmq.broker.cluster.applied_everywhere import AppliedElsewhere, AppliedHere
from walrusmq.broker.cluster.cluster_secret import ClusterSecret
from walrusmq.broker.cluster.controller import Controller
from walrusmq.broker.cluster.crashes import CrashDetector
from walrusmq.broker.cluster.errors import DuplicateBrokerRegistration
from walrusmq.broker.cluster.heartbeats import Heartbeats
from walrusmq.broker.cluster.joins import Joins
from walrusmq.broker.cluster.membership import Membership
from walrusmq.broker.cluster.node_status import NodeStatus
from walrusmq.broker.cluster.peer_calls import Peers
from walrusmq.broker.cluster.peer_handlers import PeerHandlers, StreamHandler
from walrusmq.broker.cluster.registration import Registration
from walrusmq.broker.cluster.removal import Removal
from walrusmq.broker.cluster.replacement import remove_predecessor
from walrusmq.broker.cluster.runs import NodeRun
from walrusmq.broker.cluster.stepping_aside import SteppingAside
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.command_encoding import UnreadableCommand
from walrusmq.broker.metadata.commands import RemoveNode, UnregisterNode
from walrusmq.broker.metadata.forwarded_commands import check_forwarded
from walrusmq.broker.metadata.image import ImageReplaced
from walrusmq.broker.node_parts import NodeParts, PartitionCallbacks, ServingCallbacks
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.voters import next_change
from walrusmq.consensus.raft.errors import NotLeader
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.errors import ResponseTimedOut, TransportError
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import ErrorCode, InvalidRequest
from walrusmq.protocol.messages.internal import LAST_VERSION, Purpose
from walrusmq.protocol.messages.internal.await_applied import AwaitAppliedRequest
from walrusmq.protocol.messages.internal.describe_members import DescribeMembersRequest
from walrusmq.protocol.messages.internal.describe_node import DescribeNodeRequest
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest
from walrusmq.protocol.messages.internal.probe_node import ProbeNodeRequest
from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.cluster")

PROMOTION_WAIT_S = 1.0
"""How long startup waits for a voter change, which needs a sync on each voter."""
STILL_ANSWERS_MS = 1_500
"""When a member rejoins from a new address, its old process gets this long to show that it is still running."""


class MultiNode:
    """Assembles the components that talk to other nodes."""

    def __init__(
        self,
        parts: NodeParts,
        serving: ServingCallbacks,
        partitions: PartitionCallbacks,
        registration: Registration,
        run: NodeRun,
        counters: TransportCounters,
        cluster_secret: ClusterSecret,
        streamed: StreamHandler,
    ) -> None:
        self._parts = parts
        self._me = parts.me
        self._awake = parts.awake
        self._image = parts.image
        self._proposer = parts.proposer
        self._registration = registration
        self._is_started = False
        self._tasks = Tasks(logger)

        self.handlers = PeerHandlers(streamed)
        self.applied_here = AppliedHere()
        self._applied_elsewhere = AppliedElsewhere(self.request, self._tasks)
        self._abstention = abstention = Abstention(parts, run, self.request)

        self.peers = Peers(
            parts,
            self.handlers,
            counters,
            when_moved=registration.renew_if_moved,
            when_lost=self._lost,
            when_connected=self._connected,
            drops=abstention.drops,
            secret=cluster_secret.secret,
        )

        self.controller = Controller(parts)
        self._crashes = CrashDetector(parts, self.peers.transport, self.controller)
        self.admission = Joins(parts)
        self.removal = Removal(parts, self.request, self.controller.has_no_lease)
        self.membership = Membership(
            parts,
            self.peers.transport,
            request=self.peers.own_request,
            admit=self._answer_join,
            introduce=self.peers.introduce,
            withdraw=serving.withdraw,
            removal_confirmed=serving.removal_confirmed,
        )

        self.status = NodeStatus(
            parts,
            send_request=self.request,
            total_replica_size=partitions.total_replica_size,
            led_segments=partitions.led_segments,
            balance_progress=partitions.balance_progress,
            heard_ms_ago=self.controller.heard_ms_ago,
            is_copy=lambda: abstention.is_behind,
            fault=lambda: self._aside.reported_fault,
            internal_address=lambda: self.peers.bound_address,
            unreachable=lambda: self.peers.transport.peers_impaired,
        )
        self._aside = SteppingAside(
            parts=parts,
            registration=registration,
            disk_failures=self.controller.disk_failures,
            reject_clients=serving.reject_clients,
            cannot_replicate=self.peers.cannot_replicate,
        )

        self._heartbeats = Heartbeats(parts, registration, self._aside, self.request, partitions.live_until)
        parts.disk.on_fault = self._heartbeats.wake_if_needed  # so that the controller soon learns of the fault

        self.handlers.add(
            {
                AwaitAppliedRequest: lambda request, _: self.applied_here.answer(request),
                DescribeMembersRequest: self.status.answer_members,
                DescribeNodeRequest: self.status.answer_node,
                ForwardProposeRequest: self._propose_forwarded,
                JoinClusterRequest: self._admit,
                NodeHeartbeatRequest: self.controller.heartbeat,
                ProbeNodeRequest: self._crashes.answer,
                RemoveNodeRequest: self.removal.answer,
            }
        )

    def start(self) -> None:
        """Start following the open metadata log, and connect to its members."""
        self._is_started = True
        self.peers.open()
        self._image.subscribe(self._follow)
        self._image.subscribe(self._registration.follow)
        self._tasks.run(self._registration.store_run(), "storing the id of this run")
        self.controller.start()

        self._tasks.run(self.membership.watch(), "monitoring the membership")
        self._tasks.run(self._abstention.watch(), "waiting for the right to vote")
        self._tasks.run(remove_predecessor(self._parts, self.removal), "removing the node that this one replaces")
        self.on_change(self._awake.monotonic())

    async def stop(self) -> None:
        """Close everything."""
        await self._crashes.stop()
        await self._heartbeats.stop()
        await self._aside.stop()
        await self._tasks.end()

        if self._is_started:
            self._image.unsubscribe(self._follow)
            self._image.unsubscribe(self._registration.follow)
            await self.controller.stop()
            await self.admission.stop()
            await self.removal.stop()
        await self.peers.stop()

    def on_change(self, now_s: float) -> None:
        """Called when the metadata log advances."""
        if not self._is_started:
            return

        log = self._proposer.log
        self.peers.follow_members()
        if not log.is_alone:
            self._heartbeats.start()
        self._heartbeats.wake_if_needed()

        if self.controller.on_change(now_s):
            self.admission.on_change(now_s)
            self.removal.on_change()

        self._crashes.probe_disconnected()
        self.applied_here.on_change(log.applied_index)

    def update_lease(self) -> None:
        """Make the lease on the segments end when the session does."""
        self._heartbeats.update_lease()

    def _connected(self, node_id: int) -> None:
        self._crashes.connected(node_id)

    def _lost(self, node_id: int) -> None:
        self._applied_elsewhere.forget(node_id)
        if self._is_started:
            self._crashes.probe_disconnected()

    def _follow(self, change: MetadataChange) -> None:
        if isinstance(change.command, UnregisterNode | RemoveNode | ImageReplaced):
            self.membership.withdraw_if_removed()

    async def wait_for_promotion(self) -> None:
        """Wait briefly for the voter change that this node's arrival triggers, so the cluster is fault-tolerant."""
        await self._proposer.log.wait_until(lambda: not self._awaits_promotion(), PROMOTION_WAIT_S)

    def _awaits_promotion(self) -> bool:
        log = self._proposer.log
        image = self._image
        members = log.configuration
        able = {learner for learner in members.learners if image.is_live(learner)}
        nobody: set[int] = set()
        change = next_change(
            members,
            log.leader,
            leaving=image.removed_nodes,
            able=able,
            silent=nobody,
            lost=nobody,
            layout=layout_of(image),
        )
        return change is not None

    async def request(self, node_id: int, request: Any, timeout_ms: float) -> Any:
        """Send a request to any node, even this one. Raises NotSent, OutcomeUnknown."""
        if node_id != self._me.node_id:
            return await self.peers.request(node_id, request, timeout_ms)

        identity = self.peers.transport.identity
        me = Peer(node_id, identity.incarnation, identity.start_id, Purpose.CONTROL, LAST_VERSION, is_proven=True)
        try:
            async with self._awake.timeout(timeout_ms / 1000):
                return await self.handlers.handle(request, me)
        except TimeoutError:
            raise ResponseTimedOut(f"this node didn't answer itself in {timeout_ms:.0f} ms") from None

    async def have_applied(self) -> None:
        """Wait until the other live nodes have caught up with this one. Nodes that lag too far are skipped."""
        others = [node.id for node in self._image.live_nodes if node.id != self._me.node_id]
        await self._applied_elsewhere.wait_for_entry(self._proposer.log.applied_index, others)

    async def catch_up(self, timeout_s: float) -> None:
        """See `Cluster.catch_up`."""
        log = self._proposer.log
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                commit_index = (await self.status.describe_members(is_fresh=True)).log_end - 1
                await log.wait_until(lambda: log.applied_index >= commit_index, None)

    async def _admit(self, request: JoinClusterRequest, peer: Peer) -> JoinClusterResponse:
        """Handle a join request, from a new node or from a member that reports its address."""
        if request.cluster_id is not None and request.node_id != peer.node_id:
            raise InvalidRequest(f"node {peer.node_id} can't change the address of node {request.node_id}")

        log = self._proposer.log
        if request.cluster_id is not None:
            await self._check_not_live_elsewhere(request, peer)

        if Address(request.host, request.port).is_possible and log.is_alone and log.may_serve:
            # the first peer will be given this node's address, so the log must have it by then
            self.peers.find_own_address([(request.host, request.port)])
            await self.admission.admit(self.peers.own_request())
        elif log.may_serve and self.membership.is_elsewhere:  # or the asker would be given the old address
            await self.admission.admit(self.peers.own_request())
        return await self._answer_join(request)

    async def _answer_join(self, request: JoinClusterRequest) -> JoinClusterResponse:
        return self.peers.with_names(await self.admission.admit(request))

    async def _check_not_live_elsewhere(self, request: JoinClusterRequest, peer: Peer) -> None:
        """Refuse a member's new address while its old process still answers.

        Every node checks this, because the old process may be the controller itself.

        Raises DuplicateBrokerRegistration.
        """
        known = self._proposer.log.configuration.member(request.node_id)
        transport = self.peers.transport
        if known is None or (known.host, known.port) == (request.host, request.port):
            return
        if transport.start_id_of(known.node_id) in (None, peer.start_id):
            return

        try:
            await transport.request(known.node_id, AwaitAppliedRequest(index=0, timeout_ms=0), STILL_ANSWERS_MS)
        except TransportError as error:
            logger.debug("node %d has moved, and its old process doesn't answer: %s", known.node_id, error)
            return

        raise DuplicateBrokerRegistration(
            f"node {known.node_id} is already running at {Address(known.host, known.port)}, so this data folder is a "
            "copy of its folder. Stop that node first if this one is to replace it. To try a backup, start it where it "
            "can't reach the cluster"
        )

    def _check(self, command: bytes) -> None:
        """Validate a forwarded command. A node that lags raises NotLeader, since its feature level may be outdated."""
        log = self._proposer.log
        try:
            check_forwarded(command, self._image.feature_level)
        except UnreadableCommand:
            leadership = log.leadership
            if leadership is None or log.applied_index < leadership.first_index:
                raise NotLeader(log.leader) from None
            raise

    async def _propose_forwarded(self, request: ForwardProposeRequest, peer: Peer) -> ForwardProposeResponse:
        """Handle a command that another node has forwarded."""
        try:
            self._check(request.command)
            index, term = await self._proposer.log.propose_forwarded(request.command)
        except NotLeader as error:
            return ForwardProposeResponse(
                error_code=ErrorCode.NOT_CONTROLLER, error_message=str(error), controller_id=error.leader
            )
        return ForwardProposeResponse(index=index, term=term, controller_id=self._me.node_id)
