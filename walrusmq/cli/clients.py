"""``walrusmq clients``: who is connected, and what each connection writes and reads."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli import FAILED
from walrusmq.cli.bootstrap import bootstrap_option
from walrusmq.cli.commands import Failed, command, json_option, report, tell
from walrusmq.cli.explanations import explained
from walrusmq.cli.moments import duration_text
from walrusmq.cli.tables import show_table
from walrusmq.cli.topics import existing
from walrusmq.client.errors import ClientError
from walrusmq.findings.applications import one_record_producers
from walrusmq.protocol.messages.clients import ClientQuery

if TYPE_CHECKING:
    from walrusmq.client.descriptions import ClientDescription

HEADINGS = (
    "ADDRESS",
    "NODE",
    "USER",
    "CLIENT ID",
    "LIBRARY",
    "IDLE",
    "WRITES",
    "ACKS",
    "IDEMPOTENT",
    "READS",
    "GROUPS",
)
MAX_NAMES = 3
"""How many topics or groups a cell of the table names. --json has all."""
EXAMPLES = """
    walrusmq clients --topic orders      # who writes and reads this topic
    walrusmq clients --group billing     # the connections of this group's members
    walrusmq clients --of-user alice --json
"""


@command("clients", examples=EXAMPLES)
@click.option("-t", "--topic", help="Only the connections that have written or read this topic.")
@click.option("-g", "--group", help="Only the connections over which this group's members reach their coordinator.")
@click.option(
    "--of-user", "--principal", metavar="USER", help="Only the connections of this user. --user says who you are."
)
@json_option
@bootstrap_option
async def clients(topic: str | None, group: str | None, of_user: str | None, as_json: bool, bootstrap: str) -> int:
    """List the connections of all nodes, and what each writes and reads.

    A client has a connection to each node that it uses. ACKS and IDEMPOTENT are those of its first write to a topic.
    """
    from walrusmq.client.admin import Admin
    from walrusmq.client.admin_clients import ask_about_clients, serving_nodes

    async def of_node(node: int) -> list[ClientDescription] | None:
        try:
            return await admin.list_clients(topic=topic, group=group, user=of_user, node=node)
        except ValueError as error:
            raise click.UsageError(str(error)) from None
        except ClientError as error:
            report(Failed(f"the clients of node {node} are missing: {explained(error)}"))
            return None

    async with Admin(bootstrap) as admin:
        nodes = await serving_nodes(admin)
        by_node = await asyncio.gather(*map(of_node, nodes))
        troubles = []
        if topic is not None and not any(by_node):
            await existing(admin, topic)
        if topic is not None and group is None and of_user is None:  # such a writer's connections are too brief to see
            answering = [node for node, listed in zip(nodes, by_node, strict=True) if listed is not None]
            troubles = [await ask_about_clients(admin, ClientQuery(node_id=node, troubles=True)) for node in answering]
    found = [each for of_one in by_node for each in of_one or ()]
    found.sort(key=lambda each: (each.client_id, each.user, each.node, each.address))
    if as_json:
        click.echo(json.dumps([_as_json(each) for each in found], indent=2))
    elif found:
        show_table(HEADINGS, [_row(each, topic) for each in found])
    elif None not in by_node:
        tell("No such client is connected.", err=True)
    for concern in one_record_producers(troubles, topic):
        tell(f"Besides, {concern.what}.", err=True)
    if forgetful := sum(each.has_more for each in found):
        tell(f"{forgetful:,} of these have used more topics or groups than a node keeps for a connection.", err=True)
    return FAILED if None in by_node else 0


def _as_json(client: ClientDescription) -> dict[str, Any]:
    writes = [
        {
            "topic": each.topic,
            "acks": each.acks,
            "idempotent": each.is_idempotent,
            "transactional": each.is_transactional,
        }
        for each in client.writes
    ]
    return client._asdict() | {"writes": writes}


def _row(client: ClientDescription, topic: str | None) -> tuple[str, ...]:
    writes = [each for each in client.writes if topic in (None, each.topic)]
    kinds = ("transactional" if each.is_transactional else "yes" if each.is_idempotent else "no" for each in writes)
    return (
        client.address,
        str(client.node),
        client.user.removeprefix("User:"),
        client.client_id or "-",
        f"{client.library} {client.version}" if client.library else "-",
        duration_text(client.idle_ms / 1000),
        _some([each.topic for each in writes]),
        _some([*dict.fromkeys("all" if each.acks < 0 else str(each.acks) for each in writes)]),
        _some([*dict.fromkeys(kinds)]),
        _some([name for name in client.reads if topic in (None, name)]),
        _some(client.groups),
    )


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - MAX_NAMES:,} more" if len(names) > MAX_NAMES else ""
    return ", ".join(sorted(names)[:MAX_NAMES]) + more or "-"
