"""A store whose partitions are written together, and so share the journal. Acknowledged records are tracked."""

import random
from collections import defaultdict
from pathlib import Path

from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import Image, a_partition, a_store, acknowledged, append, read_batches

from walrusmq.protocol.errors import KafkaError
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.sealing import seal
from walrusmq.segments.log.journal_files import JOURNAL_FILES


class WorstLuck(random.Random):
    """With this as its `chance`, a disk loses everything that wasn't synced."""

    def random(self):
        return 0.99

    def choice(self, options):
        return options[0]


class Journaled:
    def __init__(self, folder: Path, disk: CrashDisk | None = None, **settings: int) -> None:
        if disk is None:
            disk = CrashDisk(folder)
            disk.chance = WorstLuck()
        self.folder, self.disk, self._settings = folder, disk, settings
        self.images: dict[int, Image] = defaultdict(Image)
        self.acknowledged: dict[int, list[bytes]] = defaultdict(list)
        """The values in each partition's open segment."""
        self.store = None
        self._count = 0

    def start(self, **how: bool) -> Journaled:
        self.store = None
        self.store = a_store(self.folder, self.disk, **self._settings, **how)
        self._partitions: dict[int, Partition] = {}
        return self

    def __getitem__(self, index: int) -> Partition:
        if index not in self._partitions:
            self._partitions[index] = a_partition(self.store, self.images[index], index=index)
        return self._partitions[index]

    async def write(self, *indexes: int, size: int = 300) -> list[KafkaError | None]:
        """Append to these partitions in one iteration of the loop, and return the outcomes."""
        sent = []
        for index in indexes:
            self._count += 1
            value = (b"%d." % self._count).ljust(size, b"x")
            sent.append((index, value, append(self[index], value).end_offset))
        outcomes = []
        for index, value, end_offset in sent:
            outcomes.append(await acknowledged(self[index], end_offset))
            if outcomes[-1] is None:
                self.acknowledged[index].append(value)
        return outcomes

    async def flush(self) -> None:
        await self.store.background.run(self.store.resources.commit.journal.flush)

    async def roll(self, index: int) -> Path:
        """Seal the open segment, and return its file."""
        partition = self[index]
        path = Path(partition.log.file.path)
        partition.stop()
        sealed = await seal(partition)
        self.disk.exists(str(path))  # without power, no command records it
        self.images[index].roll(sealed)
        self.acknowledged[index].clear()
        partition.open_next(self.images[index].open, sealed)
        return path

    async def kill(self) -> None:
        await self._halt()
        self.disk.restart_process()

    async def cut_power(self) -> None:
        await self._halt()
        self.disk.power_on()

    async def _halt(self) -> None:
        self.disk.power_off()
        if self.store is not None:
            await self.store.stop()

    def stored(self, index: int) -> list[bytes]:
        """The values in the partition's open segment."""
        found, offset = [], self.images[index].open.first_offset
        while batches := read_batches(self[index], offset):
            found += [record.value for batch in batches for record in batch.records]
            offset = batches[-1].header.last_offset + 1
        return found

    def check(self) -> None:
        """Check that every partition begins with its acknowledged records."""
        for index, values in self.acknowledged.items():
            assert self.stored(index)[: len(values)] == values, f"partition {index} has lost records"

    def journal_sizes(self) -> list[int]:
        return [path.stat().st_size for name in JOURNAL_FILES if (path := self.folder / "topics" / name).exists()]
