"""Sends the records that ``process`` gives up, so that they last long enough to be sent back.

In a *retry topic*, copies 1 to 3 are tried at once. Copies 4 to 8 are tried when they are 0.5, 1, 2, 4 and 8 seconds
old, and copies 9 to 19 after 10 seconds. The 20th is given up. The waits overlap, so a copy holds up the next ones for
at most 10 seconds, or 20 if another replica's clock is ahead. After a crash or an outage, a record may get a second
series of copies.

Two services may read each other's dead-letter topics. A letter that returns to a service in this way stays where it is,
and an error is logged. If the service names the other's topic, and no pattern matches its own, that happens after 20
rounds.
"""

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Any

from walrusmq.client.configs import TOPIC, alter_request, configs_in, describe_request
from walrusmq.client.consumer.subscription import Subscription
from walrusmq.client.dead_letter_headers import GIVEN_UP, GROUP, MAX_ROUNDS, ORIGIN, RETRY_AT, latest_header, origins_of
from walrusmq.client.errors import ClientError, check, the_one
from walrusmq.client.failures.new_topic import CLEANUP, RETENTION, create_if_missing
from walrusmq.client.handlers import described, warn_with_traceback
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.producer.producer import Producer
from walrusmq.client.records import Record
from walrusmq.protocol.dead_letters import HOLDS_DEAD_LETTERS
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.backoff import doubling_pauses_s

MAX_USED_SHARE = 0.1
"""A dead letter keeps its record's timestamp only while that costs at most this part of the retention."""
ASSUMED_RETENTION_MS = 86_400_000
"""This applies if the topic's settings can't be read."""
LOOKUP_S = 300.0
QUICK_ROUNDS = 3
"""Later copies wait before their attempt, for two minutes in all. So a short outage doesn't use up the rounds."""
FIRST_WAIT_S = 0.5
LAST_WAIT_S = 10.0
"""A waiting copy holds up those behind it. They are younger, so none is held up for longer than this."""
MAX_DIGITS = 19

log = logging.getLogger("walrusmq.client")


