"""Findings about the cluster as a whole: its voters, nodes, links, replicas, racks and versions."""

from collections.abc import Callable, Iterable

from walrusmq.findings.finding import Finding, ok, problem, warning
from walrusmq.findings.placement import misplaced_topics, moves, racks, uneven_data, uneven_shares
from walrusmq.findings.wording import command
from walrusmq.protocol.messages.describe_cluster import (
    UNKNOWN,
    DescribeClusterResponse,
    FaultyPart,
    NodeDetails,
    ReplicaDetails,
)
from walrusmq.runtime.network.address import address_text
from walrusmq.runtime.text.plurals import counted, some_of

UP = ("live", "draining")
"""The states of nodes that serve clients."""
UNREGISTERED = ("joining", "leaving")
"""The states of nodes that can have no replicas."""
LONG_DEAD_MS = 300_000
"""A node that has been dead this long is probably not just restarting. This is the default of ``repair.delay.ms``."""
USUAL_REPLICAS = 3

type Rule = Callable[[DescribeClusterResponse], list[Finding]]


def missing_reports(cluster: DescribeClusterResponse) -> list[Finding]:
    """Say what the description lacks, because a node didn't answer."""
    return [warning(what, "") for what in cluster.problems]


def majority(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report a lost majority, a missing controller, or a cluster of several nodes with only one voter."""
    voters = [node for node in cluster.details if node.is_voter]

    if _lacks_majority(cluster):
        return [_lost_majority(voters)]

    if voters and cluster.controller_id == UNKNOWN:
        advice = "wait a moment. If it stays so, check the nodes' logs, and the network between them"
        return [problem("the cluster has no controller, and takes no records without one", advice)]

    if len(voters) == 1 and len(cluster.details) > 1:
        what = f"node {voters[0].node_id} must not fail: it is the only voter, and the cluster stops without it"
        return [warning(what, "with three live nodes, any one may fail")]

    return []


def _lacks_majority(cluster: DescribeClusterResponse) -> bool:
    voters = [node for node in cluster.details if node.is_voter]
    voting = [node for node in voters if node.state in UP and not node.is_abstaining]
    return bool(voters) and 2 * len(voting) <= len(voters)


def _lost_majority(voters: list[NodeDetails]) -> Finding:
    down = _ids(node for node in voters if node.state not in UP and not node.is_abstaining)
    abstaining = _ids(node for node in voters if node.is_abstaining)

    if abstaining:
        first_step = f"start the nodes that are down ({down})" if down else "check again in a moment"
        return problem(
            f"the cluster takes no records: these voters are up, but don't vote with copied data folders: {abstaining}",
            f"{first_step}. If a folder was only moved, stop its node and run `walrusmq node recover --moved`. Never "
            "do that for a backup or a disk's snapshot: if the other nodes are lost, see "
            "`walrusmq node recover --help`",
        )

    return problem(
        f"the cluster takes no records: it needs a majority of its {counted(len(voters), 'voter')}, "
        f"and these are down: {down}",
        "start the nodes that are down. If their disks are lost, stop a node that has kept its disk, and run "
        "`walrusmq node recover` on its folder. The others then join with empty folders, and without node.id",
    )


def unavailable(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the partitions that can't be written and the segments that can't be read."""
    copies = cluster.copies
    what = outage(copies)
    if not what:
        return []

    if copies.awaited_nodes:
        advice = "start the nodes that are down"
    elif broken_links(cluster):
        advice = "repair the network between the nodes"
    else:
        advice = "a failover is under way: check again. If it doesn't end, look for a lossy network or full disks"

    topics = some_of(copies.unavailable_topics, copies.unavailable_topic_count)
    return [problem(f"{what}, in {topics}", f"{advice}. {_listing(copies.unavailable_topics)}")]


def states(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the nodes that are down."""
    return [_down(node, cluster) for node in cluster.details if node.state not in UP]


def _down(node: NodeDetails, cluster: DescribeClusterResponse) -> Finding:
    is_awaited = node.node_id in cluster.copies.awaited_nodes

    if node.disk_problem:
        what = f"node {node.node_id} has stepped aside: {node.disk_problem}"
        if is_awaited:
            what += ". Clients wait for it"
        part = "disk" if node.faulty_part == FaultyPart.DISK else "network"
        return problem(what, f"check the {part}. The node comes back by itself once that works")

    if node.is_abstaining:
        what = f"node {node.node_id} runs on a copied data folder, and doesn't serve yet"
        return problem(what, "it catches up by itself once the other nodes have a controller")

    what = f"node {node.node_id} is {node.state}"
    if _lacks_majority(cluster):  # removing a node needs a majority
        return problem(what, "start it")

    remove = command("node remove", str(node.node_id))
    if is_awaited:
        advice = f"start it. If it is gone for good, run {remove}, which says if records would be lost"
        return problem(f"{what}, and clients wait for it", advice)

    if node.state == "dead" and node.session_age_ms >= LONG_DEAD_MS:
        advice = f"unless it is about to return, first add another node, and then remove this one with {remove}"
        return problem(f"{what}, and has been silent for {node.session_age_ms // 60_000:,} minutes", advice)

    advice = (
        f"start it, or first add another node and then remove this one with {remove}. "
        "If it is running, check its network and the MTU"
    )
    if node.state == "dead" and cluster.copies.feature_level != UNKNOWN and not outage(cluster.copies):
        advice += ". Other nodes have copies of all its records"
    return problem(what, advice)


def broken_links(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the pairs of running nodes that lack a connection. A third node relays heartbeats between them."""
    running = {node.node_id: node for node in cluster.details if node.state in UP and node.entries != UNKNOWN}
    cuts = {(node.node_id, peer) for node in running.values() for peer in node.unreachable_nodes if peer in running}

    def address(node_id: int) -> str:
        return address_text(running[node_id].internal_host, running[node_id].internal_port)

    findings = []
    for source, target in sorted(cuts):
        if (target, source) not in cuts:
            what = f"node {source} can't reach node {target}"
        elif source < target:
            what = f"nodes {source} and {target} can't reach each other"
        else:
            continue

        advice = (
            f"check firewalls, routes and the MTU between {address(source)} and {address(target)}. "
            "Stop no node until then, or partitions may become unavailable"
        )
        findings.append(warning(f"{what}, although both are running", advice))

    return findings


def replicas(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report missing replicas."""
    copies = cluster.copies
    if copies.feature_level == UNKNOWN:
        return []

    if what := shortage(copies):
        if states(cluster):
            advice = "start or replace the nodes that are down, and remove each one that you have replaced"
        elif broken_links(cluster):
            advice = "repair the network between the nodes"
        else:
            advice = "the nodes copy them by themselves. If that doesn't end, look for a lossy network or full disks"

        topics = some_of(copies.lacking_topics, copies.lacking_topic_count)
        advice = f"{advice}. Stop no node until then. {_listing(copies.lacking_topics)}"
        return [warning(f"{what}, in {topics}", advice)]

    is_current = cluster.controller_id != UNKNOWN and all(node.state != "silent" for node in cluster.details)
    if len(cluster.details) > 1 and is_current and not outage(copies):
        return [ok("every segment has all its copies")]

    return []


def single_copies(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the topics that have one replica, although the cluster could give them more."""
    names = cluster.copies.single_copy_topics
    if not names or len(cluster.details) < USUAL_REPLICAS:
        return []

    total = cluster.copies.single_copy_topic_count
    what = f"{counted(total, 'topic')} {'has' if total == 1 else 'have'} only one copy: {some_of(names, total)}"

    advice = f"one lost disk loses records. Run {command('topics alter', names[0], '--replicas', str(USUAL_REPLICAS))}"
    if total > 1:
        advice += ", and the same for the others"
    return [warning(what, advice)]


def capped_topics(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the topics that ask for more replicas than there are nodes. Their writes are acknowledged all the same."""
    topics = cluster.copies.capped_topics
    if not topics.names:
        return []

    what = f"these topics have fewer replicas than they ask for: {some_of(topics.names, topics.total)}"
    accept = command("topics alter", topics.names[0], "--replicas", str(_member_count(cluster)))
    return [warning(what, f"add nodes, or accept it with {accept}")]


def replicas_warning(removed: NodeDetails, cluster: DescribeClusterResponse) -> str:
    """Say if a node's removal leaves topics with fewer replicas than they ask for. Empty if it doesn't."""
    topics = cluster.copies.topics_needing_all
    left = _member_count(cluster) - 1
    if not topics.total or not left or removed.state in UNREGISTERED:
        return ""

    names = f" ({some_of(topics.names, topics.total)})" if topics.names else ""
    return (
        f"with {counted(left, 'node')} left, {counted(topics.total, 'topic')} will have fewer replicas than asked for"
        f"{names}. Writes are then acknowledged by the replicas that remain, even below min.insync.replicas"
    )


def _member_count(cluster: DescribeClusterResponse) -> int:
    return sum(node.state not in UNREGISTERED for node in cluster.details)


def versions(cluster: DescribeClusterResponse) -> list[Finding]:
    """Check that all nodes run the same version."""
    found = sorted({node.version for node in cluster.details if node.version})
    if not found:
        return [ok(f"{counted(len(cluster.details), 'broker')} (not WalrusMQ)")]

    if len(found) > 1:
        return [warning(f"nodes run different versions: {', '.join(found)}", "update the older ones")]

    return [ok(f"{counted(len(cluster.details), 'node')} of version {found[0]}")]


def feature_level(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report why the feature level is below the highest supported level: an older node, or a setting."""
    level = cluster.copies.feature_level
    nodes = [node for node in cluster.details if node.highest_feature_level != UNKNOWN]
    highest = max((node.highest_feature_level for node in nodes), default=UNKNOWN)
    if level == UNKNOWN or level >= highest:
        return []

    old = [node for node in nodes if node.highest_feature_level < highest]
    if not old:
        what = f"the feature level is held back at {level}, although all nodes support {highest}"
        return [warning(what, "unset feature.level.max, once you won't downgrade any more")]

    what = f"the feature level is held back at {level} by node{'s' if len(old) > 1 else ''} {_ids(old)}"
    return [warning(what, f"upgrade or remove them, and the level rises to {highest}")]


def slow_disks(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report the nodes whose disks work, but slowly."""
    advice = "each record waits for a sync. Check whether the disk is throttled or busy, or use a faster one"
    return [
        warning(f"node {node.node_id} has a slow disk: a sync takes {node.slow_sync_ms:,} ms", advice)
        for node in cluster.details
        if node.slow_sync_ms and not node.disk_problem
    ]


RULES: tuple[Rule, ...] = (
    majority,
    unavailable,
    states,
    broken_links,
    missing_reports,
    replicas,
    single_copies,
    capped_topics,
    racks,
    misplaced_topics,
    uneven_shares,
    uneven_data,
    moves,
    versions,
    feature_level,
    slow_disks,
)


def about_cluster(cluster: DescribeClusterResponse) -> list[Finding]:
    """Apply all `RULES`."""
    return [finding for rule in RULES for finding in rule(cluster)]


def outage(copies: ReplicaDetails) -> str:
    """Describe the partitions that can't be written and the segments that can't be read. Empty if there are none."""
    parts = []
    if copies.unwritable_partitions:
        parts.append(f"{counted(copies.unwritable_partitions, 'partition')} can't be written")

    if unreadable := copies.unreadable_segments + copies.partitions_without_leader:
        parts.append(f"{counted(unreadable, 'segment')} can't be read")

    return ", and ".join(parts)


def shortage(copies: ReplicaDetails) -> str:
    """Describe the partitions and segments that are available but under-replicated. Empty if there are none."""
    parts = []
    partitions = copies.under_replicated_partitions - copies.unwritable_partitions
    if partitions > 0:
        parts.append(counted(partitions, "partition"))

    if segments := copies.under_replicated_segments:
        parts.append(f"{counted(segments, 'sealed segment')} ({copies.repair_bytes / 2**20:,.1f} MiB to copy)")

    return f"copies are missing for {' and '.join(parts)}" if parts else ""


def _listing(topics: list[str]) -> str:
    """The list is empty if the user may describe none of the topics."""
    return f"{command('state', topics[0] if topics else 'TOPIC', '--all')} lists a topic's segments"


def _ids(nodes: Iterable[NodeDetails]) -> str:
    return ", ".join(str(node.node_id) for node in nodes)
