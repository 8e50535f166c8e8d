"""Nodes in the test's own loop, on disks that can fail, with a topic ``t`` that has several replicas."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, produce, settings
from support.nodes.embedded_clusters import is_settled, voters
from support.processes.broker_process import free_address
from support.timing.futile_waits import no_clients_left, no_majority_left, nobody_calls
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.reading import only_partition, read_compacted

from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.node import Node
from walrusmq.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)

PATIENT = {**LONG_LEASES, "auto_leader_rebalance_enable": "false"}
"""With these settings, only the test changes a partition's leader and replicas."""


class Nodes(dict[int, Node]):
    """The running nodes by id. The first is the controller."""

    def __init__(self, folder: Path, given: dict[str, Any], racks: str = "") -> None:
        self.folder = folder
        self._racks = racks
        self.disks: dict[int, CrashDisk] = {}
        self._given = given
        self._addresses: dict[int, str] = {}

    async def start(self, *node_ids: int) -> None:
        """Start nodes side by side, for the first time or again."""
        await asyncio.gather(*map(self._start, node_ids))

    async def _start(self, node_id: int) -> None:
        folder = self.folder / str(node_id)
        own = {"internal_listen": self._addresses.setdefault(node_id, free_address())}
        if self._racks:
            own["broker_rack"] = self._racks[node_id - 1]
        if node_id not in self.disks:
            folder.mkdir()
            self.disks[node_id] = CrashDisk(folder)
            own |= {"join": self._addresses[1]} if node_id > 1 else {}
        node = Node(settings(folder, **self._given, **own), files=self.disks[node_id])
        await node.start()
        self[node_id] = node

    async def kill(self, *node_ids: int, loses_power: bool = False) -> None:
        """End nodes at the same moment, so that none sees the end of another."""
        killed = [self.pop(node_id) for node_id in node_ids]
        for node_id in node_ids:
            self.disks[node_id].power_off()
        await asyncio.gather(*(node.kill() for node in killed), return_exceptions=True)
        for node_id in node_ids:
            disk = self.disks[node_id]
            disk.power_on() if loses_power else disk.restart_process()

    def partition(self, index: int = 0) -> PartitionImage:
        """The partition's metadata, from the node that has applied the most commands."""
        image = max((node.image for node in self.values()), key=lambda each: each.applied_index)
        return image.topics_by_name["t"].partitions[index]

    def log_path(self, node_id: int, segment_id: int = 1) -> Path:
        (path,) = self.folder.glob(f"{node_id}/topics/*-0/{segment_id:010}.log")
        return path

    def end_offset(self, node_id: int) -> int:
        """How far a follower has written the open segment."""
        node = self[node_id]
        follower = node.store.followed.get((node.image.topics_by_name["t"].id, 0))
        return 0 if follower is None else follower.log.end_offset

    def deafen(self, node_id: int) -> None:
        """Let the stream's frames vanish on their way to a node."""
        self[node_id].cluster.streamed = lambda request, peer, answer: None

    async def create(self, *assigned: int, partitions: int = 1, **configs: str) -> None:
        """Create ``t`` on these nodes, or else with the defaults."""
        topic = CreatableTopic(
            name="t",
            num_partitions=-1 if assigned else partitions,
            replication_factor=-1,
            assignments=[
                CreatableReplicaAssignment(partition_index=index, broker_ids=list(assigned))
                for index in range(partitions if assigned else 0)
            ],
            configs=[CreatableTopicConfig(name=key.replace("_", "."), value=value) for key, value in configs.items()],
        )
        async with await Wire.to(self[min(self)]) as wire:
            (created,) = (await wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7)).topics
        assert created.error_code == 0, created.error_message
        await until(lambda: all("t" in node.image.topics_by_name for node in self.values()))

    async def has_members(self, *members: int) -> None:
        """Wait until every node knows a live leader whose segment has these members."""

        def has(node: Node) -> bool:
            partition = node.image.topics_by_name["t"].partitions[0]
            return sorted(partition.open.members) == sorted(node.image.current_members(partition)) == sorted(members)

        await until(lambda: all(map(has, self.values())) and self.partition().open.leader in self)

    @property
    def leader(self) -> Node:
        return self[self.partition().open.leader]

    async def send(self, *values: bytes, acks: int = -1, **how: Any) -> Any:
        """Produce one batch to the leader, and return its outcome."""
        async with await Wire.to(self.leader) as wire:
            return only_partition(await wire.ask(produce("t", batch_of(*values, **how), acks=acks), 9))

    async def put(self, *values: bytes, **how: Any) -> int:
        """Produce one batch, and return its offset."""
        outcome = await self.send(*values, **how)
        assert outcome.error_code == 0, outcome.error_message
        return int(outcome.base_offset)

    async def read(self) -> dict[int, bytes | None]:
        """All values by offset."""
        async with await Wire.to(self.leader) as wire:
            return {record.offset: record.value for record in await read_compacted(wire, "t", max_wait_ms=200)}


@asynccontextmanager
async def replicated_topic(folder: Path, count: int = 3, *, racks: str = "", **given: Any) -> AsyncIterator[Nodes]:
    """Nodes 1 to ``count``, without the topic yet. ``racks`` has a letter for each."""
    nodes = Nodes(folder, PATIENT | given, racks)
    try:
        for node_id in range(1, count + 1):
            with nobody_calls(node_id == 1):
                await nodes.start(node_id)
        needed = 3 if count >= 3 else 1
        await until(lambda: all(len(voters(node)) >= needed and is_settled(node) for node in nodes.values()))
        yield nodes
    finally:
        with no_clients_left(), no_majority_left(len(nodes) > 1):
            await asyncio.gather(*(node.stop() for node in nodes.values()))
