"""Keeps a consumer from bouncing between nodes. No I/O.

A *referral* tells a consumer to read from another node. If the consumer comes back without having read anything, that
node has refused it, can't be reached, or is unknown to it. The referrals then pause, for twice as long each time.
"""

from dataclasses import dataclass

from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.segments.segment import PartitionKey

FIRST_PAUSE_S = 1.0
MAX_PAUSE_S = 60.0
#: The limit on tracked partitions per connection. Over this limit, the oldest is forgotten.
MAX_REFERRALS = 50_000


@dataclass(slots=True)
class _Referral:
    node_id: int
    offset: int
    pause_s: float = 0.0
    paused_until_s: float | None = None


class Referrals:
    """The last referral of each partition on one connection."""

    __slots__ = ("_last",)

    def __init__(self) -> None:
        self._last: BoundedDict[PartitionKey, _Referral] = BoundedDict(MAX_REFERRALS)

    def admit(self, key: PartitionKey, offset: int, node_id: int, now_s: float) -> bool:
        """Whether to refer a consumer that asks for this offset to that node. If so, the referral is recorded."""
        last = self._last.get(key)
        if last is None or last.node_id != node_id or (last.paused_until_s is None and offset != last.offset):
            self._last[key] = _Referral(node_id, offset)
            return True

        if last.paused_until_s is None:
            last.pause_s = min(max(2 * last.pause_s, FIRST_PAUSE_S), MAX_PAUSE_S)
            last.paused_until_s = now_s + last.pause_s
        if now_s < last.paused_until_s:
            return False

        self._last[key] = _Referral(node_id, offset, last.pause_s)
        return True
