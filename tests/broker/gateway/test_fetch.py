"""A forwarded fetch: what each leader is asked, how long it waits, and what happens when a leader moves or dies."""

import weakref
from array import array

import pytest
from support.nodes.scripted_gateway import HANG_UP, ScriptedGateway, limits, now_ms, with_scripted_nodes

from walrusmq.broker.gateway import link
from walrusmq.broker.gateway.fetch import ERROR_WAIT_MS, MAX_RESPONSE_BYTES, SLICE_BYTES, encode_in_slices
from walrusmq.broker.handlers.fetch import MAX_WAIT_MS
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.fetch import (
    AbortedTransaction,
    EpochEndOffset,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    LeaderIdAndEpoch,
    PartitionData,
)

NOT_LEADER = "NOT_LEADER_OR_FOLLOWER"
WAIT_MS = 5000


class Leaders(ScriptedGateway):
    """Partitions 0 to 3 of the topic t are on the nodes 1, 2, 3 and 2."""

    def __init__(self, **settings):
        super().__init__(self._fetch, **settings)
        self.topic_id = self.create("t", 1, 2, 3, 2)
        self.data = {}
        """By partition: the fields of its result."""

    def write(self, index, size_bytes, **fields):
        self.data[index] = {"records": bytes(size_bytes), **fields}

    def waits_ms(self):
        """For each request: when it came, the node, and how long it might wait."""
        return sorted((asked.at_ms, asked.node_id, asked.request.max_wait_ms) for asked in self.asked)

    async def _fetch(self, asked):
        (topic,) = asked.request.topics

        def read():
            return [self._read(asked.node_id, each.partition) for each in topic.partitions]

        def is_due():
            has_error = any(data.error_code not in (0, ErrorCode.KAFKA_STORAGE_ERROR) for data in read())
            return has_error or sum(len(data.records) for data in read()) >= asked.request.min_bytes

        await asked.line.hold(asked, is_due)
        found = FetchableTopicResponse(topic=topic.topic, topic_id=topic.topic_id, partitions=read())
        return FetchResponse(responses=[found])

    def _read(self, node_id, index):
        fields = self.data.get(index, {})
        if not self.leads(node_id, "t", index):
            fields = {"error_code": ErrorCode.NOT_LEADER_OR_FOLLOWER}
        return PartitionData(partition_index=index, **{"records": b"", **fields})


@pytest.fixture
def gateway(request):
    return Leaders(**getattr(request, "param", {}))


def request_for(*indexes, **fields):
    partitions = [FetchPartition(partition=index, partition_max_bytes=1 << 20) for index in indexes]
    topics = [FetchTopic(topic="t", partitions=partitions)] if indexes else []
    return FetchRequest(**{"min_bytes": 1, "max_wait_ms": WAIT_MS, "topics": topics} | fields)


def parts_of(response):
    return [data for topic in response.responses for data in topic.partitions]


def sizes_in(response):
    """The bytes or the error of each partition."""
    return [ErrorCode(data.error_code).name if data.error_code else len(data.records) for data in parts_of(response)]


async def fetch(client, *indexes, **fields):
    return sizes_in(await client.ask(request_for(*indexes, **fields), 12))


@with_scripted_nodes
async def test_a_leader_gets_the_clients_position_and_limits_but_not_its_epoch_session_or_rack(gateway):
    position = {"partition": 1, "fetch_offset": 40, "last_fetched_epoch": 3, "partition_max_bytes": 900}
    options = {"max_wait_ms": 70, "min_bytes": 5, "max_bytes": 1000, "isolation_level": 1}

    def topics(**fields):
        return [FetchTopic(topic_id=gateway.topic_id, partitions=[FetchPartition(**position, **fields)])]

    request = FetchRequest(topics=topics(current_leader_epoch=4), session_epoch=0, rack_id="a", **options)
    response = await gateway.ask(request)

    assert [asked.request for asked in gateway.asked] == [FetchRequest(topics=topics(), **options)]
    assert [topic.topic_id for topic in response.responses] == [gateway.topic_id]


