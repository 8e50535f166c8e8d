"""A FastStream broker that runs on WalrusMQ's clients. Needs the ``faststream`` extra.

FastStream's Kafka broker already has routers, middlewares, AsyncAPI and a test client. This module keeps all that, and
replaces only the three aiokafka clients underneath. Each *driver* here wraps one of our clients in the aiokafka methods
that FastStream calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any

from walrusmq._extras import the_extra
from walrusmq.client import (
    Admin,
    BrokerError,
    ClientError,
    Closed,
    Consumer,
    Delivery,
    Producer,
    Record,
    RecordMetadata,
    TopicPartition,
)
from walrusmq.protocol.error_codes import ErrorCode

try:
    import aiokafka.errors
    import aiokafka.partitioner
    from faststream import BaseMiddleware
    from faststream.exceptions import SetupError
    from faststream.kafka import KafkaBroker
    from faststream.kafka.helpers.admin import AdminService, CreateResult
except ModuleNotFoundError as error:
    error.add_note(f"walrusmq.faststream needs {the_extra('faststream')}")
    raise

__all__ = ["WalrusBroker"]

log = logging.getLogger("walrusmq.client")

CONNECTION = (
    "bootstrap_servers",
    "client_id",
    "request_timeout_ms",
    "ssl_context",
    "sasl_mechanism",
    "sasl_plain_username",
    "sasl_plain_password",
    "sasl_oauth_token_provider",
)
PRODUCER = ("compression_type", "linger_ms", "key_serializer", "value_serializer")
CONSUMER = (
    "group_instance_id",
    "key_deserializer",
    "value_deserializer",
    "enable_auto_commit",
    "auto_commit_interval_ms",
    "session_timeout_ms",
    "heartbeat_interval_ms",
    "isolation_level",
)
"""Options that have the same name and meaning in FastStream and in the clients."""
UNKNOWN = -1
DEFAULT_MAX_POLL_INTERVAL_MS = 300_000
"""FastStream always passes a limit. Its default isn't enforced, since a slower handler would be repeated forever."""


class WalrusBroker(KafkaBroker):
    """Takes the place of ``faststream.kafka.KafkaBroker``, with the same arguments, for any Kafka broker."""

    async def _connect(self) -> Callable[..., Any]:
        options = self._connection_kwargs
        _refuse("transactions", options["transactional_id"])
        _refuse("a custom partitioner", type(options["partitioner"]) is not aiokafka.partitioner.DefaultPartitioner)
        connection = _pick(options, CONNECTION)
        if options.get("security_protocol", "").endswith("SSL"):
            connection.setdefault("ssl_context", ssl.create_default_context())
        config: Any = self.config.broker_config
        if not config.consumer_only:
            acks = options["acks"] if options["acks"] in (0, 1) else "all"
            producer = ProducerDriver(Producer(**connection, **_pick(options, PRODUCER), acks=acks))
            await config.producer.connect(producer, config.fd_config._serializer, config.broker_codec)
            config.admin = AdminDriver()
            await config.admin.connect(**connection)
        if MarkHandled not in config.broker_middlewares:
            self.insert_middleware(MarkHandled)
        builder = config.builder = partial(ConsumerDriver, connection, client_rack=getattr(config, "client_rack", None))
        return builder


class MarkHandled(BaseMiddleware[Any, Any]):
    """Tells a consumer's driver that a handler has returned or failed, as opposed to being cancelled."""

    async def after_processed(self, exc_type: type[BaseException] | None = None, *_: Any, **__: Any) -> bool:
        if exc_type is None or issubclass(exc_type, Exception):
            for record in self.msg if isinstance(self.msg, tuple) else [self.msg]:
                if isinstance(driver := getattr(record, "consumer", None), ConsumerDriver):
                    driver.mark_handled(record, has_handler=self.context.get_local("handler_") is not None)
        return False


