"""``walrusmq doctor``: check for common problems, and say what to do. The rules are in ``walrusmq/findings/``."""

import json
import platform
from collections.abc import AsyncIterator
from dataclasses import asdict

import click

from walrusmq import __version__
from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.doctor.login_checks import advice_for, described_login, is_exposed
from walrusmq.cli.doctor.tls_checks import HandshakeResult, served_by, tls_advice
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.terminal import printable
from walrusmq.cli.parsing.commands import Failed, aimed, command, in_brokers_words, json_option, tell
from walrusmq.cli.transactions import oldest_first
from walrusmq.client.admin import node_reports
from walrusmq.client.admin.admin import Admin
from walrusmq.client.errors import ClientError, ConnectError
from walrusmq.client.servers import Servers
from walrusmq.findings.applications import OpenTransaction, long_transactions
from walrusmq.findings.cluster import about_cluster, states
from walrusmq.findings.finding import Finding, Verdict, from_wire, ok, problem, warning, worst_first
from walrusmq.findings.nodes import NodeFacts, about_nodes, clock_ahead_ms
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.network.address import address_text
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks

ENOUGH_FILES = 4096
"""Each connection and each segment needs at least one open file."""
EXPIRES_SOON_S = 14 * 86_400
COLORS = {Verdict.GOOD: "green", Verdict.WARNING: "yellow", Verdict.BAD: "red"}


@command("doctor")
@json_option
@bootstrap_option
async def doctor(as_json: bool, bootstrap: Servers) -> int:
    """Check this machine and a cluster, and say what to fix.

    It checks each node's address, version, clock, disk, rack, ports and certificates, and whether it enforces ACLs.
    It also checks replicas, the object store, open transactions, and this machine's limit on open files.
    It warns of overloaded nodes, broken links, producers that connect for each record, and groups that are behind,
    stuck or always rebalancing. Problems come first, and the exit code is 1 if there is one.
    """
    findings = await diagnose(bootstrap)

    if as_json:
        rows = [
            asdict(finding) | {"what": aimed(finding.what), "advice": aimed(finding.advice)} for finding in findings
        ]
        click.echo(json.dumps(rows, indent=2))
    else:
        for finding in findings:
            _show(finding)

    return FAILED if _has_problem(findings) else 0


def _show(finding: Finding) -> None:
    mark = click.style(f"{finding.verdict:<8}", fg=COLORS[finding.verdict], bold=True)
    click.echo(f"{mark} {printable(aimed(finding.what))}")
    if finding.advice:
        tell(f"         {finding.advice}")


def _has_problem(findings: list[Finding]) -> bool:
    return any(finding.verdict is Verdict.BAD for finding in findings)


async def diagnose(bootstrap: Servers) -> list[Finding]:
    """All findings about this machine and a cluster, the worst first."""

    findings = [ok(f"walrusmq {__version__} on Python {platform.python_version()}")]
    if (maximum := system.highest_file_limit()) is not None:
        findings.append(file_limit(maximum))
    findings.append(codecs())

    try:
        async with Admin(bootstrap) as admin:
            findings += _login(bootstrap)
            async for found in _check_cluster(admin, bootstrap):
                findings += found
    except ClientError as error:
        findings.append(problem(explained(error), await _connection_advice(error, bootstrap)))

    return worst_first(findings)


def _login(bootstrap: Servers) -> list[Finding]:
    login = bootstrap.login
    if login is None:
        return []

    findings = [ok(described_login(login))]
    if is_exposed(bootstrap):
        findings.append(warning("the login crosses the network without TLS", "use a SASL_SSL listener"))
    return findings


async def _connection_advice(error: ClientError, bootstrap: Servers) -> str:
    if isinstance(error, ConnectError) and error.reason == ConnectError.LOGIN:
        return await advice_for(error, bootstrap)

    if isinstance(error, ConnectError) and error.reason == ConnectError.TLS:
        return await tls_advice(error.address, bootstrap)

    return (
        "start a broker with `walrusmq serve`, or pass another address with --bootstrap. If one runs there, its "
        "log says why it doesn't serve: it may lack a majority, or have a failing disk"
    )


async def _check_cluster(admin: Admin, bootstrap: Servers) -> AsyncIterator[list[Finding]]:
    """Yield the findings of each step, so that they are kept if a later step raises a ClientError."""
    is_walrusmq = has_absent_nodes = False
    try:
        with in_brokers_words():
            cluster = await node_reports.describe_any_cluster(admin)
    except Failed as refusal:  # a user without admin permissions still wants to know whether the nodes are reachable
        yield [warning(f"the cluster's health wasn't checked: {refusal.message}", "")]
    else:
        is_walrusmq = cluster.copies.feature_level >= 0
        has_absent_nodes = bool(states(cluster))
        yield about_cluster(cluster)

    findings, examined = await _check_nodes(admin, bootstrap, is_walrusmq=is_walrusmq)
    yield findings

    if not is_walrusmq:
        return

    if not has_absent_nodes and not _has_problem(findings):  # listing transactions needs an answer from every node
        yield await _transactions(admin)
    yield await _ask_for_warnings(admin, examined)


