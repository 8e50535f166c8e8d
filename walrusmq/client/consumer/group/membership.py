"""A consumer's group membership: joining, revoking partitions, and sending heartbeats, in either protocol.

The *classic* protocol uses JoinGroup and SyncGroup (see ``classic_protocol``). In the *new* protocol of KIP-848,
heartbeats do everything (see ``consumer_protocol``). A *listener* is one of the user's rebalance callbacks.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import ContextVar
from typing import Any, NamedTuple

from walrusmq.client.consumer.committer import Checkpoint, Committer, may_pass
from walrusmq.client.consumer.group.classic_protocol import NO_GENERATION, Membership
from walrusmq.client.consumer.group.consumer_protocol import AUTO, CLASSIC, Reconciliation
from walrusmq.client.consumer.positions import GROUP
from walrusmq.client.consumer.progress import current_holder
from walrusmq.client.consumer.reader import Reader
from walrusmq.client.errors import BrokerError, ClientError, ConnectError, the_one
from walrusmq.client.metadata import CREATION_TIMEOUT_S, TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import NOT_THE_COORDINATOR, Cluster
from walrusmq.client.network.errands import watched
from walrusmq.client.network.frozen_clock import ADVICE, cannot_wait, is_frozen
from walrusmq.client.offsets.committed import fetch_some_committed, find_added_partitions
from walrusmq.client.offsets.lookups import EARLIEST
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import SharedWork

JOINING = "join"
"""JoinGroup and SyncGroup wait for the other members, so they use a separate connection with this name."""
HEARTBEATS = "heartbeats"
LEAVE_TIMEOUT_S = 5.0
ALREADY_LEFT = frozenset(
    {
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.FENCED_MEMBER_EPOCH,
    }
)
RETRY_S = 0.1
FIRST_CHECK_S = 0.05
LAST_CHECK_S = 1.0
"""How often a member that has joined asks whether it has all of its partitions."""
HEARTBEAT_API = 68
HEARTBEAT_VERSION = 1
NO_NEW_PROTOCOL = frozenset({ErrorCode.UNSUPPORTED_VERSION, ErrorCode.GROUP_ID_NOT_FOUND})
"""These errors mean that the broker has switched the new protocol off, or can't convert the classic group."""

log = logging.getLogger("walrusmq.client")

type Partitions = frozenset[TopicPartition]
type Listener = Callable[[Partitions], Awaitable[None] | None]
"""A rebalance callback. It gets the partitions, and may await anything."""

_INSIDE = ContextVar("inside a listener", default=False)


class GroupSettings(NamedTuple):
    """The consumer's arguments for its group. ``assignor`` names a server-side assignor, for the new protocol."""

    protocol: str
    assignor: str | None
    rebalance_timeout_ms: int
    heartbeat_interval_ms: int
    auto_commit_interval_ms: int | None
    max_poll_interval_ms: int | None