class DeadLetters:
    """A consumer's dead-letter topic. It is a *retry topic* if the consumer names it, or has assigned it to itself."""

    def __init__(
        self,
        producer: Producer,
        topic: str,
        subscription: Subscription | None = None,
        assigned: Collection[TopicPartition] = (),
        *,
        group: str | None = None,
        may_be_retry_topic: bool = True,
    ) -> None:
        """``assigned`` is a live view of the consumer's partitions."""
        self.topic = topic
        self._group = group
        self._subscription = subscription or Subscription((), None)
        self._assigned = assigned
        self._is_matched = self._subscription.is_only_matched(topic)
        self._is_final = self._is_matched or not may_be_retry_topic
        """Whether a record that fails in this topic stays there."""
        self._producer = producer
        self._retention_ms: float = ASSUMED_RETENTION_MS
        self._looked_up_at = -math.inf
        self._looking_up = asyncio.Lock()
        self._sightings: dict[TopicPartition, tuple[int, float]] = {}
        """For each partition of a retry topic: an offset, and a time at which all copies before it were there."""

    def is_copy(self, record: Record) -> bool:
        """Whether a record has been read from the consumer's own retry topic."""
        return record.topic == self.topic and not self._is_final

    def why_not_again(self, record: Record) -> str:
        """Why a record that has been in this topic isn't sent to it once more. Empty if it is to be sent."""
        if record.topic == self.topic and self._is_matched:
            return "it is the dead-letter topic, which the consumer's pattern matches too"
        if record.topic == self.topic and self._is_final:
            return "it is the dead-letter topic"

        rounds = self._count_rounds(record)
        if record.topic == self.topic:
            return f"it has been sent there {rounds} times" if rounds >= MAX_ROUNDS else ""

        # A record that returns to its first topic has been sent back on purpose.
        if not rounds or origins_of(record)[0] in (self.topic, record.topic):
            return ""

        is_accident = self._is_matched or self._subscription.is_only_matched(record.topic)
        if is_accident or rounds >= MAX_ROUNDS:
            return f"it has been in {self.topic} before, and another consumer has passed it back"
        return ""

    def is_last_round(self, record: Record) -> bool:
        """Whether the next copy of a record gets no attempt."""
        return self.is_copy(record) and self._count_rounds(record) + 1 >= MAX_ROUNDS

    def _count_rounds(self, record: Record) -> int:
        return origins_of(record).count(self.topic) + (record.topic == self.topic)

    def is_retry_topic(self) -> bool:
        """Whether the consumer gives the records in this topic further attempts."""
        if self._is_final:
            return False
        if self._subscription.names or self._subscription.pattern:
            return self.topic in self._subscription.names
        return any(where.topic == self.topic for where in self._assigned)

    def _plan_retry(self, record: Record) -> dict[str, str]:
        """The header that says what happens to the next copy."""
        if self.is_last_round(record):
            return {GIVEN_UP: "true"}

        wait_s = _planned_wait_s(self._count_rounds(record) + 1)
        return {RETRY_AT: str(int((clocks.wall_s() + wait_s) * 1000))}

    def wait_s_for(self, copy: Record, end_offset: int | None) -> float:
        """How much longer a copy must wait. ``end_offset`` is the known end of its partition.

        Its writer's clock may be ahead. So the wait also ends when it has passed since the copy was known to be there.
        """
        text = latest_header(copy, RETRY_AT) or b""
        if not text.isdigit() or len(text) > MAX_DIGITS:
            return 0.0

        now = clocks.steady_s()
        where = TopicPartition(copy.topic, copy.partition)
        seen_end, seen_at = self._sightings.get(where, (0, now))
        if copy.offset >= seen_end:
            seen_at = now
            self._sightings[where] = max(end_offset or 0, copy.offset + 1), now

        by_our_clock_s = seen_at + _planned_wait_s(self._count_rounds(copy)) - now
        return max(0.0, min(int(text) / 1000 - clocks.wall_s(), by_our_clock_s))

    async def give_up(self, record: Record, error: BaseException) -> None:
        """Log a record's last failure, and make it a dead letter unless it is one. Raises a ClientError."""
        name = f"{record.topic}-{record.partition} at offset {record.offset}"
        warn_with_traceback(log, f"giving up {name}", error)

        text = described(error)
        if reason := self.why_not_again(record):
            log.error("handling %s failed, and the record stays in that topic, since %s: %r", name, reason, text)
            return

        await self.send(record, text)
        if self.is_last_round(record):
            log.error("handling %s failed for good, and the record stays in that topic for `redrive`: %r", name, text)
        else:
            log.error("handling %s failed, and the record was sent to %s: %r", name, self.topic, text)

    async def send(self, record: Record, error: str) -> None:
        """Raises a ClientError."""
        origin = {
            ORIGIN: record.topic,
            "dead-letter-partition": str(record.partition),
            "dead-letter-offset": str(record.offset),
            "dead-letter-error": error,
        }
        if self._group is not None:
            origin[GROUP] = self._group

        await self._prepare_topic(record.topic)

        timestamp_ms = record.timestamp if record.timestamp >= 0 else None
        if timestamp_ms is not None and self._is_too_old(timestamp_ms):
            origin["dead-letter-timestamp"] = str(int(timestamp_ms))
            timestamp_ms = None

        if self.is_retry_topic():
            origin |= self._plan_retry(record)

        headers = [*record.headers, *origin.items()]
        await self._producer.send(self.topic, record.value, key=record.key, headers=headers, timestamp_ms=timestamp_ms)

    def _is_too_old(self, timestamp_ms: int) -> bool:
        return clocks.wall_s() * 1000 - timestamp_ms > MAX_USED_SHARE * self._retention_ms

    async def _prepare_topic(self, origin: str) -> None:
        async with self._looking_up:
            if clocks.steady_s() - self._looked_up_at < LOOKUP_S:
                return

            producer = self._producer
            sources = {origin, *self._subscription.topics, *(where.topic for where in self._assigned)} - {self.topic}
            await create_if_missing(
                producer._cluster,
                self.topic,
                sources,
                producer._accumulator.timeout_s,
                is_final=not self.is_retry_topic(),
            )
            await self._look_up_configs()
            self._looked_up_at = clocks.steady_s()

    async def _look_up_configs(self) -> None:
        cluster = self._producer._cluster
        try:
            await cluster.topic(self.topic, create=True)
            response = await cluster.ask(describe_request(TOPIC, self.topic, [RETENTION, CLEANUP, HOLDS_DEAD_LETTERS]))
            configs = configs_in(response, f"the settings of {self.topic}")
        except ClientError as error:
            log.info("the retention of %s is unknown: %s", self.topic, error)
            return

        if CLEANUP in configs and "compact" in (configs[CLEANUP].value or ""):
            log.warning("%s is compacted, so it keeps only the last dead letter of each key", self.topic)
        if (config := configs.get(RETENTION)) is not None and config.value is not None:
            self._retention_ms = int(config.value) if int(config.value) >= 0 else math.inf
        if HOLDS_DEAD_LETTERS in configs and configs[HOLDS_DEAD_LETTERS].is_default and not self.is_retry_topic():
            await self._have_reported()

    async def _have_reported(self) -> None:
        """Tell the broker that a topic which somebody else has created holds dead letters."""
        what = f"setting {HOLDS_DEAD_LETTERS}=true for {self.topic}"
        try:
            response = await self._producer._cluster.ask(alter_request(TOPIC, self.topic, {HOLDS_DEAD_LETTERS: "true"}))
            result = the_one(response.responses, what)
            check(result.error_code, what, result.error_message)
        except ClientError as error:
            log.warning("no alert will report the dead letters in %s: %s", self.topic, error)


@asynccontextmanager
async def open_dead_letters(
    connecting: Mapping[str, Any], topic: str | None, *consumer: Any, **options: Any
) -> AsyncIterator[DeadLetters | None]:
    """A `DeadLetters` with a producer of its own, which takes the other arguments. None without a topic."""
    if topic is None:
        yield None
        return

    async with Producer(**connecting) as producer:
        yield DeadLetters(producer, topic, *consumer, **options)


def _planned_wait_s(rounds: int) -> float:
    """How old a record's copy with this number gets before its attempt."""
    slow_rounds = min(rounds, MAX_ROUNDS) - QUICK_ROUNDS
    return doubling_pauses_s(FIRST_WAIT_S, LAST_WAIT_S, slow_rounds)[-1] if slow_rounds > 0 else 0.0
