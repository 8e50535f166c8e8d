"""A leader streams batches and watermarks over links that are fast, slow or broken.

The leader's parts are real. The partitions, the links and the followers are models, and time is virtual.
"""

import asyncio
from collections import deque
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest
from support.seeds import seeds

from walrusmq.broker.replication.progress import (
    FRAME_BYTES,
    MAX_FRAMES,
    MAX_UNACKNOWLEDGED_BYTES,
    MIN_WINDOW_BYTES,
    SPEED_MEMORY_S,
    WINDOW_S,
)
from walrusmq.broker.replication.stream import CHECK_S, CONNECT_GRACE_S, Stream
from walrusmq.broker.replication.watermarks import WATCH_S, Watermarks
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.stream_batches import StreamBatchesResponse
from walrusmq.protocol.messages.internal.watch_watermarks import WatchedPartition, WatchWatermarksRequest
from walrusmq.runtime.timing.time_slicer import TimeSlicer

LEADER = 1
FOLLOWERS = (2, 3)
TOPIC_ID = b"t" * 16
PARTITIONS = 3
LIMIT_S = 1.0
"""The replica timeout."""
TICK_S = 0.02
FAST = 200e6
SLOW = 2e6
"""The speeds of links, in bytes per second."""
SMALL = [bytes([size]) * size for size in (1, 70, 200)]
LARGE = [b"a" * 100_000, b"b" * 300_000, b"c" * FRAME_BYTES]


class Partition:
    """One open segment. Each batch has one record."""

    topic_id = TOPIC_ID

    def __init__(self, index, segment_id, followers):
        self.index = index
        segment = SimpleNamespace(id=segment_id, members=(LEADER, *followers), is_synced=True)
        indexes = SimpleNamespace(max_timestamp=0)
        self.log = SimpleNamespace(segment=segment, indexes=indexes, end_offset=0, position=0, synced_offset=0)
        self.is_open = True
        self.is_held = self.is_gone = self.is_syncing_slowly = False
        self.high_watermark = self.high_position = self.last_stable_offset = 0
        self.watchers = {}

        self.batches = {}
        """By position."""
        self.stored = dict.fromkeys(followers, 0)
        """The bytes that each follower has. Only a drop takes a follower out."""
        self.confirmed = self.stored.copy()
        self.lost_s = {}

    def replicate_to(self, followers):
        self.followers = followers

    def append(self, batch):
        self.batches[self.log.position] = batch
        self.log.position += len(batch)
        self.log.end_offset += 1
        if not self.is_syncing_slowly:
            self.log.synced_offset = self.log.end_offset
        self.followers.send(batch)

    def store(self, node_id, chunk):
        """A follower refuses batches that would leave a gap."""
        assert chunk.position >= self.stored[node_id], "a batch is sent twice"
        if chunk.position > self.stored[node_id]:
            return False

        at = 0
        while at < len(chunk.batches):
            batch = self.batches[chunk.position + at]
            assert chunk.batches.startswith(batch, at), "a follower gets other bytes than the leader has"
            at += len(batch)
        self.stored[node_id] += at
        return True

    def raise_high_watermark(self):
        offset, position, _ = self.followers.copied
        assert self.high_position <= position <= min(self.confirmed.values()), "a member may lack a visible record"
        self.high_watermark, self.high_position = offset, position

    def hold(self):
        self.is_held = True

    def release(self):
        self.is_held = False

    def watch(self, watcher):
        self.watchers[watcher] = None

    def unwatch(self, watcher):
        del self.watchers[watcher]


class Link:
    """A connection, and the follower at its end. Frames arrive in order, at the link's speed."""

    def __init__(self, node_id, segments):
        self.node_id, self.segments = node_id, segments
        self.written_bytes = self.delivered_bytes = 0
        self.unanswered = deque()
        self.heal()

    def heal(self):
        self.speed = FAST
        self.is_up = self.takes_frames = self.answers = True
        self.was_closed = self.refuses_all = False
        self.refused_index = None

    def undelivered_bytes(self):
        return self.written_bytes - self.delivered_bytes

    def stream(self, request, answered):
        if not self.takes_frames:
            raise TransportError("it is closing")

        size_bytes = sum(len(chunk.batches) for chunk in request.chunks)
        assert 0 < size_bytes <= FRAME_BYTES
        self.written_bytes += size_bytes
        self.unanswered.append((self.written_bytes, request.chunks, answered))

    def close_as_silent(self):
        self.was_closed = True

    def disconnect(self):
        self.is_up = False
        self.delivered_bytes = self.written_bytes
        while self.unanswered:
            *_, answered = self.unanswered.popleft()
            answered(TransportError("the connection is lost"))

    def tick(self):
        self.delivered_bytes = min(self.written_bytes, self.delivered_bytes + int(self.speed * TICK_S))
        while self.answers and self.unanswered and self.unanswered[0][0] <= self.delivered_bytes:
            _, chunks, answered = self.unanswered.popleft()
            if self.refuses_all:
                answered(StreamBatchesResponse(error_code=ErrorCode.KAFKA_STORAGE_ERROR))
            else:
                answered(StreamBatchesResponse(refused=[at for at, each in enumerate(chunks) if not self.take(each)]))

    def take(self, chunk):
        assert chunk.topic_id == TOPIC_ID
        partition = self.segments[chunk.partition, chunk.segment_id]
        if chunk.partition == self.refused_index or not partition.store(self.node_id, chunk):
            return False

        if self.node_id in partition.confirmed:
            partition.confirmed[self.node_id] = partition.stored[self.node_id]
        return True


