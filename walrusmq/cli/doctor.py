"""``walrusmq doctor``: check for common problems, and say what to do."""

from __future__ import annotations

import json
import platform
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Any

import click

from walrusmq import __version__
from walrusmq._extras import the_extra
from walrusmq.cli import FAILED
from walrusmq.cli.bootstrap import bootstrap_option
from walrusmq.cli.client_checks import client_concerns
from walrusmq.cli.commands import Failed, command, count, json_option, tell
from walrusmq.cli.explanations import explained
from walrusmq.cli.login_checks import advice_for, described_login, is_exposed, login_in
from walrusmq.cli.nodes import UP, described
from walrusmq.cli.port_checks import described_port, weakest_port
from walrusmq.cli.shortages import outage, shortage, some_of
from walrusmq.cli.terminal import printable
from walrusmq.cli.tls_checks import Served, served_by, tls_advice
from walrusmq.cli.transactions import oldest_first
from walrusmq.client.errors import ClientError, ConnectError
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest
from walrusmq.protocol.messages.describe_cluster import (
    UNKNOWN,
    DescribeClusterRequest,
    DescribeClusterResponse,
    Entrance,
    NodeDetails,
)
from walrusmq.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from walrusmq.runtime.address import address_text
from walrusmq.runtime.disk_space import FULL_BYTES, DiskSpace
from walrusmq.runtime.system import system

if TYPE_CHECKING:
    from walrusmq.client.admin import Admin
    from walrusmq.client.metadata import Node

ENOUGH_FILES = 4096
"""Each connection and each segment needs at least one open file."""
MAX_CLOCK_DIFFERENCE_MS = 1_000
"""With a larger difference, timestamps and retention differ visibly from node to node."""
LONG_DEAD_MS = 300_000
"""A node that has been dead this long is probably not just restarting. This is the default of ``repair.delay.ms``."""
EXPIRES_SOON_S = 14 * 86_400
USUAL_REPLICAS = 3
REPLICATION_LEVEL = 3
"""The feature level from which a segment can have several replicas."""
TRANSACTIONS_LEVEL = 4
LONG_OPEN_MS = 30_000
"""The overview page warns of a transaction at the same age."""
ANY = 1
"""Kafka's code for "match anything" in an ACL filter."""
GIB = 1 << 30


class Verdict(StrEnum):
    GOOD = "ok"
    WARNING = "warning"
    BAD = "problem"


COLORS = {Verdict.GOOD: "green", Verdict.WARNING: "yellow", Verdict.BAD: "red"}


@dataclass(frozen=True)
class Finding:
    """The result of a check. ``advice`` is empty if all is well."""

    verdict: Verdict
    what: str
    advice: str = ""


@command("doctor")
@json_option
@bootstrap_option
async def doctor(as_json: bool, bootstrap: str) -> int:
    """Check this machine and a cluster, and say what to fix.

    It checks each node's address, version, clock, disk, rack, ports and certificates, and whether it enforces ACLs.
    It also checks replicas, the object store, open transactions, and this machine's limit on open files.
    It warns of producers that connect for each record, and of groups that rebalance all the time or are stuck.
    The exit code is 1 if there is a problem.
    """
    findings = []
    async for finding in _findings(bootstrap):
        findings.append(finding)
        if not as_json:
            mark = click.style(f"{finding.verdict:<8}", fg=COLORS[finding.verdict], bold=True)
            click.echo(f"{mark} {printable(finding.what)}")
            if finding.advice:
                tell(f"         {finding.advice}")
    if as_json:
        click.echo(json.dumps([asdict(finding) for finding in findings], indent=2))
    return FAILED if any(finding.verdict is Verdict.BAD for finding in findings) else 0


