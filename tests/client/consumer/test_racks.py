"""A consumer with a rack follows the brokers' referrals, and returns to the leader if its replica fails."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.external.broker_script import HOST
from support.external.foreign_broker import ForeignBroker, foreign_broker
from support.nodes.embedded import batch_of
from support.nodes.replicated_topic import replicated_topic
from support.waiting import PATIENCE_S, until

from walrusmq import blocking
from walrusmq.cli import main
from walrusmq.client import Consumer, TopicPartition
from walrusmq.client.consumer import preferred_replicas
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from walrusmq.protocol.messages.list_offsets import (
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from walrusmq.protocol.messages.metadata import MetadataResponseBroker

FOLLOWER = 2


def fetched(**data: Any) -> FetchResponse:
    return FetchResponse(responses=[FetchableTopicResponse(topic_id=b"t" * 16, partitions=[PartitionData(**data)])])


@pytest.fixture
def brokers() -> Iterator[tuple[ForeignBroker, ForeignBroker]]:
    """A leader that refers the first fetch to its follower, and answers later ones with a record."""
    with foreign_broker() as leader, foreign_broker() as follower:
        metadata = leader.metadata()
        metadata.brokers.append(MetadataResponseBroker(node_id=FOLLOWER, host=HOST, port=follower.port))
        start = ListOffsetsTopicResponse(name="t", partitions=[ListOffsetsPartitionResponse(offset=0)])
        for broker in leader, follower:
            broker.answer("Metadata", metadata)
            broker.answer("ListOffsets", ListOffsetsResponse(topics=[start]))
        leader.answer("Fetch", fetched(preferred_read_replica=FOLLOWER), fetched(records=batch_of(b"leader's")))
        yield leader, follower


@pytest.mark.parametrize("reader", ["blocking", "command"])
async def test_a_consumer_reads_in_its_rack(
    tmp_path: Path, reader: str, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    def read(bootstrap: str) -> list[bytes | None]:
        if reader == "command":
            assert main(["consume", "t", "--rack", "b", "-b", bootstrap]) == 0
            return capfdbinary.readouterr().out.splitlines()

        with blocking.Consumer(bootstrap, "t", rack="b") as consumer:
            return [record.value for record in consumer.read(until="end")]

    async with replicated_topic(tmp_path, 2, racks="ab", fsync="never") as nodes:
        await nodes.create(1, FOLLOWER)
        await nodes.put(b"first")
        assert await asyncio.to_thread(read, "{}:{}".format(*nodes[1].listen_address)) == [b"first"]
        assert [any(node.metrics.bytes_fetched.values()) for node in nodes.values()] == [False, True]


@pytest.mark.parametrize(
    "answer",
    [
        pytest.param(fetched(error_code=ErrorCode.OFFSET_OUT_OF_RANGE), id="behind"),
        pytest.param(fetched(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER), id="dropped"),
        pytest.param(fetched(preferred_read_replica=7), id="names an unknown node"),
        pytest.param(None, id="hangs up"),
    ],
)
async def test_a_consumer_returns_to_the_leader_at_the_same_offset_if_its_replica_fails(
    brokers: tuple[ForeignBroker, ForeignBroker], answer: FetchResponse | None
) -> None:
    leader, follower = brokers
    follower.answer("Fetch", answer)
    async with Consumer(leader.address, "t", rack="b", auto_offset_reset="error") as consumer:
        async with asyncio.timeout(PATIENCE_S):
            assert (await consumer.getone()).value == b"leader's"
        assert consumer.position(TopicPartition("t", 0)) == 1
    assert [asked.request.rack_id for asked in follower.requests("Fetch")] == ["b"]


async def test_a_consumer_asks_the_leader_again_from_time_to_time(
    brokers: tuple[ForeignBroker, ForeignBroker], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preferred_replicas, "RECHECK_S", 0.05)
    leader, follower = brokers
    follower.answer("Fetch", fetched())
    async with Consumer(leader.address, "t", rack="b"):
        await until(lambda: len(leader.requests("Fetch")) > 1)


@pytest.mark.parametrize(("rack", "error"), [(1, TypeError), (b"b", TypeError), ("b" * 256, ValueError)])
def test_a_rack_must_be_a_short_text(rack: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match="rack must"):
        Consumer("localhost:9092", "t", rack=rack)
