"""``walrusmq nodes``: show the nodes of a cluster, their state, and what they hold."""

import json
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.output.tables import show_table, size_text
from walrusmq.cli.parsing.commands import command, in_brokers_words, json_option, tell
from walrusmq.client.servers import Servers
from walrusmq.findings.cluster import outage, shortage
from walrusmq.findings.placement import still_to_move
from walrusmq.findings.summary import summarize

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.admin.node_reports import NodeState

NOT_KNOWN = "-"
HEADINGS = (
    "ID",
    "ROLE",
    "STATE",
    "HEARD",
    "CLIENTS",
    "NODES",
    "VERSION",
    "LEADS",
    "OFFSETS",
    "DISK",
    "COPIES",
    "SHARE",
    "RACK",
)


@command("nodes")
@bootstrap_option
@json_option
async def nodes(bootstrap: Servers, as_json: bool) -> None:
    """Show the nodes of a cluster, and what they hold.

    \b
    HEARD             the time since the node's last heartbeat
    LEADS             the open segments that it leads
    OFFSETS and DISK  the size of all its copies of segments
    COPIES            how many segments it has a copy of
    SHARE             its part of all open segments, as a leader or a follower

    Missing replicas, and what is still to move, are reported below the table.
    """
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.admin.node_reports import describe_any_cluster

    async with Admin(bootstrap) as admin:
        with in_brokers_words():
            cluster = await describe_any_cluster(admin)

    summary = summarize(cluster)
    if as_json:
        click.echo(json.dumps(summary, indent=2))
    else:
        show_table(HEADINGS, [_row(node) for node in summary["nodes"]])

    lacks = [] if as_json else filter(None, [outage(cluster.copies), shortage(cluster.copies), still_to_move(cluster)])
    for problem in (*cluster.problems, *lacks):
        tell(f"walrusmq nodes: {problem}", err=True)


async def walrusmq_nodes(admin: Admin, asked: int | None = None) -> dict[int, NodeState]:
    """The nodes by id, as reported by node ``asked`` or by any. Raises Failed unless the broker is WalrusMQ."""
    from walrusmq.client.admin.node_reports import find_states

    with in_brokers_words():
        return await find_states(admin, asked)


def _row(node: dict[str, Any]) -> tuple[str, ...]:
    age_ms = node["session_age_ms"]
    cells = (
        node["node_id"],
        _role(node),
        node["state"],
        None if age_ms is None else f"{age_ms / 1000:.1f} s",
        node["listen"],
        node["internal_listen"],
        node["version"],
        node["segments_led"],
        node["entries"],
        None if node["disk_bytes"] is None else size_text(node["disk_bytes"]),
        node["copies"],
        None if node["share"] is None else f"{node['share']:.0%}",
        node["rack"],
    )
    return tuple(NOT_KNOWN if cell is None else str(cell) for cell in cells)


def _role(node: dict[str, Any]) -> str | None:
    if node["is_controller"]:
        return "controller"
    if not node["internal_listen"]:
        return None
    return "voter" if node["is_voter"] else "learner"
