"""The status of the cluster's nodes. Each node reports its own, and the controller reports their log positions."""

import asyncio
from collections.abc import Callable, Coroutine
from enum import Enum
from functools import partial
from typing import Any, NamedTuple

import walrusmq
from walrusmq.broker.cluster.peer_handlers import SendRequest
from walrusmq.broker.cluster.stepping_aside import Fault
from walrusmq.broker.metadata.members import is_told_to_drain
from walrusmq.broker.node_parts import BalanceProgress, NodeParts
from walrusmq.consensus.raft.configuration import QuorumMember
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_cluster import FaultyPart, NodeDetails
from walrusmq.protocol.messages.internal.describe_members import (
    NEVER,
    DescribeMembersRequest,
    DescribeMembersResponse,
    MemberState,
)
from walrusmq.protocol.messages.internal.describe_node import (
    DescribeNodeRequest,
    DescribeNodeResponse,
    HeardNode,
    LedSegment,
)
from walrusmq.runtime.disk.disk_health import SLOW_SYNC_S
from walrusmq.runtime.network.address import HostPort
from walrusmq.runtime.work.tasks import SharedWork

TIMEOUT_MS = 1_000
"""A node that takes longer to respond is listed without its own report."""
UNKNOWN = -1


class State(Enum):
    """A node's state."""

    LIVE = "live"
    DRAINING = "draining"
    """Live, but not given new partitions to lead."""
    DEAD = "dead"
    SILENT = "silent"
    """Live according to the metadata, but it doesn't respond, and no controller reports its last heartbeat."""
    JOINING = "joining"
    """A member that hasn't registered yet."""
    LEAVING = "leaving"
    """Removed, but still a Raft member until the controller drops it."""


class DescribedNodes(NamedTuple):
    """The nodes by id, and the reasons for any missing information."""

    nodes: list[NodeDetails]
    problems: list[str]


