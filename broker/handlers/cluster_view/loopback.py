"""Decides which clients get a node's network address instead of an advertised loopback address."""

import logging

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.vicinity import Vicinity
from walrusmq.broker.settings.listeners import UNKNOWN, complete_address
from walrusmq.runtime.network.address import Address, HostPort, address_text, is_loopback
from walrusmq.runtime.network.sockets import is_wildcard

logger = logging.getLogger("walrusmq.connection")

REASONS = {
    Vicinity.INSIDE: "has connected to this node's network address",
    Vicinity.NEIGHBOUR: "is on this node's network",
    Vicinity.DISTANT: "is on another network",
}


def choose_address(context: Context, advertised: HostPort, network_address: HostPort) -> HostPort:
    """Which of a node's two addresses this client gets."""
    if advertised == network_address or not is_loopback(advertised[0]):
        return advertised
    if not _needs_network_address(context, advertised):
        return advertised

    report_guess(context, network_address, instead_of=advertised, reason=REASONS[context.connection.vicinity])
    return network_address


def report_guess(context: Context, told: HostPort, *, instead_of: HostPort, reason: str) -> None:
    """Log that a client gets another address, once for each reason."""
    if reason in context.node.view.reported_guesses:
        return

    context.node.view.reported_guesses.add(reason)
    logger.info(
        "the client at %s %s, so it and others like it are told %s instead of %s. To turn this off, set "
        "advertised.loopback.adapt=false",
        context.connection.peer_host,
        reason,
        address_text(*told),
        address_text(*instead_of),
    )


def _needs_network_address(context: Context, advertised: HostPort) -> bool:
    settings = context.node.settings
    if not settings.advertised_loopback_adapt:
        return False

    connection = context.connection
    match connection.vicinity:
        case Vicinity.HOST:
            return False
        case Vicinity.NEIGHBOUR:
            return True
        case Vicinity.INSIDE:
            is_same_port = advertised[1] == connection.local_port and is_wildcard(connection.port.address)
            return not (is_same_port and len(context.node.image.nodes) == 1)
        case Vicinity.DISTANT:
            # It may be an unknown runtime's host, so an address that the user has given stands.
            return not _is_given(context)


def _is_given(context: Context) -> bool:
    """Whether the user has said what this client's listener advertises."""
    settings = context.node.settings
    if context.is_gateway:
        return True

    own = Address(*complete_address(settings, context.connection.listener_name, UNKNOWN))
    return bool(own.host) and own not in settings.assumed_addresses
