"""How a node joins a cluster, and later checks that it is still a member.

To join, it contacts any member, and retries until the controller admits it.

A running node sees its own removal in the metadata log. But a node that was removed while it was down no longer
receives the log. So a node that finds no controller for a while asks its peers whether it is still a member. It keeps
voting until a controller confirms the removal.

That request also carries the node's address. So a node also sends it when the log has an outdated address for it. If
all nodes have moved, they find each other through the ``join`` setting. If another process still runs under the node's
id, this one was started from a copy of its folder, and exits.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import count
from types import MappingProxyType
from typing import NamedTuple

from walrusmq.broker.cluster.errors import JoinRefused, NoClusterYet
from walrusmq.broker.cluster.relays import CALL_TIMEOUT_MS
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import (
    NoCommonVersion,
    NotJoined,
    SecretNeeded,
    ShunnedCluster,
    TransportError,
    WrongSecret,
)
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse
from walrusmq.runtime.network.address import Address, HostPort
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import aligned_delay_s

logger = logging.getLogger("walrusmq.cluster")

CHECK_EVERY_S = 0.5
LEADERLESS_CHECKS = 3
"""How many checks must find no leader before the others are asked. An election takes less time."""
MAX_CHECKS_BETWEEN = 10
"""While nobody knows a controller, the node first asks at nearly every check, and later once in this many."""
CHECKS_PER_ANNOUNCEMENT = 2
"""The nodes in ``join`` are greeted once in this many checks.

A founder that has lost its data folder listens for longer than that, so it hears a greeting (see ``founding``).
"""
MAX_ASKED = 64
"""The limit on addresses that one attempt asks: the members, the nodes in ``join``, and any redirects."""
RETRY_S = 0.2
MAX_RETRY_S = 2.0
WARN_AFTER_S = 1.0
"""Shorter problems aren't logged, because nodes that start together take a moment to find each other."""
FINAL = (
    ErrorCode.INCONSISTENT_CLUSTER_ID,
    ErrorCode.DUPLICATE_BROKER_REGISTRATION,
    ErrorCode.BROKER_ID_NOT_REGISTERED,
    ErrorCode.UNSUPPORTED_VERSION,
    ErrorCode.INVALID_CONFIG,
)
FINAL_HELLOS = (WrongSecret, SecretNeeded, NoCommonVersion)


class JoinResult(NamedTuple):
    """The result of joining a cluster."""

    node_id: int
    cluster_id: str
    members: dict[int, Address]
    """The other members' addresses, used until the log has them."""
    has_zero_epochs: bool = False
    replaces: tuple[int, int] | None = None
    """See `NodeIdentity.replaces`."""
    names: Mapping[int, str] = MappingProxyType({})
    """The names that the controller uses to dial the members."""


class Joining:
    """Retries until a controller admits this node, or it is permanently refused."""

    def __init__(
        self,
        transport: Transport,
        request_for: Callable[[HostPort], Awaitable[JoinClusterRequest]],
        seeds: Sequence[HostPort],
    ) -> None:
        self._transport = transport
        self._request_for = request_for
        self._seeds = [Address(*seed) for seed in seeds]
        self._unjoined: set[Address] = set()
        """The nodes that have answered in this round that they belong to no cluster."""

    async def join(self, *, may_found: bool = False) -> JoinResult:
        """Join, however long that takes.

        Raises JoinRefused, ShunnedCluster, and NoClusterYet if this node ``may_found`` one.
        """
        reported: dict[Address, str] = {}
        backoff = Backoff(RETRY_S, MAX_RETRY_S)
        loop = asyncio.get_running_loop()
        began_s = loop.time()

        while True:
            self._unjoined.clear()
            for seed in self._seeds:
                try:
                    joined, problem = await self._ask(seed)
                except FINAL_HELLOS as error:
                    raise JoinRefused(f"{seed}: {error}") from error
                if joined is not None:
                    return joined

                if problem != reported.get(seed) and loop.time() - began_s >= WARN_AFTER_S:
                    logger.warning("can't join the cluster yet, retrying (setting join): %s", problem)
                    reported[seed] = problem

            if may_found and self._unjoined.issuperset(self._seeds):
                raise NoClusterYet
            await backoff.sleep()

    async def _ask(self, address: Address) -> tuple[JoinResult | None, str]:
        """Ask one member, then the controller that it names. Returns the outcome, or why there is none yet."""
        request = await self._request_for(address)
        asked: set[Address] = set()
        while address not in asked:
            asked.add(address)
            try:
                response = await self._transport.ask(address, request, CALL_TIMEOUT_MS * 3)
            except (*FINAL_HELLOS, ShunnedCluster):
                raise
            except TransportError as error:
                if isinstance(error, NotJoined):
                    self._unjoined.add(address)
                return None, f"{address}: {error}"

            if response.error_code == ErrorCode.NONE:
                return _read_join_result(response), ""
            if response.error_code in FINAL:
                raise JoinRefused(f"{address} refuses: {response.error_message}")

            controller = controller_in(response)
            if controller is None:
                return None, f"{address}: {response.error_message}"
            address = controller
        return None, f"{address} doesn't know a reachable controller"


