"""``walrusmq register``, ``put`` and ``get``: a topic as a queue, whose readers share one cursor."""

import asyncio
import os
from collections.abc import Collection

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.consume.command import UNREACHABLE_TIMEOUT_MS
from walrusmq.cli.consume.record_lines import json_line
from walrusmq.cli.consume.record_output import Printer, usual_line
from walrusmq.cli.parsing.commands import Failed, command, json_option, show_result
from walrusmq.cli.produce.deliveries import sending
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.topics.command import existing
from walrusmq.client import TopicPartition
from walrusmq.client.servers import Servers
from walrusmq.protocol.cursors import CURSOR_METADATA, GET_CURSOR

CURSOR = GET_CURSOR
"""The consumer group whose offsets are the cursor."""
ASSIGNMENT_TIMEOUT_S = 30.0
"""How long ``get`` waits for an assignment while other readers hold all partitions."""


@command("register")
@click.argument("topic")
@json_option
@destructive_bootstrap_option
async def register(topic: str, as_json: bool, bootstrap: Servers) -> None:
    """Create a topic unless it exists."""
    from walrusmq.client import Admin
    from walrusmq.client.errors import BrokerError
    from walrusmq.protocol.error_codes import ErrorCode

    async with Admin(bootstrap) as admin:
        try:
            await admin.create_topic(topic)
        except BrokerError as error:
            if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
    show_result(as_json, {"topic": topic}, "OK")


@command("put")
@click.argument("topic")
@click.argument("value")
@json_option
@destructive_bootstrap_option
async def put(topic: str, value: str, as_json: bool, bootstrap: Servers) -> None:
    """Append an entry to a topic."""
    from walrusmq.client import Admin
    from walrusmq.client.bulk_producer import BulkProducer

    async with Admin(bootstrap) as admin:  # check first, or the broker would auto-create the topic
        await existing(admin, topic)
    async with sending(BulkProducer(bootstrap), topic, "value") as deliveries:
        delivery = await deliveries.send(1, InputRecord(None, os.fsencode(value)))
    sent = delivery.result()
    show_result(as_json, {"topic": topic, "partition": sent.partition, "offset": sent.offset}, "OK")


@command("get")
@click.argument("topic")
@click.option("--cursor", default=CURSOR, metavar="NAME", help="Readers with the same name share the entries.")
@json_option
@destructive_bootstrap_option
async def get(topic: str, cursor: str, as_json: bool, bootstrap: Servers) -> int:
    """Print the next entry of a topic.

    All readers share a cursor on the broker, so each entry is printed once. An entry that can't be printed stays in
    the queue. The exit code is 1 if no entry is left. The cursor is a consumer group, so `walrusmq groups reset` moves
    it.

    The cursor doesn't expire, except on Kafka, or with offsets.retention.minutes after you have reset your own
    --cursor.
    """
    from walrusmq.client import Admin

    async with Admin(bootstrap) as admin:
        await existing(admin, topic)
    printer = Printer(json_line if as_json else usual_line(), cursor)
    is_assigned = asyncio.Event()

    def on_assigned(partitions: Collection[TopicPartition]) -> None:
        if partitions:
            is_assigned.set()

    async with printer.consuming(
        bootstrap,
        topic,
        group_protocol="classic",
        commit_metadata=CURSOR_METADATA,
        on_assigned=on_assigned,
        unreachable_timeout_ms=UNREACHABLE_TIMEOUT_MS,
    ) as consumer:
        try:
            await asyncio.wait_for(is_assigned.wait(), ASSIGNMENT_TIMEOUT_S)
        except TimeoutError:
            raise Failed(f"other readers have held {topic} for {ASSIGNMENT_TIMEOUT_S:.0f} s: try again") from None
        async for record in consumer.read(until="end"):
            await printer.print([record])
            await printer.finish()
            return 0
    click.echo("EMPTY", err=True)
    return FAILED
