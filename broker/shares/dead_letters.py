"""Dead letters (KIP-1191): a share group's record that was rejected, or delivered too often, goes to another topic.

A group that names no dead-letter topic has a *default topic* for each topic that it reads, which is created when it is
needed. ``metadata/dead_letter_topics.py`` has the rules for those.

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
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from walrusmq.broker.metadata.dead_letter_topics import NEW_TOPIC_CONFIGS, default_topic_name, first_configs
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import DEFAULT_COUNT
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.peer_requests import append_forwarded_batch
from walrusmq.broker.partitions.pending_reads import read_when_ready
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.broker.security.dead_letter_acls import would_gain_copies
from walrusmq.broker.security.denials import new_authorizer
from walrusmq.broker.settings.group_configs import accepts_dead_letters
from walrusmq.broker.shares.default_topics import follow_source
from walrusmq.broker.shares.share_partition import Counts, Rules, State
from walrusmq.protocol.dead_letters import ERROR, IS_WHOLE, QUEUE_PREFIX, TIMESTAMP, TOPIC_ID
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
from walrusmq.protocol.records.batch import Headers, Record, decode_record, encode_batch
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader
from walrusmq.protocol.records.record_bytes import RecordParts, unpack, walk
from walrusmq.protocol.records.scan import CorruptLog, scan_headers
from walrusmq.protocol.records.varints import read_varint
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
RECORD_BYTES = 30
"""An upper bound on a dead letter's size without its key, its value and its headers."""
HEADER_LENGTHS_BYTES = 8
"""The same for a header without its texts."""
MAX_COPIED_HEADERS = 5_000
"""The limit on the jobs' own headers in one write, which encodes them on the event loop."""
REASONS = {
    State.REJECTED: "Offset rejected by client.",
    State.EXHAUSTED: "Offset delivery count exceeded the threshold.",
}
"""The reason in a dead letter's header, in Kafka's exact wording."""


class Job(NamedTuple):
    """A record that has been read for its dead letter."""

    timestamp: int
    record: Record | None
    """None if it has too many headers to be copied."""


type Jobs = dict[int, Job]
"""By offset."""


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
        return default_topic_name(source, self._node.settings)

    async def write(
        self,
        group_id: str,
        source: Partition,
        dead: Sequence[tuple[int, int, State]],
        rules: Rules,
        errors: Mapping[int, str],
    ) -> list[int]:
        """Write dead letters for as many of these records as fit into one batch.

        ``errors`` has what their workers have said, by offset. Returns their offsets. Raises KafkaError.
        """
        # Write nothing if the group no longer has a dead-letter topic, or is reading that very topic, which could loop
        # forever.
        name = self.topic_for(source.topic, rules)
        if name in ("", source.topic):
            return [offset for offset, _, _ in dead]

        topic = await (self._default_topic(name, source) if rules.has_default_topic else self._named_topic(name))
        max_bytes = self._led.log_config(topic).max_message_bytes
        copies = rules.copies_dead_records and await self._may_copy(group_id, source.topic, topic.name)

        jobs, end_offset = await _read(source, [offset for offset, _, _ in dead])
        dead = [(offset, deliveries, state) for offset, deliveries, state in dead if offset < end_offset]

        dead_letters: list[Record] = []
        size = HEADER_BYTES
        now_ms = self._node.clock.now_ms()
        for offset, deliveries, state in dead:
            job = jobs.get(offset)
            notes = _notes(group_id, source, offset, deliveries, state, job)
            dead_letter = Record(len(dead_letters), now_ms, None, None, (*notes, (IS_WHOLE, b"false")))

            if copies and job is not None:
                error = ((ERROR, errors[offset].encode(errors="replace")),) if offset in errors else ()
                whole = _with_copy(dead_letter, job, (*notes, *error))
                if whole is not None and HEADER_BYTES + _size_bytes(whole) <= max_bytes:
                    dead_letter = whole
                elif not dead_letters:
                    logger.warning(
                        "offset %d of %s is too large for %s: its dead letter has no copy", offset, source, topic.name
                    )
                else:
                    break  # it is logged as the first of the next write

            size += _size_bytes(dead_letter)
            if dead_letters and size > min(max_bytes, MAX_BATCH_BYTES):
                break
            dead_letters.append(dead_letter)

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

    async def _default_topic(self, name: str, partition: Partition) -> TopicImage:
        image = self._node.image
        source = image.topic(partition.topic_id)
        if source is None:
            raise partition.gone_error()

        if name not in image.topics_by_name:
            await self._create(name, first_configs(source.configs, self._node.settings))
        topic = self._existing(name)
        await follow_source(self._node, topic, source)
        return topic

    async def _named_topic(self, name: str) -> TopicImage:
        settings = self._node.settings
        prefix = settings.errors_deadletterqueue_topic_name_prefix
        if not name.startswith(prefix):
            raise InvalidConfig(f"{name!r} doesn't begin with errors.deadletterqueue.topic.name.prefix, {prefix!r}")

        if name not in self._node.image.topics_by_name and settings.errors_deadletterqueue_auto_create_topics_enable:
            await self._create(name, NEW_TOPIC_CONFIGS)
        topic = self._existing(name)
        if not accepts_dead_letters(topic.configs):
            raise InvalidConfig(f"the topic {name!r} needs errors.deadletterqueue.group.enable=true")
        return topic

    def _existing(self, name: str) -> TopicImage:
        topic = self._node.image.topics_by_name.get(name)
        if topic is None:
            raise UnknownTopicOrPartition(f"create the topic {name!r}, with errors.deadletterqueue.group.enable=true")
        return topic

    async def _create(self, name: str, configs: Mapping[str, str]) -> None:
        node = self._node
        wanted = CreatableTopic(name=name, num_partitions=DEFAULT_COUNT, replication_factor=DEFAULT_COUNT)
        wanted.configs = [CreatableTopicConfig(name=key, value=value) for key, value in configs.items()]
        with contextlib.suppress(TopicAlreadyExists):  # another queue was quicker
            await node.proposer.propose(TopicPlanner(node.image, node.settings).plan(wanted, new_topic_id()))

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


