"""A *shard*: the groups and offsets of one partition of ``__consumer_offsets``.

A shard has no I/O. It queues *effects*, such as writes and replies, which ``coordination/shards.py`` carries out. A
change to offsets is written first, and applied in memory once it is acknowledged. Its reply is None or a KafkaError.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, Alarm, Effect, OldConnection, Pause, Reply, Work, Write
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.assigned.assigned_group import CONSUMER_GROUP_BYTES, AssignedGroup
from walrusmq.broker.groups.assigned.consumer_records import CONSUMER_KEYS, StoredGroup
from walrusmq.broker.groups.assigned.consumer_rules import ConsumerRules
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.classic.generations import TOO_LARGE
from walrusmq.broker.groups.classic.group_messages import Store
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.group import Group
from walrusmq.broker.groups.members import GroupLimits, GroupState, bytes_of_group, check_group_id
from walrusmq.broker.groups.offsets import (
    CommittedOffset,
    Offsets,
    OffsetsByTopic,
    TopicPartition,
    committed_of,
    find_expired_partitions,
    group_record,
    offset_record,
    offset_removal,
)
from walrusmq.broker.groups.pending_offsets import PendingOffsets, bytes_of_pending
from walrusmq.broker.groups.reset_fences import ResetFences
from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.broker.groups.share.share_records import StoredShareGroup
from walrusmq.broker.groups.silent_members import SilentMembers
from walrusmq.broker.metadata.image import TopicImage
from walrusmq.broker.metadata.restore_points import is_hidden
from walrusmq.protocol.cursors import CURSOR_METADATA, GET_CURSOR, REDRIVE_CURSOR
from walrusmq.protocol.dead_letters import RedriveCursor
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    GroupIdNotFound,
    GroupMaxSizeReached,
    InvalidCommitOffsetSize,
    KafkaError,
)
from walrusmq.protocol.messages.group_records import (
    GroupMetadataKey,
    GroupMetadataValue,
    OffsetCommitKey,
    ResetFenceKey,
    SilentMembersKey,
)
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing.clocks import is_ahead
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.leader.transaction_admission import Origin

#: The limit on producers whose newest connection a shard remembers.
MAX_CONNECTIONS_KEPT = 1000


class Removal(NamedTuple):
    """An offset or a group to remove, unless it has changed since it was chosen."""

    group_id: str
    key: TopicPartition | None
    """The offset's key, or None for the group itself."""
    present: CommittedOffset | None = None
    """The value in memory for that key, or None if it is gone."""


