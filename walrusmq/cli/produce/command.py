"""``walrusmq produce``: send records to a topic."""

import os
from collections.abc import Callable, Sequence
from typing import Any, BinaryIO

import click

from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.connecting.registries import has_registry_options, registry_options
from walrusmq.cli.consume.record_lines import unescaped
from walrusmq.cli.parsing.commands import Failed, command, rare_option, show_result, tell
from walrusmq.cli.parsing.doubts import yes_option
from walrusmq.cli.parsing.paths import ExpandedFile
from walrusmq.cli.produce.corrections import Corrections
from walrusmq.cli.produce.csv_options import csv_options, refuse_unused
from walrusmq.cli.produce.deliveries import sending
from walrusmq.cli.produce.loads import QUESTION, Load, send_loads
from walrusmq.cli.produce.named_files import open_named_dump, point_out_named_files
from walrusmq.cli.produce.notices import Notices
from walrusmq.cli.produce.record_dumps import MAX_RECORD_BYTES, Headers, InputRecord
from walrusmq.cli.produce.record_formats import FORMATS, format_of
from walrusmq.cli.produce.record_input import Input
from walrusmq.cli.produce.record_steps import Step
from walrusmq.cli.produce.syntax import Syntax
from walrusmq.cli.produce.target import Target
from walrusmq.cli.records.record_schemas import json_encoder
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.plurals import counted

