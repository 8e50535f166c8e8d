"""What a file has on the medium, sector by sector. `crash_disk` and `lossy_disk` both lose data by this model."""

import random

SECTOR_BYTES = 512


class Sectors:
    """A file's content on the medium, and which sectors of its cached content differ from that."""

    def __init__(self) -> None:
        self.stable = bytearray()
        self.dirty: set[int] = set()

    def touch(self, start: int, end: int) -> None:
        if end > start:
            self.dirty.update(range(start // SECTOR_BYTES, (end - 1) // SECTOR_BYTES + 1))

    def sync(self, cached: bytes) -> None:
        self._keep(cached, self.dirty, len(cached))
        self.dirty.clear()

    def write_back_some(self, cached: bytes, chance: random.Random) -> None:
        """Write back some dirty sectors, as the OS may at any time. This only shows after an unsynced truncation."""
        sectors = {sector for sector in sorted(self.dirty) if chance.random() < 0.5}
        self._keep(cached, sectors, max(len(self.stable), len(cached)))
        self.dirty -= sectors

    def lose_some(self, cached: bytes, chance: random.Random) -> None:
        """Persist some of the dirty sectors. The file gets its old size, its new size or one in between."""
        low, high = sorted((len(self.stable), len(cached)))
        between = [start for start in (sector * SECTOR_BYTES for sector in self.dirty) if low < start < high]
        size = chance.choice(sorted({low, high, *between, chance.randint(low, high)}))
        likelihood = chance.choice([0.0, 0.5, 1.0])
        self._keep(cached, {sector for sector in sorted(self.dirty) if chance.random() < likelihood}, size)
        self.dirty.clear()

    def _keep(self, cached: bytes, sectors: set[int], size: int) -> None:
        for sector in sorted(sectors):
            start = sector * SECTOR_BYTES
            piece = cached[start : start + SECTOR_BYTES]
            self.stable.extend(bytes(max(0, start - len(self.stable))))
            self.stable[start : start + len(piece)] = piece
        del self.stable[size:]
        self.stable.extend(bytes(size - len(self.stable)))
