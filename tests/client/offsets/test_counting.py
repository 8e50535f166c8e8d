"""Counts, starts and times of any span agree with what a consumer would get from it."""

from itertools import product
from random import Random

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.seeds import seeds
from support.segments.transactional_log import abort, commit, write
from support.waiting import until

from walrusmq import Admin, TopicPartition
from walrusmq.client.admin import offset_queries
from walrusmq.client.offsets import counting
from walrusmq.client.offsets.counting import Span
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic

WHERE = TopicPartition("t", 0)
TRANSACTIONS = 8


class History:
    """Writes transactions to the topic ``t``, a second apart, and knows the time of each offset that has a record."""

    def __init__(self, node, virtual_time):
        self.node, self.virtual_time = node, virtual_time
        self.times = {"read_committed": {}, "read_uncommitted": {}}
        self.end = 0

    async def add(self, count, *, is_commit):
        partition = self.node.led.get(*WHERE)
        self.virtual_time.block(1)
        written = dict.fromkeys(range(self.end, self.end + count), self.node.clock.now_ms())
        write(partition, 7, *[b"value"] * count)
        self.end = (commit if is_commit else abort)(partition, 7).end_offset
        await until(lambda: partition.last_stable_offset == self.end)

        self.times["read_uncommitted"] |= written
        self.times["read_committed"] |= written if is_commit else {}

    def visible(self, start, end, isolation_level="read_committed"):
        return [offset for offset in self.times[isolation_level] if start <= offset < end]


@pytest.fixture
async def history(virtual_time, tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        yield History(node, virtual_time)


@pytest.mark.parametrize("seed", seeds(2, 50))
async def test_any_span_is_counted_and_timed_by_its_visible_records(history, seed):
    chance = Random(seed)
    for _ in range(TRANSACTIONS):
        await history.add(chance.randint(1, 3), is_commit=chance.random() < 0.5)
    bounds = [(start, end) for start, end in product(range(history.end + 1), repeat=2) if start <= end]

    async with Admin(history.node.bootstrap_servers) as admin:
        for (start, end), level in product(chance.sample(bounds, 12), history.times):
            spans, visible, count = {WHERE: (start, end)}, history.visible(start, end, level), chance.randint(1, 6)
            assert await admin.count_records(spans, isolation_level=level) == {WHERE: len(visible)}
            assert await offset_queries.find_next(admin, spans, level) == ({WHERE: visible[0]} if visible else {})

            times = await admin.find_times(spans, isolation_level=level)
            assert times == ({WHERE: history.times[level][visible[0]]} if visible else {})

            last = await admin.find_last(spans, count, isolation_level=level)
            assert last == {WHERE: visible[-count] if count <= len(visible) else start}

        together = {Span(WHERE, *each): history.visible(*each) for each in bounds}
        assert await offset_queries.count_spans(admin, together, 1) == {
            span: len(found) for span, found in together.items()
        }
        assert await offset_queries.time_spans(admin, together, 1) == {
            span: history.times["read_committed"][found[0]] for span, found in together.items() if found
        }


async def test_beyond_its_limits_a_count_takes_every_offset_for_a_record(history, monkeypatch):
    for _ in range(3):
        await history.add(1, is_commit=True)
    spans = {WHERE: (0, 6)}

    async with Admin(history.node.bootstrap_servers) as admin:
        for limit, count, start in [(6, 3, 2), (5, 6, 2), (1, 6, 4)]:
            monkeypatch.setattr(counting, "MAX_COUNTED_OFFSETS", limit)
            assert (await admin.count_records(spans), await admin.find_last(spans, 2)) == (
                {WHERE: count},
                {WHERE: start},
            )

        monkeypatch.setattr(counting, "MAX_COUNTED_OFFSETS", 6)
        monkeypatch.setattr(counting, "FETCH_BYTES", 1)
        assert await admin.count_records(spans) == {WHERE: 6 - counting.MAX_FETCHES // 2}


async def test_a_span_that_cannot_be_read_costs_the_others_nothing(history):
    for _ in range(3):
        await history.add(1, is_commit=True)
    deleted, kept, missing = Span(WHERE, 0, 2), Span(WHERE, 2, 6), Span(TopicPartition("missing", 0), 0, 4)

    async with Admin(history.node.bootstrap_servers) as admin:
        topics = [DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(partition_index=0, offset=2)])]
        await admin.ask(DeleteRecordsRequest(topics=topics, timeout_ms=10_000))

        assert await offset_queries.count_spans(admin, [deleted, kept, missing], 1) == {deleted: 2, kept: 2, missing: 4}
        assert list(await offset_queries.time_spans(admin, [deleted, kept, missing], 1)) == [kept]
        assert await offset_queries.find_bounds(admin, [WHERE]) == {WHERE: range(2, 6)}
