"""Sends the records that `Consumer.process` gives up, so that they last long enough to be sent back."""

from __future__ import annotations

import asyncio
import logging
import math

from walrusmq.client.errors import ClientError
from walrusmq.client.producer.producer import Producer
from walrusmq.client.records import Record
from walrusmq.runtime.timing import clocks

RETENTION = "retention.ms"
MAX_USED_SHARE = 0.1
"""A dead letter keeps its record's timestamp only while that costs at most this part of the retention."""
ASSUMED_RETENTION_MS = 86_400_000
"""This applies if the topic's settings can't be read."""
LOOKUP_S = 300.0
MAX_ROUNDS = 20
"""How often one record is sent to a retry topic: a dead-letter topic that the consumer itself has named."""
QUICK_ROUNDS = 10
"""Each later round has one retry more than the last. Their pauses keep a short outage from using up all rounds."""
ORIGIN = "dead-letter-topic"

log = logging.getLogger("walrusmq.client")


class DeadLetters:
    """A dead-letter topic. ``is_matched`` says that the consumer reads it only because of its pattern."""

    def __init__(self, producer: Producer, topic: str, *, is_matched: bool = False) -> None:
        self.topic = topic
        self._is_matched = is_matched
        self._producer = producer
        self._retention_ms: float = ASSUMED_RETENTION_MS
        self._looked_up_at = -math.inf
        self._looking_up = asyncio.Lock()

    def why_not_again(self, record: Record) -> str:
        """Why a record from this very topic isn't sent to it once more. Empty if it is to be sent."""
        if record.topic != self.topic:
            return ""
        if self._is_matched:
            return "it is the dead-letter topic, which the consumer's pattern matches too"

        rounds = _count_rounds(record)
        return f"it has been sent there {rounds} times" if rounds >= MAX_ROUNDS else ""

    def extra_retries(self, record: Record) -> int:
        """How many more retries than usual a record gets, because it has often failed in the retry topic."""
        if record.topic != self.topic or self._is_matched:
            return 0
        return max(0, min(_count_rounds(record), MAX_ROUNDS) - QUICK_ROUNDS)

    async def send(self, record: Record, error: str) -> None:
        """Raises a ClientError."""
        origin = {
            ORIGIN: record.topic,
            "dead-letter-partition": str(record.partition),
            "dead-letter-offset": str(record.offset),
            "dead-letter-error": error,
        }

        timestamp_ms = record.timestamp if record.timestamp >= 0 else None
        if timestamp_ms is not None and await self._is_too_old(timestamp_ms):
            origin["dead-letter-timestamp"] = str(int(timestamp_ms))
            timestamp_ms = None

        headers = [*record.headers, *origin.items()]
        await self._producer.send(self.topic, record.value, key=record.key, headers=headers, timestamp_ms=timestamp_ms)

    async def _is_too_old(self, timestamp_ms: int) -> bool:
        async with self._looking_up:
            if clocks.steady_s() - self._looked_up_at >= LOOKUP_S:
                await self._look_up_retention()
                self._looked_up_at = clocks.steady_s()

        return clocks.wall_s() * 1000 - timestamp_ms > MAX_USED_SHARE * self._retention_ms

    async def _look_up_retention(self) -> None:
        from walrusmq.client.configs import TOPIC, configs_in, describe_request

        cluster = self._producer._cluster
        try:
            await cluster.topic(self.topic, create=True)
            response = await cluster.ask(describe_request(TOPIC, self.topic, [RETENTION]))
            config = configs_in(response, f"the settings of {self.topic}").get(RETENTION)
        except ClientError as error:
            log.info("the retention of %s is unknown: %s", self.topic, error)
            return

        if config is not None and config.value is not None:
            self._retention_ms = int(config.value) if int(config.value) >= 0 else math.inf


def _count_rounds(record: Record) -> int:
    return sum(name == ORIGIN for name, _ in record.headers)
