"""Reads the pages of DescribeTopicPartitions, with which WalrusMQ also describes segments, replicas and gaps."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from copy import copy

from walrusmq.protocol.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponseTopic,
    SegmentDetails,
)

SEALED_PER_PAGE = 10_000
"""About 400 kB, which a client decodes in 20 ms."""

type Ask = Callable[[DescribeTopicPartitionsRequest], Awaitable[DescribeTopicPartitionsResponse]]


async def pages(
    request: DescribeTopicPartitionsRequest, ask: Ask
) -> AsyncGenerator[DescribeTopicPartitionsResponseTopic]:
    """Yield the topics of all pages. A topic may be yielded several times, but each partition once, and whole."""
    request = copy(request)
    if request.sealed_segment_limit < 0:
        request.sealed_segment_limit = SEALED_PER_PAGE

    begun: list[SegmentDetails] = []
    while True:
        response = await ask(request)
        following = response.next_cursor
        for topic in response.topics:
            if begun and topic.partitions:
                begun += topic.partitions[0].segments
                topic.partitions[0].segments = begun
            begun = []
            if following and following.segment_id and topic.name == following.topic_name and topic.partitions:
                begun = topic.partitions.pop().segments
            yield topic

        if following is None:
            return
        request.cursor = following
