"""A member of a share group: it sends heartbeats, and learns which partitions to fetch from.

Several members may read the same partition, so partitions are never revoked. Record locks belong to the share sessions
with the leaders, so they stay valid even if the group drops the member.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from uuid import uuid4

from walrusmq.client.consumer.group.consumer_protocol import FENCED, JOIN, LEAVE, MIN_INTERVAL_MS, Assigned
from walrusmq.client.consumer.outages import Outages
from walrusmq.client.errors import BrokerError, ClientError, ConnectError, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.network.frozen_clock import cannot_wait, is_frozen
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from walrusmq.runtime.timing.backoff import Backoff

SHARE_FETCH = 78
NEEDED_VERSION = 2
"""Version 1 of ShareFetch can neither renew a lock nor limit the records of a fetch."""
HEARTBEATS = "heartbeats"
FIRST_PAUSE_S = 0.05
"""The first backoff between heartbeats while a member has no partitions. Kafka's first response assigns none."""
RETRY_S = 0.2
LEAVE_TIMEOUT_S = 2.0
"""The timeout for leaving. It is short, because a member that fails to leave blocks no other member."""

log = logging.getLogger("walrusmq.client")


class ShareMember:
    """A consumer's identity in its share group, and its assignment."""

    def __init__(
        self, cluster: Cluster, group: str, topics: frozenset[str], prepare: Callable[[], Awaitable[None]]
    ) -> None:
        """``prepare`` is called before each join."""
        self.group = group
        self.topics = topics
        self.member_id = str(uuid4())
        self.assigned: frozenset[Assigned] = frozenset()
        self._cluster = cluster
        self._prepare = prepare
        self._epoch = JOIN
        self._may_be_listed = False
        """Whether the group may have this member. A join counts as soon as it is sent: a close may cancel its wait."""
        self._interval_s = RETRY_S

    async def check_broker(self) -> None:
        """Raise ConnectError unless the broker has share groups."""
        connection = await self._cluster.any_connection()
        if not connection.offers(SHARE_FETCH, NEEDED_VERSION) or connection.features.get("share.version") == 0:
            raise _no_share_groups(connection.address)

    def partitions(self) -> dict[Assigned, TopicPartition]:
        """The assigned partitions whose topics are known."""
        known = self._cluster.metadata.topics
        names = {known[name].topic_id: name for name in self.topics if name in known}
        return {
            assigned: TopicPartition(names[assigned[0]], assigned[1])
            for assigned in self.assigned
            if assigned[0] in names
        }

    async def join(self) -> None:
        """Send heartbeats until the member has partitions. Raises a ClientError."""
        backoff = Backoff(FIRST_PAUSE_S, RETRY_S)
        try:
            await self._heartbeat()
        except ClientError:  # a leave would meet the same error, and only delay it
            self._may_be_listed = False
            raise

        while not self.assigned:
            if is_frozen(asyncio.get_running_loop()):
                raise cannot_wait(f"share group {self.group} has no partition for this consumer yet")

            await backoff.sleep()
            await self._heartbeat()

    async def run(self, outages: Outages, changed: Callable[[], None]) -> None:
        """Send heartbeats until cancelled, and call ``changed`` for each new assignment.

        Raises non-retriable errors.
        """
        pause_s = self._interval_s
        backoff = Backoff(FIRST_PAUSE_S, math.inf)
        while True:
            await asyncio.sleep(pause_s)
            before = self.assigned
            try:
                await self._heartbeat()
            except ClientError as error:
                if not error.is_retriable:
                    raise
                outages.record(HEARTBEATS, error)
                pause_s = RETRY_S
                continue

            outages.end(HEARTBEATS)
            if self.assigned != before:
                changed()

            if self.assigned:
                backoff.reset()
            is_settled = bool(self.assigned) and self._epoch != JOIN
            pause_s = self._interval_s if is_settled else min(backoff.advance_s(), self._interval_s)

    async def _heartbeat(self) -> None:
        response = await self._send(self._epoch)
        if self._epoch != JOIN and response.error_code in {*FENCED, ErrorCode.GROUP_ID_NOT_FOUND}:
            log.info("share group %s has dropped this member, which joins again", self.group)
            self._epoch = JOIN
            response = await self._send(JOIN)

        if response.error_code == ErrorCode.UNSUPPORTED_VERSION:
            raise _no_share_groups("")
        if response.error_code == ErrorCode.GROUP_ID_NOT_FOUND:
            why = "a group of another kind has this name: choose another name, or delete that group"
            raise BrokerError(response.error_code, f"joining share group {self.group}", why)
        check(response.error_code, f"being a member of share group {self.group}", response.error_message)

        self._epoch = response.member_epoch
        self._interval_s = max(response.heartbeat_interval_ms, MIN_INTERVAL_MS) / 1000
        if response.assignment is not None:
            topics = response.assignment.topic_partitions
            assigned = frozenset((topic.topic_id, number) for topic in topics for number in topic.partitions)
            if assigned != self.assigned:  # the fetcher compares it for each fetch, which is quick for the same object
                self.assigned = assigned

    async def _send(self, epoch: int) -> ShareGroupHeartbeatResponse:
        """Send a heartbeat.

        It always has the subscription and returns the assignment, so a lost response does no harm.
        """
        if epoch == JOIN:
            await self._prepare()
            self._may_be_listed = True

        request = ShareGroupHeartbeatRequest(
            group_id=self.group,
            member_id=self.member_id,
            member_epoch=epoch,
            subscribed_topic_names=None if epoch == LEAVE else sorted(self.topics),
        )
        response: ShareGroupHeartbeatResponse = await self._cluster.ask_coordinator(
            self.group, request, lambda answer: [answer.error_code], purpose=HEARTBEATS
        )
        return response

    async def leave(self) -> None:
        """Leave the group. A failure is only logged: the session times out anyway."""
        if not self._may_be_listed:
            return

        self._may_be_listed = False
        try:
            async with client_clock().timeout(LEAVE_TIMEOUT_S):
                response = await self._send(LEAVE)
            if response.error_code not in {*FENCED, ErrorCode.GROUP_ID_NOT_FOUND}:
                check(response.error_code, "leaving", response.error_message)
        except (ClientError, TimeoutError) as error:
            why = str(error) or "its coordinator doesn't answer"
            log.warning("share group %s keeps this member until its session times out: %s", self.group, why)


def _no_share_groups(address: str) -> ConnectError:
    advice = "a ShareConsumer needs WalrusMQ, or Kafka 4.2 or later with the feature share.version; or use a Consumer"
    return ConnectError(ConnectError.VERSION, address, f"the broker has no share groups: {advice}")