def _read_join_result(response: JoinClusterResponse) -> JoinResult:
    replaces = (response.replaced_node_id, response.replaced_incarnation) if response.replaced_node_id >= 0 else None
    members = members_in(response)
    names = {member.node_id: member.name for member in response.members}
    return JoinResult(
        node_id=response.node_id,
        cluster_id=response.cluster_id or "",
        members=members,
        has_zero_epochs=response.has_zero_epochs,
        replaces=replaces,
        names=names,
    )


def members_in(response: JoinClusterResponse) -> dict[int, Address]:
    """The members and addresses in a response."""
    return {member.node_id: Address(member.host, member.port) for member in response.members}


def controller_in(response: JoinClusterResponse) -> Address | None:
    """The controller's address in a response, if there is one."""
    for member in response.members:
        if member.node_id == response.controller_id:
            return Address(member.host, member.port)
    return None


class _Outage(NamedTuple):
    """How long a node has had no controller, counted in checks. See `MAX_CHECKS_BETWEEN` for when it asks."""

    checks: int = 0
    checks_between: int = 1

    @property
    def is_question_due(self) -> bool:
        return self.checks >= LEADERLESS_CHECKS and (self.checks - LEADERLESS_CHECKS) % self.checks_between == 0

    def one_check_later(self) -> _Outage:
        return self._replace(checks=self.checks + 1)

    def after_question(self) -> _Outage:
        return self._replace(checks_between=min(self.checks_between + 1, MAX_CHECKS_BETWEEN))


class Membership:
    """Detects that this node was removed, or that the log has an outdated address for it."""

    def __init__(
        self,
        parts: NodeParts,
        transport: Transport,
        *,
        request: Callable[[], JoinClusterRequest],
        admit: Callable[[JoinClusterRequest], Awaitable[JoinClusterResponse]],
        introduce: Callable[[dict[int, Address]], None],
        withdraw: Callable[[], None],
        removal_confirmed: Callable[[], None],
    ) -> None:
        """``request`` is this node's own join request. ``admit`` handles it locally.

        ``introduce`` receives the controller's member list, which may be ahead of the local log. ``withdraw`` is called
        when the log says that the node was removed, ``removal_confirmed`` when a controller does: the node may then
        exit.
        """
        self._me = parts.me
        self._settings = parts.settings
        self._image = parts.image
        self._proposer = parts.proposer
        self._lifecycle = parts.lifecycle
        self._transport = transport
        self._request = request
        self._admit = admit
        self._introduce = introduce
        self._withdraw = withdraw
        self._removal_confirmed = removal_confirmed

    @property
    def is_removed(self) -> bool:
        """Whether the log says that this node was removed."""
        return self._me.node_id in self._image.removed_nodes

    @property
    def is_elsewhere(self) -> bool:
        """Whether the log is known to have a different address for this node."""
        me = self._proposer.log.configuration.member(self._me.node_id)
        here = self._transport.identity.reached_at
        return me is not None and here is not None and here != Address(me.host, me.port)

    def withdraw_if_removed(self) -> None:
        """Called when the nodes in the image change."""
        if self.is_removed:
            self._withdraw()

    async def watch(self) -> None:
        """Run until a controller says that this node isn't a member, or its id is live elsewhere."""
        outage = _Outage()
        for check in count(1):
            await asyncio.sleep(aligned_delay_s(CHECK_EVERY_S))
            has_controller = self._proposer.log.leader != NOBODY
            outage = _Outage() if has_controller else outage.one_check_later()
            if has_controller and check % CHECKS_PER_ANNOUNCEMENT == 0:
                await self._announce_to_seeds()

            may_report_move = (has_controller or check == 1) and not self._proposer.log.is_alone
            if self.is_removed or outage.is_question_due or (may_report_move and self.is_elsewhere):
                outage = outage.after_question()
                if await self._ends_membership():
                    return

    async def _ends_membership(self) -> bool:
        """Ask a controller, and end this node if it is no member, or its id is live elsewhere."""
        try:
            is_no_member = await self._is_no_member()
        except JoinRefused as refusal:
            if self._lifecycle.is_serving:
                logger.error("%s", refusal)
            self._lifecycle.fail(refusal)
            return True

        if is_no_member:
            self._removal_confirmed()
        return is_no_member

    async def _announce_to_seeds(self) -> None:
        """While any node is dead, tell the nodes in ``join`` where this one is.

        The founder has no ``join``. If all addresses changed while it was down, it can't find the others by itself.
        """
        if not self._settings.join or all(node.is_live for node in self._image.nodes.values()):
            return
        for seed in self._settings.join:
            try:
                await self._ask(Address(*seed))
            except TransportError as error:
                logger.debug("telling %s where this node is: %s", seed, error)

    async def _is_no_member(self) -> bool:
        """Ask a controller whether this node was removed. If it wasn't, the controller learns its address.

        Raises JoinRefused if another process is live under this node's id.
        """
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
            if response.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION:
                raise JoinRefused(response.error_message)
            if response.error_code == ErrorCode.NONE:
                self._introduce(members_in(response))
                return False
            controller = controller_in(response)
            if controller is not None:
                to_ask.insert(0, controller)
        return False

    async def _ask(self, address: Address | None) -> JoinClusterResponse:
        """Send the request to an address. If the address is None or this node's own, answer the request locally."""
        if address is None or address == self._transport.identity.reached_at:
            return await self._admit(self._request())
        response: JoinClusterResponse = await self._transport.ask(address, self._request(), CALL_TIMEOUT_MS)
        return response
