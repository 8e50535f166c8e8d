"""Logs that a batch needs a codec which isn't installed. Most clients show only the error's code, not its advice."""

import logging

from walrusmq.protocol.records.compression import CodecMissing
from walrusmq.runtime.timing import clocks

logger = logging.getLogger("walrusmq.segments")

REPEAT_AFTER_S = 600.0
"""How long the same warning is suppressed. A client may cause it with every request."""

_quiet_until_s: dict[tuple[str, str], float] = {}
"""When each warning may be logged again. It is global, because all nodes in a process lack the same libraries."""


def warn_of(error: CodecMissing, consequence: str) -> None:
    """Log what to install, unless that was logged recently. `consequence` is a fixed text. Called on any thread."""
    key = (str(error), consequence)
    now_s = clocks.steady_s()
    if now_s >= _quiet_until_s.get(key, now_s):
        _quiet_until_s[key] = now_s + REPEAT_AFTER_S
        logger.warning("%s: %s", consequence, error)
