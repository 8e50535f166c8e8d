"""The address at which a gateway's client is told to find its only broker."""

from types import SimpleNamespace

import pytest
from support.metadata.handler_fakes import FakeNode

from walrusmq.broker.gateway.context import GatewayContext
from walrusmq.broker.security.authorizer import UNRESTRICTED
from walrusmq.broker.server.vicinity import Vicinity
from walrusmq.runtime.network.address import Address

REACHED_AT = ("10.0.0.1", 9094)
PUBLISHED = {"advertised_listener": Address("localhost", 9092)}
GIVEN = {"gateway_advertised_listener": Address("localhost", 80)}


@pytest.mark.parametrize(
    ("settings", "peer_host", "vicinity", "expected"),
    [
        ({}, "10.0.0.254", Vicinity.HOST, REACHED_AT),
        (PUBLISHED, "10.0.0.254", Vicinity.HOST, ("localhost", 9094)),
        (PUBLISHED, "127.0.0.1", Vicinity.HOST, REACHED_AT),
        (PUBLISHED, "10.0.0.9", Vicinity.NEIGHBOUR, REACHED_AT),
        (PUBLISHED | {"advertised_loopback_adapt": False}, "10.0.0.254", Vicinity.HOST, REACHED_AT),
        ({"advertised_listener": Address("node-1", 9092)}, "10.0.0.254", Vicinity.HOST, REACHED_AT),
        (GIVEN, "10.0.0.254", Vicinity.HOST, ("localhost", 80)),
        (GIVEN, "10.0.0.9", Vicinity.NEIGHBOUR, REACHED_AT),
    ],
)
def test_a_client_gets_localhost_only_if_that_leads_it_back(caplog, settings, peer_host, vicinity, expected):
    caplog.set_level("INFO", "walrusmq.connection")
    node = FakeNode(**settings)
    node.access_of = lambda *_: UNRESTRICTED
    connection = SimpleNamespace(
        principal="",
        client_host=peer_host,
        peer_host=peer_host,
        vicinity=vicinity,
        local_host=REACHED_AT[0],
        local_port=REACHED_AT[1],
    )
    unused = dict.fromkeys(["links", "account", "bytes_per_client", "share_sessions", "newest_connections"])

    broker = GatewayContext(node, connection, 12, None, **unused).only_broker()

    assert broker == (1, *expected, None)
    assert ("through a published port" in caplog.text) == (expected == ("localhost", 9094))
