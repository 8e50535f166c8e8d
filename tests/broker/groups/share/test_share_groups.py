"""The requests of a share group's members, leaders and administrators, in a shard that stores at once."""

import asyncio

import pytest
from support.coordinators.consumer_world import GROUP, HOST, SESSION_MS, Consumer, World
from support.metadata.image_commands import topic_id

from walrusmq.broker.groups.consumer.consumer_requests import Client
from walrusmq.broker.groups.members import GroupLimits, GroupsMemory
from walrusmq.broker.groups.share import share_group, share_requests
from walrusmq.broker.groups.share.share_state import (
    BEFORE_CREATION,
    STATE_BYTES,
    Claim,
    Reset,
    ShareState,
    StoredRun,
    Update,
    pack_runs,
)
from walrusmq.broker.groups.share_groups import ShareGroups
from walrusmq.broker.metadata.commands import CreatePartitions, NewPartition
from walrusmq.protocol.errors import (
    FencedLeaderEpoch,
    FencedStateEpoch,
    GroupIdNotFound,
    GroupMaxSizeReached,
    InvalidRequest,
    KafkaError,
    NonEmptyGroup,
    NotCoordinator,
    UnknownTopicId,
)
from walrusmq.protocol.messages import share_group_describe as described
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from walrusmq.runtime.timing.waits import Deferred

ONE, TWO, THREE = map(topic_id, (1, 2, 3))


class Coordinator:
    """The shards of a node. It has the topics 1 and 2, with five and two partitions."""

    def __init__(self, bench, **options):
        self.bench, self.world = bench.build(), World(5, 2, **options)
        self.refusal, self.is_dropped = None, False
        self.shares = ShareGroups(self, bench.parts.slicer, self.tell)

    def of(self, group_id):
        return self.world.shard

    def is_current(self, shard):
        return not self.is_dropped

    def now_ms(self):
        return self.world.now_ms

    def waiting(self, shard, answer_if_dropped):
        class To(Deferred):
            __call__ = Deferred.resolve

        to = To()
        if self.is_dropped:
            to(answer_if_dropped)
        return to

    def run_effects(self, shard):
        """Only what the shard has collected."""
        self.world._drain()
        self.world.finish(self.refusal)

    async def tell(self, group_id, states):
        self.bench.note(f"tell {group_id} {shown(states)}".strip())

    def beat(self, member_id, epoch=0, **fields):
        request = ShareGroupHeartbeatRequest(group_id=GROUP, member_id=member_id, member_epoch=epoch, **fields)
        group, replies = self.world.shard.share_group_to_join(GROUP, HOST), []
        share_requests.heartbeat(group, request, Client("app", HOST, None), replies.append, self.world.now_ms)
        self.world.act()
        self.world.finish()
        return replies[0]

    def change(self, partition, change, group_id=GROUP):
        outcomes = []
        self.shares.change(group_id, [(partition, change, outcomes.append)] * 2)
        assert len(outcomes) == 2
        return type(outcomes[1]) if isinstance(outcomes[1], KafkaError) else outcomes[1]

    async def ask(self, request, *arguments):
        group = self.shares.group(GROUP)
        return await self.shares.run(group, request(group, *arguments))

    async def stored(self):
        self.world.restart()
        copied = await self.ask(share_group.ShareGroup.copy_states)
        return shown({(topic, index): state for topic, states in copied.items() for index, state in states.items()})

    async def fill(self):
        await self.shares.reset(GROUP, {(ONE, 0): 10, (ONE, 1): 11}, HOST)
        await self.shares.reset(GROUP, {(ONE, 4): 14, (TWO, 0): 20}, HOST)
        self.bench.diary()


def shown(states):
    return " ".join(f"{topic[-1]}-{index}@{state.start_offset}" for (topic, index), state in sorted(states.items()))


