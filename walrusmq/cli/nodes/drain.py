"""``walrusmq node drain``: move a node's partitions to other nodes, so that it can stop for maintenance."""

import asyncio
from collections.abc import AsyncIterator
from itertools import groupby
from operator import itemgetter
from typing import TYPE_CHECKING

import click

from walrusmq.cli.nodes.listing import walrusmq_nodes
from walrusmq.cli.parsing.commands import Failed, in_brokers_words, show_result
from walrusmq.client.admin.topic_reports import find_led, has_handed_over
from walrusmq.findings.cluster import UP
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing.backoff import Backoff

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

SETTING = "node.draining"
RETRY_S = 1.0
LONGEST_RETRY_S = 8.0
POLL_S = 0.1


async def drain(node_id: int, admin: Admin, *, is_cancelled: bool, timeout_s: int, as_json: bool) -> None:
    """Drain a node, or cancel the drain. Raises Failed if it isn't done in time."""
    await _set_draining(node_id, admin, is_draining=not is_cancelled)
    result = {"node_id": node_id, "draining": not is_cancelled}
    if is_cancelled:
        show_result(as_json, result, f"node {node_id} leads new partitions again")
        return

    waits_for = "the cluster hasn't answered"
    try:
        async with asyncio.timeout(timeout_s) as limit:
            async for problem in _move_partitions(node_id, admin, as_json=as_json):
                waits_for = problem
            waits_for = "it is still copying committed offsets to the others"
            while not await has_handed_over(admin, node_id):  # noqa: ASYNC110 (it asks the cluster)
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        if not limit.expired():
            raise
        raise Failed(f"node {node_id} didn't drain in time: {waits_for}. Drain it again, or use --cancel") from None

    show_result(
        as_json, result, f"node {node_id} leads nothing: it can stop. It leads partitions again after a restart."
    )


async def _move_partitions(node_id: int, admin: Admin, *, as_json: bool) -> AsyncIterator[str]:
    """Move partitions until the node leads none, and yield each reason for a delay. Raises Failed.

    Each attempt seals a segment. So while none moves its partition, only one is tried, at growing pauses.
    """
    shown = 0
    attempts = 0
    backoff = Backoff(RETRY_S, LONGEST_RETRY_S)

    while leaving := await find_led(admin, node_id):
        if len(leaving) != shown:
            shown = len(leaving)
            click.echo(f"node {node_id} is handing over {counted(shown, 'partition')}", err=as_json)
            backoff.reset()
            yield "it still leads partitions"
        else:
            attempts += 1
            leaving = {sorted(leaving)[attempts % len(leaving)]}

        was_refused = False
        for topic, partitions in groupby(sorted(leaving), key=itemgetter(0)):
            with in_brokers_words():
                refusals = await admin.roll_over(topic, partitions=[index for _, index in partitions])
            for index, refusal in refusals.items():
                was_refused = True
                yield f"{topic}/{index} is still there ({refusal.message})"

        if was_refused:
            await backoff.sleep()
            try:
                await _set_draining(node_id, admin, is_draining=True)  # set it again, since a restart clears it
            except Failed as error:
                yield str(error)


async def _set_draining(node_id: int, admin: Admin, *, is_draining: bool) -> None:
    """Change the setting on the node itself: no other node accepts it. Raises Failed."""
    nodes = await walrusmq_nodes(admin)
    node = nodes.get(node_id)
    if node is None:
        raise Failed(f"there is no node {node_id}: the cluster has {', '.join(map(str, nodes))}")
    if node.state not in UP:
        raise Failed(f"node {node_id} is {node.state}: only a live node can hand over what it leads")
    if is_draining and not any(other.state == "live" for other in nodes.values() if other is not node):
        raise Failed(f"no other node could take over from node {node_id}")

    with in_brokers_words():
        await admin.alter_node_configs({SETTING: "true" if is_draining else None}, node=node_id)
