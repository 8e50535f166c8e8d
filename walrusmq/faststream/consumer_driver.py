"""Wraps our consumer in the methods of aiokafka's, for FastStream and for its handlers' ``message.consumer``."""

import contextlib
import inspect
import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextvars import ContextVar
from functools import partial
from typing import Any

import aiokafka.errors
from aiokafka import TopicPartition
from aiokafka.structs import OffsetAndTimestamp
from aiokafka.util import commit_structure_validate
from faststream import BaseMiddleware
from faststream.exceptions import IgnoredException, NackMessage, SubscriberNotFound

from walrusmq.client import Admin, BrokerError, ClientError, Closed, Consumer, Record
from walrusmq.client import TopicPartition as Place
from walrusmq.client.consumer.committer import NO_MEMBER
from walrusmq.client.consumer.dead_letters import open_dead_letters
from walrusmq.client.consumer.positions import Position
from walrusmq.client.failures.policy import Policy
from walrusmq.client.offsets.counting import find_times
from walrusmq.client.offsets.lookups import find_offsets
from walrusmq.faststream.options import has_stated_policy, pick, refuse
from walrusmq.faststream.redelivery import Handout, Redelivery
from walrusmq.runtime.timing import clocks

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


HANDLING: ContextVar[Any] = ContextVar("handling", default=None)
"""The message whose handler is calling. Of a batch, the last one."""

log = logging.getLogger("walrusmq.client")


class MarkHandled(BaseMiddleware[Any, Any]):
    """Tells a consumer's driver that a handler has returned or failed, as opposed to being cancelled.

    Without a handler, the user's own loop has only just received the message, so the consumer's usual rules apply.
    """

    async def on_receive(self) -> None:
        if (message := self._find_own_message()) is not None:
            message.consumer.begin_handling(message)

    async def after_processed(
        self, exc_type: type[BaseException] | None = None, exc_val: BaseException | None = None, *_: Any, **__: Any
    ) -> bool:
        if (message := self._find_own_message()) is None:
            return False

        HANDLING.set(None)
        subscriber = self.context.get_local("handler_")
        if not _is_failure(exc_val) or has_stated_policy(subscriber):
            if exc_val is None or isinstance(exc_val, Exception):
                message.consumer.note_success(message)
        elif subscriber.running:  # otherwise the shutdown may have caused the failure, and the group gets it again
            await message.consumer.note_failure(message, exc_val)
        return False

    def _find_own_message(self) -> Any:
        message = self.msg[-1] if isinstance(self.msg, tuple) else self.msg
        is_own = isinstance(getattr(message, "consumer", None), ConsumerDriver)
        return message if is_own and self.context.get_local("handler_") is not None else None


def _is_failure(error: BaseException | None) -> bool:
    """With FastStream's own exceptions, a handler states its answer. A message that no filter takes isn't wanted."""
    is_answer = isinstance(error, (IgnoredException, SubscriberNotFound)) and not isinstance(error, NackMessage)
    return isinstance(error, Exception) and not is_answer


