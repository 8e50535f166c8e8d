"""``walrusmq produce``: send records to a topic."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import stat
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import TYPE_CHECKING, BinaryIO, NamedTuple

import click

from walrusmq.cli.bootstrap import bootstrap_option
from walrusmq.cli.commands import Failed, command, count, show_result
from walrusmq.cli.record_lines import from_json

if TYPE_CHECKING:
    from rich.progress import Progress

    from walrusmq.client import Delivery, Producer

EXAMPLES = """
    walrusmq produce orders 'first order'              # one record
    walrusmq produce orders < lines.txt                # a record for each line
    walrusmq produce orders -K : < pairs.txt           # lines such as key:value
    walrusmq produce photos -k cat --file cat.jpg -H type=image/jpeg
    walrusmq consume orders --json | walrusmq produce copy --json
"""
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
CHUNK_BYTES = 256 << 10
MAX_LINE_BYTES = 64 << 20
"""Longer than any broker accepts."""

Headers = tuple[tuple[str, bytes | None], ...]


class Sent(NamedTuple):
    """A record to send."""

    key: bytes | None
    value: bytes | None
    headers: Headers


def _headers(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> Headers:
    pairs = [text.partition("=") for text in texts]
    if wrong := [name for name, equals, _ in pairs if not equals]:
        raise click.BadParameter(f"{wrong[0]!r} should look like name=value")
    return tuple((name, value.encode()) for name, _, value in pairs)


@command("produce", examples=EXAMPLES)
@click.argument("topic")
@click.argument("values", metavar="[VALUE]...", nargs=-1)
@click.option("-k", "--key", help="The key for every record.")
@click.option("-K", "--key-separator", metavar="TEXT", help="Split each line into key and value at this text.")
@click.option("-H", "--header", "headers", multiple=True, callback=_headers, metavar="NAME=VALUE", help="A header.")
@click.option("-p", "--partition", type=click.IntRange(0), metavar="N", help="Default: chosen by key.")
@click.option("--file", type=click.File("rb"), help="Send this file as one record.")
@click.option("--tombstone", is_flag=True, help="Send no value. In a compacted topic this deletes the key.")
@click.option("--json", "as_json", is_flag=True, help="Read the lines of `consume --json`, and print JSON.")
@click.option("--compression", type=click.Choice(CODECS), default="lz4", help="Default: lz4.")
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
    compression: str,
    bootstrap: str,
) -> None:
    """Send records to a topic.

    Values come from the arguments, from a file, or from standard input, one per line.
    """
    from walrusmq.client import Producer
    from walrusmq.protocol.records.compression import CodecMissing

    if bool(values) + bool(file) + tombstone > 1:
        raise click.UsageError("choose one: values, --file or --tombstone")
    if key_separator and (key is not None or file or tombstone or (as_json and not values)):
        raise click.UsageError("--key-separator can't be combined with --key, --file, --tombstone or JSON input")
    encoded_key = None if key is None else os.fsencode(key)
    given = [_from_argument(value, encoded_key, key_separator, headers) for value in values]
    if file or tombstone:
        given = [Sent(encoded_key, file.read() if file else None, headers)]
    lines = LineReader(encoded_key, os.fsencode(key_separator or ""), headers, as_json=as_json)
    try:
        unstarted = Producer(bootstrap, compression_type=compression)
    except CodecMissing as error:
        raise Failed(str(error)) from None
    async with unstarted as producer:
        deliveries = Deliveries(producer, topic, partition)
        if given:
            for sent in given:
                await deliveries.send(sent)
        else:
            if sys.stdin.isatty():
                click.echo("Each line becomes a record. Press Ctrl-D to finish.", err=True)
            with contextlib.closing(InputProgress()) as progress:
                async for chunk in input_chunks(sys.stdin.fileno()):
                    for sent in lines.take(chunk):
                        await deliveries.send(sent)
                    progress.advance(len(chunk), lines.count)
            for sent in lines.rest():
                await deliveries.send(sent)
        await producer.flush()
        deliveries.check()
    show_result(
        as_json, {"topic": topic, "records": deliveries.count}, f"sent {count(deliveries.count, 'record')} to {topic}"
    )


def _from_argument(text: str, key: bytes | None, separator: str | None, headers: Headers) -> Sent:
    if not separator:
        return Sent(key, os.fsencode(text), headers)
    own_key, found, value = text.partition(separator)
    if not found:
        raise click.UsageError(f"{text!r} doesn't contain the --key-separator {separator!r}")
    return Sent(os.fsencode(own_key), os.fsencode(value), headers)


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


class Deliveries:
    """Sends records without waiting for each, and remembers the first that fails."""

    def __init__(self, producer: Producer, topic: str, partition: int | None) -> None:
        self.count = 0
        self._producer, self._topic, self._partition = producer, topic, partition
        self._problem: BaseException | None = None

    async def send(self, sent: Sent) -> None:
        """Enqueue a record. Raises the error of an earlier record that failed."""
        self.check()
        delivery = await self._producer.enqueue(
            self._topic, sent.value, key=sent.key, headers=sent.headers, partition=self._partition
        )
        delivery.add_done_callback(self._delivered)

    def check(self) -> None:
        """Raise the first delivery error, if there is one."""
        if self._problem is not None:
            raise self._problem

    def _delivered(self, delivery: Delivery) -> None:
        if (problem := delivery.exception()) is None:
            self.count += 1
        else:
            self._problem = self._problem or problem


class LineReader:
    """Cuts input into lines, and makes each a record."""

    def __init__(self, key: bytes | None, separator: bytes, headers: Headers, *, as_json: bool) -> None:
        self._key, self._separator, self._headers, self._as_json = key, separator, headers, as_json
        self._begun = b""
        self.count = 0

    def take(self, chunk: bytes) -> Iterator[Sent]:
        """Yield a record for each complete line. Raises Failed."""
        *lines, self._begun = (self._begun + chunk).split(b"\n")
        if len(self._begun) > MAX_LINE_BYTES:
            raise Failed(f"line {self.count + len(lines) + 1} is longer than {MAX_LINE_BYTES >> 20} MiB")
        yield from map(self._record, lines)

    def rest(self) -> Iterator[Sent]:
        """Yield the last line if it has no newline."""
        if self._begun:
            yield self._record(self._begun)

    def _record(self, line: bytes) -> Sent:
        self.count += 1
        if self._as_json:
            return self._from_json(line)
        if not self._separator:
            return Sent(self._key, line, self._headers)
        key, found, value = line.partition(self._separator)
        if not found:
            separator = os.fsdecode(self._separator)
            raise Failed(f"line {self.count} has no {separator!r} after a key. The lines before it were sent.")
        return Sent(key, value, self._headers)

    def _from_json(self, line: bytes) -> Sent:
        try:
            fields = json.loads(line)
            headers = tuple((str(each["name"]), from_json(each, "value")) for each in fields.get("headers", ()))
            key = from_json(fields, "key")
            return Sent(self._key if key is None else key, from_json(fields, "value"), headers or self._headers)
        except (ValueError, TypeError, KeyError, AttributeError):
            raise Failed(f'line {self.count} isn\'t like {{"key": "k", "value": "v"}}') from None


async def input_chunks(descriptor: int) -> AsyncIterator[bytes]:
    """Yield input as it arrives. This avoids a thread, which Ctrl-C couldn't interrupt."""
    loop, is_readable = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        loop.remove_reader(descriptor)  # or it would be called again before the read, and the next read would block
        is_readable.set()

    try:
        while True:
            is_readable.clear()
            try:
                loop.add_reader(descriptor, wake)
            except PermissionError:  # regular files are always readable, and can't be polled
                is_readable.set()
            await is_readable.wait()
            if not (chunk := os.read(descriptor, CHUNK_BYTES)):
                return
            yield chunk
    finally:
        loop.remove_reader(descriptor)
