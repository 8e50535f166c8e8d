"""Decides when a node that has just started or failed may be chosen as a follower again. It does no I/O."""

import math
from collections.abc import Callable, Mapping

MAX_DOUBLINGS = 5
"""With the default ``replica.rejoin.ms``, a node that keeps failing is tried about every five minutes."""
MAX_EXTRA_S = 30.0
"""The limit on how much longer a node that failed recently is waited for."""
FORGIVEN_S = 600.0
"""If a node doesn't fail for this long after a backoff, its next backoff has the shortest length again."""


class Rejoins:
    """Tracks which nodes have recently started, or failed as followers of this node.

    A node that fails is avoided as a follower for ``replica.rejoin.ms``. Each further failure doubles that backoff, up
    to a limit. If ``min.insync.replicas`` needs it all the same, it gets more time.
    """

    def __init__(
        self, rejoin_s: Callable[[], float], steady_links_s: Callable[[], Mapping[int, float | None]] = dict
    ) -> None:
        """``rejoin_s`` gives ``replica.rejoin.ms``, in seconds.

        ``steady_links_s`` tells how long the link to each live node has been up, or None if it is down.
        """
        self._steady_links_s = steady_links_s
        self._rejoin_s = rejoin_s
        self._started_s: dict[int, float] = {}
        self._backoff_until_s: dict[int, float] = {}
        self._failures: dict[int, tuple[int, float]] = {}
        """By node: how often it has failed, and when its last backoff ends."""
        self._extra_s: dict[int, float] = {}

    def record_start(self, node_id: int, now_s: float) -> None:
        """Record that a node has registered, and forget its earlier failures."""
        self._started_s[node_id] = now_s
        self._backoff_until_s.pop(node_id, None)
        self._failures.pop(node_id, None)
        self._extra_s.pop(node_id, None)

    def forget_failures(self) -> None:
        """Forget all failures. This node has registered again, so it may have been the one that was cut off."""
        self._backoff_until_s.clear()
        self._failures.clear()

    def record_failure(self, node_id: int, now_s: float) -> None:
        """Record that a follower has lagged or refused a request. Further failures during its backoff are ignored."""
        if now_s < self._backoff_until_s.get(node_id, now_s):
            return

        proven_s = self._started_s.get(node_id, -math.inf) + self._rejoin_s()
        if now_s < proven_s:  # it may still be connecting, or checking its files
            self._backoff_until_s[node_id] = proven_s
            return

        count, ended_s = self._failures.get(node_id, (0, now_s))
        count = 0 if now_s - ended_s > FORGIVEN_S else min(count, MAX_DOUBLINGS)
        until_s = self._backoff_until_s[node_id] = now_s + self._rejoin_s() * 2**count
        self._failures[node_id] = count + 1, until_s

    def timed_out(self, node_id: int, waited_s: float) -> None:
        """Record that a node hasn't answered in this time. During its backoff, its timeouts are that much longer."""
        self._extra_s[node_id] = min(waited_s, MAX_EXTRA_S)

    def extra_s(self, node_id: int, now_s: float) -> float:
        """What to add to a timeout for this node. It grows with each timeout, so a slow node is never asked in vain."""
        return self._extra_s.get(node_id, 0.0) if now_s < self._backoff_until_s.get(node_id, now_s) else 0.0

    def backing_off(self, now_s: float) -> set[int]:
        """The nodes that have failed lately. They only become members if ``min.insync.replicas`` needs them."""
        return {node_id for node_id, until_s in self._backoff_until_s.items() if now_s < until_s}

    def unproven(self, now_s: float) -> set[int]:
        """The nodes in backoff, and those that are new or have a bad link. No segment is sealed just to add them."""
        started = {node_id for node_id, since_s in self._started_s.items() if now_s < since_s + self._rejoin_s()}
        return self.backing_off(now_s) | started | self._badly_linked(now_s)

    def _badly_linked(self, now_s: float) -> set[int]:
        """The nodes whose link is down, or has been up for less than their last backoff, as when it flaps."""
        return {
            node_id
            for node_id, steady_s in self._steady_links_s().items()
            if steady_s is None or steady_s < self._last_backoff_s(node_id, now_s)
        }

    def _last_backoff_s(self, node_id: int, now_s: float) -> float:
        count, ended_s = self._failures.get(node_id, (0, -math.inf))
        if now_s - ended_s > FORGIVEN_S:
            return 0.0
        return self._rejoin_s() * 2.0 ** (count - 1)
