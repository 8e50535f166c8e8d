"""Where a fenced segment may end, given its members' answers, and who closes it. No I/O.

A record was acknowledged only if all members had it. So a witness, which has lost nothing, has every such record.
Without one, only the answers of all members show how far the log went.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from walrusmq.broker.metadata.commands import Loss
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage


class Members(NamedTuple):
    """A fenced segment's members, as the image had them before any was asked."""

    all: Collection[int]
    registered: Collection[int]
    """The others were removed, and are never waited for."""
    witnesses: Collection[int]
    intact: Collection[int]
    """Those that have lost at most what they hadn't synced."""


class End(NamedTuple):
    """The longest copy."""

    node_id: int
    size_bytes: int
    may_lack_records: bool
    """Whether clients may have seen later offsets, which must then not be used again."""


def members_of(image: ClusterImage, partition: PartitionImage) -> Members:
    """The members of a partition's open segment."""
    since = dict(zip(partition.open.members, partition.member_incarnations, strict=True))
    registered = [node_id for node_id in since if node_id in image.nodes]
    intact = [node_id for node_id in registered if not image.nodes[node_id].has_lost(Loss.ANY, since[node_id])]
    return Members(partition.open.members, registered, image.witnesses(partition), intact)


def safe_end(members: Members, sizes: Mapping[int, int], *, allows_unclean: bool = False) -> End | None:
    """The end, by the sizes that members have answered so far. None if those don't tell yet."""
    has_witness = any(node_id in sizes for node_id in members.witnesses)
    if not sizes or not (has_witness or allows_unclean or all(node_id in sizes for node_id in members.registered)):
        return None
    longest = max(sizes, key=sizes.__getitem__)
    is_whole = has_witness or (all(node_id in sizes for node_id in members.all) and bool(members.intact))
    return End(longest, sizes[longest], may_lack_records=not is_whole)


def closers(image: ClusterImage, members: Members, turn: int) -> list[int]:
    """The live members that have lost least, since the next segment gets the closer's producer state.

    ``turn`` differs by partition, so that a dead node's partitions spread over the others.
    """
    for nodes in (members.witnesses, members.intact, members.registered):
        if live := sorted(filter(image.is_live, nodes)):
            return live[turn % len(live) :] + live[: turn % len(live)]
    return []
