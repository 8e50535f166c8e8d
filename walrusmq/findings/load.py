"""Findings about nodes that can't keep up with their clients."""

from collections.abc import Sequence

from walrusmq.findings.finding import Finding, warning
from walrusmq.protocol.messages.clients import BusyClient, ClientReport, NodeLoad

LONG_WAIT_MS = 1_000
"""The alert WalrusRequestsWaiting has the same limit."""
FULL_CPU_SHARE = 0.95
"""Clients with few requests in flight queue their records themselves, so that only the node's CPU shows it."""
MIN_REQUESTS_PER_S = 500
"""With fewer, something other than its clients probably keeps a node's CPU busy, such as compaction."""
SMALL_REQUEST_BYTES = 16_384
"""Batching helps producers whose requests are smaller than this on average."""


def overloaded_nodes(reports: Sequence[ClientReport]) -> list[Finding]:
    """Report the nodes whose requests queue up, or that are out of CPU."""
    return [
        warning(_cause(report.node_id, report.load), _advice(report.load))
        for report in reports
        if report.load.wait_ms >= LONG_WAIT_MS or _is_out_of_cpu(report.load)
    ]


def _is_out_of_cpu(load: NodeLoad) -> bool:
    return load.cpu_share >= FULL_CPU_SHARE and load.requests_per_s >= MIN_REQUESTS_PER_S


def _cause(node_id: int, load: NodeLoad) -> str:
    what = f"node {node_id} is overloaded: "
    if load.wait_ms >= LONG_WAIT_MS:
        what += f"requests wait {load.wait_ms / 1000:,.0f} s before it reads them, and "
    what += f"it uses {min(load.cpu_share, 1):.0%} of a CPU core"

    if load.clients:
        what += f". Busiest clients: {', '.join(map(_client, load.clients))}"
    if load.topics:
        what += f". Topics: {', '.join(load.topics)}"
    return what


def _client(client: BusyClient) -> str:
    rates = f"{client.requests_per_s:,.0f} requests/s, {client.bytes_per_s / 1e6:,.1f} MB/s"
    return f"{client.client_id or 'one without an id'} at {client.host} ({rates})"


def _advice(load: NodeLoad) -> str:
    small = [client for client in load.clients if client.bytes_per_s < SMALL_REQUEST_BYTES * client.requests_per_s]

    if any(client.lacks_idempotence for client in small):
        advice = "before you add nodes, make the producers batch: set enable.idempotence=true, or raise linger.ms"
    elif any(client.writes for client in small):
        advice = "before you add nodes, make the producers batch: raise linger.ms and batch.size"
    elif small:
        advice = "before you add nodes, make the clients ask less often: raise fetch.min.bytes, and commit in batches"
    else:
        advice = "give the busiest clients a quota, or add nodes"

    if load.cpu_share < FULL_CPU_SHARE:
        advice += ". A node can use a whole core, so check its CPU limit, its disk and its links too"
    return f"{advice}. `walrusmq clients` shows each connection's rates"
