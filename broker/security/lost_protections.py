"""Refuses a start or a restore whose settings leave out a protection that the data has had.

A node's *profile* in the metadata lists its protections. Only a stated setting turns one off, because settings get
lost: a file isn't named, or a container is made again without its variables. Closing a port turns nothing off.
"""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.command_encoding import UnreadableCommand, command_class, decode_command
from walrusmq.broker.metadata.commands import RegisterNode
from walrusmq.broker.metadata.own_protections import (
    AUTHORIZER,
    NODE_TLS,
    SOME_LOGINS,
    ports_with_logins,
    protections_of,
    serves_http_beyond_loopback,
)
from walrusmq.broker.metadata.profiles import NodeProfile, SetProfile
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.listeners import GATEWAY
from walrusmq.consensus.entry import KIND_COMMAND
from walrusmq.runtime.network.address import is_loopback

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.node_parts import NodeParts


def check_stored_log(parts: NodeParts) -> None:
    """Compare the settings with the last profile in this node's own log. Raises SettingError.

    This needs no other node. A node that has lost its settings may be unable to reach any.
    """
    # A member hasn't applied its whole log yet, so the ACLs in its image may be outdated.
    is_alone = parts.proposer.log.is_alone
    has_acls = is_alone and bool(parts.image.acls.rules)
    _refuse_losses(parts.settings, "this node has had", [_last_profile(parts)], has_acls=has_acls, is_alone=is_alone)


async def check_cluster(parts: NodeParts) -> None:
    """Compare them with what the cluster knows, since a log can be lost or old. Call this once the node is registered.

    Raises SettingError, KafkaError.
    """
    node = parts.image.nodes[parts.me.node_id]
    former = node.former_profile
    is_alone = len(parts.image.nodes) == 1
    try:
        _refuse_losses(parts.settings, "this node has had", [former], has_acls=False, is_alone=is_alone)
    except SettingError:
        # The registration has replaced the profile, so the next start would find nothing missing.
        assert former is not None
        await parts.proposer.propose(SetProfile(node_id=node.id, incarnation=node.incarnation, profile=former))
        raise

    _refuse_losses(parts.settings, "the cluster has", [], has_acls=bool(parts.image.acls.rules), is_alone=is_alone)


def check_restored(image: ClusterImage, settings: Settings) -> None:
    """Compare the settings with those of the nodes in a snapshot. Raises SettingError."""
    profiles = [node.profile for node in image.nodes.values()]
    _refuse_losses(settings, "the stored cluster had", profiles, has_acls=bool(image.acls.rules), is_alone=True)


def _refuse_losses(
    settings: Settings, who: str, profiles: Iterable[NodeProfile | None], *, has_acls: bool, is_alone: bool
) -> None:
    former = {name for profile in profiles if profile is not None for name in profile.protections}
    if has_acls:
        former.add(AUTHORIZER)
    former -= set(_of_closed_ports(settings, former, is_alone=is_alone))

    lost = [each for each in protections_of(settings) if each.name in former and not (each.is_on or each.is_stated)]
    if lost:
        names = "; ".join(each.name for each in lost)
        ways = " and ".join(dict.fromkeys(each.way_off for each in lost))
        raise SettingError(
            f"{who} protections that these settings lack ({names}): give the node its security settings. To go without "
            f"them, set {ways}"
        )


def _of_closed_ports(settings: Settings, former: set[str], *, is_alone: bool) -> Iterator[str]:
    """The protections that have nothing left to protect."""
    # A member also connects to the other nodes, wherever it listens itself.
    if is_alone and is_loopback(settings.internal_listen.host):
        yield NODE_TLS

    # A gateway's logins cover the HTTP ports too.
    is_local = all(is_loopback(port.address.host) for port in settings.protection.ports)
    is_gateway_closed = settings.gateway_listen is None and ports_with_logins(former) == {GATEWAY}
    if is_gateway_closed and is_local and not serves_http_beyond_loopback(settings):
        yield SOME_LOGINS


def _last_profile(parts: NodeParts) -> NodeProfile | None:
    """The newest one, even if its entry isn't applied yet."""
    log = parts.proposer.log
    node_id = parts.me.node_id
    for entry in reversed(log.core.log.entries(log.applied_index + 1, log.core.log.last_index)):
        if entry.kind != KIND_COMMAND or command_class(entry.payload) not in (RegisterNode, SetProfile):
            continue

        try:
            command = decode_command(entry.payload)
        except UnreadableCommand:  # applying the entry reports it
            continue
        if isinstance(command, RegisterNode | SetProfile) and command.node_id == node_id and command.profile:
            return command.profile

    node = parts.image.nodes.get(node_id)
    return None if node is None else node.profile
