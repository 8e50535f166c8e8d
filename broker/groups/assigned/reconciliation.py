"""Moves a member from its current to its target assignment, and checks its requests' epochs (KIP-848, KIP-1251).

A member first revokes the partitions that it loses, and keeps its old epoch meanwhile. It gets a new partition only
once no other member holds it.
"""

from collections.abc import Iterable, Set
from dataclasses import replace

from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import (
    JOIN_EPOCH,
    STATIC_LEAVE_EPOCH,
    ConsumerMember,
    MemberProgress,
)
from walrusmq.broker.groups.assigned.targets import Target
from walrusmq.protocol.errors import FencedMemberEpoch, IllegalGeneration, KafkaError, StaleMemberEpoch
from walrusmq.runtime.timing.time_slicer import Steps

type Owned = Set[PartitionId] | None
"""The partitions that a member says it has. None if it doesn't say."""


def reconcile_member(
    member: ConsumerMember, known_epoch: int, owned: Owned, target: Target, held: Set[PartitionId]
) -> Steps[ConsumerMember]:
    """Return the member after its next step towards the target, or the same object if no step is possible now.

    ``known_epoch`` is the epoch in the member's request. ``held`` has the partitions of all members, including this
    one.
    """
    if member.progress is MemberProgress.STABLE and member.epoch == target.epoch:
        return member
    if member.progress is MemberProgress.REVOKING and _may_own(owned, member.revoking.keys()):
        return member

    wanted = target.of(member)
    kept: dict[PartitionId, int] = {}
    lost: dict[PartitionId, int] = {}
    for partition, since in member.assigned.items():
        if partition in wanted:
            kept[partition] = since
        else:
            lost[partition] = since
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


def left_temporarily(member: ConsumerMember) -> ConsumerMember:
    """Mark a static member as temporarily gone. Its next instance may commit offsets for its partitions at once."""
    assigned = dict.fromkeys(member.assigned, JOIN_EPOCH)
    return replace(member, epoch=STATIC_LEAVE_EPOCH, progress=MemberProgress.STABLE, assigned=assigned, revoking={})


def check_heartbeat_epoch(member: ConsumerMember, epoch: int, owned: Owned, *, has_reconnected: bool) -> None:
    """Raise FencedMemberEpoch, unless the epoch is current or the member has only missed the last response.

    After a timeout, librdkafka reconnects, and may not repeat its partitions. Kafka fences it then. But it can't own
    another member's partitions, since its epoch rises only after it has revoked those.
    """
    if epoch == member.epoch:
        return

    is_previous = epoch == member.previous_epoch and epoch < member.epoch
    if has_reconnected:
        has_only_its_own = owned is None or owned <= member.assigned.keys() | member.revoking.keys()
    else:
        has_only_its_own = owned is not None and owned <= member.assigned.keys()

    if not (is_previous and has_only_its_own):
        raise FencedMemberEpoch(
            f"the member's epoch is {member.epoch}, not {epoch}: it must give up its partitions and join again"
        )


def check_commit_epoch(member: ConsumerMember, epoch: int, partitions: Iterable[PartitionId]) -> None:
    """Check a commit's epoch. An older epoch is valid only for partitions that the member has held since then."""
    if epoch > member.epoch:
        raise wrong_epoch(member, epoch)

    if epoch < member.epoch:
        for partition in partitions:
            since = member.assigned.get(partition, member.revoking.get(partition))
            if since is None or epoch < since:
                raise wrong_epoch(member, epoch)


def wrong_epoch(member: ConsumerMember, epoch: int) -> KafkaError:
    """The error for a request about offsets with this epoch, in the member's protocol."""
    kind = StaleMemberEpoch if member.classic is None else IllegalGeneration
    return kind(f"the member's epoch is {member.epoch}, not {epoch}")


def _is_behind(member: ConsumerMember, known_epoch: int, owned: Owned, kept: Set[PartitionId]) -> bool:
    """Whether the member hasn't applied its last assignment yet, so that ``owned`` doesn't prove a revocation.

    librdkafka reports no partitions while it looks up the name of a new topic. Afterwards it starts to consume all that
    it was assigned.
    """
    return member.classic is None and known_epoch != JOIN_EPOCH and owned is not None and not kept <= owned


def _may_own(owned: Owned, partitions: Set[PartitionId]) -> bool:
    return owned is None or not partitions.isdisjoint(owned)