class NodeStatus:
    """Reports this node's status, and collects that of the others. Concurrent callers share one round of requests."""

    def __init__(
        self,
        parts: NodeParts,
        *,
        send_request: SendRequest,
        total_replica_size: Callable[[], Coroutine[Any, Any, tuple[int, int]]],
        led_segments: Callable[[], Coroutine[Any, Any, list[LedSegment]]],
        balance_progress: Callable[[], BalanceProgress],
        heard_ms_ago: Callable[[], dict[int, int]],
        is_copy: Callable[[], bool],
        fault: Callable[[], Fault | None],
        internal_address: Callable[[], HostPort],
        unreachable: Callable[[], list[int]],
    ) -> None:
        """``total_replica_size`` counts the entries and bytes held here.

        ``heard_ms_ago`` returns the time since each node's last heartbeat. It is empty unless this node is the
        controller.
        """
        self._me = parts.me
        self._awake = parts.awake
        self._image = parts.image
        self._proposer = parts.proposer
        self._send_request = send_request
        self._total_replica_size = total_replica_size
        self._led_segments = led_segments
        self._balance_progress = balance_progress
        self._heard_ms_ago = heard_ms_ago
        self._is_copy = is_copy
        self._disk = parts.disk
        self._metrics = parts.metrics
        self._fault = fault
        self._internal_address = internal_address
        self._unreachable = unreachable
        self._shared_work = SharedWork()

    async def answer_node(self, request: DescribeNodeRequest, peer: Peer) -> DescribeNodeResponse:
        """Report this node's own status."""
        kind = DescribeNodeRequest, request.lists_open_segments
        return await self._shared_work.outcome(kind, partial(self._own_details, request))

    async def _own_details(self, request: DescribeNodeRequest) -> DescribeNodeResponse:
        open_segments = await self._led_segments() if request.lists_open_segments else []
        progress = self._balance_progress()
        entries, size_bytes = await self._total_replica_size()
        space = self._disk.space()
        sync_s = self._disk.usual_sync_s
        fault = self._fault() or Fault(FaultyPart.NONE, "")

        return DescribeNodeResponse(
            version=walrusmq.__version__,
            segments_led=self._image.led_counts[self._me.node_id],
            entries=entries,
            size_bytes=size_bytes,
            heard=[HeardNode(node_id=node_id, heard_ms_ago=ms) for node_id, ms in self._heard_ms_ago().items()],
            disk_problem=fault.text,
            faulty_part=fault.part,
            is_abstaining=self._is_copy(),
            disk_free_bytes=space.free_bytes,
            disk_total_bytes=space.total_bytes,
            partitions_to_move=self._metrics.partitions_to_move,
            bytes_to_move=self._metrics.bytes_to_move + progress.planned_bytes,
            calm_checks=progress.calm_checks,
            idle_checks=progress.idle_checks,
            open_segments=open_segments,
            unreachable_nodes=self._unreachable(),
            slow_sync_ms=round(sync_s * 1000) if sync_s >= SLOW_SYNC_S else 0,
        )

    async def answer_members(self, request: DescribeMembersRequest, peer: Peer) -> DescribeMembersResponse:
        """Report this node's view of the members. Only the controller knows the others' log positions."""
        return self.own_view()

    def own_view(self) -> DescribeMembersResponse:
        """How this node sees the members."""
        core = self._proposer.log.core
        return DescribeMembersResponse(
            error_code=ErrorCode.NOT_CONTROLLER if core.leadership is None else ErrorCode.NONE,
            controller_id=core.leader,
            term=core.term,
            log_end=core.commit + 1,
            members=[self._member_state(member) for member in core.configuration.members],
            is_copy=self._is_copy(),
        )

    def _member_state(self, member: QuorumMember) -> MemberState:
        core = self._proposer.log.core
        state = MemberState(node_id=member.node_id, is_voter=member.is_voter, log_end=UNKNOWN)
        if member.node_id == self._me.node_id:
            state.log_end = core.log.persisted_index + 1
            state.heard_ms_ago = 0
            state.has_committed = True
        elif core.leadership is not None:
            match_index = core.leadership.match_index(member.node_id)
            heard_s = core.leadership.heard_s(member.node_id)
            state.log_end = match_index + 1
            state.has_committed = match_index >= core.commit
            ago_s = self._awake.monotonic() - heard_s
            state.heard_ms_ago = NEVER if ago_s == float("inf") else int(ago_s * 1000)
        return state

    async def describe_members(self, *, is_fresh: bool = False) -> DescribeMembersResponse:
        """Each member's position in the metadata log, from the controller or, failing that, from this node.

        Concurrent callers share one request. With ``is_fresh``, a request sent before this call isn't reused.
        """
        own = self.own_view()
        if not own.error_code or own.controller_id == NOBODY:
            return own

        async def ask() -> DescribeMembersResponse:
            reported: DescribeMembersResponse = await self._send_request(
                own.controller_id, DescribeMembersRequest(), TIMEOUT_MS
            )
            return reported

        outcome = self._shared_work.fresh_outcome if is_fresh else self._shared_work.outcome
        try:
            reported = await outcome(DescribeMembersRequest, ask)
        except TransportError:
            return own
        return own if reported.error_code else reported

    async def describe_nodes(self, address_of: Callable[[int], HostPort | None]) -> DescribedNodes:
        """All nodes of the cluster, live or not, with the reports that arrive within `TIMEOUT_MS`.

        ``address_of`` returns a node's address for the requesting client.
        """
        log = self._proposer.log
        ids = sorted(self._image.nodes.keys() | {member.node_id for member in log.configuration.members})
        responses = dict(zip(ids, await asyncio.gather(*map(self._details_of, ids)), strict=True))
        info = {
            node_id: response for node_id, response in responses.items() if isinstance(response, DescribeNodeResponse)
        }
        problems = [
            f"node {node_id} didn't report its status: {response}"
            for node_id, response in responses.items()
            if isinstance(response, str) and self._image.is_live(node_id)
        ]

        controller = log.leader
        heard = {node.node_id: node.heard_ms_ago for node in info[controller].heard} if controller in info else {}
        if log.is_alone:
            heard = {self._me.node_id: 0}
        elif controller == NOBODY:
            problems.append("there is no controller now: showing the last known state of the nodes")
        elif controller not in info:
            problems.append(f"the controller, node {controller}, doesn't answer: heartbeat times are unknown")

        details = [self._details(node_id, info.get(node_id), heard) for node_id in ids]
        for row in details:
            row.host, row.port = address_of(row.node_id) or ("", 0)
        return DescribedNodes(details, problems)

    async def _details_of(self, node_id: int) -> DescribeNodeResponse | str:
        """A node's own report, or the reason why it is missing."""
        try:
            response: DescribeNodeResponse = await self._send_request(node_id, DescribeNodeRequest(), TIMEOUT_MS)
        except TransportError as error:
            return str(error)
        return response if not response.error_code else str(response.error_message)

    def _details(self, node_id: int, info: DescribeNodeResponse | None, heard: dict[int, int]) -> NodeDetails:
        state = self._state(node_id)
        if state is State.LIVE and info is None and node_id not in heard:
            state = State.SILENT
        elif state is State.LIVE and is_told_to_drain(self._image, node_id):
            state = State.DRAINING

        details = NodeDetails(node_id=node_id, state=state.value, session_age_ms=heard.get(node_id, -1))
        log = self._proposer.log
        registered = self._image.nodes.get(node_id)
        member = log.configuration.member(node_id)

        if member is not None:
            details.is_voter = member.is_voter
            details.internal_host = member.host
            details.internal_port = member.port
        if log.is_alone:  # its log may hold an outdated address
            details.internal_host, details.internal_port = self._internal_address()

        if registered is not None:
            details.version = registered.software_version
            details.segments_led = self._image.led_counts[node_id]
            details.rack = registered.rack or ""
            details.highest_feature_level = registered.highest_feature_level

        if info is not None:
            details.partitions_to_move = info.partitions_to_move
            details.bytes_to_move = info.bytes_to_move
            details.calm_checks = info.calm_checks
            details.idle_checks = info.idle_checks
            details.version = info.version
            details.disk_problem = info.disk_problem
            details.faulty_part = info.faulty_part
            details.entries = info.entries
            details.size_bytes = info.size_bytes
            details.slow_sync_ms = info.slow_sync_ms
            details.is_abstaining = info.is_abstaining
            details.unreachable_nodes = info.unreachable_nodes
        return details

    def _state(self, node_id: int) -> State:
        registered = self._image.nodes.get(node_id)
        if registered is not None:
            return State.LIVE if registered.is_live else State.DEAD
        return State.LEAVING if node_id in self._image.removed_nodes else State.JOINING
