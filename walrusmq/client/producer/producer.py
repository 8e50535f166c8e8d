"""The producer: sends records, and reports where they were stored."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from math import floor
from types import TracebackType
from typing import Any, Self

from walrusmq.client.consumer.progress import current_holder
from walrusmq.client.consumer.transactional_offsets import Consumed, GroupConsumer, GroupOffsets, send_back
from walrusmq.client.encoding import (
    MAX_BATCH_BYTES,
    NO_HEADERS,
    RECORD_OVERHEAD_BYTES,
    codec_named,
    pack_headers,
    size_of,
)
from walrusmq.client.enqueued import READERS, Enqueued, Readers, Span
from walrusmq.client.errors import AsyncioOnly, BufferFull, Closed, Timeout, check_offset, check_positive
from walrusmq.client.login import TokenProvider
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.producer.accumulator import STALL_S, Accumulator
from walrusmq.client.producer.batch import Delivery, RecordMetadata
from walrusmq.client.producer.sender import Sender
from walrusmq.client.producer.transactions import Transaction, Transactions
from walrusmq.client.producer.unclosed import Watch
from walrusmq.client.records import HeadersLike, LoadingSerializer, as_bytes, encode_headers
from walrusmq.client.tracing import Acceptance, Tracer, for_client
from walrusmq.protocol.records.batch import Headers
from walrusmq.runtime.timing import clocks

YIELD_AFTER_BYTES = 128 << 10
"""After accepting this much, `enqueue` lets other tasks run."""
WARM_UP_BYTES = 4 << 20
"""The size of a block that `start` allocates and frees at once. That raises glibc's mmap threshold, so glibc then
reuses the memory of smaller blocks instead of mapping fresh pages for each batch.
"""
RESERVE = 0.25
"""If stalled partitions have filled the buffer, other partitions may exceed its limit by this fraction."""
MAX_TIMESTAMP_MS = 2**63 - 1
ACKS = {"all": -1, -1: -1, 1: 1, 0: 0}

type Prepared = tuple[int, bytes | None, bytes | None, Headers]
"""A checked record's timestamp, and its serialized key, value and headers."""