class Story:
    """One seed. Each episode opens new segments, and has one kind of trouble with one follower, the victim."""

    def __init__(self, seed, time):
        self.chance, self.time = Random(seed), time
        self.segments = {}
        self.links = {node_id: Link(node_id, self.segments) for node_id in FOLLOWERS}
        self.timed_out = set()
        self.paused = set()
        """The partitions whose producers wait to be resumed."""

        image = SimpleNamespace(nodes=FOLLOWERS, applied_index=0, is_stopping=lambda node_id: False)
        self.stream = Stream(
            image,
            SimpleNamespace(replicated_bytes=0),
            SimpleNamespace(resume=self.paused.discard),
            lambda node_id: self.links[node_id] if self.links[node_id].is_up else None,
            SimpleNamespace(limit_s=lambda node_id: LIMIT_S, ran_out=lambda node_id, _: self.timed_out.add(node_id)),
            on_lost=lambda partition, node_id: partition.lost_s.setdefault(node_id, time.elapsed_s - self.began_s),
            on_failed_sync=pytest.fail,
        )

    def write(self, batches, partitions=None):
        for partition in partitions or self.open:
            if partition.is_held:
                self.paused.add(partition)
            elif partition not in self.paused:
                partition.append(self.chance.choice(batches))

    async def run(self, seconds, batches=SMALL):
        for _ in range(round(seconds / TICK_S)):
            if batches:
                self.write(batches)
            await asyncio.sleep(TICK_S)

            for link in self.links.values():
                link.tick()
            for backlog_bytes, _ in self.stream.backlogs().values():
                assert backlog_bytes <= MAX_UNACKNOWLEDGED_BYTES + PARTITIONS * FRAME_BYTES, "producers aren't held"

    def expect_loss(self, after_s, within_s=3 * CHECK_S, partitions=None):
        for partition in partitions or self.open:
            assert after_s - CHECK_S <= partition.lost_s[self.victim.node_id] <= after_s + within_s
            assert not partition.followers.are_advancing()
            self.expected_losses.add((partition, self.victim.node_id))

    async def narrow_links(self):
        """No follower is to blame. A quiet partition doesn't wait for the others' backlog."""
        for link in self.links.values():
            link.speed = SLOW
        quiet, *busy = self.open
        for _ in range(20):
            self.write(LARGE[-1:], busy)
            await self.run(TICK_S, batches=())
        assert all(partition.is_held for partition in busy)

        await self.run(MAX_FRAMES * FRAME_BYTES / SLOW, batches=())  # these were sent at the earlier speed
        for _ in range(2):
            self.write(SMALL, [quiet])
            assert not quiet.is_held
            await self.run(4 * FRAME_BYTES / SLOW, batches=())
            assert quiet.high_position == quiet.log.position
            assert self.victim.undelivered_bytes() <= max(MIN_WINDOW_BYTES, 2 * SLOW * WINDOW_S) + FRAME_BYTES

        # It has saved up no share of the link meanwhile.
        for _ in range(6):
            self.write(LARGE[-1:], [quiet])
        await self.run(7 * FRAME_BYTES / SLOW, batches=())
        assert 3 * FRAME_BYTES <= quiet.log.position - quiet.high_position < 6 * FRAME_BYTES

    async def one_narrow_link(self):
        """The victim is lost once its earlier speed is forgotten."""
        self.victim.speed = SLOW / 2
        within_s = 3 * SPEED_MEMORY_S
        while not self.timed_out and self.time.elapsed_s < self.began_s + LIMIT_S + within_s:
            await self.run(TICK_S, LARGE[-1:])
        self.expect_loss(LIMIT_S, within_s)
        assert self.timed_out == {self.victim.node_id}

    async def hanging_disk(self):
        self.victim.answers = False
        await self.run(LIMIT_S / 2)
        assert len(self.victim.unanswered) == MAX_FRAMES

        await self.run(LIMIT_S)
        self.expect_loss(LIMIT_S)
        assert (self.timed_out, self.victim.was_closed) == ({self.victim.node_id}, False)

    async def silent_link(self):
        self.victim.speed = 0
        await self.run(1.5 * LIMIT_S)
        self.expect_loss(LIMIT_S)
        assert self.victim.was_closed

    async def shared_slow_disk(self):
        self.victim.answers = False
        for partition in self.open:
            partition.is_syncing_slowly = True
        await self.run(1.5 * LIMIT_S)

    async def paused_leader(self):
        self.victim.answers = False
        await self.run(LIMIT_S / 2)
        self.time.block(10 * LIMIT_S)
        await self.run(CHECK_S)

    async def late_connection(self):
        self.victim.is_up = False
        await self.run(CONNECT_GRACE_S / 2)

    async def no_connection(self):
        self.victim.is_up = False
        await self.run(LIMIT_S / 2)
        self.expect_loss(CONNECT_GRACE_S)

    async def lost_connection(self):
        await self.end_victim(self.victim.disconnect)

    async def dead_node(self):
        await self.end_victim(partial(self.stream.node_ended, self.victim.node_id))

    async def end_victim(self, end):
        self.victim.answers = False
        await self.run(4 * TICK_S, LARGE)
        end()
        self.expect_loss(4 * TICK_S)

    async def closing_connection(self):
        self.victim.takes_frames = False
        await self.run(TICK_S)
        self.expect_loss(0)

    async def refused_frame(self):
        self.victim.refuses_all = True
        await self.run(TICK_S)
        self.expect_loss(0)

    async def refused_partition(self):
        """The follower goes on with the other partitions."""
        refused = self.chance.choice(self.open)
        self.victim.refused_index = refused.index
        await self.run(TICK_S)
        self.expect_loss(0, partitions=[refused])

    async def episode(self, segment_id, trouble):
        self.open = [Partition(index, segment_id, FOLLOWERS) for index in range(PARTITIONS)]
        for partition in self.open:
            self.segments[partition.index, segment_id] = partition
            self.stream.replicate(partition)
        await self.run(self.chance.uniform(0.1, 0.3), self.chance.choice([SMALL, SMALL + LARGE[:2]]))
        assert all(partition.high_watermark == partition.log.end_offset for partition in self.open)
        await asyncio.sleep(self.chance.uniform(CHECK_S, 10))

        self.victim = self.links[self.chance.choice(FOLLOWERS)]
        self.began_s = self.time.elapsed_s
        self.expected_losses = set()
        self.timed_out.clear()
        await trouble()

        await self.recover()
        assert {(each, node_id) for each in self.open for node_id in each.lost_s} == self.expected_losses

    async def recover(self):
        """Once the lost followers are dropped, every record becomes visible, and no producer waits."""
        for link in self.links.values():
            link.heal()
        await self.run(5 * TICK_S)

        caught_up = [asyncio.ensure_future(partition.followers.caught_up()) for partition in self.open]
        await self.run(20 * TICK_S, batches=())
        assert all(each.done() for each in caught_up)

        for partition in self.open:
            for node_id in partition.lost_s:
                assert partition.high_position < partition.log.position, "a lost follower counts until its drop"
                del partition.confirmed[node_id]
                partition.followers.drop(node_id)
            assert (partition.high_watermark, partition.is_held) == (partition.log.end_offset, False)
            assert partition.followers.are_advancing()
            partition.followers.close()
        assert not self.paused
        assert self.stream.backlogs() == dict.fromkeys(FOLLOWERS, (0, 0))

    async def play(self):
        harmless = [self.narrow_links, self.shared_slow_disk, self.paused_leader, self.late_connection]
        late = [self.one_narrow_link, self.hanging_disk, self.silent_link, self.no_connection]
        ended = [self.lost_connection, self.dead_node, self.closing_connection]
        troubles = [*harmless, *late, *ended, self.refused_frame, self.refused_partition]
        self.chance.shuffle(troubles)
        for segment_id, trouble in enumerate(troubles):
            print(trouble.__name__)
            await self.episode(segment_id, trouble)


