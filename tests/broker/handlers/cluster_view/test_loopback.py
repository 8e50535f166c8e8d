"""Which clients get a node's network address in place of an advertised localhost."""

from types import SimpleNamespace

import pytest
from support.metadata.handler_fakes import FakeContext, FakeNode

from walrusmq.broker.handlers.cluster_view.loopback import choose_address
from walrusmq.broker.server.vicinity import Vicinity
from walrusmq.runtime.network.address import Address

HOST, INSIDE, NEIGHBOUR, DISTANT = Vicinity
LOCAL = Address("localhost", 9092)
NETWORK = ("10.0.0.1", 9092)


def context_of(node, vicinity, *, local_port=9092, bound_to="0.0.0.0", is_gateway=False):
    port = SimpleNamespace(address=(bound_to, local_port))
    connection = SimpleNamespace(
        vicinity=vicinity, local_port=local_port, port=port, listener_name="CLIENT", peer_host="10.0.0.9"
    )
    return FakeContext(node, 12, connection, is_gateway=is_gateway)


@pytest.mark.parametrize(
    ("vicinity", "settings", "how", "expected"),
    [
        (HOST, {}, {}, LOCAL),
        (NEIGHBOUR, {}, {}, NETWORK),
        (NEIGHBOUR, {"advertised_loopback_adapt": False}, {}, LOCAL),
        (INSIDE, {}, {}, LOCAL),
        (INSIDE, {}, {"local_port": 9093}, NETWORK),
        (INSIDE, {}, {"bound_to": "10.0.0.1"}, NETWORK),
        (DISTANT, {}, {}, NETWORK),
        (DISTANT, {}, {"is_gateway": True}, LOCAL),
        (DISTANT, {"advertised_listener": LOCAL}, {}, LOCAL),
        (DISTANT, {"advertised_listener": LOCAL, "assumed_addresses": {LOCAL}}, {}, NETWORK),
    ],
)
def test_localhost_is_replaced_where_it_would_not_lead_to_the_node(vicinity, settings, how, expected):
    assert choose_address(context_of(FakeNode(**settings), vicinity, **how), LOCAL, NETWORK) == expected


def test_in_a_cluster_localhost_is_replaced_for_a_client_inside_the_container_too():
    node = FakeNode()
    node.join(2)

    assert choose_address(context_of(node, INSIDE), LOCAL, NETWORK) == NETWORK


def test_each_reason_for_another_address_is_logged_once(caplog):
    node = FakeNode()
    caplog.set_level("INFO", "walrusmq.connection")
    choose_address(context_of(node, NEIGHBOUR), LOCAL, LOCAL)
    assert choose_address(context_of(node, NEIGHBOUR), ("node-1", 9092), NETWORK) == ("node-1", 9092)
    assert caplog.messages == []

    for vicinity in (NEIGHBOUR, NEIGHBOUR, DISTANT):
        choose_address(context_of(node, vicinity), LOCAL, NETWORK)

    told = "so it and others like it are told 10.0.0.1:9092 instead of localhost:9092"
    assert [line.partition(". To turn")[0] for line in caplog.messages] == [
        f"the client at 10.0.0.9 is on this node's network, {told}",
        f"the client at 10.0.0.9 is on another network, {told}",
    ]
