"""``walrusmq node``: show and change the settings of nodes, and drain, remove or recover one."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option, destructive_bootstrap_option
from walrusmq.cli.nodes.listing import walrusmq_nodes
from walrusmq.cli.parsing.commands import Group, in_brokers_words, json_option, show_result, tell
from walrusmq.cli.parsing.doubts import Doubts, yes_option
from walrusmq.client.servers import Servers

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

RESPONSE_TIMEOUT_MS = 45_000
"""A node that is asked to remove or drain another one may take 30 seconds."""
SET_EXAMPLES = """
    walrusmq node set slow.request.ms 100
    walrusmq node set log.retention.ms 7d
    walrusmq node set slow.request.ms --reset
"""


def _node_ids(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> list[int] | None:
    text = ",".join(texts)
    try:
        return [int(word) for word in text.split(",")] if texts else None
    except ValueError:
        raise click.BadParameter(f"{text!r} isn't a list of node ids like 2,3") from None


def _no_option(ctx: click.Context, _: click.Parameter, text: str | None) -> str | None:
    """Let negative numbers pass as arguments, but reject misspelt options."""
    if text is not None and text.startswith("-") and not text[1:2].isdecimal():
        raise click.NoSuchOption(text, ctx=ctx)
    return text


node_id = click.argument("node_id", type=int, metavar="ID")


@click.group("node", cls=Group)
def node() -> None:
    """Show or change settings, or drain, remove or recover a node.

    `walrusmq nodes` shows the nodes with their ids.
    """


@node.command("get")
@click.argument("names", metavar="[SETTING]...", nargs=-1)
@click.option("--all", "shows_defaults", is_flag=True, help="Also show the defaults.")
@json_option
@bootstrap_option
async def get(names: tuple[str, ...], shows_defaults: bool, as_json: bool, bootstrap: Servers) -> None:
    """Show a running cluster's settings, and where its nodes differ.

    Secrets are hidden.
    """
    from walrusmq.cli.nodes.settings import show_settings
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        await show_settings(admin, names, shows_defaults=shows_defaults, as_json=as_json)


@node.command("set", examples=SET_EXAMPLES, context_settings={"ignore_unknown_options": True})
@click.argument("setting", callback=_no_option)
@click.argument("value", required=False, callback=_no_option)
@click.option("--reset", is_flag=True, help="Go back to what the nodes were started with, even if they are down.")
@yes_option("Change the setting in spite of warnings, as of records that it deletes.")
@json_option
@destructive_bootstrap_option
async def set_(setting: str, value: str | None, reset: bool, yes: bool, as_json: bool, bootstrap: Servers) -> None:
    """Change a setting of all nodes while they run.

    The change survives restarts. Some settings can only be given when a node starts, and are refused here.
    """
    from walrusmq.broker.settings.sources import is_secret_name
    from walrusmq.broker.settings.value_types import HIDDEN
    from walrusmq.cli.nodes.setting_changes import warn_of_change
    from walrusmq.cli.topics.command import plain_value
    from walrusmq.client.admin.admin import Admin

    if value is None and "=" in setting:
        setting, _, value = setting.partition("=")
    if reset == (value is not None):
        raise click.UsageError("give either a value or --reset")
    value = None if value is None else plain_value(setting, value)
    async with Admin(bootstrap) as admin:
        await walrusmq_nodes(admin)
        doubts = Doubts(yes=yes)
        await warn_of_change(admin, setting, value, doubts)
        doubts.settle(f"{'Reset' if reset else 'Set'} {setting} anyway?")
        with in_brokers_words():
            await admin.alter_node_configs({setting: value})
    value = HIDDEN if value is not None and is_secret_name(setting) else value
    show_result(as_json, {setting: value}, f"reset {setting}" if reset else f"set {setting} to {value}")


@node.command("drain")
@node_id
@click.option("--cancel", is_flag=True, help="Let the node lead new partitions again.")
@click.option(
    "--timeout",
    "timeout_s",
    type=click.IntRange(1, 86_400),
    default=300,
    metavar="SECONDS",
    help="When to give up. Default: 300.",
)
@json_option
@destructive_bootstrap_option
async def drain(node_id: int, cancel: bool, timeout_s: int, as_json: bool, bootstrap: Servers) -> None:
    """Move a node's partitions to other nodes.

    The node gets no new partitions until it restarts, so that it can stop for maintenance. Records that it holds stay
    on it.
    """
    from walrusmq.cli.nodes.drain import drain
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap, request_timeout_ms=RESPONSE_TIMEOUT_MS) as admin:
        await drain(node_id, admin, is_cancelled=cancel, timeout_s=timeout_s, as_json=as_json)


@node.command("remove")
@node_id
@click.option(
    "--lose-records", is_flag=True, help="Remove a dead node even if it has the only replica of some records."
)
@click.option("-y", "--yes", "--force", "yes", is_flag=True, help="Remove the node in spite of warnings.")
@json_option
@destructive_bootstrap_option
async def remove(node_id: int, lose_records: bool, yes: bool, as_json: bool, bootstrap: Servers) -> None:
    """Remove a node from its cluster for good.

    Its id isn't used again. A live node first copies its data to the others, and stops by itself. Interrupt this
    command to keep the node. A dead node is removed if the others have copies of its records.

    A removal needs a confirmation if it leaves fewer nodes than a stated min.insync.replicas or replication factor.
    """
    from walrusmq.client.admin.admin import Admin

    try:
        async with Admin(bootstrap, request_timeout_ms=RESPONSE_TIMEOUT_MS) as admin:
            await remove_node(node_id, admin, Doubts(yes=yes), lose_records=lose_records, as_json=as_json)
    except asyncio.CancelledError:  # by a signal
        click.echo(f"\nnode {node_id} stays in the cluster. Data that has already moved won't move back.", err=True)
        raise
    show_result(
        as_json, {"node_id": node_id, "removed": True}, f"node {node_id} is removed. You can delete its data folder."
    )


@node.command("recover")
@click.option(
    "--lost", multiple=True, callback=_node_ids, metavar="ID,ID...", help="The nodes that are permanently lost."
)
@click.option(
    "--moved",
    is_flag=True,
    help="Confirm that the folder was moved, not restored: the node keeps its offsets, and votes at once.",
)
@click.option("--data-dir", metavar="FOLDER", help="The node's data folder. Default: as for serve.")
@click.option("--config", metavar="FILE", help="A TOML file of settings, as for serve.")
@yes_option("Don't ask for confirmation.")
@json_option
def recover(
    lost: list[int] | None, moved: bool, data_dir: str | None, config: str | None, yes: bool, as_json: bool
) -> int:
    """Recover a node after the majority was lost for good, or its folder was moved.

    With --lost, the node continues without the lost ones. Stop it first: this changes its data folder. Without --lost
    or --moved, it only shows where the node's metadata log ends.
    """
    from walrusmq.cli.nodes.recover import recover

    return recover(data_dir, config, lost, is_moved=moved, is_sure=yes, as_json=as_json)


async def remove_node(node_id: int, admin: Admin, doubts: Doubts, *, lose_records: bool, as_json: bool) -> None:
    """Ask until the node is removed, and show the progress. Raises Failed or Abort."""
    from walrusmq.cli.nodes.removals import warn_of_removal

    await warn_of_removal(admin, node_id, doubts)
    doubts.settle(f"Remove node {node_id} anyway?")

    with in_brokers_words():
        await admin.remove_node(node_id, lose_records=lose_records, on_progress=partial(tell, err=as_json))
