"""How a node uses its batch forwarder. Clients write through the gateway of node 1 to a topic that node 2 leads."""

import asyncio
from dataclasses import replace
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import known_to_all, leading, roll, three_nodes
from support.nodes.scripted_leaders import NOT_LEADER, TIMED_OUT, response_with
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.broker.forwarding import batch_forwarder
from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
from walrusmq.broker.handlers.records import produce_fast_path
from walrusmq.broker.partitions import rollovers
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.shares.dead_letters import DeadLetters
from walrusmq.broker.shares.share_partition import Counts, Rules, State
from walrusmq.protocol.errors import ErrorCode, NotLeaderOrFollower, RequestTimedOut
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.records.batch import Producer
from walrusmq.protocol.records.compression import Codec
from walrusmq.segments.leader.queued_batches import QueuedBatch
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.asyncio(loop_scope="module")

SETTINGS = {"gateway_listen": 0, "fsync": "never", "auto_leader_rebalance_enable": "false", **LONG_LEASES}
_numbers = count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with three_nodes(tmp_path_factory.mktemp("nodes"), **SETTINGS) as nodes:
        yield nodes


@pytest_asyncio.fixture(loop_scope="module")
async def wire(nodes):
    async with await Wire.through(nodes[0]) as wire:
        yield wire
    await until(lambda: not nodes[0].gateway.connections and not nodes[0].gateway.memory.used_bytes)


@pytest_asyncio.fixture(loop_scope="module")
async def topic(nodes, wire):
    topic = f"topic-{next(_numbers)}"
    await create_topic(wire, topic)
    await known_to_all(nodes, topic)
    await until(lambda: leading(nodes, topic).led.get(topic, 0))
    await roll(nodes, topic, 2)
    return topic


@pytest.fixture
def hold(nodes, monkeypatch):
    """Holds back the next forwarded request. The future's result is its response, or None to let it go."""
    forwarder = nodes[0].led.batch_forwarder
    send_request = forwarder._send_request

    async def hold(wire, request):
        async def send_later(*arguments):
            forwarder._send_request = send_request
            return await held or await send_request(*arguments)

        held = asyncio.get_running_loop().create_future()
        monkeypatch.setattr(forwarder, "_send_request", send_later)
        wire.send(request, 9)
        await until(lambda: forwarder._send_request is send_request)
        return held

    return hold


async def answer_to(wire, request):
    async with asyncio.timeout(PATIENCE_S):
        return only_partition(await wire.receive(request, 9))


async def values_in(wire, topic):
    return [value for _, value in found_in(only_partition(await wire.ask(fetch(topic, 0), 12)))]


async def test_a_forwarded_batch_is_answered_and_counted_like_any_other(nodes, wire, topic):
    metrics, batch = nodes[0].metrics, batch_of(b"a", b"b")
    before = metrics.forwarded["Produce",], metrics.entries_appended, metrics.bytes_appended
    parts = [only_partition(await wire.ask(produce(topic, batch), 10)) for _ in range(2)]

    assert [(part.error_code, part.base_offset, part.log_start_offset) for part in parts] == [(0, 0, 0), (0, 2, 0)]
    after = metrics.forwarded["Produce",], metrics.entries_appended, metrics.bytes_appended
    assert [new - old for new, old in zip(after, before, strict=True)] == [2, 4, 2 * len(batch)]


