"""A group's epoch, and the target assignment that follows it (KIP-848).

The target isn't stored. After loading, it starts from what the members have, and the assignors are sticky.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from walrusmq.broker.groups.assigned.assignors import Assignor, PartitionId, Subscriber
from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember, ConsumerRoster, Seat
from walrusmq.broker.groups.assigned.subscriptions import Resolver, TopicChanges
from walrusmq.runtime.time_slicer import Steps

#: A new group's epoch. Members join with epoch 0, so no target may have that.
FIRST_EPOCH = 1
#: In place of the topics' hash: the next update must raise the epoch, whatever the topics are.
UNKNOWN_TOPICS = -1
#: The memory for one partition in a target, at most.
TARGET_BYTES = 150


class Target(NamedTuple):
    """What each member is to have, as computed for one epoch of the group."""

    epoch: int
    by_seat: Mapping[Seat, frozenset[PartitionId]]

    def of(self, member: ConsumerMember) -> frozenset[PartitionId]:
        """A member's part. It is empty if the member joined later."""
        return self.by_seat.get(member.seat, frozenset())


class Plan(NamedTuple):
    """Where a group is heading."""

    epoch: int = FIRST_EPOCH
    topics_hash: int = 0
    target: Target = Target(FIRST_EPOCH, {})


class Planner:
    """Keeps a group's plan up to date with its members and with the topics."""

    def __init__(self, members: ConsumerRoster, changes: TopicChanges, assignors: Mapping[str, Assignor]) -> None:
        """The first of ``assignors`` is the default."""
        self.plan = Plan()
        self.resolver = Resolver(changes, members.patterns.__contains__)
        self._members = members
        self._changes = changes
        self._assignors = assignors
        self._seen_version = -1

    @property
    def is_outdated(self) -> bool:
        """Whether `update` has something to do."""
        return self.plan.epoch > self.plan.target.epoch or self._seen_version != self._changes.version

    @property
    def assignor(self) -> str:
        """The assignor that most members ask for."""
        votes = Counter(member.assignor for member in self._members.values())
        return max(self._assignors, key=votes.__getitem__)

    @property
    def size_bytes(self) -> int:
        """The memory for the target and the patterns' matches."""
        return TARGET_BYTES * sum(map(len, self.plan.target.by_seat.values())) + self.resolver.size_bytes

    def raise_epoch(self) -> None:
        """A member has come, gone or changed its subscription."""
        self.plan = self.plan._replace(epoch=self.plan.epoch + 1)

    def restore(self, plan: Plan) -> None:
        """Go back to an earlier plan. An update that is under way must be abandoned."""
        self.plan = plan
        self._seen_version = -1

    def start_from_members(self, epoch: int, topics_hash: int) -> Steps[None]:
        """Make what the members have the target. Unless all of them had reached theirs, a new one follows."""
        by_seat = {}
        for member in self._members.values():
            by_seat[member.seat] = frozenset(member.assigned)
            yield
        is_settled = self._members.settled[epoch] == len(self._members)
        self.restore(Plan(epoch, topics_hash if is_settled else UNKNOWN_TOPICS, Target(epoch, by_seat)))

    def update(self) -> Steps[None]:
        """Compute targets until one is up to date. Members and topics may change between the steps."""
        while self.is_outdated:
            epoch, version = self.plan.epoch, self._changes.version
            members, assign = list(self._members.values()), self._assignors[self.assignor]
            resolved = yield from self.resolver.resolve(member.subscription for member in members)
            previous = self.plan.target
            if epoch == previous.epoch:
                if resolved.topics_hash == self.plan.topics_hash or self.plan.epoch > epoch:
                    self._seen_version = version
                    continue
                self.raise_epoch()
                epoch += 1
            subscribers = []
            for member in members:
                subscribers.append(Subscriber(resolved.topic_ids[member.subscription], previous.of(member)))
                yield
            by_seat = {}
            for member, partitions in zip(members, (yield from assign(subscribers, resolved.sizes)), strict=True):
                by_seat[member.seat] = frozenset(partitions)
                yield
            self.plan = Plan(self.plan.epoch, resolved.topics_hash, Target(epoch, by_seat))
            self._seen_version = version
