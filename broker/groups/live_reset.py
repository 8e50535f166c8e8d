"""Resets a group's offsets while its members run. Kafka can't do that.

A consumer reads its group's offsets only when it gets a partition. So the reset has three steps, during which the group
takes no commits:

1. Store a fence (``reset_fences.py``).
2. Store the offsets. They also win over the offsets of open transactions, which are earlier in the log.
3. Remove all members, and store that. Each finds out at its next heartbeat, joins again, and reads the new offsets.

Every step is stored before the reset is answered, so a new coordinator refuses the same commits. A reset that was
interrupted can be repeated.
"""

from collections.abc import Awaitable, Callable, Collection

from walrusmq.broker.coordination.effects import Reply, Write
from walrusmq.broker.coordination.shards import Shards
from walrusmq.broker.groups.assigned.rounds import Request
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.classic.group_messages import stored_value
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.group import Group
from walrusmq.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from walrusmq.broker.groups.offsets import group_record
from walrusmq.broker.groups.shard import GroupShard
from walrusmq.protocol.errors import KafkaError, NonEmptyGroup, NotCoordinator
from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer

#: A commit counts as a sign of the clients that run now if it is at most this much older than the group's newest.
RECENT_COMMIT_MS = 300_000


async def check_live_reset(shards: Shards[GroupShard], slicer: TimeSlicer, group_id: str) -> None:
    """Raise NonEmptyGroup if a member can't follow a reset, and the errors of `Shards.of`."""
    shard = shards.of(group_id)
    group = shard.groups.get(group_id)
    if group is None or not group.members:
        return

    if group.group_type == "share":
        raise NonEmptyGroup("it is a share group, whose members must stop first")
    member = next(iter(group.members.values()))
    if group.protocol_type != CONSUMER_PROTOCOL_TYPE:
        raise NonEmptyGroup(
            f"member {member.member_id} at {member.client_host} isn't a consumer: its protocol is {group.protocol_type}"
        )

    if found := await slicer.run(_unchecked_committer(shard, group)):
        client_id, member_id, host = found
        raise NonEmptyGroup(
            f"client {client_id} commits in transactions without naming its member, such as {member_id} at {host}, so"
            " it could undo the reset. Stop it first, or pass the consumer's group metadata with its offsets"
        )


def _unchecked_committer(shard: GroupShard, group: Group) -> Steps[tuple[str, str, str] | None]:
    """Find a client that has lately committed in a transaction without naming a member, and its likely member."""
    held = [list(partitions.values()) for partitions in shard.offsets.of(group.group_id).values()]
    held.append(shard.pending.offsets_of(group.group_id))

    newest_ms = -1
    unchecked = None
    for offsets in held:
        for committed in offsets:
            newest_ms = max(newest_ms, committed.commit_ms)
            if committed.unchecked_client is not None and (
                unchecked is None or committed.commit_ms > unchecked.commit_ms
            ):
                unchecked = committed
            yield
    if unchecked is None or unchecked.commit_ms < newest_ms - RECENT_COMMIT_MS or not group.members:
        return None

    client_id = unchecked.unchecked_client or ""
    host = unchecked.owner.partition(" ")[0]
    member = max(
        group.members.values(), key=lambda candidate: (candidate.client_host == host, candidate.client_id == client_id)
    )
    return client_id, member.member_id, member.client_host


async def reset_live(
    shards: Shards[GroupShard], group_id: str, former: Collection[str], store_offsets: Callable[[], Awaitable[None]]
) -> None:
    """Reset a group that has passed `check_live_reset`. Raises a KafkaError, after which any step may be stored.

    ``former`` has the client ids of recent members. One that has missed a poll may still run, and commit later.
    """

    def raise_fence(shard: GroupShard, group: Group, to: object, now_ms: int) -> None:
        shard.fences.raise_for(group, former, lambda error: shard.effects.append(Reply(to, error)), now_ms)

    shard = shards.of(group_id)
    shard.fences.begin(group_id)
    try:
        await _run(shards, shard, group_id, raise_fence)
        await store_offsets()
        while True:  # until the group hasn't changed its protocol meanwhile
            group = shard.groups.get(group_id)
            await _run(shards, shard, group_id, raise_fence)  # for the members that have joined since
            if shard.groups.get(group_id) is group:
                await _run(shards, shard, group_id, _remove_members)
            if shard.groups.get(group_id) is group:
                return
    finally:
        shard.fences.under_way.discard(group_id)


async def _run(
    shards: Shards[GroupShard], shard: GroupShard, group_id: str, step: Callable[[GroupShard, Group, object, int], None]
) -> None:
    """Run a step on the group, if there is one, and wait until it is stored."""
    dropped = NotCoordinator("this node no longer coordinates the group")
    if not shards.is_current(shard):
        raise dropped
    if (group := shard.groups.get(group_id)) is None:
        return
    to = shards.waiting(shard, dropped)
    step(shard, group, to, shards.now_ms())
    shard.collect_effects(group)
    shards.run_effects(shard)
    if (error := await to.wait()) is not None:
        raise error


def _remove_members(shard: GroupShard, group: Group, to: object, now_ms: int) -> None:
    if isinstance(group, ConsumerGroup):
        group.submit(Request(_remove_consumers(group), to), now_ms)
        return
    assert isinstance(group, ClassicGroup), "a share group takes no commits"

    def written(outcome: int | KafkaError, _: int) -> None:
        shard.effects.append(Reply(to, outcome if isinstance(outcome, KafkaError) else None))

    group.remove_all(now_ms)
    shard.collect_effects(group)
    # The group stores itself too, but tells nobody whether that has worked.
    shard.effects.append(Write([group_record(group.group_id, stored_value(group, now_ms, None))], written, written))


def _remove_consumers(group: ConsumerGroup) -> Steps[None]:
    for member_id in list(group.members):
        group.remove(member_id, None)
        yield
