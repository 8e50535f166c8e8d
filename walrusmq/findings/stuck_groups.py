"""Decides when a group is stuck: a record has waited for a minute, and its consumer isn't busy with other backlogs.

Coordinators report the unmoved offsets. ``broker/diagnosis/backlogs.py`` finds out what has waited there.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from walrusmq.protocol.messages.clients import ClientReport, UnmovedOffsets
from walrusmq.protocol.topic_partition import TopicPartition


class Suspect(NamedTuple):
    """An offset that a group's members haven't moved for ``unmoved_ms``. That is normal if no record waits there."""

    reported: UnmovedOffsets
    where: TopicPartition
    offset: int
    unmoved_ms: int
    is_member_moving: bool = False
    """Many clients work off all that they have fetched from one partition, while the others rest."""

    @property
    def group(self) -> str:
        return self.reported.group_id


class Backlog(NamedTuple):
    """Readable records that have waited at a suspect's offset for as long as it hasn't moved."""

    suspect: Suspect
    is_growing: bool
    """Whether more have arrived meanwhile."""
    is_behind_elsewhere: bool = False
    """Whether the group may be behind where it moves. If it keeps up there, it has paused this partition, or hangs."""

    @property
    def is_stuck(self) -> bool:
        """Otherwise the records only wait for their turn."""
        return not (self.suspect.is_member_moving and self.is_behind_elsewhere)


class StuckGroup(NamedTuple):
    """A group whose members have left records unread for a minute, without moving its offsets."""

    group: str
    offsets: Mapping[TopicPartition, int]
    client: str
    """The client id and host of the member that has the first of these partitions, or empty."""
    is_growing: bool
    """Whether more records have arrived meanwhile."""


def list_suspects(reports: Iterable[ClientReport]) -> Iterator[Suspect]:
    """Each unmoved offset in the coordinators' reports."""
    for report in reports:
        for unmoved in report.unmoved:
            waiting = set(unmoved.waiting)
            for index, offset in zip(unmoved.indexes, unmoved.offsets, strict=True):
                where = TopicPartition(unmoved.topic, index)
                yield Suspect(unmoved, where, offset, report.unmoved_ms, is_member_moving=index in waiting)


def find_stuck_groups(backlogs: Iterable[Backlog]) -> Iterator[StuckGroup]:
    """The groups that are stuck in at least one partition."""
    by_group: dict[str, list[Backlog]] = {}
    for backlog in backlogs:
        if backlog.is_stuck:
            by_group.setdefault(backlog.suspect.group, []).append(backlog)

    for group, stuck in by_group.items():
        yield _sum_up(group, stuck)


def _sum_up(group: str, stuck: list[Backlog]) -> StuckGroup:
    suspects = [backlog.suspect for backlog in stuck]
    return StuckGroup(
        group=group,
        offsets={suspect.where: suspect.offset for suspect in suspects},
        client=_name_client(min(suspects, key=lambda suspect: suspect.where)),
        is_growing=any(backlog.is_growing for backlog in stuck),
    )


def _name_client(suspect: Suspect) -> str:
    for owner in suspect.reported.owners:
        if suspect.where.partition in owner.indexes:
            return f"{owner.client_id} at {owner.host}"
    return ""
