"""Permanent removal of a node. Any node can ask the controller, which checks that the removal is safe.

A live node is first marked as leaving, until other nodes have taken over all its data. A dead node can be removed if
its records have other replicas.

Then a command records the removal in the log. The controller takes the node out of the membership, with Raft's safe
single-server change. In between, the node serves no clients but keeps voting, because the others may need it for a
majority.
"""

import asyncio
import logging
from collections.abc import Callable, Set
from typing import NamedTuple

from walrusmq.broker.cluster.errors import DecommissionInProgress, LastVoter, NoMajorityLeft, RemovedFromCluster
from walrusmq.broker.cluster.leaving import HandOver, LeavingMarks, held_by, lost_with
from walrusmq.broker.cluster.peer_handlers import SendRequest
from walrusmq.broker.cluster.relays import CALL_TIMEOUT_MS
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import NEVER_REGISTERED, RemoveNode
from walrusmq.broker.metadata.image import ClusterImage, NodeInUse, NodeNotRegistered, StaleIncarnation
from walrusmq.broker.metadata.values_in_effect import pins_before_removal
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.errors import NoController
from walrusmq.consensus.raft.configuration import Configuration, RemoveMember
from walrusmq.consensus.raft.errors import ChangeRefused, NotLeader
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown, TransportError
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.internal.await_applied import AwaitAppliedRequest
from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest, RemoveNodeResponse
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.text.shell_commands import command
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.cluster")

REMOVE_TIMEOUT_S = 15.0
"""Longer than several elections, and shorter than clients wait for an answer (30 s)."""
RETRY_S = 0.05
NOTIFY_TIMEOUT_MS = 500
"""How long a removed node gets to see its removal in the log. After that, it has to ask."""
TRANSFER_TIMEOUT_S = 2.0
"""Longer than an election. After this, the leadership transfer is retried."""


def check_removable(node_id: int, image: ClusterImage, members: Configuration, reached: Set[int]) -> None:
    """Check that the cluster can run without a node. ``reached`` is the controller and the members that it hears from.

    Raises NodeNotRegistered, LastVoter, NoMajorityLeft.
    """
    if node_id in image.removed_nodes:
        raise NodeNotRegistered(f"node {node_id} has already been removed")
    if node_id not in image.nodes and members.member(node_id) is None:
        known = ", ".join(map(str, sorted(image.nodes)))
        raise NodeNotRegistered(f"there is no node {node_id}: the cluster has {known}")

    if image.is_live(node_id):  # a crashed node is declared dead before the controller misses its answers
        reached = reached - {node.id for node in image.nodes.values() if not node.is_live}
    if node_id in members.voters:
        staying = members.voters - {node_id} - image.removed_nodes
        if staying:
            _check_majority(node_id, staying, reached)
        elif not (members.learners & reached) - image.removed_nodes:
            raise LastVoter(f"node {node_id} is the only voter: without it there is no cluster")


def _check_majority(node_id: int, left: Set[int], reached: Set[int]) -> None:
    silent = sorted(left - reached)
    if 2 * len(silent) >= len(left):
        raise NoMajorityLeft(
            f"without node {node_id}, {counted(len(left), 'node')} would vote, and {len(silent)} of them"
            f" can't be reached ({', '.join(map(str, silent))}): that leaves no majority."
            " Start them first, or remove them first if they are lost"
        )


class Outcome(NamedTuple):
    """The result of a removal. The message is empty on success."""

    code: ErrorCode
    message: str


DONE = Outcome(ErrorCode.NONE, "")


