"""Where clients are told to reach each node."""

from ipaddress import ip_address, ip_network

import pytest
from support.metadata.handler_fakes import FakeConnection, FakeContext, FakeNode

from walrusmq.broker.handlers.cluster_view.addresses import (
    NO_CONTROLLER,
    NodeAddress,
    controller_for_clients,
    node_addresses,
    own_address,
)
from walrusmq.broker.metadata.commands import EndSession
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.system.interface import Routes


@pytest.fixture(autouse=True)
def routes(monkeypatch: pytest.MonkeyPatch) -> None:
    known = Routes(default_gateways=[ip_address("10.0.0.254")], attached_networks=[ip_network("10.0.0.0/24")])
    monkeypatch.setattr("walrusmq.runtime.system.system.routes", lambda: known)


def addresses(node: FakeNode, **connection: str) -> list[NodeAddress]:
    return node_addresses(FakeContext(node, 0, FakeConnection(**connection)))  # type: ignore[arg-type]


def test_a_node_that_the_client_cannot_reach_is_left_out() -> None:
    node = FakeNode()
    node.join(2, OTHER=("two", 2000))
    assert [address.node_id for address in addresses(node)] == [1]
    assert [address.node_id for address in addresses(node, listener_name="OTHER")] == [1, 2]


def controller(node: FakeNode, **connection: str) -> int:
    context = FakeContext(node, 0, FakeConnection(**connection))
    return controller_for_clients(context, node_addresses(context))  # type: ignore[arg-type]


def own(node: FakeNode, peer_host: str) -> tuple[str, int]:
    """The address that the node advertises to a client on this host."""
    return own_address(FakeContext(node, 0, FakeConnection(peer_host=peer_host)))  # type: ignore[arg-type]


def test_a_node_names_itself_as_the_controller() -> None:
    node = FakeNode()
    node.join(2, CLIENT=("two", 2000))
    node.controller_id = 2  # it may have died a moment ago
    assert controller(node) == 1


def test_a_node_that_isnt_live_names_another_as_the_controller() -> None:
    node = FakeNode()
    node.apply(EndSession(node_id=1, incarnation=node.me.incarnation))
    assert controller(node) == NO_CONTROLLER
    node.join(2, CLIENT=("two", 2000))
    assert controller(node) == 2


@pytest.mark.parametrize("host", ["127.0.0.1", "127.8.0.1", "::1", "::ffff:127.0.0.1"])
def test_a_local_client_can_get_a_loopback_address(host: str) -> None:
    assert own(FakeNode(advertised_listener=Address("localhost", 9999)), host) == ("localhost", 9999)


def test_a_client_on_the_container_host_can_get_a_loopback_address() -> None:
    assert own(FakeNode(advertised_listener=Address("localhost", 9999)), "10.0.0.254") == ("localhost", 9999)


def test_a_neighbour_gets_the_address_it_connected_to_instead_of_loopback() -> None:
    assert own(FakeNode(advertised_listener=Address("localhost", 9999)), "10.0.0.9") == ("10.0.0.1", 9092)


def test_a_neighbour_gets_the_network_addresses_of_other_nodes() -> None:
    node = FakeNode()
    node.join(2, CLIENT=("localhost", 2000), NETWORK=("10.0.0.2", 9092))
    node.join(3, CLIENT=("three", 3000), NETWORK=("10.0.0.3", 9092))
    assert addresses(node, peer_host="127.0.0.1")[1:] == [
        NodeAddress(2, "localhost", 2000, None),
        NodeAddress(3, "three", 3000, None),
    ]
    assert addresses(node, peer_host="10.0.0.9")[1:] == [
        NodeAddress(2, "10.0.0.2", 9092, None),
        NodeAddress(3, "three", 3000, None),
    ]


def test_a_client_behind_a_router_gets_the_given_addresses_of_all_nodes() -> None:
    node = FakeNode(advertised_listener=Address("localhost", 1000))
    node.join(2, CLIENT=("localhost", 2000), NETWORK=("10.0.0.2", 9092))
    assert [address[1:3] for address in addresses(node, peer_host="10.7.0.9")] == [
        ("localhost", 1000),
        ("localhost", 2000),
    ]
