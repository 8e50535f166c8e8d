"""One disk flips a bit or zeroes a sector in any byte of its logs, and then something has to read them.

These seeds lose no other disk, so every record must survive, and no consumer may get a byte that wasn't written.
"""

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

from simulation.brokers.checks import log_path
from simulation.brokers.machine import Machine
from simulation.brokers.records import Where

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.segments.log import verification
from walrusmq.segments.log.verification import FRESH_S

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

INTACT = "no consumer gets a damaged byte"

FRACTION = 0.25
"""The fraction of the seeds with replication that have bit rot."""
SECTOR_BYTES = 64
"""Sectors are scaled down like the logs."""
OFFSET, LENGTH, EPOCH = range(8), range(8, 12), range(12, 16)
"""The bytes of a batch that its checksum doesn't cover."""


class BitRot:
    """The faults take a machine and a duration, like those of `Faults`."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self._chance = world.random("bit rot")
        self.victim: Machine | None = None
        verification.FRESH_S = FRESH_S

    def begin(self) -> dict[Callable[[Machine, int], object], int]:
        """Return the faults for this seed, if it has any. They replace all others that lose a disk."""
        if self._world.plan.copies == 1 or self._chance.random() >= FRACTION:
            return {}
        self.choose(self._chance.choice(self._world.in_service))
        return {self.rot_bits: 12, self.rot_bits_before_a_start: 4, self.rot_bits_before_a_failover: 6}

    def choose(self, victim: Machine) -> None:
        """Give this machine the bad disk. Reads see its damage at once, as if there were no page cache."""
        verification.FRESH_S = 0.0
        self.victim = victim

    def rot_bits(self, *_: object) -> None:
        """Damage about half of the victim's logs, which consumers, compaction, uploads and repairs keep reading."""
        if self._world.sick_disks.is_another_unreadable(self.victim):
            return
        for topic, index, partition in self._world.checks.image.partitions():
            for segment in (*partition.sealed, partition.open):
                path = log_path(topic, index, segment)
                if self.victim.disk.content(path) and self._chance.random() < 0.5:
                    self._rot(path, self._has_proof(path))

    def rot_bits_before_a_start(self, _: Machine, duration_us: int) -> None:
        faults = self._world.faults
        self._chance.choice([faults.kill, faults.stop, faults.cut_power])(self.victim, duration_us)
        self.rot_bits()

    def rot_bits_before_a_failover(self, machine: Machine, duration_us: int) -> None:
        """Also kill a node, so that the victim may have to copy its damaged logs or load a coordinator from them."""
        self.rot_bits()
        self._world.faults.kill(machine, duration_us)

    def _has_proof(self, path: str) -> bool:
        """Whether a wrong offset is detectable. It isn't in a compacted log from the object store."""
        is_compacted = "-" in path.rpartition("/")[2]
        return not is_compacted or self._world.plan.local_retention_bytes is None

    def _rot(self, path: str, has_proof: bool) -> None:
        chance, size = self._chance, len(self.victim.disk.content(path))
        if chance.random() < 0.25:
            self.zero_sector(path, chance.randrange(size))
            return
        starts = self._world.damage.batch_starts(self.victim, path) or [0]
        start = chance.choice([starts[-1], chance.choice(starts)])
        field = chance.choice([OFFSET, OFFSET[-1:], LENGTH, EPOCH, range(HEADER_BYTES), range(size - start)])
        position = start + chance.choice(field)
        if position < size and (has_proof or all(position - each not in OFFSET for each in starts)):
            self.flip(path, position, chance.choice([0, chance.randrange(8)]))

    def flip(self, path: str, position: int, bit: int) -> None:
        flipped = self.victim.disk.content(path)[position] ^ 1 << bit
        self._change(path, position, bytes([flipped]), f"bit {bit} of byte {position} flipped in")

    def zero_sector(self, path: str, position: int) -> None:
        start = position - position % SECTOR_BYTES
        self._change(path, start, bytes(SECTOR_BYTES), f"a zeroed sector at byte {start} of")

    def _change(self, path: str, position: int, data: bytes, what: str) -> None:
        machine, records = self.victim, self._world.checks.records
        self._world.damage.record_harm(machine, path, what)
        records.lose(machine, records.all)
        file = machine.disk.find(path)
        for content in (file.cached, file.stable):
            content[position : position + len(data)] = data[: max(0, len(content) - position)]

    def check_fetched(self, where: Where, data: bytes) -> None:
        """Check the checksums, lengths and epochs of fetched batches. `Checks.read` checks their offsets."""
        if self.victim is None:
            return
        checks = self._world.checks
        try:
            headers = [each.header for each in decode_batches(data)]
        except KafkaError as error:
            checks.fail(INTACT, f"a consumer of {where} gets this error: {error}")
            return
        if sum(header.size_bytes for header in headers) != len(data):
            checks.fail(INTACT, f"a consumer of {where} gets a part of a batch")
        chain = [checks.partition(where).open, *reversed(checks.partition(where).sealed)]
        for header in () if checks.has_lost_data else headers:
            segment = next((each for each in chain if each.first_offset <= header.base_offset), None)
            spans = getattr(segment, "spans", [(segment.leader_epoch, 0, sys.maxsize)] if segment else [])
            # There is none if compaction has removed the batch's segment meanwhile.
            epochs = [epoch for epoch, first, end in spans if first <= header.base_offset < end]
            if header.record_count and epochs not in ([], [header.partition_leader_epoch]):
                checks.fail(INTACT, f"a consumer of {where} gets {header} from {segment}")
