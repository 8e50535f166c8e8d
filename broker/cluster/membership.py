"""How a node becomes a member of a cluster, and what a member asks the others about itself from then on.

To join, it asks any member, and goes on asking until the controller has taken it in.

Later it may see in the log that it was removed. But a node that was down, or cut off, doesn't get the log any more. So
a node that hears of no controller for a while asks the others whether it is still a member. Only a controller can say
no; until then the node's vote may be needed.

The same question says where the node is. So a node also asks it when the log has it at another address; and nodes that
have all moved find each other by asking where the setting ``join`` says.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.cluster.errors import JoinRefused
from walrusmq.broker.cluster.relays import CALL_TIMEOUT_MS
from walrusmq.broker.data_folder import Identity
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.runtime.sockets import HostPort
from walrusmq.broker.settings import Settings
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.address import Address
from walrusmq.consensus.transport.errors import SecretNeeded, TransportError, VersionsDoNotMeet, WrongSecret
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse

if TYPE_CHECKING:
    from walrusmq.consensus.transport.transport import Transport

logger = logging.getLogger("walrusmq.cluster")

LOOK_EVERY_S = 0.5
LEADERLESS_LOOKS = 3
"""So often nobody leads before the others are asked: an election takes less."""
MAX_LOOKS_BETWEEN = 10
"""Where nobody knows a controller, the others are asked less and less often, down to once in so many looks."""
MAX_ASKED = 64
"""Addresses in one go: those of the members, those in the setting ``join``, and those that are named there."""
ASK_AGAIN_S = 0.2
MAX_ASK_AGAIN_S = 2.0
TELL_AFTER_S = 1.0
"""A problem that passes by itself sooner isn't told: nodes that start together don't find each other at once."""
FINAL = (
    ErrorCode.INCONSISTENT_CLUSTER_ID,
    ErrorCode.DUPLICATE_BROKER_REGISTRATION,
    ErrorCode.BROKER_ID_NOT_REGISTERED,
    ErrorCode.UNSUPPORTED_VERSION,
)
FINAL_HELLOS = (WrongSecret, SecretNeeded, VersionsDoNotMeet)


class Joined(NamedTuple):
    """What a node is in the cluster that took it in."""

    node_id: int
    cluster_id: str
    members: dict[int, Address]
    """Where the others are, until the log tells that too."""


class Joining:
    """Asks until a controller says yes, or somebody says no for good."""

    def __init__(self, transport: Transport, request: JoinClusterRequest, seeds: Sequence[HostPort]) -> None:
        self._transport = transport
        self._request = request
        self._seeds = [Address(*seed) for seed in seeds]

    async def join(self) -> Joined:
        """Be taken in, however long that takes. Raises JoinRefused."""
        told = ""
        wait_s = ASK_AGAIN_S
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        while True:
            for seed in self._seeds:
                try:
                    joined, problem = await self._ask(seed)
                except FINAL_HELLOS as error:
                    raise JoinRefused(f"{seed}: {error}") from error
                if joined is not None:
                    return joined
                if problem != told and loop.time() - began_s >= TELL_AFTER_S:
                    logger.warning("can't join the cluster yet, retrying (setting join): %s", problem)
                    told = problem
            await asyncio.sleep(wait_s)
            wait_s = min(2 * wait_s, MAX_ASK_AGAIN_S)

    async def _ask(self, address: Address) -> tuple[Joined | None, str]:
        """Ask one member, and the controller that it names; gives the outcome, or why there is none yet."""
        asked: set[Address] = set()
        while address not in asked:
            asked.add(address)
            try:
                response = await self._transport.ask(address, self._request, CALL_TIMEOUT_MS * 3)
            except FINAL_HELLOS:
                raise
            except TransportError as error:
                return None, f"{address}: {error}"
            if response.error_code == ErrorCode.NONE:
                return Joined(response.node_id, response.cluster_id, members_in(response)), ""
            if response.error_code in FINAL:
                raise JoinRefused(f"{address} refuses: {response.error_message}")
            controller = controller_in(response)
            if controller is None:
                return None, f"{address}: {response.error_message}"
            address = controller
        return None, f"{address} doesn't know a reachable controller"


def members_in(response: JoinClusterResponse) -> dict[int, Address]:
    """Who the members are by an answer, and where."""
    return {each.node_id: Address(each.host, each.port) for each in response.members}


def controller_in(response: JoinClusterResponse) -> Address | None:
    """Where the controller is that an answer names, if it names one."""
    for member in response.members:
        if member.node_id == response.controller_id:
            return Address(member.host, member.port)
    return None


class Membership:
    """Watches for this node's own removal, and for a place where the log doesn't have it."""

    def __init__(
        self, me: Identity, settings: Settings, image: ClusterImage, proposer: Proposer, transport: Transport, *,
        request: Callable[[], JoinClusterRequest],
        take_in: Callable[[JoinClusterRequest], Awaitable[JoinClusterResponse]],
        introduce: Callable[[dict[int, Address]], None],
        withdraw: Callable[[], None],
        expelled: Callable[[], None],
    ) -> None:  # fmt: skip
        """``request`` is the node's own, by which a member says that it is there; ``take_in`` answers it here.

        ``introduce`` is told who the members are, by a controller's word: the log here may be behind that. ``withdraw``
        is called when the log says that the node was removed, ``expelled`` when a controller does: it may end then.
        """
        self._me = me
        self._settings = settings
        self._image = image
        self._proposer = proposer
        self._transport = transport
        self._request = request
        self._take_in = take_in
        self._introduce = introduce
        self._withdraw = withdraw
        self._expelled = expelled

    @property
    def is_removed(self) -> bool:
        """Whether the log says so."""
        return self._me.node_id in self._image.removed_nodes

    @property
    def is_elsewhere(self) -> bool:
        """Whether the log has this member at another address than its own, if it knows that."""
        me = self._proposer.log.core.configuration.member(self._me.node_id)
        here = self._transport.identity.reached_at
        return me is not None and here is not None and here != Address(me.host, me.port)

    def look(self) -> None:
        """The image has changed in what it says of nodes."""
        if self.is_removed:
            self._withdraw()

    async def watch(self) -> None:
        """Until the node was told by a controller that it is no member."""
        leaderless, wait = 0, 1
        while True:
            await asyncio.sleep(LOOK_EVERY_S)
            leaderless = leaderless + 1 if self._proposer.log.leader == NOBODY else 0
            if not leaderless:
                wait = 1
            is_due = leaderless >= LEADERLESS_LOOKS and (leaderless - LEADERLESS_LOOKS) % wait == 0
            has_moved = not leaderless and not self._proposer.log.is_alone and self.is_elsewhere
            if not (self.is_removed or is_due or has_moved):
                continue
            wait = min(wait + 1, MAX_LOOKS_BETWEEN)
            if await self._is_no_member():
                self._expelled()
                return

    async def _is_no_member(self) -> bool:
        """Whether some controller says so; one that says no knows now where this node is."""
        seeds = [Address(seed.host, seed.port) for seed in self._settings.join or ()]
        to_ask: list[Address | None] = [None, *self._transport.addresses, *seeds]
        asked: set[Address | None] = set()
        while to_ask and len(asked) < MAX_ASKED:
            address = to_ask.pop(0)
            if address in asked:
                continue
            asked.add(address)
            try:
                response = await self._ask(address)
            except TransportError as error:
                logger.debug("asking %s whether this node is a member: %s", address, error)
                continue
            if response.error_code == ErrorCode.BROKER_ID_NOT_REGISTERED:
                return True
            if response.error_code == ErrorCode.NONE:
                self._introduce(members_in(response))
                return False
            controller = controller_in(response)
            if controller is not None:
                to_ask.insert(0, controller)
        return False

    async def _ask(self, address: Address | None) -> JoinClusterResponse:
        """Have the question answered there, or, without an address, by this node: it may be the controller itself."""
        if address is None:
            return await self._take_in(self._request())
        response: JoinClusterResponse = await self._transport.ask(address, self._request(), CALL_TIMEOUT_MS)
        return response
