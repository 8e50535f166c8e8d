"""Readers that name their rack, follow each referral at once, and stay on their replica until it sends them away."""

import asyncio
from typing import TYPE_CHECKING, Any

from simulation.brokers.clients import Consumer
from simulation.brokers.records import Where
from simulation.brokers.transactions import CommittedReader
from simulation.brokers.wire import RETRY_S

from walrusmq.protocol.records.batch import decode_batches

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

ACKNOWLEDGED = "a reader gets only what all members have"
NO_BOUNCING = "no reader is sent from node to node without a pause"
NO_STARVING = "a reader on a follower gets every new record"
IN_RACK = "once the faults end, each reader is served in its rack"

MAX_REFERRALS = 20
"""In a row. Each node refers a reader once, and again whenever the partition's members change."""


class RackReader(Consumer):
    """Unlike real clients, it never returns to the leader by itself."""

    def __init__(self, world: BrokerWorld, name: str, where: Where, rack: str) -> None:
        super().__init__(world, name, where)
        self.rack = rack
        self.served_by: int | None = None
        """The node that has answered the last fetch itself."""
        self.has_reached_end = False
        self._preferred: tuple[int, str] | None = None
        self._referrals = 0

    async def run(self) -> None:
        """Read until the calm, and then on to the end. Then read the last record until that happens in the rack."""
        while not self.world.is_calm:
            await self.step()

        finder = Consumer(self.world, f"{self.name} for the end", self.where)
        while (end := await finder.find_end()) is None:
            pass
        while self.position < end:
            await self.fetch(1_000)
        self.has_reached_end = True

        while (nearby := self._members_in_rack()) and self.served_by not in nearby:
            if self.checks.partition(self.where).log_start_offset >= end:  # an idle reader moves with the next record
                return
            self.position = max(0, end - 1)
            await self.fetch(100)
            await asyncio.sleep(RETRY_S)

    async def find_end(self) -> int | None:
        """Do nothing: an error of the leader would make this reader leave its replica."""

    def _members_in_rack(self) -> list[int]:
        image = self.checks.image
        members = image.current_members(self.checks.partition(self.where))
        return [node_id for node_id in members if image.nodes[node_id].rack == self.rack]

    async def source(self) -> tuple[int, str]:
        return self._preferred or await self.leader(self.where)

    async def back_off(self) -> None:
        self._preferred = self.served_by = None
        self._referrals = 0
        await super().back_off()

    def is_referred(self, node_id: int, part: Any) -> bool:
        preferred = part.preferred_read_replica
        if preferred < 0:
            self.served_by = node_id
            self._referrals = 0
            self._check_acknowledged(node_id, self._unless_rotten(bytes(part.records or b"")))
            return False

        self.note(f"is referred from node {node_id} to node {preferred} at offset {self.position}")
        self._referrals += 1
        if self._referrals > MAX_REFERRALS:
            self.checks.fail(NO_BOUNCING, f"{self.name} got {self._referrals} referrals in a row")
        self.served_by = None
        self._preferred = preferred, self.checks.machine_of(preferred).host
        return True

    def _check_acknowledged(self, node_id: int, data: bytes) -> None:
        partition = self.checks.partition(self.where)
        members = {self.checks.machine_of(member).number for member in self.checks.image.current_members(partition)}
        records = [record for batch in decode_batches(data) if not batch.header.is_control for record in batch.records]
        if node_id != partition.open.leader:
            self.world.statistics.records_read_on_followers += len(records)

        for record in records:
            sent = next(self.checks.records.found_in(record.value))
            if record.offset >= partition.open.first_offset and not sent.is_forfeit and members - sent.written:
                self.checks.fail(ACKNOWLEDGED, f"node {node_id} shows {sent}, which only hosts {sent.written} have")


class CommittedRackReader(RackReader, CommittedReader):
    """Also learns how each transaction has ended."""


class RackReaders:
    """The readers of a world whose nodes have racks: one for each partition, and one more for its transactions."""

    def __init__(self, world: BrokerWorld) -> None:
        self.readers: list[RackReader] = []
        self._world = world
        self._tasks: list[Any] = []

    def start(self, rack: str | None = None) -> None:
        """Start the readers, in this rack or else in random ones."""
        world = self._world
        racks = [rack] if rack else [each for each in map(world.rack_of, world.machines) if each]
        kinds = (RackReader, CommittedRackReader) if world.plan.has_transactions else (RackReader,)
        for where in world.partitions if racks else ():
            for kind in kinds:
                name = f"{kind.__name__} {where[0]}/{where[1]}"
                self.readers.append(reader := kind(world, name, where, world.random(f"rack of {name}").choice(racks)))
                self._tasks.append(world.spawn(reader.run()))

    def behind(self, ends: dict[Where, int]) -> list[str]:
        """The readers that haven't read up to these offsets yet."""
        return [reader.name for reader in self.readers if reader.position < ends[reader.where]]

    def check_calm(self) -> None:
        """Wait until each reader has all promised records, and then until it reads in its rack."""
        world = self._world
        running = list(zip(self.readers, self._tasks, strict=True))
        world.run_until(lambda: [reader.name for reader, _ in running if not reader.has_reached_end], NO_STARVING)
        world.run_until(lambda: [reader.name for reader, task in running if not task.done()], IN_RACK)
