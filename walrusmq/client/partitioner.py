"""Chooses a key's partition the same way as Kafka's own clients. The producer itself places records without a key.

Python needs microseconds to hash a key. So keys of one length can be hashed together, each in a *lane* of one long
integer. A lane has 64 bits, which hold the product of two 32-bit words. A single key is an integer with one lane.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from struct import unpack

_SEED = 0x9747B28C
_MIX = 0x5BD1E995
_WORD = 0xFFFF_FFFF
_POSITIVE = 0x7FFF_FFFF
WORD_BYTES = 4
LANE_BYTES = 8
MIN_LANES = 8
"""Fewer keys are hashed faster one by one."""
MAX_REMEMBERED_KEYS = 1 << 14
"""How many keys' hashes are cached. Most producers reuse their keys."""


def murmur2(data: bytes) -> int:
    """The 32-bit hash that Kafka's clients use for keys.

    >>> murmur2(b"21")
    3321034988
    """
    count, tail_bytes = divmod(len(data), WORD_BYTES)
    whole = count * WORD_BYTES
    tail = int.from_bytes(data[whole:], "little") if tail_bytes else None
    return _hash_lanes(unpack(f"<{count}I", data[:whole]), tail, len(data), ones=1)


def _murmur2_of_all(keys: Sequence[bytes]) -> int:
    """The hashes of keys of one length, each in its lane."""
    length = len(keys[0])
    joined = b"".join(keys)

    words = []
    for start in range(0, length, WORD_BYTES):
        lanes = bytearray(LANE_BYTES * len(keys))
        for at in range(start, min(start + WORD_BYTES, length)):
            lanes[at - start :: LANE_BYTES] = joined[at::length]
        words.append(int.from_bytes(lanes, "little"))

    tail = words.pop() if length % WORD_BYTES else None
    ones = int.from_bytes((1).to_bytes(LANE_BYTES, "little") * len(keys), "little")
    return _hash_lanes(words, tail, length, ones)


def _hash_lanes(words: Iterable[int], tail: int | None, length: int, ones: int) -> int:
    """``ones`` has a 1 in each lane. A shift moves bits into the next lane's upper half, which the mask then clears."""
    mask = _WORD * ones
    hashed = ((_SEED ^ length) & _WORD) * ones
    for word in words:
        mixed = word * _MIX & mask
        hashed = (hashed * _MIX ^ ((mixed ^ mixed >> 24) & mask) * _MIX) & mask

    if tail is not None:
        hashed = (hashed ^ tail) * _MIX & mask
    hashed = ((hashed ^ hashed >> 13) & mask) * _MIX & mask
    return (hashed ^ hashed >> 15) & mask


class Hashes(dict[bytes, int]):
    """The positive hash of each key. Unlike an LRU cache, a plain dict can be filled in bulk, and by any thread."""

    def __missing__(self, key: bytes) -> int:
        if len(self) >= MAX_REMEMBERED_KEYS:
            self.clear()

        hashed = self[key] = murmur2(key) & _POSITIVE
        return hashed


HASHES = Hashes()


def hash_ahead(keys: Sequence[bytes | None]) -> None:
    """Put the keys of many records into `HASHES` at once."""
    if len(keys) < MIN_LANES:
        return

    new = {key for key in keys[:MAX_REMEMBERED_KEYS] if key and key not in HASHES}
    if len(HASHES) + len(new) > MAX_REMEMBERED_KEYS:
        HASHES.clear()

    by_length = defaultdict(list)
    for key in new:
        by_length[len(key)].append(key)

    for alike in by_length.values():
        if len(alike) >= MIN_LANES:
            lanes = _murmur2_of_all(alike).to_bytes(LANE_BYTES * len(alike), "little")
            HASHES.update(zip(alike, map(_POSITIVE.__and__, unpack(f"<{len(alike)}Q", lanes)), strict=True))


def partition_for(key: bytes, partitions: int) -> int:
    """The partition for a key, given the partition count.

    >>> partition_for(b"customer-7", 12) == partition_for(b"customer-7", 12)
    True
    """
    return HASHES[key] % partitions