@pytest.fixture
def node(bench, monkeypatch):
    monkeypatch.setattr(share_group, "STATES_PER_REQUEST", 2)
    return Coordinator(bench)


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"member_id": " "}, "MemberId can't be empty."),
        ({"group_id": ""}, "GroupId can't be empty."),
        ({"rack_id": ""}, "RackId can't be empty."),
        ({"member_id": "m" * 37}, "MemberId can have at most 36 characters."),
        ({"member_epoch": 0, "subscribed_topic_names": []}, "A member that joins must give SubscribedTopicNames."),
        ({"member_epoch": -2}, "MemberEpoch can't be -2."),
        ({"member_id": "m" * 36, "member_epoch": -1}, None),
        ({"member_epoch": 0, "subscribed_topic_names": ["t"], "rack_id": "r"}, None),
        ({}, None),
    ],
)
def test_heartbeats_that_are_invalid_in_any_group(fields, why):
    request = ShareGroupHeartbeatRequest(**{"group_id": "g", "member_id": "m", "member_epoch": 1} | fields)
    if why is None:
        share_requests.check_heartbeat(request)
        return

    with pytest.raises(InvalidRequest) as raised:
        share_requests.check_heartbeat(request)
    refusal = {"error_code": InvalidRequest.code, "error_message": why}
    assert share_requests.refused_heartbeat(raised.value) == ShareGroupHeartbeatResponse(**refusal)
    assert share_requests.refused_description("g", raised.value) == described.DescribedGroup(group_id="g", **refusal)


def told(response):
    topics = response.assignment and response.assignment.topic_partitions
    return topics and {topic.topic_id[-1]: topic.partitions for topic in topics}


async def test_a_description_follows_the_members_racks_subscriptions_and_departures(node):
    first = node.beat("a", subscribed_topic_names=["topic-1"], rack_id="east")
    assert (first.member_id, told(first), first.heartbeat_interval_ms > 0) == ("a", {1: [0, 1, 2, 3, 4]}, True)
    assert told(node.beat("a", first.member_epoch, subscribed_topic_names=["topic-1"])) == told(first)
    assert told(node.beat("a", first.member_epoch, rack_id="west")) is None

    epoch = node.world.group.members["a"].epoch
    changed = node.beat("a", epoch, subscribed_topic_names=["topic-2", "missing"])
    assert told(changed) == {2: [0, 1]}

    node.world.restart()
    topics = [described.TopicPartitions(topic_id=TWO, topic_name="topic-2", partitions=[0, 1])]
    member = described.Member(
        member_id="a",
        rack_id="west",
        member_epoch=changed.member_epoch,
        client_id="app",
        client_host=HOST,
        subscribed_topic_names=["missing", "topic-2"],
        assignment=described.Assignment(topic_partitions=topics),
    )
    epochs = dict.fromkeys(["group_epoch", "assignment_epoch"], changed.member_epoch)
    assert await node.ask(share_requests.describe) == described.DescribedGroup(
        group_id=GROUP, group_state="Stable", assignor_name="simple", members=[member], **epochs
    )
    assert node.world.group.subscribed_topics() == {"missing", "topic-2"}

    for member_id in "bc":
        node.beat(member_id, subscribed_topic_names=["topic-2"])
    assert node.beat("b", -1) == ShareGroupHeartbeatResponse(member_id="b", member_epoch=-1)
    assert await node.ask(share_requests.remove_members, ["c", "b", "a", "c"]) == ["c", "a"]

    empty = await node.ask(share_requests.describe)
    assert (empty.group_state, empty.members) == ("Empty", [])


@pytest.mark.parametrize(("later", "stays"), [(0, True), (5, False)])
async def test_a_heartbeat_that_has_to_wait_extends_the_session_at_once_unless_it_is_fenced(node, later, stays):
    world = node.world
    epoch = node.beat("a", subscribed_topic_names=["topic-1"]).member_epoch
    world.wait(SESSION_MS - 1)

    for member_id, member_epoch in [("b", 0), ("a", epoch + later)]:
        request = ShareGroupHeartbeatRequest(
            member_id=member_id, member_epoch=member_epoch, subscribed_topic_names=["topic-1"]
        )
        share_requests.heartbeat(world.group, request, Client("", HOST, None), lambda _: None, world.now_ms)
        world.act()
    world.wait(2)
    world.finish()

    assert ("a" in world.group.members) == stays


