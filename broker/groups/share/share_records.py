"""The stored form of a share group: a record for its epoch, two for each member, and one for each partition."""

from dataclasses import dataclass, field
from operator import attrgetter

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember
from walrusmq.broker.groups.assigned.consumer_records import StoredGroup, by_topic
from walrusmq.broker.groups.assigned.targets import Plan
from walrusmq.broker.groups.share.share_state import ShareState
from walrusmq.protocol.messages import consumer_group_records as consumers
from walrusmq.protocol.messages.share_group_records import (
    ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey,
    ShareGroupMemberMetadataValue,
    ShareGroupMetadataKey,
    ShareGroupMetadataValue,
    ShareStateKey,
    ShareStateValue,
    TopicPartitions,
)
from walrusmq.runtime.timing.time_slicer import Steps

_identity = attrgetter("rack_id", "client_id", "client_host", "subscription")
_position = attrgetter("epoch", "previous_epoch", "assigned")


def epoch_record(group_id: str, plan: Plan | None) -> StateRecord:
    """The record of a group's epoch. Without a plan, it deletes the group."""
    value = None if plan is None else ShareGroupMetadataValue(epoch=plan.epoch, metadata_hash=plan.topics_hash)
    return StateRecord(ShareGroupMetadataKey(group_id=group_id), value)


def member_records(
    group_id: str, member_id: str, old: ConsumerMember | None, new: ConsumerMember | None
) -> Steps[list[StateRecord]]:
    """The records that change a stored member from ``old`` to ``new``. None means that the member is absent."""
    identity_key = ShareGroupMemberMetadataKey(group_id=group_id, member_id=member_id)
    position_key = ShareGroupCurrentMemberAssignmentKey(group_id=group_id, member_id=member_id)
    yield
    if new is None:
        return [] if old is None else [StateRecord(position_key, None), StateRecord(identity_key, None)]

    records = []
    if old is None or _identity(old) != _identity(new):
        identity = ShareGroupMemberMetadataValue(
            rack_id=new.rack_id,
            client_id=new.client_id,
            client_host=new.client_host,
            subscribed_topic_names=list(new.subscription.names),
        )
        records.append(StateRecord(identity_key, identity))

    if old is None or _position(old) != _position(new):
        topics = (yield from by_topic(new.assigned)).items()
        position = ShareGroupCurrentMemberAssignmentValue(
            member_epoch=new.epoch,
            previous_member_epoch=new.previous_epoch,
            assigned_partitions=[TopicPartitions(topic_id=key, partitions=indexes) for key, indexes in topics],
        )
        records.append(StateRecord(position_key, position))
    return records


def state_record(group_id: str, partition: PartitionId, state: ShareState | None) -> StateRecord:
    """The record of a partition's state, or its removal."""
    key = ShareStateKey(group_id=group_id, topic_id=partition[0], partition=partition[1])
    if state is None:
        return StateRecord(key, None)

    value = ShareStateValue(
        state_epoch=state.state_epoch,
        leader_epoch=state.leader_epoch,
        sequence=state.sequence,
        start_offset=state.start_offset,
        runs=state.packed_runs,
        first_partitions=state.first_partitions,
    )
    return StateRecord(key, value)


def state_of(value: ShareStateValue) -> ShareState:
    """The state in a record."""
    numbers = value.state_epoch, value.leader_epoch, value.sequence, value.start_offset
    return ShareState(*numbers, bytes(value.runs), value.first_partitions)


@dataclass(slots=True)
class StoredShareGroup(StoredGroup):
    """A share group's latest records, while its shard is loading. Members use the consumer group's format."""

    states: dict[PartitionId, ShareState] = field(default_factory=dict)

    @property
    def exists(self) -> bool:
        """Whether the group has any record that wasn't deleted."""
        return self.metadata is not None or bool(self.identities or self.states)

    def replay(self, record: StateRecord) -> None:
        """Apply a record of a share group."""
        key, value = record

        if isinstance(key, ShareStateKey):
            if value is None:
                self.states.pop((key.topic_id, key.partition), None)
            else:
                self.states[key.topic_id, key.partition] = state_of(value)

        elif isinstance(key, ShareGroupMetadataKey):
            self.metadata = value and consumers.ConsumerGroupMetadataValue(
                epoch=value.epoch, metadata_hash=value.metadata_hash
            )

        elif value is None:
            values = self.identities if isinstance(key, ShareGroupMemberMetadataKey) else self.positions
            values.pop(key.member_id, None)

        elif isinstance(value, ShareGroupMemberMetadataValue):
            self.identities[key.member_id] = consumers.ConsumerGroupMemberMetadataValue(
                instance_id=None,
                rack_id=value.rack_id,
                client_id=value.client_id,
                client_host=value.client_host,
                subscribed_topic_names=value.subscribed_topic_names,
                server_assignor=None,
            )

        else:
            self.positions[key.member_id] = consumers.ConsumerGroupCurrentMemberAssignmentValue(
                member_epoch=value.member_epoch,
                previous_member_epoch=value.previous_member_epoch,
                assigned_partitions=[
                    consumers.TopicPartitions(topic_id=topic.topic_id, partitions=topic.partitions)
                    for topic in value.assigned_partitions
                ],
            )
