"""``kafka-console-producer``: sends each line of standard input as a record."""

import random
import sys
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.kafka_tools.clients import API_TIMEOUT_MS, Properties, find_servers, wait_for_broker
from walrusmq.cli.kafka_tools.flags import MAX_LONG, Flags, Refused, tool, warn
from walrusmq.cli.kafka_tools.java import ERRORS_PACKAGE, ToolError, explain, print_line
from walrusmq.cli.kafka_tools.record_formats import LineParser
from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.produce.record_input import Input
from walrusmq.client.errors import ClientError
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.saved_text import LineSplitter, UnreadableText

if TYPE_CHECKING:
    from walrusmq.client.bulk_producer import BulkProducer

FLAGS = {
    "--topic NAME": "The topic.",
    "--reader-property NAME=VALUE": "How to read lines, such as parse.key=true or key.separator=:.",
    "--reader-config FILE": "A file with such properties.",
    "--command-property NAME=VALUE": "A property of the producer, such as acks=1.",
    "--sync": "Wait for each record, and stop at the first that fails.",
    "--compression-codec [NAME]": "none (the default), gzip (without a name), snappy, lz4 or zstd.",
    "--request-required-acks ACKS": "all (the default), -1, 1 or 0.",
    "--batch-size BYTES": "The size of a batch. Default: 16384.",
    "--timeout MS": "How long a record may wait for its batch to fill.",
    "--request-timeout-ms MS": "How long a request may make no progress.",
    "--max-block-ms MS": "How long to wait for a broker and the topic. Default: 60000.",
    "--max-memory-bytes BYTES": "The limit for records that aren't delivered yet.",
    "--max-partition-memory-bytes BYTES": "Overrides --batch-size.",
    "--line-reader CLASS": "Only Kafka's LineMessageReader, which is the default.",
    **{
        f"{flag} N": "Has no effect."
        for flag in ("--message-send-max-retries", "--retry-backoff-ms", "--metadata-expiry-ms", "--socket-buffer-size")
    },
}
ALIASES = {
    "--broker-list": "--bootstrap-server",
    "--property": "--reader-property",
    "--producer-property": "--command-property",
    "--producer.config": "--command-config",
}
ACKS = ("all", "-1", "1", "0")
BATCH_BYTES = 16_384
DELIVERY_TIMEOUT_MS = 120_000
ROUND_ROBIN = "org.apache.kafka.clients.producer.RoundRobinPartitioner"
#: The default reader's names in Kafka 4 and Kafka 3.
LINE_READERS = ("org.apache.kafka.tools.LineMessageReader", "kafka.tools.ConsoleProducer$LineMessageReader")
LONE_RECORD_OVERHEAD_BYTES = 88
"""About how much Java's producer adds to a record's content before it compares that with ``max.request.size``."""
RECORD_OVERHEAD_BYTES = 8
"""About how much a short record takes in a batch, besides its content."""


class Partitioner:
    """Chooses partitions as Kafka's Java producer does: records without a key stay in one for a batch's worth of bytes.

    So a few lines are read back in their order. Our producer would move on after each request.
    """

    def __init__(self, properties: Properties, batch_bytes: int) -> None:
        name = properties.take("partitioner.class")
        if name and name != ROUND_ROBIN:
            raise Refused(f"partitioner.class can only be {ROUND_ROBIN}")

        self._is_round_robin = bool(name)
        self._ignores_keys = properties.take_choice("partitioner.ignore.keys", "true", "false") == "true"
        self._batch_bytes = batch_bytes
        self._partition = -1
        self._room_bytes = 0

    def choose(self, key: bytes | None, value: bytes | None, leaders: list[int]) -> int | None:
        """A record's partition. None leaves it to the producer, which hashes keys as Java does."""
        if self._is_round_robin:
            self._partition += 1
            return self._partition % len(leaders)
        if key is not None and not self._ignores_keys:
            return None

        if self._room_bytes <= 0:
            available = [number for number, leader in enumerate(leaders) if leader >= 0]
            self._partition = random.choice(available or range(len(leaders)))
            self._room_bytes = self._batch_bytes
        self._room_bytes -= len(key or b"") + len(value or b"") + RECORD_OVERHEAD_BYTES
        return self._partition


@tool("kafka-console-producer", FLAGS, ALIASES)
async def kafka_console_producer(flags: Flags) -> None:
    """Send each line of standard input as a record, as Kafka's tool does.

    Unlike that tool, it exits with 1 unless all records are stored.
    """
    flags.require("--bootstrap-server", "--topic")
    for flag in ("--command-property", "--command-config", "--reader-property"):
        if (old := flags.spelling(flag)) not in (None, flag):
            print_line(f"Warning: {old} is deprecated and will be removed in a future version. Use {flag} instead.")
    if "--max-partition-memory-bytes" in flags:
        ending = "will be removed in Apache Kafka 5.0. Use --batch-size instead."
        print_line(f"Warning: --max-partition-memory-bytes is deprecated and {ending}")
    if (reader := flags.text("--line-reader")) not in (None, *LINE_READERS):
        raise Refused(f"--line-reader {reader} isn't supported: use {LINE_READERS[0]}")

    topic = flags.text("--topic") or ""
    is_sync = flags.has("--sync")
    parser = LineParser(flags.properties("--reader-config", "--reader-property"))
    servers = find_servers(flags)

    properties = Properties(flags)
    settings = _read_settings(flags, properties)
    partitioner = Partitioner(properties, settings["batch_bytes"])
    block_s = _read_number(flags, "--max-block-ms", properties, "max.block.ms", API_TIMEOUT_MS) / 1000
    most_bytes = properties.take_number("max.request.size") or MAX_LONG
    properties.report_rest()

    try:
        producer = await wait_for_broker(lambda: _start(servers, settings), block_s)
        try:
            left_out = await _send_lines(producer, topic, parser, partitioner, block_s, most_bytes, is_sync=is_sync)
        finally:
            await producer.close()
    except ClientError as error:
        if is_sync:
            raise
        raise Failed(f"not all records were stored: {explain(error)}") from None

    flags.has_failed = bool(left_out)


