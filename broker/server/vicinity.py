"""Tells from a connection's two addresses whether ``localhost`` leads the client to this node.

A container runtime forwards a published port from its host, and each runtime gives such connections another source
address. With most, it is the container's gateway: Docker on Linux, Docker Desktop on Windows, Colima and OrbStack.
"""

import enum
import os
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from walrusmq.runtime.network.address import HostPort, is_loopback
from walrusmq.runtime.system import system

#: The host's addresses, as seen from behind a virtual machine or a user-mode network.
FORWARDERS = (
    "192.168.65.1",  # Docker Desktop
    "192.168.127.1",  # gvproxy, in a Podman machine
    "192.168.5.2",  # Lima, in Colima
    "10.0.2.2",  # slirp4netns and QEMU
    "169.254.1.2",  # pasta
)
#: Docker takes its networks from these ranges, unless it is told otherwise.
DOCKERS_POOLS = ("172.16.0.0/12", "192.168.0.0/16")
#: Kubernetes sets this in every container.
POD_VARIABLE = "KUBERNETES_SERVICE_HOST"


class Vicinity(enum.Enum):
    """Where a client is, as seen from this node."""

    HOST = enum.auto()
    """It has connected to a loopback address, or to a port that this container's host publishes."""
    INSIDE = enum.auto()
    """It runs on this machine or in this container, and has connected to the network address."""
    NEIGHBOUR = enum.auto()
    """It is on one of this node's networks, so it reaches the node's own address."""
    DISTANT = enum.auto()
    """It is behind a router. That may pass its packets on as they are, or translate their destination."""


def locate_client(peer: HostPort, local: HostPort) -> Vicinity:
    """Where the client of the connection between these two addresses is."""
    if is_loopback(peer[0]):
        return Vicinity.HOST

    # In a pod, forwarders' addresses may belong to other pods, and a service mesh connects from the pod's own address.
    is_in_pod = POD_VARIABLE in os.environ
    if peer[0] == local[0] and is_in_pod:
        return Vicinity.NEIGHBOUR
    if peer[0] == local[0]:
        # Rootless Podman connects from within the container's network, but its process isn't in the container.
        return Vicinity.INSIDE if system.is_connected_from_inside(peer, local) else Vicinity.HOST

    routes = system.routes()
    if routes is None:  # containers run on Linux, where the routes are known
        return Vicinity.NEIGHBOUR

    source = ip_address(peer[0].partition("%")[0])
    if source in routes.default_gateways:
        return Vicinity.HOST
    if any(source in network for network in routes.attached_networks):
        return Vicinity.NEIGHBOUR
    if not is_in_pod and _is_forwarder(source, ip_address(local[0])):
        return Vicinity.HOST
    return Vicinity.DISTANT


def _is_forwarder(source: IPv4Address | IPv6Address, destination: IPv4Address | IPv6Address) -> bool:
    if str(source) in FORWARDERS:
        return True

    # Docker Desktop for Mac may give its host's connections any public address (docker/for-mac#7793).
    return source.is_global and any(destination in ip_network(pool) for pool in DOCKERS_POOLS)