DETAILS = """
In CSV, the delimiter is detected, and a title above the header is skipped. If the first column has no name, it becomes
`column_1`, and a second `price` becomes `price_2`. Rows with only empty cells are skipped, with a notice. For a file
without a header, add `--header-line 0`.

Cells stay text, unless --schema gives their types. An empty cell is then null, or the field's default. `NA` is null,
except in text. `--rename-column 'Unit Price=unit_price'` or `--columns id,unit_price` renames columns to match the
schema. A JSON Schema's `date` and `date-time` cells are converted only with --date-format or --time-zone.

Text is read as UTF-8, unless it begins with a byte order mark, or you give --encoding. Without either, plain lines are
sent as bytes.

If the records may not be what you mean, a warning names the remedy, and nothing is sent without --yes, or a yes on a
terminal. For example, --columns replaces the first line, which may be a row. So give --header-line 0 for a file without
a header, and --header-line 1 to confirm that it has one.

All files are checked to their end before anything is sent. A pipe is checked for two seconds, and then sent as it
comes. A later warning or error ends the command there. --fail-on-warning first reads a pipe to its end, into a
temporary file of up to 2 GiB, unless it has plain lines. A pipe of gzip is always read so.

--dry-run shows how the input is read: its first five records, and their number. It contacts the cluster only to fetch
a --schema, so it doesn't check the topic's own limits, retention and partitions. With --json, it lists the warnings.

A value that is certain to be stored wrong is always refused: a date that fits --date-format only with its day and month
exchanged, or 01:30 PM that the pattern would read as 01:30.

With --format, --json only prints JSON, and the input isn't read as a dump.

A file's name chooses its format: .jsonl or .ndjson, .json, .csv or .tsv, and otherwise lines. A blank line is an empty
record, unless lines have keys or a schema. For records that are arrays, pass --format jsonl.

A dump's records keep their partitions, unless the topic has too few. A new topic gets partitions up to the dump's
highest, and default settings. If producers would put the keys elsewhere, a long pipe shows that only at its end, and
the exit code is then 1. In a script, use `set -o pipefail`, since produce can't see that consume has failed.

A dump may also have handwritten lines such as `{"key": "k", "value": {"price": 1.10}}`, or come from `kcat -J`,
`rpk topic consume` or `kafkactl consume -o json -k --print-timestamps`. rpk loses binary data, and kafkactl's is loaded
as base64 text. Kafka UI and Redpanda Console save decoded records, so for the exact bytes choose "Include raw data" in
Console.

An edited `value_decoded` or `key_decoded` is encoded with the schema that its record names. An unedited record keeps
its bytes.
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
NO_SEPARATOR = "--key-separator can't be combined with --key, --file, --tombstone, JSON or CSV input"
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


def _headers(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> Headers:
    pairs = [text.partition("=") for text in texts]
    if wrong := [name for name, equals, _ in pairs if not equals]:
        raise click.BadParameter(f"{wrong[0]!r} should look like name=value")
    return tuple((name, os.fsencode(value)) for name, _, value in pairs)


def _encoding(_: click.Context, __: click.Parameter, text: str | None) -> str | None:
    try:
        if text is not None:
            b"text".decode(text, "replace")
    except LookupError, ValueError:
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
    "inputs",
    multiple=True,
    type=ExpandedFile("rb"),
    metavar="FILE",
    help="Many records: send each line, row or JSON value of this file. May be gzip, and repeated.",
)
@click.option(
    "--file",
    "files",
    multiple=True,
    type=ExpandedFile("rb"),
    metavar="FILE",
    help="One record: send this whole file as its value.",
)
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
@yes_option("Send the records in spite of warnings.")
@rare_option("--fail-on-warning", is_flag=True, help="Never ask, and check all of a pipe before anything is sent.")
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
    help="The compression codec. snappy needs the codecs extra. Default: lz4.",
)
@click.option("--schema", metavar="SUBJECT", help="Values are JSON: encode them with this subject's latest schema.")
@rare_option("--message", metavar="NAME", help="For --schema: the Protobuf message. Default: the first.")
@registry_options("SCHEMA_REGISTRY_URL, or the cluster's own")
@destructive_bootstrap_option
async def produce(
    topic: str,
    values: tuple[str, ...],
    key: str | None,
    key_separator: str | None,
    headers: Headers,
    partition: int | None,
    inputs: tuple[BinaryIO, ...],
    chosen_format: str | None,
    key_field: str | None,
    encoding: str | None,
    files: tuple[BinaryIO, ...],
    dry_run: bool,
    yes: bool,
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
    or Redpanda Console. To correct a record that has a schema, edit its `value_decoded` in `consume --json --decode`.
    """
    from walrusmq.client import Admin
    from walrusmq.client.bulk_producer import BulkProducer
    from walrusmq.protocol.records.compression import CodecMissing

    if sum(map(bool, (values, inputs, files, tombstone))) > 1:
        raise click.UsageError("choose one: values, --input, --file or --tombstone")
    if yes and fail_on_warning:
        raise click.UsageError("give either --yes or --fail-on-warning")
    if repartition and partition is not None:
        raise click.UsageError("give either --repartition or --partition")
    if schema is None and (message is not None or (has_registry_options() and not as_json)):
        raise click.UsageError("--message and the registry's options need --schema SUBJECT")

    if as_json and schema is None and not key_separator and (dump := open_named_dump(values, files)):
        tell(f"{dump.name} is a dump, so the records in it are sent. --input says so explicitly.", err=True)
        inputs, values, files = (dump,), (), ()

    has_input = not (values or files or tombstone)
    separator = unescaped(key_separator or "")
    if separator and (key is not None or files or tombstone):
        raise click.UsageError(NO_SEPARATOR)

    loads = []
    for file in inputs or [None]:
        by_name = "lines" if file is None or separator else format_of(str(file.name))
        syntax = Syntax(
            topic=topic,
            separator=os.fsencode(separator),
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
        _check_dump_options(syntax, repartition=repartition, has_schema=schema is not None)
        if syntax.as_json:
            syntax = syntax._replace(correct=Corrections(bootstrap).applied)
        if has_input:
            loads.append(Load(file, syntax, name=str(file.name) if file and len(inputs) > 1 else ""))

    notices = Notices(yes=yes)
    point_out_named_files(values, files, notices.show)

    given = [_from_argument(value, separator) for value in values]
    given += [InputRecord(None, await _whole(file)) for file in files]
    given += [InputRecord(None, None)] if tombstone else []

    encoded = given
    if schema is not None:
        encode = await json_encoder(bootstrap, schema, message)
        encoded = [_encoded(number, sent, encode) for number, sent in enumerate(given, 1)]
        for load in loads:
            forms = encode.field_forms() if load.syntax.format == "csv" else None
            load.syntax = load.syntax._replace(encode=encode, field_forms=forms)

    try:
        producer = BulkProducer(bootstrap, compression_type=compression)
    except CodecMissing as error:
        raise Failed(str(error)) from None

    defaults = InputRecord(None if key is None else os.fsencode(key), None, headers, partition)
    if dry_run:
        from walrusmq.cli.produce.dry_run import DryRun

        await DryRun(topic, defaults, notices, as_json=as_json).run(given, loads)
        return

    if fail_on_warning:
        notices.refuse()
    notices.settle(QUESTION)

    async with Admin(bootstrap) as admin, sending(producer, topic, "value" if given else "line") as deliveries:
        target = Target(admin, topic, defaults, notices, keeps_partitions=not repartition)
        await target.look_up()
        if loads:
            await send_loads(loads, target, notices, deliveries, compression, is_strict=fail_on_warning)
        else:
            await target.compare(has_seen_all=True)
            await target.prepare()

        for number, sent in enumerate(encoded, 1):
            await deliveries.send_step(target.placed(Step.of([(number, *sent)])))

    show_result(
        as_json, {"topic": topic, "records": deliveries.count}, f"sent {counted(deliveries.count, 'record')} to {topic}"
    )


def _check_format(syntax: Syntax, *, has_input: bool, has_key: bool) -> None:
    """Refuse the options that the input's format would ignore."""
    if syntax.is_chosen and not has_input:
        raise click.UsageError("--format is for --input or standard input")
    if syntax.key_field is not None and (has_key or syntax.as_json):
        raise click.UsageError("--key-field can't go with --key or --json")
    if syntax.key_field is not None and syntax.format == "lines":
        raise click.UsageError("--key-field needs --format json, jsonl or csv")
    if syntax.encoding and not has_input:
        raise click.UsageError("--encoding is for --input or standard input")
    if syntax.separator and (syntax.as_json or syntax.format != "lines"):
        raise click.UsageError(NO_SEPARATOR)


def _check_dump_options(syntax: Syntax, *, repartition: bool, has_schema: bool) -> None:
    if (syntax.content_only or repartition or syntax.missing_value) and not syntax.as_json:
        raise click.UsageError(
            "--content-only, --repartition and --missing-value are for a dump: add --json and --input"
        )
    if has_schema and syntax.as_json:
        raise click.UsageError(
            "--schema reads JSON values, and --json reads dumps, which name their schemas: choose one"
        )


def _encoded(number: int, sent: InputRecord, encode: Callable[[bytes], bytes]) -> InputRecord:
    try:
        return sent if sent.value is None else sent._replace(value=encode(sent.value))
    except ValueError as error:
        raise Failed(f"value {number} doesn't fit the schema: {error}") from None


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
