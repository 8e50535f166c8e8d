"""Replicas of sealed segments are damaged, copied, dropped and read, while each batch stays intact on some holder.

The model is the bytes that were sealed. Three real nodes must always return to them, in virtual time.
"""

import asyncio
import os
from contextlib import AsyncExitStack
from random import Random

import pytest
from support.nodes.embedded_clusters import again, leading, three_nodes
from support.nodes.sealed_replicas import (
    SETTINGS,
    assign,
    consume,
    content,
    create,
    flip,
    log_of,
    logs_of,
    sealed,
    write_segment,
)
from support.seeds import seeds
from support.waiting import PATIENCE_S

from walrusmq.broker.placement.relief import ReplicaMove
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.protocol.errors import InvalidRequest, ReplicaNotAvailable
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest
from walrusmq.protocol.messages.internal.read_copy import ReadCopyRequest

REPAIR_DELAY_S = 1
GIVEN = {
    **SETTINGS,
    "scrub_bytes_per_second": 1 << 32,
    "repair_delay_ms": REPAIR_DELAY_S * 1000,
    "replica_rejoin_ms": 0,
    "fsync": "never",
}
SEGMENTS = 2
BATCHES = 6
POLL_S = 0.1
CHECKED_FROM = 17
"""Where the checksum of a batch begins."""


def batch_starts(log):
    """Each batch's position, and the log's end."""
    starts = [0]
    while starts[-1] < len(log):
        starts.append(starts[-1] + 12 + int.from_bytes(log[starts[-1] + 8 : starts[-1] + 12]))
    return starts


