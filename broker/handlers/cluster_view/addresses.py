"""The node addresses and partition leaders that are advertised to clients."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from walrusmq.broker.cluster.registration import network_key
from walrusmq.broker.handlers.cluster_view.loopback import choose_address
from walrusmq.broker.handlers.context import Context, NodeAddress
from walrusmq.broker.metadata.image import ClusterImage, TopicKey
from walrusmq.broker.settings.listeners import complete_address
from walrusmq.runtime.network.address import HostPort

NO_CONTROLLER = -1


class Leader(NamedTuple):
    """A partition's leader, as advertised to clients."""

    node_id: int
    epoch: int


NOBODY = Leader(-1, -1)


def node_addresses(context: Context, topic_ids: Iterable[bytes] = ()) -> list[NodeAddress]:
    """List the live nodes in the order of their ids, with their addresses for this client.

    Nodes without such an address are left out.

    The list ends with nodes that have just died, such as the former leaders of ``topic_ids``. ``listed_nodes.py``
    explains why.
    """
    if only := context.only_broker():
        return [only]
    image = context.node.image
    found = []
    dead = context.node.view.listed.dead_nodes(topic_ids, context.connection.is_librdkafka)
    for node in image.live_nodes + [image.nodes[node_id] for node_id in dead]:
        address = address_of(node.id, context)
        if address is not None:
            found.append(NodeAddress(node.id, *address, node.rack))
    return found


def address_of(node_id: int, context: Context) -> HostPort | None:
    """A node's address for this client, from the listener with the same name as the one that the client used.

    A client that can't use a loopback address, such as one in another container, gets the node's network address.
    """
    if node_id == context.node.me.node_id and not context.only_broker():
        return own_address(context)
    node = context.node.image.nodes.get(node_id)
    connection = context.connection
    address = None if node is None else node.listeners.get(connection.listener_name)
    if node is None or address is None:
        return None

    network_address = node.listeners.get(network_key(connection.listener_name), address)
    return choose_address(context, address, network_address)


def controller_for_clients(context: Context, addresses: Sequence[NodeAddress]) -> int:
    """The node to advertise as the controller: this one, if clients can reach it.

    Every node forwards controller requests to the real controller. Advertising the real one is riskier: it may have
    died a moment ago, and librdkafka keeps trying a dead controller for minutes. Kafka's brokers also name an arbitrary
    live broker.
    """
    own_id = context.node.me.node_id
    if any(address.node_id == own_id for address in addresses):
        return own_id
    return addresses[0].node_id if addresses else NO_CONTROLLER


def own_address(context: Context) -> HostPort:
    """This node's address for this client: the advertised one, or else the one by which the client reached us."""
    connection = context.connection
    reached_at = connection.local_host, connection.local_port
    advertised = complete_address(context.node.settings, connection.listener_name, reached_at)
    return choose_address(context, advertised, reached_at)


def addresses_of(node_ids: Iterable[int], context: Context) -> list[NodeAddress]:
    """This client's addresses for these nodes, without duplicates."""
    requested = set(node_ids)
    if only := context.only_broker():
        return [only] if any(map(context.node.image.is_live, requested)) else []
    return [address for address in node_addresses(context) if address.node_id in requested]


def is_cut_off(context: Context) -> bool:
    """Whether this node has lost contact with the controller.

    Always false for a gateway's client, which has no other broker to turn to.
    """
    return not context.node.store.resources.lease.is_valid and context.only_broker() is None


def leader_hint(context: Context, topic: TopicKey, index: int) -> Leader:
    """Return the leader to name in an error response (KIP-951), or NOBODY if this node `is_cut_off`.

    A node that is cut off may wrongly name itself, and librdkafka trusts a hint instead of refreshing its metadata.
    """
    return NOBODY if is_cut_off(context) else leader_of(context.node.image, topic, index)


def leader_of(image: ClusterImage, topic: TopicKey, index: int) -> Leader:
    """The partition's leader; NOBODY if there is no such partition, or it has no leader."""
    known = image.topic(topic)
    if known is None or not 0 <= index < len(known.partitions):
        return NOBODY
    partition = known.partitions[index]
    return Leader(partition.open.leader, partition.open.leader_epoch) if image.has_leader(partition) else NOBODY
