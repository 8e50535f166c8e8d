"""Findings about where things are: whether the cluster survives the loss of each rack, and what stays misplaced."""

from collections import Counter
from collections.abc import Iterable

from walrusmq.findings.finding import Finding, ok, warning
from walrusmq.findings.wording import command, printable
from walrusmq.protocol.messages.describe_cluster import UNKNOWN, DescribeClusterResponse, NodeDetails, UnevenShare
from walrusmq.runtime.text.plurals import counted, some_of

SAFE_RACKS = 3
"""With fewer racks, one of them has at least half of the voters."""
PATIENT_CHECKS = 2
"""After so many calm checks, the balancer has done what it can."""
TURN_BALANCING_ON = "set auto.leader.rebalance.enable=true on all nodes"
UNEVEN_BYTES = 8 << 20
"""A smaller difference between two nodes isn't worth a line."""


def racks(cluster: DescribeClusterResponse) -> list[Finding]:
    """Check that the cluster survives the loss of each rack. Without several racks, there is nothing to check."""
    nodes = [node for node in cluster.details if node.highest_feature_level != UNKNOWN]
    named = sorted({node.rack for node in nodes if node.rack})
    findings = []

    unnamed = ", ".join(str(node.node_id) for node in nodes if not node.rack)
    if named and unnamed:
        what = f"some nodes have a rack, and these have none: {unnamed}"
        findings.append(warning(what, "set broker.rack on every node, so that copies are kept apart"))

    if len(named) < 2:
        return findings

    findings += _lost_racks(cluster, named)
    findings += _only_in_one_rack(cluster)
    for rack in named:
        findings += _writes_without(rack, cluster, len(named))

    # While a node is down, or a replica is missing or misplaced, other findings say so, and nothing can be promised.
    copies = cluster.copies
    if findings or copies.lacking_topic_count or any(node.state not in ("live", "draining") for node in nodes):
        return findings
    placement = copies.placement
    if any(to_move(cluster)) or placement.crowded_pinned.total or placement.crowded_rotating.total:
        return []

    names = ", ".join(map(printable, named))
    exception = ", except for topics with one copy" if copies.single_copy_topic_count else ""
    survival = f"the cluster survives the loss of any one of them ({names}){exception}"
    return [ok(f"copies and voters are spread over {len(named)} racks: {survival}")]


def _lost_racks(cluster: DescribeClusterResponse, names: list[str]) -> list[Finding]:
    """Name the likely cause if a rack has several nodes, and all of them are dead."""
    findings = []
    for rack in names:
        states = [node.state for node in cluster.details if node.rack == rack]
        if len(states) > 1 and set(states) == {"dead"}:
            what = f"rack {printable(rack)} is down, with all its {len(states)} nodes"
            findings.append(
                warning(what, "check its power and network. Once it is back, its replicas return by themselves")
            )
    return findings


def _only_in_one_rack(cluster: DescribeClusterResponse) -> list[Finding]:
    if not cluster.copies.segments_in_one_rack:
        return []

    what = f"{counted(cluster.copies.segments_in_one_rack, 'segment')} would lose all copies with one rack"
    if names := cluster.copies.placement.racks_with_all_copies:
        what += f": {', '.join(map(printable, names))}"
    if _is_balancing(cluster):
        return [warning(what, "the cluster is spreading them by itself: check again in a minute")]
    return [warning(what, "keep a node of each rack live, and assign partitions to nodes in different racks")]


def _writes_without(rack: str, cluster: DescribeClusterResponse, rack_count: int) -> list[Finding]:
    voters = Counter(node.rack for node in cluster.details if node.is_voter)
    if 2 * voters[rack] >= voters.total():
        share = f"{voters[rack]} of {counted(voters.total(), 'voter')}"
        what = f"rack {printable(rack)} has {share}: without it, nothing can be written"
        return [warning(what, _advice_on_voters(cluster, rack_count))]

    others = sum(node.rack != rack for node in cluster.details)
    needed = cluster.copies.placement.most_min_insync
    if others < needed:
        what = f"without rack {printable(rack)}, topics with min.insync.replicas={needed} can't be written"
        return [warning(what, f"add {counted(needed - others, 'node')} outside of it, or lower that setting")]
    return []


def _advice_on_voters(cluster: DescribeClusterResponse, rack_count: int) -> str:
    if rack_count < SAFE_RACKS:
        return "spread the nodes over three racks or more, with about as many nodes in each"

    additions = Counter(cluster.copies.placement.racks_to_grow)
    if additions:
        steps = [f"{counted(number, 'node')} to rack {printable(rack)}" for rack, number in additions.items()]
        return f"add {' and '.join(steps)}. The voters then change by themselves"
    return "the voters change by themselves once all nodes are up"


def removal_warning(removed: NodeDetails, nodes: Iterable[NodeDetails]) -> str:
    """Say if a node's removal leaves too few racks. Empty if it doesn't."""
    left = {node.rack or node.node_id for node in nodes if node.node_id != removed.node_id}
    if not removed.rack or removed.rack in left or not 0 < len(left) < SAFE_RACKS:
        return ""

    return (
        f"node {removed.node_id} is the last in rack {printable(removed.rack)}. "
        f"With {counted(len(left), 'rack')} left, losing one can stop the cluster"
    )


