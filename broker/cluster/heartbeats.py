"""Keeps this node's session alive, by sending the controller heartbeats.

``liveness`` decides when a silent node is dead.
"""

import asyncio
import logging
from collections.abc import Callable
from math import inf

from walrusmq.broker.cluster.errors import NEEDS_MAJORITY
from walrusmq.broker.cluster.liveness import Heartbeat
from walrusmq.broker.cluster.peer_handlers import SendRequest
from walrusmq.broker.cluster.registration import Registration
from walrusmq.broker.cluster.relays import CALL_TIMEOUT_MS
from walrusmq.broker.cluster.stepping_aside import SteppingAside
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from walrusmq.runtime.work.tasks import Tasks, aligned_delay_s

logger = logging.getLogger("walrusmq.cluster")

HEARTBEAT_S = 0.1
MAX_OUTSTANDING_HEARTBEATS = 10
NO_CONTROLLER_BEATS = 100
"""An error is logged after this many heartbeat intervals without a controller. An election takes far less time."""
SESSION_ENDED = (ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED)


class Heartbeats:
    """Sends heartbeats on schedule, without waiting for earlier responses.

    The interval is `HEARTBEAT_S`. It is longer while the lease keeps being renewed and the disk is healthy. This
    doesn't delay the detection of a dead node, since the controller counts from the last heartbeat.
    """

    def __init__(
        self,
        parts: NodeParts,
        registration: Registration,
        aside: SteppingAside,
        send_request: SendRequest,
        live_until: Callable[[float], None],
    ) -> None:
        """``live_until`` is called with the expiry time of this node's session, or ``inf`` in a one-node cluster."""
        self._me = parts.me
        self._clock = parts.clock
        self._image = parts.image
        self._proposer = parts.proposer
        self._lifecycle = parts.lifecycle
        self._registration = registration
        self._aside = aside
        self._send_request = send_request
        self._live_until = live_until

        self._is_started = False
        self._beats_without_controller = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_resting = False
        """Whether the timer is set for the longer pause."""
        self._renewed: tuple[int, int] | None = None
        """The controller and the incarnation of the last heartbeat, if it has renewed the lease."""
        self._outstanding = Tasks(logger)

    def start(self) -> None:
        """Start sending, unless already started."""
        if not self._is_started:
            self._is_started = True
            session = self._registration.session
            if session.incarnation >= 0:  # the node was alone until now, and so its own controller
                session.answered(session.beat(self._clock.monotonic()))
            self._beat_in(HEARTBEAT_S)

    def wake_if_needed(self) -> None:
        """End a long pause early if a heartbeat has failed, or the controller, session or disk health has changed."""
        if self._is_resting and not self._is_stable():
            self._beat_in(0.0)

    async def stop(self) -> None:
        """Stop sending."""
        self._is_resting = False
        if self._timer is not None:
            self._timer.cancel()
        await self._outstanding.end()

    def update_lease(self) -> None:
        """Report to ``live_until`` when the session ends."""
        if self._me.incarnation >= 0:
            self._live_until(inf if self._proposer.log.is_alone else self._registration.session.valid_until_s)

    def _is_stable(self) -> bool:
        log = self._proposer.log
        is_renewed = self._renewed == (log.leader, self._registration.session.incarnation)
        return is_renewed and not (log.is_alone or self._aside.problem or self._lifecycle.is_aside)

    def _beat_in(self, pause_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._is_resting = pause_s > HEARTBEAT_S
        self._timer = asyncio.get_running_loop().call_later(pause_s, self._beat)

    def _beat(self) -> None:
        rest_s = self._proposer.log.core.config.idle_heartbeat_s
        # One unanswered heartbeat is normal, because the controller answers only after Raft's next heartbeat.
        may_rest = rest_s > HEARTBEAT_S and self._is_stable() and len(self._outstanding) <= 1
        self._beat_in(aligned_delay_s(rest_s) if may_rest else HEARTBEAT_S)
        self._send()

    def _send(self) -> None:
        self._aside.check()
        self.update_lease()

        session = self._registration.session
        controller = self._proposer.log.leader
        self._beats_without_controller = self._beats_without_controller + 1 if controller == NOBODY else 0
        if self._beats_without_controller == NO_CONTROLLER_BEATS:
            logger.error("this node finds no controller, and takes no records without one. %s", NEEDS_MAJORITY)

        has_news = session.incarnation >= 0 or self._aside.problem
        if controller == NOBODY or not has_news or len(self._outstanding) >= MAX_OUTSTANDING_HEARTBEATS:
            return
        if self._proposer.log.is_alone or self._me.node_id in self._image.removed_nodes:
            return

        self._outstanding.run(self._send_one(controller, session.beat(self._clock.monotonic())), "a heartbeat")

    async def _send_one(self, controller: int, heartbeat: Heartbeat) -> None:
        request = NodeHeartbeatRequest(
            node_id=self._me.node_id,
            incarnation=heartbeat.incarnation,
            applied_index=self._proposer.log.applied_index,
            disk_problem=self._aside.problem,
            is_aside=self._lifecycle.is_aside,
            reserve_used_percent=self._proposer.log.reserve.used_percent,
        )
        try:
            response: NodeHeartbeatResponse = await self._send_request(controller, request, CALL_TIMEOUT_MS)
        except TransportError as error:
            logger.debug("a heartbeat to node %d wasn't answered: %s", controller, error)
            self._record_outcome(None)
            return

        self._record_outcome((controller, heartbeat.incarnation) if response.error_code == ErrorCode.NONE else None)
        self._aside.answered(response)
        session = self._registration.session
        is_current = session.incarnation >= 0 and heartbeat.incarnation == session.incarnation
        if response.error_code == ErrorCode.NONE:
            self._proposer.shares.voters_used_percent = response.reserve_used_percent
            session.answered(heartbeat)
            self.update_lease()
        elif response.error_code in SESSION_ENDED and is_current:
            self._registration.renew()

    def _record_outcome(self, renewed: tuple[int, int] | None) -> None:
        self._renewed = renewed
        self.wake_if_needed()
