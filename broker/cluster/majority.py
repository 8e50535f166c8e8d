"""Tells whether a majority of the voters stays, or the whole cluster is stopping."""

from collections.abc import Callable, Set
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from walrusmq.broker.node_parts import NodeParts


def is_majority(node_ids: Set[int], voters: Set[int]) -> bool:
    return len(voters & node_ids) > len(voters) // 2


class Majority:
    """This node's view of the voters. The order of the stopping marks in the log decides whose stop ends a majority."""

    def __init__(self, parts: NodeParts, is_connected: Callable[[int], bool]) -> None:
        self._parts = parts
        self._image = parts.image
        self._lifecycle = parts.lifecycle
        self._is_connected = is_connected

    def staying_nodes(self) -> set[int]:
        """The nodes that are live, connected, and not stopping."""
        return set(filter(self._is_connected, self._unmarked_nodes()))

    @property
    def is_connected(self) -> bool:
        """Whether enough voters are there to commit a command, including those that are stopping."""
        return self._is_majority(set(filter(self._is_connected, self._image.nodes)))

    @property
    def stays(self) -> bool:
        """Whether the `staying_nodes` can go on by themselves."""
        return self._is_majority(self.staying_nodes())

    @property
    def may_stay(self) -> bool:
        """Like `stays`, but it also counts the live nodes to which this one has no connection."""
        return self._is_majority(self._unmarked_nodes())

    def is_cluster_stopping(self) -> bool:
        """Whether nodes are stopping, and no majority stays without them."""
        nodes = self._image.nodes.values()
        is_any_stopping = self._lifecycle.is_sure_to_stop or any(node.is_stopping for node in nodes)
        return is_any_stopping and not self.stays

    def _unmarked_nodes(self) -> set[int]:
        node_ids = {node.id for node in self._image.live_nodes if not node.is_stopping}
        return node_ids - {self._parts.me.node_id} if self._lifecycle.is_sure_to_stop else node_ids

    def _is_majority(self, node_ids: Set[int]) -> bool:
        return is_majority(node_ids, self._parts.proposer.log.configuration.voters)
