"""``walrusmq produce``: send records to a topic."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.connecting.registries import has_registry_options, registry_options
from walrusmq.cli.consume.record_lines import unescaped
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed, command, rare_option, show_result, tell
from walrusmq.cli.parsing.paths import ExpandedFile
from walrusmq.cli.produce.csv_options import csv_options, refuse_unused
from walrusmq.cli.produce.deliveries import Deliveries, sending
from walrusmq.cli.produce.named_files import open_named_dump, warn_of_named_files
from walrusmq.cli.produce.notices import Note, Notices, warning
from walrusmq.cli.produce.record_dumps import MAX_RECORD_BYTES, Headers, InputRecord
from walrusmq.cli.produce.record_formats import FORMATS, RecordReader, format_of
from walrusmq.cli.produce.record_input import Input
from walrusmq.cli.produce.record_steps import Step
from walrusmq.cli.produce.syntax import Syntax
from walrusmq.cli.produce.topic_fit import RetentionWatch, TopicFit
from walrusmq.cli.records.key_places import KeyPlaces
from walrusmq.cli.records.record_schemas import json_encoder
from walrusmq.client.network.servers import Servers
from walrusmq.findings import wording
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client import Admin

DETAILS = """
In CSV, the delimiter is detected, and a title above the header is skipped. If the first column has no name, it becomes
`column_1`, and a second `price` becomes `price_2`. Rows with only empty cells are skipped, with a notice. For a file
without a header, add `--header-line 0`.

Cells stay text, unless --schema gives their types. An empty cell is then null, or the field's default. `NA` is null,
except in text. `--rename-column 'Unit Price=unit_price'` or `--columns id,unit_price` renames columns to match the
schema. A JSON Schema's `date` and `date-time` cells are converted only with --date-format or --time-zone.

An option wins over what the file seems to say. If the two disagree, a warning names the remedy before anything is sent,
and a command that you have typed asks whether to go on. Without an answer, it goes on after 30 seconds. For example,
--columns replaces the first line, which may be a row. So give --header-line 0 for a file without a header, and
--header-line 1 to confirm that it has one.

--dry-run shows how the input is read: its first five records, and their number. It contacts the cluster only to fetch
a --schema, so it doesn't check the topic's own limits, retention and partitions. With --json, it lists the warnings.

--fail-on-warning exits with 1 at any warning, and sends nothing. So it reads a pipe to its end first, into a temporary
file of up to 2 GiB. Plain lines can't get a warning, and are sent as they come.

A value that is certain to be stored wrong is always refused: a date that fits --date-format only with its day and month
exchanged, or 01:30 PM that the pattern would read as 01:30.

With --format, --json only prints JSON, and the input isn't read as a dump.
"""
EXAMPLES = """
    walrusmq produce orders 'first order'              # one record
    walrusmq produce orders -i lines.txt               # a record for each line
    walrusmq produce orders -K : < pairs.txt           # lines such as key:value
    walrusmq produce orders -i orders.csv --key-field id
    walrusmq produce orders -i orders.csv --dry-run    # only show the first records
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


def _encoding(_: click.Context, __: click.Parameter, text: str | None) -> str | None:
    try:
        if text is not None:
            b"text".decode(text, "replace")
    except (LookupError, ValueError):
        raise click.BadParameter("it must be the name of an encoding, such as cp1252, latin-1 or shift_jis") from None
    return text


