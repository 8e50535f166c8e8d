"""The share consumer: reads topics as a work queue, and acknowledges each record separately (KIP-932)."""

import asyncio
import logging
import math
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Iterator
from functools import cache, partial
from types import TracebackType
from typing import Any, Literal, Self

from walrusmq.client.admin.share_groups import find_positions
from walrusmq.client.consumer.dead_letters import open_dead_letters
from walrusmq.client.consumer.deserializers import MAX_BATCH_S, Deserializers
from walrusmq.client.consumer.isolation import isolation_of
from walrusmq.client.consumer.loops import Loop, SharedIterator, Source
from walrusmq.client.consumer.subscription import Subscription
from walrusmq.client.enqueued import Enqueued, notes_reader
from walrusmq.client.errors import (
    AsyncioOnly,
    ClientError,
    Closed,
    FailedAcknowledgement,
    NotAcknowledged,
    SchemaUnavailable,
    Unreadable,
    check_positive,
)
from walrusmq.client.failures.policy import DEFAULT_RETRY_DELAY_MS, ErrorTypes, Policy
from walrusmq.client.handlers import DEFAULT_STOP_TIMEOUT_MS, check_handler
from walrusmq.client.login import TokenProvider
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import Cluster, bounded
from walrusmq.client.network.errands import watched
from walrusmq.client.process_calls import IsStopped, ProcessCalls, never_stopped
from walrusmq.client.records import IsolationLevel, Record
from walrusmq.client.share.fetcher import MAX_RECORDS, ShareFetcher
from walrusmq.client.share.group_configs import ShareConfigs
from walrusmq.client.share.member import ShareMember
from walrusmq.client.share.processing import Handler, Rules, Worker
from walrusmq.client.share.records import AcknowledgeType, AcquisitionLock, Job, ShareRecord, with_lock
from walrusmq.client.share.results import Results
from walrusmq.client.share.session import Acknowledgement
from walrusmq.client.tracing import Tracer, for_client
from walrusmq.runtime.timing import clocks

DEFAULT_MAX_RECORDS = 100
MAX_FAILURES = 10_000
"""How many failed acknowledgements are kept for the next commit. More are only counted, and logged."""

log = logging.getLogger("walrusmq.client")