@pytest.mark.parametrize(
    ("batch", "partition", "code"),
    [
        (None, 0, ErrorCode.INVALID_RECORD),
        (batch_of(b"x")[:21] + Codec.ZSTD.to_bytes(2) + batch_of(b"x")[23:], 0, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE),
        (batch_of(b"x"), -1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (batch_of(b"x"), 1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
    ],
    ids=["null", "zstd", "negative", "beyond"],
)
async def test_what_a_request_may_not_contain_is_refused_without_asking_the_leader(
    nodes, wire, topic, batch, partition, code
):
    asked = nodes[0].led.batch_forwarder.requests.total()
    part = only_partition(await wire.ask(produce(topic, batch, partition=partition), 6))

    assert (part.error_code, part.log_start_offset) == (code, -1)
    assert nodes[0].led.batch_forwarder.requests.total() == asked


@pytest.mark.parametrize("is_internal", [False, True])
async def test_batches_that_wait_for_a_rollover_go_to_the_next_leader_unless_their_topic_is_internal(
    nodes, wire, topic, is_internal
):
    """A new coordinator loads its log once, and would miss them."""
    partition, outcome = nodes[1].led.get(topic, 0), asyncio.get_running_loop().create_future()
    partition.config = replace(partition.config, is_reserved=is_internal)
    with patch.object(rollovers, "OFFER_TIMEOUT_MS", PATIENCE_S * 1000):
        rolling = nodes[1].rollovers.begin(partition, RolloverReason.MANUAL, 3)
        nodes[1].store.appends.append(partition, memoryview(bytearray(batch_of(b"x"))), outcome.set_result)
        await rolling
    await until(outcome.done)

    assert isinstance(outcome.result(), NotLeaderOrFollower if is_internal else Appended)
    assert await values_in(wire, topic) == ([] if is_internal else [b"x"])


async def test_a_rollover_ends_the_pause_of_a_refused_batch(nodes, wire, topic, hold, monkeypatch):
    monkeypatch.setattr(batch_forwarder, "RETRY_PAUSES_S", (3600,))
    request = produce(topic, batch_of(b"x"))
    (await hold(wire, request)).set_result(response_with(NOT_LEADER))
    await roll(nodes, topic, 3)

    assert (await answer_to(wire, request)).error_code == 0


async def test_a_refused_batch_waits_for_a_failover(wire, topic, hold, monkeypatch):
    monkeypatch.setattr(batch_forwarder, "RETRY_PAUSES_S", ())
    request = produce(topic, batch_of(b"x"))
    held = await hold(wire, request)
    monkeypatch.setattr(FailoverWaits, "_needs_leader", lambda *_: True)
    monkeypatch.setattr(FailoverWaits, "is_possible", True)
    held.set_result(response_with(NOT_LEADER))

    assert (await answer_to(wire, request)).error_code == 0


async def test_a_producer_goes_on_if_its_retry_was_stored_while_this_node_led(nodes, wire, topic, hold):
    first, second = (produce(topic, batch_of(b"x", producer=Producer(7, 0, sequence))) for sequence in range(2))
    (await hold(wire, first)).set_result(response_with(TIMED_OUT))
    assert (await answer_to(wire, first)).error_code == TIMED_OUT

    for offset, (leader, request) in enumerate([(1, first), (2, second)]):
        await roll(nodes, topic, leader)
        part = only_partition(await wire.ask(request, 9))
        assert (part.error_code, part.base_offset) == (0, offset)


async def test_a_batch_that_waits_until_its_request_times_out_is_never_stored(nodes, wire, topic, hold, monkeypatch):
    monkeypatch.setattr(produce_fast_path, "MIN_WAIT_S", 0)
    sent, waiting = produce(topic, batch_of(b"sent")), produce(topic, batch_of(b"waiting"), timeout_ms=1)
    held = await hold(wire, sent)
    async with await Wire.through(nodes[0]) as other:
        assert only_partition(await other.ask(waiting, 9)).error_code == TIMED_OUT

    held.set_result(None)
    await answer_to(wire, sent)
    await wire.ask(produce(topic, batch_of(b"later")), 9)
    assert await values_in(wire, topic) == [b"sent", b"later"]


async def test_a_batch_gets_its_answer_although_its_topic_was_deleted_meanwhile(nodes, wire, topic, hold):
    request = produce(topic, batch_of(b"x"))
    held = await hold(wire, request)
    async with await Wire.to(nodes[0]) as admin:
        await admin.ask(DeleteTopicsRequest(topic_names=[topic], timeout_ms=60_000), 4)
    await until(lambda: topic not in nodes[0].image.topics_by_name)
    held.set_result(response_with(NOT_LEADER))

    part = await answer_to(wire, request)
    assert (part.error_code, part.log_start_offset) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)


@pytest.mark.parametrize("is_between_slices", [False, True])
async def test_batches_keep_their_order_and_their_bytes_when_the_partition_comes_to_this_node(
    nodes, wire, topic, hold, monkeypatch, is_between_slices
):
    """A long request has already passed the check for forwarded batches when its later slices run."""
    first, second = (produce(topic, batch_of(value)) for value in (b"first", b"second"))
    held = await hold(wire, first)
    await roll(nodes, topic, 1)
    if is_between_slices:
        monkeypatch.setattr(LedPartitions, "must_wait", lambda *_: False)

    received = nodes[0].gateway.metrics.bytes_received
    wire.send(second, 9)
    await until(lambda: nodes[0].gateway.metrics.bytes_received > received)
    async with await Wire.through(nodes[0]) as other:
        await other.ask(produce("missing", batch_of(b"overwrites the receive buffer" * 10)), 9)
    held.set_result(None)

    assert [(await answer_to(wire, request)).base_offset for request in (first, second)] == [0, 1]
    assert await values_in(wire, topic) == [b"first", b"second"]


async def test_only_its_own_sender_waits_for_a_forwarded_batch(nodes, wire, topic, hold):
    first, empty = produce(topic, batch_of(b"first")), produce(topic, None)
    held = await hold(wire, first)
    await roll(nodes, topic, 1)
    wire.send(empty, 9)
    async with await Wire.through(nodes[0]) as other:
        assert only_partition(await other.ask(produce(topic, batch_of(b"other")), 9)).base_offset == 0

    held.set_result(None)
    assert [(await answer_to(wire, each)).error_code for each in (first, empty)] == [0, ErrorCode.INVALID_RECORD]


async def test_a_long_request_is_forwarded_too(wire, topic):
    """Of the batches for one partition, only the last counts."""
    request = produce(topic, batch_of(b"x"))
    request.topic_data[0].partition_data *= 5000

    assert only_partition(await wire.ask(request, 9)).error_code == 0
    assert await values_in(wire, topic) == [b"x"]


async def test_other_clients_are_read_again_once_a_forwarded_batch_has_freed_its_memory(
    nodes, wire, topic, hold, monkeypatch
):
    memory, batch = nodes[0].gateway.memory, batch_of(bytes(10_000))
    held = await hold(wire, produce(topic, batch, acks=0))
    assert memory.kept_bytes == len(batch) + batch_forwarder.BATCH_OVERHEAD_BYTES

    async with await Wire.through(nodes[0]) as other:
        await other.ask(ApiVersionsRequest(), 0)
        monkeypatch.setattr(memory, "max_bytes", 10_000)
        frame = other.frame(ApiVersionsRequest(), 0)
        other.writer.write(frame[:6])
        await until(lambda: memory._waiting)
        other.writer.write(frame[6:])
        memory.max_bytes = memory.used_bytes - 1
        held.set_result(None)
        await until(lambda: not nodes[0].led.batch_forwarder.forwarded)
        assert not memory._waiting
        assert (await other.receive(ApiVersionsRequest(), 0)).error_code == 0


@pytest.mark.parametrize("code", [TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND])
async def test_a_producer_without_acks_stays_connected_after_an_unknown_outcome(nodes, wire, topic, hold, code):
    (await hold(wire, produce(topic, batch_of(b"x"), acks=0))).set_result(response_with(code))
    await until(lambda: not nodes[0].led.batch_forwarder.forwarded)

    for _ in range(2):
        assert (await wire.ask(ApiVersionsRequest(), 0)).error_code == 0


async def test_dead_letters_count_as_written_only_once_their_leader_has_stored_them(nodes, wire):
    await create_topic(wire, "dlq.t", 2, errors_deadletterqueue_group_enable="true")
    await known_to_all(nodes, "dlq.t")
    await until(lambda: leading(nodes, "dlq.t", 1).led.get("dlq.t", 1))
    await roll(nodes, "dlq.t", 2, partition=1)
    dead_letters = DeadLetters(nodes[0]._parts, nodes[0].led, Counts())
    source = SimpleNamespace(topic="t", topic_id=bytes(16), index=1, log_start_offset=8, is_gone=False)
    rules = Rules(1000, 5, 100, dead_letter_topic="dlq.t")

    timing_out = AsyncMock(return_value=response_with(TIMED_OUT))
    with patch.object(nodes[0].led.batch_forwarder, "_send_request", timing_out), pytest.raises(RequestTimedOut):
        await dead_letters.write("g", source, [(7, 1, State.REJECTED)], rules, {})

    assert await dead_letters.write("g", source, [(7, 1, State.REJECTED)], rules, {}) == [7]
    assert nodes[1].led.get("dlq.t", 1).log_end_offset == 1


async def test_a_stopped_node_waits_for_no_leader(tmp_path):
    unanswered, asked = asyncio.get_running_loop().create_future(), []
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t")
        node.led.batch_forwarder._send_request = lambda *request: asked.append(request) or unanswered
        node.led.batch_forwarder.forward((topic_id, 0), QueuedBatch(memoryview(batch_of(b"x")), pytest.fail, 1, None))
        await until(lambda: asked)

    assert unanswered.cancelled()