async def test_resets_and_removals_are_stored_and_told_to_the_leaders_in_parts(bench, node):
    await node.fill()
    assert await bench.during(node.shares.reset(GROUP, {(ONE, 1): 5, (TWO, 1): 21}, HOST)) == [
        "0 tell g 1-1@11",
        "0 done",
    ]
    assert await node.stored() == "1-0@10 1-1@5 1-4@14 2-0@20 2-1@21"

    lines = await bench.during(node.shares.remove_topic(GROUP, ONE))
    assert ([line.count("@") for line in lines], lines[-1]) == ([2, 1, 0], "0 done: True")
    assert await bench.during(node.shares.remove_topic(GROUP, ONE)) == ["0 tell g", "0 done: False"]
    assert await node.stored() == "2-0@20 2-1@21"

    await node.fill()
    assert [line.count("@") for line in await bench.during(node.shares.delete(GROUP))] == [2, 2, 1, 0]
    assert node.world.group is None

    node.world.restart()
    with pytest.raises(GroupIdNotFound, match=r"^Group g not found\.$"):
        node.shares.group(GROUP)
    Consumer(node.world, ["topic-1"]).beat()
    with pytest.raises(GroupIdNotFound, match=r"^Group g is not a share group\.$"):
        node.shares.group(GROUP)


@pytest.mark.parametrize("obstacle", ["member", "refusal", "dropped"])
async def test_an_administrators_request_that_fails_changes_nothing_and_tells_nobody(bench, node, obstacle):
    await node.fill()
    if obstacle == "member":
        node.beat("a", subscribed_topic_names=["topic-2"])
    else:
        node.refusal, node.is_dropped = NotCoordinator("the disk is full"), obstacle == "dropped"

    requests = [node.shares.reset(GROUP, {(ONE, 0): 0}, HOST), node.shares.remove_topic(GROUP, ONE)]
    requests += [node.shares.delete(GROUP)]
    requests += [node.ask(share_group.ShareGroup.check_no_members)] if obstacle == "member" else []
    why = {"member": "group g has members", "refusal": "the disk is full", "dropped": "no longer coordinates the group"}
    for request in requests:
        with pytest.raises(NonEmptyGroup if obstacle == "member" else NotCoordinator, match=why[obstacle]):
            await request

    node.refusal, node.is_dropped = None, False
    assert (await node.stored(), bench.diary()) == ("1-0@10 1-1@11 1-4@14 2-0@20", [])


async def test_a_leaders_changes_are_checked_against_the_topic_and_the_state(node):
    assert node.change((ONE, 0), Claim(3)) is GroupIdNotFound
    await node.fill()
    assert {node.change(partition, Claim(3)) for partition in [(THREE, 0), (TWO, 2), (TWO, -1)]} == {UnknownTopicId}

    runs = pack_runs([StoredRun(12, 13, 2, 1)])
    claimed = node.change((ONE, 0), Claim(3))
    assert claimed == ShareState(1_000_002, 3, 0, 10, b"", 5)
    updated = node.change((ONE, 0), Update(1_000_002, 4, 11, runs))
    assert updated == ShareState(1_000_002, 3, 4, 11, runs, 5) == node.change((ONE, 0), Update(1_000_002, 4, 0, b""))

    assert node.change((ONE, 0), Claim(2)) is FencedLeaderEpoch
    assert node.change((ONE, 0), Update(1_000_001, 5, 0, b"")) is FencedStateEpoch
    assert node.change((ONE, 2), Update(-1, 5, 0, b"")) is FencedStateEpoch
    assert node.change((ONE, 0), Update(1_000_002, 5, -2, b"")) is InvalidRequest
    assert node.change((ONE, 0), Update(1_000_002, 5, 0, runs + b"x")) is InvalidRequest
    assert node.change((ONE, 1), Update(1_000_000, 5, -1, b"")).start_offset == -1

    assert Claim(4).applied_to(updated, 2000) == ShareState(2_000_000, 4, 0, 11, runs, 5)
    assert Reset(7).applied_to(updated, 2000) == ShareState(2_000_000, 3, 0, 7, b"", 5)


@pytest.mark.parametrize(
    ("end", "start", "runs"), [(4, 4, []), (6, 5, []), (7, 5, [(6, 6)]), (10, 5, [(6, 8), (9, 9)]), (99, 5, None)]
)
def test_a_state_is_cut_at_the_end_of_its_log(end, start, runs):
    state = ShareState(1, 2, 3, 5, pack_runs([(6, 8, 2, 1), (9, 12, 2, 1)]))
    kept = state.packed_runs if runs is None else pack_runs((*run, 2, 1) for run in runs)
    assert state.cut_at(end) == ShareState(1, 2, 3, start, kept)