class AdminDriver(AdminService):
    """Creates the topics of subscribers."""

    admin_client: Any

    async def connect(self, **connection_kwargs: Any) -> None:
        self.admin_client = Admin(**connection_kwargs)
        await self.admin_client.start()

    async def create_topics(self, topics: list[Any]) -> list[CreateResult]:
        return [CreateResult(topic.name, await self._create(topic)) for topic in topics]

    async def _create(self, topic: Any) -> BrokerError | None:
        """Create a topic unless it exists. An error is returned instead of raised, and FastStream logs it."""
        try:
            await self.admin_client.create_topic(
                topic.name, partitions=topic.num_partitions, replication_factor=topic.replication_factor
            )
        except BrokerError as error:
            if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                return error
        return None


class Bundle:
    """The messages of one ``publish_batch``."""

    def __init__(self) -> None:
        self.messages: list[dict[str, Any]] = []

    def append(self, *, timestamp: int | None, **message: Any) -> bool:
        self.messages.append({**message, "timestamp_ms": timestamp})
        return True


class ProducerDriver:
    """Publishes messages for FastStream."""

    def __init__(self, producer: Producer[Any, Any]) -> None:
        self._producer = producer
        self._closed = False  # FastStream reads this, and drops the driver when it stops
        self.start = producer.start
        self.stop = producer.close
        self.flush = producer.flush
        self.create_batch = Bundle

    async def send(self, **message: Any) -> asyncio.Future[RecordMetadata]:
        future: asyncio.Future[RecordMetadata] = asyncio.get_running_loop().create_future()
        (await self._producer.enqueue(**message)).add_done_callback(partial(_pass_on, future))
        return future

    async def send_batch(self, bundle: Bundle, topic: str, *, partition: int | None) -> asyncio.Future[Any]:
        deliveries = [
            await self._producer.enqueue(topic, partition=partition, **message) for message in bundle.messages
        ]
        return asyncio.create_task(_first_of_all(deliveries))


def _pass_on(future: asyncio.Future[RecordMetadata], delivery: Delivery) -> None:
    if future.cancelled():
        return  # leave any error unretrieved, so that the producer reports it
    if (error := delivery.exception()) is not None:
        future.set_exception(error)
    else:
        future.set_result(delivery.result())


async def _first_of_all(deliveries: list[Delivery]) -> RecordMetadata | None:
    results = [await delivery for delivery in deliveries]
    return results[0] if results else None


