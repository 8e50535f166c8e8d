"""``walrusmq rollover``: seal the open segments of a topic, so that the next ones open on other nodes."""

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.nodes.listing import walrusmq_nodes
from walrusmq.cli.output.explanations import refusal
from walrusmq.cli.parsing.commands import command, in_brokers_words, json_option, show_result, tell
from walrusmq.cli.topics.state import partitions_of
from walrusmq.client.servers import Servers


@command("rollover")
@click.argument("topic")
@click.option("-p", "--partition", type=int, metavar="N", help="Only this partition.")
@click.option("--to", type=int, metavar="ID", help="The node that should lead the next segments.")
@json_option
@destructive_bootstrap_option
async def rollover(topic: str, partition: int | None, to: int | None, as_json: bool, bootstrap: Servers) -> int:
    """Start a topic's next segments on other nodes.

    This seals the open segment of each partition. The next node leads the new segment, unless the topic is compacted,
    is internal, or has walrus.rotation=off. The replication factor stays the same. Clients notice nothing.
    """
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        await walrusmq_nodes(admin)
        present = [described.partition for described in await partitions_of(topic, admin, with_sealed=False)]
        requested = present if partition is None else [partition]
        with in_brokers_words():
            problems = await admin.roll_over(topic, partitions=requested, to=to)
        after = await partitions_of(topic, admin, with_sealed=False)

    for described in after:
        index = described.partition
        is_shown = as_json or index not in problems  # programs expect one object for each partition
        if index in requested and is_shown:
            last = described.segments[-1]
            result = {"topic": topic, "partition": index, "segment": last.number, "leader": last.leader}
            show_result(as_json, result, f"{topic}/{index}: node {last.leader} leads segment {last.number}")

    for index, error in problems.items():
        tell(f"walrusmq rollover: {topic}/{index}: {refusal(error.code, 'refused', error.message)}", err=True)
    return FAILED if problems else 0
