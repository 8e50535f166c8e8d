"""Chooses a key's partition the same way as Kafka's own clients. The `accumulator` places records without a key."""

from __future__ import annotations

from functools import lru_cache
from struct import unpack_from

_SEED = 0x9747B28C
_MIX = 0x5BD1E995
_MASK = 0xFFFF_FFFF
MAX_REMEMBERED_KEYS = 1 << 14
"""How many keys' partitions are cached. Most producers reuse their keys, and hashing one takes microseconds."""


def murmur2(data: bytes) -> int:
    """The 32-bit hash that Kafka's clients use for keys.

    >>> murmur2(b"21")
    3321034988
    """
    length = len(data)
    hashed: int = (_SEED ^ length) & _MASK
    whole = length & ~3
    for word in unpack_from(f"<{length // 4}I", data):
        mixed = word * _MIX & _MASK
        hashed = (hashed * _MIX ^ (mixed ^ mixed >> 24) * _MIX) & _MASK
    if whole < length:
        hashed = (hashed ^ int.from_bytes(data[whole:], "little")) * _MIX & _MASK
    hashed = (hashed ^ hashed >> 13) * _MIX & _MASK
    return hashed ^ hashed >> 15


@lru_cache(MAX_REMEMBERED_KEYS)
def partition_for(key: bytes, partitions: int) -> int:
    """The partition for a key, given the partition count.

    >>> partition_for(b"customer-7", 12) == partition_for(b"customer-7", 12)
    True
    """
    return (murmur2(key) & 0x7FFF_FFFF) % partitions
