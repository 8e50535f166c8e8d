"""Measures the bytes that clients produce and fetch against their quotas (KIP-13, KIP-55). It has no I/O."""

from typing import NamedTuple

from walrusmq.broker.metadata.quotas import DEFAULT, Entity, Quotas
from walrusmq.runtime.limits.bounded_dict import BoundedDict

PRODUCER_BYTE_RATE = "producer_byte_rate"
CONSUMER_BYTE_RATE = "consumer_byte_rate"
#: A client that has been idle may use this many seconds of its quota at once.
BURST_S = 1.0
#: The limit on meters, each of about 150 bytes. The least recently used meter is evicted first.
MAX_METERS = 50_000


class Quota(NamedTuple):
    """The limit that applies to a client."""

    bytes_per_s: float
    meter: int
    """The key of the meter, the same for all clients under one limit. It is a hash, since a client id can be 32 KB."""


def find_quota(quotas: Quotas, key: str, user: str, client_id: str) -> Quota | None:
    """Return the most specific quota for a client, in Kafka's order of precedence.

    A default quota applies to each user or client id separately.
    """
    for for_user in (user, DEFAULT, None):
        for for_client in (client_id, DEFAULT, None):
            limit = quotas.get(Entity(for_user, for_client), {}).get(key)
            if limit is not None:
                shared_by = None if for_user is None else user, None if for_client is None else client_id
                return Quota(limit, hash((key, *shared_by, limit)))  # a changed limit starts a fresh meter
    return None


class Meters:
    """One node's meters. A meter is the time at which a client would have transferred its bytes at the allowed rate."""

    def __init__(self) -> None:
        self._paid_at_s: BoundedDict[int, float] = BoundedDict(MAX_METERS)

    def __len__(self) -> int:
        return len(self._paid_at_s)

    def charge(self, quota: Quota, size_bytes: int, now_s: float) -> float:
        """Count bytes, and return how many seconds the client must pause."""
        paid_at_s = max(self._paid_at_s.get(quota.meter, now_s), now_s) + size_bytes / quota.bytes_per_s
        self._paid_at_s[quota.meter] = paid_at_s
        return self.pause_s(quota, now_s)

    def pause_s(self, quota: Quota, now_s: float) -> float:
        """How long it takes until the client is within its quota again."""
        return max(0.0, self._paid_at_s.get(quota.meter, now_s) - now_s - BURST_S)
