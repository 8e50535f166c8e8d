"""A classic group that a test drives request by request."""

from contextlib import suppress
from typing import Any

from walrusmq.broker.coordination.effects import Reply
from walrusmq.broker.groups.causes import Cause
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.classic.group_messages import Store
from walrusmq.broker.groups.members import GroupLimits, GroupState
from walrusmq.protocol.errors import (
    KafkaError,
    RebalanceInProgress,
)
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse

SESSION_MS = 10_000
REBALANCE_MS = 60_000


class Driver:
    """Drives a group in virtual time and records its responses."""

    def __init__(self, **limits: Any) -> None:
        self.causes: list[Cause] = []
        self.limits = GroupLimits(report=lambda change: self.causes.append(change.cause), **limits)
        self.now_ms = 1_000
        self.group = ClassicGroup("g", self.limits, self.now_ms)
        self.joined: dict[str, JoinGroupResponse] = {}
        self.synced: dict[str, SyncGroupResponse] = {}
        self.stores: list[Store] = []

    def take(self) -> None:
        for effect in self.group.pop_effects():
            if isinstance(effect, Store):
                self.stores.append(effect)
            else:
                assert isinstance(effect, Reply)
                answers = self.joined if isinstance(effect.response, JoinGroupResponse) else self.synced
                assert effect.to not in answers, "answered twice"
                answers[str(effect.to)] = effect.response  # type: ignore[assignment]

    def join(
        self,
        name: str,
        *,
        member_id: str | None = None,
        instance: str | None = None,
        protocols: tuple[tuple[str, bytes], ...] = (("range", b"r"),),
        protocol_type: str = "consumer",
        needs_member_id: bool = False,
        can_skip_assignment: bool = False,
        client_id: str = "client",
        rebalance_ms: int = REBALANCE_MS,
    ) -> JoinGroupResponse | None:
        """Send a JoinGroup and return the response, if it is immediate. A new member gets ``name`` as its id."""
        request = JoinGroupRequest(
            group_id="g",
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=rebalance_ms,
            member_id=member_id or "",
            group_instance_id=instance,
            protocol_type=protocol_type,
            protocols=[JoinGroupRequestProtocol(name=key, metadata=value) for key, value in protocols],
        )
        self.joined.pop(name, None)
        self.group.join(request, name, needs_member_id, client_id, "/127.0.0.1", name, self.now_ms, can_skip_assignment)
        self.take()
        return self.joined.get(name)

    def sync(self, name: str, generation: int | None = None, **assignments: bytes) -> SyncGroupResponse | None:
        request = SyncGroupRequest(
            group_id="g",
            generation_id=self.group.generation if generation is None else generation,
            member_id=name,
            assignments=[SyncGroupRequestAssignment(member_id=key, assignment=v) for key, v in assignments.items()],
        )
        self.synced.pop(name, None)
        self.group.sync(request, name, self.now_ms)
        self.take()
        return self.synced.get(name)

    def end_stores(self, error: KafkaError | None = None) -> None:
        stores, self.stores = self.stores, []
        for store in stores:
            self.group.stored(store.generation, error, self.now_ms)
            self.take()

    def heartbeat(self, name: str, instance: str | None = None) -> None:
        self.group.heartbeat(name, instance, self.group.generation, self.now_ms)

    def after(self, ms: int) -> None:
        """Advance the time, stopping at every deadline."""
        end = self.now_ms + ms
        while self.group.next_deadline_ms is not None and self.group.next_deadline_ms <= end:
            self.now_ms = max(self.now_ms, self.group.next_deadline_ms)
            self.group.tick(self.now_ms)
            assert self.group.next_deadline_ms is None or self.group.next_deadline_ms > self.now_ms
            self.take()
        self.now_ms = end

    def keep_alive(self, ms: int, *names: str) -> None:
        """Advance the time, while these members send heartbeats."""
        end_ms = self.now_ms + ms
        while self.now_ms < end_ms:
            for name in names:
                with suppress(RebalanceInProgress):
                    self.heartbeat(name)
            self.after(min(SESSION_MS // 2, end_ms - self.now_ms))

    def rejoin(self, *names: str) -> None:
        for name in names:
            self.join(name, member_id=name)

    def leave(self, name: str) -> int:
        (code,) = self.group.leave([(name, None)], self.now_ms)
        self.take()
        return code

    def assert_removed_after(self, ms: int, name: str) -> None:
        """Advance the time by ``ms``. The member must stay until the last millisecond."""
        self.after(ms - 1)
        assert name in self.group.members

        self.after(1)
        assert name not in self.group.members

    def stable(self, *names: str, instances: bool = False) -> None:
        """Bring the group to a stable generation with these members."""
        for name in names:
            self.join(name, instance=f"i-{name}" if instances else None)
        if len(names) > 1:
            self.join(names[0], member_id=names[0], instance=f"i-{names[0]}" if instances else None)
        leader = self.group.leader
        assert leader is not None
        for name in names:
            if name != leader:
                self.sync(name)
        self.sync(leader, **{name: name.encode() for name in names})
        self.end_stores()
        assert self.group.state is GroupState.STABLE
