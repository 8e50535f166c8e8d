"""Keeps the records that ``walrusmq groups skip`` passes over, as dead letters."""

import hashlib
from datetime import timedelta

from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.records.record_spans import read_span
from walrusmq.cli.redrive.dead_letters import OF_PROCESS
from walrusmq.cli.topics.setting_effects import is_compacted, readable_configs
from walrusmq.client import Admin, BrokerError, Consumer, Producer, Record, TopicPartition
from walrusmq.protocol.cursors import REDRIVE_CURSOR
from walrusmq.protocol.dead_letters import HOLDS_DEAD_LETTERS
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.timing import clocks

HEADER_ROOM_BYTES = 64 * 1024
"""How much larger than its record a dead letter may be."""
MAX_BATCH_BYTES = 2**31 - 1
"""The highest value of ``max.message.bytes``."""
MAX_COMPARED_DEAD_LETTERS = 100_000
MAX_COMPARED_AGE = timedelta(hours=1)
"""An older dead letter doesn't count as a record's copy, because retention may delete it soon."""
ORIGIN_HEADERS = tuple(map(OF_PROCESS.header, ("topic", "partition", "offset", "group", "timestamp")))


class DeadLetterWriter:
    """Copies records into dead-letter topics. ``consumer`` must read only committed records."""

    def __init__(self, admin: Admin, consumer: Consumer, producer: Producer) -> None:
        self._admin = admin
        self._consumer = consumer
        self._producer = producer

    async def keep(self, where: TopicPartition, start: int, end: int, *, topic: str, group: str, reason: str) -> int:
        """Make sure that ``topic`` has a dead letter for each record of a span. Returns the number of records."""
        await self._prepare(topic, origin=where.topic)
        waiting = await self._pending_dead_letters(topic)

        kept = 0
        async for records in read_span(self._consumer, where, start, end):
            dead_letters = [_dead_letter_for(record, group, reason) for record in records]
            await self._send(
                topic, [dead_letter for dead_letter in dead_letters if _identity(dead_letter) not in waiting]
            )
            kept += len(dead_letters)

        return kept

    async def _send(self, topic: str, dead_letters: list[Record]) -> None:
        """One partition keeps the dead letters in order. New timestamps give them the topic's whole retention."""
        deliveries = [
            await self._producer.enqueue(
                topic, dead_letter.value, key=dead_letter.key, partition=0, headers=dead_letter.headers
            )
            for dead_letter in dead_letters
        ]
        for delivery in deliveries:
            await delivery

    async def _prepare(self, topic: str, origin: str) -> None:
        if topic in await self._admin.list_topics():
            return

        configs = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
        origin_configs = await readable_configs(self._admin, origin)
        if HOLDS_DEAD_LETTERS in origin_configs:  # the broker knows that config
            configs[HOLDS_DEAD_LETTERS] = "true"
        if limit := origin_configs.get("max.message.bytes"):
            configs["max.message.bytes"] = str(min(int(limit) + HEADER_ROOM_BYTES, MAX_BATCH_BYTES))

        try:
            await self._admin.create_topic(topic, partitions=1, configs=configs)
        except BrokerError as error:
            if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                raise

    async def _pending_dead_letters(self, topic: str) -> set[bytes]:
        """The recent dead letters that ``redrive`` has yet to send. A skip that is repeated adds none to them."""
        where = TopicPartition(topic, 0)
        sent = await self._admin.group_offsets(REDRIVE_CURSOR)
        recent = await self._admin.find_offsets(topic, clocks.wall_datetime() - MAX_COMPARED_AGE, partitions=[0])
        ends = await self._consumer.end_offsets([where])
        start = max(sent.get(where, 0), recent[where], ends[where] - MAX_COMPARED_DEAD_LETTERS)

        waiting: set[bytes] = set()
        async for dead_letters in read_span(self._consumer, where, start, ends[where]):
            waiting.update(map(_identity, dead_letters))

        return waiting


def _dead_letter_for(record: Record, group: str, reason: str) -> Record:
    origin = (
        record.topic.encode(),
        b"%d" % record.partition,
        b"%d" % record.offset,
        group.encode(),
        b"%d" % record.timestamp,
    )
    error = (OF_PROCESS.header("error"), reason.encode())
    return record._replace(headers=(*record.headers, *zip(ORIGIN_HEADERS, origin, strict=True), error))


def _identity(dead_letter: Record) -> bytes:
    origin = [dead_letter.header(name) for name in ORIGIN_HEADERS]
    return hashlib.sha256(repr((origin, dead_letter.key, dead_letter.value)).encode()).digest()


async def check_not_compacted(admin: Admin, topic: str) -> None:
    """Raise Failed if a dead-letter topic exists and is compacted."""
    if topic in await admin.list_topics() and is_compacted(await readable_configs(admin, topic)):
        raise Failed(f"{topic} is compacted, and would lose letters: choose another with --dead-letter")