def _notes(group_id: str, source: Partition, offset: int, deliveries: int, state: State, job: Job | None) -> Headers:
    """The headers that say which job has failed, and why."""
    kafkas = {
        "topic": source.topic,
        "partition": source.index,
        "offset": offset,
        "group": group_id,
        "delivery.count": deliveries,
        "message": REASONS[state],
    }
    notes = {QUEUE_PREFIX + name: note for name, note in kafkas.items()} | {TOPIC_ID: source.topic_id.hex()}
    if job is not None:
        notes[TIMESTAMP] = job.timestamp
    return tuple((name, str(note).encode()) for name, note in notes.items())


def _with_copy(dead_letter: Record, job: Job, notes: Headers) -> Record | None:
    if job.record is None:
        return None
    headers = (*job.record.headers, *notes, (IS_WHOLE, b"true"))
    return dead_letter._replace(key=job.record.key, value=job.record.value, headers=headers)


def _size_bytes(record: Record) -> int:
    header_bytes = sum(
        HEADER_LENGTHS_BYTES + len(name.encode(errors="surrogateescape")) + len(value or b"")
        for name, value in record.headers
    )
    return RECORD_BYTES + len(record.key or b"") + len(record.value or b"") + header_bytes


async def _read(source: Partition, offsets: list[int]) -> tuple[Jobs, int]:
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


def _find(source: Partition, records: FileRegion | bytes, offsets: list[int]) -> tuple[Jobs, int]:
    """Extract the records at ``offsets``, up to a batch's worth. This decompresses, so it runs on a thread."""
    if isinstance(records, FileRegion):
        data = source.resources.files.pread(records.handle.fd, records.size, records.position)
    else:
        data = records

    jobs: Jobs = {}
    wanted = set(offsets)
    end_offset = offsets[0] + 1
    size = 0
    headers = 0
    for position, header in scan_headers(lambda count, at: data[at : at + count], 0, len(data)):
        end_offset = max(end_offset, header.last_offset + 1)
        if not any(header.base_offset <= offset <= header.last_offset for offset in offsets):
            continue

        try:
            _, body = unpack(data[position : position + header.size_bytes])
            for parts in walk(body, header):
                start, end, _, delta, *_ = parts
                if (offset := header.base_offset + delta) in wanted:
                    jobs[offset] = job = _job(body, header, parts)
                    size += end - start
                    headers += 0 if job.record is None else len(job.record.headers)
                    if size > MAX_BATCH_BYTES or headers > MAX_COPIED_HEADERS or offset == offsets[-1]:
                        return jobs, offset + 1
        except KafkaError as error:  # the corruption may be why the records were rejected
            logger.warning(
                "offset %d of %s is unreadable, so its dead letters have no copy: %s", header.base_offset, source, error
            )
    return jobs, end_offset


def _job(body: bytes, header: BatchHeader, parts: RecordParts) -> Job:
    _, _, timestamp_delta, *_, value_at, value_bytes = parts
    header_count, _ = read_varint(body, value_at + max(value_bytes, 0))
    if header_count <= MAX_COPIED_HEADERS:
        record = decode_record(body, header, parts)
        return Job(record.timestamp, record)
    return Job(header.max_timestamp if header.has_log_append_time else header.base_timestamp + timestamp_delta, None)