class Group:
    """Keeps a consumer in its group.

    Two tasks run concurrently. One joins, and rejoins when necessary. The other sends heartbeats, even while the first
    waits for a slow handler or listener. So the consumer stays in the group whatever the user's code awaits, unless
    its `StallWatch` finds it stuck. It then *steps out* of the group until the program reads again.
    """

    def __init__(
        self,
        cluster: Cluster,
        member: Membership,
        reader: Reader,
        listeners: Listeners,
        settings: GroupSettings,
    ) -> None:
        self._protocol = settings.protocol
        self._assignor = settings.assignor
        self._reconciliation: Reconciliation | None = None
        """None in the classic protocol."""
        self._expects_change = False
        """Whether the group's assignment may not yet reflect this member's join, or a change of its topics."""
        self._round = SharedWork()
        """A classic JoinGroup with its SyncGroup. Between the two, the group takes no commit. So a round goes on
        after the joining task is cancelled, until the member has made its last commit.
        """
        self._heartbeat_lock = asyncio.Lock()
        self._interval_changed = asyncio.Event()

        self.member = member
        self.committer = Committer(cluster, member, reader.fetcher, reader.enqueued, settings.auto_commit_interval_ms)
        self._has_joined = False
        self._cluster = cluster
        self._reader = reader
        self._outages = reader.fetcher.outages
        self._listeners = listeners

        self._rebalance_timeout_s = settings.rebalance_timeout_ms / 1000
        self._heartbeat_interval_s = settings.heartbeat_interval_ms / 1000

        self._until_stuck: asyncio.Timeout | None = None
        """Interrupts the joining task, which may be waiting for the very record that is stuck."""
        self._stuck_at = 0.0
        reader.stalls.report_to(self._handle_stuck, settings.max_poll_interval_ms)

        self._must_join = asyncio.Event()
        reader.topics.report_changes_to(self._topics_changed)
        self._joining = watched(self._take_part(), "consumer", reader.fetcher.end)
        self._heartbeats = watched(self._keep_alive(), "consumer", reader.fetcher.end)
        self._doubts = watched(self.committer.resolve_doubts(), "consumer", reader.fetcher.end)

    async def joined(self) -> None:
        """Wait until the member has its first partitions, waits for a transaction to get them, or has failed."""
        while not self._has_joined:
            await self._reader.fetcher.change()

    async def leave(self, *, has_ended_well: bool) -> None:
        """Commit what has been handled, call ``on_revoked``, and leave. Raises only what that listener raises.

        ``has_ended_well`` says that no exception is ending the program, such as that of a failed delivery.
        """
        member = self.member
        clock = client_clock()
        left_s = min(LEAVE_TIMEOUT_S, self._cluster.request_timeout_s)
        self._joining.cancel()
        self._doubts.cancel()

        try:
            await asyncio.wait([self._joining, self._doubts])
            checkpoint = await self._stop(self._rebalance_timeout_s)
            reader = self._reader
            if has_ended_well and reader.enqueued.has_failure and reader.progress.describe_crash() is None:
                reader.enqueued.go_on()

            began = clock.monotonic()
            await self._commit_last(checkpoint, left_s)
            left_s -= clock.monotonic() - began

            if member.has_lost:
                await self._lose()
            elif member.owned:
                await self._give_up(self._listeners.on_revoked, member.owned)
        finally:
            self._heartbeats.cancel()
            await self._round.end()
            await asyncio.wait([self._heartbeats])
            await self._send_leave(max(left_s, RETRY_S))

    async def _stop(self, timeout_s: float) -> Checkpoint:
        self._reader.stop()
        return await self.committer.prepare_release(0 if self.member.has_lost else timeout_s)

    async def _commit_last(self, checkpoint: Checkpoint, timeout_s: float) -> None:
        async with self._best_effort("commit for", timeout_s):
            await self.committer.wait_for_pending()
            if not self.member.has_lost:
                await self.committer.commit_before_release(checkpoint)

    async def _send_leave(self, timeout_s: float) -> None:
        if (request := (self._reconciliation or self.member).leave_request()) is not None:
            async with self._best_effort("leave", timeout_s):
                await self._leave(request)

    async def _leave(self, request: Any) -> None:
        """Follow a coordinator that has moved or stopped, but don't wait for one that can't be reached."""
        group = self.member.group
        backoff = RequestBackoff(self._cluster.request_timeout_s)
        has_failed = False
        while True:
            try:
                code = (await self._cluster.ask_node(await self._cluster.coordinator(group), request)).error_code
            except ConnectError:
                if has_failed:
                    raise
                has_failed = True
                code = ErrorCode.COORDINATOR_NOT_AVAILABLE

            if not code or code in ALREADY_LEFT:
                return
            problem = BrokerError(code, "leaving")
            if code not in NOT_THE_COORDINATOR:
                raise problem

            self._cluster.forget_coordinator(group)
            await backoff.wait(f"leaving group {group}", problem)

    @contextlib.asynccontextmanager
    async def _best_effort(self, what: str, timeout_s: float) -> AsyncIterator[None]:
        try:
            async with client_clock().timeout(timeout_s):
                yield
        except ClientError as error:
            log.warning("couldn't %s group %s: %s", what, self.member.group, error)
        except TimeoutError:
            log.warning("couldn't %s group %s: its coordinator didn't answer in time", what, self.member.group)

    def _topics_changed(self) -> None:
        self._expects_change = True
        self._join_again()

    def _join_again(self) -> None:
        self._reader.is_rebalancing = True
        self._must_join.set()

    def _record_or_raise(self, activity: str, error: ClientError) -> None:
        """Record a retriable error as an outage, and raise any other error.

        Once the member has joined, even a failed authentication is retried, because the same credentials have worked
        before.
        """
        if not may_pass(error) and not (self._has_joined and isinstance(error, ConnectError)):
            raise error
        if activity not in self._outages:
            log.warning("group %s: %s; trying again", self.member.group, error)
        self._outages.record(activity, error)
        if is_frozen(asyncio.get_running_loop()):
            raise cannot_wait(error)

    async def _take_part(self) -> None:
        while True:
            self._until_stuck = until_stuck = asyncio.timeout(None)
            try:
                async with until_stuck:
                    await self._stay_joined()
            except TimeoutError:
                if not until_stuck.expired():
                    raise
            finally:
                self._until_stuck = None

            await self._step_out()

    def _handle_stuck(self, why: str) -> None:
        if self._until_stuck is None or self._listeners.task is not None:  # a listener has its own time limit
            return

        log.error("the consumer leaves group %s until the program reads again: %s", self.member.group, why)
        self._stuck_at = clocks.steady_s()
        self._until_stuck.reschedule(self._reader.loop.time())
        self._until_stuck = None

    async def _step_out(self) -> None:
        """Commit what is handled, leave the partitions to the other members, and wait for the program."""
        member = self.member
        reader = self._reader
        reader.is_rebalancing = True
        self._outages.end(JOINING)
        await self._commit_last(await self._stop(LEAVE_TIMEOUT_S), LEAVE_TIMEOUT_S)
        await self._round.end()

        async with self._heartbeat_lock:
            member.generation = NO_GENERATION
            member.has_lost = True
            await self._send_leave(LEAVE_TIMEOUT_S)

        if self._reconciliation is not None:
            self._reconciliation.target = frozenset()
        await self._lose()

        while not reader.stalls.has_resumed(self._stuck_at):
            reader.progress.advanced.clear()
            await reader.progress.advanced.wait()

    async def _stay_joined(self) -> None:
        while True:
            self._reader.is_rebalancing = True
            try:
                await self._join()
            except ClientError as error:
                self._record_or_raise(JOINING, error)
                await asyncio.sleep(RETRY_S)
                continue
            self._has_joined = True
            self._reader.is_rebalancing = self._must_join.is_set()
            self._outages.end(JOINING)
            self._reader.fetcher.notify()
            await self._must_join.wait()

    async def _join(self) -> None:
        """Join and rejoin until this member's assignment is stable."""
        if self._reconciliation is None and self._protocol != CLASSIC:
            await self._choose_protocol()
        if self._reconciliation is not None:
            try:
                await self._reconcile(self._reconciliation)
                return
            except BrokerError as error:
                if self._protocol != AUTO or self.member.generation >= 0 or error.code not in NO_NEW_PROTOCOL:
                    raise
                log.info("%s; using the classic protocol", error)
                self._protocol = CLASSIC
                self._reconciliation = None
                self.member.member_id = ""
        await self._join_classic()

    async def _choose_protocol(self) -> None:
        group = self.member.group
        try:
            connection = await self._cluster.connection(await self._cluster.coordinator(group))
        except ClientError:
            self._cluster.forget_coordinator(group)
            raise

        is_offered = connection.offers(HEARTBEAT_API, HEARTBEAT_VERSION) and connection.features.get("group.version", 0)
        if self._protocol == AUTO and not is_offered:
            self._protocol = CLASSIC
        elif not connection.offers(HEARTBEAT_API, HEARTBEAT_VERSION):
            advice = 'the broker lacks the group protocol of Kafka 4.0: use group_protocol="auto"'
            raise ConnectError(ConnectError.VERSION, connection.address, advice)
        else:  # finishing the records and running on_revoked may each take a whole rebalance timeout
            release_s = 2 * self._rebalance_timeout_s + self._cluster.request_timeout_s
            self._reconciliation = Reconciliation(self.member, self._assignor, round(release_s * 1000))

    async def _reconcile(self, reconciliation: Reconciliation) -> None:
        """Revoke and add partitions until the member has its target assignment and has told the coordinator."""
        member = self.member
        topics = self._reader.topics
        backoff = Backoff(FIRST_CHECK_S, LAST_CHECK_S)
        began = asyncio.get_running_loop().time()

        while True:
            self._must_join.clear()
            if member.has_lost:
                await self._lose()
            if member.topics != topics.subscription.topics:
                member.topics = topics.subscription.topics
                topics.follow(member.topics)

            self._expects_change |= member.generation < 0
            reconciliation.release()
            if reconciliation.surplus() or reconciliation.missing():
                await self._move_to_target(reconciliation)

            await self._send_heartbeat(reconciliation, may_join=True)
            if self._must_join.is_set() and member.generation >= 0:
                continue

            # The coordinator may have yet to assign a topic that was created again.
            self._expects_change |= bool(self._find_outdated_partitions(reconciliation))
            if (
                member.generation >= 0
                and not reconciliation.missing()
                and await self._is_settled(reconciliation, began)
            ):
                await self._revoke(self._find_outdated_partitions(reconciliation))
                return

            if is_frozen(asyncio.get_running_loop()):
                raise cannot_wait(f"group {member.group} is rebalancing")
            pause_s = backoff.advance_s()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    if member.generation >= 0:
                        await self._must_join.wait()
                    else:
                        await asyncio.sleep(pause_s)

    async def _move_to_target(self, reconciliation: Reconciliation) -> None:
        fetcher = self._reader.fetcher
        await self._cluster.refresh(self.member.topics)
        reconciliation.abandon(self._topic_names())
        await self._revoke(reconciliation.surplus())
        reconciliation.release()
        new = reconciliation.claim(self._topic_names())
        orphans = reconciliation.orphans()
        for where, position in fetcher.positions.items():
            if position.is_orphan != (where in orphans):
                position.is_orphan = where in orphans
                fetcher.recheck(position)
        await self._begin(new)
        reconciliation.release()

    def _topic_names(self) -> dict[bytes, str]:
        return {topic.topic_id: topic.name for topic in self._cluster.metadata.topics.values()}

    def _find_outdated_partitions(self, reconciliation: Reconciliation) -> Partitions:
        """The partitions of deleted topics that must now be revoked: their topic was re-created or unsubscribed."""
        known = self._cluster.metadata.topics
        wanted = self.member.topics
        return frozenset(
            orphan for orphan in reconciliation.orphans() if orphan.topic in known or orphan.topic not in wanted
        )

    async def _is_settled(self, reconciliation: Reconciliation, began: float) -> bool:
        """Whether the rebalance has finished, according to the group's description.

        A heartbeat's response doesn't say whether more partitions will follow, and ``read(until="end")`` must not stop
        before they have arrived.
        """
        if not self._expects_change:
            return True

        group = self.member.group
        response = await self._cluster.ask_coordinator(
            group,
            ConsumerGroupDescribeRequest(group_ids=[group]),
            lambda response: [described.error_code for described in response.groups],
        )
        described = the_one(response.groups, f"group {group}")
        if not described.error_code:  # an error that matters fails the next heartbeat too
            topics = filter(None, map(self._cluster.metadata.topics.get, self.member.topics))
            # Wait only a while for unassigned partitions, because an assignor may leave some out on purpose.
            is_early = asyncio.get_running_loop().time() - began < CREATION_TIMEOUT_S
            if is_early and not reconciliation.covers(described, topics):
                await self._cluster.refresh(self.member.topics)  # it may be this member that is out of date
                return False

            if not reconciliation.is_known_to_all(described):
                return False

            # Let start() return now. The same program may run other members, which can't proceed while it waits.
            self._has_joined = True
            self._reader.fetcher.notify()
            if not reconciliation.is_complete(described):
                return False

        self._expects_change = self._must_join.is_set()
        return True

    async def _send_heartbeat(self, reconciliation: Reconciliation, *, may_join: bool) -> None:
        member = self.member
        async with self._heartbeat_lock:  # a concurrent heartbeat would carry an outdated epoch
            if member.generation < 0 and (member.has_lost or not may_join):
                return

            member.is_joining = True
            interval_ms = reconciliation.interval_ms
            try:
                response = await self._cluster.ask_coordinator(
                    member.group, reconciliation.request(), lambda answer: [answer.error_code]
                )
            finally:
                member.is_joining = False

            if reconciliation.handle_response(response):
                self._join_again()
            if reconciliation.interval_ms < min(interval_ms, 1000 * self._heartbeat_interval_s):
                self._interval_changed.set()

    async def _join_classic(self) -> None:
        member = self.member
        topics = self._reader.topics
        if not member.is_cooperative and not member.has_lost:
            await self._revoke(member.owned)

        while True:
            if member.has_lost:
                await self._lose()

            partitions = await self._round.outcome(JOINING, self._join_and_sync)
            if partitions is None:
                continue

            gone = member.owned - partitions
            await self._revoke(gone)
            await self._begin(partitions - member.owned)
            if not gone and member.topics == topics.subscription.topics:
                return

    async def _join_and_sync(self) -> Partitions | None:
        """Return the member's partitions in the next generation, or None if it must join again."""
        member = self.member
        topics = self._reader.topics
        member.topics = topics.subscription.topics

        member.is_joining = True
        try:
            response = await self._ask(member.join_request())
        finally:
            member.is_joining = False
        if not member.handle_join(response):
            return None

        names = member.topics | member.topics_of_all()
        await self._cluster.refresh(names)
        self._must_join.clear()
        topics.follow(names)

        response = await self._ask(member.sync_request(topics.counts))
        return member.handle_sync(response)

    async def _ask(self, request: Any) -> Any:
        """Ask the coordinator, which may make us wait for the other members."""
        return await self._cluster.ask_coordinator(
            self.member.group,
            request,
            lambda response: [response.error_code],
            purpose=JOINING,
            wait_s=self._rebalance_timeout_s,
        )

    async def _begin(self, partitions: Partitions) -> None:
        """Start reading newly assigned partitions. A partition waits while an open transaction has its offset."""
        reader = self._reader
        member = self.member
        while partitions:
            # Get the ids before the offsets, so that a deleted topic's offset is never applied to its successor.
            topic_ids = reader.topic_ids(partitions)
            committed, pending = await fetch_some_committed(self._cluster, member.group, partitions)

            if ready := partitions.difference(pending):
                log.info("group %s: reading %s", member.group, ", ".join(map(str, sorted(ready))))
                offsets = {where: commit.offset for where, commit in committed.items()}
                unbegun = ready - offsets.keys() if reader.begins_at_end else frozenset()
                newer = await find_added_partitions(self._cluster, member.group, unbegun) if unbegun else set()
                added = reader.add({where: offsets.get(where) for where in sorted(ready)}, topic_ids)
                for position in added:
                    if position.where in newer:
                        position.start_at = EARLIEST
                member.owned |= ready

                for position in added:
                    reader.fetcher.hold(position, GROUP)
                try:
                    await reader.located(added)
                    await self._listeners.call(self._listeners.on_assigned, ready)
                    await self.committer.commit_beginnings([each for each in added if each.where in unbegun])
                except ClientError:  # the next join adds these partitions again
                    self._forget(ready)
                    raise
                for position in added:
                    reader.fetcher.release(position, GROUP)
                self._has_joined = True

            partitions = partitions - ready
            if not partitions or self._must_join.is_set():
                return

            # Let start() return now. Ending the open transaction may take a producer that the program starts only after
            # this consumer.
            self._has_joined = True
            reader.fetcher.notify()
            self._outages.record(JOINING, pending[min(pending)])
            await asyncio.sleep(RETRY_S)

    async def _revoke(self, partitions: Partitions) -> None:
        """Finish the records in progress, commit them, and release the partitions."""
        if not partitions:
            return
        await self._reader.settle(partitions, self._rebalance_timeout_s)
        await self.committer.wait_for_pending()
        await self.committer.commit_before_release(await self.committer.prepare_release(self._rebalance_timeout_s))
        await self._give_up(self._listeners.on_revoked, partitions)

    async def _give_up(self, listener: Listener | None, partitions: Partitions) -> None:
        """Call a listener, and release the partitions. If the listener's commit comes too late, only log that."""
        try:
            await self._listeners.call(listener, partitions)
        except ClientError as error:
            if not may_pass(error):
                raise
            log.warning("group %s: a listener has failed: %s; records may be handled again", self.member.group, error)
        self._forget(partitions)

    def _forget(self, partitions: Partitions) -> None:
        self._reader.drop(partitions)
        self.member.owned -= partitions

    async def _lose(self) -> None:
        """Release all partitions without a commit, because the group has dropped this member."""
        member = self.member
        lost = member.owned
        member.owned = frozenset()
        member.has_lost = False
        if lost:
            log.warning("group %s has given our partitions to others", member.group)
            self._reader.drop(lost)
            await self._give_up(self._listeners.on_lost, lost)

    async def _keep_alive(self) -> None:
        """Send heartbeats, and commit periodically."""
        if is_frozen(asyncio.get_running_loop()):
            log.warning("group %s gets no heartbeats while the clock is frozen: %s", self.member.group, ADVICE)

        sent_at = clocks.steady_s()
        while True:
            await self._wait_for_next_heartbeat(sent_at)
            sent_at = clocks.steady_s()

            try:
                await self._heartbeat()
                self._outages.end(HEARTBEATS)
                await self.committer.commit_if_due()
            except ClientError as error:
                self._record_or_raise(HEARTBEATS, error)

    async def _wait_for_next_heartbeat(self, sent_at: float) -> None:
        """Sleep for the rest of the heartbeat interval. In the new protocol, the coordinator may shorten that."""
        pause_s = self._heartbeat_interval_s
        if self._reconciliation is not None:
            pause_s = min(pause_s, self._reconciliation.interval_ms / 1000)
        self._interval_changed.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(sent_at + pause_s - clocks.steady_s()):
                await self._interval_changed.wait()

    async def _heartbeat(self) -> None:
        member = self.member
        generation = self.member.generation

        # A join may take minutes. Meanwhile, send another kind of request to notice if the coordinator is gone.
        if generation < 0:
            await self._cluster.ask_coordinator(member.group, MetadataRequest(topics=[]), lambda _: ())
            return

        if self._reconciliation is not None:
            await self._send_heartbeat(self._reconciliation, may_join=False)
            if self._find_outdated_partitions(self._reconciliation) and not self._reader.is_rebalancing:
                self._topics_changed()
            return

        response = await self._cluster.ask_coordinator(
            member.group, member.heartbeat_request(), lambda answer: [answer.error_code]
        )
        if generation == member.generation and not member.is_joining and not member.is_settled(response.error_code):
            self._join_again()