@command("produce", examples=EXAMPLES, details=DETAILS)
@click.argument("topic")
@click.argument("values", metavar="[VALUE]...", nargs=-1)
@click.option("-k", "--key", help="The key for every record.")
@click.option("-K", "--key-separator", metavar="TEXT", help=r"The text between a line's key and value. \t is a tab.")
@click.option("-H", "--header", "headers", multiple=True, callback=_headers, metavar="NAME=VALUE", help="A header.")
@click.option(
    "-p", "--partition", type=click.IntRange(0), metavar="N", help="The partition to send to. Default: chosen by key."
)
@click.option(
    "-i",
    "--input",
    "records",
    type=ExpandedFile("rb"),
    metavar="FILE",
    help="Many records: send each line, row or JSON value of this file. May be gzip.",
)
@click.option("--file", type=ExpandedFile("rb"), metavar="FILE", help="One record: send this whole file as its value.")
@click.option(
    "--format",
    "chosen_format",
    type=click.Choice(FORMATS, case_sensitive=False),
    help="The input's format. json takes an array apart. Default: by the file's name, or lines.",
)
@click.option("--key-field", "--key-column", metavar="NAME", help="The JSON field or CSV column with the key.")
@rare_option("--encoding", callback=_encoding, metavar="NAME", help="The input's encoding, such as cp1252.")
@csv_options
@click.option("-n", "--dry-run", is_flag=True, help="Check the input, show its first records, and send nothing.")
@click.option("--fail-on-warning", is_flag=True, help="For scripts: after a warning, send nothing and exit with 1.")
@click.option("--tombstone", is_flag=True, help="Send no value. In a compacted topic this deletes the key.")
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Read a dump of a topic, as consume writes it, and print JSON. For other JSON, use --format json.",
)
@rare_option("--content-only", is_flag=True, help="For --json: ignore all fields but the key, value and headers.")
@rare_option("--repartition", is_flag=True, help="Choose partitions by key, instead of keeping those of the dump.")
@rare_option(
    "--missing-value",
    type=click.Choice(("tombstone", "empty")),
    help="How to send a record that has no value in a dump from rpk.",
)
@rare_option(
    "--compression",
    type=click.Choice(CODECS, case_sensitive=False),
    default="lz4",
    help="The compression codec. snappy and zstd need the codecs extra. Default: lz4.",
)
@click.option("--schema", metavar="SUBJECT", help="Values are JSON: encode them with this subject's latest schema.")
@rare_option("--message", metavar="NAME", help="For --schema: the Protobuf message. Default: the first.")
@registry_options("SCHEMA_REGISTRY_URL, or the cluster's own")
@bootstrap_option
async def produce(
    topic: str,
    values: tuple[str, ...],
    key: str | None,
    key_separator: str | None,
    headers: Headers,
    partition: int | None,
    records: BinaryIO | None,
    chosen_format: str | None,
    key_field: str | None,
    encoding: str | None,
    file: BinaryIO | None,
    dry_run: bool,
    fail_on_warning: bool,
    tombstone: bool,
    as_json: bool,
    content_only: bool,
    repartition: bool,
    missing_value: str | None,
    compression: str,
    schema: str | None,
    message: str | None,
    bootstrap: Servers,
    **for_csv: Any,
) -> None:
    """Send records to a topic.

    Values come from the arguments, from --input, or from standard input. The input may have lines, JSON values, a JSON
    array, or CSV rows, which become JSON objects. With --json, it is a dump from `consume --json`, kcat, rpk, Kafka UI
    or Redpanda Console.
    """
    from walrusmq.client import Admin, Producer
    from walrusmq.protocol.records.compression import CodecMissing

    if sum(map(bool, (values, records, file, tombstone))) > 1:
        raise click.UsageError("choose one: values, --input, --file or --tombstone")

    if as_json and schema is None and not key_separator and (dump := open_named_dump(values, file)):
        tell(f"{dump.name} is a dump, so the records in it are sent. --input says so explicitly.", err=True)
        records, values, file = dump, (), None

    has_input = not (values or file or tombstone)
    by_name = "lines" if records is None or key_separator else format_of(str(records.name))
    syntax = Syntax(
        topic=topic,
        separator=os.fsencode(unescaped(key_separator or "")),
        as_json=as_json and has_input and chosen_format is None and by_name != "csv",
        missing_value=missing_value,
        content_only=content_only,
        format=chosen_format or by_name,
        is_chosen=chosen_format is not None,
        key_field=key_field,
        encoding=encoding,
        **for_csv,
    )

    _check_format(syntax, has_input=has_input, has_key=key is not None)
    refuse_unused(for_csv, is_csv=syntax.format == "csv", has_schema=schema is not None)
    if key_separator and (key is not None or file or tombstone or syntax.as_json or syntax.format != "lines"):
        raise click.UsageError("--key-separator can't be combined with --key, --file, --tombstone, JSON or CSV input")
    if (content_only or repartition or missing_value) and not syntax.as_json:
        raise click.UsageError(
            "--content-only, --repartition and --missing-value are for a dump: add --json and --input"
        )
    if schema is not None and syntax.as_json:
        raise click.UsageError("--schema reads JSON values, and --json reads dumps: leave --json out")
    if schema is None and (message is not None or has_registry_options()):
        raise click.UsageError("--message and the registry's options need --schema SUBJECT")

    if repartition and partition is not None:
        tell("--repartition has no effect beside --partition.", err=True)

    notices = Notices(fails_on_warning=fail_on_warning)
    warn_of_named_files(values, file, notices.show, as_json=as_json)

    separator = unescaped(key_separator or "")
    given = [_from_argument(value, separator) for value in values]
    if file or tombstone:
        given = [InputRecord(None, await _whole(file) if file else None)]

    encode = None if schema is None else await json_encoder(bootstrap, schema, message)
    if encode is not None:
        syntax = syntax._replace(encode=encode, field_forms=encode.field_forms() if syntax.format == "csv" else None)

    unencoded = given.copy()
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
    if dry_run:
        await _try_out(unencoded, records, syntax, defaults, notices, as_json=as_json)
        return

    notices.refuse_if_warned()
    async with Admin(bootstrap) as admin, sending(producer, topic, "value" if given else "line") as deliveries:
        target = Target(admin, topic, defaults, notices.show, keeps_partitions=not repartition)
        for number, sent in enumerate(given, 1):
            await target.prepare(0)
            await deliveries.send_step(target.placed(Step.of([(number, *sent)])))
        if not given:
            try:
                load = Load(syntax, target, TopicFit(compression, defaults.key), notices)
                source = await load.check(records, may_ask=not as_json)
                await load.send(source, deliveries)
            finally:
                target.warn()

    show_result(
        as_json, {"topic": topic, "records": deliveries.count}, f"sent {counted(deliveries.count, 'record')} to {topic}"
    )


