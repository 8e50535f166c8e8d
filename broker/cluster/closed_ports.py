"""Notices that a node is about to advertise the address of a port which it has closed since its last registration."""

import logging
from collections.abc import Mapping

from walrusmq.broker.cluster.registration import listener_keys, network_key
from walrusmq.broker.metadata.image_parts import NodeImage
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.runtime.network.address import HostPort, is_loopback

logger = logging.getLogger("walrusmq.cluster")

SHORTHAND = "advertised.listener"
REPLAY_TIMEOUT_S = 5.0
"""A member replays its log only once it hears from a controller. After this time, it goes on without the check."""


async def check_before_registering(parts: NodeParts, bound: Mapping[str, HostPort]) -> None:
    """Call `check_advertised` with this node's last registration. Raises SettingError."""
    settings = parts.settings
    if not settings.listeners or not any(listener.advertised for listener in settings.client_listeners):
        return

    log = parts.proposer.log
    stored_index = log.core.log.last_index

    def is_replayed() -> bool:
        return log.is_alone or log.applied_index >= min(stored_index, log.core.log.last_index)

    if await parts.lifecycle.unless_failed(log.wait_until(is_replayed, REPLAY_TIMEOUT_S)):
        check_advertised(settings, parts.image.nodes.get(parts.me.node_id), bound)


def check_advertised(settings: Settings, former: NodeImage | None, bound: Mapping[str, HostPort]) -> None:
    """Warn of such an address, since the user may have mapped it to the new port.

    Raises SettingError if `SHORTHAND` has passed on to a listener whose clients know another address, and the
    address is the closed port itself. A container's port mapping can't lead to a listener on loopback.
    """
    if former is None:
        return

    open_ports = {port for _, port in bound.values()}
    ports = {key: former.listeners.get(network_key(key), former.listeners[key])[1] for key in listener_keys(former)}
    closed = {former.listeners[key]: port for key, port in ports.items() if port not in open_ports}

    for index, listener in enumerate(settings.client_listeners):
        address = listener.advertised
        if address is None or address not in closed or address.port in open_ports or not listener.address.port:
            continue

        name = SHORTHAND if index == 0 and SHORTHAND not in settings.given_as else "advertised.listeners"
        problem = (
            f"{name} ({settings.origin(name)}) sends the clients of {listener.name} to {address}, which was the "
            f"address of port {closed[address]}. That port is closed now"
        )

        is_local = is_loopback(address.host) and is_loopback(listener.address.host)
        is_unmapped = is_local and address.port == closed[address]
        if is_unmapped and name == SHORTHAND and former.listeners.get(listener.key, address) != address:
            raise SettingError(f"{problem}: remove it, and give this listener's address in advertised.listeners")
        logger.warning("%s: change it, unless it leads to port %d", problem, listener.address.port)