class Removal:
    """Requests removals on any node, and carries them out on the controller."""

    def __init__(self, parts: NodeParts, send_request: SendRequest, has_no_lease: Callable[[int], bool]) -> None:
        self._slicer = parts.slicer
        self._has_no_lease = has_no_lease
        self._me = parts.me
        self._awake = parts.awake
        self._image = parts.image
        self._proposer = parts.proposer
        self._lifecycle = parts.lifecycle
        self._send_request = send_request
        self._tasks = Tasks(logger)
        self._marks = LeavingMarks(parts, self._tasks)
        self._hand_over = HandOver(parts, send_request)
        self._is_deciding = asyncio.Lock()
        self._is_changing = False
        self._proposed: dict[int, str] = {}
        """The nodes whose removal this node has proposed, each with a description of the records that will be lost."""
        self._image.subscribe(self._log_removal)

    async def stop(self) -> None:
        """Cancel all tasks."""
        await self._tasks.end()

    async def remove_node(self, request: RemoveNodeRequest) -> Outcome:
        """Ask the controller to remove a node, and wait until it has neither a registration nor a vote.

        If the controller dies meanwhile, the outcome is unknown, so the next controller is asked.
        """
        node_id = request.node_id
        log = self._proposer.log
        now_s = asyncio.get_running_loop().time
        until_s = now_s() + REMOVE_TIMEOUT_S
        outcome = await self._ask_controllers(request, until_s)
        if outcome.code != ErrorCode.NONE:
            return outcome

        if not await log.wait_until(lambda: self._is_known(node_id), until_s - now_s()):
            return Outcome(
                ErrorCode.REQUEST_TIMED_OUT, f"node {node_id} was removed; this node hasn't applied the change yet"
            )
        if node_id == self._me.node_id:  # it won't receive the remaining entries
            return outcome

        if not await log.wait_until(lambda: not self._is_member(node_id), until_s - now_s()):
            return Outcome(
                ErrorCode.REQUEST_TIMED_OUT,
                f"node {node_id} was removed, but remains a voter until there is a controller",
            )

        await self._proposer.others_have_applied()
        return outcome

    async def _ask_controllers(self, request: RemoveNodeRequest, until_s: float) -> Outcome:
        """Retry until a controller reports the outcome, or the timeout expires."""
        node_id = request.node_id
        is_uncertain = False
        while True:
            outcome = await self._ask_controller(request)
            is_uncertain = is_uncertain or outcome.code == ErrorCode.REQUEST_TIMED_OUT
            if outcome.code not in (ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT):
                break

            if is_uncertain and self._is_known(node_id):
                return DONE
            if asyncio.get_running_loop().time() >= until_s:
                if is_uncertain:
                    message = f"node {node_id} may or may not have been removed: {outcome.message}"
                    return Outcome(ErrorCode.REQUEST_TIMED_OUT, message)
                return outcome
            await asyncio.sleep(RETRY_S)

        if is_uncertain and outcome.code == ErrorCode.BROKER_ID_NOT_REGISTERED:
            # the previous controller removed it, and this node may not have applied that yet
            is_known = await self._proposer.log.wait_until(lambda: self._is_known(node_id), CALL_TIMEOUT_MS / 1000)
            return DONE if is_known else outcome
        return outcome

    async def _ask_controller(self, request: RemoveNodeRequest) -> Outcome:
        """Ask the current controller, which may be this node."""
        controller = self._proposer.log.leader
        if controller == NOBODY:
            return Outcome(ErrorCode.NOT_CONTROLLER, "the cluster has no controller now: nothing was done")
        try:
            response = await self._send_request(controller, request, CALL_TIMEOUT_MS)
        except NotSent as error:
            return Outcome(ErrorCode.NOT_CONTROLLER, f"the controller, node {controller}, can't be reached: {error}")
        except OutcomeUnknown as error:
            return Outcome(ErrorCode.REQUEST_TIMED_OUT, f"the controller, node {controller}, didn't answer: {error}")
        return Outcome(ErrorCode(response.error_code), response.error_message or "")

    def _is_known(self, node_id: int) -> bool:
        """Whether this node knows of the removal: from the log or, for its own removal, from a controller."""
        was_notified = node_id == self._me.node_id and isinstance(self._lifecycle.failure, RemovedFromCluster)
        return was_notified or node_id in self._image.removed_nodes

    def _is_member(self, node_id: int) -> bool:
        """Whether the node is in the committed membership."""
        core = self._proposer.log.core
        return core.configuration_at(core.commit).member(node_id) is not None

    async def answer(self, request: RemoveNodeRequest, peer: Peer) -> RemoveNodeResponse:
        """Record the removal in the log. `on_change` does the rest.

        Raises NoController if this node isn't the controller, DecommissionInProgress, NodeInUse, and the errors of
        `check_removable` and `Proposer.propose`.
        """
        node_id = request.node_id
        image = self._image
        async with self._is_deciding:
            core = self._proposer.log.core
            if not core.may_serve:
                raise NoController("this node isn't the controller, or isn't ready yet: nothing was done")
            if node_id in image.removed_nodes and core.configuration.member(node_id) is not None:
                return RemoveNodeResponse()  # its removal is already in progress

            check_removable(node_id, image, core.configuration, self._find_reachable_nodes())
            incarnation = image.nodes[node_id].incarnation if node_id in image.nodes else NEVER_REGISTERED
            if request.replaced_incarnation not in (0, incarnation):
                raise StaleIncarnation(f"node {node_id} has started again")

            lost = ""
            if not image.is_live(node_id):
                lost = await self._check_dead(request)
                await self._hand_over.reassign(node_id)
            elif request.replaced_incarnation:
                raise DecommissionInProgress(f"node {node_id} hasn't been declared dead yet")
            else:
                await self._check_live(node_id)

            self._proposed[node_id] = lost
            await self._propose(node_id, incarnation, loses_records=bool(lost))
        return RemoveNodeResponse()

    def _log_removal(self, change: MetadataChange) -> None:
        """Log a removal when it is applied, because a proposal can take effect even after it has timed out."""
        command = change.command
        if not isinstance(command, RemoveNode) or command.node_id not in self._proposed:
            return
        node_id = command.node_id
        lost = self._proposed.pop(command.node_id)
        if lost and command.loses_records:
            logger.error("node %d was removed from the cluster, with the only replica of %s", node_id, lost)
        elif node_id != self._me.node_id:  # a removed node logs its own removal
            logger.warning("node %d was removed from the cluster", node_id)

    async def _check_dead(self, request: RemoveNodeRequest) -> str:
        """Describe the records that removing a dead node loses.

        Raises NodeInUse unless the request accepts the loss, and DecommissionInProgress if the caller must retry.
        """
        node_id = request.node_id
        image = self._image
        lost = await self._slicer.run(lost_with(image, node_id))
        if not lost:
            return ""

        if request.loses_records:
            if not self._has_no_lease(node_id):  # it may only look dead, and still acknowledge records
                raise DecommissionInProgress(f"waiting until the lease of node {node_id} has ended")
            return lost

        if request.replaced_incarnation:
            await self._marks.keep(node_id)  # so that its other segments are repaired now

        way_out = f"give them up with {command('node remove', str(node_id), '--lose-records')}"
        raise NodeInUse(
            f"node {node_id} holds the only copy of {lost}. The records would be lost: start the node, so that it can "
            f"hand them over, or {way_out}"
        )

    async def _check_live(self, node_id: int) -> None:
        """Raise DecommissionInProgress while the node holds data."""
        image = self._image

        await self._hand_over.reassign(node_id)
        held = await self._slicer.run(held_by(image, node_id))
        if any(held):
            await self._marks.keep(node_id)
            dead = ", ".join(str(node.id) for node in image.nodes.values() if not node.is_live)
            hint = f" (it may have to wait for nodes that are down: {dead})" if dead else ""
            raise DecommissionInProgress(
                f"node {node_id} is handing over its data before it leaves. Left: {held}{hint}"
            )

    async def _propose(self, node_id: int, incarnation: int, *, loses_records: bool) -> None:
        image = self._image
        others = [node for node in image.nodes.values() if node.id != node_id]
        heirs = [node for node in others if node.is_live and not node.is_leaving] or others
        command = RemoveNode(
            node_id=node_id,
            incarnation=incarnation,
            loses_records=loses_records,
            heirs=sorted(node.id for node in heirs),
        )

        for pin in pins_before_removal(image, node_id):
            await self._proposer.propose(pin)

        try:
            await self._proposer.propose(command)
        except NodeInUse as error:
            if not image.is_live(node_id):
                raise
            raise DecommissionInProgress(f"{error}: retrying") from error  # The node has just been given new segments.

    def on_change(self) -> None:
        """Drop removed nodes from the membership, one at a time. This node goes last, once another one leads."""
        self._marks.on_change()
        if not self._image.removed_nodes:
            return

        core = self._proposer.log.core
        gone = [member.node_id for member in core.configuration.members if member.node_id in self._image.removed_nodes]
        if not gone or core.configuration_index > core.commit:
            return
        if self._is_changing:
            return

        self._is_changing = True
        others = [node_id for node_id in gone if node_id != self._me.node_id]
        if others:
            self._tasks.run(self._remove_member(others[0]), f"removing node {others[0]} from the membership")
        else:
            self._tasks.run(self._transfer_leadership(), "transferring leadership")

    async def _remove_member(self, node_id: int) -> None:
        try:
            await self._notify_removed(node_id)
            await self._proposer.log.change_members(RemoveMember(node_id))
            logger.info("node %d is no longer a member", node_id)
        except (NotLeader, ChangeRefused, KafkaError) as error:
            logger.info("node %d is still a member, retrying: %s", node_id, error)
        finally:
            self._is_changing = False

    async def _notify_removed(self, node_id: int) -> None:
        """Give the node a moment to see its removal in the log, before replication to it stops."""
        request = AwaitAppliedRequest(index=self._proposer.log.applied_index, timeout_ms=NOTIFY_TIMEOUT_MS)
        try:
            await self._send_request(node_id, request, NOTIFY_TIMEOUT_MS)
        except TransportError as error:
            logger.debug("couldn't tell node %d in time that it was removed, so it will ask: %s", node_id, error)

    async def _transfer_leadership(self) -> None:
        """Transfer leadership to another voter, because the controller itself is leaving."""
        try:
            log = self._proposer.log
            if log.leadership is not None:
                heirs = (log.configuration.voters & self._find_reachable_nodes()) - self._image.removed_nodes
                await log.transfer_leadership(heirs, TRANSFER_TIMEOUT_S)
        finally:
            self._is_changing = False

    def _find_reachable_nodes(self) -> set[int]:
        """This node, and the members heard from within an election timeout."""
        core = self._proposer.log.core
        assert core.leadership is not None, "only the leader tracks the other nodes"
        return core.leadership.heard_within(core.config.election_max_s, self._awake.monotonic())
