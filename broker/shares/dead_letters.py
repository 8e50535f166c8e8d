"""Dead letters (KIP-1191): a share group's record that was rejected, or delivered too often, goes to another topic.

A group that names no dead-letter topic has a *default topic* for each topic that it reads, which is created when it is
needed. That keeps the records which were delivered too often. The rejected ones are simply skipped.

A record (a *job*) becomes a dead letter in four steps:

1. A worker rejects it, or it comes back after its last allowed delivery: it was released, its lock has expired, or its
   worker has left. `SharePartition` then marks it REJECTED or EXHAUSTED, and never delivers it again.
2. Its queue stores that state with the group's coordinator.
3. `DeadLetters.write`, below, appends the dead letter. The queue retries that until it succeeds.
4. Only then is the job done. So a crash can write a dead letter twice, but can't lose one.
"""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from functools import partial

from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import DEFAULT_COUNT, MAX_NAME_LENGTH
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.peer_requests import append_forwarded_batch
from walrusmq.broker.partitions.pending_reads import read_when_ready
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.security.dead_letter_acls import would_gain_copies
from walrusmq.broker.security.denials import new_authorizer
from walrusmq.broker.settings.group_configs import accepts_dead_letters
from walrusmq.broker.shares.share_partition import Counts, Rules, State
from walrusmq.protocol.errors import (
    InvalidConfig,
    KafkaError,
    KafkaStorageError,
    RequestTimedOut,
    TopicAlreadyExists,
    UnknownTopicOrPartition,
    error_for,
)
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig
from walrusmq.protocol.messages.internal.hand_over_batches import BatchOutcome, HandedOverBatch
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.protocol.records.record_bytes import unpack, walk
from walrusmq.protocol.records.scan import CorruptLog, scan_headers
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.queued_batches import QueuedBatch
from walrusmq.segments.log.producers import UNKNOWN_SENDER

logger = logging.getLogger("walrusmq.shares")

MAX_DEAD_LETTERS_PER_WRITE = 200
MAX_BATCH_BYTES = 1 << 20
"""The limit on a batch of dead letters, not counting the first one."""
READ_BYTES = 1 << 18
READ_TIMEOUT_S = 10.0
"""How long another node, or the object store, has to send the records."""
RECORD_BYTES = 80
"""An upper bound on a dead letter's size without its key, its value and the text of its headers."""
DEFAULT_TOPIC_PREFIX = "share."
"""It follows the prefix of all dead-letter topics. Without it, ``dlq.orders`` could be some consumer's own."""
TOPIC_CONFIGS = {"errors.deadletterqueue.group.enable": "true", "message.timestamp.type": "LogAppendTime"}
REASONS = {
    State.REJECTED: "Offset rejected by client.",
    State.EXHAUSTED: "Offset delivery count exceeded the threshold.",
}
"""The reason in a dead letter's header, in Kafka's exact wording."""

type Contents = dict[int, tuple[bytes | None, bytes | None]]
"""Keys and values, by offset."""


