"""The consumer: reads records from topics, and tracks its position in each partition."""

import asyncio
import logging
import re
import ssl
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from types import TracebackType
from typing import Any, Literal, Self

from walrusmq.client.consumer.attempts import CURRENT_RECORD, Attempts
from walrusmq.client.consumer.dead_letters import open_dead_letters
from walrusmq.client.consumer.deserializers import Deserializers
from walrusmq.client.consumer.dispatcher import Dispatcher, Rules
from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.consumer.gathering import BatchLimits, Gatherer
from walrusmq.client.consumer.group.classic_protocol import DEFAULT_ASSIGNORS, DEFAULT_SESSION_TIMEOUT_MS, Membership
from walrusmq.client.consumer.group.consumer_protocol import CONSUMER, choose_protocol
from walrusmq.client.consumer.group.membership import Group, GroupSettings, Listener, Listeners
from walrusmq.client.consumer.isolation import isolation_of
from walrusmq.client.consumer.loops import Loop, SharedIterator, Source
from walrusmq.client.consumer.positions import USER, Position
from walrusmq.client.consumer.progress import Holder
from walrusmq.client.consumer.reader import Reader
from walrusmq.client.consumer.subscription import Subscription
from walrusmq.client.consumer.transactional_offsets import Consumed
from walrusmq.client.consumer.window import LANE_OF
from walrusmq.client.enqueued import notes_reader
from walrusmq.client.errors import AsyncioOnly, Closed, Unreadable, check_offset, check_positive
from walrusmq.client.failures.policy import DEFAULT_RETRY_DELAY_MS, ErrorTypes, Policy
from walrusmq.client.handlers import DEFAULT_STOP_TIMEOUT_MS, check_handler
from walrusmq.client.login import TokenProvider
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition, check_rack
from walrusmq.client.network.cluster import Cluster, bounded
from walrusmq.client.network.errands import watched
from walrusmq.client.offsets.committed import fetch_committed
from walrusmq.client.offsets.counting import count_records
from walrusmq.client.offsets.lookups import EARLIEST, LATEST, Moment, find_offsets, timestamp_of
from walrusmq.client.process_calls import IsStopped, ProcessCalls
from walrusmq.client.records import IsolationLevel, Record
from walrusmq.client.tracing import Tracer, for_client

log = logging.getLogger("walrusmq.client")


