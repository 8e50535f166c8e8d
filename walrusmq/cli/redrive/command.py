"""``walrusmq redrive``: send dead letters back to the topics that they came from."""

import contextlib

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.consume.command import UNREACHABLE_TIMEOUT_MS
from walrusmq.cli.groups.topic_readers import TopicReaders
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed, command, json_option, listed, rare_option, show_result, tell
from walrusmq.cli.parsing.doubts import Doubts, yes_option
from walrusmq.cli.redrive.dead_letters import CODEC, Origins
from walrusmq.cli.redrive.other_groups import OtherGroups
from walrusmq.cli.redrive.progress import LARGEST_OFFSET, Choice, Progress, fetch_cursors, within
from walrusmq.cli.redrive.retry_topics import RetryCopies
from walrusmq.cli.redrive.run import Redrive, Rules
from walrusmq.cli.topics.command import existing
from walrusmq.client import Admin, Consumer, Producer
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.plurals import counted

EXAMPLES = """
    walrusmq redrive dlq.orders --dry-run   # count the records, by the topic that would get them
    walrusmq redrive dlq.orders --max 1     # try one
    walrusmq redrive dlq.orders
    walrusmq redrive dlq.orders --group billing --offset 7 --to orders.billing   # one letter, to one group
"""

DETAILS = """
It reads the dead letters of `process`, skipped records, share groups, Spring and Kafka Connect, whose group is
`connect-` and the connector's name. A letter's headers choose its topic. So if others may write to TOPIC, check the
topics that --dry-run names.

Records keep their partition, key, value and headers, and get a new offset and timestamp. After an interruption, up to
100 may be sent twice. Two runs that overlap send records twice. A later run may also repeat a record that several
groups have given up: if the letters are those of Spring or Kafka Connect, or over 100,000 offsets apart, or after --to,
--skip, --discard or a reset.

A record that can't be sent stops its partition, and the exit code is 1. --skip doesn't skip it if the cause is a
missing permission, a node that is down, or an open transaction. To skip any record, run
`walrusmq groups reset walrusmq-redrive` with --topic, --partition and `--by 1`.

In a compacted topic, a record is refused if its key has a newer value, or was deleted. That check can miss a value that
is written while the command runs.

Only the groups that have offsets, and that you may see, are named as other readers. --group and --offset can take a few
hundred offsets, or about a hundred groups, out of turn in each partition.

Decide on --all-copies with --dry-run, because the next run continues after the copies that were left out.
"""


