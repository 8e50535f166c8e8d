"""Keeps a group's epoch, and computes the *target* assignment that its members should reach in that epoch (KIP-848).

The target isn't stored. After a load, it is rebuilt from the members' current partitions, which sticky assignors keep.
"""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from walrusmq.broker.groups.assigned.assignors import Assignor, PartitionId, Subscriber
from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember, ConsumerRoster, Seat
from walrusmq.broker.groups.assigned.subscriptions import Resolver, TopicChanges
from walrusmq.runtime.timing.time_slicer import Steps

#: A new group's epoch. Members join with epoch 0, so no target may have that.
FIRST_EPOCH = 1
#: A value for ``topics_hash`` that makes the next update raise the epoch, whatever the topics are.
UNKNOWN_TOPICS = -1
#: The memory for one partition in a target, at most.
TARGET_BYTES = 150


class Target(NamedTuple):
    """The partitions that each member should have, as computed for one epoch of the group."""

    epoch: int
    by_seat: Mapping[Seat, frozenset[PartitionId]]

    def of(self, member: ConsumerMember) -> frozenset[PartitionId]:
        """Return a member's target partitions. There are none if it joined after the target was computed."""
        return self.by_seat.get(member.seat, frozenset())


class Plan(NamedTuple):
    """A group's epoch, its latest target, and a hash of the topics that the target was computed from."""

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
        """Start a new epoch, because a member has joined, left or changed its subscription."""
        self.plan = self.plan._replace(epoch=self.plan.epoch + 1)

    def restore(self, plan: Plan) -> None:
        """Go back to an earlier plan. An update that is under way must be abandoned."""
        self.plan = plan
        self._seen_version = -1

    def start_from_members(self, epoch: int, topics_hash: int) -> Steps[None]:
        """Use the members' current partitions as the target.

        If a rebalance was under way, `update` computes a new one.
        """
        by_seat = {}
        for member in self._members.values():
            by_seat[member.seat] = frozenset(member.assigned)
            yield
        is_settled = self._members.settled[epoch] == len(self._members)
        self.restore(Plan(epoch, topics_hash if is_settled else UNKNOWN_TOPICS, Target(epoch, by_seat)))

    def update(self) -> Steps[None]:
        """Compute targets until one is up to date. Members and topics may change between the steps."""
        while self.is_outdated:
            epoch = self.plan.epoch
            version = self._changes.version
            members = list(self._members.values())
            assign = self._assignors[self.assignor]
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