def _check_format(syntax: Syntax, *, has_input: bool, has_key: bool) -> None:
    """Refuse the options that the input's format would ignore."""
    if syntax.is_chosen and not has_input:
        raise click.UsageError("--format is for --input or standard input")
    if syntax.key_field is not None and (has_key or syntax.as_json or syntax.format == "lines"):
        raise click.UsageError("--key-field needs --format json, jsonl or csv, and can't go with --key or --json")
    if syntax.encoding and not has_input:
        raise click.UsageError("--encoding is for --input or standard input")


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


def _open_input(file: BinaryIO | None) -> Input:
    stream = file or sys.stdin
    if stream is None:
        raise Failed("there is no value to send, and standard input is closed")
    if stream.isatty():
        click.echo("Each line becomes a record. Press Ctrl-D to finish.", err=True)
    return Input(stream.fileno())


async def _try_out(
    given: list[InputRecord],
    file: BinaryIO | None,
    syntax: Syntax,
    defaults: InputRecord,
    notices: Notices,
    *,
    as_json: bool,
) -> None:
    from walrusmq.cli.produce.dry_run import DryRun

    run = DryRun(syntax.topic, defaults, notices, as_json=as_json)
    for number, sent in enumerate(given, 1):
        run.add(f"record {number}", sent)
    if not given:
        await run.read(_open_input(file), syntax)
    run.finish()


class Load:
    """Sends the records of a file or a pipe, in two passes."""

    def __init__(self, syntax: Syntax, target: Target, fit: TopicFit, notices: Notices) -> None:
        self._syntax = syntax
        self._target = target
        self._fit = fit
        self._notices = notices
        self._retention = RetentionWatch(target.admin, syntax.topic, notices.show)
        self._needed = 0
        """How many partitions the records name, as far as is known."""

    async def check(self, file: BinaryIO | None, *, may_ask: bool) -> Input:
        """Open the input, and check as much as can be read ahead. Raises BadInput, Failed or Abort."""
        syntax, notices = self._syntax, self._notices
        source = _open_input(file)

        is_plain = not (file or syntax.as_json or syntax.separator or syntax.encode or syntax.format != "lines")
        if is_plain and not syntax.encoding and not source.is_gzip_file():
            return source

        if notices.fails_on_warning and not source.is_file:
            import tempfile

            copy = click.get_current_context().with_resource(tempfile.TemporaryFile())  # noqa: SIM115
            source = await source.copy_to(copy, notices.show)

        self._needed = await source.check(syntax, self._measure, notices.show_if_warning)
        notices.refuse_if_warned()
        if may_ask:
            notices.confirm()
        return source

    def _measure(self, unit: str, step: Step) -> None:
        self._fit.measure(unit, step)
        if self._notices.fails_on_warning:
            self._retention.foresee(step)
            self._target.foresee(step)

    async def send(self, source: Input, deliveries: Deliveries) -> None:
        """Raises BadInput, Failed or a ClientError."""
        reader = RecordReader(self._syntax, self._notices.show)
        records = 0
        async for steps in source.parse(reader):
            deliveries.check()

            progress = source.progress()
            for step in steps:
                deliveries.unit = reader.unit
                await self._prepare(step, is_first=not records)
                await deliveries.send_step(self._target.placed(step))

                records += len(step.numbers)
                if not source.is_typed:
                    BAR.show(f"sending: {counted(records, 'record')}", *progress)
                await asyncio.sleep(0)

    async def _prepare(self, step: Step, *, is_first: bool) -> None:
        """Make the topic ready for some records, and compare them with its settings."""
        target = self._target
        if is_first or step.count_partitions() > self._needed:
            self._needed = max(self._needed, step.count_partitions())
            await target.prepare(self._needed)

        if is_first:
            await self._fit.check(target.admin, self._syntax.topic)
        if is_first and self._notices.fails_on_warning:
            target.check_keys("would keep")

        await self._retention.check(step)
        self._notices.refuse_if_warned()


