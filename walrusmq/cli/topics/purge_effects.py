"""Names the groups and the open transactions that a purge would affect."""

from __future__ import annotations

from collections.abc import Mapping

from walrusmq.cli.groups.topic_readers import TopicReaders
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.cli.topics.purge import Purge
from walrusmq.client import Admin, ClientError, TopicPartition
from walrusmq.findings.wording import command


async def warn_of_effects(admin: Admin, purges: list[Purge]) -> None:
    """Call this before anything is deleted."""
    readers = TopicReaders(admin)
    for purge in purges:
        if not purge.starts:
            continue

        for group, offsets in sorted((await readers.of(purge.topic)).items()):
            behind = _purged_beyond(purge, offsets)
            if behind and group in readers.share_groups:
                tell(f"Share group {group} loses unfinished jobs in {listed(behind)}.", err=True)
            elif behind:
                _warn_of_group(purge, group, behind)

        await _warn_of_transactions(admin, purge)


def _purged_beyond(purge: Purge, offsets: Mapping[TopicPartition, int]) -> list[TopicPartition]:
    return sorted(where for where, offset in offsets.items() if offset < purge.starts.get(where.partition, 0))


def _warn_of_group(purge: Purge, group: str, behind: list[TopicPartition]) -> None:
    numbers = ",".join(str(where.partition) for where in behind)
    reset = command("groups reset", group, "--topic", f"{purge.topic}:{numbers}", "--to", "earliest")
    tell(
        f"Group {group} hasn't read all that goes from {listed(behind)}. Its consumers may then jump to the end, "
        f"past the records that stay. Stop them first, and after the purge run {reset}",
        err=True,
    )


async def _warn_of_transactions(admin: Admin, purge: Purge) -> None:
    stable = await admin.find_offsets(purge.topic, partitions=purge.starts, isolation_level="read_committed")
    if not (cut := _purged_beyond(purge, stable)):
        return

    tell(f"An open transaction loses its first records in {listed(cut)}, and may commit only the rest.", err=True)
    try:
        for name, state in sorted((await admin.list_transactions()).items()):
            if state == "Ongoing" and set(cut) & set((await admin.describe_transaction(name)).partitions):
                tell(f"Wait until {name} has ended, or run {command('transactions abort', name)}", err=True)
    except ClientError as error:
        tell(f"Wait until it has ended. It can't be named: {explained(error)}", err=True)
