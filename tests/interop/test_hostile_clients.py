"""Clients that stall, flood or never read use bounded memory and don't delay other clients."""

import socket
import struct
import sys
import time
from contextlib import ExitStack

import pytest
from support.clients.confluent import consume, produce
from support.clients.samples import Received, Sample
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess, StartBroker, installed_command
from support.waiting import eventually
from support.wire.raw_client import RawClient, produce_request

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.record_bytes import pack, unpack

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

MAX_GROWTH_MB = 100
HALF_FRAME_BYTES = 60_000
SECOND_BYTE_AFTER_S = 0.01


def serves_others(broker: BrokerProcess) -> bool:
    """Whether a stock client can produce and consume a record right now."""
    topic = make_topic(broker)
    produce(broker.bootstrap, topic, [Sample(b"k", b"v")])
    return consume(broker.bootstrap, topic, 1) == [Received(0, Sample(b"k", b"v"))]


def test_a_thousand_stalled_clients_use_little_memory_and_are_disconnected(
    start_broker: StartBroker,
) -> None:
    broker = start_broker({"connections.max.idle.ms": 3000})
    before_mb = broker.memory_mb()
    with ExitStack() as stack:
        clients = [stack.enter_context(RawClient(broker.bootstrap)) for _ in range(1000)]
        for client in clients:
            client.socket.sendall(struct.pack(">i", HALF_FRAME_BYTES) + b"\x00\x12")
        assert serves_others(broker)
        assert broker.memory_mb() - before_mb < MAX_GROWTH_MB
        assert all(client.is_closed_by_peer() for client in clients)


def test_consumers_get_past_a_malformed_batch(start_broker: StartBroker) -> None:
    """Left alone, librdkafka's consumers would stall there without an error."""
    broker = start_broker()
    topic = make_topic(broker)
    produce(broker.bootstrap, topic, [Sample(b"k", b"before")])
    header, _ = unpack(encode_batch([Record(0, -1, None, None), Record(1, -1, None, None)]))
    second_is_cut = pack(header, b"\x0e\0\0\0\2k\1\0" + b"\x7e\0\0\0\0\0\0\0", Codec.NONE)
    with RawClient(broker.bootstrap) as client:
        answer = client.ask(produce_request(topic, bytes(second_is_cut)), 9)
        assert answer.responses[0].partition_responses[0].error_code == ErrorCode.NONE
    produce(broker.bootstrap, topic, [Sample(b"k", b"behind")])
    assert [received.offset for received in consume(broker.bootstrap, topic, 3)] == [0, 1, 3]


def test_a_client_that_sends_byte_by_byte_is_served_without_blocking_others(start_broker: StartBroker) -> None:
    broker = start_broker()
    with RawClient(broker.bootstrap) as slow:
        slow.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        body = struct.pack(">hhih", 3, 0, 7, -1) + struct.pack(">i", 0)
        for byte in struct.pack(">i", len(body)) + body[:-1]:
            slow.socket.sendall(bytes([byte]))
            time.sleep(SECOND_BYTE_AFTER_S)
        assert serves_others(broker)
        slow.socket.sendall(body[-1:])
        assert slow.receive_frame()[:4] == b"\x00\x00\x00\x07"


def test_a_client_that_never_reads_its_responses_gets_backpressure(start_broker: StartBroker) -> None:
    broker = start_broker()
    topic = make_topic(broker, walrus_segment_entries="1000000")
    value = bytes(900_000)
    produce(broker.bootstrap, topic, [Sample(None, value)] * 40)
    partition = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=50_000_000)
    request = FetchRequest(
        max_wait_ms=500, min_bytes=1, max_bytes=50_000_000, topics=[FetchTopic(topic=topic, partitions=[partition])]
    )
    before_mb = broker.memory_mb()
    with RawClient(broker.bootstrap) as deaf:
        deaf.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        deaf.socket.settimeout(0.5)
        sent = 0
        try:
            while sent < 200_000:
                deaf.send(request, 11)
                sent += 1
        except TimeoutError:
            pass
        assert sent < 200_000, "the broker read on and on"
        assert serves_others(broker)
        assert broker.memory_mb() - before_mb < MAX_GROWTH_MB


def test_a_connection_flood_leaves_enough_file_descriptors_for_segments(start_broker: StartBroker) -> None:
    few_files = ["sh", "-c", 'ulimit -n 256 && exec "$0" "$@"', *installed_command()]
    broker = start_broker(command=few_files)
    topics = [make_topic(broker) for _ in range(20)]
    batch = encode_batch([Record(0, 0, None, b"x")])
    with ExitStack() as stack, RawClient(broker.bootstrap) as first:
        first.ask(MetadataRequest(topics=[]), 8)
        for _ in range(600):
            flood = stack.enter_context(socket.socket())
            flood.connect(first.socket.getpeername())
        for topic in topics:
            answer = first.ask(produce_request(topic, batch), 9)
            assert answer.responses[0].partition_responses[0].error_code == 0
        assert broker.page("/readyz") == "ready\n"
        eventually(lambda: broker.metric("walrus_connections_refused_total", reason="open files") >= 400)
    assert serves_others(broker)
    assert "ulimit -n" in broker.log_text()
    assert len(broker.log_text().splitlines()) < 100


def test_a_flood_under_a_tiny_file_limit_is_logged_clearly(start_broker: StartBroker) -> None:
    broker = start_broker(command=["sh", "-c", 'ulimit -n 64 && exec "$0" "$@"', *installed_command()])
    with ExitStack() as stack, RawClient(broker.bootstrap) as first:
        first.ask(MetadataRequest(topics=[]), 8)  # import the handler while files can still be opened
        for _ in range(100):
            stack.enter_context(socket.socket()).connect(first.socket.getpeername())
        assert first.ask(MetadataRequest(topics=[]), 8).brokers
        time.sleep(2)  # asyncio accepts again after a second
        assert first.ask(MetadataRequest(topics=[]), 8).brokers
    assert serves_others(broker)
    assert "ulimit -n" in broker.log_text()
    assert "Traceback" not in broker.log_text()


def test_an_idle_connection_is_evicted_and_counted_at_the_connection_limit(start_broker: StartBroker) -> None:
    broker = start_broker({"max.connections": 20})
    with ExitStack() as stack:
        clients = [stack.enter_context(RawClient(broker.bootstrap)) for _ in range(20)]
        assert all(client.ask(MetadataRequest(topics=[]), 8).brokers for client in clients)
        with RawClient(broker.bootstrap) as one_too_many:
            assert one_too_many.ask(MetadataRequest(topics=[]), 8).brokers
            assert clients[0].is_closed_by_peer()
    assert broker.metric("walrus_connections_refused_total") >= 1
