"""Carries the session deadlines of *silent* members, whose heartbeats are overdue, over to the next coordinator.

Heartbeats aren't stored, so a new coordinator restarts all sessions. If the coordinator moves often enough, a dead
member would never expire, and would keep its partitions. So each *shard* (partition of ``__consumer_offsets``) stores
one record with the deadlines of its silent members. There is no I/O and no clock here.
"""

import heapq
from collections import deque
from collections.abc import Mapping

from walrusmq.broker.coordination.effects import Effect, Write
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.group import Group
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.group_records import SilentMember, SilentMembersKey, SilentMembersValue
from walrusmq.runtime.timing.time_slicer import Steps

#: The limits on the record. The members with the earliest deadlines come first.
MAX_MEMBERS = 1000
MAX_BYTES = 1 << 16
#: A member's size in the record, without its names.
MEMBER_BYTES = 16


class SilentMembers:
    """Tracks one shard's silent members: those that are overdue, or have sent no heartbeat since the load."""

    def __init__(self, groups: Mapping[str, Group], effects: deque[Effect], max_record_bytes: int) -> None:
        self.with_members: set[str] = set()
        """The ids of the groups to check. The shard adds each group that has a deadline."""
        self._groups = groups
        self._effects = effects
        self._max_bytes = min(MAX_BYTES, max_record_bytes // 2)
        self._stored: dict[tuple[str, str], int] = {}
        """The deadlines, by group id and member id."""
        self._loaded_ms = -1
        self._is_writing = False

    def replay(self, value: SilentMembersValue | None) -> None:
        """Apply the stored record."""
        members = () if value is None else value.members
        self._stored = {(member.group_id, member.member_id): member.deadline_ms for member in members}

    def loaded(self, now_ms: int) -> Steps[None]:
        """Restore the stored deadlines, but leave each member enough time for one heartbeat."""
        self._loaded_ms = now_ms
        for group in filter(None, map(self._groups.get, {group_id for group_id, _ in self._stored})):
            for member_id, _, timeout_ms, pause_ms in group.sessions():
                deadline_ms = self._stored.get((group.group_id, member_id))
                # Ignore a deadline that passed long ago: there was no coordinator, or one that didn't update the
                # record.
                if deadline_ms is not None and now_ms < deadline_ms + timeout_ms:
                    group.shorten_session(member_id, max(deadline_ms, now_ms + pause_ms))
                yield

    def check(self, now_ms: int) -> Steps[None]:
        """Store the silent members, if they have changed. After a refusal, the next check tries again."""
        silent: list[tuple[int, str, str]] = []
        """A heap whose first member has the latest deadline."""
        for group_id in list(self.with_members):
            group = self._groups.get(group_id)
            if group is None or not group.members:
                self.with_members.discard(group_id)
                continue
            for member_id, deadline_ms, timeout_ms, pause_ms in group.sessions():
                if deadline_ms - timeout_ms <= max(self._loaded_ms, now_ms - pause_ms):
                    add = heapq.heappush if len(silent) < MAX_MEMBERS else heapq.heappushpop
                    add(silent, (-deadline_ms, group_id, member_id))
                yield

        deadlines = {}
        size_bytes = 0
        for negative_ms, group_id, member_id in sorted(silent, reverse=True):
            size_bytes += MEMBER_BYTES + len((group_id + member_id).encode("utf-8", "surrogatepass"))
            if size_bytes <= self._max_bytes:
                deadlines[group_id, member_id] = -negative_ms

        if deadlines != self._stored and not self._is_writing:
            self._write(deadlines)

    def _write(self, deadlines: dict[tuple[str, str], int]) -> None:
        def written(outcome: int | KafkaError, _: int) -> None:
            self._is_writing = False
            if not isinstance(outcome, KafkaError):
                self._stored = deadlines

        self._is_writing = True
        members = [SilentMember(group_id=key[0], member_id=key[1], deadline_ms=at) for key, at in deadlines.items()]
        value = SilentMembersValue(members=members) if members else None
        self._effects.append(Write([StateRecord(SilentMembersKey(), value)], written))