async def test_what_was_created_after_the_group_began_to_read_is_read_from_its_first_record(node):
    world = node.world
    node.beat("a", subscribed_topic_names=["topic-2", "topic-3", "topic-4"])
    for number in (3, 4, 5):
        world.create(number, 2)
        world.group.topic_created(f"topic-{number}", topic_id(number))

    def first_state(number, index):
        state = node.change((topic_id(number), index), Claim(0))
        return state.start_offset, state.first_partitions

    assert [first_state(2, 1), first_state(5, 0)] == [(-1, 2)] * 2
    assert [first_state(3, 0), first_state(3, 1)] == [(0, BEFORE_CREATION)] * 2

    world.applied.apply(CreatePartitions(topic_id=TWO, first_partition=2, partitions=[NewPartition(assigned=[1])]))
    assert [first_state(2, 2), first_state(2, 0)] == [(0, 2), (-1, 2)]

    node.beat("a", -1)
    assert first_state(4, 0) == (-1, 2), "the member that waited for it has gone"


async def test_states_count_against_the_memory_for_groups(bench):
    memory = GroupsMemory(1 << 20)
    node = Coordinator(bench, limits=GroupLimits(memory=memory))
    await node.fill()
    before = memory.used
    epoch = node.change((ONE, 2), Claim(0)).state_epoch
    runs = pack_runs([(1, 1, 2, 1)] * 10)
    node.change((ONE, 2), Update(epoch, 1, 0, runs))
    assert memory.used - before == STATE_BYTES + len(runs)

    memory.reserve(HOST, 1 << 20)
    assert node.change((ONE, 3), Claim(0)) is GroupMaxSizeReached
    assert node.change((ONE, 2), Update(epoch, 2, 0, runs * 2)) is GroupMaxSizeReached
    with pytest.raises(GroupMaxSizeReached):
        await node.shares.reset(GROUP, {(ONE, 0): 1, (ONE, 3): 1}, HOST)

    assert node.change((ONE, 2), Update(epoch, 2, 8, runs)).start_offset == 8
    await node.shares.reset(GROUP, {(ONE, 2): 1}, HOST)
    memory.give_back(HOST, 1 << 20)
    assert memory.used - before == STATE_BYTES
    node.world.unload()


@pytest.mark.parametrize("obstacle", [None, "refusal", "dropped", "stop"])
async def test_the_states_of_deleted_topics_are_swept_even_if_the_group_has_members(bench, node, obstacle):
    await node.fill()
    node.beat("a", subscribed_topic_names=["topic-1"])
    node.world.delete(2)
    if obstacle:
        node.refusal, node.is_dropped = NotCoordinator("it is full"), obstacle == "dropped"

    node.shares.sweep([World().shard, node.world.shard])
    node.shares.sweep([node.world.shard])
    if obstacle == "stop":
        await node.shares.stop()

    warning = "0 WARNING the share states of a deleted topic couldn't be removed: it is full"
    assert await bench.after(1) == {None: ["0 tell g 2-0@20"], "refusal": [warning]}.get(obstacle, [])

    node.refusal, node.is_dropped = None, False
    if obstacle != "stop":
        node.world.delete(1)
        node.shares.sweep([node.world.shard])
        await asyncio.sleep(1)
        assert await node.stored() == ""


async def test_a_group_without_members_or_states_keeps_its_epoch_across_a_restart(node):
    node.beat("a", subscribed_topic_names=["topic-1"])
    node.beat("a", -1)
    node.world.restart()
    assert (node.world.group.generation, list(node.world.group.members)) == (3, [])


async def test_a_topic_that_is_deleted_during_a_sweep_is_swept_too(bench, node):
    async def tell_slowly(group_id, states):
        await node.tell(group_id, states)
        await asyncio.sleep(1)

    await node.fill()
    shares = ShareGroups(node, bench.parts.slicer, tell_slowly)

    node.world.delete(2)
    shares.sweep([node.world.shard])
    assert await bench.after(0.25) == ["0 tell g 2-0@20"]

    node.world.delete(1)
    shares.sweep([node.world.shard])
    await asyncio.sleep(5)
    assert await node.stored() == ""
