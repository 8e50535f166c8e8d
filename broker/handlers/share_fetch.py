"""ShareFetch: acknowledge records, then acquire more, or wait for more (KIP-932)."""

import asyncio
from contextlib import suppress

from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.fetch import MAX_WAIT_MS
from walrusmq.broker.handlers.guards.needs import GROUP, READ
from walrusmq.broker.handlers.steps.share_requests import (
    NEEDS,
    RECORD_LIMIT,
    Outcomes,
    add_leader_hint,
    begin,
    check_readable,
    endpoints,
)
from walrusmq.broker.server.handling import handles
from walrusmq.broker.server.response_writer import release
from walrusmq.broker.shares.deliveries import FetchingMember
from walrusmq.broker.shares.led_queue import LedQueue
from walrusmq.broker.shares.reading import FetchLimits
from walrusmq.broker.shares.sessions import OPENING_EPOCH, MemberSession, PartitionKey
from walrusmq.protocol.errors import KafkaError, NotLeaderOrFollower
from walrusmq.protocol.messages.share_fetch import (
    AcquiredRecords,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
    ShareFetchableTopicResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.timing.waits import wake

#: How long a fetch waits for its partitions' state, even if it doesn't wait for records.
LOAD_WAIT_S = 5.0
#: How long errors are delayed if the previous fetch also had errors. Some clients retry without a pause.
ERROR_WAIT_MS = 100


@handles(ShareFetchRequest, needs=NEEDS)
async def share_fetch(request: ShareFetchRequest, context: Context) -> ShareFetchResponse:
    """Respond as soon as any record is acquired, even below ``min_bytes``, because the record's lock is timing out."""
    try:
        session, outcomes = await begin(request, context)
    except KafkaError as error:
        return ShareFetchResponse(error_code=error.code, error_message=str(error))

    fetch = _Fetch(request, session, context)
    try:
        if not (session.is_closed or request.is_renew_ack):
            await fetch.acquire(may_wait=not any(outcomes.values()))
        return await context.slicer.run(fetch.response(outcomes))
    except BaseException:
        release(data.records for data in fetch.found.values())
        raise


class _Fetch:
    """The part of a request that acquires records."""

    def __init__(self, request: ShareFetchRequest, session: MemberSession[FetchingMember], context: Context) -> None:
        self.found: dict[PartitionKey, PartitionData] = {}
        self._request = request
        self._session = session
        self._context = context
        self._deliveries = context.node.shares()
        self._queues: list[LedQueue] = []
        self._left_records = request.max_records
        self._left_bytes = min(request.max_bytes, context.node.settings.fetch_max_bytes)
        self._has_records = self._has_errors = False
        self._over: asyncio.Future[None] | None = None

    async def acquire(self, may_wait: bool) -> None:
        """Acquire the available records. If there are none, wait for some."""
        run = self._context.slicer.run
        request = self._request
        session = self._session
        if loading := await run(self._find_queues()):
            await self._wait_for_load(loading)

        wait_ms = min(request.max_wait_ms, MAX_WAIT_MS) if may_wait and request.min_bytes > 0 else 0
        await run(self._acquire_from_each(may_overtake=wait_ms <= 0))

        if self._has_errors:
            wait_ms = min(wait_ms, ERROR_WAIT_MS) if session.had_errors else 0
        if wait_ms > 0 and not (self._has_records or session.is_closed or self._context.node.fetches.is_ending_waits):
            await self._wait(wait_ms)
        session.had_errors = self._has_errors

    def acquire_from(self, queue: LedQueue) -> bool:
        """Try to acquire records, as the first of the queue's waiters.

        Returns True if this fetch has stopped waiting.
        """
        assert self._over is not None
        if not self._over.done() and not self._acquire(queue):
            return False
        self.end()
        del queue.waiters[self]
        return True

    def end(self) -> None:
        """Stop waiting."""
        wake(self._over)

    def _find_queues(self) -> Steps[list[LedQueue]]:
        """Find the queue of each partition in the session. Returns the queues whose state is still loading."""
        keys = self._session.in_turn()
        known = map(self._session.own.queues.get, keys)
        ready = [queue for queue in known if queue is not None and queue.error is None and queue.state is not None]
        if len(ready) == len(keys):  # the usual case, which needs no step for each partition
            self._queues = ready
            return []

        loading = []
        for key in keys:
            try:
                check_readable(key, self._context)
                queue = self._deliveries.queue(self._session, key)
            except KafkaError as error:
                self._fail(key, error)
            else:
                self._queues.append(queue)
                if queue.state is None:
                    loading.append(queue)
            yield
        return loading

    async def _wait_for_load(self, loading: list[LedQueue]) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(LOAD_WAIT_S):
                for queue in loading:
                    await queue.settled.wait()
        async for queue in self._context.slicer.each(loading):
            if not queue.settled.is_set():
                self._fail(queue.key[1:], NotLeaderOrFollower(f"the coordinator hasn't sent the state of {queue}"))

    def _acquire_from_each(self, may_overtake: bool) -> Steps[None]:
        for queue in self._queues:
            if may_overtake or queue.error is not None or not (queue.is_due and queue.waiters):
                self._acquire(queue)
            if self._has_records and self._left_records <= 0:
                return
            yield

    def _acquire(self, queue: LedQueue) -> bool:
        """Acquire records from one partition. Returns True if there is a reason to respond: records or an error."""
        key = queue.key[1:]
        if key in self.found or self._session.is_closed or self._context.connection.is_closing:
            return True
        if not self._context.access.allows(READ, GROUP, self._session.group_id):
            return True  # the next request gets the error, because clients don't expect it for a partition
        if queue.error is None and (self._left_records <= 0 or self._left_bytes <= 0):
            return False

        is_strict = self._request.share_acquire_mode == RECORD_LIMIT
        limits = FetchLimits(
            self._session.member_id, self._left_records, self._left_bytes, is_strict, not self._has_records
        )
        try:
            check_readable(key, self._context)
            delivery = queue.deliver(limits)
        except KafkaError as error:
            self._fail(key, error)
            return True
        if delivery is None:
            return False

        data = self.found[key] = PartitionData(partition_index=key[1], records=delivery.records)
        limit = self._deliveries.rules.of(self._session.group_id).delivery_limit if self._request.include_limit else 0
        for first, last, count in delivery.acquired:
            data.acquired_records.append(
                AcquiredRecords(first_offset=first, last_offset=last, delivery_count=count, delivery_limit=limit)
            )
            self._left_records -= last + 1 - first
        self._left_bytes -= len(delivery.records)
        self._has_records = True
        return True

    def _fail(self, key: PartitionKey, error: KafkaError) -> None:
        data = self._data(key)
        data.error_code = error.code
        data.error_message = str(error)
        self._has_errors = True

    def _data(self, key: PartitionKey) -> PartitionData:
        data = self.found.get(key)
        if data is None:
            data = self.found[key] = PartitionData(partition_index=key[1], records=b"")
        return data

    async def _wait(self, wait_ms: int) -> None:
        context = self._context
        member = self._session.own
        loop = asyncio.get_running_loop()
        self._over = loop.create_future()
        timer = loop.call_later(wait_ms / 1000, self.end)

        member.fetch = self
        context.node.fetches.waiting.add(self)
        if context.client_id == GATEWAY_CLIENT_ID:
            context.connection.on_next_request(self.end)

        try:
            if self._left_records > 0 and self._left_bytes > 0:
                await context.slicer.run(self._join_waiters())
            await self._over
        finally:
            self.end()
            timer.cancel()
            context.node.fetches.waiting.discard(self)
            if member.fetch is self:
                member.fetch = None
            for queue in self._queues:
                queue.waiters.pop(self, None)

    def _join_waiters(self) -> Steps[None]:
        for queue in self._queues:
            if queue.key[1:] not in self.found:
                queue.wait(self)
            yield

    def response(self, outcomes: Outcomes) -> Steps[ShareFetchResponse]:
        """Build the response. A session's first response lists all partitions, later ones only those with results."""
        if self._request.share_session_epoch == OPENING_EPOCH:
            for key in list(self._session.partitions):
                self._data(key)
                yield

        for key, error in outcomes.items():
            data = self._data(key)
            if error is not None:
                data.acknowledge_error_code = error.code
                data.acknowledge_error_message = str(error)
            yield

        topics: dict[bytes, ShareFetchableTopicResponse] = {}
        leaders: set[int] = set()
        for key, data in self.found.items():
            if data.error_code or data.acknowledge_error_code:
                add_leader_hint(LeaderIdAndEpoch, key, data, leaders, self._context)
            if key[0] not in topics:
                topics[key[0]] = ShareFetchableTopicResponse(topic_id=key[0])
            topics[key[0]].partitions.append(data)
            yield

        return ShareFetchResponse(
            acquisition_lock_timeout_ms=self._deliveries.rules.of(self._session.group_id).lock_ms,
            responses=list(topics.values()),
            node_endpoints=endpoints(NodeEndpoint, leaders, self._context),
        )