@with_scripted_nodes
async def test_a_single_leader_is_asked_once_and_does_the_waiting(gateway):
    gateway.after(300, gateway.write, 3, 10)

    assert await fetch(gateway, 1, 3, min_bytes=5) == [0, 10]
    assert (now_ms(), gateway.waits_ms()) == (300, [(0, 2, WAIT_MS)])


@pytest.mark.parametrize("min_bytes", [0, 1, 20])
@with_scripted_nodes
async def test_enough_records_on_all_leaders_together_are_returned_at_once(gateway, min_bytes):
    size = min_bytes // 2 or min_bytes
    gateway.write(0, size)
    gateway.write(1, size)

    assert await fetch(gateway, 0, 1, 2, min_bytes=min_bytes) == [size, size, 0]
    assert gateway.waits_ms() == [(0, 1, 0), (0, 2, 0), (0, 3, 0)]


@with_scripted_nodes
async def test_a_fetch_that_may_not_wait_asks_each_leader_once(gateway):
    assert await fetch(gateway, 0, 1, max_wait_ms=0) == [0, 0]
    assert gateway.waits_ms() == [(0, 1, 0), (0, 2, 0)]


@with_scripted_nodes
async def test_the_first_leader_with_records_ends_the_wait_and_the_others_do_not_delay_the_next_fetch(gateway):
    client = gateway.connect()
    gateway.after(300, gateway.write, 1, 10)

    assert await fetch(client, 0, 1) == [0, 10]
    assert gateway.waits_ms() == [(0, 1, 0), (0, 1, WAIT_MS), (0, 2, 0), (0, 2, WAIT_MS)]
    assert await fetch(client, 0, 1) == [0, 10]
    assert now_ms() == 300


@pytest.mark.parametrize("min_bytes", [2, 100])
@with_scripted_nodes
async def test_a_fetch_for_more_than_a_byte_collects_from_all_leaders_after_its_wait(gateway, min_bytes):
    gateway.after(100, gateway.write, 0, 1)
    gateway.after(300, gateway.write, 1, 100)

    assert await fetch(gateway, 0, 1, min_bytes=min_bytes) == [1, 100]
    assert now_ms() == 300


@with_scripted_nodes
async def test_a_fetch_does_not_wait_a_second_time_for_records_that_have_gone(gateway):
    gateway.after(300, gateway.write, 1, 100)
    gateway.script(2, None, None, lambda _: gateway.data.clear())

    assert await fetch(gateway, 0, 1, min_bytes=100) == [0, 0]
    assert now_ms() == 300


@pytest.mark.parametrize("indexes", [(1,), (0, 1)])
@pytest.mark.parametrize(("max_wait_ms", "waited_ms"), [(WAIT_MS, WAIT_MS), (2 * MAX_WAIT_MS, MAX_WAIT_MS), (-5, 0)])
@with_scripted_nodes
async def test_a_fetch_without_records_ends_when_its_time_is_up(gateway, indexes, max_wait_ms, waited_ms):
    assert await fetch(gateway, *indexes, max_wait_ms=max_wait_ms) == [0] * len(indexes)
    assert now_ms() == max(asked.request.max_wait_ms for asked in gateway.asked) == waited_ms


@pytest.mark.parametrize("indexes", [(1,), (0, 1)])
@with_scripted_nodes
async def test_a_waiting_fetch_follows_its_partition_for_the_rest_of_its_time(gateway, indexes):
    gateway.after(300, gateway.lead, "t", 1, 3)

    assert await fetch(gateway, *indexes) == [0] * len(indexes)
    assert (now_ms(), gateway.waits_ms()[-1]) == (WAIT_MS, (300, 3, WAIT_MS - 300))


@pytest.mark.parametrize("indexes", [(1,), (0, 1)])
@with_scripted_nodes
async def test_a_waiting_fetch_gets_its_records_from_the_successor_of_a_crashed_leader(gateway, indexes):
    gateway.after(300, gateway.crash, 2)
    gateway.after(550, gateway.lead, "t", 1, 3)
    gateway.after(2000, gateway.write, 1, 10)

    assert (await fetch(gateway, *indexes))[-1] == 10
    assert now_ms() == 2000


