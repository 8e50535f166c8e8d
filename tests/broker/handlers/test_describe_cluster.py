"""DescribeCluster: nodes and endpoint types."""

import time
from pathlib import Path

import pytest
from support.metadata.handler_fakes import FakeNode, answer
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node

from walrusmq import __version__
from walrusmq.broker.handlers.describe_cluster import describe_cluster
from walrusmq.broker.metadata.commands import EndSession
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest


@pytest.mark.parametrize("version", range(3))
def test_the_nodes_are_described_as_brokers(version: int) -> None:
    node = FakeNode()
    node.join(2, "rack", CLIENT=("two", 2000))
    told = answer(describe_cluster, DescribeClusterRequest(), node, version)
    assert (told.error_code, told.error_message, told.endpoint_type) == (0, None, 1)
    assert (told.cluster_id, told.controller_id) == (node.me.cluster_id, 1)
    assert told.cluster_authorized_operations == -0x8000_0000
    assert [(each.broker_id, each.host, each.port, each.rack, each.is_fenced) for each in told.brokers] == [
        (1, "10.0.0.1", 9092, None, False),
        (2, "two", 2000, "rack", False),
    ]


def test_authorized_operations_are_included_on_request() -> None:
    request = DescribeClusterRequest(include_cluster_authorized_operations=True, include_fenced_brokers=True)
    assert answer(describe_cluster, request, FakeNode(), 2).cluster_authorized_operations == 8096


def test_dead_nodes_are_listed_as_fenced_on_request() -> None:
    node = FakeNode()
    incarnation = node.join(2, "rack", CLIENT=("two", 2000))
    node.apply(EndSession(node_id=2, incarnation=incarnation))
    told = answer(describe_cluster, DescribeClusterRequest(), node, 2)
    assert [each.broker_id for each in told.brokers] == [1]
    told = answer(describe_cluster, DescribeClusterRequest(include_fenced_brokers=True), node, 2)
    assert [(each.broker_id, each.host, each.port, each.rack, each.is_fenced) for each in told.brokers] == [
        (1, "10.0.0.1", 9092, None, False),
        (2, "two", 2000, "rack", True),
    ]


@pytest.mark.parametrize("version", range(3))
async def test_details_are_only_included_on_request(tmp_path: Path, version: int) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2)
        await wire.ask(produce("t", batch_of(b"a", b"b", b"c")), 9)
        plain = await wire.ask(DescribeClusterRequest(), version)
        assert (plain.details, plain.problems) == ([], [])
        detailed = await wire.ask(DescribeClusterRequest(include_details=True), version)
        assert detailed.brokers == plain.brokers
        assert detailed.controller_id == node.log.leader
        (facts,) = detailed.details
        assert detailed.problems == []
        assert abs(detailed.clock_ms - time.time() * 1000) < 60_000
        assert (facts.node_id, facts.state, facts.is_voter, facts.session_age_ms) == (1, "live", True, 0)
        assert (facts.host, facts.port) == node.listen_address
        assert (facts.internal_host, facts.internal_port) == node.internal_address
        assert (facts.version, facts.segments_led, facts.entries) == (__version__, 2, 3)
        assert facts.size_bytes == len(batch_of(b"a", b"b", b"c"))


@pytest.mark.parametrize(
    ("endpoint_type", "code"),
    [
        (0, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE),
        (2, ErrorCode.MISMATCHED_ENDPOINT_TYPE),
        (3, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE),
    ],
)
@pytest.mark.parametrize("version", [1, 2])
def test_other_endpoint_types_are_refused(endpoint_type: int, code: ErrorCode, version: int) -> None:
    told = answer(describe_cluster, DescribeClusterRequest(endpoint_type=endpoint_type), FakeNode(), version)
    assert told.error_code == code
    assert told.error_message
    assert (told.endpoint_type, told.cluster_id, told.controller_id, told.brokers) == (1, "", -1, [])