class GroupShard:
    """The groups and offsets of one partition. After each call to a group, pass it to `collect_effects`."""

    def __init__(
        self, index: int, rules: ConsumerRules, limits: GroupLimits, rebalanced: Callable[[], None], now_ms: int
    ) -> None:
        """``rebalanced`` is called for each rebalance that ends."""
        self.index = index
        self.image = rules.image
        self.rules = rules
        self.limits = limits
        self.rebalanced = rebalanced
        self.effects: deque[Effect] = deque()
        self.groups: dict[str, Group] = {}
        self.offsets = Offsets(limits.memory)
        self.pending = PendingOffsets(limits.memory)
        self.silent = SilentMembers(self.groups, self.effects, limits.max_record_bytes)
        self.fences = ResetFences(self.effects)
        self.has_strays = False
        """Whether an offset that the present sweep has passed may be stored under a former name of its topic."""
        self.may_be_stale = False
        """Whether there may be offsets of topics that have been deleted."""
        self._stored: dict[str, GroupMetadataValue | StoredGroup | None] = {}
        """The last state of each group in the log. Used only while loading."""
        self._commits_in_flight: dict[str, int] = {}
        """Each group's unacknowledged commits.

        While a group has any, neither the group nor its offsets expire, because the tombstone could erase a commit.
        """
        self._reserved: dict[str, int] = {}
        """The memory reserved for the unacknowledged commits, by client address."""
        self._ending: set[int] = set()
        """The producers whose marker is being applied."""
        self._ahead: dict[str, dict[int, int]] = {}
        """By group: its times that lie ahead, and when each was first seen. Retention counts from then."""
        self.made_ms = now_ms
        self._taken_over_ms = 0
        """When this node began to load the shard; 0 if there was nothing to load."""
        self._newest_connections_ms: BoundedDict[int, float] = BoundedDict(MAX_CONNECTIONS_KEPT)
        """When each producer opened its newest connection, by producer id. The least recently used comes first."""

    def replay(self, record: StateRecord, offset: int, producer_id: int) -> None:
        """Apply a stored record."""
        key, value = record
        if isinstance(key, OffsetCommitKey):
            self._stored.setdefault(key.group, None)
            if value is None:
                self._remove_offset(key.group, (key.topic, key.partition))
            else:
                committed = self._with_first_count(key.group, (key.topic, key.partition), committed_of(value))
                self._set_offset(key.group, (key.topic, key.partition), committed, producer_id)
                self.may_be_stale = True
        elif isinstance(key, GroupMetadataKey):
            if value is not None or not isinstance(self._stored.get(key.group), StoredGroup):
                self._stored[key.group] = value
        elif isinstance(key, SilentMembersKey):
            self.silent.replay(value)
        elif isinstance(key, ResetFenceKey):
            self.fences.replay(key.group_id, value, self.made_ms)
        else:
            self._replay_assigned_group(record)

    def _replay_assigned_group(self, record: StateRecord) -> None:
        """Apply a record of a consumer group or share group. The latest one with a value decides the group's type."""
        key, value = record
        kind = StoredGroup if isinstance(key, CONSUMER_KEYS) else StoredShareGroup

        stored = self._stored.get(key.group_id)
        if value is not None and type(stored) is not kind:
            stored = self._stored[key.group_id] = kind()

        if isinstance(stored, StoredGroup) and type(stored) is kind:
            stored.replay(record)

    def loaded(self, now_ms: int) -> Steps[None]:
        """Restore the groups. Sessions start afresh, except those whose deadlines ``silent_members.py`` has stored."""
        self._taken_over_ms = self.made_ms
        for group_id, value in self._stored.items():
            if isinstance(value, GroupMetadataValue):
                self.put(ClassicGroup.from_stored(group_id, value, self.limits, now_ms))
            elif value is not None and value.exists:
                is_share = isinstance(value, StoredShareGroup)
                group = self._make_share_group(group_id, "") if is_share else self._make_consumer_group(group_id, "")
                yield from group.restore(value, now_ms)
                self.collect_effects(group)
            elif self._has_offsets(group_id):
                self.make(group_id, "", now_ms)
            yield

        yield from self.silent.loaded(now_ms)
        for group_id in list(self.silent.with_members):
            self.collect_effects(self.groups[group_id])
            yield

        while self._stored:  # freed one by one: all at once would take long
            self._stored.popitem()
            yield

    def postpone(self, key: str, pause: Pause) -> None:
        """Extend the deadlines of a group's members."""
        if (group := self.groups.get(key)) is not None:
            group.postpone(pause)

    def tick(self, key: str, now_ms: int) -> None:
        """Handle a group's expired deadlines."""
        group = self.groups.get(key)
        if group is not None:
            group.tick(now_ms)
            self.collect_effects(group)

    def unload(self) -> Steps[None]:
        """Give back the memory."""
        for owner, size_bytes in self._reserved.items():
            self.limits.memory.give_back(owner, size_bytes)
        for producer_id in self.pending.producer_ids:
            yield from (None for _ in self.pending.end(producer_id, is_commit=False))
        for group_id in list(self.offsets):
            self.offsets.drop(group_id)
            yield
        while self.groups:
            self.groups.popitem()[1].retire()
            yield
        self.effects.clear()

    def make(self, group_id: str, owner: str, now_ms: int) -> ClassicGroup:
        """Add an empty classic group. ``owner`` is charged for its memory."""
        group = ClassicGroup(group_id, self.limits, now_ms, owner)
        self.put(group)
        return group

    def make_classic(self, group: ConsumerGroup, owner: str, now_ms: int) -> ClassicGroup:
        """Put a classic group in the place of an empty consumer group.

        Nothing waits for the old group's tombstone. With or without it, a reload finds an empty group.
        """
        self.effects.append(Write(group.tombstones(), lambda *_: None))
        return self.make(group.group_id, owner, now_ms)

    def consumer_group_to_join(self, group_id: str, owner: str) -> ConsumerGroup:
        """Return the consumer group with this id, creating it if needed. The caller must submit the join next.

        Raises InvalidGroupId, GroupMaxSizeReached, and errors for a classic group that can't be converted now.
        """
        present = self.groups.get(group_id)
        if isinstance(present, ConsumerGroup):
            return present

        if present is not None and not isinstance(present, ClassicGroup):
            raise GroupIdNotFound(f"Group {group_id} is not a consumer group.")
        if present is not None and present.has_members and not self.rules.may_upgrade:
            raise GroupIdNotFound(f"{group_id} is a classic group, and group.consumer.migration.policy keeps it one")
        if present is not None and present.is_storing:
            raise CoordinatorLoadInProgress(f"group {group_id} is being stored")

        check_group_id(group_id)
        self.limits.memory.check(owner, bytes_of_group(group_id) + CONSUMER_GROUP_BYTES)
        return self._make_consumer_group(group_id, owner, present)

    def share_group_to_join(self, group_id: str, owner: str) -> ShareGroup:
        """Return the share group with this id, creating it if needed. The caller must submit a request to it next.

        Raises the same errors as `consumer_group_to_join`.
        """
        present = self.groups.get(group_id)
        if isinstance(present, ShareGroup):
            return present
        if present is not None or group_id in self._commits_in_flight:
            raise GroupIdNotFound(f"Group {group_id} is not a share group.")
        check_group_id(group_id)
        self.limits.memory.check(owner, bytes_of_group(group_id) + CONSUMER_GROUP_BYTES)
        return self._make_share_group(group_id, owner)

    def _make_share_group(self, group_id: str, owner: str) -> ShareGroup:
        group = ShareGroup(group_id, self.limits, self.rules.of_share_groups, owner, self._give_way, self.rebalanced)
        self.groups[group_id] = group
        return group

    def _make_consumer_group(self, group_id: str, owner: str, predecessor: ClassicGroup | None = None) -> ConsumerGroup:
        """Add a consumer group. Its classic predecessor stays intact, to be restored if the new group isn't stored."""
        group = ConsumerGroup(
            group_id=group_id,
            limits=self.limits,
            rules=self.rules,
            owner=owner,
            give_way=self._give_way,
            rebalanced=self.rebalanced,
            predecessor=predecessor,
        )
        self.groups[group_id] = group
        return group

    def _give_way(self, leaving: AssignedGroup, classic: ClassicGroup | None) -> None:
        group = self.groups[leaving.group_id]
        if classic is not None:
            self.put(classic)
        elif self._has_offsets(group.group_id):
            self.make(group.group_id, "", leaving.now_ms)
        else:
            self._forget(group)

    def put(self, group: Group) -> None:
        """Add a group, ending any existing group with the same id."""
        if group.group_id in self.groups:
            self._forget(self.groups[group.group_id])
        self.groups[group.group_id] = group
        self.collect_effects(group)

    def collect_effects(self, group: Group) -> None:
        """Move a group's pending effects to the shard's queue, and set the alarm for its next deadline."""
        for effect in group.pop_effects():
            match effect:
                case Reply():
                    self.effects.append(effect)
                case Store():
                    assert isinstance(group, ClassicGroup)
                    self._store(group, effect)
                case Write(records, written, timed_out):
                    late = None if timed_out is None else partial(self._tell, group, timed_out)
                    self.effects.append(Write(records, partial(self._tell, group, written), late))
                case Work(steps):
                    self.effects.append(Work(self._work(group, steps)))

        self.fences.follow(group)
        if group.next_deadline_ms is not None:
            self.silent.with_members.add(group.group_id)
            self.effects.append(Alarm(group.group_id, group.next_deadline_ms))

    def get_committed_offsets(self, group_id: str) -> OffsetsByTopic:
        """A group's committed offsets in topics that still exist; empty if there is no such group."""
        held = self.offsets.of(group_id)
        if not self.may_be_stale and not (self.image.hidden_topics and any(map(is_hidden, held))):
            return held

        present: dict[str, dict[int, CommittedOffset]] = {}
        for topic, partitions in held.items():
            for index, committed in partitions.items():
                owner = self._topic_of(topic, committed)
                if owner is not None and not owner.is_hidden:
                    found = present.setdefault(owner.name, {})
                    if index not in found or self._replaces(owner.name, committed, found[index]):
                        found[index] = committed
        return present

    def find_strays(self, group_id: str) -> dict[TopicPartition, CommittedOffset]:
        """The offsets that must be stored again because their topic was hidden or restored, by their new keys.

        Under its hidden name, an offset is safe from the commits for a new topic with the old name.
        """
        held = self.offsets.of(group_id)
        strays = {}
        for topic, partitions in held.items():
            for index, committed in partitions.items():
                owner = self._topic_of(topic, committed)
                if owner is not None and owner.name != topic and not self._has_moved(held, owner, index, committed):
                    strays[owner.name, index] = committed._replace(topic_id=owner.id, owner="")
        return strays

    def is_committing(self, group_id: str) -> bool:
        """Whether a commit of the group is being stored."""
        return group_id in self._commits_in_flight

    def _has_moved(self, held: OffsetsByTopic, owner: TopicImage, index: int, stray: CommittedOffset) -> bool:
        there = held.get(owner.name, {}).get(index)
        return there is not None and not self._replaces(owner.name, stray, there)

    def _replaces(self, topic: str, new: CommittedOffset, old: CommittedOffset) -> bool:
        return self._is_stale(topic, old) or new.commit_ms > old.commit_ms

    def _topic_of(self, topic: str, committed: CommittedOffset) -> TopicImage | None:
        """The topic that an offset belongs to, even if it is hidden or has another name by now."""
        if committed.topic_id != ZERO_UUID:
            return self.image.topics.get(committed.topic_id)
        hidden = self.image.hidden_topics.get(topic, ())
        return self.image.topics_by_name.get(topic) or max(hidden, key=attrgetter("deleted_ms"), default=None)

    def _admits(self, topic: str, committed: CommittedOffset) -> bool:
        """Whether an offset that has just been stored counts. It does if its topic was only hidden meanwhile."""
        if not self._is_stale(topic, committed):
            return True
        if self._topic_of(topic, committed) is None:
            return False
        self.may_be_stale = self.has_strays = True
        return True

    def _room_for(
        self, group_id: str, committed: Mapping[TopicPartition, CommittedOffset], origin: Origin | None
    ) -> int:
        """The memory that a commit needs. Raises InvalidGroupId, and InvalidCommitOffsetSize if there is no room."""
        if origin is None:
            growth_bytes = max(self.offsets.growth_bytes(group_id, committed), 0)
        else:
            growth_bytes = sum(map(bytes_of_pending, committed.values()))
        if group_id not in self.groups:
            check_group_id(group_id)
            growth_bytes += bytes_of_group(group_id)

        try:
            if growth_bytes:
                self.limits.memory.check(_owner_of(committed), growth_bytes)
        except GroupMaxSizeReached as error:
            raise InvalidCommitOffsetSize(str(error)) from error
        return growth_bytes

    def commit(
        self, group_id: str, committed: Mapping[TopicPartition, CommittedOffset], origin: Origin | None, to: object
    ) -> None:
        """Store a validated commit, in the transaction of ``origin`` if there is one. All offsets have the same owner.

        A group that doesn't exist is created.
        """
        try:
            if isinstance(self.groups.get(group_id), ShareGroup):
                raise GroupIdNotFound(f"Group {group_id} is a share group.")
            growth_bytes = self._room_for(group_id, committed, origin)
        except KafkaError as error:
            self.effects.append(Reply(to, error))
            return

        committed = {key: self._with_first_count(group_id, key, value) for key, value in committed.items()}
        owner = _owner_of(committed)
        producer_id = NO_PRODUCER_ID if origin is None or origin.ticket is None else origin.ticket.producer_id
        _adjust(self._commits_in_flight, group_id, 1)
        if growth_bytes:
            self.limits.memory.reserve(owner, growth_bytes)
            _adjust(self._reserved, owner, growth_bytes)

        def written(outcome: int | KafkaError, now_ms: int) -> None:
            _adjust(self._commits_in_flight, group_id, -1)
            if growth_bytes:
                self.limits.memory.give_back(owner, growth_bytes)
                _adjust(self._reserved, owner, -growth_bytes)

            if isinstance(outcome, KafkaError):
                refusal = InvalidCommitOffsetSize(str(outcome)) if outcome.code in TOO_LARGE else outcome
                self.effects.append(Reply(to, refusal))
                return

            if group_id not in self.groups:
                self.make(group_id, owner, now_ms)
            for key, value in committed.items():
                if self._admits(key[0], value):
                    self._set_offset(group_id, key, value, producer_id)
            self.effects.append(Reply(to, None))

        records = [offset_record(group_id, key, value) for key, value in committed.items()]
        self.effects.append(Write(records, written, partial(self._answer, to), origin))

    def _with_first_count(self, group_id: str, key: TopicPartition, committed: CommittedOffset) -> CommittedOffset:
        """Each offset repeats the count of the group's first one in the topic, which compaction will remove."""
        topic, index = key
        if committed.first_partition_count or self._is_stale(topic, committed):
            return committed

        held = self.offsets.of(group_id).get(topic, {})
        earlier = held.get(index) or next(iter(held.values()), None)
        if earlier is None or self._is_stale(topic, earlier):
            return committed._replace(first_partition_count=len(self.image.topics_by_name[topic].partitions))
        return committed._replace(first_partition_count=earlier.first_partition_count)

    def check_connection(self, producer_id: int, connected_ms: float) -> None:
        """Raise OldConnection if a producer may have committed offsets on a newer connection."""
        newest = self._newest_connections_ms
        if connected_ms < newest.get(producer_id, self._taken_over_ms):
            raise OldConnection("the producer may have given up this commit, and begun its next transaction")
        newest[producer_id] = connected_ms

    def end_transaction(self, marker: Marker, to: object) -> None:
        """Store a marker, and reply once it has been applied."""

        def applied() -> Steps[None]:
            for group_id, key, committed in self.pending.end(marker.producer_id, is_commit=marker.is_commit):
                if committed is not None and self._admits(key[0], committed):
                    self.offsets.set(group_id, key, committed)
                yield
            self._ending.discard(marker.producer_id)
            self.effects.append(Reply(to, None))

        def written(outcome: int | KafkaError, _: int) -> None:
            if isinstance(outcome, KafkaError):
                self.effects.append(Reply(to, outcome))
            elif outcome >= 0:
                self._ending.add(marker.producer_id)
                self.effects.append(Work(applied()))
            elif marker.producer_id in self._ending:
                self.effects.append(Reply(to, CoordinatorNotAvailable("the same marker is still being applied")))
            else:
                self.effects.append(Reply(to, None))

        self.effects.append(Write(marker, written, partial(self._answer, to)))

    def keys_of(self, group_id: str) -> set[TopicPartition]:
        """The partitions for which a group has an offset, committed or pending."""
        held = self.offsets.of(group_id)
        return {(topic, index) for topic in held for index in held[topic]} | self.pending.of(group_id).keys()

    def remove(self, removals: Sequence[Removal], to: object) -> None:
        """Remove offsets, and groups that then have neither members nor offsets."""
        records: list[StateRecord] = []
        for group_id, key, _ in removals:
            if key is not None:
                records.append(offset_removal(group_id, key))
            elif group_id in self.groups:
                records += self.groups[group_id].tombstones()

        def written(outcome: int | KafkaError, _: int) -> None:
            if isinstance(outcome, KafkaError):
                self.effects.append(Reply(to, outcome))
                return

            for group_id, key, _present in removals:
                group = self.groups.get(group_id)
                if key is not None:
                    self._remove_offset(group_id, key)
                elif group is not None and not group.has_members and not self._has_offsets(group_id):
                    self._forget(group)
                    self.fences.lift(group_id)
            self.effects.append(Reply(to, None))

        self.effects.append(Write(records, written, partial(self._answer, to)) if records else Reply(to, None))

    def is_as_it_was(self, removal: Removal) -> bool:
        """Whether a removal that was chosen a moment ago is still right."""
        group_id, key, present = removal
        if group_id in self._commits_in_flight:
            return False
        if key is None:
            group = self.groups.get(group_id)
            return group is not None and group.is_empty and not self._has_offsets(group_id)
        topic, index = key
        return key not in self.pending.of(group_id) and self.offsets.of(group_id).get(topic, {}).get(index) is present

    def find_expired_offsets(self, group_id: str, retention_ms: int, now_ms: int) -> Iterator[Removal]:
        """A group's offsets that have expired (KIP-211)."""
        group = self.groups.get(group_id)
        seen_ms = self._ahead.pop(group_id, {})

        def dated(time_ms: int) -> int:
            if not is_ahead(time_ms, now_ms):
                return time_ms
            return self._ahead.setdefault(group_id, {}).setdefault(time_ms, seen_ms.get(time_ms, now_ms))

        in_use = None if group is None else group.topics_in_use()
        if group is None or in_use is None:
            return
        empty_since_ms = self.last_member_ms(group_id)
        for topic, partitions in list(self.offsets.of(group_id).items()):
            if topic not in in_use:
                over = find_expired_partitions(
                    partitions, empty_since_ms=empty_since_ms, retention_ms=retention_ms, now_ms=now_ms, dated=dated
                )
                over = [
                    index for index in over if not self._is_needed_cursor(group_id, topic, index, partitions[index])
                ]
                yield from [Removal(group_id, (topic, index), partitions[index]) for index in over]

    def last_member_ms(self, group_id: str) -> int | None:
        """When a group lost its last member. None if it has members, has never had one, or the time is unknown."""
        group = self.groups.get(group_id)
        return None if group is None or group.has_members or group.protocol_type is None else group.empty_since_ms

    def idle_since_ms(self, group_id: str) -> int | None:
        """When a group last had a member or a commit. None if it has members, or none of its offsets can expire."""
        group = self.groups.get(group_id)
        if group is None or group.has_members or group.topics_in_use() is None:
            return None

        commit_times_ms = [
            committed.commit_ms
            for topic, partitions in self.offsets.of(group_id).items()
            for index, committed in partitions.items()
            if not self._is_needed_cursor(group_id, topic, index, committed)
        ]
        return max(*commit_times_ms, self.last_member_ms(group_id) or 0) if commit_times_ms else None

    def unused_since_ms(self, group_id: str) -> int | None:
        """Like `idle_since_ms`, for deleting the whole group: None if anything in it is still needed."""
        group = self.groups.get(group_id)
        if group is None or isinstance(group, ShareGroup) or not group.is_empty:
            return None
        if group_id in self.pending or group_id in self._commits_in_flight:
            return None

        since_ms = self.last_member_ms(group_id) or 0
        for topic, partitions in self.offsets.of(group_id).items():
            for index, committed in partitions.items():
                if self._is_needed_cursor(group_id, topic, index, committed):
                    return None
                since_ms = max(since_ms, committed.commit_ms)
        return since_ms or None

    def _is_needed_cursor(self, group_id: str, topic: str, index: int, committed: CommittedOffset) -> bool:
        """Whether an offset is the cursor of one of our commands, which would repeat records without it.

        The offsets of a hidden topic are needed too, until it is restored or erased.
        """
        if is_hidden(topic):
            return True
        is_cursor = committed.metadata == CURSOR_METADATA or group_id in (GET_CURSOR, REDRIVE_CURSOR)
        if not is_cursor or self._is_stale(topic, committed):
            return False
        partitions = self.image.topics_by_name[topic].partitions
        reach = RedriveCursor.of(committed.offset, committed.metadata or "").reach
        return index < len(partitions) and partitions[index].log_start_offset < reach

    def pop_stale_offsets(self, group_id: str) -> Iterator[Removal]:
        """Drop a group's offsets for deleted topics from memory, and yield the removals that must still be written."""
        for topic, partitions in list(self.offsets.of(group_id).items()):
            stale = [
                index for index, committed in partitions.items() if self._may_go(group_id, (topic, index), committed)
            ]
            for index in stale:
                self.offsets.remove(group_id, (topic, index))
            yield from [Removal(group_id, (topic, index)) for index in stale]

    def _set_offset(self, group_id: str, key: TopicPartition, committed: CommittedOffset, producer_id: int) -> None:
        if producer_id == NO_PRODUCER_ID:
            self.offsets.set(group_id, key, committed)
            self.pending.overtake(group_id, key)
        else:
            self.pending.add(producer_id, group_id, key, committed)

    def _remove_offset(self, group_id: str, key: TopicPartition) -> None:
        self.offsets.remove(group_id, key)
        self.pending.remove(group_id, key)

    def _has_offsets(self, group_id: str) -> bool:
        return group_id in self.offsets or group_id in self.pending

    def _may_go(self, group_id: str, key: TopicPartition, committed: CommittedOffset) -> bool:
        topic, index = key
        if not self._is_stale(topic, committed):
            return False
        if (owner := self._topic_of(topic, committed)) is None:
            return True

        # A removal would also drop the offset that an open transaction has under this key.
        if self._has_moved(self.offsets.of(group_id), owner, index, committed) and key not in self.pending.of(group_id):
            return True
        self.has_strays = True
        return False

    def _is_stale(self, topic: str, committed: CommittedOffset) -> bool:
        """Whether an offset belongs to a deleted topic, even if a new topic has the same name."""
        present = self.image.topics_by_name.get(topic)
        return present is None or committed.topic_id not in (present.id, ZERO_UUID)

    def _answer(self, to: object, error: KafkaError, _: int) -> None:
        self.effects.append(Reply(to, error))

    def _forget(self, group: Group) -> None:
        """Forget a group, and answer its waiting requests."""
        del self.groups[group.group_id]
        self._ahead.pop(group.group_id, None)
        group.retire()
        self.collect_effects(group)
        self.effects.append(Alarm(group.group_id, None))

    def _tell(self, group: Group, call: Callable[..., None], outcome: int | KafkaError, now_ms: int) -> None:
        if self.groups.get(group.group_id) is group:
            call(outcome, now_ms)
            self.collect_effects(group)

    def _work(self, group: Group, steps: Steps[None]) -> Steps[None]:
        for _ in steps:
            yield
            if self.groups.get(group.group_id) is not group:
                return
        self.collect_effects(group)

    def _store(self, group: ClassicGroup, store: Store) -> None:
        """Write a classic group's state.

        The group is told only the first outcome, and a timeout counts as a failure.
        """
        if group.state is not GroupState.STABLE:  # a returning static member needs no rebalance
            self.rebalanced()
        is_told = False

        def stored(outcome: int | KafkaError, now_ms: int) -> None:
            nonlocal is_told
            if not is_told:
                is_told = True
                group.stored(store.generation, outcome if isinstance(outcome, KafkaError) else None, now_ms)

        tell = partial(self._tell, group, stored)
        self.effects.append(Write([group_record(group.group_id, store.value)], tell, tell))


def _owner_of(committed: Mapping[TopicPartition, CommittedOffset]) -> str:
    return next(iter(committed.values())).owner


def _adjust(counts: dict[str, int], key: str, change: int) -> None:
    """Change a count, and remove it at zero."""
    count = counts.pop(key, 0) + change
    if count:
        counts[key] = count
