"""Knows from which leader a share consumer can fetch each partition now, and backs off from those that fail."""

import asyncio
from collections.abc import Callable
from functools import cached_property, partial

from walrusmq.client.consumer.group.consumer_protocol import Assigned
from walrusmq.client.errors import BrokerError, ClientError, ConnectError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.network.errands import Errands
from walrusmq.client.share.links import Links
from walrusmq.client.share.member import ShareMember
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.timing import clocks

LEADERS = -1
"""The `Errands` key for looking up leaders. The key for connecting to a node is that node's id."""
TICK_S = 0.1
"""How often locks are checked, and the backoff for a leader or a partition after an error."""

type Leaders = dict[int, Fetchable]


class Fetchable(dict[Assigned, TopicPartition]):
    """The partitions to fetch from one leader. It is never changed once it is in use."""

    @cached_property
    def assigned(self) -> frozenset[Assigned]:
        """The same object each time, by which the session sees at once that nothing has changed."""
        return frozenset(self)


class Routes:
    """Groups the member's partitions by leader. It looks up and connects to missing leaders in the background."""

    def __init__(
        self,
        cluster: Cluster,
        member: ShareMember,
        links: Links,
        errands: Errands[int],
        *,
        on_hindrance: Callable[[], None],
        on_problem: Callable[[Assigned, ClientError], None],
        on_recovery: Callable[[Assigned], None],
    ) -> None:
        """``on_hindrance`` is called whenever a partition can't be fetched, even without an error."""
        self.failing: set[Assigned] = set()
        """The partitions that have an outage."""

        self._cluster = cluster
        self._member = member
        self._links = links
        self._errands = errands
        self._on_hindrance = on_hindrance
        self._on_problem = on_problem
        self._on_recovery = on_recovery

        self._retry_at: dict[Assigned, float] = {}
        self._grouped: Leaders = {}
        self._grouped_for: object = None
        """The assignment and the metadata for which `_grouped` holds. None if a partition was left out."""

    def leaders(self) -> Leaders:
        """Group the fetchable partitions by leader, and start looking up or connecting to any missing leader."""
        basis = self._member.assigned, self._cluster.metadata.changes
        if self.failing or basis != self._grouped_for:
            self._grouped = self._group_by_leader()
            is_complete = sum(map(len, self._grouped.values())) == len(self._member.assigned)
            self._grouped_for = basis if is_complete else None

        for node_id in self._grouped:
            link = self._links.by_node.get(node_id)
            if link is not None and (lost := link.session.connection.lost) is not None:
                self._links.drop(link, lost)
            if node_id not in self._links.by_node:
                self._on_hindrance()
                self._errands.run(node_id, partial(self.connect, node_id))
        return self._grouped

    def _group_by_leader(self) -> Leaders:
        leaders: Leaders = {}
        partitions = self._member.partitions()
        now = clocks.steady_s()
        for gone in self.failing - self._member.assigned:
            self.recover(gone)

        for assigned in self._member.assigned:
            where = partitions.get(assigned)
            leader = None if where is None else self._cluster.metadata.leader(*where)
            if where is None or leader is None:
                self._on_hindrance()
                self._errands.run(LEADERS, self._find_leaders)
            elif now >= self._retry_at.get(assigned, now):
                leaders.setdefault(leader, Fetchable())[assigned] = where

        return leaders

    async def _find_leaders(self) -> None:
        await asyncio.sleep(TICK_S)  # the node that refused may not know the new leader yet
        problem: ClientError | None = None
        codes: dict[str, int] = {}
        try:
            codes = await self._cluster.refresh(self._member.topics)
        except ClientError as error:
            problem = error
        partitions = self._member.partitions()
        name, code = next(iter(codes.items()), ("", ErrorCode.LEADER_NOT_AVAILABLE))
        for assigned in self._member.assigned:
            if (where := partitions.get(assigned)) is None:
                self.back_off(assigned, problem or BrokerError(code, f"reading {name or 'an assigned topic'}"))
            elif self._cluster.metadata.leader(*where) is None:
                self.back_off(assigned, problem or BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, f"reading {where}"))

    async def connect(self, node_id: int) -> None:
        """Open a link. If that fails, back off from the node's partitions."""
        try:
            await self._links.connect(node_id)
        except ConnectError as error:
            for assigned, where in self._member.partitions().items():
                if self._cluster.metadata.leader(*where) == node_id:
                    self.back_off(assigned, error)
            self._cluster.metadata.forget_node(node_id)

    def back_off(self, assigned: Assigned, problem: ClientError) -> None:
        """Leave a partition out for a moment, after an error."""
        self._retry_at[assigned] = clocks.steady_s() + TICK_S
        self.failing.add(assigned)
        self._on_hindrance()
        self._on_problem(assigned, problem)

    def recover(self, assigned: Assigned) -> None:
        """End a partition's outage."""
        self.failing.discard(assigned)
        self._retry_at.pop(assigned, None)
        self._on_recovery(assigned)
