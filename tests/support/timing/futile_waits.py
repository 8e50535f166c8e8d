"""Shortens a node's waits where nothing can come. Each cluster would spend a second or more in them."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from walrusmq.broker.node import Node
from walrusmq.broker.object_store.assembly import LAST_SNAPSHOT_S

MOMENT_S = 0.02
CLOSING_TURNS = 10
"""Enough iterations of the event loop for a node to notice the connections that another has just closed."""


class ShortWaits:
    """Patches that hold while anybody uses them. Nodes start and stop side by side, so the uses don't nest."""

    def __init__(self, limits: dict[str, float]) -> None:
        self._limits = limits
        self._users = 0
        self._patch = pytest.MonkeyPatch()

    @contextmanager
    def __call__(self, is_wanted: bool = True) -> Iterator[None]:
        if is_wanted and not self._users:
            for name, value in self._limits.items():
                self._patch.setattr(name, value)
        self._users += is_wanted
        try:
            yield
        finally:
            self._users -= is_wanted
            if not self._users:
                self._patch.undo()


nobody_calls = ShortWaits({"walrusmq.broker.cluster.founding.LOCAL_WAIT_S": 0.0})
"""For the start of a cluster's first node, which would listen for the other members."""

no_clients_left = ShortWaits(
    {
        "walrusmq.broker.stopping.partition_mover.FORWARD_S": 0.0,
        "walrusmq.broker.stopping.partition_mover.REDIRECT_S": 0.0,
        "walrusmq.broker.stopping.controlled_shutdown.STOPPING_TOGETHER_S": 0.0,
    }
)
"""For the end of a cluster, whose nodes would go on serving while their clients move."""

no_majority_left = ShortWaits(
    {
        "walrusmq.broker.stopping.sequence.MOVE_ACTIVE_S": MOMENT_S,
        "walrusmq.broker.stopping.sequence.MARK_S": MOMENT_S,
        "walrusmq.broker.stopping.sequence.ROLLOVERS_GRACE_S": MOMENT_S,
        "walrusmq.broker.stopping.sequence.LEAVE_TIMEOUT_S": MOMENT_S,
        "walrusmq.broker.settings.store_settings.STORE_STOP_S": LAST_SNAPSHOT_S + MOMENT_S,
    }
)
"""For a stop in which no command can be committed. The node still takes each step, and stores its last snapshot."""


async def lacks_majority(node: Node) -> bool:
    """Whether too few voters are connected to this node to commit a command."""
    if (multi_node := node.cluster._multi_node) is None:
        return False
    for _ in range(CLOSING_TURNS):
        await asyncio.sleep(0)
    voters = node.log.core.configuration.voters
    up = [each for each in voters if each == node.node_id or multi_node.peers.transport.is_up(each)]
    return 2 * len(up) <= len(voters)