async def _ask_for_warnings(admin: Admin, examined: list[int]) -> list[Finding]:
    """The findings that only nodes can make."""
    try:
        response = await node_reports.diagnose(admin, examined)
    except ClientError as error:
        return [warning("load, producers and groups weren't checked", explained(error))]

    notes = [Finding(Verdict.GOOD, note.what, note.advice) for note in response.run_time_values]
    return from_wire(response.warnings) + notes


def file_limit(maximum: int) -> Finding:
    """Check the hard limit, because a broker raises its soft limit to that."""
    if maximum < 0 or maximum >= ENOUGH_FILES:
        return ok(f"a broker may open {'any number of' if maximum < 0 else f'{maximum:,}'} files here")
    advice = f"raise it to {ENOUGH_FILES} or more: `ulimit -Hn`, or LimitNOFILE= in a systemd unit"
    return warning(f"a broker may open only {maximum:,} files here", advice)


def codecs() -> Finding:
    """Say what this installation can unpack. A missing codec is no warning, since most producers use none of those."""
    from walrusmq.protocol.records.compression import Codec, missing_library

    if missing := [str(error) for codec in Codec if (error := missing_library(codec))]:
        return ok(f"this installation can unpack each codec, except that {', and '.join(missing)}")
    return ok("this installation can unpack gzip, lz4, snappy and zstd")


async def _check_nodes(admin: Admin, bootstrap: Servers, *, is_walrusmq: bool) -> tuple[list[Finding], list[int]]:
    """Check each node at its advertised address. Also returns the ids of those that have answered."""
    findings = []
    examined = []

    for node in (await admin.describe_cluster()).nodes:
        try:
            facts = await _examine(admin, node.node_id)
            if is_walrusmq:
                facts.enforces_acls = await node_reports.enforces_acls(admin, node.node_id)
        except ClientError as error:
            findings.append(problem(f"node {node.node_id} can't be reached", explained(error)))
        else:
            findings.append(ok(f"node {node.node_id} answers at {address_text(node.host, node.port)}"))
            examined.append(facts)

        if (served := await served_by(node.host, node.port, bootstrap)) is not None:
            findings.append(expiry(node.node_id, served, clocks.wall_s()))

    return findings + about_nodes(examined), [facts.node_id for facts in examined]


async def _examine(admin: Admin, node_id: int) -> NodeFacts:
    """Ask a node about itself. Raises a ClientError."""
    began_ms = clocks.wall_s() * 1000
    details = await node_reports.examine(admin, node_id)
    facts = NodeFacts(
        node_id=node_id,
        port_security=details.port_security,
        store_problems=details.store_problems,
        unstored_age_ms=details.unstored_age_ms,
    )
    if details.clock_ms >= 0:
        facts.clock_ahead_ms = clock_ahead_ms(details.clock_ms, began_ms=began_ms, ended_ms=clocks.wall_s() * 1000)

    # Probing the disk may take long, which would hide a wrong clock. So it has its own request.
    probed = await node_reports.examine(admin, node_id, probes_disk=True)
    facts.problems = probed.node_problems
    facts.set_aside_count = probed.set_aside_count

    try:
        folders = await node_reports.find_folders(admin, node_id, {})
        facts.disks = {folder.path: DiskSpace(folder.usable_bytes, folder.total_bytes) for folder in folders}
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise

    return facts


async def _transactions(admin: Admin) -> list[Finding]:
    from walrusmq.client.admin import listings

    try:
        listing = await listings.list_available(admin, listings.TRANSACTIONS)
        transactions = await oldest_first(admin, listings.transaction_states(listing.entries))
    except ClientError as error:
        return [warning("open transactions weren't checked", explained(error))]

    unchecked = [warning("open transactions weren't checked", listing.gap)] if listing.gap else []
    return unchecked + long_transactions(
        OpenTransaction(
            transactional_id=transaction.transactional_id,
            open_ms=clocks.wall_s() * 1000 - transaction.started_ms,
            topics=list({where.topic for where in transaction.partitions} - {"__consumer_offsets"}),
        )
        for transaction in transactions
        if transaction.started_ms is not None
    )


def expiry(node_id: int, served: HandshakeResult, now_s: float) -> Finding:
    """Check how long a node's certificate is still valid."""
    what = f"node {node_id} speaks {served.version}, and its certificate is valid until {served.until}"
    if served.certificate.not_after_s - now_s >= EXPIRES_SOON_S:
        return ok(what)
    return warning(what, "replace the file, for example with `walrusmq certificates --renew`")
