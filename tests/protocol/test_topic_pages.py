import asyncio
import random
from dataclasses import replace

import pytest
from support.metadata.handler_fakes import FakeNode, answer

from walrusmq.broker.handlers import describe_topic_partitions as handler
from walrusmq.broker.metadata.commands import CreateTopic, NewPartition
from walrusmq.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from walrusmq.protocol.topic_pages import pages
from walrusmq.segments.segment import SealedSegment


def aged(chance):
    """A node whose partitions have up to 30 segments with gaps, and the ids of each partition's segments."""
    node, ids = FakeNode(), {}
    for name in "abc":
        partitions = [NewPartition(assigned=[1])] * chance.randint(1, 4)
        node.apply(CreateTopic(topic_id=name.encode() * 16, name=name, partitions=partitions))
    for topic, index, partition in node.image.partitions():
        numbers = sorted(chance.sample(range(1, 40), chance.choice([0, 1, 5, 30])))
        partition.sealed = [SealedSegment(each, 1, 0, each, each + 1, 70, 0, each, (1,)) for each in numbers]
        partition.open = replace(partition.open, id=40, first_offset=40)
        partition.segments_changed()
        ids[topic.name, index] = [*numbers, 40]
    return node, ids


async def described(node, sizes, **fields):
    async def ask(request):
        response = await asyncio.to_thread(answer, handler.describe_topic_partitions, request, node, 0)
        sizes.append(
            sum(each.end_offset >= 0 for it in response.topics for part in it.partitions for each in part.segments)
        )
        return response

    request = DescribeTopicPartitionsRequest(topics=[], include_segments=True, **fields)
    return [
        ((topic.name, part.partition_index), part) async for topic in pages(request, ask) for part in topic.partitions
    ]


@pytest.mark.parametrize("seed", range(20))
async def test_pages_of_any_size_list_each_segment_once(seed):
    chance, sizes = random.Random(seed), []
    (node, ids), limit = aged(chance), chance.choice([1, 4, 5, 30, 31])
    found = await described(node, sizes, sealed_segment_limit=limit, response_partition_limit=chance.choice([1, 3, 99]))
    assert [(where, [each.segment_id for each in part.segments]) for where, part in found] == list(ids.items())
    assert max(sizes) <= limit


@pytest.mark.parametrize("seed", range(5))
def test_a_client_of_an_earlier_release_gets_each_partition_whole(seed, monkeypatch):
    monkeypatch.setattr(handler, "MAX_PAGE_SEGMENTS", 7)
    (node, ids), found = aged(random.Random(seed)), []
    request = DescribeTopicPartitionsRequest(topics=[], include_segments=True)
    while not found or request.cursor:
        response = answer(handler.describe_topic_partitions, request, node, 0)
        found += [[each.segment_id for each in part.segments] for it in response.topics for part in it.partitions]
        request.cursor = response.next_cursor
    assert found == list(ids.values())


@pytest.mark.parametrize("seed", range(5))
async def test_gaps_come_without_the_sealed_segments(seed):
    (node, _), sizes = aged(random.Random(seed)), []
    asked = await described(node, sizes, sealed_segment_limit=0, include_gaps=True)
    assert sizes == [0]

    for (_, part), (_, whole) in zip(asked, await described(node, []), strict=True):
        ends = [0, *(segment.end_offset for segment in whole.segments[:-1])]
        between = zip(ends, (segment.first_offset for segment in whole.segments), strict=True)
        assert [*zip(part.gap_firsts, part.gap_ends, strict=True)] == [gap for gap in between if gap[0] < gap[1]]
