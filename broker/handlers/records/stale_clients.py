"""What a client gets that asks a former leader, or names an old leader epoch. While nothing fails, it is served.

Kafka's clients are written for leaders that rarely move. Many lose records, leave their group or pause when they are
told NOT_LEADER_OR_FOLLOWER. A request's version doesn't tell them apart: @platformatic/kafka sends Fetch 17, and
ignores the leader in the response. So only clients that are known by name are redirected, and only if it pays.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.records.subscription import PartitionKey, TopicKey, WantedPartition
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header

Entry = tuple[PartitionKey, Any]
"""A partition, and what a request or a response says about it."""

NO_EPOCH = -1
#: The client id of a forwarded fetch, and the software name of the link that it comes on. Such a fetch waits only until
#: the next request comes: its node waits on several leaders, and needs all links back as soon as one has answered.
GATEWAY_CLIENT_ID = "walrusmq-gateway"
#: These take the leader from a response, and retry there without a pause or a rebalance (KIP-951).
FOLLOWERS_OF_HINTS = frozenset({"apache-kafka-java", "kgo", "walrusmq"})
FIRST_FETCH_WITH_LEADERS = 16
FIRST_PRODUCE_WITH_LEADERS = 10
#: A client is busy once this much was forwarded for it within `BUSY_S`. Only then is a redirect worth its price: a
#: pause, two warnings in a Java producer's log, or a risk to the order of batches that aren't idempotent.
BUSY_BYTES = 1 << 23
BUSY_S = 1.0


async def forward_refused(request: Any, refused: Sequence[tuple[Entry, Any]], context: Context) -> None:
    """Ask the leaders about partitions that this node has just refused, and put their answers in place of its own."""
    asked = [
        (entry, answer)
        async for entry, answer in context.slicer.each(refused)
        if answer.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        and entry[1].current_leader_epoch >= NO_EPOCH
        and read_refusal_here(context, *entry[0], entry[1].current_leader_epoch) is None
    ]
    if not asked or not context.node.reads().has_room(context):
        return
    context.node.metrics.forwarded[type(request).__name__.removesuffix("Request"),] += 1
    results = await context.node.reads().ask_leaders(request, [entry for entry, _ in asked], context)
    async for (key, _), answer in context.slicer.each(asked):
        for name in answer.__slots__:
            setattr(answer, name, getattr(results[key], name))


def stands_in(context: Context, topic: TopicKey, index: int) -> bool:
    """Whether this node answers for the partition's leader: it has led it, or is about to, and isn't fenced."""
    node = context.node
    known = node.image.topic(topic)
    if known is None or not 0 <= index < len(known.partitions):
        return False
    if node.led.moves.is_redirecting or not node.store.resources.lease.is_valid:
        return False
    partition = known.partitions[index]
    return (
        node.led.moves.has_led(known.id, index)
        or node.led.leads(partition)
        or node.store.was_offered(known.id, index, partition.open.id + 1)
    )


def read_refusal_here(context: Context, topic: TopicKey, index: int, leader_epoch: int) -> ErrorCode | None:
    """Why this node doesn't get the leader's answer for a client that names this epoch. None if it does."""
    node = context.node
    if context.connection.software == GATEWAY_CLIENT_ID or not stands_in(context, topic, index):
        return node.led.why_not_led(topic, index).code
    known = node.image.topic(topic)
    assert known is not None, "it stands in for it"
    partition = known.partitions[index]
    if not node.image.has_leader(partition):
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if 0 <= epoch_to_check(context, topic, index, leader_epoch) < partition.open.leader_epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    return None


def epoch_to_check(context: Context, topic: TopicKey, index: int, leader_epoch: int) -> int:
    """The client's epoch, or none if only rotations have outdated it. An epoch guards against a cut log (KIP-320)."""
    known = context.node.image.topic(topic) if leader_epoch >= 0 else None
    if known is None or not context.node.led.moves.is_intact_since(known.id, index, leader_epoch):
        return leader_epoch
    return NO_EPOCH if leader_epoch < known.partitions[index].open.leader_epoch else leader_epoch


def has_only_rotated(context: Context, requested: WantedPartition, leader_epoch: int) -> bool:
    """Whether ``leader_epoch`` is later than the consumer's, and nothing has failed in between."""
    known = requested.current_leader_epoch
    return 0 <= known < leader_epoch and epoch_to_check(context, requested.topic, requested.index, known) == NO_EPOCH


def is_fetch_redirected(context: Context, leader_epoch: int) -> bool:
    """Whether the consumer is better off at the leader.

    librdkafka is, as soon as it knows epochs, unless its release stalls there. If it learns of a new epoch while a
    fetch moves its position, it may see a truncation, and read records again: see `epoch_to_end`.
    """
    connection = context.connection
    if connection.is_librdkafka:
        return leader_epoch >= 0 and not connection.stalls_at_new_leader
    return context.api_version >= FIRST_FETCH_WITH_LEADERS and _is_busy_follower(context)


def epoch_to_end(context: Context, topic: TopicKey, index: int, leader_epoch: int) -> int:
    """The epoch whose end tells a consumer whether the log was cut after its last record, which has this epoch.

    A librdkafka that isn't redirected may read on into a later epoch while it waits for that answer, and then compares
    its new position with the old end. So if nothing can have been cut, it gets the end of the log.
    """
    known = context.node.image.topic(topic) if context.connection.stalls_at_new_leader else None
    if known is None or not context.node.led.moves.is_intact_since(known.id, index, leader_epoch):
        return leader_epoch
    return max(leader_epoch, known.partitions[index].open.leader_epoch)


def is_idempotent(batch: memoryview | None) -> bool:
    """Whether the batch has sequence numbers, so that its producer retries, and no detour changes its place."""
    return batch is not None and len(batch) >= HEADER_BYTES and parse_header(batch).has_sequence


def is_batch_redirected(context: Context, batch: memoryview | None) -> bool:
    """Whether the producer is better off with an error. librdkafka never is: it takes the leader from a success."""
    return context.api_version >= FIRST_PRODUCE_WITH_LEADERS and _is_busy_follower(context) and is_idempotent(batch)


def _is_busy_follower(context: Context) -> bool:
    rate = context.prepared.get(_ForwardedRate)
    is_busy = rate is not None and context.node.clock.monotonic() < rate.busy_until_s
    return is_busy and context.connection.software in FOLLOWERS_OF_HINTS


def count_forwarded(context: Context, size_bytes: int) -> bool:
    """Count records that have passed through this node, and return whether their client is busy."""
    rate: _ForwardedRate = context.prepared.setdefault(_ForwardedRate, _ForwardedRate())
    return rate.add(size_bytes, context.node.clock.monotonic())


class _ForwardedRate:
    """How much is forwarded for one connection."""

    __slots__ = ("_bytes", "_since_s", "busy_until_s")

    def __init__(self) -> None:
        self._bytes = 0
        self._since_s = self.busy_until_s = float("-inf")

    def add(self, size_bytes: int, now_s: float) -> bool:
        """Returns whether the client is busy."""
        if now_s - self._since_s > BUSY_S:
            self._bytes, self._since_s = 0, now_s
        self._bytes += size_bytes
        if self._bytes > BUSY_BYTES:
            self.busy_until_s = now_s + BUSY_S
        return now_s < self.busy_until_s
