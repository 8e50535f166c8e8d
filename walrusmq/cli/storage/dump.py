"""``walrusmq dump``: what is in the files of a segment, and whether they are intact."""

import datetime
import json
from pathlib import Path

import click

from walrusmq.broker.partitions.backup_folder import find_losses, is_data_folder
from walrusmq.broker.partitions.inspection import Batch, Corruption, Inspection, logs_behind_journal, logs_in
from walrusmq.cli import FAILED
from walrusmq.cli.consume.record_lines import json_line, shown_line
from walrusmq.cli.output.terminal import printable
from walrusmq.cli.parsing.commands import Failed, command, json_option
from walrusmq.cli.parsing.paths import ExpandedPath
from walrusmq.client.records import Record
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import decode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.text.plurals import counted

EXAMPLES = """
    walrusmq dump walrus-data               # check all segments, and show their topics
    walrusmq dump 0000000007.log            # the batches, index and checks of one
    walrusmq dump 0000000007.log --records  # its records too
"""
#: Rows are printed as they are read, since a segment may have millions of batches.
BATCH_ROW = "{:>10}  {:<19}  {:>7}  {:>8}  {:<24}  {:<6}  {:>5}  {}"
INDEX_ROW = "{:>10}  {:<19}  {}"
ABORT_ROW = "{:>10}  {:<19}  {}"
COMPANIONS = ".index", ".times", ".sums", ".aborts", ".producers", ".checkpoint"
CODECS = {int(codec): codec.name.lower() for codec in Codec}


@command("dump", examples=EXAMPLES)
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, type=ExpandedPath(exists=True, path_type=Path))
@click.option("--records", "with_records", is_flag=True, help="Unpack each batch, and print its records.")
@click.option("--export", "exports", is_flag=True, help="Print only the records, as produce --json reads them.")
@json_option
def dump(paths: tuple[Path, ...], with_records: bool, exports: bool, as_json: bool) -> int:
    """Show and check the files of segments.

    For a file, this prints batches, index and checks. For a folder, it checks all segments in it. For a data folder or
    its backup, it also finds the records that are missing. It only reads, so the node may be running. It exits with 1
    if it finds corruption, or a loss.

    It can't verify leader epochs, or the last batch's offset. While the node runs, a batch that is being written can
    look like bad bytes at the end of a file.
    """
    is_intact = True
    is_brief = all(path.is_dir() for path in paths) and not with_records
    for path in paths:
        _warn_about_journal(path)

    if not exports:
        for path in paths:
            is_intact &= _show_losses(path, as_json)

    logs = [log for path in paths for log in _logs(path)]
    if exports:
        return _export(logs)

    for log in logs:
        if len(logs) > 1 and not is_brief and not as_json:
            click.secho(f"\n==> {printable(str(log))} <==", bold=True)

        try:
            with shared_files.open_to_read(log) as file:
                segment = Inspection(log, file.fileno())
                if is_brief:
                    for _ in segment.scan():
                        pass
                else:
                    _show_batches(segment, with_records, as_json)
                    _show_aborts(segment, as_json)
                    _show_index(segment, as_json)
        except OSError as error:
            why = error.strerror
            _show(as_json, {"type": "segment", "path": str(log), "problems": [why]}, printable(f"{log}: {why}"))
            is_intact = False
        else:
            _show_checks(segment, as_json)
            is_intact &= not segment.problems

    return 0 if is_intact else FAILED


def _show_losses(path: Path, as_json: bool) -> bool:
    """Compare a data folder with its metadata. Returns whether it lacks nothing."""
    if not is_data_folder(path):
        return True

    losses = find_losses(path)
    for loss in losses:
        text = f"{click.style('INCOMPLETE', fg='red', bold=True)} {printable(f'{path}: {loss}')}"
        _show(as_json, {"type": "loss", "path": str(path), "what": loss}, text)
    return not losses


def _export(logs: list[Path]) -> int:
    """Print the intact records, including those of aborted transactions. Problems go to standard error."""
    problems = []
    topics = {log.absolute().parent.name.partition("-")[0] for log in logs}
    if len(topics) > 1:
        raise Failed("these segments belong to several topics: export the folder of one partition at a time")

    for log in logs:
        try:
            with shared_files.open_to_read(log) as file:
                segment = Inspection(log, file.fileno())
                batches = (found for found in segment.scan() if isinstance(found, Batch) and found.marker is None)
                for record in (record for batch in batches for record in _records(segment, batch)):
                    click.echo(json_line(record))
        except BrokenPipeError:
            raise
        except OSError as error:
            problems.append(f"{log}: {error.strerror}")
        else:
            problems += [f"{log}: {problem}" for problem in segment.problems]

    for problem in problems:
        click.echo(printable(problem), err=True)
    return FAILED if problems else 0


def _warn_about_journal(path: Path) -> None:
    """Warn about logs whose last records are only in the write-ahead journal.

    After a power loss, such a log looks short or damaged although nothing is lost.
    """
    try:
        notes = [
            f"{log} lacks records that the journal has: start the node to put them back"
            for log in logs_behind_journal(path)
        ]
    except OSError as error:
        notes = [f"the journal may have more records, but can't be compared with the logs: {error}"]
    for note in notes:
        click.echo(printable(note), err=True)


