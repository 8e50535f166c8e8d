"""A node whose disk hangs or fails *steps aside*: it stops serving until the disk works again.

1. The node's heartbeats report the fault. If it is the controller, it hands that role to a healthy voter.
2. The controller gives permission only if a majority is healthy (``disk_failures``). A lone node never gets it.
3. The node gives up its lease, closes its clients' connections, and only then asks for its session to end.
4. Once the disk has been healthy for a while, the node registers again, catches up with the metadata, and serves.

A node that keeps its lease but can send batches to no other node, as with a wrong MTU, takes the same steps.
"""

import logging
from collections.abc import Callable
from math import inf
from typing import NamedTuple

from walrusmq.broker.cluster.disk_failures import DiskFailures
from walrusmq.broker.cluster.registration import Registration
from walrusmq.broker.metadata.commands import EndSession
from walrusmq.broker.node_parts import NodeParts
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.describe_cluster import FaultyPart
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatResponse
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.cluster")

FIRST_BACKOFF_S = 1.0
LONGEST_BACKOFF_S = 60.0
"""The longest time that a disk must stay healthy before its node returns to service.

The time doubles with each relapse, because a disk may pass the health probe but fail under real load.
"""
RELAPSE_S = 60.0
"""A fault is a relapse if it comes within this time after the node has returned to service."""
NO_REPLICATION_S = 3.0
"""How long a node may be unable to replicate. Its links reconnect within this time once the network works."""
NO_REPLICATION = "its heartbeats arrive, but its batches reach no other node: check its network, above all the MTU"


class Fault(NamedTuple):
    """Why a node steps aside."""

    part: FaultyPart
    text: str


class SteppingAside:
    """Takes this node out of service while its disk hangs or fails, and brings it back.

    While ``lifecycle.is_aside``, no client has a connection to this node.
    """

    def __init__(
        self,
        parts: NodeParts,
        registration: Registration,
        disk_failures: DiskFailures,
        reject_clients: Callable[[bool], None],
        cannot_replicate: Callable[[], bool],
    ) -> None:
        self._cannot_replicate = cannot_replicate
        self._no_replication_since_s = inf
        self._is_network_failing = False
        self._past_fault = Fault(FaultyPart.NONE, "")
        self._parts = parts
        self._disk = parts.disk
        self._lifecycle = parts.lifecycle
        self._registration = registration
        self._disk_failures = disk_failures
        self._reject_clients = reject_clients
        self._tasks = Tasks(logger)
        self._backoff = Backoff(FIRST_BACKOFF_S, LONGEST_BACKOFF_S)
        self._backoff_s = 0.0
        self._ended_incarnation = -1
        self._last_failure_s = self._returned_s = -inf

    async def stop(self) -> None:
        """Stop waiting for the controller."""
        await self._tasks.end()

    @property
    def reported_fault(self) -> Fault | None:
        """The fault to tell other nodes. It is reported until the node is about to return."""
        if not self._fault and self._registration.is_paused:
            part, text = self._past_fault
            return Fault(part, f"{text}, and must work for {max(self._backoff_s, 1):g} s first")
        return self._fault

    @property
    def problem(self) -> str:
        """The text of `reported_fault`, or empty."""
        fault = self.reported_fault
        return fault.text if fault else ""

    @property
    def _fault(self) -> Fault | None:
        if self._disk.fault:
            return Fault(FaultyPart.DISK, self._disk.problem)
        return Fault(FaultyPart.NETWORK, NO_REPLICATION) if self._is_network_failing else None

    def _check_network(self) -> None:
        now_s = self._parts.awake.monotonic()
        if self._cannot_replicate():
            self._no_replication_since_s = min(self._no_replication_since_s, now_s)
        else:
            self._no_replication_since_s = inf

        self._is_network_failing = now_s - self._no_replication_since_s >= NO_REPLICATION_S

    def check(self) -> None:
        """Transfer the controller's role, or return to service, as the faults require. Called before each heartbeat."""
        self._check_network()

        now_s = self._parts.clock.monotonic()
        if fault := self._fault:
            self._last_failure_s = now_s
            self._transfer_leadership(fault)

        if not self._lifecycle.is_aside:
            return
        if now_s <= self._last_failure_s + self._backoff_s or self._fault:
            self._registration.pause()  # the disk may have relapsed during a return
        elif self._registration.is_paused:
            self._registration.resume()
        elif self._registration.session.is_valid(now_s):
            logger.warning("this node is back, and serves clients again")
            self._lifecycle.is_aside = False
            self._returned_s = now_s
            self._reject_clients(False)

    def answered(self, response: NodeHeartbeatResponse) -> None:
        """Act on the controller's answer to a heartbeat."""
        if response.may_step_aside:
            self._step_aside()
        if self._registration.is_paused and response.live_incarnation > self._ended_incarnation:
            self._ended_incarnation = response.live_incarnation
            self._tasks.run(self._propose_end(response.live_incarnation), "ending this node's session")

    def _step_aside(self) -> None:
        """Stop serving, now that the controller has found a healthy majority without this node."""
        lifecycle = self._lifecycle
        fault = self._fault
        if not fault or lifecycle.is_aside or lifecycle.is_shutting_down or not lifecycle.is_serving:
            return

        is_relapse = self._parts.clock.monotonic() < self._returned_s + RELAPSE_S
        if not is_relapse:
            self._backoff.reset()
        self._backoff_s = self._backoff.advance_s() if is_relapse else 0.0

        logger.error(
            "this node steps aside, and other nodes take over its partitions and clients. It comes back by itself "
            "once the %s works. For now, %s",
            fault.part.name.lower(),
            fault.text,
        )

        past = f"the disk of {self._disk.folder} failed" if fault.part is FaultyPart.DISK else "its network failed"
        self._past_fault = Fault(fault.part, past)
        lifecycle.is_aside = True
        self._registration.pause()
        self._reject_clients(True)

    def _transfer_leadership(self, fault: Fault) -> None:
        log = self._parts.proposer.log
        if log.leadership is not None:
            self._disk_failures.record_heartbeat(self._parts.me.node_id, fault.text)
            log.give_way(self._disk_failures.prove_healthy_majority())

    async def _propose_end(self, incarnation: int) -> None:
        """Propose the end of this node's session. If the command is lost, the session expires anyway."""
        try:
            await self._parts.proposer.propose(EndSession(node_id=self._parts.me.node_id, incarnation=incarnation))
        except KafkaError as error:
            logger.debug("the end of this node's session isn't confirmed: %s", error)