@pytest.mark.parametrize("indexes", [(1,), (0, 1)])
@pytest.mark.parametrize(("max_wait_ms", "waited_ms"), [(WAIT_MS, ERROR_WAIT_MS), (100, 100)])
@with_scripted_nodes
async def test_an_unreachable_leaders_error_is_held_back_for_a_moment(gateway, indexes, max_wait_ms, waited_ms):
    gateway.refusing.add(2)

    failed = parts_of(await gateway.ask(request_for(*indexes, max_wait_ms=max_wait_ms), 12))[-1]

    expected = PartitionData(partition_index=1, error_code=ErrorCode[NOT_LEADER], high_watermark=-1, records=b"")
    assert (failed, now_ms()) == (expected, waited_ms)


@with_scripted_nodes
async def test_an_unreachable_leader_delays_no_records_of_another(gateway):
    gateway.refusing.add(2)
    gateway.after(100, gateway.write, 0, 10)

    assert await fetch(gateway, 0, 1) == [10, NOT_LEADER]
    assert now_ms() == 100


@pytest.mark.parametrize("indexes", [(1,), (0, 1)])
@with_scripted_nodes
async def test_a_link_that_breaks_during_the_wait_is_opened_again(gateway, indexes):
    gateway.after(300, gateway.cut, 2)
    gateway.after(300, gateway.write, 1, 10)

    assert (await fetch(gateway, *indexes))[-1] == 10
    assert now_ms() == 300


@pytest.mark.parametrize(
    "news",
    [{"error_code": ErrorCode.OFFSET_OUT_OF_RANGE}, {"diverging_epoch": EpochEndOffset(epoch=0, end_offset=4)}],
    ids=["error", "truncation"],
)
@pytest.mark.parametrize("unreachable", [set(), {3}])
@with_scripted_nodes
async def test_what_the_client_has_to_act_on_is_returned_without_a_wait(gateway, news, unreachable):
    gateway.write(1, 0, **news)
    gateway.refusing |= unreachable

    response = await gateway.ask(request_for(0, 1, 2), 12)

    assert parts_of(response)[1] == PartitionData(partition_index=1, records=b"", **news)
    assert {wait_ms for _, _, wait_ms in gateway.waits_ms()} == {0}


@with_scripted_nodes
async def test_a_storage_error_waits_for_the_records_of_other_partitions(gateway):
    gateway.write(1, 0, error_code=ErrorCode.KAFKA_STORAGE_ERROR)
    gateway.after(2000, gateway.write, 0, 10)

    assert await fetch(gateway, 0, 1) == [10, "KAFKA_STORAGE_ERROR"]


@with_scripted_nodes
async def test_a_lasting_refusal_is_returned_without_a_wait_or_the_name_of_a_node(gateway):
    gateway.write(1, 0, error_code=ErrorCode[NOT_LEADER], current_leader=LeaderIdAndEpoch(leader_id=3, leader_epoch=2))

    refused = parts_of(await gateway.ask(request_for(0, 1), 12))[1]

    assert (refused.error_code, refused.current_leader) == (ErrorCode[NOT_LEADER], LeaderIdAndEpoch())
    assert {wait_ms for _, _, wait_ms in gateway.waits_ms()} == {0}


@pytest.mark.parametrize("indexes", [(), (9,), (1, 9)])
@with_scripted_nodes
async def test_nobody_waits_for_partitions_that_do_not_exist(gateway, indexes):
    assert await fetch(gateway, *indexes) == [0 if index == 1 else "UNKNOWN_TOPIC_OR_PARTITION" for index in indexes]
    assert now_ms() == 0


@with_scripted_nodes
async def test_a_session_reports_only_news_and_outlives_a_lost_link(gateway):
    client = gateway.connect()
    opened = await client.ask(request_for(0, 1, max_wait_ms=0, session_epoch=0), 12)
    assert sizes_in(opened) == [0, 0]

    gateway.script(2, HANG_UP)
    session = {"max_wait_ms": 0, "session_id": opened.session_id}
    assert await fetch(client, session_epoch=1, **session) == [NOT_LEADER]

    gateway.write(1, 10)
    assert await fetch(client, session_epoch=2, **session) == [10]
    repeated = await client.ask(request_for(session_epoch=2, **session), 12)
    assert repeated.error_code == ErrorCode.INVALID_FETCH_SESSION_EPOCH


