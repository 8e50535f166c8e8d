"""Tells which records of a retry topic `Consumer.process` has given up, for ``walrusmq redrive``.

It retries all the other copies itself. A consumer that reads the topic *marks* each copy with a header that says which
kind it is. A service that leaves the retries to another consumer doesn't, and nor does 0.12.0. Their copies are judged
by their origins.

Such first copies look like ordinary dead letters. They are left out only if a record of their topic is found that was
given up. The search ends if a partition's next `MAX_SURVEYED_OFFSETS` records have no second copy.
"""

from contextlib import suppress

from walrusmq.cli.records.record_spans import read_span
from walrusmq.cli.redrive.dead_letters import OF_PROCESS, find_format
from walrusmq.client import Consumer, Record, TopicPartition, Unreadable
from walrusmq.client.dead_letter_headers import GIVEN_UP, MAX_ROUNDS, RETRY_AT, latest_header, origins_of

MAX_SURVEYED_OFFSETS = 5_000
"""How far a partition without a second copy is read ahead. An ordinary dead-letter topic shouldn't be read twice."""


class RetryCopies:
    """The copies in one topic, which may hold ordinary dead letters too."""

    def __init__(self) -> None:
        self._has_second_copies = False
        self._retried_topics: set[str] = set()
        """The topics whose unmarked copies are retried. A given-up record shows that. One round may be a repair."""

    async def survey(self, consumer: Consumer, where: TopicPartition, start: int, end: int) -> None:
        """Read ahead. An unmarked first copy looks like a dead letter, and only later copies show what it is."""
        usual_end = min(end, start + MAX_SURVEYED_OFFSETS)
        await self._learn_from(consumer, where, start, usual_end)
        if self._has_second_copies:
            await self._learn_from(consumer, where, usual_end, end)

    async def _learn_from(self, consumer: Consumer, where: TopicPartition, start: int, end: int) -> None:
        with suppress(Unreadable):  # it is raised again once the letters before that record are sent
            async for records in read_span(consumer, where, start, end):
                for record in filter(_has_failed_here, records):
                    self._has_second_copies = True
                    others = [origin for origin in origins_of(record) if origin != record.topic]
                    if others and _has_unmarked_copy(record) and not self.is_retried(record):
                        self._retried_topics.add(others[-1])

    def is_retried(self, record: Record) -> bool:
        """Whether a record has had another attempt, or is going to get one."""
        if find_format(record) != OF_PROCESS:  # a handler may have passed a copy's headers on
            return False
        if _is_marked(record):
            return latest_header(record, GIVEN_UP) is None

        origins = origins_of(record)
        if origins[-1] == record.topic:
            return len(origins) != MAX_ROUNDS and set(origins) != {record.topic}
        return origins[-1] in self._retried_topics and len(origins) < MAX_ROUNDS


def _has_failed_here(record: Record) -> bool:
    return find_format(record) == OF_PROCESS and origins_of(record)[-1] == record.topic


def _has_unmarked_copy(record: Record) -> bool:
    """Whether one of a record's failures has added no mark."""
    return sum(name in (RETRY_AT, GIVEN_UP) for name, _ in record.headers) < len(origins_of(record))


def _is_marked(record: Record) -> bool:
    return latest_header(record, RETRY_AT) is not None or latest_header(record, GIVEN_UP) is not None
