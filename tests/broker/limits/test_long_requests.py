"""Nothing holds the event loop for more than 20 ms, whatever a request asks for."""

import asyncio
import gc
import json
import socket
import struct
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from time import thread_time
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.live_events import get
from support.wire.long_requests import LongRequests

from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.metadata.commands import CreateTopic, NewPartition, RegisterNode
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import MAX_RECORDS_PER_REQUEST
from walrusmq.broker.server.request_memory import MAX_OTHER_REQUEST_BYTES
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.create_partitions import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from walrusmq.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from walrusmq.protocol.records.compression import Codec
from walrusmq.runtime.timing.time_slicer import Steps

pytestmark = pytest.mark.slow

LONGEST_ITERATION_S = 0.02
#: A tenth of the limit for a request. Even 2 µs per element is too long without a pause.
ELEMENTS = 12_000
PARTITIONS = 500
#: The most that one request can create, since the topic counts too.
MOST_PARTITIONS = MAX_RECORDS_PER_REQUEST - 1
LONG_BATCH_BYTES = 64_000_000
#: The first run also loads the handler and compiles its codecs. Of the others the best counts: noise only adds time.
RUNS = 3
#: Among a hundred requests, noise can spoil several runs of the same request.
MAX_WARM_RUNS = 5
PORTS = ["listen_address", pytest.param("gateway_address", marks=pytest.mark.soak)]


class MeasuredLoop(asyncio.SelectorEventLoop):
    """Tracks its longest iteration, in thread CPU time."""

    longest_s = 0.0

    def _run_once(self) -> None:
        began_s = thread_time()
        super()._run_once()  # type: ignore[misc]
        self.longest_s = max(self.longest_s, thread_time() - began_s)


def ask(address: tuple[str, int], frame: bytes) -> None:
    """Send a frame and read the response. This runs in a thread."""
    with socket.create_connection(address, 60) as connection:
        connection.sendall(frame)
        with connection.makefile("rb") as answers:
            size = answers.read(4)
            assert size, "the request was refused"
            left = struct.unpack(">i", size)[0]
            while left:
                left -= len(answers.read(min(left, 1 << 20)))


@pytest.fixture(autouse=True)
def _no_garbage_collection() -> Iterator[None]:
    """The cost of a collection depends on how many objects earlier tests left."""
    gc.disable()
    yield
    gc.enable()


async def usual_iteration_s(asking: Callable[[], Awaitable[Any]]) -> float:
    """The longest loop iteration of the best warm run."""
    return min([await longest_iteration_s(asking()) for _ in range(RUNS)][1:])


