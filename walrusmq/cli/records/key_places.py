"""Tells whether records lie in the partitions where producers will put their keys' next records. No I/O."""

import zlib

MAX_SAMPLES = 200
MAX_KEY_BYTES = 4096
"""Longer keys aren't sampled, since two of the hashes are computed in Python."""


class KeyPlaces:
    """A sample of keys with their partitions. With a wrong number of partitions, at least half of them don't fit."""

    def __init__(self) -> None:
        self._samples: set[tuple[bytes, int]] = set()
        self._verdicts: dict[int, bool] = {}
        """The results of `fit` since the latest new sample."""

    def __bool__(self) -> bool:
        return bool(self._samples)

    @property
    def is_full(self) -> bool:
        """Whether further keys make no difference."""
        return len(self._samples) >= MAX_SAMPLES

    def add(self, key: bytes, partition: int) -> None:
        """Note where a record goes."""
        if not self.is_full and 0 < len(key) <= MAX_KEY_BYTES and (key, partition) not in self._samples:
            self._samples.add((key, partition))
            self._verdicts.clear()

    def fit(self, partitions: int) -> bool:
        """Whether the default partitioner of Java, librdkafka or sarama puts them all there."""
        from walrusmq.client.partitioner import partition_for

        if partitions not in self._verdicts:
            self._verdicts[partitions] = any(
                all(choose(key, partitions) == partition for key, partition in self._samples)
                for choose in (partition_for, _by_crc32, _by_fnv1a)
            )
        return self._verdicts[partitions]


def _by_crc32(key: bytes, partitions: int) -> int:
    return zlib.crc32(key) % partitions


def _by_fnv1a(key: bytes, partitions: int) -> int:
    hashed = 0x811C9DC5
    for byte in key:
        hashed = ((hashed ^ byte) * 0x01000193) & 0xFFFFFFFF

    magnitude = min(hashed, (1 << 32) - hashed)  # of the hash as a signed number
    return magnitude % partitions
