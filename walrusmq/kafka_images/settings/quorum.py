"""Turns Kafka's controller quorum into ``join``, so that the nodes of one Kafka cluster form one cluster here."""

import hashlib
import re
import socket

from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup
from walrusmq.kafka_images.settings.guards import may_be_protected
from walrusmq.kafka_images.settings.ports import Port, ports_in
from walrusmq.runtime.network.address import Address, is_loopback

VOTERS = "controller.quorum.voters"
SERVERS = "controller.quorum.bootstrap.servers"
#: The brokers reach each other on this port. Kafka's set-ups don't use it.
INTERNAL_PORT = 9500
JOIN_BY_HAND = (
    f"give each broker WALRUS_INTERNAL_LISTEN={ALL_INTERFACES}:{INTERNAL_PORT}, the same WALRUS_CLUSTER_SECRET and "
    f"WALRUS_JOIN=OTHER:{INTERNAL_PORT},..., and one of them WALRUS_JOIN_OR_FOUND=true. See docs/guides/from-kafka.md"
)
CHOOSE = f"If this is the only broker, set WALRUS_JOIN_OR_FOUND=true. For a cluster, {JOIN_BY_HAND}"

_MEMBER = re.compile(r"(?:([0-9]{1,10})@)?\[?([\w.:-]{1,255}?)\]?:([0-9]{1,5})")


def translate_quorum(setup: KafkaSetup) -> bool:
    """Translate the quorum, and return whether the cluster has other nodes.

    Raises SettingError if the settings don't say how to reach them.
    """
    roles = re.findall(r"\w+", setup.text("process.roles").lower())
    if roles == ["controller"]:
        raise setup.refusal(
            setup.entries["process.roles"],
            "makes this node only a controller, but here each node is a broker too: remove the controllers, and "
            f"keep the brokers. {CHOOSE}",
        )

    name = next((setting for setting in (VOTERS, SERVERS) if setting in setup.entries), None)
    if setup.has("join") or setup.has("join.or.found"):
        is_cluster = setup.has("join")
    elif name is not None:
        is_cluster = _join_quorum(setup, name, is_controller=roles != ["broker"])
    else:
        is_cluster = False

    setup.drop(VOTERS, SERVERS)
    return is_cluster


def _join_quorum(setup: KafkaSetup, name: str, *, is_controller: bool) -> bool:
    cause = setup.entries[name]
    members = _members(setup, name)
    listener = next((port for port in ports_in(setup) if port.is_for_controllers), None)

    # Find this node among the controllers.
    node_id = setup.in_force("node.id") or setup.text("broker.id")
    if name == SERVERS:
        own_keys = [key for key, address in members.items() if _is_mine(address, listener, setup)]
    else:
        own_keys = [key for key in members if key == node_id or (not node_id and len(members) == 1)]
    if not is_controller or len(own_keys) != 1:
        raise setup.refusal(cause, f"doesn't list this node as a controller, so it can't tell its cluster. {CHOOSE}")
    if len(members) == 1:
        return False

    # Each node joins the others, and only the first may create the cluster.
    own_key = own_keys[0]
    own_address = members[own_key] if listener is None else listener.address
    peers = [str(address) for key, address in members.items() if key != own_key]
    setup.imply("internal.listen", str(own_address), cause)
    setup.imply("join", ",".join(peers), cause)
    if own_key == min(members):
        setup.imply("join.or.found", "true", cause)

    if not setup.has("cluster.secret") and not is_loopback(own_address.host):
        imply_secret(setup, cause, sorted(members))
    return True


def _members(setup: KafkaSetup, name: str) -> dict[str, Address]:
    """The controllers by id, or by address where they have no ids."""
    members = {}
    for word in setup.text(name).replace(",", " ").split():
        parts = _MEMBER.fullmatch(word)
        if parts is None or (parts[1] is None) != (name == SERVERS):
            form = "host:port" if name == SERVERS else "id@host:port"
            raise setup.refusal(setup.entries[name], f"must be {form}, or several of these separated by commas")
        members[parts[1] or word] = Address(parts[2], int(parts[3]))
    return members


def _is_mine(address: Address, listener: Port | None, setup: KafkaSetup) -> bool:
    if listener is not None and listener.address.port != address.port:
        return False

    named = {port.address.host for port in (*ports_in(setup), *ports_in(setup, "advertised.listeners"))}
    return is_loopback(address.host) or address.host in named or is_own_host(address.host)


def is_own_host(host: str) -> bool:
    """Whether a name or an address is this machine's."""
    try:
        socket.create_server((host, 0)).close()
    except OSError, UnicodeError:  # the name is unknown, or another machine's
        return False
    return True


def imply_secret(setup: KafkaSetup, cause: Entry, members: list[str]) -> None:
    """Derive ``cluster.secret`` from the quorum's settings, for a cluster without security.

    Anybody can compute this secret, just as anybody can reach Kafka's plaintext controllers. A secured cluster must set
    its own secret.
    """
    if may_be_protected(setup):
        raise setup.refusal(
            cause,
            "makes this node one of a cluster that has logins, TLS or ACLs. Nodes log in to each other with a secret: "
            "set WALRUS_CLUSTER_SECRET, the same on all nodes",
        )

    setup.imply("cluster.secret", hashlib.sha256(repr((setup.text("cluster.id"), members)).encode()).hexdigest(), cause)
    setup.warnings.append(
        f"anybody who reaches {setup.in_force('internal.listen')} can join this cluster, as in {setup.product} without "
        "authentication: set WALRUS_CLUSTER_SECRET, the same on all nodes"
    )
