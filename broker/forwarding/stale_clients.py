"""Decides how to serve a stale client: one that sends a request to a former leader, or names an old leader epoch.

Here, a partition's leader changes with each new segment, which is called a *rotation*. Kafka's clients expect leaders
to move rarely, and many lose records, leave their group or pause after NOT_LEADER_OR_FOLLOWER. So the former leader
normally *forwards* the request to the new one.

A client is *redirected*, with that error and the new leader's address, only if its software is known to cope. The
request's version is no proof that the client copes: @platformatic/kafka sends Fetch 17, but ignores the leader in the
response. kafka-python's consumer gets the error too, because it copes better with that than with forwarding.
"""

from collections.abc import Sequence
from typing import Any

from walrusmq.broker.forwarding.forwarded_rate import ForwardedRate
from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.records.subscription import PartitionKey, TopicKey, WantedPartition
from walrusmq.broker.metadata.image import TopicImage
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header

type Entry = tuple[PartitionKey, Any]
"""A partition, and what a request or a response says about it."""

NO_EPOCH = -1
#: The client id and software name that a node uses to forward fetches. Such a fetch stops waiting when the next request
#: arrives on its connection. That lets the forwarding node end its other fetches as soon as one leader has answered.
GATEWAY_CLIENT_ID = "walrusmq-gateway"
#: The software name of our own clients. A new leader costs them nothing, so they learn of it even if they aren't busy.
OWN_SOFTWARE = "walrusmq"
#: These clients read the leader from a response, and retry there without a pause or a rebalance (KIP-951).
CLIENTS_THAT_USE_HINTS = frozenset({"apache-kafka-java", "kgo", OWN_SOFTWARE})
FIRST_FETCH_WITH_LEADERS = 16
FIRST_PRODUCE_WITH_LEADERS = 10


async def forward_refused(request: Any, refused: Sequence[tuple[Entry, Any]], context: Context) -> None:
    """Forward the partitions that this node doesn't lead, and replace their errors with the leaders' answers."""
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


def may_forward(context: Context, topic: TopicKey, index: int) -> bool:
    """Whether this node may forward requests for a partition: it is a past or upcoming leader with a valid lease."""
    node = context.node
    known = node.image.topic(topic)
    if known is None or not 0 <= index < len(known.partitions) or (known.id, index) in node.led.unopened:
        return False
    if node.led.moves.is_redirecting or not node.store.resources.lease.is_valid:
        return False

    return is_past_or_next_leader(node, known, index)


def is_past_or_next_leader(node: Services, topic: TopicImage, index: int) -> bool:
    """Whether a client may have been told that this node leads a partition."""
    partition = topic.partitions[index]
    return (
        node.led.moves.has_led(topic.id, index)
        or node.led.leads(partition)
        or node.store.offers.has((topic.id, index), partition.open.id + 1)
    )


def read_refusal_here(context: Context, topic: TopicKey, index: int, leader_epoch: int) -> ErrorCode | None:
    """Return None if this node may forward a read to the leader, and otherwise the error for the client."""
    node = context.node
    if context.connection.software == GATEWAY_CLIENT_ID or not may_forward(context, topic, index):
        return node.led.why_not_led(topic, index).code
    known = node.image.topic(topic)
    assert known is not None, "may_forward has found the topic"
    partition = known.partitions[index]
    if not node.image.has_leader(partition):
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if 0 <= epoch_to_check(context, topic, index, leader_epoch) < partition.open.leader_epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    return None


def epoch_to_check(context: Context, topic: TopicKey, index: int, leader_epoch: int) -> int:
    """Return the client's leader epoch, or `NO_EPOCH` if all leader changes since then were rotations.

    Epochs let a client detect a truncated log (KIP-320). A rotation truncates nothing, so it needs no check.
    """
    known = context.node.image.topic(topic) if leader_epoch >= 0 else None
    if known is None or not context.node.led.moves.is_intact_since(known.id, index, leader_epoch):
        return leader_epoch
    return NO_EPOCH if leader_epoch < known.partitions[index].open.leader_epoch else leader_epoch


def has_only_rotated(context: Context, requested: WantedPartition, leader_epoch: int) -> bool:
    """Whether ``leader_epoch`` is later than the consumer's epoch, and all leader changes in between were rotations."""
    known = requested.current_leader_epoch
    return 0 <= known < leader_epoch and epoch_to_check(context, requested.topic, requested.index, known) == NO_EPOCH


def is_fetch_redirected(context: Context, leader_epoch: int) -> bool:
    """Whether to redirect this consumer to the new leader, instead of forwarding its fetch.

    Redirect librdkafka once it sends a leader epoch, because forwarding could make it read records twice (see
    `epoch_to_end`). Skip releases 2.1 to 2.9, which pause at each new leader.
    """
    connection = context.connection
    if connection.is_librdkafka:
        return leader_epoch >= 0 and not connection.stalls_at_new_leader
    if context.api_version < FIRST_FETCH_WITH_LEADERS:
        return False
    return connection.software == OWN_SOFTWARE or _is_worth_redirecting(context)


def fetches_from_both_leaders(context: Context) -> bool:
    """Whether forwarding could make this consumer read records twice. It gets NOT_LEADER_OR_FOLLOWER, as in Kafka.

    After a metadata refresh, kafka-python asks the new leader while its fetch at the former one still waits. If both
    answers arrive together, its iterator yields the records of both. Before 3.0, only its default client id names it.
    """
    return (context.connection.software or context.client_id or "").startswith("kafka-python")


def epoch_to_end(context: Context, topic: TopicKey, index: int, leader_epoch: int) -> int:
    """Choose the epoch whose end offset answers OffsetForLeaderEpoch. Normally that is the requested epoch.

    While librdkafka waits for the answer, a forwarded fetch may move its position past the end of the requested epoch.
    It would mistake that for a truncation. So if the log wasn't truncated, it gets the end of the current epoch.
    """
    known = context.node.image.topic(topic) if context.connection.stalls_at_new_leader else None
    if known is None or not context.node.led.moves.is_intact_since(known.id, index, leader_epoch):
        return leader_epoch
    return max(leader_epoch, known.partitions[index].open.leader_epoch)


def is_idempotent(batch: memoryview | None) -> bool:
    """Whether the batch has sequence numbers, which keep it in order even if its producer has to resend it."""
    return batch is not None and len(batch) >= HEADER_BYTES and parse_header(batch).has_sequence


def is_batch_redirected(context: Context, batch: memoryview | None) -> bool:
    """Whether to redirect this producer. librdkafka needs no error: a successful response tells it the leader."""
    return context.api_version >= FIRST_PRODUCE_WITH_LEADERS and _is_worth_redirecting(context) and is_idempotent(batch)


def _is_worth_redirecting(context: Context) -> bool:
    rate = context.forwarded_rate
    is_busy = rate is not None and context.node.clock.monotonic() < rate.busy_until_s
    return is_busy and context.connection.software in CLIENTS_THAT_USE_HINTS


def count_forwarded(context: Context, size_bytes: int) -> bool:
    """Count the bytes forwarded for a client, and return whether to tell it the new leader (see `ForwardedRate`)."""
    if context.forwarded_rate is None:
        context.forwarded_rate = ForwardedRate()

    is_busy = context.forwarded_rate.add(size_bytes, context.node.clock.monotonic())
    return is_busy or context.connection.software == OWN_SOFTWARE
