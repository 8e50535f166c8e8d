"""``walrusmq produce``: send records to a topic."""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, BinaryIO

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.connecting.registries import has_registry_options, registry_options
from walrusmq.cli.consume.record_lines import unescaped
from walrusmq.cli.parsing.commands import Failed, command, count, show_result
from walrusmq.cli.parsing.paths import ExpandedFile
from walrusmq.cli.produce.deliveries import Deliveries, sending
from walrusmq.cli.produce.record_dumps import MAX_RECORD_BYTES, Headers, InputRecord
from walrusmq.cli.produce.record_input import CHUNK_BYTES, PAUSE_S, Input, LineReader, Syntax
from walrusmq.cli.records.record_schemas import json_encoder

if TYPE_CHECKING:
    from rich.progress import Progress

    from walrusmq.client import Admin

EXAMPLES = """
    walrusmq produce orders 'first order'              # one record
    walrusmq produce orders < lines.txt                # a record for each line
    walrusmq produce orders -K : < pairs.txt           # lines such as key:value
    walrusmq produce photos -k cat --file cat.jpg -H type=image/jpeg
    walrusmq consume orders --json | walrusmq produce copy --json
"""
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
MAX_NEW_PARTITIONS = 1000
"""The most partitions that a new topic is given to match a dump. A higher partition number is probably a mistake."""
CREATION_CHECK_S = 0.1


