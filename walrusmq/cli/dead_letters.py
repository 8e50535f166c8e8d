"""Finds the record behind a dead letter, for ``walrusmq redrive``.

`Consumer.process` writes a whole copy of the record, and adds headers that say where it came from. A share group's
letter has only such headers, and sometimes the key and value. So its record is read again from the topic.
"""

from __future__ import annotations

from walrusmq.client import Admin, BrokerError, Consumer, Record, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode

OF_PROCESS, OF_SHARE_GROUP = "dead-letter-", "__dlq.errors."
"""How the headers of each kind of letter begin."""
MAX_CLOCK_LEAD_MS = 60_000
"""A record that is later than its letter by more than this belongs to a new topic of the same name."""
MAX_DIGITS = 19
WAIT_MS = 500
NO_TOPIC = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.INVALID_TOPIC_EXCEPTION)


class Undeliverable(Exception):
    """A letter can't be sent back. The message says why."""


class NotNow(Undeliverable):
    """Nothing is wrong with the letter, so it is never passed over."""


class Origins:
    """Turns letters into the records that they stand for. ``consumer`` is used only for reading those records."""

    def __init__(self, admin: Admin, consumer: Consumer) -> None:
        self._admin, self._consumer = admin, consumer
        self._partition_counts: dict[str, int] = {}
        self._read: dict[tuple[str, int, int], Record] = {}
        """The records of the last read, by topic, partition and offset. The next letters probably name them."""

    async def record_of(self, letter: Record) -> Record:
        """The record as it was in its topic, with partition -1 if the topic has fewer by now. Raises Undeliverable."""
        names = [name for name, _ in letter.headers]
        kind = next((each for each in (OF_PROCESS, OF_SHARE_GROUP) if f"{each}topic" in names), None)
        if kind is None:
            raise Undeliverable(f"no header says where it came from, so {letter.topic} may be no dead-letter topic")
        topic = (letter.header(f"{kind}topic") or b"").decode(errors="replace")
        partition, offset = _number(letter, f"{kind}partition"), _number(letter, f"{kind}offset")
        if topic == letter.topic:
            raise Undeliverable("it names its own topic as its origin")
        count = await self._partition_count(topic)
        # If a letter was itself set aside, only the last set of headers is this letter's own.
        own = len(names) - 1 - names[::-1].index(f"{kind}topic")
        headers = tuple(each for at, each in enumerate(letter.headers) if at < own or not each[0].startswith(kind))
        copy = letter._replace(topic=topic, partition=partition if partition < count else -1, headers=headers)
        if kind == OF_PROCESS:
            return copy
        found = await self._find(TopicPartition(topic, partition), offset) if partition < count else None
        if letter.key is not None or letter.value is not None:
            return found if found and (found.key, found.value) == (letter.key, letter.value) else copy
        if found is None or found.timestamp > letter.timestamp + MAX_CLOCK_LEAD_MS:
            raise Undeliverable(f"it has no copy of its record, and offset {offset} of {topic}-{partition} is gone")
        return found

    async def _partition_count(self, topic: str) -> int:
        if topic not in self._partition_counts:
            try:
                (found,) = await self._admin.describe_topics(topic)
            except BrokerError as error:
                if error.code not in NO_TOPIC:
                    raise
                raise Undeliverable(f"its topic {topic} doesn't exist") from None
            if found.is_internal:
                raise Undeliverable(f"its topic {topic} is internal")
            self._partition_counts[topic] = len(found.partitions)
        return self._partition_counts[topic]

    async def _find(self, where: TopicPartition, offset: int) -> Record | None:
        if (*where, offset) not in self._read:
            self._read = {(*where, each.offset): each for each in await self._read_from(where, offset)}
        return self._read.get((*where, offset))

    async def _read_from(self, where: TopicPartition, offset: int) -> list[Record]:
        consumer = self._consumer
        first = await self._admin.find_offsets(where.topic, "earliest", partitions=[where.partition])
        end = await self._admin.find_offsets(where.topic, partitions=[where.partition])
        if not first[where] <= offset < end[where]:
            return []
        if offset >= (await consumer.end_offsets([where]))[where]:
            raise NotNow(f"an open transaction hides offset {offset} of {where}")
        await consumer.assign([where])
        consumer.seek(where, offset)
        while (position := consumer.position(where)) is None or position == offset:
            if found := await consumer.getmany(timeout_ms=WAIT_MS):
                return found[where]
        return []


def _number(letter: Record, header: str) -> int:
    text = letter.header(header) or b""
    if not (text.isdigit() and len(text) <= MAX_DIGITS):
        raise Undeliverable(f"its header {header} isn't a number")
    return int(text)
