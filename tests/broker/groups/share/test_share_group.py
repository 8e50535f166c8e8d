"""A share group in a shard with a pretended shell: epochs, sessions, refused writes and limits."""

import pytest
from support.coordinators.consumer_world import GROUP, HOST, SESSION_MS, World
from support.metadata.image_commands import topic_id

from walrusmq.broker.groups.assigned.rounds import Request
from walrusmq.broker.groups.consumer.consumer_requests import Client
from walrusmq.broker.groups.members import GroupLimits, GroupsMemory
from walrusmq.broker.groups.share import share_requests
from walrusmq.broker.groups.share.share_state import (
    MAX_RUNS,
    Claim,
    RecordState,
    ShareState,
    StoredRun,
    Update,
    pack_runs,
)
from walrusmq.protocol.errors import ErrorCode, FencedStateEpoch, GroupMaxSizeReached, InvalidRequest, NotCoordinator
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

FIRST = topic_id(1), 0
FULL_DISK = NotCoordinator("the disk is full")


def beat(world, member, epoch=0, refusal=None):
    request = ShareGroupHeartbeatRequest(
        group_id=GROUP, member_id=member, member_epoch=epoch, subscribed_topic_names=None if epoch else ["topic-1"]
    )
    group, replies = world.shard.share_group_to_join(GROUP, HOST), []
    share_requests.heartbeat(group, request, Client("c", HOST, None), replies.append, world.now_ms)
    world.act()
    world.finish(refusal)
    return replies[0]


def run(world, steps, refusal=None):
    replies = []
    world.group.submit(Request(steps, replies.append), world.now_ms)
    world.act()
    while world.works:
        world.work()
    assert bool(replies) != bool(world.writes), "a reply waits for its write"
    world.finish(refusal)
    return replies[0]


def told(response):
    return response.assignment and [index for each in response.assignment.topic_partitions for index in each.partitions]


def test_a_member_that_missed_a_response_gets_its_partitions_again_and_an_older_one_is_fenced():
    world = World(2)
    first = beat(world, "a")
    assert (told(first), told(beat(world, "a", first.member_epoch))) == ([0, 1], None)
    assert told(beat(world, "b")) == [0, 1]
    second, repeated = beat(world, "a", first.member_epoch), beat(world, "a", first.member_epoch)
    assert (told(second), told(repeated)) == (None, [0, 1])
    beat(world, "b", -1)
    assert beat(world, "a", second.member_epoch).member_epoch > second.member_epoch
    assert beat(world, "a", first.member_epoch).error_code == ErrorCode.FENCED_MEMBER_EPOCH


def test_a_silent_member_is_removed_also_after_a_restart_and_the_group_has_a_limit():
    world = World(1, group_share_max_size=2)
    epoch = [beat(world, member) for member in "ab"][-1].member_epoch
    assert beat(world, "c").error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    world.restart()
    world.wait(SESSION_MS - 1)
    beat(world, "b", epoch)
    world.wait(1)
    world.finish()
    assert list(world.group.members) == ["b"]


def test_refused_changes_are_undone():
    world = World(1)
    assert (beat(world, "a", refusal=FULL_DISK).error_code, world.group) == (FULL_DISK.code, None)
    beat(world, "a"), beat(world, "a", -1)
    state = run(world, world.group.apply(FIRST, Claim(0)))
    update = Update(state.state_epoch, 1, 7, b"")
    for steps in (world.group.apply(FIRST, Claim(1)), world.group.apply(FIRST, update), world.group.delete()):
        assert (run(world, steps, FULL_DISK), world.group.states.get(FIRST)) == (FULL_DISK, state)
    assert run(world, world.group.apply(FIRST, update)).start_offset == 7
    world.restart()
    assert world.group.states.get(FIRST).start_offset == 7


def test_a_delayed_write_changes_nothing_even_after_a_restart_or_a_deletion():
    world = World(1)
    beat(world, "a"), beat(world, "a", -1)
    epoch = run(world, world.group.apply(FIRST, Claim(0))).state_epoch
    run(world, world.group.apply(FIRST, Update(epoch, 2, 20, b"")))
    world.restart()
    assert run(world, world.group.apply(FIRST, Update(epoch, 1, 10, b""))).start_offset == 20
    run(world, world.group.remove_topic(FIRST[0]))
    world.wait(1)
    run(world, world.group.reset({FIRST: 0}))
    assert isinstance(run(world, world.group.apply(FIRST, Update(epoch, 3, 30, b""))), FencedStateEpoch)


@pytest.mark.parametrize(("count", "error"), [(MAX_RUNS, GroupMaxSizeReached), (MAX_RUNS + 1, InvalidRequest)])
def test_states_are_bounded(count, error):
    world = World(1, limits=GroupLimits(memory=GroupsMemory(200_000)))
    beat(world, "a")
    epoch = run(world, world.group.apply(FIRST, Claim(0))).state_epoch
    update = Update(epoch, 1, 0, pack_runs([StoredRun(0, 0, 0, 1)]) * count)
    assert isinstance(run(world, world.group.apply(FIRST, update)), error)
    world.unload()


def test_the_lag_counts_what_exists_and_isnt_done():
    runs = [StoredRun(at, at + 1, state, 1) for at, state in zip((10, 12, 14, 16), RecordState, strict=True)]
    state = ShareState(1, start_offset=10, packed_runs=pack_runs(runs))
    assert [state.lag(*ends) for ends in ((0, 20), (13, 20), (0, 17), (0, 5), (20, 20))] == [6, 4, 4, 0, 0]
    assert (state.cut_at(13).runs, state.cut_at(5)) == (
        [runs[0], StoredRun(12, 12, 2, 1)],
        ShareState(1, start_offset=5),
    )
