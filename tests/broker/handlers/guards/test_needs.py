"""Every request needs the rights that it needs in Kafka, directly and through the gateway."""

import asyncio
import logging
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.external.apache_kafka import running_kafka
from support.nodes.embedded import Wire, running_node
from support.wire import rights
from support.wire.random_requests import ROUTES, RandomRequests
from support.wire.rights import CASES, PATTERNS, Cluster, described, differences, guest, prepared

from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.server.handling import Route
from walrusmq.protocol.messages import API_BY_KEY

pytestmark = pytest.mark.medium

BOTH_WAYS = pytest.mark.parametrize("way", ["listen_address", "gateway_address"])
BEFORE_LOGIN = {"SaslHandshake", "SaslAuthenticate"}
#: The partition repeats the group's error, or aiokafka would ignore it. See tests/interop/differences.md.
DELIBERATE = [f"OffsetFetch v{version} without rights: [30, 30], not [30]" for version in (2, 3)]


@asynccontextmanager
async def guarded(folder: Path, way: str) -> AsyncIterator[tuple[Cluster, Wire]]:
    given: dict[str, Any] = {"gateway_listen": "127.0.0.1:0", "offsets_topic_num_partitions": 1, **rights.SETTINGS}
    async with (
        running_node(folder, **given) as node,
        prepared(node.listen_address) as cluster,
        await guest(getattr(node, way)) as wire,
    ):
        yield cluster, wire


def test_every_handler_declares_the_rights_that_it_needs() -> None:
    routes = {
        API_BY_KEY[key].name: Route(name, key, API_BY_KEY[key].max_version) for key, name in HANDLER_MODULES.items()
    }
    assert [name for name, route in routes.items() if not route.needs] == []
    assert routes.keys() - BEFORE_LOGIN == {case.api for case in CASES}, (
        "each API needs a case in support/wire/rights.py"
    )


@BOTH_WAYS
async def test_each_api_refuses_as_kafka_does_and_needs_the_same_rights(tmp_path: Path, way: str) -> None:
    async with guarded(tmp_path, way) as (cluster, wire):
        assert await differences(cluster, wire) == DELIBERATE


@BOTH_WAYS
async def test_literal_prefixed_wildcard_and_deny_rules_mean_what_they_do_in_kafka(tmp_path: Path, way: str) -> None:
    async with guarded(tmp_path, way) as (cluster, wire):
        for rules, expected in PATTERNS:
            assert await described(cluster, wire, rules) == expected, rules


@BOTH_WAYS
async def test_odd_requests_without_rights_are_answered_and_change_nothing(
    tmp_path: Path, way: str, chance: random.Random, caplog: pytest.LogCaptureFixture
) -> None:
    async with (
        running_node(tmp_path, gateway_listen="127.0.0.1:0", **rights.SETTINGS) as node,
        prepared(node.listen_address) as cluster,
    ):
        maker, before = RandomRequests(cluster.topic_ids["t"]), node.image.applied_index
        wire = await guest(getattr(node, way))
        for key, version in ROUTES:
            request = maker.request(key, version, chance.getrandbits(30))
            try:
                wire.send(request, version)
                if getattr(request, "acks", 1):
                    await wire.receive(request, version)
                    continue
            except asyncio.IncompleteReadError, ConnectionError:
                assert API_BY_KEY[key].name in BEFORE_LOGIN, request
            wire.writer.close()
            wire = await guest(getattr(node, way))
        wire.writer.close()
        assert (node.image.applied_index, node.metrics.entries_appended) == (before, 0)
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR] == []


@pytest.mark.soak
@pytest.mark.timeout(600)
async def test_the_tables_are_true_of_apache_kafka(tmp_path: Path) -> None:
    properties = """
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
"""
    with running_kafka(tmp_path, properties) as bootstrap:
        host, _, port = bootstrap.rpartition(":")
        async with prepared((host, int(port))) as cluster, await guest((host, int(port))) as wire:
            assert await differences(cluster, wire) == []
            for rules, expected in PATTERNS:
                assert await described(cluster, wire, rules) == expected, rules
