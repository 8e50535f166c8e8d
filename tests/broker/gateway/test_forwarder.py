"""How a node runs the forwarding for its gateway and for its own ports: limits, failures, metrics and the stop."""

import asyncio
import socket
from dataclasses import replace

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import known_to_all, leading, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.gateway import upstreams
from walrusmq.metrics import catalogue
from walrusmq.protocol.errors import ErrorCode, NotLeaderOrFollower
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

pytestmark = pytest.mark.asyncio(loop_scope="module")

SETTINGS = {"gateway_listen": 0, "fsync": "never", "auto_leader_rebalance_enable": "false", **LONG_LEASES}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    """Node 1 has handed the topic t over to node 2."""
    async with three_nodes(tmp_path_factory.mktemp("nodes"), **SETTINGS) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t")
        await known_to_all(nodes, "t")
        for node_id in (1, 2):
            await until(lambda: leading(nodes, "t").led.get("t", 0))
            await roll(nodes, "t", node_id)
        await until(lambda: nodes[1].led.get("t", 0))
        yield nodes


@pytest.mark.parametrize("connect", [Wire.to, Wire.through])
async def test_a_clients_links_are_closed_with_its_connection(nodes, connect):
    await until(lambda: not nodes[1].listener.connections)
    async with await connect(nodes[0]) as wire:
        assert only_partition(await wire.ask(fetch("t", 0), 12)).error_code == 0
        assert len(nodes[1].listener.connections) == 1

    await until(lambda: not nodes[1].listener.connections)


async def test_a_former_leader_without_files_for_more_links_sends_new_clients_to_the_leader(nodes):
    reads, limits = nodes[0].services.reads(), nodes[0].listener.limits
    latest = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name="t", partitions=[ListOffsetsPartition()])])
    producers = DescribeProducersRequest(topics=[TopicRequest(name="t", partition_indexes=[0])])
    await until(lambda: not reads.clients)
    reads.change_limits(replace(limits, connections_for_files=1))

    try:
        async with await Wire.to(nodes[0]) as first, await Wire.to(nodes[0]) as second:
            for asked in ((fetch("t", 0), 12), (latest, 7), (producers, 0)):
                codes = [only_partition(await wire.ask(*asked)).error_code for wire in (first, second)]
                assert codes == [0, ErrorCode.NOT_LEADER_OR_FOLLOWER]
    finally:
        reads.change_limits(limits)


async def test_a_former_leader_gives_up_on_a_silent_leader(nodes, monkeypatch):
    listeners = nodes[0].image.nodes[2].listeners
    with socket.create_server(("127.0.0.1", 0)) as silent, monkeypatch.context() as patch:
        patch.setattr(upstreams, "MAX_SILENT_CHECKS", 1)
        for key in listeners:
            patch.setitem(listeners, key, silent.getsockname())

        async with await Wire.to(nodes[0]) as wire:
            assert only_partition(await wire.ask(fetch("t", 0), 12)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_the_metrics_add_up_the_requests_failures_and_retries_of_reads_and_writes(nodes):
    gateway, batches = nodes[2].gateway, nodes[2].led.batch_forwarder
    async with await Wire.through(nodes[2]) as wire:
        await wire.ask(fetch("t", 0), 12)
        await wire.ask(produce("t", batch_of(b"x")), 9)
    writes = batches.requests[2]
    gateway.upstreams.retries, gateway.upstreams.by_id[2].failures = 1, 2
    batches.retries, batches.failures[2] = 10, 20

    for _ in range(2):
        readings = gateway.readings()
        assert readings[catalogue.GATEWAY_FORWARDED] == {("2",): 1 + writes}
        assert (readings[catalogue.GATEWAY_RETRIES], readings[catalogue.GATEWAY_FAILURES]) == (11, {("2",): 22})


async def test_a_producer_without_acks_stays_connected_while_a_leader_is_down_but_not_after_its_own_mistake(
    nodes, monkeypatch
):
    refused = []

    def refuse(key, batch):
        refused.append(key)
        asyncio.get_running_loop().call_soon(batch.done, NotLeaderOrFollower("the partition's leader is down"))

    monkeypatch.setattr(nodes[0].led.batch_forwarder, "forward", refuse)
    async with await Wire.through(nodes[0]) as wire:
        wire.send(produce("t", batch_of(b"x"), acks=0), 9)
        await until(lambda: refused)
        for _ in range(2):
            await wire.ask(ApiVersionsRequest(), 0)

        wire.send(produce("t", batch_of(b"x"), acks=0, partition=9), 9)
        assert await wire.is_closed_by_peer()


async def test_the_gateway_takes_only_as_many_clients_as_it_has_files_for_their_links(tmp_path):
    """With one node, a client needs three files, and the gateway may use half of all."""
    async with running_node(tmp_path, **SETTINGS) as node:
        node.gateway.change_limits(replace(node.listener.limits, connections_for_files=6))

        async with await Wire.through(node) as first:
            await until(lambda: node.gateway.connections)
            async with await Wire.through(node) as second:
                await second.ask(ApiVersionsRequest(), 0)
                assert await first.is_closed_by_peer()


async def test_a_client_gets_more_memory_again_when_another_leaves(tmp_path):
    async with running_node(tmp_path, max_buffered_bytes=600_000, **SETTINGS) as node, await Wire.through(node):
        async with await Wire.through(node):
            await until(lambda: node.gateway.limits.unanswered_bytes == 200_000)
        await until(lambda: node.gateway.limits.unanswered_bytes == 300_000)


async def test_a_stopped_node_no_longer_watches_other_nodes(tmp_path):
    def watchers():
        return {task for task in asyncio.all_tasks() if task.get_name() == "forwarder"}

    before = watchers()
    async with running_node(tmp_path, **SETTINGS) as node:
        node.services.reads()
        assert len(watchers() - before) == 2

    assert watchers() == before
