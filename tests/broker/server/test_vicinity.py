"""Where a client is, as told from the two addresses of its connection. Nothing connects here."""

from ipaddress import ip_address, ip_network

import pytest

from walrusmq.broker.server.vicinity import FORWARDERS, POD_VARIABLE, Vicinity, locate_client
from walrusmq.runtime.system import system
from walrusmq.runtime.system.interface import Routes

HOST, INSIDE, NEIGHBOUR, DISTANT = Vicinity
OWN = "172.17.0.2"
PUBLIC = "93.184.216.34"
ROUTES = Routes([ip_address("172.17.0.1")], [ip_network("172.17.0.0/16"), ip_network("fe80::/64")])
INSIDE_PORT = 1


@pytest.mark.parametrize(
    ("peer", "local", "routes", "in_container", "in_pod"),
    [
        (("127.0.0.1", 2), "127.0.0.1", ROUTES, HOST, HOST),
        ((OWN, INSIDE_PORT), OWN, ROUTES, INSIDE, NEIGHBOUR),
        ((OWN, 2), OWN, ROUTES, HOST, NEIGHBOUR),
        (("172.17.0.1", 2), OWN, ROUTES, HOST, HOST),
        (("172.17.0.3", 2), OWN, ROUTES, NEIGHBOUR, NEIGHBOUR),
        (("fe80::3%eth0", 2), "fe80::2%eth0", ROUTES, NEIGHBOUR, NEIGHBOUR),
        (("10.9.9.9", 2), OWN, ROUTES, DISTANT, DISTANT),
        (("10.9.9.9", 2), OWN, None, NEIGHBOUR, NEIGHBOUR),
        *(((forwarder, 2), "10.1.1.1", ROUTES, HOST, DISTANT) for forwarder in FORWARDERS),
        ((PUBLIC, 2), OWN, ROUTES, HOST, DISTANT),
        ((PUBLIC, 2), "192.168.1.2", ROUTES, HOST, DISTANT),
        ((PUBLIC, 2), "10.1.1.1", ROUTES, DISTANT, DISTANT),
    ],
)
def test_a_client_is_located_by_its_source_address(monkeypatch, peer, local, routes, in_container, in_pod):
    monkeypatch.setattr(system, "routes", lambda: routes)
    monkeypatch.setattr(system, "is_connected_from_inside", lambda source, _: source[1] == INSIDE_PORT)

    monkeypatch.delenv(POD_VARIABLE, raising=False)
    assert locate_client(peer, (local, 9092)) is in_container

    monkeypatch.setenv(POD_VARIABLE, "kubernetes")
    assert locate_client(peer, (local, 9092)) is in_pod
