"""A node in the test's own event loop, and an asyncio client that sends requests as they go over the wire."""

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from support.nodes.leftovers import Owner
from support.timing.futile_waits import lacks_majority, no_clients_left, no_majority_left
from support.waiting import PATIENCE_S

from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.protocol.frames import decode_response, encode_request
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Record, encode_batch


def settings(folder: Path, **given: Any) -> Settings:
    """Settings for a node on free ports that deletes files immediately. ``given`` uses underscores for dots.

    With ``listen=None``, it has only the ports in ``listeners``.
    """
    usual = {"listen": "127.0.0.1:0", "internal.listen": "127.0.0.1:0", "http.listen": "127.0.0.1:0"}
    usual["log.segment.delete.delay.ms"] = "0"
    named = {name.replace("_", "."): value for name, value in given.items()}
    chosen = {**usual, "data.dir": folder, **named}
    return Settings.load({name: str(value) for name, value in chosen.items() if (name, value) != ("listen", None)})


@asynccontextmanager
async def running_node(
    folder: Path, *, files: Any = None, clock: Any = None, bucket: Any = None, **given: Any
) -> AsyncIterator[Node]:
    """A started node, stopped at the end."""
    node = Node(settings(folder, **given), files=files, clock=clock, bucket=bucket)
    owner = Owner()
    with owner:
        await node.start()

    try:
        yield node
    finally:
        is_left_alone = not node.is_stopping and await lacks_majority(node)
        with no_majority_left(is_left_alone), no_clients_left(is_left_alone), owner:
            await node.stop()
            while node.is_stuck:  # a busy machine: the folder must be free for the next node
                await node.stop()

    leftovers = await owner.leftovers()
    assert not leftovers, f"the stopped node has left tasks or timers: {leftovers}"


class Wire:
    """One connection to a node. Every wait is bounded."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.client_id = "test"
        self._correlation_id = 0

    @classmethod
    async def to(cls, node: Node) -> Wire:
        return cls(*await asyncio.open_connection(*node.listen_address, limit=1 << 27))

    @classmethod
    async def through(cls, node: Node) -> Wire:
        """A connection to the node's gateway."""
        assert node.gateway_address is not None
        return cls(*await asyncio.open_connection(*node.gateway_address, limit=1 << 27))

    async def __aenter__(self) -> Wire:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.writer.close()

    async def ask(self, request: Any, version: int) -> Any:
        """Send a request and return its decoded answer."""
        self.send(request, version)
        return await self.receive(request, version)

    def send(self, request: Any, version: int) -> None:
        self.writer.write(self.frame(request, version))

    def frame(self, request: Any, version: int) -> bytes:
        """A request's whole frame."""
        self._correlation_id += 1
        return encode_request(request, version, self._correlation_id, self.client_id)

    async def receive(self, request: Any, version: int) -> Any:
        """The answer to the oldest unanswered request, which was ``request``."""
        frame = await self.receive_frame()
        self.last_correlation_id = int.from_bytes(frame[:4], signed=True)
        response, end = decode_response(frame, request.SCHEMA.api_key, version)
        assert end == len(frame)
        return response

    async def receive_frame(self) -> bytes:
        async with asyncio.timeout(PATIENCE_S):
            (size,) = struct.unpack(">i", await self.reader.readexactly(4))
            return await self.reader.readexactly(size)

    async def is_closed_by_peer(self) -> bool:
        """Wait until the node closes the connection; False if it sends something instead."""
        async with asyncio.timeout(PATIENCE_S):
            try:
                return await self.reader.read(1) == b""
            except ConnectionResetError:
                return True

    async def is_silent(self, seconds: float) -> bool:
        """Whether nothing arrives for that long."""
        try:
            async with asyncio.timeout(seconds):
                return await self.reader.read(1) == b""
        except TimeoutError:
            return True


async def create_topic(wire: Wire, name: str, partitions: int = 1, **configs: str) -> bytes:
    """Create a topic and return its id."""
    topic = CreatableTopic(
        name=name,
        num_partitions=partitions,
        replication_factor=1,
        configs=[CreatableTopicConfig(name=key.replace("_", "."), value=value) for key, value in configs.items()],
    )
    answer = await wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7)
    assert answer.topics[0].error_code == 0, answer.topics[0].error_message
    topic_id: bytes = answer.topics[0].topic_id
    return topic_id


def batch_of(*values: bytes, key: bytes | None = None, **how: Any) -> bytes:
    """A batch of records with these values; ``how`` goes to ``encode_batch``."""
    return encode_batch(
        [Record(offset, 1_700_000_000_000, key, value, ()) for offset, value in enumerate(values)], **how
    )


def produce(
    topic: str, batch: bytes | None, *, partition: int = 0, acks: int = -1, timeout_ms: int = 10_000
) -> ProduceRequest:
    """A Produce request with one batch, for versions 3 to 12."""
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=partition, records=batch)])
    return ProduceRequest(acks=acks, timeout_ms=timeout_ms, topic_data=[data])


def fetch(
    topic: str, offset: int, *, partition: int = 0, max_wait_ms: int = 0, min_bytes: int = 1, **more: Any
) -> FetchRequest:
    """A Fetch request for one partition, for versions 4 to 12."""
    wanted = FetchPartition(
        partition=partition, fetch_offset=offset, partition_max_bytes=more.pop("partition_max_bytes", 1 << 20)
    )
    return FetchRequest(
        max_wait_ms=max_wait_ms, min_bytes=min_bytes, topics=[FetchTopic(topic=topic, partitions=[wanted])], **more
    )