async def _findings(bootstrap: str) -> AsyncIterator[Finding]:
    from walrusmq.client.admin import Admin

    yield Finding(Verdict.GOOD, f"walrusmq {__version__} on Python {platform.python_version()}")
    if (maximum := system.highest_file_limit()) is not None:
        yield file_limit(maximum)
    yield codecs()
    try:
        async with Admin(bootstrap) as admin:
            if (login := login_in(bootstrap)) is not None:
                yield Finding(Verdict.GOOD, described_login(login))
                if is_exposed(bootstrap):
                    yield Finding(
                        Verdict.WARNING, "the login crosses the network without TLS", "use a SASL_SSL listener"
                    )
            is_whole = False
            try:
                cluster = await described(admin)
            # A user without admin rights still wants to know whether the nodes are reachable.
            except Failed as refusal:
                yield Finding(Verdict.WARNING, f"the cluster's health wasn't checked: {refusal.message}")
            else:
                for finding in _health(cluster):
                    yield finding
                is_whole = cluster.copies.feature_level >= TRANSACTIONS_LEVEL and not states(cluster)
            nodes = (await admin.describe_cluster()).nodes
            ports: dict[int, list[Entrance]] = {}
            for node in nodes:
                for finding in await _check_node(admin, node, ports):
                    is_whole &= finding.verdict is not Verdict.BAD
                    yield finding
                if (served := await served_by(node.host, node.port, bootstrap)) is not None:
                    yield expiry(node.node_id, served, time.time())
            if (weakest := weakest_port(ports)) is not None:
                yield Finding(Verdict.WARNING, *weakest)
            if is_whole:  # these need an answer from every node
                for finding in [*await _authorizers(admin, nodes), *await _transactions(admin)]:
                    yield finding
                for concern in await client_concerns(admin):
                    yield Finding(Verdict.WARNING, *concern)
    except ClientError as error:
        if isinstance(error, ConnectError) and error.reason == ConnectError.LOGIN:
            yield Finding(Verdict.BAD, explained(error), await advice_for(error, bootstrap))
            return
        if isinstance(error, ConnectError) and error.reason == ConnectError.TLS:
            yield Finding(Verdict.BAD, explained(error), await tls_advice(error.address, bootstrap))
            return
        yield Finding(
            Verdict.BAD,
            explained(error),
            "start a broker with `walrusmq serve`, or pass another address with --bootstrap. If one runs there, its "
            "log says why it doesn't serve: it may lack a majority, or have a sick disk",
        )


def _health(cluster: DescribeClusterResponse) -> list[Finding]:
    problems = [Finding(Verdict.WARNING, problem) for problem in cluster.problems]
    return [
        *problems, *majority(cluster), *states(cluster), *replicas(cluster), *racks(cluster), versions(cluster),
        *feature_level(cluster), *slow_disks(cluster),
    ]  # fmt: skip


