"""``walrusmq transactions``: open transactions, and the readers that they hold back."""

import asyncio
import json
from collections.abc import Iterable
from itertools import batched
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option, destructive_bootstrap_option
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, Group, confirm, json_option, show_result, tell
from walrusmq.cli.parsing.doubts import yes_option
from walrusmq.client.errors import BrokerError
from walrusmq.client.servers import Servers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, TransactionDescription
    from walrusmq.client.metadata import TopicPartition

DESCRIBED_AT_ONCE = 100


@click.group("transactions", cls=Group)
def transactions() -> None:
    """List, describe and abort transactions."""


@transactions.command("list")
@click.option(
    "-a", "--all", "shows_all", is_flag=True, help="Also list the transactional ids with no open transaction."
)
@json_option
@bootstrap_option
async def list_transactions(shows_all: bool, as_json: bool, bootstrap: Servers) -> None:
    """List the open transactions, oldest first."""
    from walrusmq.cli.shown_listings import list_to_show
    from walrusmq.client.admin import listings
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        listing = await list_to_show(admin, listings.TRANSACTIONS)
        states = listings.transaction_states(listing.entries)
        found = await oldest_first(admin, states, shows_all=shows_all)
    if as_json:
        click.echo(
            json.dumps(
                [_details(transaction) | {"topics": _topics(transaction.partitions)} for transaction in found], indent=2
            )
        )
    elif found:
        rows = [
            (
                transaction.transactional_id,
                transaction.state,
                _seconds(_open_ms(transaction)),
                _seconds(transaction.timeout_ms),
                ", ".join(_topics(transaction.partitions)),
            )
            for transaction in found
        ]
        show_table(("TRANSACTIONAL ID", "STATE", "OPEN FOR", "TIMEOUT", "TOPICS"), rows)
    elif listing.gap:
        return
    elif states and not shows_all:
        click.echo(f"No transaction is open. --all shows {counted(len(states), 'transactional id')}.", err=True)
    else:
        click.echo("There are no transactions.", err=True)


@transactions.command("describe")
@click.argument("name", metavar="TRANSACTIONAL_ID")
@json_option
@bootstrap_option
async def describe(name: str, as_json: bool, bootstrap: Servers) -> None:
    """Show a transaction, and how far it holds readers back."""
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        found = await admin.describe_transaction(name)
        partitions = [row for topic in _topics(found.partitions) for row in await _partitions(admin, found, topic)]
    if as_json:
        click.echo(json.dumps(_details(found) | {"partitions": partitions}, indent=2))
        return
    age = "" if found.started_ms is None else f" for {_seconds(_open_ms(found))}"
    tell(
        f"{name}: {found.state}{age}, timeout {_seconds(found.timeout_ms)}, producer {found.producer_id}, "
        f"epoch {found.producer_epoch}, coordinator node {found.coordinator}"
    )
    if partitions:
        rows = [tuple("-" if value is None else str(value) for value in row.values()) for row in partitions]
        show_table(("TOPIC", "PARTITION", "READABLE UP TO", "END", "HELD BACK"), rows, key_columns=2)


@transactions.command("abort")
@click.argument("name", metavar="TRANSACTIONAL_ID")
@yes_option("Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def abort(name: str, yes: bool, as_json: bool, bootstrap: Servers) -> None:
    """Abort an open transaction, so that readers can continue.

    Its producer is fenced, and has to be started again.
    """
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        if (await admin.describe_transaction(name)).state == "Ongoing":
            if not yes:
                confirm(f"Abort the transaction of {name}, and fence its producer?")
            if await admin.abort_transaction(name):
                show_result(as_json, {"transactional_id": name, "aborted": True}, f"aborted {name}")
                return
        state = (await admin.describe_transaction(name)).state
    raise Failed(f"{name} has no transaction to abort: its state is {state}")


async def oldest_first(
    admin: Admin, states: dict[str, str], *, shows_all: bool = False
) -> list[TransactionDescription]:
    """Describe the transactions in ``states``, oldest first. Without ``shows_all``, only open ones are included."""
    from walrusmq.client.admin.descriptions import OPEN_STATES

    found: list[TransactionDescription] = []
    names = [name for name, state in states.items() if shows_all or state in OPEN_STATES]
    for some in batched(names, DESCRIBED_AT_ONCE, strict=False):
        found += filter(None, await asyncio.gather(*(_unless_expired(admin, name) for name in some)))
    found = [transaction for transaction in found if shows_all or transaction.state in OPEN_STATES]
    return sorted(
        found,
        key=lambda transaction: (transaction.started_ms is None, transaction.started_ms, transaction.transactional_id),
    )


async def _unless_expired(admin: Admin, name: str) -> TransactionDescription | None:
    try:
        return await admin.describe_transaction(name)
    except BrokerError as error:
        if error.code != ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
            raise
        return None


async def _partitions(admin: Admin, found: TransactionDescription, topic: str) -> list[dict[str, Any]]:
    """The last stable offset in each of the transaction's partitions of a topic.

    Consumers with read_committed stop there. An older transaction may be what holds that offset back.
    """
    own = [where for where in found.partitions if where.topic == topic]
    stable: dict[TopicPartition, int] = {}
    ends: dict[TopicPartition, int] = {}

    try:
        (described,) = await admin.describe_topics(topic)
        led = {part.partition for part in described.partitions if part.leader >= 0} & {part.partition for part in own}
        stable = await admin.find_offsets(topic, partitions=led, isolation_level="read_committed")
        ends = await admin.find_offsets(topic, partitions=led)
    except BrokerError as error:
        tell(f"The offsets of {topic} are unknown: {explained(error)}", err=True)

    return [
        {
            **where._asdict(),
            "last_stable_offset": stable.get(where),
            "end": ends.get(where),
            "held_back": ends[where] - stable[where] if where in ends else None,
        }
        for where in own
    ]


def _details(found: TransactionDescription) -> dict[str, Any]:
    details = found._asdict() | {"open_ms": _open_ms(found)}
    del details["partitions"]
    return details


def _open_ms(found: TransactionDescription) -> int | None:
    return None if found.started_ms is None else max(0, clocks.wall_ms() - found.started_ms)


def _seconds(duration_ms: int | None) -> str:
    return "-" if duration_ms is None else f"{duration_ms / 1000:,.1f} s".replace(".0 ", " ")


def _topics(partitions: Iterable[TopicPartition]) -> list[str]:
    return sorted({where.topic for where in partitions})