class ConsumerDriver:
    """Reads for one subscriber."""

    def __init__(self, connection: dict[str, Any], policy: Policy, **options: Any) -> None:
        refuse('auto_offset_reset="none"', options["auto_offset_reset"] == "none")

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

        self._options: dict[str, Any] = connection | pick(options, CONSUMER) | translated
        self._max_records = options["max_poll_records"]

        self._topics: list[str] = []
        self._partitions: list[TopicPartition] = []
        self._consumer: Consumer[Any, Any] = Consumer()

        self._connection = connection
        self._policy = policy
        self._redelivery: Redelivery | None = None
        self._resources = contextlib.AsyncExitStack()
        self._is_started = False
        self._polled_at_ms: dict[TopicPartition, int] = {}

    def subscribe(self, topics: list[str], pattern: str | None = None, listener: Any = None) -> None:
        refuse("changing the topics of a running subscriber", self._is_started)
        if pattern is not None:  # aiokafka matches the start of a name
            self._options["pattern"] = f"(?:{pattern}).*"
        self._topics = topics

        if type(listener).__module__.startswith("faststream."):  # FastStream's wrapper logs aiokafka's private state
            listener = getattr(listener, "listener", None)
        if listener is not None:
            self._options["on_assigned"] = partial(_tell, listener, "on_partitions_assigned")
            self._options["on_revoked"] = partial(_tell, listener, "on_partitions_revoked")

    def assign(self, partitions: list[TopicPartition]) -> None:
        refuse("changing the partitions of a running subscriber", self._is_started)
        refuse("partitions together with group_id", self._options["group"])
        self._partitions = partitions

    def unsubscribe(self) -> None:
        refuse("changing the topics of a running subscriber", self._is_started)

    async def start(self) -> None:
        self._is_started = True
        self._consumer = Consumer(self._options.pop("bootstrap_servers"), *self._topics, **self._options)
        await self._consumer.start()
        if self._partitions:
            await self._consumer.assign(map(Place._make, self._partitions))

        group = self._options["group"]
        letters = open_dead_letters(
            self._connection,
            self._policy.dead_letter,
            self._consumer._subscription,
            group=group,
            may_be_retry_topic=False,
        )
        dead_letters = await self._resources.enter_async_context(letters)
        reader = self._consumer._require_reader()
        self._redelivery = Redelivery(reader, self._policy, dead_letters, has_group=group is not None)

    async def stop(self) -> None:
        async with self._resources:
            await self._consumer.close()

    def begin_handling(self, message: Any) -> None:
        """Note that the present task calls a handler. With ``max_workers``, that isn't the task which reads."""
        HANDLING.set(message)
        self._consumer._note_reader()
        if message.handout is not None:
            message.handout.attempt_at = clocks.steady_s()

    def note_success(self, message: Any) -> None:
        """Note that the handler of a message has ended, and that the message shall not come again."""
        self._mark_handled(message)
        if message.handout is not None and self._redelivery is not None:
            self._redelivery.note_success(message.handout)

    async def note_failure(self, message: Any, error: BaseException) -> None:
        """Let a message come again, or make it a dead letter."""
        if self._redelivery is not None and await self._redelivery.note_failure(message.handout, error):
            self._mark_handled(message)

    def _mark_handled(self, message: Any) -> None:
        """Let the automatic commits cover a message, or the batch that it ends."""
        if message.handout is not None and message.handout.end_loan is not None:
            message.handout.end_loan()
        elif self._commits_automatically and (reader := self._consumer._reader) is not None:
            reader.progress.finish()

    @property
    def _commits_automatically(self) -> bool:
        return self._options["group"] is not None and self._options.get("enable_auto_commit", True)

    def _as_message(self, record: Record[Any, Any]) -> Any:
        self._polled_at_ms[TopicPartition(record.topic, record.partition)] = clocks.wall_ms()
        message = _converted(record)
        message.consumer = self  # FastStream uses the same attribute for a record's consumer
        message.handout = None
        return message

    def _hand_out(self, records: list[Record[Any, Any]]) -> Handout:
        """Call this right after the read that has returned the records."""
        position = self._consumer._position(Place(records[0].topic, records[0].partition))
        stored = position.unpacked[position.at - len(records) : position.at]
        handout = Handout(list(map(self._as_message, records)), stored, position, position.epoch)
        handout.messages[-1].handout = handout
        return handout

    async def _read[T](self, read: Callable[[], Awaitable[T]]) -> Handout | T:
        """Only FastStream's own reads get the messages that have failed, not those of a handler."""
        with _aiokafka_errors(Exception):
            if self._redelivery is None or HANDLING.get() is not None:
                return await read()
            return await self._redelivery.next_or(read)

    async def getone(self, *partitions: TopicPartition) -> Any:
        """FastStream calls this for its handlers. With ``max_workers``, it reads on while they run."""
        refuse("reading only some partitions (pause the others)", partitions)
        found = await self._read(self._consumer.getone)
        if isinstance(found, Handout):
            return found.messages[0]

        handout = self._hand_out([found])
        if self._commits_automatically and HANDLING.get() is None:
            handout.end_loan = self._consumer._require_reader().progress.lend()
        return handout.messages[0]

    async def getmany(
        self, *partitions: TopicPartition, timeout_ms: float = 0, max_records: int | None = None
    ) -> dict[TopicPartition, list[Any]]:
        refuse("reading only some partitions (pause the others)", partitions)
        read = partial(self._consumer.getmany, timeout_ms=timeout_ms, max_records=max_records or self._max_records)
        found = await self._read(read)

        handouts = [found] if isinstance(found, Handout) else map(self._hand_out, found.values())
        return {TopicPartition(*handout.position.where): list(handout.messages) for handout in handouts}

    async def __aiter__(self) -> AsyncIterator[Any]:
        with contextlib.suppress(Closed):
            async for record in self._consumer:
                yield self._as_message(record)

    async def commit(self, offsets: dict[TopicPartition, Any] | None = None) -> None:
        self._require_group()
        if offsets is None:
            if (message := self._find_callers_message()) is not None:
                self._mark_handled(message)
            with _aiokafka_errors():
                await self._consumer.commit()
            return

        by_metadata: dict[str, dict[Any, int]] = defaultdict(dict)
        for where, (offset, metadata) in commit_structure_validate(offsets).items():
            by_metadata[metadata][self._position(where).where] = offset
        with _aiokafka_errors():
            for metadata, own in by_metadata.items():
                await self._consumer._commit(own, metadata)

    async def committed(self, partition: TopicPartition) -> int | None:
        self._require_group()
        with _aiokafka_errors():
            return await self._consumer.committed(Place(*partition))

    async def position(self, partition: TopicPartition) -> int:
        with _aiokafka_errors():
            while (offset := self._position(partition).next_offset) is None:
                await self._consumer._require_reader().fetcher.change()
        return offset

    def highwater(self, partition: TopicPartition) -> int | None:
        return self._position(partition).high_watermark

    def last_stable_offset(self, partition: TopicPartition) -> int | None:
        return self._position(partition).last_stable_offset

    def last_poll_timestamp(self, partition: TopicPartition) -> int | None:
        return self._polled_at_ms.get(partition)

    def seek(self, partition: TopicPartition, offset: int) -> None:
        position = self._position(partition)
        message = self._find_callers_message()
        if message is not None and (message.topic, message.partition) == partition:
            offset = position.keep_unfinished(message.offset, offset)
        self._consumer.seek(position.where, offset)

    async def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        with _aiokafka_errors():
            await self._consumer.seek_to_beginning(*self._assigned(partitions))

    async def seek_to_end(self, *partitions: TopicPartition) -> None:
        with _aiokafka_errors():
            await self._consumer.seek_to_end(*self._assigned(partitions))

    async def seek_to_committed(self, *partitions: TopicPartition) -> dict[TopicPartition, int | None]:
        offsets = {where: await self.committed(where) for where in partitions or self.assignment()}
        for where, offset in offsets.items():
            if offset is not None:
                self.seek(where, offset)
        return offsets

    async def beginning_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        with _aiokafka_errors():
            return _by_aiokafka_partition(await self._consumer.beginning_offsets(map(Place._make, partitions)))

    async def end_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        with _aiokafka_errors():
            return _by_aiokafka_partition(await self._consumer.end_offsets(map(Place._make, partitions)))

    async def offsets_for_times(
        self, timestamps: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        wanted = {Place(*where): int(timestamp) for where, timestamp in timestamps.items()}
        if any(timestamp < 0 for timestamp in wanted.values()):
            raise ValueError("a timestamp can't be negative")

        cluster = self._consumer._cluster
        isolation = self._consumer._isolation
        with _aiokafka_errors():
            ends = await self._consumer.end_offsets(wanted)
            starts = await find_offsets(cluster, wanted, isolation)
            spans = {where: (start, ends[where]) for where, start in starts.items() if start < ends[where]}
            times = await find_times(cluster, spans, isolation)

        found = {where: OffsetAndTimestamp(starts[where], times.get(where, UNKNOWN)) for where in spans}
        return _by_aiokafka_partition({where: found.get(where) for where in wanted})

    def pause(self, *partitions: TopicPartition) -> None:
        for where in self._assigned(partitions):  # without partitions, our consumer would pause all
            self._consumer.pause(where)

    def resume(self, *partitions: TopicPartition) -> None:
        for where in self._assigned(partitions):
            self._consumer.resume(where)

    def paused(self) -> set[TopicPartition]:
        return set(map(TopicPartition._make, self._consumer.paused()))

    def assignment(self) -> set[TopicPartition]:
        return set(map(TopicPartition._make, self._consumer.assignment()))

    def subscription(self) -> frozenset[str]:
        return self._consumer._subscription.topics

    def partitions_for_topic(self, topic: str) -> set[int] | None:
        known = self._consumer._cluster.metadata.topics.get(topic)
        return None if known is None else set(range(len(known.leaders)))

    async def topics(self) -> set[str]:
        with _aiokafka_errors():
            async with Admin(**self._connection) as admin:
                return set(await admin.list_topics())

    def _find_callers_message(self) -> Any:
        message = HANDLING.get()
        return message if message is not None and message.consumer is self else None

    def _require_group(self) -> None:
        if self._options["group"] is None:
            raise aiokafka.errors.IllegalOperation("Requires group_id")

    def _assigned(self, partitions: Iterable[TopicPartition]) -> list[Place]:
        return [self._position(where).where for where in partitions]

    def _position(self, partition: TopicPartition) -> Position:
        try:
            return self._consumer._position(Place(*partition))
        except KeyError:
            raise aiokafka.errors.IllegalStateError(f"Partition {partition} is not assigned") from None


def _by_aiokafka_partition[T](values: Mapping[Place, T]) -> dict[TopicPartition, T]:
    return {TopicPartition(*where): value for where, value in values.items()}


async def _tell(listener: Any, method: str, partitions: Iterable[Place]) -> None:
    """Call a rebalance listener. As in aiokafka, its error is logged, and reading continues."""
    try:
        if inspect.isawaitable(result := getattr(listener, method)(set(map(TopicPartition._make, partitions)))):
            await result
    except Exception:
        log.exception("%s.%s failed", type(listener).__name__, method)


@contextlib.contextmanager
def _aiokafka_errors(kind: type[Exception] = ClientError) -> Iterator[None]:
    """Convert errors to aiokafka's types. FastStream backs off after those, but retries others in a busy loop."""
    try:
        yield
    except Closed as error:
        raise aiokafka.errors.ConsumerStoppedError from error
    except kind as error:
        if isinstance(error, BrokerError) and error.code in NO_MEMBER:
            raise aiokafka.errors.CommitFailedError(str(error)) from error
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