def misplaced_topics(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the topics that aren't where they should be, and that the cluster doesn't move by itself."""
    placement = cluster.copies.placement
    findings = []

    if (topics := placement.misplaced_by_hand).names:
        what = (
            "these compacted topics are spread unevenly over the nodes or racks, and stay so, because they were "
            f"assigned by hand or created before 0.7.0: {some_of(topics.names, topics.total)}"
        )
        release = command("balance", topics.names[0]) if topics.total == 1 else "`walrusmq balance --all`"
        findings.append(warning(what, f"let the cluster place them with {release}, or pin them: walrus.rotation=off"))

    if (topics := placement.crowded_pinned).names:
        what = f"these pinned topics are in fewer racks than they could be: {some_of(topics.names, topics.total)}"
        unpin = command("topics alter", topics.names[0], "--config", "walrus.rotation=on")
        findings.append(warning(what, f"reassign their partitions, or unpin each, as with {unpin}"))

    if (topics := placement.crowded_rotating).names and _is_balancing(cluster):
        findings.append(ok(f"these topics are about to spread over more racks: {some_of(topics.names, topics.total)}"))
    elif topics.names:
        what = f"these topics are in fewer racks than they could be: {some_of(topics.names, topics.total)}"
        now = command("rollover", topics.names[0])
        findings.append(warning(what, f"they spread with their next segments. To begin those now, run {now} for each"))

    return findings


def _is_balancing(cluster: DescribeClusterResponse) -> bool:
    """Whether the balancer is at work, or has yet to look at the present nodes."""
    if not cluster.copies.placement.is_balancing_on:
        return False
    if any(node.state != "live" for node in cluster.details):
        return False
    return cluster.copies.placement.moving_bytes > 0 or all(
        node.calm_checks < PATIENT_CHECKS for node in cluster.details
    )


def uneven_shares(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the nodes that stay far from their shares of the leaders or replicas."""
    is_on = cluster.copies.placement.is_balancing_on
    if _is_balancing(cluster):
        return []

    # Busy partitions bunch up and spread again as they rotate.
    is_rotating = is_on and all(node.idle_checks < PATIENT_CHECKS for node in cluster.details)
    return [
        warning(_describe_uneven(uneven), _advice_on_shares(uneven) if is_on else TURN_BALANCING_ON)
        for uneven in cluster.copies.placement.uneven
        if not (is_rotating and uneven.pool == "ordinary")
    ]


def _describe_uneven(uneven: UnevenShare) -> str:
    counts = dict(zip(uneven.node_ids, uneven.counts, strict=False))
    busiest = max(counts, key=counts.__getitem__)
    idlest = min(counts, key=counts.__getitem__)
    verb = "leads" if uneven.counts_leaders else "has"
    return (
        f"the partitions of {printable(uneven.pool)} topics stay uneven: node {busiest} {verb} {counts[busiest]:,}, "
        f"and node {idlest} {verb} {counts[idlest]:,}"
    )


def _advice_on_shares(uneven: UnevenShare) -> str:
    causes = "a share group keeps the leaders that it reads"
    if uneven.pool == "ordinary":
        move = "`walrusmq rollover TOPIC --to ID`"
        return f"{causes}, and a full disk takes nothing. Otherwise, move some with {move}"
    return f"make room on the idle node: no data moves to a disk that would be over 70% full. Also, {causes}"


def uneven_data(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report a node that holds less than half as much as another in its rack."""
    nodes = [node for node in cluster.details if node.state == "live" and node.size_bytes != UNKNOWN]
    pairs = [(one, other) for one in nodes for other in nodes if one.rack == other.rack]
    if not pairs or _is_balancing(cluster) or any(to_move(cluster)) or cluster.copies.lacking_topic_count:
        return []

    fuller, emptier = max(pairs, key=lambda pair: pair[0].size_bytes - 2 * pair[1].size_bytes)
    if fuller.size_bytes - 2 * emptier.size_bytes < UNEVEN_BYTES:
        return []

    what = (
        f"node {fuller.node_id} holds {fuller.size_bytes / 2**20:,.0f} MiB, "
        f"and node {emptier.node_id} only {emptier.size_bytes / 2**20:,.0f} MiB"
    )
    if not cluster.copies.placement.is_balancing_on:
        return [warning(f"the data stays uneven: {what}", f"{TURN_BALANCING_ON}, so that data leaves a filling disk")]
    return [ok(f"the data is uneven: {what}. Old segments stay until retention deletes them, or a disk is 80% full")]


def moves(cluster: DescribeClusterResponse) -> list[Finding]:
    """Say that the cluster is balancing itself."""
    what = still_to_move(cluster)
    return [ok(what)] if what else []


def to_move(cluster: DescribeClusterResponse) -> tuple[int, int]:
    """The partitions and the bytes that are still to move."""
    partitions = sum(node.partitions_to_move for node in cluster.details)
    partitions += cluster.copies.placement.returning_partitions
    size_bytes = cluster.copies.placement.moving_bytes + sum(node.bytes_to_move for node in cluster.details)
    return partitions, size_bytes


def still_to_move(cluster: DescribeClusterResponse) -> str:
    """Describe what is still to move. Empty if there is nothing."""
    partitions, size_bytes = to_move(cluster)
    parts = []
    if partitions:
        parts.append(counted(partitions, "partition"))
    if size_bytes:
        parts.append(f"{max(0.1, size_bytes / 2**20):,.1f} MiB of sealed segments")
    return f"still to move: {' and '.join(parts)}" if parts else ""


def shares(cluster: DescribeClusterResponse) -> dict[int, float]:
    """Each node's fraction of the open segments' replicas. Empty if that is unknown, or there are no topics."""
    written = {node.node_id: node.segments_written for node in cluster.details if node.segments_written != UNKNOWN}
    total = sum(written.values())
    return {node_id: segments / total for node_id, segments in written.items() if total}