@pytest.mark.parametrize(
    ("gateway", "max_bytes", "buffered_bytes", "total_bytes"),
    [
        ({}, 6000, 1 << 28, 6000),
        ({"fetch_max_bytes": 4000}, 6000, 1 << 28, 4000),
        ({}, 6000, 4000, 2000),
        ({}, 1 << 30, 1 << 28, MAX_RESPONSE_BYTES),
    ],
    ids=["client", "setting", "memory", "constant"],
    indirect=["gateway"],
)
@with_scripted_nodes
async def test_the_leaders_share_the_lowest_limit_on_bytes(gateway, max_bytes, buffered_bytes, total_bytes):
    gateway.forwarder.change_limits(limits(buffered_bytes))
    await fetch(gateway, 0, 1, max_bytes=max_bytes)

    assert [asked.request.max_bytes for asked in gateway.asked] == [total_bytes // 2] * 4


@pytest.mark.parametrize(
    ("written", "returned"),
    [([0, 150, 1], [0, 150, 0]), ([60, 41, 40], [60, 0, 40]), ([40, 40, 40], [40, 40, 0])],
)
@with_scripted_nodes
async def test_only_the_first_batch_may_exceed_the_limit(gateway, written, returned):
    aborted = [AbortedTransaction(producer_id=7)]
    for index, size in enumerate(written):
        gateway.write(index, size, aborted_transactions=aborted if size else [])

    response = await gateway.ask(request_for(0, 1, 2, max_bytes=100), 12)

    assert sizes_in(response) == returned
    assert gateway.forwarder.response_memory.used_bytes == 0  # short responses aren't counted
    assert [data.aborted_transactions for data in parts_of(response)] == [aborted if size else [] for size in returned]


@with_scripted_nodes
async def test_dropped_records_hold_no_memory_and_a_null_list_of_aborts_stays_null(gateway):
    for index in range(3):
        gateway.write(index, 100_000, aborted_transactions=None)

    response = await gateway.ask(request_for(0, 1, 2, max_bytes=10), 12)

    assert [data.aborted_transactions for data in parts_of(response)] == [None] * 3
    assert 100_000 < gateway.forwarder.response_memory.used_bytes < 101_000


@with_scripted_nodes
async def test_records_that_are_too_few_hold_no_memory_during_the_wait_and_count_once_after_it(gateway, monkeypatch):
    def allocate(size_bytes):
        buffers.append(weakref.ref(buffer := array("B", bytes(size_bytes))))
        return buffer

    memory, buffers, used = gateway.forwarder.response_memory, [], []
    monkeypatch.setattr(link, "_allocate", allocate)
    gateway.write(0, 100_000)
    gateway.after(100, lambda: used.extend([memory.used_bytes, [each() is None for each in buffers]]))
    gateway.after(300, gateway.write, 1, 200_000)

    assert await fetch(gateway, 0, 1, min_bytes=200_000) == [100_000, 200_000]
    assert used == [0, [True]]
    assert 300_000 < memory.used_bytes < 301_000


@with_scripted_nodes
async def test_the_late_records_of_an_abandoned_wait_take_no_memory(gateway):
    client = gateway.connect()
    gateway.after(100, gateway.write, 0, 10)
    gateway.after(200, gateway.write, 1, 100_000)

    assert await fetch(client, 0, 1) == [10, 0]
    await fetch(gateway, 2)
    assert gateway.forwarder.response_memory.used_bytes == 0
    assert await fetch(client, 1) == [100_000]


def test_long_records_are_sent_in_slices():
    whole = [b"head", bytes(range(256)) * (SLICE_BYTES // 128) + b"!"]
    parts = [b"size"]
    encode_in_slices(lambda response, found, left: found.extend(whole), FetchResponse(), parts, 0)

    assert b"".join(parts) == b"size" + b"".join(whole)
    assert max(map(len, parts)) == SLICE_BYTES