class Listeners:
    """The user's ``on_assigned``, ``on_revoked`` and ``on_lost``. Each call is limited to the rebalance timeout."""

    def __init__(
        self, on_assigned: Listener | None, on_revoked: Listener | None, on_lost: Listener | None, timeout_s: float
    ) -> None:
        self.on_assigned = on_assigned
        self.on_revoked = on_revoked
        self.on_lost = on_lost or on_revoked
        self.task: asyncio.Task[object] | None = None
        """The task that is in a listener now."""
        self._timeout_s = timeout_s

    async def call(self, listener: Listener | None, partitions: Partitions) -> None:
        """Call one of the listeners, if the user has given it."""
        if listener is None:
            return

        self.task = asyncio.current_task()
        limit = asyncio.timeout(self._timeout_s)
        outside = _INSIDE.set(True)
        try:
            async with limit:
                if (waiting := listener(partitions)) is not None:
                    await waiting
        except TimeoutError:
            if not limit.expired():
                raise
            log.warning("a listener took longer than rebalance_timeout_ms, and the consumer goes on without it")
        finally:
            self.task = None
            _INSIDE.reset(outside)

    @property
    def is_calling(self) -> bool:
        """Whether the caller is a running listener, or a task or thread that it has started."""
        return self.task is not None and _INSIDE.get()

    def refuse_inside(self) -> None:
        """Raise if a listener is calling. Reading or closing there would wait for that listener to return."""
        if self.task is not None and self.task is current_holder():
            raise inside_a_listener()


def inside_a_listener() -> ClientError:
    """The error for a call that a listener can't make."""
    return ClientError("a listener can't read records or close its consumer: set a flag, and let your loop do that")