class ConsumerDriver:
    """Reads for one subscriber."""

    def __init__(self, connection: dict[str, Any], **options: Any) -> None:
        _refuse('auto_offset_reset="none"', options["auto_offset_reset"] == "none")

        translated = {
            "group": options["group_id"],
            "rack": options["client_rack"],
            "auto_offset_reset": options["auto_offset_reset"],
            "assignors": [assignor.name for assignor in options["partition_assignment_strategy"]],
            "rebalance_timeout_ms": options["rebalance_timeout_ms"] or options["max_poll_interval_ms"],
            "unreachable_timeout_ms": None,  # FastStream can't replace a consumer that has given up
        }
        if options["max_poll_interval_ms"] != DEFAULT_MAX_POLL_INTERVAL_MS:
            translated["max_poll_interval_ms"] = options["max_poll_interval_ms"]

        self._options: dict[str, Any] = connection | _pick(options, CONSUMER) | translated
        self._max_records = options["max_poll_records"]

        self._topics: list[str] = []
        self._partitions: list[TopicPartition] = []
        self._consumer: Consumer[Any, Any] = Consumer()

        self._unhandled: dict[TopicPartition, set[int]] = {}
        """The offsets that FastStream has got but not handled: at most a batch, or a few for each worker."""
        self._has_handler = False

    def subscribe(self, topics: list[str], pattern: str | None = None, listener: Any = None) -> None:
        if pattern is not None:  # aiokafka matches the start of a name
            self._options["pattern"] = f"(?:{pattern}).*"
        self._topics = topics

        if type(listener).__module__.startswith("faststream."):  # FastStream's wrapper logs aiokafka's private state
            listener = getattr(listener, "listener", None)
        if listener is not None:
            self._options["on_assigned"] = partial(_tell, listener, "on_partitions_assigned")
            self._options["on_revoked"] = partial(_tell, listener, "on_partitions_revoked")

    def assign(self, partitions: list[TopicPartition]) -> None:
        _refuse("partitions together with group_id", self._options["group"])
        self._partitions = partitions

    async def start(self) -> None:
        self._consumer = Consumer(self._options.pop("bootstrap_servers"), *self._topics, **self._options)
        await self._consumer.start()
        if self._partitions:
            await self._consumer.assign(self._partitions)

    async def stop(self) -> None:
        """Rewind each partition to its first unhandled record and close, so that only handled records are committed.

        The consumer can't tell by itself which records are handled, because FastStream reads ahead for its workers, and
        drops messages when it stops.
        """
        try:
            with contextlib.suppress(ClientError):  # a closed or failed consumer commits nothing
                self._rewind()
        finally:
            await self._consumer.close()

    def _rewind(self) -> None:
        self._consumer.pause()
        for where in self._consumer.assignment() & self._unhandled.keys():
            if unhandled := self._unhandled[where]:
                self._consumer.seek(where, min(unhandled))
            elif self._has_handler and (offset := self._consumer.position(where)) is not None:
                self._consumer.seek(where, offset)  # this marks the last record as handled

    def mark_handled(self, record: Any, *, has_handler: bool) -> None:
        """Stop tracking a record.

        Without a handler, the user's own loop has only just received the record. The consumer then decides when the
        record counts as handled.
        """
        self._unhandled[TopicPartition(record.topic, record.partition)].discard(record.offset)
        self._has_handler = has_handler

    def _handed_out(self, record: Record[Any, Any]) -> Any:
        self._unhandled.setdefault(TopicPartition(record.topic, record.partition), set()).add(record.offset)
        converted = _converted(record)
        converted.consumer = self  # FastStream uses the same attribute for a record's consumer
        return converted

    async def getone(self) -> Any:
        with _aiokafka_errors():
            return self._handed_out(await self._consumer.getone())

    async def getmany(self, timeout_ms: float, max_records: int | None) -> dict[TopicPartition, list[Any]]:
        with _aiokafka_errors():
            found = await self._consumer.getmany(timeout_ms=timeout_ms, max_records=max_records or self._max_records)
        return {where: list(map(self._handed_out, records)) for where, records in found.items()}

    async def __aiter__(self) -> AsyncIterator[Any]:
        with contextlib.suppress(Closed):
            async for record in self._consumer:
                yield self._handed_out(record)

    def seek(self, partition: TopicPartition, offset: int) -> None:
        self._consumer.seek(partition, offset)

    def __getattr__(self, name: str) -> Any:
        """``commit``, ``pause`` and the rest need no translation."""
        return getattr(self._consumer, name)


async def _tell(listener: Any, method: str, partitions: object) -> None:
    """Call a rebalance listener. As in aiokafka, its error is logged, and reading continues."""
    try:
        if inspect.isawaitable(result := getattr(listener, method)(partitions)):
            await result
    except Exception:
        log.exception("%s.%s failed", type(listener).__name__, method)


@contextlib.contextmanager
def _aiokafka_errors() -> Iterator[None]:
    """Convert errors to aiokafka's types. FastStream backs off after those, but retries others in a busy loop."""
    try:
        yield
    except Closed as error:
        raise aiokafka.errors.ConsumerStoppedError from error
    except Exception as error:
        raise aiokafka.errors.KafkaError(str(error)) from error


def _converted(record: Record[Any, Any]) -> Any:
    key_bytes = len(record.key) if isinstance(record.key, bytes) else UNKNOWN
    value_bytes = len(record.value) if isinstance(record.value, bytes) else UNKNOWN
    fields = record._asdict()
    fields["headers"] = [(name, value or b"") for name, value in record.headers]  # FastStream can't parse a null
    return aiokafka.ConsumerRecord(
        **fields,
        timestamp_type=UNKNOWN,
        checksum=None,
        serialized_key_size=key_bytes,
        serialized_value_size=value_bytes,
    )


def _pick(options: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    return {name: options[name] for name in names if options.get(name) is not None}


def _refuse(feature: str, is_wanted: object) -> None:
    if is_wanted:
        raise SetupError(f"WalrusBroker doesn't support {feature}: use faststream.kafka.KafkaBroker for that")
