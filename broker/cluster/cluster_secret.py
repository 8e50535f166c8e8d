"""Chooses the secret that authenticates other nodes, and decides when it becomes mandatory.

A node is *protected* if it uses logins, certificates or ACLs. Its internal port must then be closed to outsiders too.
"""

import logging
import os
from collections.abc import Callable
from functools import cached_property

from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.transport.generated_secret import SECRET_NAME, GeneratedSecret
from walrusmq.consensus.transport.secret import Secret

logger = logging.getLogger("walrusmq.cluster")

# Warn if the secret is still optional after this time. Up-to-date members prove it much sooner.
WARN_AFTER_S = 10.0


class ClusterSecret:
    """A protected node always has a secret: the one in its settings, or else a `GeneratedSecret`."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._warn_at_s = parts.clock.monotonic() + WARN_AFTER_S

    @cached_property
    def secret(self) -> Secret | None:
        """The secret, if the node has any. Don't read this before the data folder is open."""
        settings = self._parts.settings
        if settings.cluster_secret is not None:
            previous = settings.previous_cluster_secret
            return Secret(settings.cluster_secret.text, None if previous is None else Secret(previous.text))
        if settings.protection.is_on or os.path.exists(os.path.join(settings.data_dir, SECRET_NAME)):
            return GeneratedSecret(settings.data_dir, is_protected=settings.protection.is_on)
        return None

    @property
    def is_required(self) -> bool:
        """Whether nobody gets in without the secret."""
        return self.secret is not None and self.secret.is_required

    def distrust_caller(self) -> None:
        """Require the cluster that has dialed this empty node to run as the same user, since any user can dial."""
        if isinstance(self.secret, GeneratedSecret):
            self.secret.distrust_other_users()

    def require_if_proven(self, drop_unproven: Callable[[], None]) -> None:
        """Require the secret if all members have proven it. Only a node that has registered knows all members."""
        parts = self._parts
        secret = self.secret
        if (
            not isinstance(secret, GeneratedSecret)
            or secret.is_required
            or not secret.is_protected
            or parts.me.incarnation < 0
        ):
            return

        others = {member.node_id for member in parts.proposer.log.configuration.members} - {parts.me.node_id}
        unproven = secret.unproven(others)
        if not unproven:
            secret.require()
            drop_unproven()
        elif parts.clock.monotonic() >= self._warn_at_s:
            self._warn_at_s = float("inf")
            logger.warning(
                "users of this machine can still pose as a member at internal.listen, because these nodes are down, "
                "unprotected or another user's: %s. See docs/reference/security.md#the-generated-cluster-secret",
                ", ".join(map(str, unproven)),
            )
