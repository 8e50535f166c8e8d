"""Counts and logs the requests that the authorizer refuses."""

import logging

from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.security.authorizer import Authorizer
from walrusmq.broker.settings import Settings
from walrusmq.metrics.counters import Metrics
from walrusmq.protocol.acls import Operation, ResourceType
from walrusmq.runtime.limits.log_budget import LogBudget, LogInterval
from walrusmq.runtime.timing.clocks import Clock

logger = logging.getLogger("walrusmq.authorizer")

LINES_PER_S = 5
#: Clients retry, so the same denial is logged only this often.
REPEAT_S = 60.0
MAX_LOGGED_NAME_LENGTH = 255


def new_authorizer(settings: Settings, image: ImageState, metrics: Metrics, clock: Clock) -> Authorizer | None:
    """The authorizer that the settings ask for, with its denials counted and logged."""
    if settings.authorizer == "none":
        return None
    super_users = [name.strip() for name in (settings.super_users or "").split(";")]
    return Authorizer(image, super_users, settings.allow_everyone_if_no_acl_found, Denials(metrics, clock))


class Denials:
    """The callback through which the authorizer counts and logs each denial."""

    def __init__(self, metrics: Metrics, clock: Clock) -> None:
        self._metrics = metrics
        self._monotonic = clock.monotonic
        self._lines = LogBudget(LINES_PER_S)
        self._repeats = LogInterval(REPEAT_S)

    def __call__(self, principal: str, host: str, operation: Operation, kind: ResourceType, name: str) -> None:
        self._metrics.denials[kind.name.lower(), operation.name.lower()] += 1

        key = hash((principal, host, operation, kind, name))
        now_s = self._monotonic()
        if not self._repeats.is_due(now_s, key):
            return
        more = self._lines.admit(now_s)
        if more is None:
            return

        self._repeats.admit(now_s, key)
        resource = kind.name.lower().replace("_", " "), name[:MAX_LOGGED_NAME_LENGTH]
        logger.warning("denied %s on %s %r to %r from %s%s", operation.name, *resource, principal, host, more)