@pytest.mark.parametrize("seed", seeds(2, 100))
async def test_only_what_all_members_have_is_visible_and_only_a_failing_follower_is_lost(virtual_time, seed):
    story = Story(seed, virtual_time)
    try:
        await story.play()
    finally:
        story.stream.stop()


class Watcher:
    """A follower that has readers, and the connection to it."""

    def __init__(self, node_id, partitions):
        self.node_id, self.partitions = node_id, partitions
        self.link = "up"
        self.answered = None
        self.until_s = {}
        self.untold = set()
        """The partitions whose last change it must still get."""

    def learn(self, watermark):
        partition = self.partitions[watermark.partition]
        assert self.node_id in partition.log.segment.members
        assert (watermark.topic_id, watermark.segment_id) == (TOPIC_ID, partition.log.segment.id)
        assert (watermark.high_watermark, watermark.position) == (partition.high_watermark, partition.high_position)
        assert watermark.last_stable_offset == partition.last_stable_offset

    def stream(self, request, answered):
        if self.link == "closing":
            raise TransportError("it is closing")

        assert self.answered is None, "changes wait while a frame is unanswered"
        self.answered = answered
        for watermark in request.watermarks:
            self.learn(watermark)
            self.untold.remove(watermark.partition)

    def note_change(self, partition, now_s):
        if not partition.is_gone and now_s <= self.until_s.get(partition.index, -1):
            self.untold.add(partition.index)
        else:
            self.untold.discard(partition.index)

    def answer(self):
        if (answered := self.answered) is not None:
            self.answered = None
            answered(StreamBatchesResponse())

    def check(self):
        if self.answered is None:
            assert self.link != "up" or not self.untold, "its readers don't get new records"
            self.untold.clear()


