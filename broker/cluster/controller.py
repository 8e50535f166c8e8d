"""The controller's side of sessions: it answers heartbeats, and declares silent or crashed nodes dead."""

import asyncio
import logging

from walrusmq.broker.cluster.disk_failures import DiskFailures
from walrusmq.broker.cluster.liveness import Dead, Refusal, SessionWatch
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import EndSession, RegisterNode, RemoveNode, UnregisterNode
from walrusmq.broker.metadata.image import ImageReplaced, StaleIncarnation
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.cluster")

HEARTBEAT_REFUSALS = {
    Refusal.NOT_CONTROLLER: ErrorCode.NOT_CONTROLLER,
    Refusal.NOT_REGISTERED: ErrorCode.BROKER_ID_NOT_REGISTERED,
    Refusal.STALE_INCARNATION: ErrorCode.STALE_BROKER_EPOCH,
    Refusal.TOO_MANY: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
}


class Controller:
    """Ends the sessions of silent nodes.

    Every node has a `Controller`. It acts only while the node is Raft's leader, and has applied all earlier terms.
    """

    def __init__(self, parts: NodeParts) -> None:
        self._me = parts.me
        self._awake = parts.awake
        self._image = parts.image
        self._proposer = parts.proposer
        self._watch = SessionWatch(parts.settings.lease_ms / 1000, parts.settings.lease_margin_ms / 1000)
        self.disk_failures = DiskFailures(parts.proposer, parts.awake)
        self._tasks = Tasks(logger)
        self._was_alone = True
        self._reserves_used: dict[int, int] = {}
        """The percentage of its reserve that each voter has used, according to its last heartbeat."""

    def start(self) -> None:
        """Follow the image from here on."""
        self._image.subscribe(self._follow)
        self._watch_live_nodes()

    async def stop(self) -> None:
        """Cancel all tasks."""
        self._image.unsubscribe(self._follow)
        await self._tasks.end()

    def _watch_live_nodes(self) -> None:
        live = [(node.id, node.incarnation) for node in self._image.live_nodes]
        self._watch.restore(live, self._awake.monotonic())

    def on_change(self, now_s: float) -> bool:
        """Answer heartbeats, and declare nodes dead. Returns whether this node is the controller of a cluster now."""
        log = self._proposer.log
        core = log.core
        leadership = core.leadership

        # An earlier controller's entries must be applied, not just committed, because they may end a session.
        is_ready = leadership is not None and core.may_serve and log.applied_index >= leadership.first_index
        if is_ready != self._watch.is_controlling:
            if is_ready:
                self._watch.elected(now_s)
                level = logging.DEBUG if log.is_alone else logging.INFO
                logger.log(level, "node %d is the controller now (term %d)", self._me.node_id, core.term)
            else:
                for waiting in self._watch.deposed():
                    _answer(waiting.answer_to, self._build_refusal(Refusal.NOT_CONTROLLER))

        if not is_ready or log.is_alone:
            self._was_alone = True
            return False
        if self._was_alone:  # nobody has sent heartbeats until now
            self._was_alone = False
            self._watch.elected(now_s)

        for waiting, refusal in self._watch.confirmed(core.quorum_confirmed_s):
            if refusal is None:
                _answer(waiting.answer_to, NodeHeartbeatResponse(controller_id=self._me.node_id, term=core.term))
            else:
                _answer(waiting.answer_to, self._build_refusal(refusal))

        for dead in self._watch.tick(now_s):
            self._declare_dead(dead, "its heartbeats have stopped")
        return True

    @property
    def is_active(self) -> bool:
        """Whether this node is the controller, and ready."""
        return self._watch.is_controlling

    def has_crashed(self, node_id: int, incarnation: int) -> None:
        """End this incarnation's session without waiting for its lease."""
        if (dead := self._watch.crashed(node_id, incarnation)) is not None:
            self._declare_dead(dead, "its process is gone")

    def has_no_lease(self, node_id: int) -> bool:
        """Whether it is certain that the node accepts no records, even if it runs. Only the controller can know."""
        return self._watch.has_expired(node_id, self._awake.monotonic())

    def heard_ms_ago(self) -> dict[int, int]:
        """The time since each node's last heartbeat. Empty unless this node is the controller."""
        now_s = self._awake.monotonic()
        return {node_id: round((now_s - heard_s) * 1000) for node_id, heard_s in self._watch.heard_s().items()}

    async def heartbeat(self, request: NodeHeartbeatRequest, peer: Peer) -> NodeHeartbeatResponse:
        """Answer a node's heartbeat once a majority has confirmed that this node leads."""
        if request.node_id != peer.node_id:
            raise InvalidRequest(f"node {peer.node_id} can't send a heartbeat for node {request.node_id}")

        response: asyncio.Future[NodeHeartbeatResponse] = asyncio.get_running_loop().create_future()
        self.disk_failures.record_heartbeat(request.node_id, request.disk_problem)
        if request.disk_problem:
            self._proposer.log.end_idle()
        refusal = self._watch.heard(request.node_id, request.incarnation, self._awake.monotonic(), response)
        answer = await response if refusal is None else self._build_refusal(refusal)

        if request.disk_problem and not request.is_aside and request.node_id != self._me.node_id:
            answer.may_step_aside = bool(self.disk_failures.prove_healthy_majority())
        if request.disk_problem and self._image.is_live(request.node_id):
            answer.live_incarnation = self._image.nodes[request.node_id].incarnation
        answer.reserve_used_percent = self._majoritys_reserve_used(request)
        return answer

    def _majoritys_reserve_used(self, latest: NodeHeartbeatRequest) -> int:
        """Commands need a majority of the voters to store them, and only the ones that are live can."""
        reported = self._reserves_used | {latest.node_id: latest.reserve_used_percent}
        voters = self._proposer.log.configuration.voters
        self._reserves_used = {node_id: reported.get(node_id, 0) for node_id in voters if self._image.is_live(node_id)}

        majority = len(voters) // 2 + 1
        least_used = sorted(self._reserves_used.values())[:majority]
        return max(least_used, default=0)

    def _build_refusal(self, refusal: Refusal) -> NodeHeartbeatResponse:
        return NodeHeartbeatResponse(
            error_code=HEARTBEAT_REFUSALS[refusal],
            error_message=refusal.name,
            controller_id=self._proposer.log.leader,
            term=self._proposer.log.term,
        )

    def _declare_dead(self, dead: Dead, why: str) -> None:
        logger.log(self._log_level(dead), "declaring node %d dead: %s", dead.node_id, why)
        self._tasks.run(self._end_session(dead), f"ending the session of node {dead.node_id}")

    def _log_level(self, dead: Dead) -> int:
        """When a whole cluster stops, its nodes exit without ending their sessions."""
        return logging.INFO if self._image.is_stopping(dead.node_id) else logging.WARNING

    async def _end_session(self, dead: Dead) -> None:
        try:
            await self._proposer.propose(EndSession(node_id=dead.node_id, incarnation=dead.incarnation))
        except StaleIncarnation:
            return  # it has registered again or left, and the watch already knows
        except KafkaError as error:
            logger.log(self._log_level(dead), "couldn't record that node %d is dead: %s", dead.node_id, error)
            if error.code == ErrorCode.NOT_CONTROLLER:
                self._watch.not_ended(dead)

    def _follow(self, change: MetadataChange) -> None:
        command = change.command
        match command:
            case RegisterNode():
                self._watch.registered(command.node_id, change.index, self._awake.monotonic())
            case EndSession():
                self._watch.ended(command.node_id, command.incarnation)
            case UnregisterNode() | RemoveNode():
                self._watch.removed(command.node_id)
            case ImageReplaced():
                self._watch_live_nodes()


def _answer(future: asyncio.Future[NodeHeartbeatResponse], response: NodeHeartbeatResponse) -> None:
    if not future.done():
        future.set_result(response)
