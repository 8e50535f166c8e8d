"""Gathers evidence of stuck and slow consumers in this node's groups: unmoved offsets, rates and assignments."""

from collections import Counter
from typing import TYPE_CHECKING

from walrusmq.broker.groups.members import ClassicMember, GroupState
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.member_data import try_decode_common_fields
from walrusmq.protocol.messages.clients import (
    UNMOVED_MS,
    ClientReport,
    FullySpreadTopic,
    PartitionOwner,
    ReadRate,
    UncommittedTopic,
    UnmovedOffsets,
)
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolAssignment
from walrusmq.runtime.limits.log_budget import shortened
from walrusmq.runtime.timing.time_slicer import Steps

if TYPE_CHECKING:
    from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.groups.group import Group
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.security.authorizer import Access

#: The limit on the offsets and topics in a report. Further groups are only counted.
MAX_UNMOVED_OFFSETS = 20_000
#: The limit on the rates in a report. Further groups are only said to be behind.
MAX_READ_RATES = 5_000
#: The limits on the fully spread topics in a report, and on the idle members that are named for each.
MAX_FULLY_SPREAD = 5_000
MAX_IDLE_NAMED = 3
#: A larger assignment would take too long to decode, so its member isn't named.
MAX_ASSIGNMENT_BYTES = 65_536


def find_unmoved_offsets(
    coordinator: GroupCoordinator, image: ClusterImage, access: Access, report: ClientReport
) -> Steps[None]:
    """Add the unmoved offsets and the topics without commits to a report."""
    room = MAX_UNMOVED_OFFSETS

    for group in (yield from _running(coordinator, access, UNMOVED_MS)):
        if room <= 0:
            report.groups_left_out += 1
            continue

        try:
            committed = dict(coordinator.committed.of(group.group_id))
        except KafkaError:
            continue  # another node now coordinates it

        by_topic: dict[str, UnmovedOffsets] = {}
        moved: dict[str, set[int]] = {}
        for topic in group.subscribed_topics() or ():
            yield
            if topic not in image.topics_by_name or not access.sees(topic):
                continue

            if topic not in committed:
                report.uncommitted.append(UncommittedTopic(group_id=group.group_id, topic=topic))
                room -= 1
                continue

            old = {index: at.offset for index, at in committed[topic].items() if at.moved_ms <= report.unmoved_since_ms}
            moved[topic] = committed[topic].keys() - old.keys()
            if old:
                by_topic[topic] = UnmovedOffsets(
                    group_id=group.group_id, topic=topic, indexes=list(old), offsets=list(old.values())
                )
                room -= len(old)

        if by_topic:
            yield from _add_owners(by_topic, moved, group, image)
            report.unmoved += by_topic.values()


def find_read_rates(coordinator: GroupCoordinator, access: Access, report: ClientReport, now_ms: int) -> Steps[None]:
    """Add the pace of the groups that do move to a report."""
    for group in (yield from _running(coordinator, access, 0)):
        for topic in group.subscribed_topics() or ():
            yield
            shard = coordinator.shards.find(group.group_id)
            per_s = None if shard is None else shard.offsets.read_per_s(group.group_id, topic, now_ms)
            if per_s and access.sees(topic) and len(report.read_rates) < MAX_READ_RATES:
                report.read_rates.append(ReadRate(group_id=group.group_id, topic=topic, offsets_per_s=per_s))


def find_fully_spread(
    coordinator: GroupCoordinator, image: ClusterImage, access: Access, report: ClientReport
) -> Steps[None]:
    """Add the topics in which more members wouldn't help their group to a report."""
    for group in (yield from _running(coordinator, access, 0)):
        partitions = {}
        for name in group.subscribed_topics() or ():
            yield
            topic = image.topics_by_name.get(name)
            if topic is not None and len(topic.partitions) <= len(group.members) and access.sees(name):
                partitions[name] = len(topic.partitions)

        if partitions and len(report.fully_spread) < MAX_FULLY_SPREAD:
            report.fully_spread += yield from _fully_spread(group, partitions, image)


