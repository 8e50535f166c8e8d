"""Carries out what an admin request asks for each of its partitions, a few at a time and within its timeout."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.metadata.image import ClusterImage, TopicImage
from walrusmq.protocol.errors import KafkaError, RequestTimedOut, UnknownTopicOrPartition
from walrusmq.runtime.timing.time_slicer import batches

CHANGES_AT_ONCE = 20
"""How many partitions are changed at a time. Each change may briefly hold up the partition's producers."""

type Change = Callable[[], Awaitable[object]]


class Outcome(Protocol):
    """A partition's part of the response."""

    error_code: int
    error_message: str | None


def topic_with(image: ClusterImage, name: str, index: int) -> TopicImage:
    """The topic of this name. Raises UnknownTopicOrPartition unless it has that partition."""
    topic = image.topics_by_name.get(name)
    if topic is None or not 0 <= index < len(topic.partitions):
        raise UnknownTopicOrPartition(f"there is no partition {name}/{index}")
    return topic


def refuse(outcome: Outcome, error: KafkaError) -> None:
    """Put the error into the response."""
    outcome.error_code = error.code
    outcome.error_message = str(error)


async def carry_out(changes: list[tuple[Change, Outcome]], timeout_ms: int, context: Context) -> None:
    """Make the changes, and wait until all nodes know of them. A KafkaError goes into its partition's outcome."""
    loop = asyncio.get_running_loop()
    until_s = loop.time() + timeout_ms / 1000

    async def make(change: Change, outcome: Outcome) -> None:
        try:
            if loop.time() >= until_s:
                raise RequestTimedOut("the request timed out before it reached this partition: nothing was done")
            await change()
        except KafkaError as error:
            refuse(outcome, error)

    for batch in batches(changes, CHANGES_AT_ONCE):
        await asyncio.gather(*(make(*planned) for planned in batch))
    if changes:
        await context.node.proposer.others_have_applied()
