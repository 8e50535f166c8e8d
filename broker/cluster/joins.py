"""The controller's side of membership: it admits nodes, and chooses the voters."""

import asyncio
import logging
from itertools import count

from walrusmq.broker.cluster.errors import NEEDS_MAJORITY, RemovedFromCluster
from walrusmq.broker.cluster.replacement import may_return, nodes_with_same_address, predecessor
from walrusmq.broker.data_folder import FORMAT_VERSION
from walrusmq.broker.metadata.capabilities import check_protections
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.metadata.refusals import ProtectionMissing
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.voters import next_change
from walrusmq.consensus.raft.configuration import AddLearner, Change, MoveMember
from walrusmq.consensus.raft.errors import ChangeRefused, NotLeader
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse, Member
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.sockets import is_wildcard
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.cluster")

PROMOTE_WITHIN_ENTRIES = 100
"""A learner this close to the end of the log has caught up. A lagging voter would slow down the others."""
VOTER_LOST_S = 600.0
"""A voter may lose its vote after being silent this long. A restart or a network repair takes less."""
VOTER_CHECK_S = 0.05
CHANGE_RETRY_S = 0.1
CHANGE_TRIES = 20
"""How many times a membership change is tried. It is refused while the previous one is in progress."""
MAX_HANDED_OUT = 1024
"""How many assigned ids are remembered, in case a node retries."""
MAX_NODE_ID = 2**31 - 1


