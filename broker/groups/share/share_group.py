"""The coordinator's view of a share group (KIP-932). A *state* records the group's progress in one partition.

Members can share a partition, so nothing is ever revoked, and one heartbeat gives a member its whole target assignment.
``assigned/rounds.py`` runs the requests. There is no I/O and no clock here, and the partitions' leaders deliver the
records.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from enum import Enum
from itertools import islice
from typing import NamedTuple

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.assigned.assigned_group import BYTES_PER_ROUND, AssignedGroup
from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember
from walrusmq.broker.groups.assigned.consumer_records import StoredGroup
from walrusmq.broker.groups.assigned.consumer_rules import GroupRules
from walrusmq.broker.groups.assigned.targets import Plan
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.members import GroupLimits
from walrusmq.broker.groups.share.share_records import StoredShareGroup, epoch_record, member_records, state_record
from walrusmq.broker.groups.share.share_state import (
    BEFORE_CREATION,
    STATE_BYTES,
    Claim,
    Reset,
    ShareState,
    ShareStates,
    Update,
)
from walrusmq.protocol.errors import GroupIdNotFound, KafkaError, NonEmptyGroup, UnknownTopicId
from walrusmq.runtime.timing.time_slicer import Steps

#: One request alters or removes at most this many states. Their records fit into a batch, however long the group's id.
STATES_PER_REQUEST = 200


class ShareGroupState(Enum):
    """A group's state. The values are Kafka's names."""

    EMPTY = "Empty"
    STABLE = "Stable"


class RemovedStates(NamedTuple):
    """The states that one request has removed. ``is_complete`` is False if more remain to be removed."""

    states: dict[PartitionId, ShareState]
    is_complete: bool


class ShareGroup(AssignedGroup):
    """One share group. Its generator methods are requests or parts of requests, and must run through `submit`."""

    group_type = protocol_type = "share"

    def __init__(
        self,
        group_id: str,
        limits: GroupLimits,
        rules: GroupRules,
        owner: str,
        give_way: Callable[[AssignedGroup, ClassicGroup | None], None],
        rebalanced: Callable[[], None],
    ) -> None:
        """Create an empty group. It is removed again unless its first request gives it a member or a state."""
        super().__init__(group_id, limits, rules, owner, give_way, rebalanced)
        self.states = ShareStates(limits.memory, owner)
        self._is_ending = False
        self._awaited: set[bytes] = set()
        """The ids of topics that were created after a member subscribed, and for which the group has no state yet."""

    def restore(self, stored: StoredGroup, now_ms: int) -> Steps[None]:
        """Fill a newly created group with its stored state. The members' sessions start afresh."""
        assert isinstance(stored, StoredShareGroup)
        for partition, state in stored.states.items():
            self.states.restore(partition, state)
            yield
        yield from super().restore(stored, now_ms)

    @property
    def state(self) -> ShareGroupState:
        """A group with members is always stable."""
        return ShareGroupState.STABLE if self.members else ShareGroupState.EMPTY

    @property
    def is_empty(self) -> bool:
        """Whether it has neither members nor states. As in Kafka, states never expire."""
        return not self.has_members and not self.states

    def retire(self) -> None:
        """End the group: fail the waiting requests, and give back its memory."""
        super().retire()
        self.states.clear()

    def check_commit(self, member_id: str, instance_id: str | None, generation: int, now_ms: int) -> None:
        """Raise GroupIdNotFound: a share group has no committed offsets."""
        raise GroupIdNotFound(f"Group {self.group_id} is a share group.")

    def subscribed_topics(self) -> set[str]:
        """The topics that its members subscribe to."""
        return set().union(*{member.subscription.names for member in self.members.values()})

    def topic_created(self, name: str, topic_id: bytes) -> None:
        """Have the group read a new topic from its first record, if a member subscribed before the topic existed."""
        if any(name in member.subscription.names for member in self.members.values()):
            self._awaited = {awaited_id for awaited_id in self._awaited if awaited_id in self.rules.image.topics}
            self._awaited.add(topic_id)

    def topics_in_use(self) -> None:
        """Return None, which means that no offsets expire."""

    def reconcile(self, member: ConsumerMember, known_epoch: int) -> Steps[ConsumerMember]:
        """Give a member its target, and extend its session. Returns the updated member."""
        yield from self.catch_up()
        target = self.planner.plan.target
        if member.epoch != target.epoch:
            assigned = dict.fromkeys(target.of(member), target.epoch)
            member = replace(member, epoch=target.epoch, previous_epoch=known_epoch, assigned=assigned)
            self.members.put(member)
        self.touch(member, self.now_ms)
        return member

    def apply(self, partition: PartitionId, change: Claim | Update) -> Steps[ShareState]:
        """Apply a partition leader's claim or update.

        Raises UnknownTopicId, GroupMaxSizeReached, and fencing errors.
        """
        yield
        topic = self.rules.image.topics.get(partition[0])
        if topic is None or not 0 <= partition[1] < len(topic.partitions):
            raise UnknownTopicId("the group's coordinator doesn't know the partition")
        present = self.states.get(partition)
        state = change.applied_to(present or self._blank(partition), self.now_ms)
        if state is not present:
            self.states.check_room(state.size_bytes - (0 if present is None else present.size_bytes))
            self.states.put(partition, state)
        return state

    def reset(self, start_offsets: Mapping[PartitionId, int]) -> Steps[dict[PartitionId, ShareState]]:
        """Set start offsets, and return the states that they replace. Raises NonEmptyGroup, GroupMaxSizeReached."""
        assert len(start_offsets) <= STATES_PER_REQUEST
        self._check_no_members()
        old = {partition: state for partition in start_offsets if (state := self.states.get(partition)) is not None}
        self.states.check_room(STATE_BYTES * (len(start_offsets) - len(old)))
        for partition, offset in start_offsets.items():
            present = old.get(partition) or self._blank(partition)
            self.states.put(partition, Reset(offset).applied_to(present, self.now_ms))
            yield
        return old

    def remove_topic(self, topic_id: bytes) -> Steps[RemovedStates]:
        """Remove up to `STATES_PER_REQUEST` of a topic's states. Raises NonEmptyGroup, unless the topic was deleted."""
        if topic_id in self.rules.image.topics:
            self._check_no_members()
        indexes = islice(self.states.by_topic.get(topic_id, ()), STATES_PER_REQUEST)
        removed = yield from self._remove_states([(topic_id, index) for index in indexes])
        return RemovedStates(removed, topic_id not in self.states.by_topic)

    def delete(self) -> Steps[RemovedStates]:
        """Remove up to `STATES_PER_REQUEST` states, and the group itself once none is left. Raises NonEmptyGroup."""
        self._check_no_members()
        removed = yield from self._remove_states(list(islice(self.states, STATES_PER_REQUEST)))
        self._is_ending = not self.states
        return RemovedStates(removed, self._is_ending)

    def copy_states(self) -> Steps[dict[bytes, dict[int, ShareState]]]:
        """All states, by topic id and partition index."""
        copied = {}
        for topic_id, states in self.states.by_topic.items():
            copied[topic_id] = dict(states)
            yield
        return copied

    def check_no_members(self) -> Steps[None]:
        """Raise NonEmptyGroup if it has members."""
        yield
        self._check_no_members()

    @property
    def has_room(self) -> bool:
        """Whether this round's batch can take the changes of another request."""
        changed_bytes = self.members.changed_bytes + self.states.changed_bytes
        return super().has_room and changed_bytes < BYTES_PER_ROUND and not self._is_ending

    def changes(self) -> Steps[list[StateRecord]]:
        """The records that store this round's changes."""
        if self._stored is None and not self.members and not self.states:
            return []
        records = yield from super().changes()
        for partition in self.states.before:
            records.append(state_record(self.group_id, partition, self.states.get(partition)))
            yield
        return records + self.tombstones() if self._is_ending else records

    def commit_changes(self, now_ms: int | None) -> None:
        """Confirm this round's changes, now that they are stored. ``now_ms`` is None if nothing had to be written."""
        if self._awaited:
            self._awaited = {
                topic_id for topic_id in self._awaited if self.members and topic_id not in self.states.by_topic
            }
        self.states.keep_changes()
        if self._is_ending:
            self._give_way(self, None)
        else:
            super().commit_changes(now_ms)

    def roll_back(self, error: KafkaError, now_ms: int) -> None:
        """Roll back this round's changes, because their write has failed."""
        self._is_ending = False
        self.states.undo_changes()
        super().roll_back(error, now_ms)

    def _blank(self, partition: PartitionId) -> ShareState:
        if partition[0] in self._awaited:
            return self.states.blank(partition, BEFORE_CREATION)
        topic = self.rules.image.topics.get(partition[0])
        return self.states.blank(partition, 0 if topic is None else len(topic.partitions))

    def _check_no_members(self) -> None:
        if self.members:
            raise NonEmptyGroup(f"group {self.group_id} has members")

    def _remove_states(self, partitions: list[PartitionId]) -> Steps[dict[PartitionId, ShareState]]:
        removed = {partition: self.states.by_topic[partition[0]][partition[1]] for partition in partitions}
        for partition in partitions:
            self.states.put(partition, None)
            yield
        return removed

    def _epoch_record(self, plan: Plan | None) -> StateRecord:
        return epoch_record(self.group_id, plan)

    def _member_records(
        self, member_id: str, old: ConsumerMember | None, new: ConsumerMember | None
    ) -> Steps[list[StateRecord]]:
        return member_records(self.group_id, member_id, old, new)
