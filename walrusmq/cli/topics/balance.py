"""``walrusmq balance``: let the cluster place compacted topics that count as assigned by hand."""

from typing import TYPE_CHECKING

import click

from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.parsing.commands import command, in_brokers_words, json_option, show_result, tell
from walrusmq.cli.topics.state import partitions_of
from walrusmq.client.errors import BrokerError
from walrusmq.client.servers import Servers
from walrusmq.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin


@command("balance")
@click.argument("topics", nargs=-1)
@click.option("--all", "takes_all", is_flag=True, help="All topics that aren't pinned.")
@json_option
@destructive_bootstrap_option
async def balance(topics: tuple[str, ...], takes_all: bool, as_json: bool, bootstrap: Servers) -> None:
    """Let the cluster choose the nodes of topics.

    Only compacted topics need this, and only if you have assigned them by hand. From now on, their partitions and data
    move when they are spread unevenly. `walrusmq nodes` shows what is still to move.
    """
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.admin.node_reports import describe_walrusmq

    if bool(topics) == takes_all:
        raise click.UsageError("either name the topics, or give --all")

    async with Admin(bootstrap) as admin:
        with in_brokers_words():
            copies = (await describe_walrusmq(admin, with_copies=True)).copies

        for topic in topics or await admin.list_topics():
            is_automatic = await _release(admin, topic, may_be_pinned=takes_all)
            outcome = "the cluster chooses its nodes" if is_automatic else "it is pinned, and stays where it is"
            show_result(as_json, {"topic": topic, "is_automatic": is_automatic}, f"{topic}: {outcome}")

    if not copies.placement.is_balancing_on:
        tell("warning: nothing moves while auto.leader.rebalance.enable is false", err=True)


async def _release(admin: Admin, topic: str, *, may_be_pinned: bool) -> bool:
    """Hand a topic's partitions to the balancer. Returns False if it is pinned. Raises Failed."""
    await partitions_of(topic, admin, only=0, with_sealed=False)  # names a topic that doesn't exist
    with in_brokers_words():
        try:
            await admin.balance_topic(topic)
        except BrokerError as error:
            if may_be_pinned and error.code is ErrorCode.POLICY_VIOLATION:
                return False
            raise
    return True