def _read_number(flags: Flags, flag: str, properties: Properties, name: str, default: int) -> int:
    """A number from a flag, or else from a property."""
    numbers = (flags.number(flag, 0, MAX_LONG), properties.take_number(name, 0, MAX_LONG), default)
    return next(number for number in numbers if number is not None)


def _read_acks(flags: Flags, properties: Properties) -> str:
    acks = properties.take_choice("acks", *ACKS) or "all"
    acks = (flags.text("--request-required-acks") or acks).lower()
    if acks not in ACKS:
        raise Refused(f"acks must be all, -1, 1 or 0, not {acks!r}")

    is_idempotent = acks in ("all", "-1")
    wanted = properties.take_choice("enable.idempotence", "true", "false")
    if wanted == "true" and not is_idempotent:
        raise Refused("enable.idempotence=true needs acks=all")
    if wanted == "false" and is_idempotent:
        warn("enable.idempotence=false has no effect with acks=all")
    return acks


def _read_settings(flags: Flags, properties: Properties) -> dict[str, Any]:
    """The arguments for `Producer`."""
    from walrusmq.client.encoding import MAX_BATCH_BYTES, codec_named
    from walrusmq.protocol.records.compression import CodecMissing

    properties.refuse("transactional.id", "interceptor.classes")
    acks = _read_acks(flags, properties)

    codec = properties.take("compression.type") or "none"
    if flags.has("--compression-codec"):
        codec = flags.text("--compression-codec") or "gzip"
    try:
        codec_named(codec)
    except (CodecMissing, ValueError) as error:
        raise Failed(str(error)) from None

    batch_flag = "--max-partition-memory-bytes" if "--max-partition-memory-bytes" in flags else "--batch-size"
    batch_bytes = _read_number(flags, batch_flag, properties, "batch.size", BATCH_BYTES)
    return {
        "acks": acks if acks == "all" else int(acks),
        "compression_type": None if codec == "none" else codec,
        "batch_bytes": min(max(batch_bytes, 1), MAX_BATCH_BYTES),
        "linger_ms": _read_number(flags, "--timeout", properties, "linger.ms", 0),
        "max_buffer_bytes": _read_number(flags, "--max-memory-bytes", properties, "buffer.memory", 32 << 20),
        "request_timeout_ms": _read_number(flags, "--request-timeout-ms", properties, "request.timeout.ms", 10_000),
        "delivery_timeout_ms": properties.take_number("delivery.timeout.ms") or DELIVERY_TIMEOUT_MS,
        "client_id": properties.take("client.id") or "console-producer",
    }


async def _start(servers: Servers, settings: dict[str, Any]) -> BulkProducer:
    from walrusmq.client.bulk_producer import BulkProducer

    try:
        producer = BulkProducer(servers, **settings)
    except ValueError as error:
        raise Refused(str(error)) from None

    await producer.start()
    return producer


async def _send_lines(
    producer: BulkProducer,
    topic: str,
    parser: LineParser,
    partitioner: Partitioner,
    block_s: float,
    most_bytes: int,
    *,
    is_sync: bool,
) -> int:
    """Send all lines, and count those that are too large.

    The producer logs each record that fails, and raises the first error when it is closed.
    """
    number = 0
    left_out = 0
    async for line in _read_lines():
        number += 1
        try:
            key, value, headers = parser.parse(line)
        except ToolError as error:
            raise Failed(f"line {number} {error}. The lines before it were sent.") from None

        parts = [key, value, *(part for header in headers or () for part in header)]
        if sum(map(len, filter(None, parts))) + LONE_RECORD_OVERHEAD_BYTES > most_bytes:
            problem = f"line {number} is larger than max.request.size [{ERRORS_PACKAGE}.RecordTooLargeException]"
            if is_sync:
                raise Failed(problem)
            warn(problem)
            left_out += 1
            continue

        leaders = await producer.find_leaders(topic, block_s)
        partition = partitioner.choose(key, value, leaders)
        delivery = await producer.enqueue(topic, value, key, partition, headers=headers)
        if is_sync:
            await producer.flush()
            await delivery

    return left_out


async def _read_lines() -> AsyncIterator[bytes]:
    """Yield the lines of standard input. On a terminal, each gets a prompt."""
    if sys.stdin is None:
        raise Failed("standard input is closed")

    source = Input(sys.stdin.fileno())
    splitter = LineSplitter()
    has_prompt = sys.stdin.isatty() and sys.stdout is not None and sys.stdout.isatty()
    while True:
        if has_prompt:
            click.echo(">", nl=False)
        chunk = await source.read()

        try:
            for line in splitter.feed(chunk) if chunk else splitter.finish():
                for part in line.split(b"\r"):  # in Java, a carriage return alone ends a line too
                    yield part
        except UnreadableText as error:
            raise Failed(f"{error}. The lines before it were sent.") from None

        if not chunk:
            return