class ShareConsumer[K = bytes, V = bytes](AsyncioOnly):
    """A worker in a share group. Any number of workers share the records of the topics, even those of one partition.

    >>> async with Producer("localhost:9092") as producer:
    ...     sent = await producer.send("jobs", b"resize")
    >>> async with ShareConsumer("localhost:9092", "jobs", group="workers", auto_offset_reset="earliest") as consumer:
    ...     async for job in consumer:
    ...         print(job.value, job.delivery_count)
    ...         consumer.accept(job)
    ...         break
    b'resize' 1

    Each record is locked for this worker, for 30 seconds by default. Answer it with `accept`, `release` or `reject`,
    or let `process` do that. A record without an answer goes to another worker when its lock expires. After five
    deliveries, the group gives the record up, and WalrusMQ keeps it as a dead letter. Records are fetched only while
    you wait for them, and no more than you ask for. Only if your jobs take less than a millisecond, `process` and a
    loop over the consumer fetch up to 200 more from WalrusMQ, and put back those that you don't reach in a moment.

    The broker must be WalrusMQ, or Kafka 4.2 or later. With WalrusMQ, a new group begins at the first record, and gets
    only committed records. With Kafka, pass ``auto_offset_reset="earliest"`` and ``isolation_level="read_committed"``.

    If the worker is killed, each record that it has fetched ahead loses one delivery. Apache Kafka can't take a record
    back, so there, use `batches` or a high ``concurrency`` for quick jobs.

    Args:
        bootstrap_servers: The address of a broker, as ``host:port``. Pass several as a list, or with commas between
            them.
        *topics: The topics to read, each as a separate argument.
        group: The share group to join.
        auto_offset_reset: Where a new group begins. This sets the group's config ``share.auto.offset.reset`` for all
            members, and needs the permission to alter the group's configs. To move a group that has already begun, use
            `Admin.reset_share_group`.
        isolation_level: Sets the group's config ``share.isolation.level``, which needs the same right.
        key_deserializer: Converts each key from bytes. It isn't called for a null key.
        value_deserializer: Converts each value from bytes. It isn't called for a null value.
        unreachable_timeout_ms: How long an outage of the brokers may last before the consumer raises its error. None
            means no limit.
        request_timeout_ms: How long to wait for a broker's response. It also limits the retries of a lookup or a
            commit.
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
        group: str,
        auto_offset_reset: Literal["earliest", "latest"] | None = None,
        isolation_level: IsolationLevel | None = None,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
        unreachable_timeout_ms: int | None = 300_000,
        request_timeout_ms: int = 10_000,
        client_id: str = "walrusmq",
        ssl_context: ssl.SSLContext | None = None,
        sasl_mechanism: str | None = None,
        sasl_plain_username: str | None = None,
        sasl_plain_password: str | None = None,
        sasl_oauth_token_provider: TokenProvider | None = None,
        tracer: Tracer | None = None,
    ) -> None:
        if not topics:
            raise ValueError('name at least one topic: ShareConsumer("localhost:9092", "jobs", group="workers")')
        if not isinstance(group, str) or not group.strip():
            raise ValueError(f"group must be a name, not {group!r}")
        if auto_offset_reset not in (None, "earliest", "latest"):
            raise ValueError(f'auto_offset_reset must be "earliest" or "latest", not {auto_offset_reset!r}')
        if isolation_level is not None:
            isolation_of(isolation_level)

        if isinstance(bootstrap_servers, Iterator):  # it is read more than once
            bootstrap_servers = list(bootstrap_servers)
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

        self._group = group
        self._configs = ShareConfigs(self._cluster, group, auto_offset_reset, isolation_level)
        self._subscription = Subscription(topics, None)
        self._member = ShareMember(self._cluster, group, self._subscription.names, self._configs.apply)

        self._tracer = for_client(tracer, client_id, self._cluster.bootstrap[0])
        self._deserializers = Deserializers(
            key_deserializer, value_deserializer, self._tracer, group, unreachable_timeout_ms
        )
        self._unreachable_timeout_s = None if unreachable_timeout_ms is None else unreachable_timeout_ms / 1000

        self._fetcher: ShareFetcher | None = None
        self._heartbeats: asyncio.Task[None] | None = None
        self._failures: list[FailedAcknowledgement] = []
        self._failure_count = 0
        self._results = Results(self._end_accept)
        self._calls = ProcessCalls()
        self._closing = asyncio.Lock()
        self._is_closed = False

    async def start(self) -> None:
        """Connect, and join the group. Raises a ClientError.

        The group gets all records that are sent after this. If a partition that is new to the group has no leader,
        this waits up to ``request_timeout_ms``. Then a warning names it: there, the group begins once it has a leader.
        It doesn't wait if it can see that the group begins further back than that, such as at the first record.

        With ACLs, seeing that needs DescribeConfigs on the group. The wait is at most half of
        ``unreachable_timeout_ms``. A leader that takes a request and doesn't respond holds this up for
        ``request_timeout_ms`` in any case.
        """
        if self._fetcher is not None or self._is_closed:
            self._require_fetching()
            return

        try:
            await self._cluster.start()
            await self._member.check_broker()
            await self._configs.check_defaults()
            await self._join()

            self._fetcher = fetcher = ShareFetcher(
                self._cluster, self._member, self._record_failures, self._configs.limit, self._unreachable_timeout_s
            )
            self._heartbeats = watched(self._member.run(fetcher.outages, fetcher.notify), "consumer", fetcher.end)
            await fetcher.open()

            if not self._configs.begins_at_start:
                positions = await find_positions(self._cluster, self._group)
                begun = {where for where, position in positions.items() if position.start_offset is not None}
                await fetcher.begin(begun, self._leader_wait_s(), self._configs.look_back_s)
        except BaseException:
            await self._shut_down()
            raise

    def _leader_wait_s(self) -> float:
        """How long `start` waits for leaders. It must return before their outage would end the consumer."""
        if self._unreachable_timeout_s is None:
            return self._cluster.request_timeout_s
        return min(self._cluster.request_timeout_s, self._unreachable_timeout_s / 2)

    @bounded
    async def _join(self) -> None:
        cluster = self._cluster
        topics = self._member.topics
        await cluster.retry("looking up topics", lambda: cluster.refresh(topics, create=True))
        for name in topics:
            await cluster.topic(name, create=True)
        await self._member.join()
        # The partitions of a new topic have their leaders by now.
        await cluster.retry("looking up topics", lambda: cluster.refresh(topics))

    async def close(self) -> None:
        """Send pending acknowledgements, release all unanswered records, leave the group, and disconnect.

        A running `process` is cut short: see `stop_processing`. Raises NotAcknowledged as `commit` does.

        After ``sys.exit``, Ctrl-C or a cancellation, the unanswered records are put back instead.
        """
        await self._shut_down()
        if not self._cluster.is_forked:
            self._raise_failures()

    stop = close

    async def _shut_down(self) -> None:
        if self._cluster.is_forked:
            return
        self._cluster.check_caller()

        async with self._closing:
            if self._is_closed:
                return
            self._is_closed = True

            try:
                if self._fetcher is not None:
                    self._fetcher.end(Closed("the consumer is closed"))
                    self._calls.cut_short()
                    await self._end_accepts()
                    if self._heartbeats is not None:
                        self._heartbeats.cancel()
                    await self._fetcher.close(Closed("the consumer is closed"))
                await self._member.leave()
            finally:
                await self._cluster.close()

    async def _end_accepts(self) -> None:
        try:
            await self._results.wait_for_all(self._cluster.request_timeout_s)
        finally:
            self._results.close()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is not None and not isinstance(error, Exception) and self._fetcher and not self._cluster.is_forked:
            self._fetcher.links.put_back_all()
        await (self.close() if error is None else self._shut_down())  # failures are logged, and mustn't hide the error

    def __aiter__(self) -> AsyncIterator[ShareRecord[K, V]]:
        watch = cache(self._calls.loops.watch)
        return SharedIterator(lambda: self._each(watch()))

    async def _each(self, is_stopped: IsStopped) -> AsyncGenerator[ShareRecord[K, V]]:
        read_ahead = self._require_fetching().read_ahead
        while records := await self._read(1, is_stopped=is_stopped, may_read_ahead=True):
            handed_at = clocks.steady_s()
            yield records[0]
            read_ahead.note(1, clocks.steady_s() - handed_at)

    @notes_reader
    async def getone(self) -> ShareRecord[K, V]:
        """Wait for a record, and return it. If it can't be read, it is released, and Unreadable is raised."""
        self._calls.loops.warn_of_ignoring("getone()")
        return (await self._read(1))[0]

    @notes_reader
    async def getmany(
        self, *, timeout_ms: float = 0, max_records: int = DEFAULT_MAX_RECORDS
    ) -> dict[TopicPartition, list[ShareRecord[K, V]]]:
        """Return up to ``max_records`` records that arrive within ``timeout_ms``. Even with 0, a fetch is sent."""
        check_positive(max_records=max_records)
        self._calls.loops.warn_of_ignoring("getmany()")
        return _by_partition(await self._read(max_records, timeout_ms / 1000))

    def batches(
        self, max_records: int = DEFAULT_MAX_RECORDS, *, idle_timeout_ms: int | None = None
    ) -> AsyncIterator[list[ShareRecord[K, V]]]:
        """Yield lists of records. This is the fastest way to read, but all locks in a list expire at the same time.

        With ``idle_timeout_ms``, the loop ends once the brokers have had no records for that long. An outage doesn't
        count. `stop_processing` ends the loop after its current list.
        """
        return Loop(self._each_batch(max_records, idle_timeout_ms))

    def _each_batch(self, max_records: int, idle_timeout_ms: int | None) -> Source[list[ShareRecord[K, V]]]:
        check_positive(max_records=max_records)
        idle_s = _idle_s(idle_timeout_ms)
        watch = cache(self._calls.loops.watch)
        return lambda: self._batches(max_records, idle_s, watch())

    async def _batches(
        self, max_records: int, idle_s: float, is_stopped: IsStopped
    ) -> AsyncGenerator[list[ShareRecord[K, V]]]:
        self._require_fetching().idle_s = 0
        while records := await self._read(max_records, idle_s=idle_s, is_stopped=is_stopped):
            yield records

    def _note_reader(self) -> None:
        """Let `accept` wait for what the present task or thread enqueues. Any thread may call this."""
        self._results.begin_read()

    async def _read(
        self,
        max_records: int,
        timeout_s: float = math.inf,
        idle_s: float = math.inf,
        is_stopped: IsStopped = never_stopped,
        *,
        may_read_ahead: bool = False,
    ) -> list[ShareRecord[K, V]]:
        records: list[ShareRecord[K, V]] = []
        while not records:
            taken = await self._take(max_records, timeout_s, idle_s, is_stopped, may_read_ahead=may_read_ahead)
            if not taken:
                break

            if self._deserializers.is_loading:
                await self._load_schemas(taken)
            records = self._present_all(taken)

        self._results.hand_out(record._lock for record in records if record._lock is not None)
        if self._tracer is not None:
            for own in _by_partition(records).values():
                self._tracer.receive(own, self._group)
        return records

    async def _take(
        self, max_records: int, timeout_s: float, idle_s: float, is_stopped: IsStopped, *, may_read_ahead: bool
    ) -> list[Job]:
        fetcher = self._require_fetching()
        if (clock := client_clock()).is_behind:
            await clock.catch_up()
        if is_stopped():
            return []

        return await fetcher.next_records(
            min(max_records, MAX_RECORDS),
            timeout_s,
            idle_s,
            is_wanted=lambda: not is_stopped(),
            may_read_ahead=may_read_ahead,
        )

    def _present_all(self, taken: list[Job]) -> list[ShareRecord[K, V]]:
        fetcher = self._fetcher
        assert fetcher is not None
        records: list[ShareRecord[K, V]] = []
        deadline = clocks.steady_s() + MAX_BATCH_S
        for index, (record, lock) in enumerate(taken):
            if records and clocks.steady_s() > deadline:
                fetcher.keep_for_next_read(taken[index:])
                break

            try:
                records.append(self._present(record, lock))
            except Unreadable as error:
                fetcher.links.acknowledge(lock, AcknowledgeType.RELEASE)
                fetcher.raise_later(error)
            except SchemaUnavailable:
                for _, unread in taken[index:]:
                    fetcher.links.auto_acknowledge(unread, AcknowledgeType.PUT_BACK)
                if not records:
                    raise
                break
        return records

    def _present(self, record: Record, lock: AcquisitionLock) -> ShareRecord[K, V]:
        """Raises Unreadable and SchemaUnavailable. Any thread may call this."""
        lock.is_with_caller = True
        lock.is_kept = False
        return with_lock(self._deserializers.of_one(record), lock)

    async def _load_schemas(self, taken: list[Job]) -> None:
        links = self._open().links
        try:
            for record, _ in taken:
                await self._deserializers.load(record, self._require_fetching)
        except BaseException:
            for _, lock in taken:
                links.auto_acknowledge(lock, AcknowledgeType.PUT_BACK)
            raise

    def accept(self, record: ShareRecord[K, V]) -> None:
        """Mark the record as done. Acknowledgements are sent in the background, and `commit` waits for them.

        This one is sent once the records that you have passed to `Producer.enqueue` since the read are stored. If one
        of them fails, and you don't check its delivery, the record is released instead.
        """
        self._acknowledge(record, AcknowledgeType.ACCEPT)

    def release(self, record: ShareRecord[K, V]) -> None:
        """Give the record back for another attempt, unless the group's limit on deliveries is reached."""
        self._acknowledge(record, AcknowledgeType.RELEASE)

    def put_back(self, record: ShareRecord[K, V]) -> None:
        """Return an unprocessed record without raising its delivery count. With Apache Kafka, this equals `release`."""
        self._acknowledge(record, AcknowledgeType.PUT_BACK)

    def reject(self, record: ShareRecord[K, V]) -> None:
        """Give the record up. It becomes a dead letter. Apache Kafka drops it, unless the group names a topic."""
        self._acknowledge(record, AcknowledgeType.REJECT)

    def renew(self, record: ShareRecord[K, V]) -> None:
        """Restart the timer of the record's lock, for work that would outlast the lock."""
        self._acknowledge(record, AcknowledgeType.RENEW)

    def _acknowledge(self, record: ShareRecord[K, V], ack_type: AcknowledgeType) -> None:
        self._cluster.check_caller()
        self._note_answer(record, ack_type)()

    def _note_answer(self, record: ShareRecord[K, V], ack_type: AcknowledgeType) -> Callable[[], None]:
        """Check an answer or a renewal, in any thread. Returns the function that sends it, in the client's thread."""
        self._open()
        lock: AcquisitionLock | None = getattr(record, "_lock", None)
        if lock is None or lock.session.member_id != self._member.member_id:
            raise ValueError(f"{ack_type.name.lower()}() takes one record, just as this consumer has returned it")

        earlier = lock.answer if lock.ack_type is None else lock.ack_type
        if earlier is not None:
            raise ValueError(f"the record of {lock} already has its answer: {earlier.name.lower()}")
        if ack_type is AcknowledgeType.RENEW:
            return partial(self._send_answer, lock, ack_type)

        lock.answer = ack_type
        unsettled = self._results.find_unsettled(lock) if ack_type is AcknowledgeType.ACCEPT else []
        if unsettled:
            return partial(self._accept_after, lock, unsettled)

        lock.results = None
        return partial(self._send_answer, lock, ack_type)

    def _accept_after(self, lock: AcquisitionLock, unsettled: list[Enqueued]) -> None:
        if not self._results.is_closed:  # otherwise another thread has closed the consumer, and released the record
            self._results.accept_after(lock, unsettled)

    def _end_accept(self, lock: AcquisitionLock, error: ClientError | None) -> None:
        lock.results = None
        if error is None:
            self._send_answer(lock, AcknowledgeType.ACCEPT)
        elif lock.has_worker:  # `process` treats this as a failure of the handler
            lock.answer = None
        else:
            self._record_failures([(lock, AcknowledgeType.ACCEPT)], error)
            lock.is_automatic = True
            self._send_answer(lock, AcknowledgeType.RELEASE)

    def _send_answer(self, lock: AcquisitionLock, ack_type: AcknowledgeType) -> None:
        if lock.ack_type is None and self._fetcher is not None:  # a blocking consumer may have put it back meanwhile
            self._fetcher.links.acknowledge(lock, ack_type)

    async def commit(self) -> None:
        """Wait until the brokers have stored all answers and renewals so far. It doesn't answer any record itself.

        Raises NotAcknowledged, which lists the acknowledgements that have failed since the last commit. Their records
        may come again.

        An acknowledgement fails if its lock has expired, or if the connection or the leader has changed.
        """
        self._cluster.check_caller()
        links = self._open().links
        await self._results.wait_for_all()
        await links.flush()
        self._raise_failures()

    def _record_failures(self, acknowledgements: list[Acknowledgement], error: ClientError) -> None:
        failures = [
            FailedAcknowledgement(
                *lock.where,
                lock.offset,
                "release" if ack_type is AcknowledgeType.PUT_BACK else ack_type.name.lower(),
                error,
            )
            for lock, ack_type in acknowledgements
        ]
        log.getChild("advice").warning("share group %s: %s", self._group, NotAcknowledged(failures, len(failures)))
        failures = [
            failure
            for failure, (lock, ack_type) in zip(failures, acknowledgements, strict=True)
            if _is_callers(lock, ack_type)
        ]
        self._failure_count += len(failures)
        self._failures += failures[: MAX_FAILURES - len(self._failures)]

    def _raise_failures(self) -> None:
        failures = self._failures
        count = self._failure_count
        self._failures = []
        self._failure_count = 0
        if failures:
            raise NotAcknowledged(failures, count)

    async def process(
        self,
        handle: Callable[[ShareRecord[K, V]], Awaitable[object]],
        *,
        concurrency: int = 1,
        retries: int | None = None,
        retry_delay_ms: int = DEFAULT_RETRY_DELAY_MS,
        outage_ms: int | None = None,
        outage_errors: ErrorTypes = (),
        dead_letter: str | None = None,
        idle_timeout_ms: int | None = None,
        stop_timeout_ms: int = DEFAULT_STOP_TIMEOUT_MS,
    ) -> None:
        """Call ``handle`` for each record, with up to ``concurrency`` calls running at once, in no particular order.

        A record is accepted when ``handle`` has returned, and all that it has enqueued is stored. ``handle`` may also
        answer it, for example with `reject`. The record's lock is renewed while ``handle`` runs, with a warning after a
        minute. A failed acknowledgement is logged, and its record may come again. A record on its last delivery runs
        alone, after waiting up to five minutes for the other handlers.

        If ``handle`` raises an Exception, the error is logged, and the record is retried while other records go on.
        ``retries``, ``retry_delay_ms``, ``outage_ms``, ``outage_errors`` and ``dead_letter`` mean the same as in
        `Consumer.process`, but two defaults differ:

        - Without ``retries``, a record gets all deliveries that its group allows. ``outage_ms`` then defaults to a
          minute, so that a shorter outage makes no dead letter, or to 0 if you lower ``retry_delay_ms``.
        - Without ``dead_letter``, a record that is given up goes to the group's own dead letters.

        Anything else that ``handle`` raises, such as SystemExit, is raised here, and its record is put back.

        This runs until you call `stop_processing` or cancel it. Cancelling also cancels the handlers, and puts their
        records back. In both cases, the handlers get up to ``stop_timeout_ms`` to end. With ``idle_timeout_ms``, this
        also returns after that long without work.

        Don't block the event loop in a handler, since the locks then can't be renewed. At its exit, Python still waits
        for handlers that run in threads.

        >>> async def work(job):
        ...     print("working on", job.value)
        >>> async with ShareConsumer("localhost:9092", "chores", group="helpers") as consumer:
        ...     async with Producer("localhost:9092") as producer:
        ...         sent = await producer.send("chores", b"dishes")
        ...     await consumer.process(work, concurrency=32, idle_timeout_ms=500)
        working on b'dishes'
        """
        check_handler(handle)
        policy = Policy.of(
            retries=retries,
            retry_delay_ms=retry_delay_ms,
            outage_ms=outage_ms,
            outage_errors=outage_errors,
            dead_letter=dead_letter,
        )
        rules = Rules.of(concurrency, stop_timeout_ms, policy)
        idle_s = _idle_s(idle_timeout_ms)
        fetcher = self._require_fetching()
        self._cluster.check_caller()

        handler = Handler(handle, self._deserializers, self._tracer, self._group, self._require_fetching, self._results)
        worker = Worker(fetcher, handler, rules, idle_s=idle_s, has_threads=self._calls.has_threads)
        letters = open_dead_letters(
            self._connecting, dead_letter, self._subscription, group=self._group, may_be_retry_topic=False
        )

        with self._calls.track(worker):
            try:
                async with letters as worker.dead_letters:
                    await worker.run(self._closing)
                await fetcher.links.flush()
            finally:
                self._failures = []
                self._failure_count = 0

    def stop_processing(self) -> None:
        """Make `process` take no more records, and return once its handlers have finished. This doesn't wait.

        If `process` isn't running, its next call returns at once. Use it for SIGTERM:
        ``loop.add_signal_handler(signal.SIGTERM, consumer.stop_processing)``.

        It also ends a loop over the consumer or its `batches`, as `Consumer.stop_processing` does. Such a loop still
        gets the records of a fetch that was under way.
        """
        self._cluster.check_caller()
        self._calls.stop()

    def assignment(self) -> set[TopicPartition]:
        """The partitions that this consumer takes records from. Other members may have them too."""
        self._require_fetching()
        return set(self._member.partitions().values())

    def _open(self) -> ShareFetcher:
        """Return the fetcher even if fetching has failed, because acknowledgements can still be sent."""
        if self._is_closed:
            raise Closed("the consumer is closed, and has released its records")
        if self._fetcher is None:
            raise Closed("the consumer isn't started: use `async with`, or await start()")
        return self._fetcher

    def _require_fetching(self) -> ShareFetcher:
        fetcher = self._open()
        if fetcher.failure is not None:
            raise fetcher.failure
        return fetcher


def _is_callers(lock: AcquisitionLock, ack_type: AcknowledgeType) -> bool:
    """Whether the caller has asked for this acknowledgement. `process` renews the locks of its records by itself."""
    return lock.is_with_caller if ack_type is AcknowledgeType.RENEW else not lock.is_automatic


def _idle_s(idle_timeout_ms: int | None) -> float:
    if idle_timeout_ms is None:
        return math.inf
    check_positive(idle_timeout_ms=idle_timeout_ms)
    return idle_timeout_ms / 1000


def _by_partition(records: list[ShareRecord[Any, Any]]) -> dict[TopicPartition, list[ShareRecord[Any, Any]]]:
    found: dict[TopicPartition, list[ShareRecord[Any, Any]]] = {}
    for record in records:
        found.setdefault(TopicPartition(record.topic, record.partition), []).append(record)
    return found