@pytest.mark.parametrize("seed", seeds(3, 100))
async def test_a_member_is_told_each_change_of_the_watermarks_that_it_has_lately_asked_for(virtual_time, seed):
    chance = Random(seed)
    partitions = [Partition(index, 7 + index, members) for index, members in enumerate([(2, 3), (2, 3), (2,), (3,)])]
    watchers = {node_id: Watcher(node_id, partitions) for node_id in FOLLOWERS}

    image = SimpleNamespace(partition=lambda _, index: SimpleNamespace(open=partitions[index].log.segment))
    led = SimpleNamespace(
        get=lambda _, index: None if partitions[index].is_gone else partitions[index],
        moves=SimpleNamespace(note_rack_reader=lambda: None),
    )
    cluster = SimpleNamespace(
        has_applied=lambda index: asyncio.sleep(0),
        stream_to=lambda node_id: None if watchers[node_id].link == "down" else watchers[node_id],
    )
    watermarks = Watermarks(image, TimeSlicer(), led, cluster)

    async def ask(watcher):
        asked = chance.sample(partitions, 2)
        named = [WatchedPartition(topic_id=TOPIC_ID, partition=each.index) for each in asked]
        response = await watermarks.answer(WatchWatermarksRequest(partitions=named), watcher)

        allowed = [each.index for each in asked if not each.is_gone and watcher.node_id in each.log.segment.members]
        assert [watermark.partition for watermark in response.watermarks] == allowed
        for watermark in response.watermarks:
            watcher.learn(watermark)
            watcher.until_s[watermark.partition] = virtual_time.elapsed_s + WATCH_S

    def notify(partition):
        for watcher in watchers.values():
            watcher.note_change(partition, virtual_time.elapsed_s)
        for callback in list(partition.watchers):
            callback(partition)

    def advance(partition):
        partition.last_stable_offset = partition.high_watermark
        partition.high_watermark += chance.randint(1, 5)
        partition.high_position += chance.randint(70, 500)
        notify(partition)

    for _ in range(300):
        watcher, partition = watchers[chance.choice(FOLLOWERS)], chance.choice(partitions)
        match chance.choice(["ask", "advance", "answer"] * 4 + ["wait", "link", "link", "move"]):
            case "ask":
                await ask(watcher)
            case "advance":
                for each in chance.sample(partitions, 2):
                    advance(each)
            case "answer":
                watcher.answer()
            case "wait":
                await asyncio.sleep(chance.uniform(0, WATCH_S))
            case "link":
                watcher.link = chance.choice(["up", "up", "up", "down", "closing"])
            case "move":
                partition.is_gone = True
                notify(partition)
                assert not partition.watchers
                partitions[partition.index] = Partition(partition.index, 99, partition.log.segment.members[1:])
                for each in watchers.values():
                    each.until_s.pop(partition.index, None)

        await asyncio.sleep(0)
        for each in watchers.values():
            each.check()
