"""Which chunks a follower takes, when it answers, and when it stops. The test plays the replicas."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.replication.followers import MAX_BACKLOG, Followers
from walrusmq.protocol.errors import ErrorCode, KafkaStorageError
from walrusmq.protocol.messages.internal.stream_batches import Chunk, StreamBatchesRequest


class Replica:
    """Stores "slow" after a second, and fails to store "lost" after two. "bad" fails at once."""

    def __init__(self, bench, name, key, segment, config):
        self.bench, self.config, self.name = bench, config, f"{name}-{key[1]}"
        self.log = SimpleNamespace(segment=segment, folder=SimpleNamespace(topic=name))
        self.is_stopped, self.is_stored, self.failure = False, True, None

    def append(self, position, batches):
        self.last = bytes(batches).decode()
        self.bench.note(f"{self.name} gets {self.last} at {position}")
        self.failure = KafkaStorageError("it is bad") if self.last == "bad" else None
        self.is_stored = self.last not in ("slow", "lost", "bad")

    def when_stored(self, callback):
        self.bench.at(*((1, callback, None) if self.last == "slow" else (2, callback, KafkaStorageError("it is lost"))))

    def stop(self):
        self.is_stopped = True
        self.bench.note(f"{self.name} stops")


class Follower:
    """Node 1. It follows t-0 and t-1 for node 2, and u-0 for node 3. It leads own-0, and has no part in other-0."""

    def __init__(self, bench, *, has_opened=True):
        self.bench = bench.build()
        bench.create("t", 2, 1, 3, partitions=2)
        bench.create("u", 3, 1)
        bench.create("own", 1, 2)
        bench.create("other", 2, 3)

        self.replicas, self.followed, self.config = {}, self, "first"
        self.get = self.replicas.get
        self.has_opened = asyncio.Event()
        if has_opened:
            self.has_opened.set()
        self.followers = Followers(
            bench.parts, self, lambda topic: f"{self.config} of {topic.name}", self.has_opened, bench.noting("marks")
        )

    def __iter__(self):
        return iter(list(self.replicas.items()))

    def follow(self, name, key, segment, config):
        self.replicas[key] = Replica(self.bench, name, key, segment, config)
        return self.replicas[key]

    def end(self, key):
        self.bench.note(f"{self.replicas.pop(key).name} ends")

    def end_replica(self, name, key, segment_id):
        self.bench.note(f"{self.replicas.pop(key).name} of {name} ends segment {segment_id}")

    def chunk(self, name="t", index=0, text="x", later=0):
        topic = self.bench.image.topics_by_name[name]
        segment_id = topic.partitions[min(index, len(topic.partitions) - 1)].open.id + later
        batches = memoryview(bytearray(text.encode()))
        return Chunk(topic_id=topic.id, partition=index, segment_id=segment_id, position=5, batches=batches)

    def send(self, *chunks, leader=2, ahead=0, **more):
        def answered(response):
            why = f": {response.error_message}" if response.error_message else ""
            code = f" {ErrorCode(response.error_code).name}" if response.error_code else ""
            self.bench.note(f"answer {leader}{code} {response.refused}{why}")

        frame = StreamBatchesRequest(chunks=list(chunks), applied_index=self.bench.image.applied_index + ahead, **more)
        self.followers.streamed(frame, SimpleNamespace(node_id=leader), answered)

    def follow_all(self):
        self.send(self.chunk(), self.chunk(index=1))
        self.send(self.chunk("u"), leader=3)
        self.bench.diary()


async def test_a_frame_is_answered_once_each_chunk_is_stored_or_refused(bench):
    node = Follower(bench)
    node.send(node.chunk(), node.chunk(index=1, text="slow"), watermarks=["w"])
    assert await bench.after(5) == ["0 marks ['w']", "0 t-0 gets x at 5", "0 t-1 gets slow at 5", "1 answer 2 []"]

    node.send(*(node.chunk(text=text) for text in ("slow", "lost", "bad")), node.chunk("other"), node.chunk())
    assert (await bench.after(5))[3:] == ["0 t-0 gets x at 5", "2 answer 2 [2, 3, 1]: it is bad"]
    assert [replica.config for replica in node.replicas.values()] == ["first of t"] * 2


@pytest.mark.parametrize("has_replica", [False, True])
@pytest.mark.parametrize(
    "case", ["own", "other", "unknown", "index 2", "index -1", "older", "newer", "sender", "leader died", "restarted"]
)
async def test_a_chunk_is_refused_unless_this_node_follows_its_open_segment_for_the_sender(bench, case, has_replica):
    node = Follower(bench)
    bench.roll("t")
    if has_replica:
        node.follow_all()

    chunk = {
        "own": node.chunk("own"),
        "other": node.chunk("other"),
        "unknown": Chunk(topic_id=topic_id(9)),
        "index 2": node.chunk(index=2),
        "index -1": node.chunk(index=-1),
        "older": node.chunk(later=-1),
        "newer": node.chunk(later=1),
    }.get(case, node.chunk())
    if case == "leader died":
        bench.kill(2)
    if case == "restarted":
        bench.register(1)
    node.followers.node_changed(1)
    bench.diary()

    node.send(chunk, leader={"own": 1, "sender": 3}.get(case, 2))

    (line,) = bench.diary()
    assert line.endswith(f" [0]: it doesn't follow segment {chunk.segment_id}, or that is closed")
    assert len(node.replicas) == (3 if has_replica else case == "sender")


async def test_frames_wait_in_order_for_a_segment_that_is_not_known_yet_and_hold_up_no_other_leader(bench):
    node = Follower(bench)
    early = node.chunk(text="early", later=1)
    node.send(node.chunk(index=1, text="known"), ahead=9)
    node.send(node.chunk(index=1), early, ahead=9)
    node.send(node.chunk(index=1, text="behind"))
    node.send(node.chunk("u"), leader=3)
    early_buffer = early.batches
    assert isinstance(early_buffer, bytes), "the connection uses its buffer again"
    assert await bench.after(1) == ["0 t-1 gets known at 5", "0 answer 2 []", "0 u-0 gets x at 5", "0 answer 3 []"]

    bench.roll("t")
    stored = ["t-1 gets x at 5", "t-0 gets early at 5", "answer 2 []", "t-1 gets behind at 5", "answer 2 []"]
    assert [line.partition(" ")[2] for line in await bench.after(1)] == stored

    node.send(node.chunk())
    assert bench.diary() == ["0 t-0 gets x at 5", "0 answer 2 []"]


async def test_frames_wait_for_the_start_for_five_seconds_each_and_only_so_many(bench):
    node = Follower(bench, has_opened=False)
    for _ in range(MAX_BACKLOG + 1):
        node.send()
    bench.at(11, node.has_opened.set)

    refused = "answer 2 REPLICA_NOT_AVAILABLE []: it is"
    assert await bench.after(12) == [
        f"0 {refused} behind with the metadata log",
        f"5 {refused} starting, or behind with the metadata log",
        f"10 {refused} starting, or behind with the metadata log",
        *["11 answer 2 []"] * (MAX_BACKLOG - 2),
    ]

    node.send(Chunk(topic_id=topic_id(9)), ahead=1)
    await asyncio.sleep(1)
    await node.followers.stop()
    assert await bench.after(10) == []


@pytest.mark.parametrize(
    ("change", "node_id", "stopped"),
    [("kill", 2, "t-0 t-1"), ("register", 3, "u-0"), ("register", 1, "t-0 t-1 u-0"), ("mark_stopping", 2, "")],
)
@pytest.mark.parametrize("is_told", [True, False])
async def test_replicas_stop_when_their_leader_or_this_node_dies_or_restarts(bench, change, node_id, stopped, is_told):
    node = Follower(bench)
    node.follow_all()

    getattr(bench, change)(node_id)
    if is_told:
        node.followers.node_changed(node_id)
        node.followers.node_changed(node_id)
    else:
        node.followers.catch_up()

    assert bench.diary() == [f"0 {name} stops" for name in stopped.split()]


async def test_replicas_catch_up_with_seals_deletions_and_settings(bench):
    node = Follower(bench)
    node.follow_all()
    sealed_id = bench.partition("t").open.id
    bench.roll("t")
    bench.apply(DeleteTopic(topic_id=topic_id(2)))
    node.config = "second"

    node.followers.node_changed(2)
    node.followers.node_changed(3)
    node.followers.catch_up()

    assert bench.diary() == ["0 u-0 stops", f"0 t-0 of t ends segment {sealed_id}", "0 u-0 ends"]
    assert [replica.config for replica in node.replicas.values()] == ["second of t"]
