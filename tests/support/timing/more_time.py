"""Time limits of a node that have no setting, and that the tests raise because the machine may be busy."""

import importlib
import math

from support.waiting import PATIENCE_S

MORE_TIME = {
    # A busy machine can delay any write. A node would then log a warning and move its writes to a thread.
    "walrusmq.segments.leader.slow_writes.SLOW_WRITE_S": math.inf,
    "walrusmq.segments.leader.partition.SLOW_WRITE_S": math.inf,
    "walrusmq.segments.follower.follower_log.SLOW_WRITE_S": math.inf,
    # On a busy machine, a stop can take longer than a node waits for it.
    "walrusmq.broker.stopping.sequence.MAX_STOP_S": PATIENCE_S,
}


def give_more_time() -> None:
    """Raise the limits in this process. Use it as the ``prepare`` of a `BrokerProcess`."""
    for path, value in MORE_TIME.items():
        module, _, name = path.rpartition(".")
        setattr(importlib.import_module(module), name, value)
