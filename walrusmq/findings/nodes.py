"""Findings about single nodes: their own problems, disks, clocks and ports."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from walrusmq.findings.finding import Finding, ok, problem, warning
from walrusmq.protocol.messages.describe_cluster import UNKNOWN, PortSecurity
from walrusmq.runtime.disk.disk_space import FULL_BYTES, DiskSpace
from walrusmq.runtime.text.plurals import counted

MAX_CLOCK_DIFFERENCE_MS = 1_000
"""With a larger difference, timestamps and retention differ visibly from node to node."""
GIB = 1 << 30


@dataclass(slots=True, kw_only=True)
class NodeFacts:
    """What a node has said about itself. The defaults stand for what it hasn't said."""

    node_id: int
    problems: Sequence[str] = ()
    store_problems: Sequence[str] = ()
    set_aside_count: int = 0
    unstored_age_ms: int = UNKNOWN
    port_security: Sequence[PortSecurity] = ()
    disks: dict[str, DiskSpace] = field(default_factory=dict)
    """The space of each data folder."""
    clock_ahead_ms: float | None = None
    """See `clock_ahead_ms`."""
    enforces_acls: bool | None = None


def about_nodes(nodes: Sequence[NodeFacts]) -> list[Finding]:
    """Check each node, and compare them."""
    findings = [finding for node in nodes for finding in about_node(node)]
    return findings + weakest_port(nodes) + authorizers(nodes)


def about_node(node: NodeFacts) -> list[Finding]:
    """Check one node."""
    node_id = node.node_id
    findings = [ok(_port(node_id, port)) for port in node.port_security]

    if node.clock_ahead_ms is not None:
        findings.append(clock(node_id, node.clock_ahead_ms))

    for folder, space in node.disks.items():
        if space.total_bytes > 0:
            findings.append(disk(node_id, folder, space))

    findings += [problem(f"node {node_id}: {what}", "the node's log says more") for what in node.problems]

    if node.set_aside_count:
        what = f"node {node_id} has set aside {counted(node.set_aside_count, 'damaged or unknown file')}"
        advice = "its log says whether records are lost. Check each file in topics/set-aside, and then delete it"
        findings.append(warning(what, advice))

    return findings + _object_store(node)


def _object_store(node: NodeFacts) -> list[Finding]:
    """The node itself reports a problem if its uploads are too far behind."""
    name = f"node {node.node_id}"
    advice = (
        "producers go on, and the nodes keep what isn't stored yet. Check the store, and the remote.storage settings"
    )
    findings = [problem(f"{name}: {what}", advice) for what in node.store_problems]

    if node.unstored_age_ms == 0:
        findings.append(ok(f"{name}: all its records are in the object store"))
    elif node.unstored_age_ms != UNKNOWN:
        age_s = node.unstored_age_ms // 1000
        findings.append(ok(f"{name}: the oldest record that isn't in the object store is {age_s:,} s old"))

    return findings


def clock_ahead_ms(clock_ms: float, *, began_ms: float, ended_ms: float) -> float:
    """The least by which a clock differs from ours, if it was read between our times ``began_ms`` and ``ended_ms``."""
    if clock_ms < began_ms:
        return clock_ms - began_ms
    return max(0, clock_ms - ended_ms)


def clock(node_id: int, ahead_ms: float) -> Finding:
    """Check a node's clock against that of the machine that asks."""
    if abs(ahead_ms) <= MAX_CLOCK_DIFFERENCE_MS:
        return ok(f"the clock of node {node_id} agrees with this machine's")

    what = f"the clock of node {node_id} is {abs(ahead_ms) / 1000:.1f} s {'ahead' if ahead_ms > 0 else 'behind'}"
    return warning(what, "sync the clocks with NTP, for example using chrony")


def disk(node_id: int, folder: str, space: DiskSpace) -> Finding:
    """Check a node's free disk space."""
    advice = "make room: delete topics, or lower their retention.ms. A segment goes once its newest record has expired"
    free_bytes, total_bytes = space
    if space.is_full:
        what = f"the disk of node {node_id} is full ({free_bytes >> 20} MB free in {folder}): it takes no segments"
        return problem(what, f"{advice}. A node needs {FULL_BYTES >> 20} MB free")

    what = f"node {node_id} has {free_bytes / GIB:,.1f} GiB free of {total_bytes / GIB:,.1f} GiB in {folder}"
    return warning(what, advice) if space.is_low else ok(what)


def weakest_port(nodes: Sequence[NodeFacts]) -> list[Finding]:
    """Report the most exposed of the ports that their nodes warn of."""
    weak = [(node.node_id, port) for node in nodes for port in node.port_security if port.advice]
    if not weak:
        return []

    node_id, port = max(weak, key=lambda pair: pair[1].exposure)
    return [warning(f"the weakest port: {_port(node_id, port)}", port.advice)]


def _port(node_id: int, port: PortSecurity) -> str:
    return f"{port.name} of node {node_id} ({port.address}) lets in {port.who}"


def authorizers(nodes: Sequence[NodeFacts]) -> list[Finding]:
    """Check that the nodes agree on enforcing ACLs. A node without an authorizer lets every user do everything."""
    without = [str(node.node_id) for node in nodes if node.enforces_acls is False]
    if not without or not any(node.enforces_acls for node in nodes):
        return []

    what = f"some nodes enforce ACLs, and these let every user do everything: {', '.join(without)}"
    return [problem(what, "set authorizer and super.users alike on all nodes")]