async def longest_iteration_s(asking: Awaitable[Any]) -> float:
    """Await something, and return the longest loop iteration in that time."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, MeasuredLoop)
    await asyncio.sleep(0)
    loop.longest_s = 0.0
    await asking
    return loop.longest_s


@pytest.mark.parametrize("port", PORTS)
@pytest.mark.timeout(600)
def test_no_long_request_holds_the_event_loop(tmp_path: Path, port: str) -> None:
    async def scenario() -> dict[str, int]:
        too_long = {}
        async with running_node(tmp_path, fsync="never", gateway_listen=0) as node, await Wire.to(node) as wire:
            requests = LongRequests("t", await create_topic(wire, "t", PARTITIONS), ELEMENTS)
            await wire.ask(FindCoordinatorRequest(key="t"), 1)
            for key in HANDLER_MODULES:
                api = API_BY_KEY[key]
                for array, request in requests.of(key, api.max_version):
                    frame = wire.frame(request, api.max_version)
                    asking = partial(asyncio.to_thread, ask, getattr(node, port), frame)
                    await asking()  # loads the handler
                    for _ in range(MAX_WARM_RUNS):
                        if (longest_s := await longest_iteration_s(asking())) <= LONGEST_ITERATION_S:
                            break
                    else:
                        too_long[f"{api.name}.{array}"] = round(longest_s * 1000)
        return too_long

    with asyncio.Runner(loop_factory=MeasuredLoop) as runner:
        assert runner.run(scenario()) == {}, "milliseconds of the longest loop iteration"


@pytest.mark.parametrize("port", PORTS)
def test_no_request_with_one_long_field_holds_the_event_loop(tmp_path: Path, port: str) -> None:
    """The loop neither copies nor writes the field, however long it is."""
    protocol = JoinGroupRequestProtocol(name="range", metadata=bytes(MAX_OTHER_REQUEST_BYTES - 1000))
    join = JoinGroupRequest(
        group_id="g", session_timeout_ms=10_000, member_id="", protocol_type="consumer", protocols=[protocol]
    )

    async def scenario() -> dict[str, float]:
        async with running_node(tmp_path, fsync="never", gateway_listen=0) as node, await Wire.to(node) as wire:
            await create_topic(wire, "t", max_message_bytes=str(LONG_BATCH_BYTES + 1000))
            await wire.ask(FindCoordinatorRequest(key="g"), 1)
            frames = {
                "produce": wire.frame(produce("t", batch_of(bytes(LONG_BATCH_BYTES))), 9),
                "fetch": wire.frame(fetch("t", 0), 12),
                "join": wire.frame(join, 3),
            }
            longest_s = {
                name: await usual_iteration_s(partial(asyncio.to_thread, ask, getattr(node, port), frame))
                for name, frame in frames.items()
            }
            assert node.led.find("t", 0, -1).log_end_offset == RUNS
            return longest_s

    with asyncio.Runner(loop_factory=MeasuredLoop) as runner:
        longest_s = runner.run(scenario())
    assert max(longest_s.values()) <= LONGEST_ITERATION_S, longest_s


def test_showing_a_highly_compressed_batch_does_not_block_the_event_loop(tmp_path: Path) -> None:
    async def scenario() -> float:
        async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
            await create_topic(wire, "t")
            await wire.ask(produce("t", batch_of(bytes(LONG_BATCH_BYTES), codec=Codec.LZ4)), 9)
            longest_s = await usual_iteration_s(partial(get, node, "/records?topic=t"))
            status, _, body = await get(node, "/records?topic=t")
            assert status == 200
            assert len(json.loads(body)) == 1
            return longest_s

    with asyncio.Runner(loop_factory=MeasuredLoop) as runner:
        assert runner.run(scenario()) <= LONGEST_ITERATION_S


def test_creating_and_deleting_the_largest_topic_does_not_block_the_event_loop(tmp_path: Path) -> None:
    async def scenario() -> list[float]:
        async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
            created, deleted = [], []
            for each in range(RUNS):
                created.append(await longest_iteration_s(create_topic(wire, f"t{each}", MOST_PARTITIONS)))
                request = DeleteTopicsRequest(topic_names=[f"t{each}"], timeout_ms=10_000)
                deleted.append(await longest_iteration_s(wire.ask(request, 5)))
            return [min(created[1:]), min(deleted[1:])]

    with asyncio.Runner(loop_factory=MeasuredLoop) as runner:
        assert max(runner.run(scenario())) <= LONGEST_ITERATION_S


@pytest.mark.parametrize("is_by_hand", [False, True])
def test_placing_the_most_partitions_does_not_block_the_event_loop(tmp_path: Path, is_by_hand: bool) -> None:
    new = CreatableTopic(name="new", num_partitions=MOST_PARTITIONS, replication_factor=-1)
    grown = CreatePartitionsTopic(name="t", count=1 + MOST_PARTITIONS, assignments=None)
    if is_by_hand:
        new.num_partitions = -1
        new.assignments = [
            CreatableReplicaAssignment(partition_index=index, broker_ids=[1]) for index in range(MOST_PARTITIONS)
        ]
        grown.assignments = [CreatePartitionsAssignment(broker_ids=[1])] * MOST_PARTITIONS
    create = CreateTopicsRequest(topics=[new], timeout_ms=10_000, validate_only=True)
    grow = CreatePartitionsRequest(topics=[grown], timeout_ms=10_000, validate_only=True)

    async def scenario() -> list[float]:
        async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
            await create_topic(wire, "t")
            assert (await wire.ask(create, 5)).topics[0].num_partitions == MOST_PARTITIONS
            assert (await wire.ask(grow, 3)).results[0].error_code == 0

            frames = [wire.frame(create, 5), wire.frame(grow, 3)]
            return [
                await usual_iteration_s(partial(asyncio.to_thread, ask, node.listen_address, frame)) for frame in frames
            ]

    with asyncio.Runner(loop_factory=MeasuredLoop) as runner:
        assert max(runner.run(scenario())) <= LONGEST_ITERATION_S


@pytest.mark.soak
def test_a_large_snapshot_is_saved_and_loaded_in_short_steps() -> None:
    image = ClusterImage()
    image.apply(1, RegisterNode(node_id=1))
    for each in range(3):
        partitions = [NewPartition(assigned=[1])] * MOST_PARTITIONS
        image.apply(2 + each, CreateTopic(topic_id=bytes([each] * 16), name=f"t{each}", partitions=partitions))
    snapshot = image.snapshot()
    assert min(longest_step_s(image.snapshot_in_steps()) for _ in range(RUNS)) <= LONGEST_ITERATION_S
    assert min(longest_step_s(ClusterImage().load_in_steps(snapshot)) for _ in range(RUNS)) <= LONGEST_ITERATION_S


def longest_step_s(steps: Steps[Any]) -> float:
    longest_s = 0.0
    began_s = thread_time()
    for _ in steps:
        longest_s = max(longest_s, thread_time() - began_s)
        began_s = thread_time()
    return max(longest_s, thread_time() - began_s)
