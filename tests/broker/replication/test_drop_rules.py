"""When a leader can't drop a follower without a seal. The test plays the streams."""

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.replication import drops
from walrusmq.broker.replication.drops import Drops
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.segments.log_config import LogConfig

ONE = topic_id(1)


class Streamed:
    """An open partition, and its replicated segment."""

    topic_id, is_open = ONE, True

    def __init__(self, bench, index):
        self.bench, self.index, self.lost = bench, index, set()
        self.partition = self.followers = self


class Leader:
    """Node 1 of four. It leads three partitions on all nodes, and has opened the first two."""

    def __init__(self, bench, monkeypatch, **options):
        monkeypatch.setattr(drops, "ReplicatedSegment", Streamed)
        self.bench = bench.build(4, **options)
        bench.create("t", 1, 2, 3, 4, partitions=3, min_insync_replicas="2")
        self.by_id = {ONE: {index: Streamed(bench, index) for index in (0, 1)}}
        self.first, self.moves, self.connected = self.by_id[ONE][0], self, {2, 3}
        self.is_leading, self.has_rack_readers = True, False
        self.drops = Drops(bench.parts, self, self, self.connected.__contains__)
        bench.image.subscribe(lambda _: ONE in bench.image.topics and self.drops.catch_up())

    def __iter__(self):
        return iter(self.by_id[ONE].values())

    def log_config(self, topic):
        return LogConfig(min_insync_replicas=2)

    def leads(self, partition):
        return self.is_leading

    def may_strand_readers(self, config):
        return self.has_rack_readers

    def begin(self, partition, reason):
        self.bench.note(f"t-{partition.index} rolls over: {reason.name}")


@pytest.mark.parametrize("obstacle", ["shutdown", "deleted", "deposed", "rack readers", "sealing"])
async def test_what_rules_a_drop_out(bench, monkeypatch, obstacle):
    leader = Leader(bench, monkeypatch)
    leader.first.lost, leader.first.is_open = {4}, obstacle != "sealing"
    leader.is_leading, leader.has_rack_readers = obstacle != "deposed", obstacle == "rack readers"
    if obstacle == "shutdown":
        bench.lifecycle.phase = Phase.SHUTTING_DOWN
    if obstacle == "deleted":
        bench.apply(DeleteTopic(topic_id=ONE))

    assert (leader.drops.request((ONE, 0)), await bench.after(1)) == (False, [])


@pytest.mark.parametrize("meanwhile", ["refused", "sealed", "stopped"])
async def test_a_partition_whose_records_wait_rolls_over_if_its_drop_fails(bench, monkeypatch, meanwhile):
    leader = Leader(bench, monkeypatch)
    leader.first.lost, bench.refusals = {4}, [RequestTimedOut()]
    bench.mark_stopping(2)
    for index in (1, 0):
        leader.drops.request((ONE, index))
        if meanwhile == "sealed":
            bench.roll("t", 1, 3, 4, index=index)
    if meanwhile == "stopped":
        await leader.drops.stop()

    rollover = ["0 t-0 rolls over: REPLICA_LOST"]
    assert await bench.after(1) == {"refused": ["0 propose DropFollowers", *rollover], "sealed": rollover}.get(
        meanwhile, []
    )
