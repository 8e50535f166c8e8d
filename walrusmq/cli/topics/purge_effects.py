"""Names the groups and the open transactions that a purge would affect, and keeps stopped groups from jumping."""

from collections.abc import Iterable, Mapping

from walrusmq.cli.groups.topic_readers import TopicReaders
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.cli.topics.purge import Purge
from walrusmq.client import Admin, BrokerError, ClientError, TopicPartition
from walrusmq.findings.wording import command
from walrusmq.protocol.topic_partition import by_topic

type Moves = dict[str, dict[TopicPartition, int]]
"""The new offsets of each group."""


async def warn_of_effects(admin: Admin, purges: list[Purge]) -> Moves:
    """Call this before anything is deleted. It changes nothing, and returns what `move_groups` takes."""
    readers = TopicReaders(admin)
    moves: Moves = {}
    for purge in purges:
        if not purge.starts:
            continue

        for group, offsets in sorted((await readers.of(purge.topic)).items()):
            if not (behind := _purged_beyond(purge, offsets)):
                continue

            if group in readers.share_groups:
                tell(f"Share group {group} loses unfinished jobs in {listed(behind)}.", err=True)
            elif group in readers.stopped_groups:
                tell(f"Group {group} hasn't read all that goes from {listed(behind)}, and skips that.", err=True)
                moves.setdefault(group, {}).update((where, purge.starts[where.partition]) for where in behind)
            else:
                _warn_of_group(group, behind)

        await _warn_of_transactions(admin, purge)
    return moves


async def move_groups(admin: Admin, moves: Moves) -> None:
    """Most consumers jump to the end of a partition if their offset is deleted, so move it to what stays."""
    for group, offsets in moves.items():
        try:
            committed = await admin.group_offsets(group)  # it may have read on while the user was asked
            if behind := {where: new for where, new in offsets.items() if committed.get(where, new) < new}:
                await admin.reset_group(group, behind)
        except BrokerError as error:
            advice = f"Before its consumers start, run {command('groups reset', group, *_earliest_in(offsets))}"
            tell(f"Group {group} may jump past the records that stay: {explained(error)}. {advice}", err=True)


def _earliest_in(partitions: Iterable[TopicPartition]) -> list[str]:
    """The options of ``groups reset``."""
    texts = [f"{topic}:{','.join(map(str, numbers))}" for topic, numbers in by_topic(partitions).items()]
    return [*(word for text in texts for word in ("--topic", text)), "--to", "earliest"]


def _purged_beyond(purge: Purge, offsets: Mapping[TopicPartition, int]) -> list[TopicPartition]:
    return sorted(where for where, offset in offsets.items() if offset < purge.starts.get(where.partition, 0))


def _warn_of_group(group: str, behind: list[TopicPartition]) -> None:
    tell(
        f"Group {group} hasn't read all that goes from {listed(behind)}. Its running consumers may then jump to the "
        "end, past the records that stay. Stop them first.",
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
