"""However many clients ask at once, and however slowly they read, the gateway's memory stays near its limit."""

import asyncio
import socket
import tracemalloc
from contextlib import AsyncExitStack, contextmanager
from unittest.mock import Mock

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import put, three_nodes
from support.systems import needs_files
from support.timing.clocks import StoppedClock
from support.timing.long_leases import LONG_LEASES
from support.timing.virtual_time import VirtualTime
from support.waiting import until

from walrusmq.broker.gateway import response_memory
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from walrusmq.protocol.messages.sync_group import SyncGroupRequest

pytestmark = [pytest.mark.asyncio(loop_scope="module"), needs_files(2048)]

LIMIT_BYTES = 8 << 20
VALUE = bytes(900_000)
CLIENTS = 40
SETTINGS = {"gateway_listen": 0, **LONG_LEASES, "fsync": "never", "group_initial_rebalance_delay_ms": 0}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def module_time():
    """Tracing the memory makes these tests slow. In virtual time, only a real stall runs into a time limit."""
    with VirtualTime() as time:
        yield time


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(module_time, tmp_path_factory):
    async with three_nodes(tmp_path_factory.mktemp("nodes"), max_buffered_bytes=LIMIT_BYTES, **SETTINGS) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            for topic in ("large", "small", "empty"):
                await create_topic(wire, topic, 3)
        for partition in range(3):
            await put(nodes, "large", VALUE, partition=partition)
            await put(nodes, "small", VALUE[:40_000], partition=partition)
        yield nodes


@pytest_asyncio.fixture(loop_scope="module")
async def wires(nodes):
    """Clients of the gateway. They read only when told to, and the kernel holds little for them."""
    gateway = nodes[0].gateway
    async with AsyncExitStack() as stack:
        wires = [await stack.enter_async_context(await Wire.through(nodes[0])) for _ in range(CLIENTS)]
        for wire in wires:
            wire.writer.transport.pause_reading()
        await until(lambda: len(gateway.connections) == CLIENTS)
        for connection in gateway.connections:
            connection._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
        yield wires
    await until(lambda: not gateway.connections and not gateway.response_memory.accounts)
    assert gateway.response_memory.used_bytes == 0


@contextmanager
def memory_near_the_limit():
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < 3 * LIMIT_BYTES  # it includes the clients and the nodes
    finally:
        tracemalloc.stop()


def fetch_from(topic, offset=0, **fields):
    wanted = [FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20) for index in range(3)]
    topics = [FetchTopic(topic=topic, partitions=wanted)]
    return FetchRequest(**{"min_bytes": 1, "max_wait_ms": 200_000, "topics": topics} | fields)


async def read_size(wire):
    wire.writer.transport.resume_reading()
    return len(await wire.receive_frame())


async def read_all_late(nodes, wires):
    await until(lambda: nodes[0].gateway.response_memory.is_short)
    assert min(await asyncio.gather(*map(read_size, wires))) > len(VALUE)


@pytest.mark.medium
async def test_fetches_wait_for_memory_and_each_gets_a_batch(nodes, wires):
    with memory_near_the_limit():
        for wire in wires:
            wire.send(fetch_from("large"), 11)
        await read_all_late(nodes, wires)


async def test_waiting_fetches_that_wake_together_stay_within_the_limit(nodes, wires):
    for wire in wires:
        wire.send(fetch_from("empty"), 11)
    await until(lambda: all(len(node.services.fetches.waiting) == CLIENTS for node in nodes))
    with memory_near_the_limit():
        await asyncio.gather(*(put(nodes, "empty", VALUE, partition=partition) for partition in range(3)))
        assert min(await asyncio.gather(*map(read_size, wires))) > len(VALUE)
    for wire in wires:  # the links have skipped exactly the responses that came second
        assert len((await wire.ask(fetch_from("empty", 1, max_wait_ms=0), 11)).responses[0].partitions) == 3


async def test_fetches_that_wait_for_more_records_hold_no_memory(nodes, wires):
    for wire in wires:
        wire.send(fetch_from("small", min_bytes=1 << 30), 11)
    await until(lambda: all(len(node.services.fetches.waiting) == CLIENTS for node in nodes))
    assert nodes[0].gateway.response_memory.used_bytes == 0


async def test_other_long_responses_wait_for_memory_too(nodes, wires):
    protocols = [JoinGroupRequestProtocol(name="p", metadata=VALUE)]
    join = JoinGroupRequest(group_id="g", session_timeout_ms=60_000, protocol_type="t", protocols=protocols)
    async with await Wire.through(nodes[0]) as wire:
        await wire.ask(FindCoordinatorRequest(key="g"), 0)
        async with asyncio.timeout(30):
            while (joined := await wire.ask(join, 0)).error_code:  # until the coordinator has loaded
                continue
        await wire.ask(
            SyncGroupRequest(group_id="g", generation_id=joined.generation_id, member_id=joined.member_id), 0
        )
    for wire in wires[:12]:
        wire.send(DescribeGroupsRequest(groups=["g"]), 0)
    await read_all_late(nodes, wires[:12])


async def test_clients_that_never_read_hold_up_others_only_briefly(nodes, wires, monkeypatch, caplog):
    monkeypatch.setattr(response_memory, "SHORT_MEMORY_TIMEOUT_S", 0.05)
    with memory_near_the_limit():
        for wire in wires:
            wire.send(fetch_from("large"), 11)
        await until(lambda: nodes[0].gateway.response_memory.is_short)
        await until(lambda: not nodes[0].gateway.response_memory.is_short)
    monkeypatch.undo()
    assert "is used up and it isn't reading" in caplog.text


async def test_only_time_in_which_the_node_runs_counts_as_a_clients_stall(tmp_path):
    clock, connection = StoppedClock(), Mock(is_closing=False)
    async with running_node(tmp_path, clock=clock, gateway_listen=0) as node:
        memory = node.gateway.response_memory
        unread, waiting = response_memory.Account(memory, connection), response_memory.Account(memory, Mock())
        unread.reserve(memory.max_bytes)
        waiting.is_collecting = True
        waiting.reserve(1)
        memory._check()
        clock.seconds += 3600
        memory._check()
        assert not connection.cut_off.called
        clock.run_for(response_memory.SHORT_MEMORY_TIMEOUT_S, node)
        memory._check()
        waiting.release()
        assert connection.cut_off.called