def _logs(path: Path) -> list[Path]:
    if path.is_dir():
        if logs := logs_in(path):
            return logs
        raise Failed(f"there are no segments in {path}")
    if path.absolute().parent.name == "metadata":
        raise Failed(f"{path} belongs to the metadata log: segments are in the folder topics")
    if path.name.startswith("journal-") and path.absolute().parent.name == "topics":
        raise Failed(f"{path} belongs to the journal: segments are in the folders beside it")
    if not path.is_file():
        raise Failed(f"{path} isn't a regular file")
    return [path.with_suffix(".log") if path.suffix in COMPANIONS else path]


def _show_batches(segment: Inspection, with_records: bool, as_json: bool) -> None:
    if not as_json:
        headings = "POSITION", "OFFSETS", "RECORDS", "BYTES", "NEWEST", "CODEC", "EPOCH", "PRODUCER/EPOCH/SEQUENCE"
        click.secho(BATCH_ROW.format(*headings), fg="cyan", bold=True)
    for found in segment.scan():
        if isinstance(found, Corruption):
            text = click.style(f"{found.position:>10}  DAMAGED: {printable(found.reason)}", fg="red")
            _show(as_json, {"type": "damage", **found._asdict()}, text)
            continue
        details = {"type": "batch", "position": found.position, **found.header._asdict()}
        if (marker := found.marker) is not None:
            details |= {"marker": "commit" if marker.is_commit else "abort", "transaction_number": marker.number}
        _show(as_json, details, _row(found) + _transaction(found))
        if with_records and marker is None:
            _show_records(segment, found, as_json)


def _row(batch: Batch) -> str:
    header = batch.header
    return BATCH_ROW.format(
        batch.position,
        f"{header.base_offset}-{header.last_offset}",
        header.record_count,
        header.size_bytes,
        _time(header.max_timestamp),
        CODECS.get(header.codec, header.codec),
        header.partition_leader_epoch,
        f"{header.producer_id}/{header.producer_epoch}/{header.base_sequence}" if header.producer_id >= 0 else "-",
    )


def _transaction(batch: Batch) -> str:
    if batch.marker is not None:
        return "  COMMIT" if batch.marker.is_commit else "  ABORT"
    return "  transactional" if batch.header.is_transactional else ""


def _records(segment: Inspection, batch: Batch) -> list[Record]:
    try:
        records = decode_batch(segment.read(batch.header.size_bytes, batch.position)).records
    except KafkaError as error:
        segment.problems.append(f"the records at position {batch.position} can't be read: {error}")
        return []
    return [Record(segment.topic or "", segment.partition or 0, *fields) for fields in records]


def _show_records(segment: Inspection, batch: Batch, as_json: bool) -> None:
    for record in _records(segment, batch):
        _show(as_json, {"type": "record", **json.loads(json_line(record))}, " " * 14 + shown_line(record).decode())


def _show_aborts(segment: Inspection, as_json: bool) -> None:
    if segment.aborts and not as_json:
        click.secho("\n" + ABORT_ROW.format("PRODUCER", "ABORTED FROM", "MARKER"), fg="cyan", bold=True)
    for abort in segment.aborts:
        _show(as_json, {"type": "abort", **abort._asdict()}, ABORT_ROW.format(*abort))


def _show_index(segment: Inspection, as_json: bool) -> None:
    entries = segment.index()
    if entries and not as_json:
        click.secho("\n" + INDEX_ROW.format("POSITION", "INDEXED OFFSET", "NEWEST BEFORE IT"), fg="cyan", bold=True)
    for entry in entries:
        row = INDEX_ROW.format(entry.position, entry.offset, _time(entry.max_timestamp_before))
        _show(as_json, {"type": "index", **entry._asdict()}, row)
    if not as_json:
        click.echo("" if entries else "\nNo index on disk. That is normal for small and open segments.\n")


def _show_checks(segment: Inspection, as_json: bool) -> None:
    names = "topic", "partition", "size_bytes", "batches", "records", "first_offset", "last_offset", "problems"
    details = {"type": "segment", "path": str(segment.path), **{name: getattr(segment, name) for name in names}}
    verdict = click.style("DAMAGED", fg="red", bold=True) if segment.problems else click.style("ok", fg="green")
    parts = [f"{printable(segment.topic)}/{segment.partition}"] if segment.topic else []
    if segment.batches:
        parts.append(f"offsets {segment.first_offset}-{segment.last_offset}")
    parts += counted(segment.records, "record"), counted(segment.size_bytes, "byte")
    lines = [f"{segment.path}: {', '.join(parts)}", *segment.problems]
    _show(as_json, details, f"{verdict} " + "\n  ".join(map(printable, lines)))


def _show(as_json: bool, result: object, escaped: str) -> None:
    """Unlike ``show_result``, this keeps colours and line breaks."""
    click.echo(json.dumps(result) if as_json else escaped)


def _time(timestamp_ms: int | None) -> str:
    if timestamp_ms is None or timestamp_ms < 0:
        return "-"
    try:
        moment = datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=timestamp_ms)
    except OverflowError:  # a producer may send any number
        return str(timestamp_ms)
    return moment.isoformat(timespec="milliseconds") + "Z"
