"""A node's right to append. It is a single expiry time for all segments that the node leads."""

from collections.abc import Callable
from math import inf

ENDLESS = inf


class Lease:
    """The time until which the controller has promised not to give this node's partitions to another node.

    Every append checks it, so a process that was paused for too long writes nothing when it resumes. For that, the
    clock `now_s` must keep running while the machine is suspended.
    """

    __slots__ = ("is_paused", "now_s", "valid_until_s")

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.now_s = now_s
        self.is_paused = False
        """Whether only markers are appended, because of a last upload to the object store."""
        self.valid_until_s = ENDLESS
        """Infinite in a one-node cluster, because no other node could lead its segments."""

    @property
    def is_valid(self) -> bool:
        """Whether this node may append now."""
        return self.now_s() < self.valid_until_s
