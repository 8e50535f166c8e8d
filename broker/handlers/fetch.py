"""Fetch: hand out batches below the high watermark or the last stable offset, or wait until there are enough."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from walrusmq.broker.handlers.cluster_view.addresses import addresses_of, leader_hint
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import in_handler
from walrusmq.broker.handlers.records.fetch_errors import FetchErrors, read_refusal
from walrusmq.broker.handlers.records.fetch_progress import FetchProgress
from walrusmq.broker.handlers.records.fetch_sessions import (
    FINAL_EPOCH,
    INITIAL_EPOCH,
    NO_SESSION,
    FetchPlan,
    FetchSession,
    PartitionKey,
    TopicKey,
    WantedPartition,
    has_nothing_new,
)
from walrusmq.broker.handlers.records.stale_clients import (
    GATEWAY_CLIENT_ID,
    epoch_to_check,
    has_only_rotated,
    is_fetch_redirected,
    read_refusal_here,
)
from walrusmq.broker.server.handling import FETCH_KEY, handles, handles_long
from walrusmq.broker.server.response_writer import release as release_parts
from walrusmq.protocol.errors import ErrorCode, KafkaError, NotLeaderOrFollower, OffsetOutOfRange
from walrusmq.protocol.messages.fetch import (
    AbortedTransaction,
    EpochEndOffset,
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)
from walrusmq.runtime.time_slicer import Steps, run_to_end
from walrusmq.runtime.waits import Deferred
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log.open_log import OpenLog

#: The first version that names topics by id (KIP-516).
FIRST_VERSION_WITH_IDS = 13
#: The first version that reports the leader's address (KIP-951).
FIRST_VERSION_WITH_LEADERS = 16
ERRORS_WITH_LEADER_HINT = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)
#: librdkafka takes the leader from any response, but backs off for 500 ms after an error. So after a rotation it gets
#: neither records nor an error, until it has asked the same so often that its answer is held back for longer than this.
MAX_HIDING_HOLD_MS = 128
READ_COMMITTED = 1
#: The longest that a fetch waits, whatever the client asks for.
MAX_WAIT_MS = 300_000
#: A fetch of more partitions than this is processed in slices.
SHORT_PARTITIONS = 200


@dataclass(slots=True)
class _Watched:
    """A partition that a fetch waits for, and how much data it has available."""

    wanted: WantedPartition
    log: OpenLog
    position: int
    """Where that data starts, if it is in this log."""
    size: int
    stable_offset: int | None
    """The last stable offset at the last look, once a transaction has held a read_committed fetch back."""


class Fetch:
    """A fetch in progress. It reads on arrival, and again when enough data is available or it times out.

    While it waits, an append costs next to nothing: the fetch only updates that partition's byte count.
    """

    __slots__ = (
        "_context",
        "_deferred",
        "_errors",
        "_found",
        "_has_moved",
        "_is_committed_only",
        "_is_enough",
        "_is_long",
        "_is_replica",
        "_is_woken",
        "_left",
        "_max_bytes",
        "_min_bytes",
        "_request",
        "_requested",
        "_response",
        "_session",
        "_session_is_new",
        "_timer",
        "_watched",
    )

    def __init__(
        self,
        request: FetchRequest,
        context: Context,
        requested: list[WantedPartition],
        session: FetchSession | None,
        session_is_new: bool,
    ) -> None:
        self._context = context
        self._request = request
        self._requested = requested
        self._session = session
        self._session_is_new = session_is_new
        self._min_bytes = request.min_bytes
        self._max_bytes = min(request.max_bytes, context.node.settings.fetch_max_bytes)
        self._is_committed_only = request.isolation_level == READ_COMMITTED
        self._is_replica = request.replica_id >= 0 or request.replica_state.replica_id >= 0
        self._is_long = len(requested) > SHORT_PARTITIONS
        self._errors: FetchErrors | None = None

    def begin(self, max_wait_ms: int) -> FetchResponse | Deferred | Coroutine[Any, Any, FetchResponse]:
        """Return the response if enough data is available, or else a deferred one."""
        if self._is_long:
            return self._answer_in_turns(max_wait_ms)
        for _ in self._read():
            pass
        if self._is_enough or not self._may_wait(max_wait_ms):
            if self._has_moved:
                return self._forward(max_wait_ms)
            for _ in self._respond():
                pass
            return self._response
        deferred = self._wait(max_wait_ms)
        run_to_end(self._watch())
        return deferred

    async def _answer_in_turns(self, max_wait_ms: int) -> FetchResponse:
        """Do the same for many partitions, a few at a time."""
        run = self._context.slicer.run
        await run(self._read())
        if not self._is_enough and self._may_wait(max_wait_ms):
            over = asyncio.get_running_loop().create_future()
            self._wait(max_wait_ms).when_done(lambda _: None if over.done() else over.set_result(None))
            try:
                await run(self._watch())
                await over
                await run(self._unwatch())
            finally:
                self._stop_waiting()
            await run(self._read())
            max_wait_ms = self._left_ms()
        if self._has_moved:
            return await self._forward(max_wait_ms)
        await run(self._respond())
        return self._response

    def _forward(self, max_wait_ms: int) -> Coroutine[Any, Any, FetchResponse]:
        """Have the leaders answer, since the client wouldn't look for them."""
        release(self._found)
        self._context.node.metrics.forwarded["Fetch",] += 1
        self._request.max_wait_ms = max_wait_ms
        plan = self._requested, self._session, self._session_is_new
        return self._context.node.reads().fetch(self._request, plan, self._context)

    def _left_ms(self) -> int:
        return max(0, round((self._timer.when() - asyncio.get_running_loop().time()) * 1000))

    def _is_forwarded(self, requested: WantedPartition) -> bool:
        """Whether a partition that this node doesn't lead is read from its leader, in place of an error."""
        context, epoch = self._context, requested.current_leader_epoch
        if self._is_replica or is_fetch_redirected(context, epoch) or context.node.takes_no_waits:
            return False
        refusal = read_refusal_here(context, requested.topic, requested.index, epoch)
        return refusal is None and context.node.reads().has_room(context)

    def end(self) -> None:
        """Respond with the available data, unless that has already happened."""
        if self._is_long:
            self._deferred.resolve(None)  # the response is built in slices
        elif not self._deferred.is_done:
            run_to_end(self._read())
            self._finish()

    def _may_wait(self, max_wait_ms: int) -> bool:
        is_willing = max_wait_ms > 0 and self._min_bytes > 0
        return is_willing and bool(self._requested) and not self._context.node.takes_no_waits

    def _wait(self, max_wait_ms: int) -> Deferred:
        """Start waiting. Release the data found so far, and keep only its size."""
        self._deferred = Deferred()
        self._watched: dict[Partition, _Watched] = {}
        self._is_woken = False
        self._timer = asyncio.get_running_loop().call_later(min(max_wait_ms, MAX_WAIT_MS) / 1000, self.end)
        self._limit_wait()
        self._context.node.waiting_fetches.add(self)
        self._context.connection.when_lost = self._client_left
        if self._context.client_id == GATEWAY_CLIENT_ID:
            self._context.connection.on_next_request(self._make_way)
        return self._deferred

    def _limit_wait(self) -> None:
        """End the wait earlier if errors may not be held back that long."""
        if self._errors is not None:
            loop = asyncio.get_running_loop()
            ends_s = min(self._timer.when(), loop.time() + self._errors.hold_ms / 1000)
            self._timer.cancel()
            self._timer = loop.call_at(ends_s, self.end)

    def _make_way(self) -> None:
        if self in self._context.node.waiting_fetches:
            self.end()

    def _watch(self) -> Steps[None]:
        sizes = {id(requested): len(data.records) for requested, data in self._found if data.records}
        release(self._found)
        is_restricted = self._context.access.identity is not None
        for requested in self._requested:
            partition = self._partition(requested)
            if partition is not None and not (
                is_restricted and read_refusal(requested.topic, self._context, self._is_replica)
            ):
                size = sizes.get(id(requested), 0)
                position, stable = partition.high_position - size, self._end_of(partition)
                held_at = stable if stable < partition.high_watermark else None
                self._watched[partition] = _Watched(requested, partition.log, position, size, held_at)
                partition.watch(self._woken)
            yield

    def _unwatch(self) -> Steps[None]:
        while self._watched:
            partition, _ = self._watched.popitem()
            partition.unwatch(self._woken)
            yield

    def _woken(self, partition: Partition) -> None:
        """Called when a partition has more data or is gone. This runs on the append path, so it only counts."""
        if not self._is_woken and self._has_enough_with(partition):
            self._is_woken = True
            self._context.slicer.schedule(self._look_again)

    def _has_enough_with(self, partition: Partition) -> bool:
        """Whether enough data has arrived, judging by file positions alone."""
        watched, log = self._watched[partition], partition.log
        if self._is_committed_only and not partition.is_gone and log is watched.log:
            stable = partition.last_stable_offset
            if stable < partition.high_watermark or watched.stable_offset is not None:
                has_moved, watched.stable_offset = stable != watched.stable_offset, stable
                offset = watched.wanted.fetch_offset  # in a sealed segment, another node may have answered
                return offset < stable and (has_moved or offset < log.segment.first_offset)
        if self._min_bytes <= 1 or partition.is_gone or log is not watched.log:
            return True
        if watched.wanted.fetch_offset < log.segment.first_offset:
            return True
        size = partition.high_position - watched.position
        self._left -= size - watched.size
        watched.size = size
        return size > watched.wanted.max_bytes or self._max_bytes - self._left >= min(self._min_bytes, self._max_bytes)

    def _look_again(self) -> None:
        self._is_woken = False
        if self._deferred.is_done:
            return
        if self._is_long:
            self.end()
            return
        run_to_end(self._read())
        if self._is_enough:
            self._finish()
        else:
            release(self._found)
            self._limit_wait()

    def _finish(self) -> None:
        self._stop_waiting()
        if self._has_moved:
            self._deferred.resolve(self._forward(self._left_ms()))
            return
        run_to_end(self._respond())
        self._deferred.resolve(self._response)

    def _client_left(self) -> None:
        self._stop_waiting()
        if self._is_long:
            self._deferred.resolve(None)

    def _stop_waiting(self) -> None:
        """Clean up after responding, or after the client has disconnected."""
        run_to_end(self._unwatch())
        self._timer.cancel()
        self._context.node.waiting_fetches.discard(self)
        self._context.connection.when_lost = None

    def _end_of(self, partition: Partition) -> int:
        return partition.last_stable_offset if self._is_committed_only else partition.high_watermark

    def _partition(self, requested: WantedPartition) -> Partition | None:
        node = self._context.node
        table: Any = node.led.by_id if self._context.api_version >= FIRST_VERSION_WITH_IDS else node.led.by_name
        partitions = table.get(requested.topic)
        partition = None if partitions is None else partitions.get(requested.index)
        return node.led.get(requested.topic, requested.index) if partition is None else partition

    def _read(self) -> Steps[None]:
        """Read every wanted partition, and see whether that is enough to answer.

        In a session, unchanged partitions are left out: a consumer may have thousands of them.
        """
        found: list[tuple[WantedPartition, PartitionData]] = []
        self._found = found
        self._left = self._max_bytes  # the remaining byte budget
        self._is_enough = self._has_moved = False
        if self._errors is not None:
            self._errors.read_again()
        may_skip = self._session is not None and not self._session_is_new and not self._is_replica
        is_restricted = self._context.access.identity is not None
        for requested in self._requested:
            refusal = read_refusal(requested.topic, self._context, self._is_replica) if is_restricted else None
            partition = None if refusal else self._partition(requested)
            if may_skip and partition is not None and has_nothing_new(partition, requested, self._is_committed_only):
                yield
                continue
            data = PartitionData(
                partition_index=requested.index, high_watermark=-1, records=b"", aborted_transactions=None
            )
            if partition is None:
                data.error_code = int(
                    refusal or self._context.node.led.why_not_led(requested.topic, requested.index).code
                )
                data.aborted_transactions = []
            elif self._is_replica:
                data.error_code = int(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            else:
                try:
                    if self._read_partition(partition, requested, data, self._left):
                        self._is_enough = True
                except KafkaError as error:
                    data.error_code = int(error.code)
            if data.diverging_epoch.epoch >= 0:
                self._is_enough = True
            elif data.error_code or self._errors is not None:
                if data.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER and self._is_forwarded(requested):
                    self._is_enough = self._has_moved = True
                    return
                self._errors = self._errors or FetchErrors(self._context)
                self._errors.note(requested, data)
            self._left -= len(data.records)
            found.append((requested, data))
            yield
        if self._max_bytes - self._left >= self._min_bytes or (self._errors is not None and not self._errors.hold_ms):
            self._is_enough = True

    def _read_partition(self, partition: Partition, requested: WantedPartition, data: PartitionData, left: int) -> bool:
        """Read one partition into ``data``. Returns True if it had more than fits, so the fetch needn't wait.

        Kafka also stops waiting at a limit that whole batches don't quite fill, and at the end of a segment.
        """
        minimum_one = left == self._max_bytes  # nothing has been found yet
        epoch, last_epoch = requested.current_leader_epoch, requested.last_fetched_epoch
        if 0 <= epoch != partition.leader_epoch:
            if not is_fetch_redirected(self._context, epoch):
                epoch = epoch_to_check(self._context, requested.topic, requested.index, epoch)
            partition.check_leader_epoch(epoch)
            # @platformatic/kafka names the epoch of its metadata here, and not that of its last record
            last_epoch = epoch_to_check(self._context, requested.topic, requested.index, last_epoch)
        if partition.may_have_moved and requested.fetch_offset > partition.log_end_offset:
            raise NotLeaderOrFollower(f"the next leader of {partition} may have more records by now")
        if last_epoch >= 0 and self._diverges(partition, requested, data):
            return False
        if requested.fetch_offset >= partition.high_watermark and partition.may_be_deposed:
            raise NotLeaderOrFollower(f"no controller answers, so another node may have more of {partition}")
        offset, max_bytes = requested.fetch_offset, min(requested.max_bytes, left)
        stable, aborted = partition.last_stable_offset, []
        has_more = not minimum_one and offset < (stable if self._is_committed_only else partition.high_watermark)
        if left > 0 or minimum_one:
            if self._is_committed_only and partition.may_have_uncommitted(offset, stable):
                region, aborts, is_all = partition.read_committed(offset, max_bytes, minimum_one)
                aborted = [AbortedTransaction(producer_id=key, first_offset=first) for key, first, _ in aborts]
            else:
                region, is_all = partition.read(offset, max_bytes, minimum_one), False
            if region is not None:
                data.records = region
                is_sealed = offset < partition.log.segment.first_offset
                has_more = not is_all and (
                    isinstance(region, bytes) or is_sealed or region.position + region.size < partition.high_position
                )
        data.high_watermark, data.last_stable_offset = partition.high_watermark, stable
        data.log_start_offset = partition.log_start_offset
        if self._is_committed_only:
            data.aborted_transactions = aborted
        return has_more

    @staticmethod
    def _diverges(partition: Partition, requested: WantedPartition, data: PartitionData) -> bool:
        """Whether the client's log has diverged from this one. If so, report where in ``data`` (KIP-595)."""
        end = partition.end_offset_for_epoch(requested.last_fetched_epoch)
        if end is None:
            raise OffsetOutOfRange(f"no segment has the epoch {requested.last_fetched_epoch}")
        epoch, end_offset = end
        if epoch >= requested.last_fetched_epoch and end_offset >= requested.fetch_offset:
            return False
        data.diverging_epoch = EpochEndOffset(epoch=epoch, end_offset=end_offset)
        data.high_watermark, data.last_stable_offset = partition.high_watermark, partition.last_stable_offset
        data.log_start_offset = partition.log_start_offset
        return True

    def _respond(self) -> Steps[None]:
        session = self._session
        response = self._response = FetchResponse(session_id=session.id if session is not None else NO_SESSION)
        topics: dict[TopicKey, FetchableTopicResponse] = {}
        leaders: set[int] = set()
        may_hide = False
        if self._errors is not None:
            may_hide = self._context.connection.is_librdkafka and self._errors.hold_ms <= MAX_HIDING_HOLD_MS
            self._errors.answered()
        for requested, data in self._found:
            yield
            if data.error_code:
                self._context.node.metrics.count_error(FETCH_KEY, data.error_code)
                if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                    self._check_last_served(requested)
                if (
                    data.error_code in ERRORS_WITH_LEADER_HINT
                    and self._context.api_version >= FIRST_VERSION_WITH_LEADERS
                ):
                    leader = leader_hint(self._context, requested.topic, requested.index)
                    data.current_leader = LeaderIdAndEpoch(leader_id=leader.node_id, leader_epoch=leader.epoch)
                    leaders.add(leader.node_id)
                    if may_hide and has_only_rotated(self._context, requested, leader.epoch):
                        data.error_code = 0
            if data.records:
                self._watch_progress(requested)
            if session is not None and not session.must_report(requested, data, self._session_is_new):
                continue
            topic = topics.get(requested.topic)
            if topic is None:
                topic = topics[requested.topic] = (
                    FetchableTopicResponse(topic_id=requested.topic)
                    if isinstance(requested.topic, bytes)
                    else FetchableTopicResponse(topic=requested.topic)
                )
                response.responses.append(topic)
            topic.partitions.append(data)
        if leaders:
            response.node_endpoints = [
                NodeEndpoint(node_id=address.node_id, host=address.host, port=address.port, rack=address.rack)
                for address in addresses_of(leaders, self._context)
            ]

    def _watch_progress(self, requested: WantedPartition) -> None:
        """Check the records if the consumer keeps fetching the same ones."""
        progress = self._context.prepared.get(FetchProgress)
        if progress is None:
            progress = self._context.prepared[FetchProgress] = FetchProgress()
        if progress.is_stuck((requested.topic, requested.index), requested.fetch_offset):
            self._check_records(requested, requested.fetch_offset)

    def _check_last_served(self, requested: WantedPartition) -> None:
        """Check the records that a consumer got before it jumped out of range. Damage may have sent it there."""
        progress = self._context.prepared.get(FetchProgress)
        if progress is not None and (offset := progress.last_served((requested.topic, requested.index))) is not None:
            self._check_records(requested, offset)

    def _check_records(self, requested: WantedPartition, offset: int) -> None:
        from walrusmq.segments.leader.unreadable import look_for_unreadable

        partition = self._partition(requested)
        if partition is not None:
            with suppress(KafkaError):  # there is nothing left to check
                look_for_unreadable(partition, offset)


def release(found: list[tuple[WantedPartition, PartitionData]]) -> None:
    """Release the file regions of a response that won't be sent."""
    release_parts(data.records for _, data in found)


@handles(
    FetchRequest,
    needs=in_handler("READ on each topic, each time that it is read; a replica needs CLUSTER_ACTION instead"),
)
def fetch(request: FetchRequest, context: Context) -> Any:
    """Answer a full fetch, or one within a session (KIP-227). File regions are sent without copying."""
    try:
        partitions, session, is_full = run_to_end(wanted_partitions(request, context))
    except KafkaError as error:
        return _without_session(error, context)
    return Fetch(request, context, partitions, session, is_full).begin(request.max_wait_ms)


@handles_long(FetchRequest)
async def fetch_in_turns(request: FetchRequest, context: Context) -> Any:
    """Do the same for a request that names many partitions."""
    try:
        plan = await context.slicer.run(wanted_partitions(request, context))
    except KafkaError as error:
        return _without_session(error, context)
    outcome = Fetch(request, context, *plan).begin(request.max_wait_ms)
    return await outcome if asyncio.iscoroutine(outcome) else outcome


def _without_session(error: KafkaError, context: Context) -> FetchResponse:
    context.node.metrics.count_error(FETCH_KEY, int(error.code))
    return FetchResponse(error_code=int(error.code))


def wanted_partitions(request: FetchRequest, context: Context) -> Steps[FetchPlan]:
    """Create, update or close the request's session, and return what to read. Raises session errors."""
    uses_topic_ids = context.api_version >= FIRST_VERSION_WITH_IDS
    sessions = context.node.fetch_sessions
    now_s, principal = context.node.clock.monotonic(), context.connection.principal
    named: dict[PartitionKey, WantedPartition] = {}
    for topic in request.topics:
        key = topic.topic_id if uses_topic_ids else topic.topic
        for each in topic.partitions:
            # for a duplicate partition, the last entry wins, as in Kafka
            named[key, each.partition] = WantedPartition(
                key,
                each.partition,
                each.fetch_offset,
                each.partition_max_bytes,
                each.current_leader_epoch,
                each.last_fetched_epoch,
            )
            yield
    if request.session_epoch in (FINAL_EPOCH, INITIAL_EPOCH):
        if sessions.belongs_to(request.session_id, principal):
            sessions.close(request.session_id)
        session = None
        if request.session_epoch == INITIAL_EPOCH:
            session = sessions.create(named, uses_topic_ids, now_s, context.connection.peer_host, principal)
        return list(named.values()), session, True
    forgotten: list[PartitionKey] = []
    for gone in request.forgotten_topics_data:
        key = gone.topic_id if uses_topic_ids else gone.topic
        forgotten += [(key, index) for index in gone.partitions]
        yield
    session = sessions.advance(
        request.session_id, request.session_epoch, named, forgotten, uses_topic_ids, now_s, principal
    )
    return list(session.partitions.values()) if session is not None else [], session, False