class DeadLetters:
    """Writes the dead letters of a node's queues to their groups' dead-letter topics.

    `write` returns only once its dead letters are acknowledged. One may be written twice: if the outcome of a write is
    unknown, or the leader changes before the record is stored as done.
    """

    def __init__(self, node: NodeParts, led: LedPartitions, counts: Counts) -> None:
        self._node = node
        self._led = led
        self._counts = counts
        self._authorizer = new_authorizer(node.settings, node.image, node.metrics, node.clock)
        self._lines = LogBudget(1)

    def topic_for(self, source: str, rules: Rules) -> str:
        """Where a group's dead letters from a topic go. Empty for nowhere."""
        if not rules.has_default_topic:
            return rules.dead_letter_topic
        prefix = self._node.settings.errors_deadletterqueue_topic_name_prefix
        return f"{prefix}{DEFAULT_TOPIC_PREFIX}{source}"[:MAX_NAME_LENGTH]

    async def write(
        self, group_id: str, source: Partition, dead: Sequence[tuple[int, int, State]], rules: Rules
    ) -> list[int]:
        """Write dead letters for as many of these records as fit into one batch.

        Returns their offsets. Raises KafkaError.
        """
        # Write nothing if the group no longer has a dead-letter topic, or is reading that very topic, which could loop
        # forever.
        name = self.topic_for(source.topic, rules)
        if name in ("", source.topic):
            return [offset for offset, _, _ in dead]

        topic = await self._topic(name, is_default=rules.has_default_topic)
        max_bytes = self._led.log_config(topic).max_message_bytes

        contents: Contents = {}
        if rules.copies_dead_records and await self._may_copy(group_id, source.topic, topic.name):
            contents, end_offset = await _read(source, [offset for offset, _, _ in dead])
            dead = [(offset, deliveries, state) for offset, deliveries, state in dead if offset < end_offset]

        dead_letters: list[Record] = []
        size = HEADER_BYTES
        now_ms = self._node.clock.now_ms()
        for offset, deliveries, state in dead:
            notes = {
                "topic": source.topic,
                "partition": source.index,
                "offset": offset,
                "group": group_id,
                "delivery.count": deliveries,
                "message": REASONS[state],
            }
            headers = tuple((f"__dlq.errors.{name}", str(note).encode()) for name, note in notes.items())

            key, value = contents.get(offset, (None, None))
            header_bytes = sum(len(name) + len(note) for name, note in headers)
            size += RECORD_BYTES + len(key or b"") + len(value or b"") + header_bytes
            if dead_letters and size > min(max_bytes, MAX_BATCH_BYTES):
                break
            if size > max_bytes and (key or value):
                logger.warning(
                    "offset %d of %s is too large for %s: its dead letter has no copy", offset, source, topic.name
                )
                key = value = None
            dead_letters.append(Record(len(dead_letters), now_ms, key, value, headers))

        await self._append(topic, source.index % len(topic.partitions), encode_batch(dead_letters))
        self._counts.dead_letters += len(dead_letters)
        return [offset for offset, _, _ in dead[: len(dead_letters)]]

    async def _may_copy(self, group_id: str, source: str, target: str) -> bool:
        node = self._node
        if self._authorizer is None:
            return True
        gainer = await node.slicer.run(would_gain_copies(self._authorizer, node.image.acls, group_id, source, target))
        if gainer is not None and (more := self._lines.admit(node.clock.monotonic())) is not None:
            logger.warning(
                "the dead letters of %r get no copy: %r may configure that group and read %s, but may not read %s%s",
                group_id,
                gainer,
                target,
                source,
                more,
            )
        return gainer is None

    async def _topic(self, name: str, *, is_default: bool) -> TopicImage:
        image = self._node.image
        settings = self._node.settings
        prefix = settings.errors_deadletterqueue_topic_name_prefix
        if not name.startswith(prefix):
            raise InvalidConfig(f"{name!r} doesn't begin with errors.deadletterqueue.topic.name.prefix, {prefix!r}")

        may_create = is_default or settings.errors_deadletterqueue_auto_create_topics_enable
        if name not in image.topics_by_name and may_create:
            wanted = CreatableTopic(name=name, num_partitions=DEFAULT_COUNT, replication_factor=DEFAULT_COUNT)
            wanted.configs = [CreatableTopicConfig(name=key, value=value) for key, value in TOPIC_CONFIGS.items()]
            with contextlib.suppress(TopicAlreadyExists):  # another queue was quicker
                await self._node.proposer.propose(TopicPlanner(image, settings).plan(wanted, new_topic_id()))

        topic = image.topics_by_name.get(name)
        if topic is None:
            raise UnknownTopicOrPartition(f"create the topic {name!r}, with errors.deadletterqueue.group.enable=true")
        if not is_default and not accepts_dead_letters(topic.configs):  # a reader may have auto-created a default one
            raise InvalidConfig(f"the topic {name!r} needs errors.deadletterqueue.group.enable=true")
        return topic

    async def _append(self, topic: TopicImage, index: int, batch: bytes) -> None:
        """Return once the batch is acknowledged."""
        partition = self._led.get(topic.id, index)
        if partition is None:
            forwarded = Deferred()
            dead_letters = QueuedBatch(memoryview(batch), forwarded.resolve, UNKNOWN_SENDER, None)
            self._led.batch_forwarder.forward((topic.id, index), dead_letters)
            if isinstance(error := await forwarded.wait(), KafkaError):
                raise error_for(error.code, str(error))
            return

        appended: asyncio.Future[BatchOutcome] = asyncio.get_running_loop().create_future()
        append_forwarded_batch(
            self._led.appends, partition, HandedOverBatch(sender=UNKNOWN_SENDER, records=batch), appended
        )
        if (outcome := await appended).error_code:
            raise error_for(outcome.error_code, outcome.error_message or "")


async def _read(source: Partition, offsets: list[int]) -> tuple[Contents, int]:
    """Read as many of these records as one read yields. Also returns where the search ended. Raises KafkaError."""
    if offsets[0] < source.log_start_offset and not source.is_gone:
        return {}, source.log_start_offset

    try:
        async with asyncio.timeout(READ_TIMEOUT_S):
            records = await read_when_ready(source, offsets[0], READ_BYTES)
    except TimeoutError:
        raise RequestTimedOut(f"{source} can't be read at offset {offsets[0]} now") from None
    if records is None:
        raise source.gone_error()

    try:
        return await source.resources.searches.run(partial(_find, source, records, offsets))
    except (OSError, CorruptLog) as error:
        raise KafkaStorageError(f"{source} can't be read at offset {offsets[0]}: {error}") from error
    finally:
        if isinstance(records, FileRegion):
            records.handle.unpin()


def _find(source: Partition, records: FileRegion | bytes, offsets: list[int]) -> tuple[Contents, int]:
    """Extract the records at ``offsets``, up to a batch's worth. This decompresses, so it runs on a thread."""
    if isinstance(records, FileRegion):
        data = source.resources.files.pread(records.handle.fd, records.size, records.position)
    else:
        data = records

    contents: Contents = {}
    wanted = set(offsets)
    end_offset = offsets[0] + 1
    size = 0
    for position, header in scan_headers(lambda count, at: data[at : at + count], 0, len(data)):
        end_offset = max(end_offset, header.last_offset + 1)
        if not any(header.base_offset <= offset <= header.last_offset for offset in offsets):
            continue

        try:
            _, body = unpack(data[position : position + header.size_bytes])
            for _, _, _, delta, key_at, key_bytes, value_at, value_bytes in walk(body, header):
                if (offset := header.base_offset + delta) in wanted:
                    key = None if key_bytes < 0 else body[key_at : key_at + key_bytes]
                    value = None if value_bytes < 0 else body[value_at : value_at + value_bytes]
                    contents[offset] = key, value
                    size += key_bytes + value_bytes
                    if size > MAX_BATCH_BYTES or offset == offsets[-1]:
                        return contents, offset + 1
        except KafkaError as error:  # the corruption may be why the records were rejected
            logger.warning(
                "offset %d of %s is unreadable, so its dead letters have no copy: %s", header.base_offset, source, error
            )
    return contents, end_offset
