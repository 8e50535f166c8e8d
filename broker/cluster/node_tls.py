"""Decides when TLS between nodes becomes mandatory, on a node that has it by default.

The default depends on a node's version and listeners, and those change one node at a time. So such a node also talks to
nodes without TLS, until each member's profile says that it has TLS.
"""

from collections.abc import Callable

from walrusmq.broker.metadata.own_protections import NODE_TLS
from walrusmq.broker.node_parts import NodeParts


def require_tls_if_common(parts: NodeParts, drop_plaintext: Callable[[], None]) -> None:
    """Refuse nodes without TLS once all members have it. Only a node that has registered knows all members."""
    settings = parts.settings
    credentials = parts.encryption.between_nodes
    is_stated = settings.security_inter_broker_protocol is not None or settings.allow_plaintext_nodes
    if credentials is None or is_stated or parts.me.incarnation < 0:
        return

    profiles = [node.profile for node in parts.image.nodes.values()]
    is_common = all(profile is not None and NODE_TLS in profile.protections for profile in profiles)
    if is_common and credentials.allows_plaintext:
        credentials.allows_plaintext = False
        drop_plaintext()
