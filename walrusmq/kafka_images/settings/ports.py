"""Works out the listeners from Kafka's settings. An invalid list is skipped here, and `Settings.load` reports it."""

import re
from typing import NamedTuple

from walrusmq.broker.settings.listeners import PLAINTEXT, PROTOCOL_MAP
from walrusmq.broker.settings.sources import Source
from walrusmq.broker.settings.typed_values import ALL_INTERFACES, plain_text
from walrusmq.broker.settings.value_types import LOOPBACK, PLAIN_SCHEMES, AddressText, ListenersText, NamedAddress
from walrusmq.kafka_images.settings.given import KafkaSetup
from walrusmq.runtime.network.address import Address

_LISTENERS = ListenersText(AddressText(bare_port_host=LOOPBACK))


class Port(NamedTuple):
    """One of Kafka's listeners."""

    name: str
    address: Address
    protocol: str
    is_for_controllers: bool

    @property
    def is_protected(self) -> bool:
        """Whether it has TLS or logins."""
        return bool(re.search("SSL|SASL", self.protocol))


def ports_in(setup: KafkaSetup, setting: str = "listeners") -> list[Port]:
    """The entries of ``listeners`` or ``advertised.listeners`` that the node will have."""
    protocols = protocols_in(setup)
    for_controllers = re.findall(r"[\w-]+", setup.in_force("controller.listener.names").upper())

    ports = []
    for given, address in parse_listeners(setup.in_force(setting)):
        is_url_scheme = given.lower() in PLAIN_SCHEMES and given not in protocols
        name = PLAINTEXT if is_url_scheme else given
        ports.append(Port(name, address, protocols.get(name, name), is_for_controllers=name in for_controllers))
    return ports


def protocols_in(setup: KafkaSetup) -> dict[str, str]:
    """The protocols that are given for listeners' names."""
    return dict(re.findall(r"(?<![\w-])([\w-]++)\s*+:\s*+(\w++)", setup.in_force(PROTOCOL_MAP).upper()))


def imply_controller_listener(setup: KafkaSetup) -> None:
    """Treat a listener named CONTROLLER as the controller's listener, if the quorum's addresses use its port.

    Some images set ``controller.listener.names`` in their built-in file, so users leave it out.
    """
    if "listeners" not in setup.entries:
        return

    quorum = f"{setup.text('controller.quorum.voters')},{setup.text('controller.quorum.bootstrap.servers')}"
    for port in ports_in(setup):
        if port.name == "CONTROLLER" and str(port.address.port) in re.findall(r":([0-9]++)", quorum):
            setup.imply("controller.listener.names", port.name, setup.entries["listeners"])


def imply_listeners(setup: KafkaSetup) -> None:
    """Derive ``listeners`` as Apache's and Confluent's images do: all interfaces, at each advertised port."""
    advertised = setup.entries.get("advertised.listeners")
    if advertised is not None and advertised.source is Source.KAFKAS_VARIABLE and not setup.is_bitnami:
        ports = ports_in(setup, "advertised.listeners")
        if ports and "listen" not in setup.own:
            setup.imply("listeners", ",".join(f"{port.name}://:{port.address.port}" for port in ports), advertised)


def name_advertised_hosts(setup: KafkaSetup, host: str | None) -> set[Address]:
    """Fill in the empty hosts in ``advertised.listeners``, where Kafka would use its host name. Returns the results.

    If ``host`` is None, such an entry stays, and each client is given the host that it connected to.
    """
    kept = []
    filled_in = set()
    for word in setup.text("advertised.listeners").replace(",", " ").split():
        parsed = parse_listeners(word)
        if host is None or not parsed or parsed[0].address.host != ALL_INTERFACES:
            kept.append(word)
        else:
            kept.append(f"{parsed[0].name}://{host}:{parsed[0].address.port}")
            filled_in.add(Address(host, parsed[0].address.port))

    if kept:
        setup.rewrite("advertised.listeners", ",".join(kept))
    else:
        setup.consume("advertised.listeners")
    return filled_in


def parse_listeners(text: str) -> tuple[NamedAddress, ...]:
    """Parse listeners exactly as the setting does. A listener that was missed here would start unprotected."""
    try:
        return _LISTENERS.parse(plain_text("listeners", _LISTENERS, text))
    except ValueError:
        return ()
