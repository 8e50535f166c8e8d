"""Producers of placed batches, which name their offsets and have gaps, as ``copy`` sends them."""

from typing import TYPE_CHECKING, Any

from simulation.brokers.checks import KEEPS_OFFSET, NO_SURPRISE
from simulation.brokers.clients import NOT_WRITTEN, UNKNOWN, Consumer, Producer
from simulation.brokers.records import Sent, Where
from support.wire.placing import placed_batch

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.batch import Record

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

FRACTION = 0.25
"""The fraction of the seeds that have a `Placer` for each partition."""
GAPS = (0, 0, 1, 2, 7, 5_000, 2**29)
"""The lengths of the gaps before and after a record."""


def placers_of(world: BrokerWorld) -> list[Placer]:
    if world.random("has placers").random() >= FRACTION:
        return []
    return [Placer(world, f"placer {where[0]}/{where[1]}", where) for where in world.partitions]


class Placer(Producer):
    """Places batches at the end that it has last seen. Other producers often get there first."""

    def __init__(self, world: BrokerWorld, name: str, where: Where) -> None:
        super().__init__(world, name, where)
        self._reader = Consumer(world, f"eyes of {name}", where)
        self._firsts: dict[Sent, int] = {}
        """The first offset of each batch."""

    async def produce(self, count: int) -> bool:
        if (end := await self._reader.find_end()) is None:
            return False

        self._rounds += 1
        batches = []
        for _ in range(count):
            record = self._new(f"{self.name} in round {self._rounds}")
            first = self._firsts[record] = end
            offset = first + self.chance.choice(GAPS)
            end = offset + 1 + self.chance.choice(GAPS)

            record.placed_at = offset if self.chance.random() < 0.7 else None
            content = Record(offset, self.world.clients.now_ms(), record.key, record.mark.encode())
            batches.append((record, placed_batch([] if record.placed_at is None else [content], first, end)))

        codes = await self._send(batches)
        for (record, _), code in zip(batches, codes, strict=True):
            if code in (*NOT_WRITTEN, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER):
                self.checks.refused(record, code)
            elif code and code not in UNKNOWN:
                self.checks.fail(NO_SURPRISE, f"{record} got error {code}")

        if any(codes):
            await self.back_off()
        return not any(codes)

    def _acknowledged(self, record: Sent, part: Any) -> None:
        self.world.statistics.placed_batches += 1
        if part.base_offset != self._firsts[record]:
            self.checks.fail(KEEPS_OFFSET, f"a batch for offset {self._firsts[record]} is at {part.base_offset}")
        if record.placed_at is not None:
            self.checks.promise(record, record.placed_at, "acknowledged")
