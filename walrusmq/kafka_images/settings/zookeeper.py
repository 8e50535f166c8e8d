"""Finds the other brokers of a set-up with ZooKeeper, which a node never asks.

The settings don't list the brokers. But Compose files usually name them after their ids: kafka1, kafka2 and so on. In
our image, such brokers join broker 1, which exists whether the ids begin at 0 or at 1. Any other broker that seems to
be one of several is refused, so that it doesn't silently run alone.
"""

import re
import socket
from collections.abc import Callable
from typing import NamedTuple

from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.kafka_images.settings.given import KafkaSetup
from walrusmq.kafka_images.settings.guards import may_be_protected
from walrusmq.kafka_images.settings.ports import ports_in
from walrusmq.kafka_images.settings.quorum import CHOOSE, INTERNAL_PORT, JOIN_BY_HAND, SERVERS, VOTERS, imply_secret
from walrusmq.runtime.network.address import Address, is_ip_address, is_loopback

ZOOKEEPER = "zookeeper.connect"
ZOOKEEPER_PORT = 2181
#: The settings that may have taken that port.
PORT_SETTINGS = ("listeners", "listen", "gateway.listen", "http.listen", "schema.registry.listen")
#: A value above 1 in any of these settings suggests a cluster of several brokers.
REPLICA_COUNTS = (
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
)

_NUMBERED_HOST = re.compile(r"\A([a-zA-Z][\w-]{0,255}?)([0-9]{1,3})([a-zA-Z_-]*+)(\..+)?")


class NumberedHost(NamedTuple):
    """The parts of a name such as ``kafka-01.example.com``."""

    before: str
    digits: str
    after: str
    domain: str

    def with_number(self, number: int) -> str:
        """The same name with another number."""
        width = len(self.digits) if self.digits.startswith("0") else 1
        return f"{self.before}{number:0{width}}{self.after}{self.domain}"


def find_other_brokers(setup: KafkaSetup, *, is_in_image: bool) -> None:
    """Add the settings that join the brokers. Raises SettingError if there seem to be others that can't be found."""
    if ZOOKEEPER not in setup.entries or any(map(setup.has, ("join", "join.or.found", VOTERS, SERVERS))):
        return

    broker_id = _number(setup.in_force("node.id") or setup.text("broker.id"))
    is_open = not may_be_protected(setup)
    host_of = _naming(setup, broker_id) if is_in_image and is_open and _may_open_port(setup) else None
    replicas = max(_number(setup.text(name)) for name in REPLICA_COUNTS)

    # Without replicas, broker 0 may well be the only one, so it runs alone. No cluster may form beside it.
    if host_of is not None and (replicas > 1 or (broker_id > 0 and not _exists(host_of(0)))):
        _join_first(setup, host_of, broker_id, replicas)
        return

    for name in ("broker.id", "node.id", *REPLICA_COUNTS):
        if (number := _number(setup.text(name))) > 1:
            why = (
                f"is {number}, so this looks like one of several brokers, which can't find each other through ZooKeeper"
            )
            raise setup.refusal(setup.entries[name], f"{why}. {CHOOSE}")

    # A container's name resolves only while it runs. So each broker looks, and the one that starts later refuses.
    if is_in_image and (sibling := next(filter(_exists, _sibling_names(setup, broker_id)), None)):
        why = f"may be shared with {sibling}, but brokers can't find each other through ZooKeeper"
        raise setup.refusal(setup.entries[ZOOKEEPER], f"{why}. {CHOOSE}")

    setup.warnings.append(
        f"ZooKeeper isn't used, so this node is a cluster of its own. If there are others, {JOIN_BY_HAND}"
    )


