"""A follower opens a partition for its readers only while its leader confirms that, and closes what is outdated."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import DeleteTopic, MarkLeaving, MoveLogStart
from walrusmq.broker.replication.followed_partitions import RENEW_S, FollowedPartitions
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.messages.internal.stream_batches import Watermark


class Opened:
    def __init__(self, bench, *, topic, key, config, sealed, segment, log_start_offset):
        self.topic_id, self.index = key
        self.log = SimpleNamespace(segment=segment)
        self.was_read = self.is_doubted = False
        self.replica = None
        self.close = bench.noting(f"close {topic}-{self.index}")
        self.raise_high_watermark = lambda *told: bench.note(f"raise {topic}-{self.index} to {told} in {self.replica}")

    def use_replica(self, replica):
        self.replica = replica

    def doubt(self):
        self.is_doubted = True


class Follower:
    def __init__(self, bench):
        self.bench = bench
        self.lease = SimpleNamespace(is_valid=True)
        self.replicas = {}
        self.told_segment_id = 1
        self.error = None
        store = SimpleNamespace(
            resources=self, followed=self.replicas, open_followed=lambda **facts: Opened(bench, **facts)
        )
        self.partitions = FollowedPartitions(bench.parts, store, self._call, lambda _: None)
        self.partitions.start()
        bench.image.subscribe(self.partitions.follow)

    async def _call(self, leader, request, timeout_ms):
        assert request.applied_index == self.bench.image.applied_index
        self.bench.note(f"ask {leader} for {[each.partition for each in request.partitions]}")
        await asyncio.sleep(0.5)
        if self.error:
            raise self.error
        return SimpleNamespace(watermarks=[self.watermark(each.partition) for each in request.partitions])

    def watermark(self, index):
        offsets = {"high_watermark": 9, "position": 90, "last_stable_offset": 8}
        return Watermark(topic_id=topic_id(1), partition=index, segment_id=self.told_segment_id, **offsets)

    def read(self, index=0, name="t"):
        return self.partitions.get(self.bench.image.topic(name), index)


@pytest.fixture
async def follower(bench):
    bench.build().create("t", 2, 1, 3, partitions=3)
    follower = Follower(bench)
    yield follower
    await follower.partitions.stop()


@pytest.mark.parametrize("trouble", [{"error": TransportError("gone")}, {"told_segment_id": 2}])
async def test_readers_go_to_a_leader_that_doesnt_confirm_the_segment_until_the_next_try(bench, follower, trouble):
    vars(follower).update(trouble)
    assert follower.read()
    assert await bench.after(1) == ["0 ask 2 for [0]"]
    assert follower.read() is None
    await asyncio.sleep(RENEW_S)
    assert follower.read()


@pytest.mark.parametrize("obstacle", ["no lease", "no leader", "restarted", "stopped", "leads", "no member"])
async def test_only_a_current_follower_with_a_lease_serves_readers(bench, follower, obstacle):
    match obstacle:
        case "no lease":
            follower.lease.is_valid = False
        case "no leader":
            bench.kill(2)
        case "restarted":
            bench.register(1)
        case "stopped":
            await follower.partitions.stop()
        case _:
            bench.roll("t", 1 if obstacle == "leads" else 3, 2)
    assert follower.read() is None


@pytest.mark.parametrize(
    ("change", "closed"),
    [
        (lambda bench: bench.roll("t", index=1), [1]),
        (lambda bench: bench.roll("t", index=2), []),
        (lambda bench: bench.apply(MoveLogStart(topic_id=topic_id(1), partition=0, log_start_offset=1)), [0]),
        (lambda bench: bench.apply(MarkLeaving(node_id=3, is_leaving=True)), []),
        (lambda bench: bench.mark_draining(3), [0, 1]),
        (lambda bench: bench.apply(DeleteTopic(topic_id=topic_id(1))), [0, 1]),
        (lambda bench: bench.image.load(bench.image.snapshot()), [0, 1]),
    ],
)
async def test_a_change_of_the_metadata_closes_what_it_outdates_and_a_stop_the_rest(bench, follower, change, closed):
    follower.read(0)
    follower.read(1)
    await bench.after(1)

    change(bench)
    follower.partitions.raise_high_watermarks(map(follower.watermark, closed))
    assert sorted(await bench.after(0.5)) == [f"0 close t-{index}" for index in closed]
    await follower.partitions.stop()
    assert len(await bench.after(60)) == 2 - len(closed)