class Consumer[K = bytes, V = bytes](AsyncioOnly):
    """Reads records from all partitions of the given topics.

    >>> async with Producer("localhost:9092") as producer:
    ...     await producer.send("greetings", b"hello")
    RecordMetadata(topic='greetings', partition=0, offset=0, timestamp=...)
    >>> async with Consumer("localhost:9092", "greetings") as consumer:
    ...     async for record in consumer.read(until="end"):
    ...         print(record.value)
    b'hello'

    ``async for record in consumer`` runs forever, and waits for new records. If the brokers go away, the consumer logs
    a warning within five seconds, and resumes when they are back.

    With ``group``, the members of the group divide the partitions among them, and reading resumes where the group left
    off. Only *handled* records are committed. A record counts as handled once you ask for the next record, or call
    `commit`. Leaving a loop doesn't count, whether by ``break`` or by an exception: the next loop begins with the same
    record. A commit also waits for the records that the reading task has passed to `Producer.enqueue`. The three
    rebalance callbacks may be plain or async functions.

    The callbacks may await `commit`, but can't read records or close the consumer.

    Each ``for`` statement over `read` or `batches` is a new loop, and so is each ``anext(consumer.batches())``. Without
    a group, a new loop goes on with the next record.

    Several tasks or threads may share a consumer, or one of its iterators. Each record reaches one of them, and is
    handled when the task that received it reads again. If you wrap ``getone()`` in ``create_task``, the next read by
    any task counts.

    Args:
        bootstrap_servers: The address of a broker, as ``host:port``. Pass several as a list, or with commas between
            them.
        *topics: The topics to read, each as a separate argument.
        pattern: Also read the topics whose whole names match this regular expression, including topics that are created
            later. It never matches internal topics, or a queue's dead letters in ``dlq.share.*``.
        group: The consumer group to join. Without a group, the consumer reads all partitions and commits nothing.
        group_protocol: ``"classic"``, or ``"consumer"`` for the protocol of KIP-848. ``"auto"`` chooses ``"consumer"``
            if the broker supports it, unless you set ``assignors``, ``session_timeout_ms`` or ``group_instance_id``.
        group_instance_id: Makes the member static, so that a restart within ``session_timeout_ms`` keeps its
            partitions.
        key_deserializer: Converts each key from bytes. It isn't called for a null key.
        value_deserializer: Converts each value from bytes. It isn't called for a null value.
        auto_offset_reset: Where a new group begins: ``"earliest"``, ``"latest"``, or a time (a datetime, or ms since
            1970). A group whose next record has been deleted resumes at the oldest record that is left. A consumer
            without a group begins and resumes here. With ``"error"``, reading begins at the earliest record, and a
            deleted record raises a BrokerError.
        isolation_level: With ``"read_committed"``, a transaction's records arrive only once it has committed.
            ``"read_uncommitted"`` also returns the records of open and aborted transactions.
        enable_auto_commit: Whether to commit handled records periodically, when a partition moves to another member,
            and on close. If False, only `commit` and transactions commit records. A group with ``"latest"`` always
            commits where it begins.
        auto_commit_interval_ms: The time between periodic commits.
        commit_metadata: A text that `commit` and the automatic commits store with each offset.
        assignors: The strategies that divide the partitions among the members, in order of preference:
            ``"cooperative-sticky"``, ``"sticky"``, ``"range"`` or ``"roundrobin"``. With ``group_protocol="consumer"``,
            pass ``["uniform"]`` or ``["range"]``.
        on_assigned: Called with newly assigned partitions, before their first record is returned.
        on_revoked: Called with the partitions that the member is about to give up, including on close. It may commit.
        on_lost: Called with the member's partitions if the group has dropped the member, so that it is too late to
            commit. The default is ``on_revoked``.
        session_timeout_ms: How long the group waits for a heartbeat before it drops the member, in the classic
            protocol.
        heartbeat_interval_ms: The time between heartbeats, whose responses tell the member of a rebalance. In the
            consumer protocol, the broker may ask for a shorter time.
        rebalance_timeout_ms: How long a rebalance waits for the records in progress, and for each callback.
        max_poll_interval_ms: How long the program may keep a record, or leave records unread, before the member leaves
            its group. It joins again at the next read. In `process`, each attempt counts separately. With None, there
            is only a warning after a minute.
        unreachable_timeout_ms: How long an outage of the brokers may last before the consumer raises its error. It
            also limits how long an enqueued record that has failed may hold up the commits. None means no limit.
        request_timeout_ms: How long to wait for a broker's response. It also limits the retries of a lookup or a
            commit.
        rack: The rack or zone that this program runs in, like Kafka's ``client.rack``. Partitions are read from a
            replica there if they have one, which avoids traffic between zones.
        client_id: The client's name in the brokers' logs, metrics and quotas.
        ssl_context: Turns TLS on. It holds the trusted CAs, and the client's certificate if the broker requires one.
        sasl_mechanism: How to authenticate: ``"PLAIN"``, ``"SCRAM-SHA-256"``, ``"SCRAM-SHA-512"`` or ``"OAUTHBEARER"``.
            For a password, the default is PLAIN with TLS, and SCRAM-SHA-256 without.
        sasl_plain_username: The user name for PLAIN and SCRAM. Without a name or a token, the client doesn't use SASL.
        sasl_plain_password: The password for PLAIN and SCRAM.
        sasl_oauth_token_provider: The token for OAUTHBEARER, a function that returns a fresh token, or an object with a
            ``token()`` method. The function or method may be async.
        tracer: Creates tracing spans for records. See `walrusmq.opentelemetry.Tracing`.
    """

    def __init__(
        self,
        bootstrap_servers: str | Iterable[str] = "localhost:9092",
        *topics: str,
        pattern: str | re.Pattern[str] | None = None,
        group: str | None = None,
        group_protocol: Literal["auto", "classic", "consumer"] = "auto",
        group_instance_id: str | None = None,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
        auto_offset_reset: Moment = "earliest",
        isolation_level: IsolationLevel = "read_committed",
        enable_auto_commit: bool = True,
        auto_commit_interval_ms: int = 5_000,
        commit_metadata: str = "",
        assignors: Sequence[str] = DEFAULT_ASSIGNORS,
        on_assigned: Listener | None = None,
        on_revoked: Listener | None = None,
        on_lost: Listener | None = None,
        session_timeout_ms: int = DEFAULT_SESSION_TIMEOUT_MS,
        heartbeat_interval_ms: int = 1_000,
        rebalance_timeout_ms: int = 60_000,
        max_poll_interval_ms: int | None = None,
        unreachable_timeout_ms: int | None = 300_000,
        request_timeout_ms: int = 10_000,
        rack: str | None = None,
        client_id: str = "walrusmq",
        ssl_context: ssl.SSLContext | None = None,
        sasl_mechanism: str | None = None,
        sasl_plain_username: str | None = None,
        sasl_plain_password: str | None = None,
        sasl_oauth_token_provider: TokenProvider | None = None,
        tracer: Tracer | None = None,
    ) -> None:
        check_positive(heartbeat_interval_ms=heartbeat_interval_ms, rebalance_timeout_ms=rebalance_timeout_ms)
        if max_poll_interval_ms is not None:
            check_positive(max_poll_interval_ms=max_poll_interval_ms)

        self._subscription = Subscription(topics, pattern)
        if isinstance(bootstrap_servers, Iterator):  # it is read more than once
            bootstrap_servers = list(bootstrap_servers)

        self._group_id = group
        self._isolation = isolation_of(isolation_level)
        self._rack = check_rack(rack)
        self._is_plain = key_deserializer is None and value_deserializer is None and tracer is None
        self._reset_to = None if auto_offset_reset == "error" else timestamp_of(auto_offset_reset)

        self._connecting: dict[str, Any] = {
            "bootstrap_servers": bootstrap_servers,
            "request_timeout_ms": request_timeout_ms,
            "client_id": client_id,
            "ssl_context": ssl_context,
            "sasl_mechanism": sasl_mechanism,
            "sasl_plain_username": sasl_plain_username,
            "sasl_plain_password": sasl_plain_password,
            "sasl_oauth_token_provider": sasl_oauth_token_provider,
        }
        self._cluster = Cluster(**self._connecting)

        self._tracer = for_client(tracer, client_id, self._cluster.bootstrap[0])
        self._deserializers = Deserializers(
            key_deserializer, value_deserializer, self._tracer, group, unreachable_timeout_ms
        )
        self._unreachable_timeout_s = None if unreachable_timeout_ms is None else unreachable_timeout_ms / 1000

        self._listeners = Listeners(on_assigned, on_revoked, on_lost, rebalance_timeout_ms / 1000)
        protocol = choose_protocol(group_protocol, assignors, session_timeout_ms, group_instance_id)
        self._settings = GroupSettings(
            protocol=protocol,
            assignor=assignors[0] if protocol == CONSUMER and assignors is not DEFAULT_ASSIGNORS else None,
            rebalance_timeout_ms=rebalance_timeout_ms,
            heartbeat_interval_ms=heartbeat_interval_ms,
            auto_commit_interval_ms=auto_commit_interval_ms if enable_auto_commit else None,
            max_poll_interval_ms=max_poll_interval_ms,
        )

        self._reader: Reader | None = None
        self._group: Group | None = None
        self._member: Membership | None = None
        self._watches: list[asyncio.Task[None]] = []
        self._calls = ProcessCalls()
        self._closing = asyncio.Lock()
        self._uses_transactions = False

        if group is not None:
            if not topics and pattern is None:
                raise ValueError("a consumer in a group needs at least one topic, or a pattern")
            self._member = Membership(
                group,
                DEFAULT_ASSIGNORS if protocol == CONSUMER else assignors,
                instance_id=group_instance_id,
                session_timeout_ms=session_timeout_ms,
                rebalance_timeout_ms=rebalance_timeout_ms,
                commit_metadata=commit_metadata,
            )

    async def start(self) -> None:
        """Connect, join the group if there is one, and find out where to begin. Raises a ClientError."""
        if self._reader is not None:
            self._require_reader()
            return

        try:
            await self._cluster.start()
            resume_at = self._reset_to if self._member is None or self._reset_to is None else EARLIEST
            fetcher = Fetcher(self._cluster, resume_at, self._isolation, self._unreachable_timeout_s, self._rack)
            first_timestamp = EARLIEST if self._reset_to is None else self._reset_to
            self._reader = reader = Reader(self._cluster, fetcher, self._subscription, first_timestamp)
            reader.reads_in_runs = self._calls.has_threads

            await reader.subscribe(self._subscription.names)
            await reader.match()
            self._watches = [watched(watch.run(), "consumer", fetcher.end) for watch in (reader.topics, reader.stalls)]

            if self._member is None:
                reader.follow()
                await reader.located(list(fetcher.positions.values()))
                return

            self._group = Group(self._cluster, self._member, reader, self._listeners, self._settings)
            await self._group.joined()
            self._require_reader()
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        """Commit what has been handled, call ``on_revoked``, leave the group, and disconnect.

        The last record that you got isn't committed, so the group gets it again. If you have handled that record, call
        `commit` first. A running `process` is cut short: see `stop_processing`.
        """
        await self._close(sys.exception())

    async def _close(self, error: BaseException | None) -> None:
        """``error`` is the exception that the program is handling."""
        if self._cluster.is_forked:
            return
        self._listeners.refuse_inside()
        self._cluster.check_caller()

        if error is None:
            self._warn_of_unfinished()

        async with self._closing:
            if self._reader is not None:
                self._reader.fetcher.end(Closed("the consumer is closed"))
                self._calls.cut_short()
            try:
                if self._group is not None:
                    await self._group.leave(has_ended_well=error is None)
            finally:
                self._group = None
                await self._disconnect()

    def _warn_of_unfinished(self) -> None:
        """Name the records that the program may have handled, but that stay uncommitted."""
        reader = self._reader
        if reader is None or self._group is None or self._settings.auto_commit_interval_ms is None:
            return

        for position in reader.fetcher.positions.values():
            if (position.hand or position.claims) and position.committable != position.next_offset:
                log.getChild("advice").warning(
                    "group %s will get %s from offset %s again: if that was handled, call commit() before you leave"
                    " the loop or close the consumer, or end the loop with stop_processing()",
                    *(self._group_id, position, position.committable),
                )

    async def _disconnect(self) -> None:
        for watch in self._watches:
            watch.cancel()
        try:
            if self._reader is not None:
                self._reader.enqueued.close()
                await self._reader.fetcher.stop(Closed("the consumer is closed"))
        finally:
            await self._cluster.close()

    stop = close

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._close(error)

    @bounded
    async def assign(self, partitions: Iterable[TopicPartition]) -> None:
        """Read exactly these partitions, without a group. New ones begin where ``auto_offset_reset`` says."""
        reader = self._require_reader()
        if self._member is not None:
            raise ValueError("the group assigns the partitions; leave `group` out to choose them yourself")
        await reader.assign({TopicPartition(*partition) for partition in partitions})

    def assignment(self) -> set[TopicPartition]:
        """The partitions that this consumer reads."""
        return set(self._require_reader().fetcher.positions)

    def __aiter__(self) -> AsyncIterator[Record[K, V]]:
        return SharedIterator(self._present_each(self._each()), self._begin_loop)

    def _each(self) -> Source[Record]:
        watch = cache(self._calls.loops.watch)
        return lambda: self._begin_read().each(watch())

    def read(self, *, until: str) -> AsyncIterator[Record[K, V]]:
        """Read up to the current end of each partition, then stop. ``until`` must be ``"end"``."""
        return Loop(self._present_each(self._each_until(until)), self._begin_loop)

    def _each_until(self, until: str) -> Source[Record]:
        _check_until(until)
        return partial(self._read_to_end, cache(Reader.forget_ends))

    async def _read_to_end(self, forget_ends_once: Callable[[Reader], None]) -> AsyncGenerator[Record]:
        stops = self._calls.loops
        reader = self._begin_read()
        forget_ends_once(reader)

        async for record in reader.each_until_end():
            if stops.is_due:
                stops.warn_of_ignoring('read(until="end")')
            yield record

    def _begin_loop(self, iterator: object) -> None:
        reader = self._begin_read()
        self._cluster.check_caller()
        if self._member is not None:
            reader.progress.begin_loop(iterator)

    def _give_back(self, holder: Holder) -> None:
        if self._reader is not None:
            self._reader.progress.give_back(holder)

    def batches(
        self, max_records: int | None = None, *, max_wait_ms: float | None = None, max_bytes: int | None = None
    ) -> AsyncIterator[list[Record[K, V]]]:
        """Read records in batches. This is the fastest way to read. A batch counts as handled only as a whole.

        By default, a batch has the records that have arrived in one partition. With ``max_wait_ms``, it gathers those
        of all partitions, as for a bulk insert. It then ends that long after its first record, at ``max_records``
        (100,000), or before its keys, values and headers exceed ``max_bytes`` (16 MiB). A larger record comes alone.

        `stop_processing` ends the loop after its current batch.

        >>> async with Consumer("localhost:9092", "greetings") as consumer:
        ...     async for records in consumer.batches():
        ...         print(len(records))
        ...         consumer.stop_processing()
        1
        """
        return Loop(self._each_batch(max_records, max_wait_ms, max_bytes), self._begin_loop)

    def _each_batch(
        self, max_records: int | None, max_wait_ms: float | None, max_bytes: int | None
    ) -> Source[list[Record[K, V]]]:
        if max_records is not None:
            check_positive(max_records=max_records)
        watch = cache(self._calls.loops.watch)

        if max_wait_ms is not None:
            limits = BatchLimits.of(max_records, max_wait_ms, max_bytes)
            return lambda: self._gather(limits, watch())
        if max_bytes is not None:
            raise ValueError("max_bytes needs max_wait_ms: pass max_wait_ms=0 for batches that don't wait")
        return lambda: self._batches(max_records, watch())

    async def _gather(self, limits: BatchLimits, is_stopped: IsStopped) -> AsyncGenerator[list[Record[K, V]]]:
        gatherer = Gatherer(self._begin_read(), limits, None if self._is_plain else self._deserializers)
        while records := await gatherer.next_batch(is_stopped):
            yield records
            self._begin_read()

    async def _batches(self, max_records: int | None, is_stopped: IsStopped) -> AsyncGenerator[list[Record[K, V]]]:
        while True:
            position = await self._begin_read().poll(is_stopped=is_stopped)
            if position is None and is_stopped():
                return

            if position is not None and (records := position.hand_out(max_records)):
                if presented := self._present_records(records):
                    yield presented
                else:
                    await self._deserializers.try_to_load(records[0])

    @notes_reader
    async def getone(self) -> Record[K, V]:
        """Wait for the next record, and return it."""
        while True:
            record = await self._get_raw()
            if presented := self._present_records([record]):
                return presented[0]
            await self._deserializers.try_to_load(record)

    async def _get_raw(self) -> Record:
        while True:
            self._calls.loops.warn_of_ignoring("getone()")
            position = await self._begin_read().poll()
            if position is not None and (records := position.hand_out(1)):
                return records[0]

    @notes_reader
    async def getmany(
        self, *, timeout_ms: float = 0, max_records: int | None = None
    ) -> dict[TopicPartition, list[Record[K, V]]]:
        """The next records of one partition. Empty if none arrive within ``timeout_ms``."""
        if max_records is not None:
            check_positive(max_records=max_records)
        self._calls.loops.warn_of_ignoring("getmany()")

        reader = self._begin_read()
        deadline = asyncio.get_running_loop().time() + timeout_ms / 1000
        while await reader.has_records_by(deadline):
            position = await reader.poll()
            if position is not None and (records := position.hand_out(max_records)):
                if presented := self._present_records(records):
                    return {position.where: presented}
                if not await self._deserializers.try_to_load(records[0]) and reader.loop.time() >= deadline:
                    break
        return {}

    def _present_records(self, records: list[Record]) -> list[Record[Any, Any]]:
        if self._is_plain:
            return records
        return self._deserializers.of_all(records, self._position(TopicPartition(*records[0][:2])))

    def _present_each(self, source: Source[Record]) -> Source[Record[Any, Any]]:
        return source if self._is_plain else lambda: self._deserialize_each(source())

    async def _deserialize_each(self, records: AsyncIterator[Record]) -> AsyncGenerator[Record[Any, Any]]:
        async for record in records:
            if presented := self._present_records([record]):
                yield presented[0]
            else:  # the record's schema is missing, so the record was put back and will come again
                await self._deserializers.try_to_load(record)

    async def process(
        self,
        handle: Callable[[Record[K, V]], Awaitable[object]],
        *,
        concurrency: int = 1,
        order: str = "key",
        retries: int = 0,
        retry_delay_ms: int = DEFAULT_RETRY_DELAY_MS,
        outage_ms: int | None = None,
        outage_errors: ErrorTypes = (),
        dead_letter: str | None = None,
        until: str | None = None,
        stop_timeout_ms: int = DEFAULT_STOP_TIMEOUT_MS,
    ) -> None:
        """Call ``handle`` for each record, with up to ``concurrency`` calls running at once.

        Records with the same key are handled in order, and so are the keyless records of a partition.
        ``order="partition"`` keeps all records of a partition in order, and ``"none"`` keeps no order.

        If ``handle`` raises, it is retried up to ``retries`` times. The first pause is ``retry_delay_ms``, and the
        pauses double up to ten seconds. With ``outage_ms``, they grow to that instead. Then the record is sent to the
        topic ``dead_letter``, with headers that say where it came from, which group failed, and why. Without such a
        topic, the error is raised here. Only what was handled is committed, and the next call begins there. So no
        record is skipped.

        If the consumer also reads ``dead_letter``, a record that fails there again stays there. But if it names that
        topic, and not just its pattern matches it, it is a retry topic: a record is sent to it up to 20 times,
        over two minutes.

        ``outage_errors`` names the exceptions that are no record's fault, such as your database's connection error.
        They use up no retry, and make no dead letter. The consumer logs the outage, and backs off until it ends.
        An error that was raised ``from`` one of them counts too, and so does an exception group that holds one.

        This runs until you call `stop_processing` or cancel it. Cancelling also cancels the handlers, whose records
        then come again. In both cases, the handlers get up to ``stop_timeout_ms`` to end.

        At a stop or a rebalance, the records before a finished one are handled first, for up to half the timeout, so
        that it can be committed. After `pause` or `seek`, no handler or retry begins for a paused or skipped record.

        A context variable that an asyncio handler sets can reach later records, because each worker keeps its context.
        Reset it before you return.

        >>> async def greet(record):
        ...     print("hello,", record.value)
        >>> async with Consumer("localhost:9092", "greetings", group="greeters") as consumer:
        ...     await consumer.process(greet, concurrency=32, retries=3, until="end")
        hello, b'hello'
        """
        if order not in LANE_OF or concurrency < 1:
            raise ValueError(f"order must be one of {', '.join(LANE_OF)}; concurrency must be at least 1")
        if not stop_timeout_ms >= 0:
            raise ValueError(f"stop_timeout_ms can't be negative, but is {stop_timeout_ms}")
        if until is not None:
            _check_until(until)
        check_handler(handle)
        policy = Policy.of(
            retries=retries,
            retry_delay_ms=retry_delay_ms,
            outage_ms=outage_ms,
            outage_errors=outage_errors,
            dead_letter=dead_letter,
        )

        reader = self._begin_read()
        self._cluster.check_caller()
        if self._member is not None:
            reader.progress.repeat_unfinished()

        attempts = Attempts(handle, self._deserializers, self._tracer, self._group_id, policy)
        rules = Rules(
            concurrency=concurrency,
            order=order,
            stops_at_end=until is not None,
            stop_timeout_s=stop_timeout_ms / 1000,
            has_threads=self._calls.has_threads,
        )
        dispatcher = Dispatcher(reader, attempts, rules)

        letters = open_dead_letters(
            self._connecting, dead_letter, self._subscription, reader.fetcher.positions, group=self._group_id
        )

        with self._calls.track(dispatcher):
            async with letters as attempts.dead_letters:
                try:
                    await dispatcher.run(self._closing)
                except Unreadable as error:
                    self._note_unreadable(error)
                    raise

    def _note_unreadable(self, error: Unreadable) -> None:
        assert self._reader is not None
        if position := self._reader.fetcher.positions.get(TopicPartition(error.topic, error.partition)):
            position.unreadable = error.offset

    def stop_processing(self) -> None:
        """Make `process` take no more records, and return once its handlers have finished. This doesn't wait.

        If `process` isn't running, its next call returns at once. Use it for SIGTERM:
        ``loop.add_signal_handler(signal.SIGTERM, consumer.stop_processing)``.

        A loop over the consumer or its `batches` also ends, after its current record or batch, which then counts as
        handled. If neither `process` nor such a loop is running, whichever begins next ends at once. `read`, `getone`
        and `getmany` go on, with a warning: a `read` that ends early would look like a complete one.

        >>> async def greet_once(record):
        ...     print("hello,", record.value)
        ...     consumer.stop_processing()
        >>> async with Consumer("localhost:9092", "greetings") as consumer:
        ...     await consumer.process(greet_once)
        hello, b'hello'
        """
        self._cluster.check_caller()
        self._calls.stop()
        if self._reader is not None:
            self._reader.wake_loops()

    def seek(self, where: TopicPartition, offset: int) -> None:
        """Move to an offset in one partition. To skip only an `Unreadable` record, pass its offset plus one.

        A seek commits nothing. If a transaction aborts, the records from before the seek are returned again.
        A seek by a handler of `process` never skips the unfinished records before that handler's own.
        """
        check_offset(offset)
        self._seek(self._position(where), offset, NO_TOPIC_ID)

    def _seek(self, position: Position, offset: int, topic_id: bytes) -> None:
        reader = self._require_reader()
        record = CURRENT_RECORD.get()
        if record is not None and (record.topic, record.partition) == position.where and self._calls.is_calling:
            offset = position.keep_unfinished(record.offset, offset)

        # An abort must not undo a rebalance callback's seek, because the callback won't run again for the retry.
        is_in_transaction = reader.is_in_transaction and not self._listeners.is_calling
        reader.fetcher.seek_for_caller(position, offset, topic_id, is_in_transaction=is_in_transaction)

    @bounded
    async def seek_to(self, moment: Moment, *partitions: TopicPartition) -> None:
        """Move to ``"earliest"``, ``"latest"`` or a time, in these partitions or in all.

        >>> async with Consumer("localhost:9092", "greetings") as consumer:
        ...     await consumer.seek_to("latest")
        ...     print(consumer.position(TopicPartition("greetings", 0)))
        1
        """
        reader = self._require_reader()
        timestamp = timestamp_of(moment)
        positions = [self._position(where) for where in partitions or reader.fetcher.positions]

        topics = {position.where.topic for position in positions}
        await self._cluster.retry("looking up topics", lambda: self._cluster.refresh(topics))
        ids = reader.topic_ids(position.where for position in positions)
        found = await find_offsets(
            self._cluster, {position.where: timestamp for position in positions}, self._isolation
        )

        for position in filter(reader.fetcher.has, positions):
            position.unreadable = None
            self._seek(position, found[position.where], ids[position.where.topic])

    async def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """The same as ``seek_to("earliest")``."""
        await self.seek_to("earliest", *partitions)

    async def seek_to_end(self, *partitions: TopicPartition) -> None:
        """The same as ``seek_to("latest")``."""
        await self.seek_to("latest", *partitions)

    @bounded
    async def beginning_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """The offset of the first record of each partition."""
        return await find_offsets(self._cluster, dict.fromkeys(partitions, EARLIEST), self._isolation)

    @bounded
    async def end_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """The offset after the last record of each partition that can be read now."""
        return await find_offsets(self._cluster, dict.fromkeys(partitions, LATEST), self._isolation)

    @bounded
    async def committed(self, where: TopicPartition) -> int | None:
        """The offset that the group has committed for a partition, if any."""
        if self._group_id is None:
            raise ValueError("only groups have committed offsets: pass `group`")
        return (await fetch_committed(self._cluster, self._group_id, [where])).get(where)

    async def commit(self, offsets: Mapping[TopicPartition, int] | None = None) -> None:
        """Commit these offsets, or everything that is handled. That includes the last record this task received.

        Without offsets, this first waits for the records that the consumer's readers have enqueued, and raises a
        ClientError if one has failed and nobody has checked its delivery. Raises BrokerError if the group has given a
        partition to another member in the meantime.

        >>> async with Consumer("localhost:9092", "greetings", group="readers", enable_auto_commit=False) as consumer:
        ...     async for record in consumer.read(until="end"):
        ...         await consumer.commit()
        >>> async with Admin("localhost:9092") as admin:
        ...     print(await admin.group_offsets("readers"))
        {TopicPartition(topic='greetings', partition=0): 1}
        """
        await self._commit(offsets)

    async def _commit(self, offsets: Mapping[TopicPartition, int] | None, metadata: str | None = None) -> None:
        self._cluster.check_caller()
        reader = self._require_reader()
        if self._group is None:
            raise ValueError("only members of a group can commit: pass `group`")
        if not self._listeners.is_calling:  # a rebalance callback can't know whether the last record is handled
            self._uses_transactions = reader.is_in_transaction
            if offsets is None:
                reader.progress.finish()
        elif offsets is None and self._uses_transactions:  # no record is handled before its transaction commits
            return

        if offsets is None:
            await self._group.committer.commit_handled(is_listener=self._listeners.is_calling)
            return

        for offset in offsets.values():
            check_offset(offset)
        await self._group.committer.commit(offsets, metadata)

    def position(self, where: TopicPartition) -> int | None:
        """The offset of the next record. None while it is being looked up."""
        return self._position(where).next_offset

    async def lag(self) -> dict[TopicPartition, int]:
        """How many records each partition has left.

        A lag above 1,000 includes transaction markers and aborted records.
        """
        positions = self._require_reader().fetcher.positions
        ends = await self.end_offsets(where for where, position in positions.items() if not position.is_gone)
        starts = {where: at for where, position in positions.items() if (at := position.next_offset) is not None}
        ranges = {where: (at, ends[where]) for where, at in starts.items() if where in ends}
        return await count_records(self._cluster, ranges, self._isolation)

    def pause(self, *partitions: TopicPartition) -> None:
        """Stop returning records from these partitions, or from all."""
        for where in partitions or self.assignment():
            self._require_reader().fetcher.hold(self._position(where), USER)

    def resume(self, *partitions: TopicPartition) -> None:
        """Resume reading after `pause`."""
        for where in partitions or self.assignment():
            self._require_reader().fetcher.release(self._position(where), USER)

    def paused(self) -> set[TopicPartition]:
        """The partitions that `pause` has stopped."""
        return {where for where, position in self._require_reader().fetcher.positions.items() if USER in position.holds}

    def _enter_transaction(self) -> Consumed:
        """This consumer's part in a new transaction."""
        reader = self._require_reader()
        if self._group is None or self._settings.auto_commit_interval_ms is not None:
            raise ValueError("a consumer in a transaction needs a `group`, and enable_auto_commit=False")
        self._uses_transactions = True
        return Consumed(self._group.member, reader, self._group.committer)

    def _position(self, where: TopicPartition) -> Position:
        position = self._require_reader().fetcher.positions.get(where)
        if position is None:
            raise KeyError(f"{where} isn't assigned to this consumer")
        return position

    def _require_reader(self) -> Reader:
        if self._reader is None:
            raise Closed("the consumer isn't started: use `async with`, or await start()")
        is_leaving = self._closing.locked() and self._group is not None  # on_revoked may commit even after a failure
        if self._reader.fetcher.failure is not None and not is_leaving:
            raise self._reader.fetcher.failure
        return self._reader

    def _begin_read(self) -> Reader:
        self._listeners.refuse_inside()
        self._note_reader()
        return self._require_reader()

    def _note_reader(self) -> None:
        """Let the commits wait for what the present task or thread enqueues. Any thread may call this."""
        if self._member is not None and self._reader is not None:
            self._reader.enqueued.include_caller()


def _check_until(until: str) -> None:
    if until != "end":
        raise ValueError(f'until must be "end", not {until!r}')
