"""Inspects and disrupts consumer groups through their coordinator."""

from __future__ import annotations

from typing import TYPE_CHECKING

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.client.committed import decode_assignment
from walrusmq.client.metadata import TopicPartition
from walrusmq.testing.contents import Group, Member, no_group

if TYPE_CHECKING:
    from walrusmq.broker.groups.group import Group as CoordinatedGroup
    from walrusmq.broker.handlers.context import Services

__tracebackhide__ = True


async def groups_of(node: Services) -> dict[str, Group]:
    """Every group by its name."""
    coordinator = node.groups()
    found = {}
    for group in coordinator.groups():
        committed = coordinator.committed.of(group.group_id)
        found[group.group_id] = Group(
            name=group.group_id,
            state=group.state.value,
            members=tuple(
                Member(group.group_id, each.member_id, each.client_id, decode_assignment(each.assignment))
                for each in group.members.values()
            ),
            offsets={
                TopicPartition(topic, index): each.offset
                for topic, partitions in committed.items()
                for index, each in partitions.items()
            },
        )
    return found


async def expire_session(node: Services, member: Member) -> None:
    """Remove a member from its group. It finds out at its next heartbeat. Raises LookupError."""
    group = _coordinated(node, member.group)
    codes = group.leave([(member.id, None)], node.groups().now_ms())
    node.groups().act(group)
    if any(codes):
        raise LookupError(f"{member.id} isn't in the group {member.group!r} any more")


async def rebalance(node: Services, name: str) -> None:
    """Make all members of a group rejoin. Raises LookupError."""
    group = _coordinated(node, name)
    group.rebalance(node.groups().now_ms())
    node.groups().act(group)


async def delete_groups(node: Services) -> None:
    """Delete all groups. Members that are still there join again, and find nothing committed."""
    coordinator = node.groups()
    for group in coordinator.groups():
        group.leave([(member_id, None) for member_id in group.members], coordinator.now_ms())
        coordinator.act(group)
        await coordinator.delete(group.group_id)


def _coordinated(node: Services, name: str) -> CoordinatedGroup:
    if OFFSETS_TOPIC not in node.image.topics_by_name:
        raise no_group(name, {})
    group = node.groups().group(name)
    if group is None:
        raise no_group(name, {group.group_id: group for group in node.groups().groups()})
    return group
