"""Inspects and disrupts groups through their coordinator."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from walrusmq.broker.coordination.records import partition_for
from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.consumer import consumer_requests
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.share import share_requests
from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.server.handling import when_ready
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.committed import decode_assignment
from walrusmq.protocol.errors import ErrorCode
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.testing.results import Group, Member
from walrusmq.testing.state.contents import no_group
from walrusmq.testing.state.shares import stored_states

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context, Services
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.testing.faults.injection import Handler

__tracebackhide__ = True

AnyGroup = ClassicGroup | ConsumerGroup | ShareGroup

HEARTBEATS = ("ConsumerGroupHeartbeatRequest", "ShareGroupHeartbeatRequest")
MAX_REMOVED_MEMBERS = 10_000


class RemovedMembers:
    """A `Watcher` that tells the members of a group which ``reset`` has deleted to join again.

    Kafka never deletes a group that has members, so librdkafka takes GROUP_ID_NOT_FOUND as a fatal error.
    """

    def __init__(self) -> None:
        self._members: BoundedDict[tuple[str, str], None] = BoundedDict(MAX_REMOVED_MEMBERS)

    def add(self, group: str, member_ids: Iterable[str]) -> None:
        for member_id in member_ids:
            self._members[group, member_id] = None

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if type(request).__name__ not in HEARTBEATS:
            return serve(request, context)

        key = request.group_id, request.member_id

        def as_unknown_member(response: Any) -> Any:
            if key in self._members and getattr(response, "error_code", None) == ErrorCode.GROUP_ID_NOT_FOUND:
                response.error_code = ErrorCode.UNKNOWN_MEMBER_ID
            elif request.member_epoch == 0:
                self._members.pop(key, None)
            return response

        return when_ready(serve(request, context), as_unknown_member)


async def groups_in(node: Services, partition: Partition) -> list[Group]:
    """The groups in a partition of the offsets topic."""
    return [_described(node, group) for group in _stored_in(node, partition)]


def _described(node: Services, group: AnyGroup) -> Group:
    members = [
        Member(group.group_id, member.member_id, member.client_id, _partitions(node, member))
        for member in group.members.values()
    ]

    offsets = {}
    for topic, commits in node.groups().committed.of(group.group_id).items():
        for index, commit in commits.items():
            offsets[TopicPartition(topic, index)] = commit.offset
    for partition, state in stored_states(node, group).items():
        offsets[partition] = state.start_offset

    return Group(
        name=group.group_id,
        state=group.state.value,
        members=tuple(members),
        offsets=offsets,
        is_share_group=isinstance(group, ShareGroup),
    )


async def expire_session(node: Services, member: Member) -> None:
    """Remove a member from its group. It finds out at its next heartbeat. Raises LookupError."""
    if not await _remove_members(node, _coordinated(node, member.group), [member.id]):
        raise LookupError(f"{member.id} isn't in the group {member.group!r} any more")


async def empty_group(node: Services, name: str) -> None:
    """Remove all members of a group. A rebalance would also wait for those that only have an id. Raises LookupError."""
    group = _coordinated(node, name)
    joining = group.pending_member_ids if isinstance(group, ClassicGroup) else []
    if member_ids := [*joining, *group.members]:
        await _remove_members(node, group, member_ids)


async def _remove_members(node: Services, group: AnyGroup, member_ids: list[str]) -> bool:
    """Remove these members. Returns whether all of them were in the group."""
    if isinstance(group, ShareGroup):
        removed = await node.groups().shares.run(group, share_requests.remove_members(group, member_ids))
        return len(removed) == len(member_ids)
    return not any(await node.groups().remove_members(group.group_id, [(member_id, None) for member_id in member_ids]))


async def rebalance(node: Services, name: str) -> None:
    """Make all members of a group rejoin. Raises LookupError."""
    group = _coordinated(node, name)
    if isinstance(group, ShareGroup):
        raise LookupError(f"{name!r} is a share group, which never rebalances: try expire_locks or expire_session")
    if isinstance(group, ConsumerGroup):
        consumer_requests.rebalance(group, node.groups().now_ms())
    else:
        group.rebalance(node.groups().now_ms())
    node.groups().run_effects(group)


async def delete_groups(watchers: Sequence[RemovedMembers], node: Services, partition: Partition) -> None:
    """Delete the groups in a partition. Members that are still there join again, and find nothing committed."""
    coordinator = node.groups()
    for group in _stored_in(node, partition):
        for watcher in watchers:
            watcher.add(group.group_id, group.members)
        await _remove_members(node, group, list(group.members))
        await coordinator.delete(group.group_id)


def _partitions(node: Services, member: Any) -> tuple[TopicPartition, ...]:
    if not isinstance(member, ConsumerMember):
        return decode_assignment(member.assignment)
    topics = node.image.topics
    return tuple(sorted(TopicPartition(topics[key].name, index) for key, index in member.assigned if key in topics))


async def delete_group_configs(node: Services) -> None:
    """Delete the configs of all groups. They would outlive their groups."""
    for group_id, configs in list(node.image.group_configs.items()):
        removals = [NamedValue(name=name, value=None) for name in configs]
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.GROUP, name=group_id, configs=removals))


def _stored_in(node: Services, partition: Partition) -> list[AnyGroup]:
    count = len(node.image.topics[partition.topic_id].partitions)
    groups = [group for group in node.groups().groups() if isinstance(group, AnyGroup)]
    return [group for group in groups if partition_for(group.group_id, count) == partition.index]


def _coordinated(node: Services, name: str) -> AnyGroup:
    group = node.groups().group(name)
    if not isinstance(group, AnyGroup):
        raise no_group(name, {group.group_id: group for group in node.groups().groups()})
    return group
