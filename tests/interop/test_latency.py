"""Small responses are sent immediately, without waiting for a TCP timer."""

import statistics
import time

from support.clients.confluent import produce
from support.clients.samples import Sample
from support.processes.broker_process import BrokerProcess
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.metadata import MetadataRequest

REQUESTS = 50
#: Nagle's algorithm plus a delayed ACK costs 40 ms. A response itself takes well under 1 ms.
MAX_MEDIAN_S = 0.02


def median_s(client: RawClient, request: object, version: int) -> float:
    times = []
    for _ in range(REQUESTS):
        began = time.monotonic()
        client.ask(request, version)
        times.append(time.monotonic() - began)
    return statistics.median(times)


def test_a_fetch_response_is_not_delayed_by_nagles_algorithm(broker: BrokerProcess, topic: str) -> None:
    produce(broker.bootstrap, topic, [Sample(None, b"value")])
    partition = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1000)
    topics = [FetchTopic(topic=topic, partitions=[partition])]
    with RawClient(broker.bootstrap) as client:
        request = FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=1000, topics=topics)
        assert median_s(client, request, 11) < MAX_MEDIAN_S


def test_pipelined_requests_of_different_kinds_are_all_answered(broker: BrokerProcess, topic: str) -> None:
    partition = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1000)
    topics = [FetchTopic(topic=topic, partitions=[partition])]
    fetch = FetchRequest(max_wait_ms=10, min_bytes=1, max_bytes=1000, topics=topics)
    metadata = MetadataRequest(topics=[])
    with RawClient(broker.bootstrap) as client:
        for _ in range(REQUESTS):
            client.send(metadata, 8)
            client.send(fetch, 11)
            client.send(metadata, 8)
        for _ in range(REQUESTS):
            assert client.receive(metadata, 8).brokers
            assert client.receive(fetch, 11).responses
            assert client.receive(metadata, 8).brokers
