"""How a member gets from what it has to its target, and which epochs its requests may carry (KIP-848, KIP-1251).

A member first gives up partitions, at its old epoch. It gets a partition only once nobody else holds it.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from dataclasses import replace

from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import AWAY_EPOCH, JOIN_EPOCH, ConsumerMember, MemberProgress
from walrusmq.broker.groups.assigned.targets import Target
from walrusmq.protocol.errors import FencedMemberEpoch, IllegalGeneration, KafkaError, StaleMemberEpoch
from walrusmq.runtime.time_slicer import Steps

Owned = Set[PartitionId] | None
"""The partitions that a member says it has. None if it doesn't say."""


def reconciled(
    member: ConsumerMember, known_epoch: int, owned: Owned, target: Target, held: Set[PartitionId]
) -> Steps[ConsumerMember]:
    """The member after its next move, or the same object if it can't move.

    ``known_epoch`` is the one in its request. ``held`` has the partitions of all members, including this one.
    """
    if member.progress is MemberProgress.STABLE and member.epoch == target.epoch:
        return member
    if member.progress is MemberProgress.REVOKING and _may_own(owned, member.revoking.keys()):
        return member
    wanted = target.of(member)
    kept: dict[PartitionId, int] = {}
    lost: dict[PartitionId, int] = {}
    for partition, since in member.assigned.items():
        (kept if partition in wanted else lost)[partition] = since
        yield
    if lost and (_may_own(owned, lost.keys()) or _is_behind(member, known_epoch, owned, kept.keys())):
        return replace(member, progress=MemberProgress.REVOKING, assigned=kept, revoking=lost)
    for partition in wanted:
        if partition not in held or partition in member.revoking:
            kept[partition] = target.epoch
        yield
    progress = MemberProgress.STABLE if len(kept) == len(wanted) else MemberProgress.WAITING
    if (member.epoch, member.progress, len(member.assigned)) == (target.epoch, progress, len(kept)) and not lost:
        return member
    previous_epoch = member.previous_epoch if known_epoch == target.epoch else known_epoch
    return replace(
        member, epoch=target.epoch, previous_epoch=previous_epoch, progress=progress, assigned=kept, revoking={}
    )


def gone_away(member: ConsumerMember) -> ConsumerMember:
    """A static member that has left for a while. Whoever takes its seat may commit for its partitions at once."""
    assigned = dict.fromkeys(member.assigned, JOIN_EPOCH)
    return replace(member, epoch=AWAY_EPOCH, progress=MemberProgress.STABLE, assigned=assigned, revoking={})


def check_heartbeat_epoch(member: ConsumerMember, epoch: int, owned: Owned) -> None:
    """Raise FencedMemberEpoch, unless the epoch is current or the member has only missed the last response."""
    if epoch == member.epoch:
        return
    is_previous = epoch == member.previous_epoch and epoch < member.epoch
    if not is_previous or owned is None or not member.assigned.keys() >= owned:
        raise FencedMemberEpoch(
            f"the member's epoch is {member.epoch}, not {epoch}: it must give up its partitions and join again"
        )


def check_commit_epoch(member: ConsumerMember, epoch: int, partitions: Iterable[PartitionId]) -> None:
    """An older epoch passes for partitions that the member has held since then. Raises `wrong_epoch`."""
    if epoch > member.epoch:
        raise wrong_epoch(member, epoch)
    for partition in partitions if epoch < member.epoch else ():
        since = member.assigned.get(partition, member.revoking.get(partition))
        if since is None or epoch < since:
            raise wrong_epoch(member, epoch)


def wrong_epoch(member: ConsumerMember, epoch: int) -> KafkaError:
    """The error for a request about offsets with this epoch, in the member's protocol."""
    kind = StaleMemberEpoch if member.classic is None else IllegalGeneration
    return kind(f"the member's epoch is {member.epoch}, not {epoch}")


def _is_behind(member: ConsumerMember, known_epoch: int, owned: Owned, kept: Set[PartitionId]) -> bool:
    """Whether the member has yet to take up its last assignment, so that its report says nothing about that.

    librdkafka reports no partitions while it looks up the name of a new topic. It then takes all that it was given.
    """
    return member.classic is None and known_epoch != JOIN_EPOCH and owned is not None and not kept <= owned


def _may_own(owned: Owned, partitions: Set[PartitionId]) -> bool:
    return owned is None or not partitions.isdisjoint(owned)
