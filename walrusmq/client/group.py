"""A consumer's group membership: joining, revoking partitions, committing, and sending heartbeats."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from walrusmq.client.cluster import Backoff, Cluster
from walrusmq.client.committed import commit, fetch_committed
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.member import JOIN_AGAIN, Member
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.reader import Reader
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.metadata import MetadataRequest

JOINING = "join"
"""These requests wait for the other members, so they have a connection of their own."""
METADATA_AGE_S = 30.0
"""How often the leader checks for new partitions."""
HEARTBEATS = "heartbeats"
LEAVE_TIMEOUT_S = 5.0
JOIN_AGAIN_AFTER_S = 0.1

log = logging.getLogger("walrusmq.client")

Partitions = frozenset[TopicPartition]
Listener = Callable[[Partitions], Awaitable[None] | None]
"""A rebalance callback. It gets the partitions, and may await anything."""


class Listeners:
    """The user's rebalance callbacks."""

    def __init__(self, on_assigned: Listener | None, on_revoked: Listener | None, on_lost: Listener | None) -> None:
        self.on_assigned = on_assigned
        self.on_revoked = on_revoked
        self.on_lost = on_lost or on_revoked


class Group:
    """Keeps a consumer in its group.

    Two tasks run concurrently. One joins, and rejoins when necessary. The other sends heartbeats, even while the first
    waits for a slow handler or listener. So the consumer stays in the group whatever the user's code awaits.
    """

    def __init__(
        self,
        cluster: Cluster,
        member: Member,
        reader: Reader,
        listeners: Listeners,
        *,
        rebalance_timeout_ms: int,
        heartbeat_interval_ms: int,
        auto_commit_interval_ms: int | None,
    ) -> None:
        self.member = member
        self._has_joined = False
        self._is_joining = False
        """Whether a request that will start a new generation is in flight."""
        self._cluster = cluster
        self._reader = reader
        self._listeners = listeners
        self._rebalance_timeout_s = rebalance_timeout_ms / 1000
        self._heartbeat_interval_s = heartbeat_interval_ms / 1000
        self._auto_commit_s = None if auto_commit_interval_ms is None else auto_commit_interval_ms / 1000
        self._must_join = asyncio.Event()
        self._committed: dict[TopicPartition, int] = {}
        self._counts: dict[str, int] = {}
        self._tasks = [asyncio.create_task(self._guard(each())) for each in (self._stay, self._keep_alive)]

    async def joined(self) -> None:
        """Wait until the member has its first partitions, or has failed."""
        while not self._has_joined:
            await self._reader.fetcher.change()

    async def leave(self) -> None:
        """Commit what has been handled, and leave."""
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        try:
            async with asyncio.timeout(min(LEAVE_TIMEOUT_S, self._cluster.request_timeout_s)):
                if self._auto_commit_s is not None:
                    await self._commit_finished(self.commit)
                if (request := self.member.leave_request()) is not None:
                    await self._cluster.ask_node(await self._cluster.coordinator(self.member.group), request)
        except TimeoutError:
            log.warning("couldn't leave group %s: its coordinator didn't answer in time", self.member.group)
        except ClientError as error:
            log.warning("couldn't leave group %s: %s", self.member.group, error)

    async def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit offsets as a member. Raises BrokerError if the partitions have been reassigned."""
        backoff = Backoff(self._cluster.request_timeout_s)
        while True:
            generation, owned = self.member.generation, self.member.owned
            try:
                return await self._commit_now(offsets)
            except BrokerError as error:
                is_outrun = error.code == ErrorCode.ILLEGAL_GENERATION and self._is_superseded(generation)
                if error.code != ErrorCode.REBALANCE_IN_PROGRESS and not is_outrun:
                    raise
                await backoff.wait("committing", error)
                if (owned - self.member.owned) & offsets.keys():
                    raise

    def _is_superseded(self, generation: int) -> bool:
        """Whether our own join may have ended this generation while another request was in flight."""
        return self.member.generation >= 0 and (self._is_joining or generation != self.member.generation)

    async def _commit_now(self, offsets: Mapping[TopicPartition, int]) -> None:
        member = self.member
        if member.generation < 0:  # the broker would treat this as a commit from outside the group
            why = "others may read these partitions now"
            raise BrokerError(ErrorCode.ILLEGAL_GENERATION, f"committing for group {member.group}", why)
        await commit(
            self._cluster,
            member.group,
            offsets,
            generation=member.generation,
            member_id=member.member_id,
            instance_id=member.instance_id,
        )
        self._committed.update(offsets)

    async def _guard(self, work: Awaitable[None]) -> None:
        """Pass a task's exception on to the consumer's caller."""
        try:
            await work
        except Exception as error:
            if not isinstance(error, ClientError):
                log.exception("the consumer of group %s has failed", self.member.group)
            self._reader.fetcher.end(error)

    async def _stay(self) -> None:
        while True:
            try:
                await self._join()
            except ClientError as error:
                if not error.is_retriable:
                    raise
                log.warning("group %s: %s; joining again", self.member.group, error)
                self._reader.fetcher.note_outage(JOINING, error)
                await asyncio.sleep(JOIN_AGAIN_AFTER_S)
                continue
            self._has_joined = True
            self._reader.fetcher.note_outage(JOINING, None)
            self._reader.fetcher.notify()
            await self._must_join.wait()

    async def _join(self) -> None:
        """Join and rejoin until this member's assignment is stable."""
        member = self.member
        if not member.is_cooperative and not member.has_lost:
            await self._revoke(member.owned)
        while True:
            if member.has_lost:
                await self._lose()
            self._is_joining = True
            response = await self._ask(member.join_request(), self._rebalance_timeout_s)
            self._is_joining = False
            if not member.take_join(response):
                continue
            self._must_join.clear()
            response = await self._ask(member.sync_request(await self._count_partitions()), self._rebalance_timeout_s)
            partitions = member.take_sync(response)
            if partitions is None:
                continue
            gone = member.owned - partitions
            await self._revoke(gone)
            await self._begin(partitions - member.owned)
            member.owned = partitions
            if not gone:
                return

    async def _ask(self, request: Any, wait_s: float) -> Any:
        """Ask the coordinator, which may make us wait for the other members."""
        return await self._cluster.ask_coordinator(
            self.member.group, request, lambda response: [response.error_code], purpose=JOINING, wait_s=wait_s
        )

    async def _count_partitions(self) -> dict[str, int]:
        """The partition counts of all subscribed topics, if this member is the leader."""
        topics = self.member.topics_of_all()
        if topics:
            await self._cluster.refresh(topics)
        known = self._cluster.metadata.topics
        self._counts = {name: len(known[name].leaders) for name in topics if name in known}
        return self._counts

    async def _begin(self, partitions: Partitions) -> None:
        if not partitions:
            return
        committed = await fetch_committed(self._cluster, self.member.group, partitions)
        self._committed.update(committed)
        log.info("group %s: reading %s", self.member.group, ", ".join(map(str, sorted(partitions))))
        offsets = {where: committed.get(where) for where in partitions}
        await self._reader.begin(offsets, lambda: self._call_listener(self._listeners.on_assigned, partitions))

    async def _revoke(self, partitions: Partitions) -> None:
        """Finish the records in progress, commit them, and release the partitions."""
        if not partitions:
            return
        await self._reader.settle(partitions, self._rebalance_timeout_s)
        if self._auto_commit_s is not None:
            await self._commit_finished(self.commit)
        await self._call_listener(self._listeners.on_revoked, partitions)
        self._forget(partitions)

    async def _lose(self) -> None:
        """The group has dropped this member. Its partitions may have new owners, so nothing is committed."""
        member = self.member
        lost, member.owned, member.has_lost = member.owned, frozenset(), False
        if lost:
            log.warning("group %s has given our partitions to others; joining again", member.group)
            self._reader.drop(lost)
            await self._call_listener(self._listeners.on_lost, lost)
            self._forget(lost)

    def _forget(self, partitions: Partitions) -> None:
        self._reader.drop(partitions)
        self.member.owned -= partitions
        for where in partitions:
            self._committed.pop(where, None)

    async def _call_listener(self, listener: Listener | None, partitions: Partitions) -> None:
        if listener is None:
            return
        try:
            async with asyncio.timeout(self._rebalance_timeout_s):
                waiting = listener(partitions)
                if waiting is not None:
                    await waiting
        except TimeoutError:
            log.warning("group %s: a listener took too long, and the rebalance continues without it", self.member.group)

    async def _keep_alive(self) -> None:
        """Send heartbeats, commit periodically, and look for new partitions."""
        loop = asyncio.get_running_loop()
        committed_at = looked_at = loop.time()
        while True:
            await asyncio.sleep(self._heartbeat_interval_s)
            member = self.member
            try:
                if member.generation < 0:
                    await self._probe()
                    continue
                generation = member.generation
                response = await self._cluster.ask_coordinator(
                    member.group, member.heartbeat_request(), lambda answer: [answer.error_code]
                )
                self._reader.fetcher.note_outage(HEARTBEATS, None)
                if (
                    generation == member.generation
                    and not self._is_joining
                    and not member.is_settled(response.error_code)
                ):
                    self._must_join.set()
                if self._auto_commit_s is not None and loop.time() - committed_at >= self._auto_commit_s:
                    committed_at = loop.time()
                    await self._commit_finished(self._commit_now)
                if member.is_leader and loop.time() - looked_at >= METADATA_AGE_S:
                    looked_at = loop.time()
                    if self._counts != await self._count_partitions():
                        self._must_join.set()
            except ClientError as error:
                if not error.is_retriable:
                    raise
                log.warning("group %s: %s", member.group, error)
                self._reader.fetcher.note_outage(HEARTBEATS, error)

    async def _probe(self) -> None:
        """A join may take minutes. Ask the coordinator something else meanwhile, to notice if it is gone."""
        await self._cluster.ask_coordinator(self.member.group, MetadataRequest(topics=[]), lambda _: ())
        self._reader.fetcher.note_outage(HEARTBEATS, None)

    async def _commit_finished(self, commit: Callable[[Mapping[TopicPartition, int]], Awaitable[None]]) -> None:
        """Commit the newly handled records. If the group has rebalanced, their new owner will handle them again."""
        finished = {
            where: offset
            for where, offset in self._reader.finished().items()
            if where in self.member.owned and self._committed.get(where) != offset
        }
        if not finished:
            return
        try:
            await commit(finished)
        except ClientError as error:
            if not error.is_retriable and not (isinstance(error, BrokerError) and error.code in JOIN_AGAIN):
                raise
            log.warning("group %s: %s; some records may be handled again", self.member.group, error)