class Joins:
    """Admits new nodes as learners, and changes the voters. It exists on every node, but acts on the controller."""

    def __init__(self, parts: NodeParts) -> None:
        self._me = parts.me
        self._awake = parts.awake
        self._image = parts.image
        self._proposer = parts.proposer
        self._handed_out: BoundedDict[bytes, int] = BoundedDict(MAX_HANDED_OUT)
        self._tasks = Tasks(logger)
        self._is_changing = False
        self._next_check_s = 0.0

    async def stop(self) -> None:
        """Cancel all tasks."""
        await self._tasks.end()

    async def admit(self, request: JoinClusterRequest) -> JoinClusterResponse:
        """Admit a node as a learner, or update the address of a returning member."""
        log = self._proposer.log
        if log.may_serve and any(node.id in self._running() for node in nodes_with_same_address(request, self._image)):
            # A node with the same advertised address seems to be running. It may have just died, and be rejoining with
            # an empty folder. So ask for frequent heartbeats, and wait to see whether that node still answers.
            log.end_idle()
            await asyncio.sleep(log.core.config.election_min_s)

        if log.leader == NOBODY:
            return self._answer_join(ErrorCode.NOT_CONTROLLER, f"it knows no controller. {NEEDS_MAJORITY}")
        if not log.may_serve or (request.cluster_id is None and self._awaits_own_profile()):
            return self._answer_join(ErrorCode.NOT_CONTROLLER, "it isn't the controller, or isn't ready yet")

        running = self._running()
        replaced = predecessor(request, self._image, log.configuration, running)
        was_lost = request.cluster_id is None and request.node_id in self._me.lost_nodes
        if (replaced is not None or was_lost) and self._is_used(request.node_id):
            # The node gets a new id, because it has forgotten the votes that it cast under its old id.
            request.node_id = -1

        problem = self._problem_with(request)
        if problem is not None:
            return self._answer_join(*problem)

        node_id = request.node_id if request.node_id >= 0 else self._id_for(request)
        known = log.configuration.member(node_id)
        here = Address(request.host, request.port)
        change: Change | None = None
        if known is None:
            change = AddLearner(node_id, request.host, request.port)
        elif here != (known.host, known.port) and not is_wildcard(here):
            change = MoveMember(node_id, request.host, request.port)

        try:
            if change is not None:
                await self._change(change)
        except (NotLeader, ChangeRefused, KafkaError) as error:
            return self._answer_join(ErrorCode.REQUEST_TIMED_OUT, str(error))

        if known is None:
            logger.info("node %d joined from %s:%d", node_id, request.host, request.port)
            if len(log.configuration.members) == 2:
                logger.warning(
                    "with two nodes, only node %d can be the controller: add a third to tolerate a node failure",
                    self._me.node_id,
                )

        response = self._answer_join(ErrorCode.NONE, None, node_id)
        # The replaced node's last registration may have been applied meanwhile, so read its incarnation again.
        if replaced is not None:
            replaced = predecessor(request, self._image, log.configuration, running)
        if replaced is not None:
            logger.warning("node %d has an empty data folder, and replaces node %d", node_id, replaced.id)
            response.replaced_node_id = replaced.id
            response.replaced_incarnation = replaced.incarnation
        return response

    def _awaits_own_profile(self) -> bool:
        """Whether the cluster has yet to record its settings, as it is being founded or upgraded. New nodes wait."""
        own = self._image.nodes.get(self._me.node_id)
        if own is None:
            return not self._image.nodes
        return own.profile is None

    def _running(self) -> set[int]:
        """This node, and the live nodes that it has heard from within an election time."""
        core = self._proposer.log.core
        assert core.leadership is not None, "only the leader tracks the other nodes"
        heard = core.leadership.heard_within(core.config.election_min_s, self._awake.monotonic())
        return set(filter(self._image.is_live, heard)) | {self._me.node_id}

    def _problem_with(self, request: JoinClusterRequest) -> tuple[ErrorCode, str] | None:
        """Why a node can't be admitted."""
        here = Address(request.host, request.port)
        if not here.is_possible or (is_wildcard(here) and request.cluster_id is None):
            return ErrorCode.INVALID_REQUEST, f"other nodes can't reach this node at {here}"
        if request.cluster_id is not None and request.cluster_id != self._me.cluster_id:
            return (
                ErrorCode.INCONSISTENT_CLUSTER_ID,
                f"the data folder belongs to cluster {request.cluster_id}, and this is {self._me.cluster_id}: "
                "start the node with its own cluster's address in join, or with another data.dir",
            )

        if request.feature_level < self._image.feature_level or request.format_version < FORMAT_VERSION:
            return (
                ErrorCode.UNSUPPORTED_VERSION,
                f"the cluster is at feature level {self._image.feature_level}, and WalrusMQ {request.version} "
                f"supports levels up to {request.feature_level}: start the node with a newer version, or without "
                "feature.level.max",
            )

        if request.cluster_id is not None and not self._proposer.log.is_member(request.node_id):
            # A node that registered was once a member. If it isn't now, it was removed, or dropped in a recovery.
            if request.node_id in self._image.removed_nodes or request.node_id in self._image.nodes:
                return ErrorCode.BROKER_ID_NOT_REGISTERED, str(RemovedFromCluster(request.node_id))
            # a controller that is being replaced may not have heard of it yet
            return ErrorCode.REQUEST_TIMED_OUT, f"this controller doesn't know node {request.node_id}"
        if request.cluster_id is not None and request.node_id in self._image.removed_nodes:
            return ErrorCode.REQUEST_TIMED_OUT, f"node {request.node_id} is being removed from the cluster"

        if request.cluster_id is None and self._is_taken(request):
            is_gone = request.node_id in self._image.removed_nodes
            whose = "belonged to a node that has been removed" if is_gone else "belongs to another node"
            return (
                ErrorCode.DUPLICATE_BROKER_REGISTRATION,
                f"node id {request.node_id} {whose}: choose another node.id, or leave it out",
            )

        try:
            check_protections(self._image, request.absent_protections)
        except ProtectionMissing as error:
            return error.code, str(error)
        return None

    def _is_taken(self, request: JoinClusterRequest) -> bool:
        if request.node_id in self._image.removed_nodes:
            return True
        if request.node_id < 0 or self._handed_out.get(request.start_id) == request.node_id:
            return False

        member = self._proposer.log.configuration.member(request.node_id)
        if member is None:
            return request.node_id in self._image.nodes
        # the same node may retry: the first response was lost, or it stopped before storing it
        is_same = (member.host, member.port) == (request.host, request.port) and not member.is_voter
        return not is_same or request.node_id in self._image.nodes

    def _is_used(self, node_id: int) -> bool:
        return node_id in self._image.nodes or node_id in self._image.removed_nodes

    def _id_for(self, request: JoinClusterRequest) -> int:
        """The next free id. A retried request gets the same one."""
        known = self._handed_out.get(request.start_id)
        if known is None or known in self._image.removed_nodes:
            members = self._proposer.log.configuration.members
            taken = {member.node_id for member in members} | self._image.nodes.keys()
            taken |= self._image.removed_nodes
            taken |= set(self._handed_out.values())  # nodes that join at this moment may not be members yet
            known = max(taken, default=0) + 1
            if known > MAX_NODE_ID:
                known = next(node_id for node_id in count(1) if node_id not in taken)

            for member in members:
                is_same_address = (member.host, member.port) == (request.host, request.port)
                if is_same_address and not member.is_voter and not self._is_used(member.node_id):
                    known = member.node_id

            self._handed_out[request.start_id] = known
        return known

    async def _change(self, change: Change) -> None:
        """Change the membership, with retries. Raises the errors of `MetadataLog.change_members`."""
        await propose_with_retries(
            self._proposer.log.change_members,
            lambda: change,
            retry_on=ChangeRefused,
            pause_s=CHANGE_RETRY_S,
            max_tries=CHANGE_TRIES,
        )

    def _answer_join(self, code: ErrorCode, message: str | None, node_id: int = -1) -> JoinClusterResponse:
        """Build a response. A refusal never redirects to this node, whose address in the log may be outdated."""
        leader = self._proposer.log.leader
        return JoinClusterResponse(
            error_code=code,
            error_message=message,
            cluster_id=self._me.cluster_id,
            has_zero_epochs=self._image.has_zero_epochs,
            node_id=node_id,
            controller_id=NOBODY if code != ErrorCode.NONE and leader == self._me.node_id else leader,
            members=[
                Member(node_id=member.node_id, host=member.host, port=member.port)
                for member in self._proposer.log.configuration.members
            ],
        )

    def on_change(self, now_s: float) -> None:
        """Start the next voter change, if one is needed."""
        core = self._proposer.log.core
        if self._is_changing or now_s < self._next_check_s or core.configuration_index > core.commit:
            return
        self._next_check_s = now_s + VOTER_CHECK_S

        members = core.configuration
        leadership = core.leadership
        assert leadership is not None, "only the leader changes the members"
        quiet_s = {member.node_id: now_s - leadership.heard_s(member.node_id) for member in members.members}
        quiet_s[self._me.node_id] = 0.0
        silent = {node_id for node_id, for_s in quiet_s.items() if for_s > core.config.election_max_s}

        able = {
            learner
            for learner in members.learners - silent
            if self._image.is_live(learner) and leadership.match_index(learner) + PROMOTE_WITHIN_ENTRIES >= core.commit
        }
        lost = {node_id for node_id, for_s in quiet_s.items() if for_s > VOTER_LOST_S}
        if able:  # a dead node that has been replaced needn't be waited for
            lost |= {node.id for node in self._image.nodes.values() if node.is_leaving and not node.is_live} & silent

        change = next_change(
            members,
            self._me.node_id,
            leaving=self._image.removed_nodes,
            able=able,
            silent=silent,
            lost=lost,
            absent={learner for learner in members.learners - able if may_return(learner, self._image, members)},
            layout=layout_of(self._image),
        )
        if change is not None:
            self._is_changing = True
            self._tasks.run(self._change_voters(change), "changing who votes")

    async def _change_voters(self, change: Change) -> None:
        log = self._proposer.log
        try:
            await log.change_members(change)
        except (NotLeader, ChangeRefused, KafkaError) as error:
            logger.info("the voters can't be changed yet, retrying: %s", error)
        else:
            voters = sorted(log.configuration.voters)
            logger.info("the voters are now %s (voters: %d)", ", ".join(map(str, voters)), len(voters))
        finally:
            self._is_changing = False