def _join_first(setup: KafkaSetup, host_of: Callable[[int], str], broker_id: int, replicas: int) -> None:
    cause = setup.entries[ZOOKEEPER]
    setup.imply("internal.listen", str(Address(_choose_interface(setup), INTERNAL_PORT)), cause)

    if broker_id != 1:
        setup.imply("join", f"{host_of(1)}:{INTERNAL_PORT}", cause)
        plan = f"joins {host_of(1)}"
    elif replicas >= 3:  # then broker 2 exists too. Asking it first prevents a second cluster after a lost volume.
        setup.imply("join", f"{host_of(2)}:{INTERNAL_PORT}", cause)
        setup.imply("join.or.found", "true", cause)
        plan = f"forms a cluster with {host_of(2)}"
    else:
        plan = f"lets {host_of(2)} and so on join it"
    setup.warnings.append(f"ZooKeeper isn't used, so this node goes by the brokers' names, and {plan}. {CHOOSE}")

    if not setup.has("cluster.secret"):
        # Brokers with different ZooKeepers are separate clusters, as in a demo of mirroring. They refuse each other.
        imply_secret(setup, cause, [host_of(1), *_identify_zookeeper(setup)])


def _identify_zookeeper(setup: KafkaSetup) -> list[str]:
    """Its root path and its servers, whatever their order and spelling."""
    servers, _, root = setup.text(ZOOKEEPER).partition("/")
    names = {server.strip().lower().removesuffix(f":{ZOOKEEPER_PORT}") for server in servers.split(",")}
    return [root.strip("/ "), *sorted(names)]


def _may_open_port(setup: KafkaSetup) -> bool:
    """Whether `INTERNAL_PORT` is free, and clients can reach the node from outside anyway."""
    taken = ",".join(map(setup.in_force, PORT_SETTINGS))
    if setup.has("internal.listen") or re.search(rf"(?<![^:,]){INTERNAL_PORT}\b", taken):
        return False
    return not all(map(is_loopback, _listening_hosts(setup)))


def _choose_interface(setup: KafkaSetup) -> str:
    """If the user has restricted the clients' ports to certain addresses, the nodes' port follows."""
    hosts = [host for host in _listening_hosts(setup) if not is_loopback(host)]
    is_restricted = all(is_ip_address(host) and host not in (ALL_INTERFACES, "::") for host in hosts)
    return hosts[0] if is_restricted else ALL_INTERFACES


def _listening_hosts(setup: KafkaSetup) -> list[str]:
    ports = ports_in(setup, "listen") + ports_in(setup)
    return [port.address.host for port in ports] or [ALL_INTERFACES]


def _numbered_hosts(setup: KafkaSetup) -> list[NumberedHost]:
    hosts = [port.address.host for port in ports_in(setup, "advertised.listeners")]
    hosts.append(setup.text("advertised.listener").partition(":")[0])
    return [NumberedHost(*parts.groups("")) for parts in map(_NUMBERED_HOST.fullmatch, hosts) if parts]


def _naming(setup: KafkaSetup, broker_id: int) -> Callable[[int], str] | None:
    """A function from a broker's id to its host, if this broker advertises a name with its own id and no domain."""
    fitting = (host for host in _numbered_hosts(setup) if int(host.digits) == broker_id and not host.domain)
    return next((host.with_number for host in fitting), None)


def _sibling_names(setup: KafkaSetup, broker_id: int) -> list[str]:
    """The names that the brokers before and after this one would have."""
    names = []
    for host in _numbered_hosts(setup):
        number = int(host.digits)
        if host.domain and number != broker_id:  # the number is a machine's
            continue

        for other in (number - 1, number + 1):
            if other >= 0 and not _is_other_cluster(setup, number, other, broker_id):
                names.append(host.with_number(other))
    return names


def _is_other_cluster(setup: KafkaSetup, number: int, other: int, broker_id: int) -> bool:
    """Whether the numbers are those of clusters: kafka2 with zookeeper2, as in a demo of mirroring."""
    address = re.sub(r":[0-9]+", "", setup.text(ZOOKEEPER))
    if list(map(_number, re.findall(r"[0-9]+", address))) != [number]:
        return False

    # Brokers 0 and 1 may share zookeeper1. Then that host exists, but zookeeper0 doesn't.
    parts = _NUMBERED_HOST.fullmatch(address.partition("/")[0])
    if number != broker_id or parts is None:
        return True
    return not _exists(parts[0]) or _exists(NumberedHost(*parts.groups("")).with_number(other))


def _number(text: str) -> int:
    """-1 if the text isn't a number."""
    return int(text) if re.fullmatch(r"[0-9]{1,10}", text) else -1


def _exists(host: str) -> bool:
    try:
        return bool(socket.getaddrinfo(host, None))
    except OSError, UnicodeError:
        return False