class Story:
    """One seed. Each step begins with all replicas in order."""

    def __init__(self, seed, nodes, stack):
        self.chance, self.nodes, self.stack = Random(seed), list(nodes), stack
        self.copies = 1
        self.values = []
        self.logs = {}
        """The sealed bytes, by segment id."""

    @property
    def segments(self):
        return sealed(self.nodes[0])

    def name(self, segment):
        return {"topic_id": self.nodes[0].image.topic("t").id, "partition": 0, "segment_id": segment.id}

    def holders_of(self, segment):
        return [node for node in self.nodes if node.node_id in segment.holders]

    async def write(self):
        leader = leading(self.nodes, "t")
        values = [self.chance.randbytes(self.chance.randint(1, 300)) for _ in range(BATCHES)]
        await write_segment(self.nodes, values, next_leader=self.chance.randint(1, 3))
        self.values += values
        self.logs[self.segments[-1].id] = content(log_of(leader, self.segments[-1]))

    def disorder(self):
        """What differs from the model, if anything."""
        if any(sealed(node) != self.segments for node in self.nodes):
            return "the nodes disagree"
        if any(len(segment.holders) != self.copies for segment in self.segments):
            return f"{self.segments} should have {self.copies} holders"

        for node in self.nodes:
            wanted = {log_of(node, each): self.logs[each.id] for each in self.segments if node.node_id in each.holders}
            if {path: content(path) for path in logs_of(node)} != wanted:
                return f"node {node.node_id} has other logs than {list(wanted)}"
            if node.partitions.repair().inventory._findings:
                return f"node {node.node_id} is still checking"
        return None

    async def settle(self):
        for _ in range(round(PATIENCE_S / POLL_S)):
            await asyncio.sleep(POLL_S)
            assert [(each.id, each.generation) for each in self.segments] == [(each, 0) for each in self.logs], (
                "a segment is given up or salvaged, although each batch was intact somewhere"
            )
            if not self.disorder():
                break

        assert not self.disorder()
        assert [node.store.names_set_aside() for node in self.nodes] == [[], [], []]

    async def set_copies(self, copies=None):
        self.copies = copies or self.chance.choice([each for each in (1, 2, 3) if each != self.copies])
        await assign(self.nodes[0], self.copies)

    async def ensure_spare_replica(self):
        if self.copies == 1:
            await self.set_copies()
            await self.settle()

    def harm(self, node, segment, how, batch):
        path = log_of(node, segment)
        start, end = batch_starts(self.logs[segment.id])[batch : batch + 2]
        print(how, "node", node.node_id, "segment", segment.id, "batch", batch)
        match how:
            case "flip":
                flip(path, self.chance.randrange(start + CHECKED_FROM, end))
            case "cut":
                os.truncate(path, self.chance.randrange(start, end))
            case "remove":
                path.unlink()
            case "extend":
                path.write_bytes(self.logs[segment.id] + self.logs[segment.id][start:end])

    async def damage_all_but_one(self):
        await self.ensure_spare_replica()
        for segment in self.segments:
            for node in self.chance.sample(self.holders_of(segment), self.copies - 1):
                self.harm(node, segment, self.chance.choice(["flip", "cut", "remove"]), self.chance.randrange(BATCHES))

    async def damage_all(self):
        """No replica is intact, but they are damaged in different batches."""
        await self.ensure_spare_replica()
        segment = self.chance.choice(self.segments)
        for node, batch in zip(self.holders_of(segment), self.chance.sample(range(BATCHES), 3), strict=False):
            self.harm(node, segment, "flip", batch)

    async def damage_and_keep_one(self):
        """The replica that stays may be the damaged one."""
        await self.ensure_spare_replica()
        for segment in self.segments:
            self.harm(self.chance.choice(self.holders_of(segment)), segment, "flip", self.chance.randrange(BATCHES))
        await self.set_copies(1)

    async def restart_with_other_files(self):
        """A holder returns with a log of the wrong size, and any other node with a part of one."""
        await self.ensure_spare_replica()
        node = self.chance.choice(self.nodes[1:])
        segments = self.segments
        await node.stop()

        for segment in segments:
            path = log_of(node, segment)
            if node.node_id in segment.holders:
                self.harm(
                    node, segment, self.chance.choice(["cut", "remove", "extend"]), self.chance.randrange(BATCHES)
                )
            elif path.parent.exists():
                path.write_bytes(self.logs[segment.id][: self.chance.choice(batch_starts(self.logs[segment.id]))])
        await self.start_again(node)

    async def start_again(self, node):
        self.nodes[node.node_id - 1] = await self.stack.enter_async_context(again(node, **GIVEN))

    async def outage(self):
        """The others replace a holder that stays away. Its surplus logs go when it returns."""
        await self.set_copies(2)
        await self.settle()
        node = self.chance.choice([each for each in self.nodes[1:] if each.node_id in self.segments[0].holders])
        await node.stop()

        await asyncio.sleep(2 * REPAIR_DELAY_S)
        assert [set(segment.holders) for segment in self.segments] == [{1, 2, 3} - {node.node_id}] * SEGMENTS
        await self.start_again(node)

    async def move(self):
        """A replica can go to any other node, but no move may leave fewer replicas."""
        await self.set_copies(self.chance.randint(1, 2))
        await self.settle()
        leader = leading(self.nodes, "t")
        changes = leader.partitions.repair().changes
        segment = self.chance.choice(self.segments)
        source = self.chance.choice(segment.holders)
        target = self.chance.choice([each for each in (1, 2, 3) if each not in segment.holders])
        staying = set(segment.holders) - {source}

        name = SegmentName(**self.name(segment))
        with pytest.raises(ReplicaNotAvailable):
            await changes.record_move(find_sealed(leader.image, name), sorted(staying), answers={})

        await changes.move(ReplicaMove(*name, segment.size_bytes, source, target))
        assert set(find_sealed(leader.image, name).segment.holders) == staying | {target}
        assert content(log_of(self.nodes[target - 1], segment)) == self.logs[segment.id]

    async def ask(self, node, request):
        asker = self.nodes[node.node_id % 3]
        return await asker.cluster.request(node.node_id, request, PATIENCE_S * 1000)

    async def read_parts(self):
        """A node gives out exactly the bytes that are asked for, and only from a segment's own files."""
        for _ in range(40):
            node, segment = self.chance.choice(self.nodes), self.chance.choice(self.segments)
            log = self.logs[segment.id] if node.node_id in segment.holders else b""
            file = self.chance.choice(["log", "log", "log", "unknown"])
            position, end = self.chance.choices([-1, 0, 1, self.chance.randint(2, 400), segment.size_bytes + 1], k=2)
            response = await self.ask(
                node, ReadCopyRequest(**self.name(segment), file=file, position=position, end=end)
            )

            if file != "log" or position < 0 or 0 <= end < position:
                assert (response.error_code, response.data) == (InvalidRequest.code, b"")
            elif end:
                assert (response.error_code, response.data) == (0, log[position : None if end < 0 else end])
            elif log:
                assert response.written_ms == pytest.approx(log_of(node, segment).stat().st_mtime * 1000, abs=1)

    async def send_outdated_requests(self):
        """A former leader's request changes no file."""
        for segment in self.segments:
            for node in self.nodes:
                request = HoldSegmentRequest(**self.name(segment), version=segment.version - 1)
                response = await self.ask(node, request)
                assert response.error_code
                assert not response.is_held

    async def play(self):
        await create(self.nodes)
        for _ in range(SEGMENTS):
            await self.write()

        damages = [self.damage_all_but_one, self.damage_all, self.damage_and_keep_one, self.restart_with_other_files]
        steps = [*damages, self.set_copies, self.outage, self.move, self.read_parts, self.send_outdated_requests]
        self.chance.shuffle(steps)
        for step in steps:
            print(step.__name__, [segment.holders for segment in self.segments])
            await step()
            await self.settle()
        assert await consume(leading(self.nodes, "t"), len(self.values)) == self.values


@pytest.mark.parametrize("seed", seeds(2, 60))
async def test_no_batch_is_lost_while_a_holder_has_it_and_the_replicas_return_to_order(virtual_time, tmp_path, seed):
    async with AsyncExitStack() as stack, three_nodes(tmp_path, **GIVEN) as nodes:
        await Story(seed, nodes, stack).play()
