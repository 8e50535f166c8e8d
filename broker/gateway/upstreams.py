"""The nodes behind the gateway: where they are, whether they answer, and each client's *links* (connections).

Requests have no timeout here, because a JoinGroup may legitimately wait for minutes. Instead, a silent node with
pending requests gets probed. If it stays silent, or the cluster declares it dead, its requests fail.
"""

import asyncio

from walrusmq.broker.cluster.registration import listener_keys, network_key
from walrusmq.broker.gateway.link import Link, Upstream
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import EndSession
from walrusmq.broker.metadata.image import PartitionImage, TopicKey
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.server.ports import Port
from walrusmq.broker.settings.listeners import protocol_of_key
from walrusmq.runtime.network.address import HostPort, is_loopback
from walrusmq.runtime.network.sockets import is_wildcard
from walrusmq.segments.segment import OpenSegment

#: How often nodes are checked. Silence is counted in checks, so that a stall of this process isn't blamed on other
#: nodes.
CHECK_S = 0.25
CHECKS_PER_PROBE = 8
MAX_SILENT_CHECKS = 24


class Upstreams:
    """All nodes that the gateway has used. It reaches its own node in the same way as the others."""

    def __init__(self, node: Services, own_ports: list[Port], encryption: Encryption, *, prefers_tls: bool) -> None:
        self.by_id: dict[int, Upstream] = {}
        self.retries = 0
        """How often a partition's part of a request was sent again because its leader had changed."""
        self._node = node
        self._protocol = node.settings.gateway_protocol
        self._prefers_tls = prefers_tls
        self._own_addresses = {port.key: _on_this_machine(port.address) for port in own_ports}
        self._tls = encryption.dialer(port.name for port in sorted(own_ports, key=lambda port: self._rank(port.key)))

    def open_segment(self, topic: TopicKey, index: int) -> OpenSegment | None:
        """Return the partition's open segment, which names its leader, or None if there is no such partition."""
        partition = self.partition(topic, index)
        return None if partition is None else partition.open

    def partition(self, topic: TopicKey, index: int) -> PartitionImage | None:
        """The partition in the image, if there is one."""
        known = self._node.image.topic(topic)
        return known.partitions[index] if known is not None and 0 <= index < len(known.partitions) else None

    def is_failing_over(self, topic: TopicKey, index: int) -> bool:
        """Whether the partition is about to get a new leader."""
        partition = self.partition(topic, index)
        return partition is not None and self._node.failovers.is_under_way(partition)

    def new_link(self, node_id: int, client: Client) -> Link:
        """A link to a node. It is closed from the start if the node is known to be down, so nobody waits for it."""
        upstream = self.by_id.get(node_id)
        if upstream is None:
            upstream = self.by_id[node_id] = Upstream(node_id, self._node)
        link = Link(upstream, client)
        reason = self._why_down(upstream)
        if reason is None:
            self._open(link, node_id)
        else:
            link.close(reason)
        return link

    async def watch(self) -> None:
        """Check the nodes until cancelled, then close all links."""
        self._node.image.subscribe(self._follow)
        try:
            while True:
                await asyncio.sleep(CHECK_S)
                for upstream in self.by_id.values():
                    self._check(upstream)
        finally:
            self._node.image.unsubscribe(self._follow)
            for upstream in self.by_id.values():
                upstream.close_links("the gateway is stopping")

    def _follow(self, change: MetadataChange) -> None:
        command = change.command
        if isinstance(command, EndSession) and command.node_id in self.by_id:
            self._check(self.by_id[command.node_id])

    def _check(self, upstream: Upstream) -> None:
        is_live = self._node.image.is_live(upstream.node_id)
        owes_responses = upstream.owes_responses
        is_awaited = is_live and (owes_responses or upstream.silent_checks >= MAX_SILENT_CHECKS)
        upstream.silent_checks = upstream.silent_checks + 1 if is_awaited else 0

        reason = self._why_down(upstream)
        if reason is not None and (owes_responses or not is_live):
            if owes_responses:
                upstream.report(reason)
            upstream.close_links(reason)

        if upstream.silent_checks % CHECKS_PER_PROBE:
            return
        if upstream.probe is not None:
            upstream.probe.close("the probe has finished")
        upstream.probe = Link(upstream) if is_awaited else None
        if upstream.probe is not None:
            self._open(upstream.probe, upstream.node_id)  # any response to the probe resets silent_checks

    def _why_down(self, upstream: Upstream) -> str | None:
        if upstream.node_id == self._node.me.node_id:
            return None
        if not self._node.image.is_live(upstream.node_id):
            return "it is down"
        if upstream.silent_checks >= MAX_SILENT_CHECKS:
            return "there is no answer from {}:{}".format(*self._listener(upstream.node_id)[1])
        return None

    def _open(self, link: Link, node_id: int) -> None:
        key, address = self._listener(node_id)
        is_encrypted = protocol_of_key(key).endswith("SSL")
        if node_id != self._node.me.node_id and self._node.cluster.may_have_moved(node_id):
            link.close("it can't be found by its name")
        elif is_encrypted and self._tls is None:
            link.close("its listener uses TLS, and no port of this node does")
        else:
            link.open(address, self._tls if is_encrypted else None)

    def _listener(self, node_id: int) -> tuple[str, HostPort]:
        """The key and address of the listener that links to this node use."""
        if node_id == self._node.me.node_id:
            return min(self._own_addresses.items(), key=lambda named: self._rank(named[0]))
        node = self._node.image.nodes[node_id]
        addresses = {key: node.listeners.get(network_key(key)) or node.listeners[key] for key in listener_keys(node)}
        return min(addresses.items(), key=lambda named: (is_loopback(named[1][0]), self._rank(named[0])))

    def _rank(self, key: str) -> tuple[bool, bool, bool]:
        """A sort key that puts the preferred listener first.

        Listeners with TLS come first if TLS is preferred. Ties go to a listener with the gateway's protocol, and then
        to one that matches the gateway in using TLS or not.
        """
        protocol = protocol_of_key(key)
        is_encrypted = protocol.endswith("SSL")
        lacks_tls = self._prefers_tls and not is_encrypted
        return lacks_tls, protocol != self._protocol, is_encrypted != self._protocol.endswith("SSL")


def _on_this_machine(address: HostPort) -> HostPort:
    host, port = address
    return ("::1" if ":" in host else "127.0.0.1", port) if is_wildcard(address) else address


class Links:
    """The links of one client connection.

    Links aren't shared, because one client's waiting request would block the others.
    """

    def __init__(self, upstreams: Upstreams, connection: Connection) -> None:
        self._connection = connection
        self.upstreams = upstreams
        self.is_closed = False
        self._by_node: dict[int, Link] = {}

    def to(self, node_id: int) -> Link:
        """Return the link to a node. A link that has failed is replaced."""
        link = self._by_node.get(node_id)
        if link is None or link.failure is not None:
            client = Client(self._connection.principal, self._connection.client_host)
            link = self._by_node[node_id] = self.upstreams.new_link(node_id, client)
            if self.is_closed:
                self.close()
        return link

    def close(self) -> None:
        """Close all links, for good."""
        self.is_closed = True
        while self._by_node:
            self._by_node.popitem()[1].close("the client has left")

    def end(self) -> None:
        """Close the links because the node is stopping. This implements `WaitingFetch`."""
        self.close()