@command("redrive", examples=EXAMPLES, details=DETAILS)
@click.argument("topic")
@click.option("--dry-run", is_flag=True, help="Say what would be sent, and change nothing.")
@click.option("-n", "--max", "most", type=click.IntRange(1), metavar="N", help="Stop after N records.")
@click.option("-g", "--group", metavar="GROUP", help="Take only the letters of this group's failures.")
@click.option(
    "--offset",
    "offsets",
    type=click.IntRange(0, LARGEST_OFFSET),
    multiple=True,
    metavar="N",
    help="Take only the letter at this offset of TOPIC. You can repeat this.",
)
@click.option("-p", "--partition", type=click.IntRange(0), metavar="N", help="Take only this partition of TOPIC.")
@click.option("--discard", is_flag=True, help="Send nothing, and let the letters stop waiting.")
@click.option("--skip", is_flag=True, help="Skip the records that can't be sent back, instead of stopping there.")
@click.option("--to", metavar="TOPIC", help="Send the records to this topic instead.")
@click.option("--overwrite", is_flag=True, help="In a compacted topic, also replace newer values and deletions.")
@rare_option("--all-copies", is_flag=True, help="From a retry topic, also send the copies that weren't given up.")
@yes_option("Send the records in spite of warnings.")
@json_option
@destructive_bootstrap_option
async def redrive(
    topic: str,
    dry_run: bool,
    most: int | None,
    group: str | None,
    offsets: tuple[int, ...],
    partition: int | None,
    discard: bool,
    skip: bool,
    to: str | None,
    overwrite: bool,
    all_copies: bool,
    yes: bool,
    as_json: bool,
    bootstrap: Servers,
) -> int:
    """Send dead letters back to the topics that they came from.

    They arrive as new records, so every group that reads those topics gets them again. If that includes groups which
    haven't failed, the command names them, and asks. A record that several groups have given up is sent once.

    The command stops at the end that TOPIC had when it began. The letters stay in TOPIC, and no later run sends them
    again. The group walrusmq-redrive keeps track of that, so `walrusmq groups reset` makes them wait again.

    From a retry topic of `process`, only the records that it has given up are sent, each once.
    """
    if to == topic:
        raise click.UsageError("--to must name another topic")
    if discard and to is not None:
        raise click.UsageError("--discard sends nothing, so it takes no --to")

    async with contextlib.AsyncExitStack() as stack:
        admin = await stack.enter_async_context(Admin(bootstrap))
        await existing(admin, topic)
        if to is not None:
            await existing(admin, to)

        dead_letters, records = [
            await stack.enter_async_context(Consumer(bootstrap, unreachable_timeout_ms=UNREACHABLE_TIMEOUT_MS))
            for _ in range(2)
        ]
        sending = None
        if not dry_run:
            sending = await stack.enter_async_context(Producer(bootstrap, compression_type=CODEC)), admin

        origins = Origins(admin, records, to=to, may_overwrite=overwrite)
        others = OtherGroups(TopicReaders(admin))
        copies = None if all_copies else RetryCopies()
        rules = Rules(most=most, skips=skip, discards=discard, returns=to is None and not discard)
        run = Redrive(dead_letters, origins, others, rules, copies=copies, sending=sending)

        partitions = await _open_partitions(admin, topic, partition, Choice(group, frozenset(offsets)))
        if copies is not None:
            for progress in partitions:
                await copies.survey(records, progress.where, progress.start, progress.end)

        if any(progress.start < progress.end for progress in partitions):
            for progress in partitions:
                await run.recall_partition(progress)
        for progress in partitions:
            await run.foresee_partition(progress, required=offsets)

        doubts = Doubts(yes=yes)
        origins.warn(doubts)
        await others.warn(doubts)
        if not dry_run:
            doubts.settle("Send the records anyway?")

        for progress in partitions:
            await run.send_partition(progress)

    _show_outcome(run, topic, dry_run=dry_run, discards=discard, as_json=as_json)
    return FAILED if run.stopped_at else 0


async def _open_partitions(admin: Admin, topic: str, index: int | None, choice: Choice) -> list[Progress]:
    cursors = await fetch_cursors(admin)  # first, since another run may move them past our ends
    ends = await admin.find_offsets(topic, isolation_level="read_committed")
    firsts = await admin.find_offsets(topic, "earliest")
    lasts = await admin.find_offsets(topic)

    chosen = [where for where in sorted(ends) if index in (None, where.partition)]
    if not chosen:
        raise Failed(f"{topic} has no partition {index}")
    if choice.offsets and len(chosen) > 1:
        raise click.UsageError(f"{topic} has {len(chosen)} partitions, so --offset needs --partition")

    return [
        Progress(where, within(cursors.get(where), firsts[where], lasts[where]), ends[where], choice)
        for where in chosen
    ]


def _show_outcome(run: Redrive, topic: str, *, dry_run: bool, discards: bool, as_json: bool) -> None:
    if run.retried:
        left_out = counted(run.retried, "record")
        tell(f"{topic} is a retry topic. Left out {left_out} that process retries itself (see --all-copies).", err=True)
    if run.repeated:
        tell(f"Left out {counted(run.repeated, 'letter')} whose record another letter has brought back.", err=True)
    if run.waiting_groups and not (run.sent or run.skipped):
        tell(f"The letters that wait are those of {listed(sorted(run.waiting_groups))}.", err=True)

    BAR.hide()
    result = {
        "topic": topic,
        "dry_run": dry_run,
        "sent": dict(sorted(run.sent.items())),
        "skipped": run.skipped,
        "stopped_at": [{"partition": where.partition, "offset": offset} for where, offset in run.stopped_at.items()],
    }
    if discards:
        show_result(as_json, result, f"{'would discard' if dry_run else 'discarded'} {counted(run.skipped, 'letter')}")
        return

    parts = [f"{counted(number, 'letter')} to {name}" for name, number in sorted(run.sent.items())]
    text = f"{'would send' if dry_run else 'sent'} {', '.join(parts) or 'no letters'}"
    show_result(as_json, result, text + (f", passing over {run.skipped:,}" if run.skipped else ""))