class Producer[SentK = bytes | str, SentV = bytes | str](AsyncioOnly):
    """Sends records to topics.

    >>> async with Producer("localhost:9092") as producer:
    ...     sent = await producer.send("logs", b"hello", key=b"k", headers={"source": "docs"})
    >>> sent.topic, sent.partition, sent.offset
    ('logs', 0, 0)

    Records of one partition are stored in the order of the calls, and only once, even after retries. With ``acks`` 1 or
    0, a broker that fails may lose records, and a retry may store some twice.

    Keys and values are bytes or strings, unless you pass serializers. None is sent as a null.

    Records without a key are spread over the partitions, batch by batch. If the broker refuses a record, only that
    record fails. One that fails after ``delivery_timeout_ms`` may have been stored. Our consumers unpack at most 256
    MiB of a batch, so the producer refuses to compress a larger record.

    ``max_buffer_bytes`` counts keys, values, headers and 24 bytes for each record. Python's objects take more. With
    ``acks=0``, a record counts as sent once the operating system has it, which takes a round trip with TLS.

    Args:
        bootstrap_servers: The address of a broker, as ``host:port``. Pass several as a list, or with commas between
            them.
        key_serializer: Converts each key to bytes or a string. It isn't called for None.
        value_serializer: Converts each value to bytes or a string. It isn't called for None.
        acks: Which replicas must have a record before it is acknowledged: ``"all"`` in-sync replicas, or 1 for the
            leader. With 0, the broker sends no acknowledgement.
        transactional_id: Turns transactions on, so that all records must be sent inside a `transaction`. Starting
            fences any earlier producer with the same id.
        transaction_timeout_ms: How long a transaction may stay open before the broker aborts it.
        compression_type: ``"lz4"``, ``"gzip"``, ``"snappy"``, ``"zstd"`` or None. For snappy, install
            WalrusMQ with its ``codecs`` extra.
        linger_ms: How long a record may wait for more records to fill its batch, up to half the delivery timeout.
        batch_bytes: The size limit of a batch before compression, at most 1 MiB. A larger record gets its own batch.
        max_buffer_bytes: The limit for all undelivered records. If stalled partitions fill the buffer, the other
            partitions may exceed the limit by a quarter.
        delivery_timeout_ms: How long a record may take to be acknowledged, including retries, before it fails.
        request_timeout_ms: How long a request may make no progress.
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

    _watch: Watch | None = None

    def __init__(
        self,
        bootstrap_servers: str | Iterable[str] = "localhost:9092",
        *,
        key_serializer: Callable[[SentK], bytes | str] | None = None,
        value_serializer: Callable[[SentV], bytes | str] | None = None,
        acks: str | int = "all",
        transactional_id: str | None = None,
        transaction_timeout_ms: int = 60_000,
        compression_type: str | None = "lz4",
        linger_ms: int = 0,
        batch_bytes: int = 512 << 10,
        max_buffer_bytes: int = 32 << 20,
        delivery_timeout_ms: int = 30_000,
        request_timeout_ms: int = 10_000,
        client_id: str = "walrusmq",
        ssl_context: ssl.SSLContext | None = None,
        sasl_mechanism: str | None = None,
        sasl_plain_username: str | None = None,
        sasl_plain_password: str | None = None,
        sasl_oauth_token_provider: TokenProvider | None = None,
        tracer: Tracer | None = None,
    ) -> None:
        check_positive(max_buffer_bytes=max_buffer_bytes, delivery_timeout_ms=delivery_timeout_ms)
        if not 0 < batch_bytes <= MAX_BATCH_BYTES:
            raise ValueError(
                f"batch_bytes must be at most {MAX_BATCH_BYTES}: larger batches would hold up the event loop"
            )
        if acks not in ACKS:
            raise ValueError(f'acks must be "all", 1 or 0, not {acks!r}')

        self._acks = ACKS[acks]
        self._codec = codec_named(compression_type)
        self._linger_s = min(linger_ms, delivery_timeout_ms / 2) / 1000
        self._max_buffer_bytes = max_buffer_bytes
        self._request_timeout_ms = request_timeout_ms

        self._key_serializer = key_serializer
        self._value_serializer = value_serializer
        is_loading = isinstance(key_serializer, LoadingSerializer) or isinstance(value_serializer, LoadingSerializer)
        self._loading = asyncio.Lock() if is_loading else None
        """Keeps records in order while a serializer loads a schema."""
        self._last_topic: str | None = None
        self._checked_ms = 0
        """When `enqueue` last checked whether its caller blocks the event loop."""
        self._is_plain = key_serializer is None and value_serializer is None and tracer is None

        self._accumulator = Accumulator(batch_bytes, delivery_timeout_ms / 1000, _now, is_idempotent=self._acks == -1)
        self._cluster = Cluster(
            bootstrap_servers,
            client_id=client_id,
            request_timeout_ms=request_timeout_ms,
            ssl_context=ssl_context,
            sasl_mechanism=sasl_mechanism,
            sasl_plain_username=sasl_plain_username,
            sasl_plain_password=sasl_plain_password,
            sasl_oauth_token_provider=sasl_oauth_token_provider,
        )
        self._tracer = for_client(tracer, client_id, self._cluster.bootstrap[0])

        self._transactions: Transactions | None = None
        if transactional_id is not None:
            if self._acks != -1:
                raise ValueError('transactions need acks="all"')
            self._transactions = Transactions(
                self._cluster, self._accumulator, transactional_id, transaction_timeout_ms
            )

        self._sender: Sender | None = None
        self._is_closed = False

    def __del__(self) -> None:
        if self._watch is not None:
            self._watch.end("the producer was garbage collected")

    async def start(self) -> None:
        """Connect. Raises ConnectError if no broker answers."""
        if self._sender is not None:
            self._require_sender()
            return

        await self._cluster.start()
        if self._transactions is not None:
            await self._transactions.start()
        if self._sender is not None:  # another task has started the producer meanwhile
            return

        bytes(WARM_UP_BYTES)
        self._watch = Watch(self._accumulator)
        self._sender = Sender(
            self._accumulator,
            self._cluster,
            self._transactions,
            acks=self._acks,
            codec=self._codec,
            linger_s=self._linger_s,
            request_timeout_ms=self._request_timeout_ms,
        )

    async def close(self) -> None:
        """Accept no more records, deliver the pending ones, and disconnect. Raises like `flush` if one was lost.

        If it is cancelled, the pending records fail, and their number is logged. An open transaction is aborted.
        """
        if self._watch is None or self._watch.is_forked:
            return

        sender = self._own_sender()
        self._is_closed = True
        self._accumulator.allow(0)

        try:
            if self._transactions is not None:
                await self._transactions.close()
            else:
                await sender.drain()
        finally:
            try:
                await sender.stop(Closed("the producer is closed"))
            finally:
                await self._cluster.close()

        error = self._accumulator.pop_unreported()
        self._watch.end("the producer is closed")
        if error is not None and self._transactions is None:
            raise error

    stop = close

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def send(
        self,
        topic: str,
        value: SentV | None = None,
        key: SentK | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: HeadersLike | None = None,
    ) -> RecordMetadata:
        """Send a record, and wait until it is stored. Raises a ClientError if that fails.

        To send many, don't wait for each: use `enqueue`.
        """
        self._require_sender()
        if self._loading is not None:
            await self._load(self._loading, topic, key, value)

        checked = self._prepare_record(topic, value, key, headers, partition, timestamp_ms)
        return await self._send_prepared(topic, partition, checked)

    send_and_wait = send

    async def _send_prepared(self, topic: str, partition: int | None, record: Prepared) -> RecordMetadata:
        if self._accumulator.allowance_bytes <= 0:
            await self._wait_for_room(topic, partition, record[1])
        return await self._accept(topic, partition, *record)

    async def enqueue(
        self,
        topic: str,
        value: SentV | None = None,
        key: SentK | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: HeadersLike | None = None,
    ) -> Delivery:
        """Accept a record, and wait only if the brokers can't keep up. The delivery reports the outcome.

        It waits for room in a full buffer, and while the records that this task has enqueued are about to pile up
        for longer than their deadline allows. If your code has blocked the event loop, it gives the records a moment
        to leave.

        If the caller reads from a consumer group, that group's commits wait until the record is stored. If it fails,
        they stop until you check its delivery, or enqueue it again after `flush` has raised its error. A share
        consumer's `accept` waits in the same way.

        >>> async with Producer("localhost:9092") as producer:
        ...     deliveries = [await producer.enqueue("logs", f"line {number}") for number in range(1000)]
        ...     stored = await asyncio.gather(*deliveries)
        >>> len(stored)
        1000
        """
        accumulator = self._accumulator
        if partition is None and timestamp_ms is None and type(value) is bytes and self._is_plain:
            run = accumulator.run if headers is None else None
            if key is None and run is not None and topic == run.topic and run.from_s <= clocks.wall_s() < run.until_s:
                room_bytes = run.room_bytes - (RECORD_OVERHEAD_BYTES + len(value))
                if room_bytes > 0 and run.batch.readers is READERS.get():  # the hottest path: it calls none of ours
                    run.room_bytes = room_bytes
                    run.values.append(value)
                    delivery = Delivery()
                    delivery.batch = run.batch
                    delivery.index = index = run.next_index
                    run.next_index = index + 1
                    return delivery
            if (now_ms := floor(clocks.wall_s() * 1000.0)) != self._checked_ms:
                self._yield_if_behind(now_ms)
            if accumulator.allowance_bytes > 0:
                if type(key) is bytes:
                    packed = NO_HEADERS if headers is None else pack_headers(encode_headers(headers))
                    return self._track(accumulator.add_keyed(topic, now_ms, key, value, packed), READERS.get())
                if key is None and headers is None:
                    return self._track(self._accept_keyless(topic, value, now_ms), READERS.get())
        elif (now_ms := floor(clocks.wall_s() * 1000.0)) != self._checked_ms:
            self._yield_if_behind(now_ms)

        if accumulator.allowance_bytes <= 0:
            await self._wait_if_deferred()
        if self._loading is not None:
            await self._load(self._loading, topic, key, value)
        checked = self._prepare_record(topic, value, key, headers, partition, timestamp_ms)
        if accumulator.allowance_bytes > 0:
            return self._track(self._accept(topic, partition, *checked), READERS.get())
        return await self._enqueue_when_ready(topic, partition, checked)

    async def _enqueue_when_ready(self, topic: str, partition: int | None, record: Prepared) -> Delivery:
        """Check the producer's state, wait for room, and renew the allowance."""
        key = record[1]
        await self._wait_for_room(topic, partition, key)
        delivery = self._track(self._accept(topic, partition, *record), READERS.get())
        self._require_sender().pacer.defer(delivery, has_choice=partition is None and key is None)
        await client_clock().catch_up()
        return delivery

    def _track(self, delivery: Delivery, readers: tuple[Enqueued, ...]) -> Delivery:
        """Tell the consumers that the caller reads from. A transaction reports its own outcome, and so does `send`."""
        batch = delivery.batch
        if batch.readers is readers:
            return delivery

        if batch.span is not None:
            batch.span.end = delivery.index
        batch.readers = readers
        batch.span = None
        if isinstance(readers, Readers) and self._transactions is None:
            assert self._sender is not None, "a record was accepted"
            batch.span = Span(delivery, readers, self._sender.send_now)
        return delivery

    def _fail_if_stopped(self) -> None:
        """Fail the records that were added after the sender had stopped."""
        if self._sender is not None and self._sender.failure is not None:
            self._accumulator.fail_all(self._sender.failure)

    def _yield_if_behind(self, now_ms: int) -> None:
        """Make this call of `enqueue` take its slow path, which lets the event loop run, if the loop was blocked."""
        self._checked_ms = now_ms
        if self._accumulator.allowance_bytes > 0 and client_clock().is_behind:
            self._accumulator.allow(0)

    async def _wait_if_deferred(self) -> None:
        """See `Pacer.defer`."""
        if self._sender is not None and self._sender.pacer.backlogged:
            await self._sender.pacer.wait_if_deferred()

    async def _load(self, lock: asyncio.Lock, topic: str, key: object, value: object) -> None:
        self._require_sender()
        async with lock:
            if key is not None and isinstance(self._key_serializer, LoadingSerializer):
                await self._key_serializer._load_for(key, topic, is_key=True)
            if value is not None and isinstance(self._value_serializer, LoadingSerializer):
                await self._value_serializer._load_for(value, topic)

    def _accept_keyless(self, topic: str, value: bytes, now_ms: int) -> Delivery:
        """Accept a record that has only a value. The second such record in a row for a topic starts a `ValueRun`."""
        size_bytes = RECORD_OVERHEAD_BYTES + len(value)
        delivery = self._accumulator.add(topic, None, (now_ms, None, value, NO_HEADERS), size_bytes)
        if topic == self._last_topic:
            self._accumulator.begin_run(delivery.batch, now_ms)
        self._last_topic = topic
        return delivery

    async def _wait_for_room(self, topic: str, partition: int | None, key: bytes | None) -> None:
        if self._find_room(topic, partition, key):
            return
        sender = self._require_sender()
        timeout_s = self._accumulator.timeout_s
        stall = asyncio.get_running_loop().call_later(1.1 * STALL_S, sender.notify)
        try:
            async with client_clock().timeout(timeout_s):
                await sender.change()
                while not self._find_room(topic, partition, key):
                    await sender.change()
        except TimeoutError:
            raise Timeout(f"the buffer stayed full for {timeout_s:g} s: check the broker, or send less") from None
        finally:
            stall.cancel()

    def _find_room(self, topic: str, partition: int | None, key: bytes | None) -> bool:
        """Check the producer's state, and renew `Accumulator.allowance_bytes`. Returns False if the buffer is full."""
        sender = self._require_sender()
        accumulator = self._accumulator
        if self._transactions is not None:
            self._transactions.open()
        room_bytes = self._max_buffer_bytes - accumulator.size_bytes
        accumulator.allow(min(room_bytes, YIELD_AFTER_BYTES))
        if room_bytes > 0:
            return True
        sender.send_now()
        is_reserve_left = -room_bytes < RESERVE * self._max_buffer_bytes
        return is_reserve_left and accumulator.is_held_up_by_others(topic, partition, key)

    def send_nowait(
        self,
        topic: str,
        value: SentV | None = None,
        key: SentK | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: HeadersLike | None = None,
    ) -> Delivery:
        """Accept a record without waiting. Raises BufferFull. The delivery reports the outcome."""
        checked = self._prepare_record(topic, value, key, headers, partition, timestamp_ms)
        if self._accumulator.allowance_bytes <= 0 and not self._find_room(topic, partition, checked[1]):
            raise BufferFull(f"{self._accumulator.size_bytes} bytes are waiting to be sent: await enqueue() instead")
        return self._track(self._accept(topic, partition, *checked), READERS.get())

    def _prepare_record(
        self,
        topic: str,
        value: SentV | None,
        key: SentK | None,
        headers: HeadersLike | None,
        partition: int | None,
        timestamp_ms: int | None,
    ) -> Prepared:
        """An invalid record raises here, and spoils no batch. Any thread may call this."""
        if partition is not None and (not isinstance(partition, int) or partition < 0):
            raise IndexError(f"{topic} has no partition {partition!r}")

        if timestamp_ms is None:
            timestamp_ms = floor(clocks.wall_s() * 1000.0)
        elif not isinstance(timestamp_ms, int) or not 0 <= timestamp_ms <= MAX_TIMESTAMP_MS:
            raise ValueError(f"timestamp_ms must be a whole number of ms since 1970, not {timestamp_ms!r}")

        if self._loading is not None:
            raw_key = _serialize_part(self._key_serializer, key, topic, is_key=True)
            raw = _serialize_part(self._value_serializer, value, topic, is_key=False)
            return timestamp_ms, raw_key, raw, encode_headers(headers) if headers else ()

        raw_key = None if key is None else as_bytes(self._key_serializer(key) if self._key_serializer else key)
        raw = None if value is None else as_bytes(self._value_serializer(value) if self._value_serializer else value)
        return timestamp_ms, raw_key, raw, encode_headers(headers) if headers else ()

    def _accept(
        self, topic: str, partition: int | None, time_ms: int, key: bytes | None, value: bytes | None, headers: Headers
    ) -> Delivery:
        if self._tracer is None:
            return self._add(topic, partition, time_ms, key, value, headers)
        add = partial(self._add, topic, partition, time_ms, key, value)
        return self._tracer.send(topic, headers, Acceptance(add, key, value))

    def _add(
        self, topic: str, partition: int | None, time_ms: int, key: bytes | None, value: bytes | None, headers: Headers
    ) -> Delivery:
        packed = pack_headers(headers) if headers else NO_HEADERS
        if partition is None and key is not None and value is not None:
            return self._accumulator.add_keyed(topic, time_ms, key, value, packed)
        record = time_ms, key, value, packed
        return self._accumulator.add(topic, partition, record, size_of(record))

    async def flush(self) -> None:
        """Wait until all records accepted so far are stored or have failed.

        If a record has failed since the last flush and nobody has looked at its delivery, its error is raised here.

        >>> async with Producer("localhost:9092", linger_ms=1000) as producer:
        ...     delivery = producer.send_nowait("logs", b"urgent")
        ...     await producer.flush()
        ...     print(delivery.done())
        True
        """
        sender = self._own_sender()
        if sender.failure is None:
            await sender.drain()

        losses = self._accumulator.losses
        readers = READERS.get()
        if (error := self._accumulator.pop_unreported() or sender.failure) is not None:
            if isinstance(readers, Readers):
                readers.note_failed_flush(current_holder(), losses)
            raise error

        if isinstance(readers, Readers):
            readers.note_flush(current_holder())

    @asynccontextmanager
    async def transaction(self, *consumers: GroupConsumer) -> AsyncIterator[None]:
        """Commit all records of the block, or none. An exception or a cancellation aborts them.

        >>> async with Producer("localhost:9092", transactional_id="bank") as producer:
        ...     async with producer.transaction():
        ...         debit = await producer.enqueue("debits", b"10", key=b"ada")
        ...         credit = await producer.enqueue("credits", b"10", key=b"bob")

        The transaction also commits all records that ``consumers`` have returned. If it is aborted, the consumers go
        back to their last commit, and return those records again. They need a ``group``, and
        ``enable_auto_commit=False``.

        Nothing is committed if this raises TransactionAborted (you can try again), Fenced, or the error of a record
        that can never be stored. After OutcomeUnknown, or a cancellation as the block ends, the transaction may have
        committed. Call `commit_transaction` to find out. Without a consumer, you must do that before the next
        transaction.

        The transaction covers even the records that were returned before the block began. After an abort, drop any that
        you still hold. A ``seek`` inside the block is undone, but not one before it.

        All tasks of a producer share its one transaction. A rebalance waits for it, for up to ``rebalance_timeout_ms``.
        If a partition with uncommitted records moves anyway, the transaction is aborted. In the consumer's rebalance
        callbacks, ``commit()`` without offsets does nothing.
        """
        transactions = self._transactional(consumers)
        transaction = await transactions.begin(_parts_of(consumers))
        try:
            yield
            self._require_sender()
        except BaseException as error:
            if transactions.in_use is transaction:
                await transactions.abort(error)
            transactions.send_back()
            raise
        if transactions.in_use is transaction:  # otherwise the block has already committed or aborted
            await transactions.commit()

    async def begin_transaction(self, *consumers: GroupConsumer) -> None:
        """Begin a transaction without a ``with`` block. See `transaction`.

        >>> async with Producer("localhost:9092", transactional_id="bank") as producer:
        ...     await producer.begin_transaction()
        ...     sent = await producer.send("debits", b"a mistake")
        ...     await producer.abort_transaction()
        ...     await producer.begin_transaction()
        ...     await producer.send_offsets_to_transaction({TopicPartition("debits", 0): 1}, "auditors")
        ...     await producer.commit_transaction()
        """
        await self._transactional(consumers).begin(_parts_of(consumers))

    async def commit_transaction(self) -> None:
        """Commit the open transaction, which then takes no more records. Raises the same errors as `transaction`.

        Until the next transaction begins, you can call this again to learn the outcome. It returns if the transaction
        has committed, and raises otherwise.
        """
        await self._transactional().commit()

    async def abort_transaction(self) -> None:
        """Abort the open transaction, if there is one. Raises Fenced.

        After OutcomeUnknown in a transaction without a consumer, this tries to abort that transaction. It raises an
        error if the transaction has committed, or may have.
        """
        await self._transactional().abort()

    async def send_offsets_to_transaction(self, offsets: Mapping[TopicPartition, int], group: str) -> None:
        """Commit these offsets with the open transaction, from outside the group.

        This is for consumers that choose their own partitions. Pass a member of a group to `transaction` instead: then
        the broker refuses its offsets once another member has the partitions.
        """
        if not isinstance(group, str):
            raise TypeError("group must be a group's name: pass a consumer to transaction() instead")
        for offset in offsets.values():
            check_offset(offset)
        transactions = self._transactional()
        transactions.open()
        if offsets:
            await transactions.send_offsets(GroupOffsets(group, dict(offsets)))

    async def _abort_for(self, error: BaseException) -> None:
        if self._transactions is not None:
            await self._transactions.abort(error)

    def _leave(self, transaction: Transaction | None) -> None:
        if self._transactions is not None and transaction is not None:
            self._transactions.leave(transaction)

    def _transactional(self, consumers: Iterable[GroupConsumer] = ()) -> Transactions:
        if self._transactions is None:
            raise ValueError("only a producer with a transactional_id has transactions")
        try:
            self._require_sender()
        except Exception:
            self._send_back(consumers)
            raise
        return self._transactions

    def _send_back(self, consumers: Iterable[GroupConsumer] = ()) -> None:
        send_back(consumer for consumer in consumers if hasattr(consumer, "_enter_transaction"))
        if self._transactions is not None:
            self._transactions.send_back()

    def _require_sender(self) -> Sender:
        """The sender, if it accepts records."""
        sender = self._own_sender()
        if sender.failure is not None:
            raise sender.failure
        if self._is_closed:
            raise Closed("the producer is closed")
        return sender

    def _own_sender(self) -> Sender:
        if self._sender is None or self._watch is None:
            raise Closed("the producer isn't started: use `async with`, or await start()")
        if self._sender.failure is None:
            self._watch.check_caller()
        return self._sender


def _parts_of(consumers: Iterable[GroupConsumer]) -> list[Consumed]:
    if not all(hasattr(consumer, "_enter_transaction") for consumer in consumers):
        raise TypeError("a transaction takes consumers of walrusmq.client, each as a separate argument")
    return [consumer._enter_transaction() for consumer in consumers]


def _now() -> float:
    return client_clock().monotonic()


def _serialize_part(
    serializer: Callable[[Any], bytes | str] | None, part: Any, topic: str, *, is_key: bool
) -> bytes | None:
    if part is None:
        return None
    if isinstance(serializer, LoadingSerializer):
        return serializer(part, topic, is_key=is_key)
    return as_bytes(serializer(part) if serializer else part)
