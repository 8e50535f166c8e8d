"""Fetch: hand out batches below the high watermark or the last stable offset, or wait until there are enough.

Every fetch goes through the same steps, with or without a session:

1. Apply the request to the consumer's subscription, which is kept between its fetches (`plan_fetch`).
2. Read the partitions that may have changed (``records/fetch_reads.py``). Idle partitions aren't touched.
3. With fewer than ``min_bytes``, wait for more or until ``max_wait_ms`` has passed, and go back to step 2.
4. Respond (``records/fetch_responses.py``). If a partition has moved and the client wouldn't follow it, forward the
   request to the leaders instead (``forwarding/stale_clients.py``).

Versions 4 to 18 are served. Version 7 adds sessions (KIP-227), 9 the leader epoch (KIP-320), 11 the consumer's rack
(KIP-392, ``records/rack_reads.py``), 12 the detection of diverged logs (KIP-595), 13 topic ids (KIP-516), and 16 the
address of a new leader (KIP-951).
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from typing import Any

from walrusmq.broker.forwarding.stale_clients import (
    GATEWAY_CLIENT_ID,
)
from walrusmq.broker.handlers.context import Context, note_read
from walrusmq.broker.handlers.guards.needs import in_handler
from walrusmq.broker.handlers.records.fetch_errors import FetchErrors
from walrusmq.broker.handlers.records.fetch_reads import FetchReader
from walrusmq.broker.handlers.records.fetch_responses import build_response
from walrusmq.broker.handlers.records.fetch_sessions import FINAL_EPOCH, INITIAL_EPOCH, FetchPlan
from walrusmq.broker.handlers.records.subscription import (
    FIRST_VERSION_WITH_IDS,
    PARTITIONS_PER_STEP,
    Subscription,
    TopicKey,
    WantedPartition,
)
from walrusmq.broker.server.handling import FETCH_KEY, handles, handles_long
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.fetch import (
    FetchRequest,
    FetchResponse,
)
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.segments.reads.readable_partition import ReadablePartition

#: The longest that a fetch waits, whatever the client asks for.
MAX_WAIT_MS = 300_000
#: A fetch that needs more steps continues in slices. A partition that has changed takes about four.
SHORT_STEPS = 400
#: How long a follower holds a response back for a leader's high watermark. It then sends the consumer to that leader.
WATERMARKS_WAIT_S = 0.5

type Answer = FetchResponse | Coroutine[Any, Any, FetchResponse]
"""A response, or a coroutine that gets it from other nodes or builds it in slices."""


@handles(
    FetchRequest,
    needs=in_handler("READ on each topic, each time that it is read; a replica needs CLUSTER_ACTION instead"),
)
def fetch(request: FetchRequest, context: Context) -> Answer | Deferred:
    """Answer a fetch, or return a `Deferred` of the answer if it has to wait for records."""
    return Fetch(request, context).answer()


@handles_long(FetchRequest)
async def fetch_in_slices(request: FetchRequest, context: Context) -> FetchResponse:
    """Answer a fetch that names thousands of partitions."""
    response = await Fetch(request, context).answer_in_slices()
    await context.slicer.run(_free_entries(request))
    return response


def _free_entries(request: FetchRequest) -> Steps[None]:
    """Empty a request that has been answered. Freeing 100,000 entries at once would hold up the event loop."""
    while request.topics:
        entries = request.topics.pop().partitions
        while len(entries) > PARTITIONS_PER_STEP:
            del entries[-PARTITIONS_PER_STEP:]
            yield
        yield


def plan_fetch(request: FetchRequest, context: Context) -> Steps[FetchPlan]:
    """Apply a request to its subscription, and create, advance or close its session. Raises session errors."""
    node = context.node
    connection = context.connection
    version = context.api_version
    sessions = node.fetches.sessions
    now_s = node.clock.monotonic()
    principal = connection.principal
    has_ids = version >= FIRST_VERSION_WITH_IDS

    if request.session_epoch not in (FINAL_EPOCH, INITIAL_EPOCH):
        changed = _entries(request.topics, has_ids)
        forgotten = _entries(request.forgotten_topics_data, has_ids)
        session = yield from sessions.advance(
            request.session_id, request.session_epoch, changed, forgotten, has_ids, now_s, principal
        )
        subscription = Subscription(version, node.slicer) if session is None else session.subscription
        return FetchPlan(subscription, session, False)

    if sessions.belongs_to(request.session_id, principal):
        sessions.close(request.session_id)
    subscription = _subscription_of_connection(context)
    yield from subscription.replace(request.topics)

    if request.session_epoch == FINAL_EPOCH:
        return FetchPlan(subscription, None, True)
    session = sessions.create(subscription, has_ids, now_s, connection.peer_host, principal)
    return FetchPlan(subscription, session, True)


def _entries(topics: list[Any], has_ids: bool) -> Iterator[tuple[TopicKey, Any]]:
    return ((topic.topic_id if has_ids else topic.topic, entry) for topic in topics for entry in topic.partitions)


def _subscription_of_connection(context: Context) -> Subscription:
    """The subscription of the connection's last fetch, or a new one.

    A subscription caches encoded bytes, so it can't be reused with another API version.
    """
    kept = context.node.fetches.kept_subscriptions.pop(id(context.connection))
    if kept is not None:
        if kept.version == context.api_version:
            return kept
        kept.close()
    return Subscription(
        context.api_version, context.slicer, partial(note_read, context.connection.activity, context.node.image)
    )


class Fetch:
    """One request in progress: a series of attempts to answer it, with a wait after each that finds too little.

    An attempt is a generator. It normally runs to its end in a callback, which is cheaper than a task. Once an attempt
    turns out to be long, a coroutine takes over for the rest of the request. While the fetch waits, it holds no records
    and no files, and an append only updates a count of bytes.
    """

    __slots__ = ("_context", "_hold", "_is_over", "_is_woken", "_reader", "_request", "_resume", "_timer")

    def __init__(self, request: FetchRequest, context: Context) -> None:
        self._request = request
        self._context = context
        self._reader: FetchReader | None = None
        """Set for as long as this fetch is attached to its subscription."""
        self._timer: asyncio.TimerHandle | None = None
        """Ends the waiting. It is set when the first wait begins."""
        self._hold: asyncio.TimerHandle | None = None
        """Set while a response that is due waits for a leader's high watermark."""
        self._resume: Callable[[], None] | None = None
        """Starts the next attempt. It is only set during a wait."""
        self._is_woken = False
        """Whether enough may have arrived since the last attempt began."""
        self._is_over = request.max_wait_ms <= 0 or request.min_bytes <= 0
        """Whether the next attempt must answer with whatever it finds."""

    def answer(self) -> Answer | Deferred:
        """Make the first attempt, and defer the answer if that finds too little."""
        answer = self._run(self._begin())
        if answer is not None:
            return answer
        deferred = Deferred()
        self._resume = partial(self._try_again, deferred)
        return deferred

    async def answer_in_slices(self, attempt: Steps[Answer | None] | None = None) -> FetchResponse:
        """Serve the request without holding up the event loop. ``attempt`` is one that has already begun."""
        attempt = attempt or self._begin()
        try:
            while (answer := await self._context.slicer.run(attempt)) is None:
                assert self._reader is not None, "a waiting fetch is attached"
                # Between two slices, records may have arrived, or the waiting may have been ended.
                has_ended = self._is_over or self._context.node.fetches.is_ending_waits
                is_due = self._hold is None and (has_ended or self._reader.has_enough_arrived)
                if not (is_due or self._is_woken):
                    woken = asyncio.Event()
                    self._resume = woken.set
                    await woken.wait()
                attempt = self._attempt()
        finally:
            self._finish()

        return answer if isinstance(answer, FetchResponse) else await answer

    def end(self) -> None:
        """Stop waiting, and respond with what is available. Nothing happens if the fetch is already answered."""
        self._is_over = True
        self._wake()

    def _run(self, attempt: Steps[Answer | None]) -> Answer | None:
        """Return the result of a short attempt, or a coroutine that continues a long one."""
        try:
            for _ in range(SHORT_STEPS):
                next(attempt)
        except StopIteration as end:
            answer: Answer | None = end.value
            return answer
        except Exception:  # the caller logs it; the subscription must be freed, and the client mustn't wait for ever
            self._context.connection.abort()
            self._finish()
            raise
        return self.answer_in_slices(attempt)

    def _try_again(self, deferred: Deferred) -> None:
        answer = self._run(self._attempt())
        if answer is None:
            self._resume = partial(self._try_again, deferred)
        else:
            deferred.resolve(answer)

    def _begin(self) -> Steps[Answer | None]:
        """Attach to the consumer's subscription, and make the first attempt."""
        context = self._context
        try:
            plan = yield from plan_fetch(self._request, context)
        except KafkaError as error:
            context.node.metrics.count_error(FETCH_KEY, int(error.code))
            return FetchResponse(error_code=int(error.code))
        self._reader = FetchReader(self._request, plan, context)
        plan.subscription.attach(self._partition_changed)
        context.connection.when_lost = self.end
        return (yield from self._attempt())

    def _attempt(self) -> Steps[Answer | None]:
        """Read, and return the answer. Returns None if the fetch has to wait."""
        reader = self._reader
        context = self._context
        assert reader is not None, "no attempt follows the answer"
        self._is_woken = False

        answer: Answer
        if not context.connection.is_closing:
            yield from reader.read()
        if context.connection.is_closing:
            answer = FetchResponse()  # it is never sent
        elif reader.must_forward:
            answer = self._forward(reader.plan)
        elif self._is_due(reader) and not reader.lacks_watermarks:
            answer = yield from build_response(reader, context)
        else:
            if self._hold is None and self._is_due(reader):
                self._hold = asyncio.get_running_loop().call_later(WATERMARKS_WAIT_S, self._end_hold, reader)
            if reader.found:
                yield from reader.release_in_steps()
            self._wait(reader.errors)
            return None

        self._finish()
        return answer

    def _is_due(self, reader: FetchReader) -> bool:
        has_ended = self._is_over or self._context.node.fetches.is_ending_waits
        return reader.is_enough or has_ended or not reader.plan.subscription

    def _end_hold(self, reader: FetchReader) -> None:
        reader.awaits_watermarks = False
        self._is_woken = True
        self.end()

    def _wait(self, errors: FetchErrors | None) -> None:
        """Arrange for the waiting to end: after ``max_wait_ms``, or sooner if errors may not be held back that long."""
        loop = asyncio.get_running_loop()
        context = self._context
        if self._timer is None:
            self._timer = loop.call_later(min(self._request.max_wait_ms, MAX_WAIT_MS) / 1000, self.end)
            context.node.fetches.waiting.add(self)
            if context.client_id == GATEWAY_CLIENT_ID:
                context.connection.on_next_request(self.end)
        if errors is not None and (ends_s := loop.time() + errors.hold_ms / 1000) < self._timer.when():
            self._timer.cancel()
            self._timer = loop.call_at(ends_s, self.end)

    def _partition_changed(self, wanted: WantedPartition, partition: ReadablePartition) -> None:
        """This runs on the append path, so it only counts, and leaves the reading to a later callback."""
        assert self._reader is not None, "only an attached fetch hears of changes"
        if not self._is_woken and self._reader.may_have_enough(wanted, partition):
            self._is_woken = True
            self._context.slicer.schedule(self._wake)

    def _wake(self) -> None:
        resume = self._resume
        self._resume = None
        if resume is not None:
            resume()

    def _forward(self, plan: FetchPlan) -> Coroutine[Any, Any, FetchResponse]:
        """Forward the fetch to the leaders, since the client wouldn't look for them.

        They get the remaining wait time.
        """
        if self._timer is not None:
            self._request.max_wait_ms = max(0, round((self._timer.when() - asyncio.get_running_loop().time()) * 1000))
        plan.subscription.invalidate()  # the leaders' answers change what the client knows
        self._context.node.metrics.forwarded["Fetch",] += 1
        return self._context.node.reads().fetch(self._request, plan, self._context)

    def _finish(self) -> None:
        """Release what the fetch holds, and leave the subscription for the consumer's next fetch."""
        reader = self._reader
        self._reader = None
        if reader is None:
            return

        node = self._context.node
        connection = self._context.connection
        reader.release()
        if self._hold is not None:
            self._hold.cancel()
        if self._timer is not None:
            self._timer.cancel()
            node.fetches.waiting.discard(self)

        subscription, session, _ = reader.plan
        subscription.detach()
        if session is None:
            node.fetches.kept_subscriptions.keep(id(connection), subscription)

        connection.when_lost = partial(node.fetches.kept_subscriptions.discard, id(connection))
        if connection.is_closing:
            connection.when_lost()
