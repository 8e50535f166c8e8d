"""Converts the transactions that span segments between their form in commands and their form in the cluster image."""

from collections.abc import Iterable
from dataclasses import replace

from walrusmq.broker.metadata.commands import (
    CommandAbort,
    CommandTransaction,
    CompactSegment,
    RolloverSegment,
    SetHolders,
)
from walrusmq.segments.segment import Abort, OpenTransaction, SealedSegment

MAX_BATCHED_TRANSACTIONS = 200
"""A command with more transactions isn't batched, since a full batch could then exceed the size limit of an entry."""


def is_too_long_to_batch(command: object) -> bool:
    """Whether a command names very many transactions, segments or epochs."""
    if isinstance(command, RolloverSegment):
        count = len(command.crossing_aborts) + len(command.open_transactions)
    elif isinstance(command, SetHolders):
        count = len(command.crossing_aborts) + len(command.merged) + len(command.merged_epochs)
    else:
        return False
    return count > MAX_BATCHED_TRANSACTIONS


def command_aborts(aborts: Iterable[Abort]) -> list[CommandAbort]:
    """Convert aborted transactions for a command."""
    return [CommandAbort(**abort._asdict()) for abort in aborts]


def compaction_command(topic_id: bytes, index: int, new: SealedSegment) -> CompactSegment:
    """Build the command that records a sealed segment's new generation, with its aborted transactions."""
    return CompactSegment(
        topic_id=topic_id,
        partition=index,
        segment_id=new.id,
        generation=new.generation,
        size_bytes=new.size_bytes,
        max_timestamp=new.max_timestamp,
        max_timestamp_offset=new.max_timestamp_offset,
        abort_count=new.abort_count,
        crossing_aborts=command_aborts(new.crossing_aborts),
    )


def command_transactions(transactions: Iterable[OpenTransaction]) -> list[CommandTransaction]:
    """Convert open transactions for a command."""
    return [CommandTransaction(**transaction._asdict()) for transaction in transactions]


def image_aborts(aborts: Iterable[CommandAbort]) -> tuple[Abort, ...]:
    """Convert the aborted transactions in a command or a snapshot for the image."""
    return tuple(Abort(abort.producer_id, abort.first_offset, abort.marker_offset) for abort in aborts)


def image_transactions(transactions: Iterable[CommandTransaction]) -> tuple[OpenTransaction, ...]:
    """Convert the open transactions in a command or a snapshot for the image."""
    return tuple(
        OpenTransaction(transaction.producer_id, transaction.epoch, transaction.first_offset)
        for transaction in transactions
    )


def pass_on_aborts(earlier: list[SealedSegment], place: int, gone: SealedSegment, *, is_lost: bool) -> None:
    """Move the aborts of the removed segment ``gone``, which had the index ``place``, to the segment before it.

    If the segment was lost, an aborted transaction's earlier records must stay aborted without their marker. If
    compaction emptied the segment, the markers in it are obsolete: compaction drops a marker only after the
    transaction's records.
    """
    aborts = [abort for abort in gone.crossing_aborts if is_lost or abort.marker_offset >= gone.end_offset]
    if aborts and place:
        heir = earlier[place - 1]
        earlier[place - 1] = replace(heir, crossing_aborts=(*heir.crossing_aborts, *aborts), version=heir.version + 1)
