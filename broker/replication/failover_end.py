"""Where a failover ends a segment (`safe_end`), and which node does it (`closers`). No I/O.

When the session of an open segment's leader ends, the segment is *fenced*, and takes no more records.
A live member then asks all members how long their replicas are. The segment
ends where the longest replica does, even if that replica is empty. The question is how many answers it takes to be
sure.

A record was acknowledged only if all members had it. But a disk can lose records without its node noticing, so what an
answer is worth depends on where it comes from:

- A *witness* has run since the segment opened, and knows its end from memory. Its answer is enough.
- A *trusted* member has restarted, and knows of no loss. ``min.insync.replicas`` such answers are enough.
- A member that knows of a loss counts only if all members have answered.

Without a witness, every live member is waited for. If the answers still aren't enough, the partition stays without a
leader, unless an unclean election is allowed.

A follower that the segment has *dropped* has only a prefix, so its answer never makes the others enough. But if all
that answer know of a loss, its replica may be the longest. A live one is then asked too, and a dead one never awaited.

If even synced records may be lost, the abort markers of the open transactions may be among them. Those transactions
are then *in doubt* (see ``transactions/overdue.py``). The exception is a segment whose members all answer from copies
of their folders: the cluster was moved or restored as a whole, so its coordinators still owe those markers.
"""

from collections.abc import Collection, Container, Mapping
from typing import NamedTuple

from walrusmq.broker.metadata.commands import Loss
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.runtime.text.shell_commands import command

WAY_OUT = (
    "Start it. If it is gone for good, run {remove}, which says if records would be lost. To go on at "
    "once, and lose what only that node has, set unclean.leader.election.enable"
)


class Members(NamedTuple):
    """A fenced segment's members, according to the metadata from before any member was asked for its size."""

    all: Collection[int]
    registered: Collection[int]
    """The members that are still in the cluster. A removed node is never waited for."""
    witnesses: Collection[int]
    intact: Collection[int]
    """The members that know of no loss, except possibly of unsynced records."""
    trusted: Collection[int] = ()
    """The members that know of no loss of any record that they acknowledged."""
    running: Collection[int] = ()
    """The live members. A node is live as soon as it registers, even before it has scanned its logs."""
    dropped: Collection[int] = ()
    """The live nodes that the segment has dropped. They aren't members any more."""


class End(NamedTuple):
    """Where a failover ends the segment: the node with the longest replica, and that replica's size."""

    node_id: int
    size_bytes: int
    may_lack_records: bool
    """Whether clients may have seen later offsets, which must then not be used again."""


def members_of(image: ClusterImage, partition: PartitionImage) -> Members:
    """The members of a partition's open segment."""
    since = dict(zip(partition.open.members, partition.member_incarnations, strict=True))
    registered = [node_id for node_id in since if node_id in image.nodes]
    return Members(
        all=partition.open.members,
        registered=registered,
        witnesses=image.current_members(partition),
        intact=[node_id for node_id in registered if not image.nodes[node_id].has_lost(Loss.ANY, since[node_id])],
        trusted=image.trusted_members(partition),
        running=list(filter(image.is_live, registered)),
        dropped=list(filter(image.is_live, partition.open.dropped_members)),
    )


def has_witness(members: Members, answered: Container[int]) -> bool:
    """Whether a witness is among these nodes."""
    return any(node_id in answered for node_id in members.witnesses)


def is_enough(members: Members, answered: Container[int], min_insync: int) -> bool:
    """Whether one of these nodes has every acknowledged record, unless ``min_insync`` disks have lost it."""
    trusted = sum(node_id in answered for node_id in members.trusted)
    has_all = all(node_id in answered for node_id in members.registered)
    return has_witness(members, answered) or trusted >= min_insync or has_all


def has_acknowledged(members: Members, sizes: Mapping[int, int], node_id: int, min_insync: int) -> bool:
    """Whether this node's replica has every acknowledged record, even if another replica is longer."""
    return is_enough(members, [member for member, size in sizes.items() if size <= sizes[node_id]], min_insync)


def safe_end(
    members: Members,
    sizes: Mapping[int, int],
    min_insync: int,
    *,
    unable: Container[int] = (),
    allows_unclean: bool = False,
) -> End | None:
    """Pick the segment's end from the sizes that members have reported. Returns None if more answers are needed.

    The ``unable`` members have answered that they can't read their replicas, so there is no use in waiting for them.
    """
    is_awaited = any(node_id not in sizes and node_id not in unable for node_id in members.running)
    if not sizes or (is_awaited and not has_witness(members, sizes)):
        return None

    is_safe = is_enough(members, sizes, min_insync)
    if not (is_safe or allows_unclean):
        return None

    has_trusted = _has_trusted(members, sizes)
    has_all_synced = all(node_id in sizes for node_id in members.all) and bool(members.intact)
    longest = max(sizes, key=sizes.__getitem__)
    return End(longest, sizes[longest], may_lack_records=not (is_safe and (has_trusted or has_all_synced)))


def may_lack_aborts(members: Members, answered: Container[int], end: End) -> bool:
    """Whether an acknowledged abort marker may lie beyond this end. Leaders sync those against a power loss."""
    has_lost_more = len(members.intact) < len(members.all)
    return end.may_lack_records or (has_lost_more and not _has_trusted(members, answered))


def dropped_to_ask(members: Members, answered: Container[int], end: End) -> Collection[int]:
    """The dropped followers that may have acknowledged records beyond this end."""
    return members.dropped if end.may_lack_records or not _has_trusted(members, answered) else ()


def longest_end(end: End, sizes: Mapping[int, int]) -> End:
    """Extend the members' end to the longest of these replicas. Later records may still be missing."""
    for node_id, size_bytes in sizes.items():
        if size_bytes > end.size_bytes:
            end = end._replace(node_id=node_id, size_bytes=size_bytes)
    return end


def _has_trusted(members: Members, answered: Container[int]) -> bool:
    return any(node_id in answered for node_id in (*members.witnesses, *members.trusted))


def why_waiting(members: Members, answered: Container[int], unable: Container[int] = ()) -> str:
    """The explanation for an operator while `safe_end` finds no end."""
    missing = [node_id for node_id in members.registered if node_id not in answered]
    running = [node_id for node_id in missing if node_id in members.running]
    names = ", ".join(map(str, running or missing))

    remove = command("node remove", str(missing[0]) if len(missing) == 1 else "ID")
    advice = "That node is up, and hasn't answered yet" if running else WAY_OUT.format(remove=remove)
    if any(node_id in unable for node_id in running):
        advice = "That node is up, but can't read its replica. Its log says why"
    return f"the nodes that answer have restarted and may have lost records, so it waits for node {names}. {advice}"


def closers(image: ClusterImage, members: Members, shift: int) -> list[int]:
    """The live members that may close the segment, in the order in which they try.

    Only the most reliable kind of member is listed, because the next segment gets the closer's producer state.
    ``shift`` differs by partition, so that a dead node's partitions spread over the others.
    """
    for nodes in (members.witnesses, members.trusted, members.intact, members.registered):
        if live := sorted(filter(image.is_live, nodes)):
            first = shift % len(live)
            return live[first:] + live[:first]
    return []