def majority(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report a lost majority, a missing controller, or a cluster of several nodes with only one voter."""
    voters = [node for node in cluster.details if node.is_voter]
    down = ", ".join(str(node.node_id) for node in voters if node.state not in UP and not node.is_abstaining)
    if _lacks_majority(cluster) and any(node.is_abstaining for node in voters):
        abstaining = ", ".join(str(node.node_id) for node in voters if node.is_abstaining)
        what = (
            f"the cluster takes no records: these voters are up, but don't vote with copied data folders: {abstaining}"
        )
        advice = (
            f"{f'start the nodes that are down ({down})' if down else 'run this again in a moment'}. If a folder was "
            "only moved, stop its node and run `walrusmq node recover --moved`. Never do that for a backup or a "
            "disk's snapshot: if the other nodes are lost, see `walrusmq node recover --help`"
        )
        return [Finding(Verdict.BAD, what, advice)]
    if _lacks_majority(cluster):
        what = f"the cluster takes no records: it needs a majority of its {count(len(voters), 'voter')}"
        advice = (
            "start the nodes that are down. If their disks are lost, stop a node that has kept its disk, and run "
            "`walrusmq node recover` on its folder. The others then join with empty folders, and without node.id"
        )
        return [Finding(Verdict.BAD, f"{what}, and these are down: {down}", advice)]
    if voters and cluster.controller_id == UNKNOWN:
        advice = "run this again in a moment. If it stays so, check the nodes' logs, and the network between them"
        return [Finding(Verdict.BAD, "the cluster has no controller, and takes no records without one", advice)]
    if len(voters) == 1 < len(cluster.details):
        what = f"node {voters[0].node_id} must not fail: it is the only voter, and the cluster stops without it"
        return [Finding(Verdict.WARNING, what, "with three live nodes, any one may fail")]
    return []


def _lacks_majority(cluster: DescribeClusterResponse) -> bool:
    voters = [node for node in cluster.details if node.is_voter]
    return bool(voters) and 2 * sum(node.state in UP and not node.is_abstaining for node in voters) <= len(voters)


def file_limit(maximum: int) -> Finding:
    """Check the hard limit, because a broker raises its soft limit to that."""
    if maximum < 0 or maximum >= ENOUGH_FILES:
        return Finding(
            Verdict.GOOD, f"a broker may open {'any number of' if maximum < 0 else f'{maximum:,}'} files here"
        )
    advice = f"raise it to {ENOUGH_FILES} or more: `ulimit -Hn`, or LimitNOFILE= in a systemd unit"
    return Finding(Verdict.WARNING, f"a broker may open only {maximum:,} files here", advice)


def codecs() -> Finding:
    """Check that this installation can unpack every batch."""
    from walrusmq.protocol.records.compression import Codec, CodecMissing, compress

    try:
        compress(Codec.ZSTD, b"")
    except CodecMissing:
        advice = f"if producers use them, this machine and the brokers need {the_extra('codecs')}"
        return Finding(Verdict.WARNING, "this installation can't unpack snappy and zstd", advice)
    return Finding(Verdict.GOOD, "this installation can unpack gzip, lz4, snappy and zstd")


def states(cluster: DescribeClusterResponse) -> list[Finding]:
    """Nodes that are down."""
    return [_down(node, cluster) for node in cluster.details if node.state not in UP]


def slow_disks(cluster: DescribeClusterResponse) -> list[Finding]:
    """Nodes whose disks work, but slowly."""
    advice = "each record waits for a sync. Check whether the disk is throttled or busy, or use a faster one"
    return [
        Finding(Verdict.WARNING, f"node {node.node_id} has a slow disk: a sync takes {node.slow_sync_ms:,} ms", advice)
        for node in cluster.details
        if node.slow_sync_ms and not node.disk_problem
    ]


def _down(node: NodeDetails, cluster: DescribeClusterResponse) -> Finding:
    what, remove = f"node {node.node_id} is {node.state}", f"walrusmq node remove {node.node_id}"
    if node.disk_problem:
        what = f"node {node.node_id} has stepped aside: {node.disk_problem}"
        waits = ". Clients wait for it" if node.node_id in cluster.copies.awaited_nodes else ""
        return Finding(Verdict.BAD, what + waits, "check the disk. The node comes back by itself once that works")
    if node.is_abstaining:
        what = f"node {node.node_id} runs on a copied data folder, and doesn't serve yet"
        return Finding(Verdict.BAD, what, "it catches up by itself once the other nodes have a controller")
    if _lacks_majority(cluster):  # removing a node needs a majority
        return Finding(Verdict.BAD, what, "start it")
    if node.node_id in cluster.copies.awaited_nodes:
        advice = f"start it. If it is gone for good, run `{remove}`, which says if records would be lost"
        return Finding(Verdict.BAD, f"{what}, and clients wait for it", advice)
    if node.state == "dead" and node.session_age_ms >= LONG_DEAD_MS:
        advice = f"unless it is about to return, remove it with `{remove}`, and add another node"
        return Finding(
            Verdict.BAD, f"{what}, and has been silent for {node.session_age_ms // 60_000:,} minutes", advice
        )
    is_spare = node.state == "dead" and cluster.copies.feature_level != UNKNOWN and not outage(cluster.copies)
    advice = f"start it, or remove it permanently with `{remove}`"
    return Finding(Verdict.BAD, what, advice + (". Other nodes have copies of all its records" if is_spare else ""))


def replicas(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report missing replicas, and topics that have fewer replicas than the cluster could give them."""
    counted, findings = cluster.copies, []
    if counted.feature_level == UNKNOWN:
        return []
    are_up = all(node.state in UP for node in cluster.details)
    details = "`walrusmq state TOPIC --all` lists the segments"
    if what := outage(counted):
        advice = "a failover is under way: run this again. It can't finish while the disks are full"
        advice = "start the nodes that are down" if counted.awaited_nodes else advice
        topics = some_of(counted.unavailable_topics, counted.unavailable_topic_count)
        findings.append(Finding(Verdict.BAD, f"{what}, in {topics}", f"{advice}. {details}"))
    if what := shortage(counted):
        advice = "the nodes copy them by themselves, as far as their disks have room"
        advice = advice if are_up else "start or replace the nodes that are down"
        topics = some_of(counted.lacking_topics, counted.lacking_topic_count)
        findings.append(
            Finding(Verdict.WARNING, f"{what}, in {topics}", f"{advice}. Stop no node until then. {details}")
        )
    is_current = cluster.controller_id != UNKNOWN and all(node.state != "silent" for node in cluster.details)
    if not findings and len(cluster.details) > 1 and is_current:
        findings.append(Finding(Verdict.GOOD, "every segment has all its copies"))
    names, total = counted.single_copy_topics, counted.single_copy_topic_count
    if names and len(cluster.details) >= USUAL_REPLICAS and counted.feature_level >= REPLICATION_LEVEL:
        what = f"{count(total, 'topic')} {'has' if total == 1 else 'have'} only one copy: {some_of(names, total)}"
        name = names[0] if total == 1 and not names[0].startswith("-") else "NAME"
        advice = f"one lost disk loses records. Run `walrusmq topics alter {name} --replicas {USUAL_REPLICAS}`"
        findings.append(Finding(Verdict.WARNING, what, advice))
    return findings


def racks(cluster: DescribeClusterResponse) -> list[Finding]:
    """Whether the cluster survives the loss of any rack. Without several racks, there is nothing to check."""
    nodes = [node for node in cluster.details if node.highest_feature_level != UNKNOWN]
    named = {node.rack for node in nodes} - {""}
    findings = []
    if named and (unnamed := [str(node.node_id) for node in nodes if not node.rack]):
        what = f"some nodes have a rack, and these have none: {', '.join(unnamed)}"
        findings.append(Finding(Verdict.WARNING, what, "set broker.rack on every node, so that copies are kept apart"))
    if len(named) < 2:
        return findings
    if crowded := cluster.copies.segments_in_one_rack:
        what = f"{count(crowded, 'segment')} would lose all copies with one rack"
        advice = "keep a node of each rack live, and assign partitions to nodes in different racks"
        findings.append(Finding(Verdict.WARNING, what, advice))
    voters = Counter(node.rack for node in nodes if node.is_voter)
    for rack, number in voters.items():
        if rack and 2 * number >= voters.total():
            what = f"rack {rack} has {number} of {count(voters.total(), 'voter')}: without it, nothing can be written"
            findings.append(Finding(Verdict.WARNING, what, "spread the nodes over three racks or more"))
    return findings or [Finding(Verdict.GOOD, f"copies and voters are spread over {len(named)} racks")]


def feature_level(cluster: DescribeClusterResponse) -> list[Finding]:
    """Report why the feature level is below the highest supported level: an older node, or a setting."""
    level = cluster.copies.feature_level
    highest = max((node.highest_feature_level for node in cluster.details), default=UNKNOWN)
    old = [str(node.node_id) for node in cluster.details if UNKNOWN != node.highest_feature_level < highest]
    if level == UNKNOWN or level >= highest:
        return []
    effect = ", so every segment has one copy" if level < REPLICATION_LEVEL else ""
    if not old:
        what = f"the feature level is held back at {level}, although all nodes support {highest}"
        return [Finding(Verdict.WARNING, what + effect, "unset feature.level.max, once you won't downgrade any more")]
    what = f"the feature level is held back at {level} by node{'s' if len(old) > 1 else ''} {', '.join(old)}"
    return [Finding(Verdict.WARNING, what + effect, f"upgrade or remove them, and the level rises to {highest}")]


def versions(cluster: DescribeClusterResponse) -> Finding:
    """All nodes should run the same version."""
    found = {node.version for node in cluster.details if node.version}
    if not found:
        return Finding(Verdict.GOOD, f"{count(len(cluster.details), 'broker')} (not WalrusMQ)")
    if len(found) > 1:
        listed = ", ".join(sorted(found))
        return Finding(Verdict.WARNING, f"nodes run different versions: {listed}", "update the older ones")
    return Finding(Verdict.GOOD, f"{count(len(cluster.details), 'node')} of version {found.pop()}")


async def _check_node(admin: Admin, node: Node, ports: dict[int, list[Entrance]]) -> list[Finding]:
    """Check one node, by connecting to its advertised address. The descriptions of its ports are added to ``ports``."""
    began = time.time()
    request = DescribeClusterRequest(include_details=True)
    examination = DescribeClusterRequest(include_details=True, examines_node=True)
    try:
        reported = await _ask_if_offered(admin, node, request)
        ended = time.time()
        examined = await _ask_if_offered(admin, node, examination)
        disks = await _ask_if_offered(admin, node, DescribeLogDirsRequest(topics=[]))
    except ClientError as error:
        return [Finding(Verdict.BAD, f"node {node.node_id} can't be reached", explained(error))]
    findings = [Finding(Verdict.GOOD, f"node {node.node_id} answers at {address_text(node.host, node.port)}")]
    ports[node.node_id] = [] if reported is None else reported.entrances
    findings += [Finding(Verdict.GOOD, described_port(node.node_id, each)) for each in ports[node.node_id]]
    if reported is not None and reported.clock_ms != UNKNOWN:
        findings.append(clock(node.node_id, reported.clock_ms, began * 1000, ended * 1000))
    for problem in () if examined is None else examined.node_problems:
        findings.append(Finding(Verdict.BAD, f"node {node.node_id}: {problem}", "the node's log says more"))
    if examined is not None and examined.set_aside_count:
        what = f"node {node.node_id} has set aside {count(examined.set_aside_count, 'damaged or unknown file')}"
        advice = "its log says whether records are lost. Check each file in topics/set-aside, and then delete it"
        findings.append(Finding(Verdict.WARNING, what, advice))
    advice = (
        "producers go on, and the nodes keep what isn't stored yet. Check the store, and the remote.storage settings"
    )
    for problem in () if reported is None else reported.store_problems:
        findings.append(Finding(Verdict.BAD, f"node {node.node_id}: {problem}", advice))
    if reported is not None and reported.unstored_age_ms != UNKNOWN:
        findings.append(Finding(Verdict.GOOD, f"node {node.node_id}: {_unstored(reported.unstored_age_ms)}"))
    findings += [
        disk(node.node_id, each.log_dir, each.usable_bytes, each.total_bytes)
        for each in (() if disks is None else disks.results)
        if each.total_bytes > 0
    ]
    return findings


def _unstored(age_ms: int) -> str:
    """Describe the object store's upload lag. The node itself reports a problem if the lag is too large."""
    if not age_ms:
        return "all its records are in the object store"
    return f"the oldest record that isn't in the object store is {age_ms // 1000:,} s old"


async def _authorizers(admin: Admin, nodes: Sequence[Node]) -> list[Finding]:
    """Check that the nodes agree on enforcing ACLs. A node without an authorizer lets every user do everything."""
    no_rules = DescribeAclsRequest(
        resource_type_filter=ANY,
        resource_name_filter=None,
        pattern_type_filter=ANY,
        principal_filter="",
        host_filter=None,
        operation=ANY,
        permission_type=ANY,
    )
    answers = {node.node_id: await admin.ask(no_rules, node=node.node_id) for node in nodes}
    without = [str(number) for number, answer in answers.items() if answer.error_code == ErrorCode.SECURITY_DISABLED]
    if len(without) in (0, len(nodes)):
        return []
    what = f"some nodes enforce ACLs, and these let every user do everything: {', '.join(without)}"
    return [Finding(Verdict.BAD, what, "set authorizer and super.users alike on all nodes")]


async def _transactions(admin: Admin) -> list[Finding]:
    """Warn about the oldest transaction if it has been open for at least `LONG_OPEN_MS`."""
    try:
        found = await oldest_first(admin, await admin.list_transactions())
    except ClientError as error:
        return [Finding(Verdict.WARNING, "open transactions weren't checked", explained(error))]
    if not found or found[0].started_ms is None or (age_ms := time.time() * 1000 - found[0].started_ms) < LONG_OPEN_MS:
        return []
    what = f"the transaction of {found[0].transactional_id} has held readers back for {age_ms / 1000:,.0f} s"
    return [Finding(Verdict.WARNING, what, "`walrusmq transactions` lists the open ones, and can abort one")]


async def _ask_if_offered(admin: Admin, node: Node, request: Any) -> Any:
    """A node's response, or None if the node is another kind of broker that doesn't support the request."""
    try:
        return await admin.ask(request, node=node.node_id)
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return None


def clock(node_id: int, clock_ms: float, began_ms: float, ended_ms: float) -> Finding:
    """Check a node's clock. The node read ``clock_ms`` between our local times ``began_ms`` and ``ended_ms``."""
    difference_ms = max(began_ms - clock_ms, clock_ms - ended_ms, 0)
    if difference_ms <= MAX_CLOCK_DIFFERENCE_MS:
        return Finding(Verdict.GOOD, f"the clock of node {node_id} agrees with this machine's")
    what = f"the clock of node {node_id} is {difference_ms / 1000:.1f} s {'behind' if clock_ms < began_ms else 'ahead'}"
    return Finding(Verdict.WARNING, what, "sync the clocks with NTP, for example using chrony")


def expiry(node_id: int, served: Served, now_s: float) -> Finding:
    """Check how long a node's certificate is still valid."""
    what = f"node {node_id} speaks {served.version}, and its certificate is valid until {served.until}"
    if served.certificate.not_after_s - now_s >= EXPIRES_SOON_S:
        return Finding(Verdict.GOOD, what)
    return Finding(Verdict.WARNING, what, "replace the file, for example with `walrusmq certificates --renew`")


def disk(node_id: int, folder: str, free_bytes: int, total_bytes: int) -> Finding:
    """Check a node's free disk space."""
    what = f"node {node_id} has {free_bytes / GIB:,.1f} GiB free of {total_bytes / GIB:,.1f} GiB in {folder}"
    space = DiskSpace(free_bytes, total_bytes)
    if not space.is_low:
        return Finding(Verdict.GOOD, what)
    advice = "make room: delete topics, or lower their retention.ms. A segment goes once its newest record has expired"
    if space.is_full:
        what = f"the disk of node {node_id} is full ({free_bytes >> 20} MB free in {folder}): it takes no segments"
        return Finding(Verdict.BAD, what, f"{advice}. A node needs {FULL_BYTES >> 20} MB free")
    return Finding(Verdict.WARNING, what, advice)