def _fully_spread(group: Group, partitions: dict[str, int], image: ClusterImage) -> Steps[list[FullySpreadTopic]]:
    """Judge by the assignments, since members may subscribe to different topics. A rebalance has none to trust."""
    readers: Counter[str] = Counter()
    shared_with_others: set[str] = set()
    idle = []
    for member in list(group.members.values()):
        yield
        if group.state.value != GroupState.STABLE.value:
            return []

        topics = [topic for topic, indexes in _find_assigned_partitions(member, image).items() if indexes]
        readers.update(topics)
        if len(topics) > 1:
            shared_with_others.update(topics)
        elif not topics:
            idle.append(member)

    # A new member could take over a reader's other topic, unless an idle one shows that the assignor doesn't do that.
    named = [_as_owner(member, set()) for member in idle[:MAX_IDLE_NAMED]]
    return [
        FullySpreadTopic(group_id=group.group_id, topic=topic, partitions=count, idle_count=len(idle), idle=named)
        for topic, count in partitions.items()
        if readers[topic] == count and (idle or topic not in shared_with_others)
    ]


def _running(coordinator: GroupCoordinator, access: Access, min_ms: int) -> Steps[list[Group]]:
    """The consumer groups that have had members for at least this long."""
    groups = []
    active_by_ms = coordinator.now_ms() - min_ms

    for shard in list(coordinator.shards.loaded):
        for group_id in list(shard.silent.with_members):
            yield
            group = shard.groups.get(group_id)
            if group is None or not group.members or group.group_type == "share":
                continue

            history = coordinator.history.of(group_id)
            active_since_ms = max(shard.made_ms, 0 if history is None else history.active_since_ms)
            if active_since_ms <= active_by_ms and access.sees(group=group_id):
                groups.append(group)

    return groups


def _add_owners(
    by_topic: dict[str, UnmovedOffsets], moved: dict[str, set[int]], group: Group, image: ClusterImage
) -> Steps[None]:
    unowned = {topic: set(unmoved.indexes) for topic, unmoved in by_topic.items()}
    members = list(group.members.values())

    for member in members:
        # A lone member is responsible even in the middle of a rebalance.
        assigned = unowned if len(members) == 1 else _find_assigned_partitions(member, image)
        is_moving = any(
            indexes if len(members) == 1 else indexes & assigned.get(topic, set()) for topic, indexes in moved.items()
        )

        for topic in assigned.keys() & unowned.keys():
            if indexes := assigned[topic] & unowned[topic]:
                unowned[topic] -= indexes
                owner = _as_owner(member, indexes)
                by_topic[topic].owners.append(owner)
                if is_moving:
                    by_topic[topic].waiting += owner.indexes
        yield


def _as_owner(member: ClassicMember | ConsumerMember, indexes: set[int]) -> PartitionOwner:
    host = member.client_host.removeprefix("/")
    return PartitionOwner(client_id=shortened(member.client_id), host=host, indexes=sorted(indexes))


def _find_assigned_partitions(member: ClassicMember | ConsumerMember, image: ClusterImage) -> dict[str, set[int]]:
    """A member's partitions, by topic."""
    if isinstance(member, ClassicMember):
        return _decode_assignment(member.assignment)

    assigned: dict[str, set[int]] = {}
    for topic_id, index in member.assigned:
        if topic_id in image.topics:
            assigned.setdefault(image.topics[topic_id].name, set()).add(index)
    return assigned


def _decode_assignment(assignment: bytes) -> dict[str, set[int]]:
    """Empty if it can't be read: a group's leader may put any bytes there."""
    if len(assignment) > MAX_ASSIGNMENT_BYTES:
        return {}

    decoded = try_decode_common_fields(ConsumerProtocolAssignment, assignment)
    if decoded is None:
        return {}
    return {assigned.topic: set(assigned.partitions) for assigned in decoded.assigned_partitions}
