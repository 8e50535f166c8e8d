"""Keeps the members that a live reset has removed from undoing it. There is no I/O and no clock here.

The group refuses their commits, because it no longer knows their ids. But some clients then forget their id, and commit
once more as if from outside the group, which an empty group accepts. So a reset stores a *fence* with the client ids of
the members, and of those that had dropped out before. It stands until as many members have joined again.
"""

import zlib
from collections import Counter, deque
from collections.abc import Callable, Collection
from itertools import islice

from walrusmq.broker.coordination.effects import Effect, Write
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.group import Group
from walrusmq.protocol.errors import CoordinatorLoadInProgress, KafkaError, UnknownMemberId
from walrusmq.protocol.messages.group_records import ResetFenceKey, ResetFenceValue
from walrusmq.runtime.limits.bounded_dict import BoundedDict

#: How long a fence waits for members that don't come back: twice the clients' default for ``max.poll.interval.ms``.
FENCE_MS = 600_000
#: A fence names at most this many client ids. If the members have more, it stops all clients.
MAX_CLIENT_IDS = 20
#: It recognizes at most this many members by their ids. Those of the latest reset come first.
MAX_MEMBER_IDS = 5000
#: How many groups' last resets a shard remembers. Only commits that are being stored need them.
MAX_RESETS_KEPT = 100
#: How often a removed member may join without getting partitions. Cooperative members need two joins.
MAX_JOINS_ALONE = 3


class ResetFences:
    """The fences of one shard's groups, and the resets that are under way."""

    def __init__(self, effects: deque[Effect]) -> None:
        self.under_way: set[str] = set()
        """The groups that are being reset. They take no commits."""
        self.begun: BoundedDict[str, object] = BoundedDict(MAX_RESETS_KEPT)
        """A token for the last reset of each group that was reset lately, so that a commit can notice a new one."""
        self._effects = effects
        self._fences: dict[str, ResetFenceValue] = {}
        self._joins_alone: dict[str, Counter[int]] = {}
        """By group, and by the checksums in its fence. This isn't stored: a new coordinator counts from 0."""

    def replay(self, group_id: str, value: ResetFenceValue | None, now_ms: int) -> None:
        """Apply a stored record. The clock of the coordinator that wrote it may have been ahead."""
        if value is None:
            self._fences.pop(group_id, None)
        else:
            value.until_ms = min(value.until_ms, now_ms + FENCE_MS)
            self._fences[group_id] = value

    def stands(self, group_id: str, now_ms: int) -> bool:
        """Whether members that a reset has removed from this group may still be on their way back."""
        return group_id in self._fences and now_ms < self._fences[group_id].until_ms

    def names(self, group_id: str, member_id: str, now_ms: int) -> bool:
        """Whether a fence stands for this member."""
        return self.stands(group_id, now_ms) and _checksum(member_id) in self._fences[group_id].member_checksums

    def admit_alone(self, group_id: str, member_id: str) -> bool:
        """Count a join of a member that a fence names. Return whether it may still join with its old id."""
        joins = self._joins_alone.setdefault(group_id, Counter())
        joins[_checksum(member_id)] += 1
        return joins[_checksum(member_id)] <= MAX_JOINS_ALONE

    def dismiss(self, group_id: str, member_id: str) -> None:
        """Refuse all further joins of a member that a fence names."""
        joins = self._joins_alone.setdefault(group_id, Counter())
        joins[_checksum(member_id)] = MAX_JOINS_ALONE

    def begin(self, group_id: str) -> None:
        """Begin a reset. Raises CoordinatorLoadInProgress if another is under way."""
        if group_id in self.under_way:
            raise CoordinatorLoadInProgress(f"another reset of group {group_id} is under way")

        self.under_way.add(group_id)
        self._joins_alone.pop(group_id, None)

        self.begun[group_id] = object()

    def check_commit(self, group_id: str) -> None:
        """Raise UnknownMemberId during a reset. With an error that allows a retry, the commit would come back."""
        if group_id in self.under_way:
            raise UnknownMemberId(f"group {group_id} is being reset")

    def check_non_member(self, group_id: str, client_id: str | None, now_ms: int) -> None:
        """Raise UnknownMemberId if a commit that names no member may be from a removed one. None is any client."""
        if self.stands(group_id, now_ms):
            client_ids = self._fences[group_id].client_ids
            if client_id is None or not client_ids or client_id in client_ids:
                raise UnknownMemberId(f"group {group_id} has been reset: join it again")

    def raise_for(
        self, group: Group, former: Collection[str], written: Callable[[KafkaError | None], None], now_ms: int
    ) -> None:
        """Store a fence for a group's members, its ``former`` client ids, and those that an earlier fence waits for."""
        group_id = group.group_id
        count = max(len(group.members), 1 if former else 0)
        client_ids = {*former, *(member.client_id for member in group.members.values())}
        checksums = [*map(_checksum, islice(group.members, MAX_MEMBER_IDS))]
        is_for_all = False
        if self.stands(group_id, now_ms):
            earlier = self._fences[group_id]
            count = max(count, earlier.members)
            is_for_all = not earlier.client_ids
            client_ids.update(earlier.client_ids)
            checksums = [*dict.fromkeys(checksums + earlier.member_checksums)][:MAX_MEMBER_IDS]
        if not count:
            written(None)
            return
        named = [] if is_for_all or len(client_ids) > MAX_CLIENT_IDS else sorted(client_ids)
        value = ResetFenceValue(until_ms=now_ms + FENCE_MS, members=count, client_ids=named, member_checksums=checksums)

        def stored(outcome: int | KafkaError, _: int) -> None:
            if not isinstance(outcome, KafkaError):
                self._fences[group_id] = value
            written(outcome if isinstance(outcome, KafkaError) else None)

        record = StateRecord(ResetFenceKey(group_id=group_id), value)
        self._effects.append(Write([record], stored, lambda error, _: written(error)))

    def follow(self, group: Group) -> None:
        """Lift a group's fence if its members are back."""
        fence = self._fences.get(group.group_id)
        if fence is not None and len(group.members) >= fence.members and group.group_id not in self.under_way:
            self.lift(group.group_id)

    def lift(self, group_id: str) -> None:
        """Remove a group's fence, if it has one. If that can't be stored, the next coordinator lifts it again."""
        self._joins_alone.pop(group_id, None)
        if self._fences.pop(group_id, None) is not None:
            self._effects.append(Write([StateRecord(ResetFenceKey(group_id=group_id), None)], lambda *_: None))

    def expire(self, most: int, now_ms: int) -> None:
        """Remove up to ``most`` of the fences whose members haven't come back in time."""
        over = (key for key, fence in self._fences.items() if now_ms >= fence.until_ms and key not in self.under_way)
        for group_id in list(islice(over, most)):
            self.lift(group_id)


def _checksum(member_id: str) -> int:
    return zlib.crc32(member_id.encode("utf-8", "surrogatepass"))