class Target:
    """The topic that gets the records. ``defaults`` has the key, headers and partition that the options gave."""

    def __init__(self, admin: Admin, topic: str, defaults: InputRecord, note: Note, *, keeps_partitions: bool) -> None:
        self.admin = admin
        self._note = note
        self._topic = topic
        self._defaults = defaults
        self._keeps_partitions = keeps_partitions and defaults.partition is None
        self._partitions = 0
        self._is_new = False
        self._is_too_small = False
        self._places_all_by_key = False
        self._kept_places = KeyPlaces()
        self._has_own_keys = False
        self._has_own_headers = False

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
            await self.admin.add_partitions(topic, needed)
            self._partitions = needed

        size = counted(self._partitions, "partition")
        if self._is_new and (is_first or is_growing):
            tell(f"created topic {topic} with {size}" if is_first else f"{topic} now has {size}", err=True)

        if (self._defaults.partition or 0) >= self._partitions:
            raise Failed(f"there is no partition {self._defaults.partition}: {topic} has {size}, numbered from 0")

        if needed > self._partitions and not self._is_too_small:
            self._is_too_small = True
            self._places_all_by_key = is_first
            tell(
                f"{topic} has {size}, but the dump has at least {needed:,}, so "
                f"{'all records' if is_first else 'the records of the others'} are placed by key. "
                f"For an exact copy, use a new topic, or one with as many partitions.",
                err=True,
            )

    def foresee(self, step: Step) -> None:
        """Note records that come later, so that `check_keys` covers them."""
        if not self._keeps_partitions or self._kept_places.is_full:
            return

        for own, partition in zip(step.keys, step.partitions, strict=True):
            key = self._defaults.key if own is None else own
            if key is not None and partition is not None:
                self._kept_places.add(key, partition)

    def placed(self, step: Step) -> Step:
        """Apply the options to some records.

        In the result, each partition either exists or is None (the producer chooses).
        """
        key, _, headers, partition, _ = self._defaults
        if key is not None:
            self._has_own_keys |= any(own is not None for own in step.keys)
            step = step._replace(keys=[key if own is None else own for own in step.keys])
        if headers:
            self._has_own_headers |= any(step.headers)
            step = step._replace(headers=[own or headers for own in step.headers])

        if not self._keeps_partitions:
            return step._replace(partitions=[partition] * len(step.numbers))

        needed = step.count_partitions()
        stay = not self._places_all_by_key and needed <= self._partitions
        if not needed or (stay and self._kept_places.is_full):
            return step
        return step._replace(partitions=[*map(self._partition_for, step.keys, step.partitions)])

    def _partition_for(self, key: bytes | None, partition: int | None) -> int | None:
        if partition is None:
            return None
        if self._places_all_by_key or partition >= self._partitions:
            return partition % self._partitions if key is None else None  # keyless records keep their order

        if key is not None:
            self._kept_places.add(key, partition)
        return partition

    def warn(self) -> None:
        """Say what the user may not expect. Call this after the last record, since a new topic grows until then."""
        if self._has_own_keys:
            tell("--key had no effect on the records that have a key of their own.", err=True)
        if self._has_own_headers:
            tell("--header had no effect on the records that have headers of their own.", err=True)

        self.check_keys("kept")

    def check_keys(self, verb: str) -> None:
        """Warn once of keys that producers would put elsewhere. ``verb`` is "kept" or "would keep"."""
        places, self._kept_places = self._kept_places, KeyPlaces()
        if self._partitions and not self._places_all_by_key and not places.fit(self._partitions):
            self._note(
                warning(
                    f"the records {verb} their partitions, but among the {self._partitions} of {self._topic}, "
                    "producers put some of their keys elsewhere. To keep each key in one partition, load them into an "
                    "empty topic with --repartition, or into one with as many partitions as their source"
                )
            )

    async def _count_partitions(self) -> int:
        """0 if the topic doesn't exist, or is being created."""
        from walrusmq.client import BrokerError

        try:
            return len((await self.admin.describe_topics(self._topic))[0].partitions)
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
            response = await self.admin.ask(MetadataRequest(topics=topics, allow_auto_topic_creation=True))
            if partitions := len(response.topics[0].partitions):
                return partitions
            code = response.topics[0].error_code
            if code and not (error := BrokerError(code, f"creating topic {self._topic}")).is_retriable:
                raise error
            await asyncio.sleep(CREATION_CHECK_S)

        create = wording.command("topics create", self._topic)
        raise Failed(f"there is no topic {self._topic}, and the broker didn't create it: use {create}")