def _headers(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> Headers:
    pairs = [text.partition("=") for text in texts]
    if wrong := [name for name, equals, _ in pairs if not equals]:
        raise click.BadParameter(f"{wrong[0]!r} should look like name=value")
    return tuple((name, os.fsencode(value)) for name, _, value in pairs)


@command("produce", examples=EXAMPLES)
@click.argument("topic")
@click.argument("values", metavar="[VALUE]...", nargs=-1)
@click.option("-k", "--key", help="The key for every record.")
@click.option("-K", "--key-separator", metavar="TEXT", help=r"The text between a line's key and value. \t is a tab.")
@click.option("-H", "--header", "headers", multiple=True, callback=_headers, metavar="NAME=VALUE", help="A header.")
@click.option(
    "-p", "--partition", type=click.IntRange(0), metavar="N", help="The partition to send to. Default: chosen by key."
)
@click.option("--file", type=ExpandedFile("rb"), help="Send this file as one record.")
@click.option("--tombstone", is_flag=True, help="Send no value. In a compacted topic this deletes the key.")
@click.option("--json", "as_json", is_flag=True, help="Read a dump from `consume --json`, kcat or rpk. Print JSON.")
@click.option("--content-only", is_flag=True, help="For --json: ignore all fields but the key, value and headers.")
@click.option("--repartition", is_flag=True, help="Choose partitions by key, instead of keeping those of the dump.")
@click.option(
    "--missing-value",
    type=click.Choice(("tombstone", "empty")),
    help="How to send a record that has no value in a dump from rpk.",
)
@click.option(
    "--compression",
    type=click.Choice(CODECS, case_sensitive=False),
    default="lz4",
    help="The compression codec. snappy and zstd need the codecs extra. Default: lz4.",
)
@click.option("--schema", metavar="SUBJECT", help="Values are JSON: encode them with this subject's latest schema.")
@click.option("--message", metavar="NAME", help="For --schema: the Protobuf message. Default: the first.")
@registry_options("SCHEMA_REGISTRY_URL, or the cluster's own")
@bootstrap_option
async def produce(
    topic: str,
    values: tuple[str, ...],
    key: str | None,
    key_separator: str | None,
    headers: Headers,
    partition: int | None,
    file: BinaryIO | None,
    tombstone: bool,
    as_json: bool,
    content_only: bool,
    repartition: bool,
    missing_value: str | None,
    compression: str,
    schema: str | None,
    message: str | None,
    bootstrap: str,
) -> None:
    """Send records to a topic.

    Values come from the arguments, from a file, or from standard input, one per line.
    """
    from walrusmq.client import Admin, Producer
    from walrusmq.protocol.records.compression import CodecMissing

    sources = [source for source in (values, file, tombstone) if source]
    if len(sources) > 1:
        raise click.UsageError("choose one: values, --file or --tombstone")
    if key_separator and (key is not None or file or tombstone or (as_json and not values)):
        raise click.UsageError("--key-separator can't be combined with --key, --file, --tombstone or JSON input")
    if (content_only or repartition or missing_value) and (sources or not as_json):
        raise click.UsageError(
            "--content-only, --repartition and --missing-value are for a dump: add --json, and pipe the dump in"
        )
    if schema is not None and as_json and not sources:
        raise click.UsageError("--schema reads one JSON value per line, and --json reads dumps: leave --json out")
    if schema is None and (message is not None or has_registry_options()):
        raise click.UsageError("--message and the registry's options need --schema SUBJECT")

    separator = unescaped(key_separator or "")
    given = [_from_argument(value, separator) for value in values]
    if file or tombstone:
        given = [InputRecord(None, await _whole(file) if file else None)]

    encode = None if schema is None else await json_encoder(bootstrap, schema, message)
    for index, sent in enumerate(given):
        try:
            given[index] = sent if encode is None or sent.value is None else sent._replace(value=encode(sent.value))
        except ValueError as error:
            raise Failed(f"value {index + 1} doesn't fit the schema: {error}") from None

    try:
        producer = Producer(bootstrap, compression_type=compression)
    except CodecMissing as error:
        raise Failed(str(error)) from None

    defaults = InputRecord(None if key is None else os.fsencode(key), None, headers, partition)
    async with Admin(bootstrap) as admin, sending(producer, topic, "value" if given else "line") as deliveries:
        target = Target(admin, topic, defaults, keeps_partitions=not repartition)
        for number, sent in enumerate(given, 1):
            await target.prepare(0)
            await deliveries.send(number, target.placed(sent))
        if not given:
            syntax = Syntax(topic, os.fsencode(separator), as_json, missing_value, encode, content_only)
            await _send_input(syntax, target, deliveries)

    show_result(
        as_json, {"topic": topic, "records": deliveries.count}, f"sent {count(deliveries.count, 'record')} to {topic}"
    )


def _from_argument(text: str, separator: str) -> InputRecord:
    if not separator:
        return InputRecord(None, os.fsencode(text))
    key, found, value = text.partition(separator)
    if not found:
        raise click.UsageError(f"{text!r} doesn't contain the --key-separator {separator!r}")
    return InputRecord(os.fsencode(key), os.fsencode(value))


async def _whole(file: BinaryIO) -> bytes:
    source = Input(file.fileno())
    content = bytearray()
    while chunk := await source.read():
        content += chunk
        if len(content) > MAX_RECORD_BYTES:
            raise Failed(f"--file sends one record, and the file has more than {MAX_RECORD_BYTES >> 20} MiB")
    return bytes(content)


async def _send_input(syntax: Syntax, target: Target, deliveries: Deliveries) -> None:
    if sys.stdin is None:
        raise Failed("there is no value to send, and standard input is closed")
    if sys.stdin.isatty():
        click.echo("Each line becomes a record. Press Ctrl-D to finish.", err=True)

    source = Input(sys.stdin.fileno())
    lines = LineReader(syntax)
    records = 0
    needed = await source.check(syntax) if syntax.as_json or syntax.separator or syntax.encode else 0

    with contextlib.closing(InputProgress()) as progress:
        while True:
            chunk = await source.read(PAUSE_S)
            deliveries.check()
            if chunk is None:
                continue

            for number, sent in lines.feed(chunk):
                its_need = 0 if sent.partition is None else sent.partition + 1
                if not records or its_need > needed:
                    needed = max(needed, its_need)
                    await target.prepare(needed)
                await deliveries.send(number, target.placed(sent))
                records += 1

            if not chunk:
                return
            progress.advance(len(chunk), records)


class Target:
    """The topic that gets the records. ``defaults`` has the key, headers and partition that the options gave."""

    def __init__(self, admin: Admin, topic: str, defaults: InputRecord, *, keeps_partitions: bool) -> None:
        self._admin = admin
        self._topic = topic
        self._defaults = defaults
        self._keeps_partitions = keeps_partitions and defaults.partition is None
        self._partitions = 0
        self._is_new = False
        self._is_too_small = False
        self._places_all_by_key = False

    async def prepare(self, needed: int) -> None:
        """Create the topic if necessary, and handle a dump that uses ``needed`` partitions. Raises Failed.

        Call this before the first record, and again when a record names a higher partition.
        """
        topic = self._topic
        is_first = not self._partitions
        needed = needed if self._keeps_partitions else 0

        if is_first:
            self._partitions = await self._count_partitions()
        if not self._partitions:
            self._partitions = await self._create()
            self._is_new = True

        is_growing = self._is_new and self._partitions < needed <= MAX_NEW_PARTITIONS
        if is_growing:
            await self._admin.add_partitions(topic, needed)
            self._partitions = needed

        size = count(self._partitions, "partition")
        if self._is_new and (is_first or is_growing):
            click.echo(f"created topic {topic} with {size}" if is_first else f"{topic} now has {size}", err=True)

        if (self._defaults.partition or 0) >= self._partitions:
            raise Failed(f"there is no partition {self._defaults.partition}: {topic} has {size}, numbered from 0")

        if needed > self._partitions and not self._is_too_small:
            self._is_too_small = True
            self._places_all_by_key = is_first
            click.echo(
                f"{topic} has {size}, but the dump has at least {needed:,}, so "
                f"{'all records' if is_first else 'the records of the others'} are placed by key. "
                f"For an exact copy, use a new topic, or one with as many partitions.",
                err=True,
            )

    def placed(self, sent: InputRecord) -> InputRecord:
        """Apply the options to a record.

        In the result, the partition either exists or is None (the producer chooses).
        """
        key = self._defaults.key if sent.key is None else sent.key
        partition = sent.partition
        if partition is None or not self._keeps_partitions:
            partition = self._defaults.partition
        elif self._places_all_by_key or partition >= self._partitions:
            partition = partition % self._partitions if key is None else None  # keyless records keep their order
        return InputRecord(key, sent.value, sent.headers or self._defaults.headers, partition, sent.timestamp_ms)

    async def _count_partitions(self) -> int:
        """0 if the topic doesn't exist, or is being created."""
        from walrusmq.client import BrokerError

        try:
            return len((await self._admin.describe_topics(self._topic))[0].partitions)
        except BrokerError as error:
            if not error.is_retriable:
                raise
            return 0

    async def _create(self) -> int:
        """Create the topic with a Metadata request, as producers do, so that auto.create.topics.enable applies."""
        from walrusmq.client import BrokerError
        from walrusmq.client.network.cluster import CREATION_TIMEOUT_S
        from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

        topics = [MetadataRequestTopic(name=self._topic)]
        loop = asyncio.get_running_loop()
        deadline = loop.time() + CREATION_TIMEOUT_S
        while loop.time() < deadline:
            response = await self._admin.ask(MetadataRequest(topics=topics, allow_auto_topic_creation=True))
            if partitions := len(response.topics[0].partitions):
                return partitions
            code = response.topics[0].error_code
            if code and not (error := BrokerError(code, f"creating topic {self._topic}")).is_retriable:
                raise error
            await asyncio.sleep(CREATION_CHECK_S)
        raise Failed(f"there is no topic {self._topic}, and the broker didn't create it: use `walrusmq topics create`")


class InputProgress:
    """A progress bar on the terminal. It appears only for long input, because importing rich takes time."""

    def __init__(self) -> None:
        self._is_wanted = sys.stderr.isatty() and not sys.stdin.isatty()
        self._read_bytes = 0
        self._bar: Progress | None = None

    def advance(self, size_bytes: int, records: int) -> None:
        """Add a chunk of input. ``records`` is the total so far."""
        self._read_bytes += size_bytes
        if self._is_wanted and self._read_bytes > CHUNK_BYTES:
            self._bar = self._bar or self._open()
            self._bar.update(self._bar.task_ids[0], completed=self._read_bytes, description=count(records, "record"))

    def close(self) -> None:
        """Remove the bar."""
        if self._bar is not None:
            self._bar.stop()

    @staticmethod
    def _open() -> Progress:
        from rich.console import Console
        from rich.progress import BarColumn, DownloadColumn, Progress, TransferSpeedColumn

        columns = ("{task.description}", BarColumn(), DownloadColumn(), TransferSpeedColumn())
        bar = Progress(*columns, console=Console(stderr=True), transient=True)
        source = os.fstat(sys.stdin.fileno())
        bar.add_task("", total=source.st_size if stat.S_ISREG(source.st_mode) else None)
        bar.start()
        return bar
