"""What a leader does when the members of a segment are not the wanted ones."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import AssignPartition, MarkLeaving
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.replication.member_changes import MemberChanges
from walrusmq.broker.replication.rejoins import Rejoins
from walrusmq.broker.replication.stream import ReplicatedSegment
from walrusmq.segments.log_config import Durability, LogConfig

CONFIG = LogConfig(durability=Durability.BATCH)


class Leader:
    """Node 1. A rollover is only noted, and changes nothing."""

    def __init__(self, bench):
        self.bench = bench
        self.may_drop = self.is_opening = False
        self.is_open = True
        self.unacknowledged = 0
        self.config = CONFIG
        self.rejoins = Rejoins(lambda: 1.25)
        self.changes = MemberChanges(bench.parts, self, self, self, self.rejoins)

    def log_config(self, topic):
        return self.config

    def get(self, topic_id, index):
        if self.is_opening:
            return None

        followers = type("Followers", (ReplicatedSegment,), {"__init__": lambda _: None})()
        followers.lose = self.bench.noting("lose")
        return SimpleNamespace(
            name=self.bench.image.topics[topic_id].name,
            config=self.config,
            followers=followers,
            is_open=self.is_open,
            high_watermark=10,
            log_end_offset=10 + self.unacknowledged,
        )

    def request(self, key):
        if self.may_drop:
            self.bench.note("drop")
        return self.may_drop

    def begin(self, partition, reason, next_leader, *, can_wait):
        self.bench.note(f"{partition.name} {reason.name} to {next_leader}{'' if can_wait else ', urgent'}")

    async def run(self, seconds=1.2):
        self.changes.start()
        await asyncio.sleep(seconds)
        await self.changes.stop()
        return await self.bench.after(5)


@pytest.fixture
def leader(bench):
    bench.build(4).create("t", 1, 2, 3)
    return Leader(bench)


async def test_each_partition_is_judged_by_itself_and_coordinators_come_first(bench, leader):
    bench.create("elsewhere", 2, 1, 3)
    bench.create("fine", 1, 2)
    bench.create("short", 1, 2, 4)
    bench.roll("short", 1, next_assigned=[])
    bench.create("moved", 1, 2)
    bench.apply(AssignPartition(topic_id=topic_id(5), partition=0, copies=2, assigned=[2, 1], is_reassignment=True))
    bench.create(OFFSETS_TOPIC, 1, 3)
    bench.apply(MarkLeaving(node_id=3, is_leaving=True))
    assert await leader.run() == [
        f"0 {OFFSETS_TOPIC} REASSIGNED to None",
        *("0 t REASSIGNED to None", "0 short REPLICA_GAINED to None, urgent", "0 moved REASSIGNED to 2"),
    ]


@pytest.mark.parametrize(("is_lost", "count"), [(True, 2), (False, 0)])
async def test_a_last_upload_only_replaces_lost_members(bench, leader, is_lost, count):
    bench.lifecycle.is_cluster_stopping = lambda: True
    bench.lifecycle.is_in_last_upload = True
    bench.kill(3) if is_lost else bench.roll("t", 1, 2, next_assigned=[])
    assert len(await leader.run()) == count


@pytest.mark.parametrize("state", ["dead", "restarted", "shutting down"])
async def test_a_node_that_no_longer_leads_changes_nothing(bench, leader, state):
    bench.create("single", 1)
    bench.kill(3)
    if state == "restarted":
        bench.register(1)
    else:
        bench.apply(AssignPartition(topic_id=topic_id(2), partition=0, copies=2))
        bench.kill(1) if state == "dead" else bench.lifecycle.advance(Phase.SHUTTING_DOWN)
    assert await leader.run() == []
