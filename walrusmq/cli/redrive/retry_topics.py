"""Tells which records of a retry topic `Consumer.process` has given up, for ``walrusmq redrive``.

It retries all the other copies itself. Each copy has a header that says which kind it is. Up to 0.12.0 it had none, so
those copies are judged by their origins.
"""

from __future__ import annotations

from contextlib import suppress

from walrusmq.cli.records.record_spans import read_span
from walrusmq.client import Consumer, Record, TopicPartition, Unreadable
from walrusmq.client.consumer.dead_letters import GIVEN_UP, MAX_ROUNDS, RETRY_AT, latest_header, origins_of

MAX_SURVEYED_OFFSETS = 5_000
"""How far each partition is read ahead. An ordinary dead-letter topic shouldn't be read twice."""


class RetryCopies:
    """The copies in one topic, which may hold ordinary dead letters too."""

    def __init__(self) -> None:
        self._retried_topics: set[str] = set()
        """The topics whose records are known to have unmarked copies here."""

    async def survey(self, consumer: Consumer, where: TopicPartition, start: int, end: int) -> None:
        """Read ahead. An unmarked first copy looks like a dead letter, and only later copies show what it is."""
        with suppress(Unreadable):  # it is raised again once the letters before that record are sent
            async for records in read_span(consumer, where, start, min(end, start + MAX_SURVEYED_OFFSETS)):
                for record in records:
                    self._learn_from(record)

    def _learn_from(self, record: Record) -> None:
        origins = origins_of(record)
        others = [origin for origin in origins if origin != record.topic]
        if others and origins[-1] == record.topic and not _is_marked(record):
            self._retried_topics.add(others[-1])

    def is_retried(self, record: Record) -> bool:
        """Whether a record has had another attempt, or is going to get one."""
        if _is_marked(record):
            return latest_header(record, GIVEN_UP) is None

        origins = origins_of(record)
        if not origins:
            return False
        if origins[-1] == record.topic:
            return len(origins) != MAX_ROUNDS and set(origins) != {record.topic}
        return origins[-1] in self._retried_topics and len(origins) < MAX_ROUNDS


def _is_marked(record: Record) -> bool:
    return latest_header(record, RETRY_AT) is not None or latest_header(record, GIVEN_UP) is not None
