"""``walrusmq clients``: who is connected, and what each connection writes and reads."""

import asyncio
import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, command, json_option, report, tell
from walrusmq.cli.parsing.moments import duration_text
from walrusmq.cli.topics.command import existing
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.servers import Servers
from walrusmq.findings.applications import one_record_producers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import first_few

if TYPE_CHECKING:
    from walrusmq.client.admin.activity import Rates
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.admin.descriptions import ClientDescription, Writing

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
    "REQUESTS/S",
    "KB/S IN",
    "KB/S OUT",
)
MAX_NAMES = 3
"""How many topics or groups a cell of the table names. --json has all."""
MAX_DESCRIBED_GROUPS = 500
"""Finding the groups of a topic's readers costs a request for each running group."""
EXAMPLES = """
    walrusmq clients --topic orders      # who writes and reads this topic
    walrusmq clients --group billing     # the connections of this group's members
    walrusmq clients --of-user alice --json
"""

type Connections = list[tuple[ClientDescription, Rates]]


@command("clients", examples=EXAMPLES)
@click.option("-t", "--topic", help="Only the connections that have written or read this topic.")
@click.option("-g", "--group", help="Only the connections over which this group's members reach their coordinator.")
@click.option(
    "--of-user", "--principal", metavar="USER", help="Only the connections of this user. --user says who you are."
)
@json_option
@bootstrap_option
async def clients(topic: str | None, group: str | None, of_user: str | None, as_json: bool, bootstrap: Servers) -> int:
    """List the connections of all nodes, and what each writes and reads.

    A client has a connection to each node that it uses. ACKS and IDEMPOTENT are those of its first write to a topic.
    The rates cover the last 5 to 10 seconds. IN is what the node receives.
    """
    from walrusmq.client.admin.activity import find_connections, find_troubles, serving_nodes
    from walrusmq.client.admin.admin import Admin

    async def of_node(node: int) -> Connections | None:
        try:
            return await find_connections(admin, topic=topic, group=group, user=of_user, node=node)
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
            troubles = [await find_troubles(admin, node) for node in answering]

        found = [connection for of_one in by_node for connection in of_one or ()]
        if topic is not None and any(topic in client.reads for client, _ in found):
            found = await _with_groups(admin, found, topic)

    found.sort(key=lambda pair: (pair[0].client_id, pair[0].user, pair[0].node, pair[0].address))
    if as_json:
        click.echo(json.dumps([_as_json(client) | rates._asdict() for client, rates in found], indent=2))
    elif found:
        show_table(HEADINGS, [_row(client, topic) + _rate_cells(rates) for client, rates in found])
    elif None not in by_node:
        tell("No such client is connected.", err=True)

    for concern in one_record_producers(troubles, topic):
        tell(f"Besides, {concern.what}.", err=True)
    if truncated_count := sum(client.has_more for client, _ in found):
        tell(
            f"{truncated_count:,} of these have used more topics or groups than a node keeps for a connection.",
            err=True,
        )
    return FAILED if None in by_node else 0


async def _with_groups(admin: Admin, found: Connections, topic: str) -> Connections:
    """A fetch names no group. So a reader gets the groups that give this topic to a member with its id and host."""
    try:
        groups = await _groups_by_member(admin, topic)
    except ClientError as error:
        tell(f"The readers' groups are missing: {explained(error)}", err=True)
        return found

    def completed(client: ClientDescription) -> ClientDescription:
        if client.groups or topic not in client.reads:
            return client
        host = client.address.rpartition(":")[0].strip("[]")
        return client._replace(groups=tuple(sorted(groups.get((client.client_id, host), ()))))

    return [(completed(client), rates) for client, rates in found]


async def _groups_by_member(admin: Admin, topic: str) -> dict[tuple[str, str], set[str]]:
    """The groups that read a topic, by their members' client ids and hosts. Raises a ClientError."""
    from walrusmq.cli.shown_listings import list_to_show
    from walrusmq.client.admin import listings

    listing = await list_to_show(admin, listings.GROUPS)
    running = [name for name, state in listings.group_states(listing.entries).items() if state != "Empty"]
    if len(running) > MAX_DESCRIBED_GROUPS:
        tell(f"GROUPS covers only {MAX_DESCRIBED_GROUPS} of the {len(running):,} running groups.", err=True)

    groups: dict[tuple[str, str], set[str]] = {}

    async def add(name: str) -> None:
        try:
            members = (await admin.describe_group(name)).members
        except BrokerError as error:
            if error.code in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.GROUP_AUTHORIZATION_FAILED):
                return  # it has just been deleted, or the user may not see it
            raise

        for member in members:
            if any(where.topic == topic for where in member.partitions):
                groups.setdefault((member.client_id, member.host.removeprefix("/")), set()).add(name)

    await asyncio.gather(*map(add, running[:MAX_DESCRIBED_GROUPS]))
    return groups


def _rate_cells(rates: Rates) -> tuple[str, ...]:
    units = (1, 1000, 1000)
    return tuple("-" if rate is None else f"{rate / unit:,.1f}" for rate, unit in zip(rates, units, strict=True))


def _as_json(client: ClientDescription) -> dict[str, Any]:
    writes = [
        {
            "topic": write.topic,
            "acks": write.acks,
            "idempotent": write.is_idempotent,
            "transactional": write.is_transactional,
        }
        for write in client.writes
    ]
    return client._asdict() | {"writes": writes}


def _idempotence(write: Writing) -> str:
    if write.is_transactional:
        return "transactional"
    return "yes" if write.is_idempotent else "no"


def _row(client: ClientDescription, topic: str | None) -> tuple[str, ...]:
    writes = [write for write in client.writes if topic in (None, write.topic)]
    kinds = map(_idempotence, writes)
    return (
        client.address,
        str(client.node),
        client.user.removeprefix("User:"),
        client.client_id or "-",
        f"{client.library} {client.version}" if client.library else "-",
        duration_text(client.idle_ms / 1000),
        _some([write.topic for write in writes]),
        _some([*dict.fromkeys("all" if write.acks < 0 else str(write.acks) for write in writes)]),
        _some([*dict.fromkeys(kinds)]),
        _some([name for name in client.reads if topic in (None, name)]),
        _some(client.groups),
    )


def _some(names: Sequence[str]) -> str:
    return first_few(sorted(names), MAX_NAMES) or "-"
