"""Notices that a side has lost copied records, even if new ones have taken their offsets.

A log loses its tail, so it is enough to compare each partition's *seam*: the last record that was copied.
"""

from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from typing import NamedTuple

from walrusmq.cli.copy import late_records
from walrusmq.cli.copy.chains import Chain
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.kept_offsets import JUMP_OFFSETS
from walrusmq.cli.copy.partitions import Diverged, PartitionCopy, Seam
from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.cli.copy.topics import RetentionPolicy, TopicPair
from walrusmq.client.admin.offset_queries import find_gaps
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import ErrorCode

WIDENING = 16
"""The search for the target's last record goes back by this factor each time."""


class Stretch(NamedTuple):
    """A range of offsets on one side."""

    side: Side
    where: TopicPartition
    topic_id: bytes
    start: int
    end: int
    skipped: Collection[int] = ()
    """The producers whose records aren't copied."""

    async def records(self) -> AsyncGenerator[Record]:
        """Its committed records."""
        async for header, batch in self.side.batches(self.where, self.topic_id, self.start, self.end, READ_COMMITTED):
            if batch is not None and header.producer_id not in self.skipped:
                for record in self.side.records_in(self.where, batch):
                    if self.start <= record.offset < self.end:
                        yield record


async def check_seams(job: Job, topic: TopicPair, copies: Collection[PartitionCopy]) -> None:
    """Raise Diverged unless both sides still have the last copied record of each partition, or have let it expire."""
    source, target = job.source, job.target
    state = job.journal.state(topic.topic_key)
    is_plain = not (job.options.follows or job.options.promotes or job.options.only_checks)

    # These come before the ends, since another run's waypoints may move them on.
    partitions = {copy.where: (copy.position, copy.target_end) for copy in copies}
    their_ends = await source.offsets(partitions, LATEST, READ_COMMITTED)
    our_ends = await target.offsets(partitions, LATEST, READ_UNCOMMITTED)
    their_starts = await source.offsets(partitions, EARLIEST, READ_COMMITTED)
    our_starts = await target.offsets(partitions, EARLIEST, READ_UNCOMMITTED)

    async def check(copy: PartitionCopy) -> None:
        where = copy.where
        position, end = partitions[where]
        if their_ends[where] < late_records.first_missing(state, where.partition, position):
            raise Diverged(f"{where} on the {source.name} has lost the records from offset {their_ends[where]} on")
        if our_ends[where] < end:
            raise copy.lost(our_ends[where])
        if is_plain and copy.seam is not None and copy.seam.position == position == their_ends[where]:
            return  # this run has read it, and neither adds to it nor promotes it

        try:
            if copy.seam is None or copy.seam.position != position:
                copied = Stretch(target, where, topic.target_id, our_starts[where], end)
                copy.seam = await _find_seam(copied, copy.chain, position)
            await _compare(job, topic, copy, copy.seam, their_starts[where])
        except SideFailed as failure:
            if failure.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                raise
            starts = our_starts if failure.side is target else their_starts
            if (await failure.side.offsets([where], EARLIEST, READ_UNCOMMITTED))[where] <= starts[where]:
                raise  # otherwise the record has just expired

    await job.read_each(copies, check)


async def _find_seam(copied: Stretch, chain: Chain, position: int) -> Seam:
    start = max(copied.start, chain.first.target_offset)
    end, width = copied.end, 1
    last = None
    while last is None and end > start:
        first = max(start, end - width)
        async for record in copied._replace(start=first, end=end).records():
            last = record
        end, width = first, width * WIDENING

    if last is None:
        return Seam(position, chain.back(start), None)
    offset = chain.origin_of(last.offset)
    return Seam(position, position, None) if offset is None else Seam.at(position, offset, last)


async def _compare(job: Job, topic: TopicPair, copy: PartitionCopy, seam: Seam, start: int) -> None:
    source, target, where = job.source, job.target, copy.where
    rest = Stretch(source, where, topic.source_id, max(start, seam.offset), seam.position, copy.skipped)
    is_due = seam.digest is not None and seam.offset >= start

    async with aclosing(rest.records()) as records:
        found = await anext(records, None)
        if is_due and found is not None and found.offset == seam.offset:
            if Seam.at(seam.position, found.offset, found) != seam:
                raise Diverged(f"{where} on the {source.name} has another record at offset {seam.offset} than its copy")
            is_due = False
            found = await anext(records, None)

    if not is_due and found is None:
        return

    # Compaction removes records on each side, but leaves no such jump as a restore does.
    policies = [await RetentionPolicy.of(side, topic.name) for side in (source, target)]
    is_compacted = any(policy.is_compacted for policy in policies)
    gaps = (await source.call(find_gaps(source, [topic.name]))).get(where, ())
    is_in_jump = any(first <= seam.offset < after and after - first >= JUMP_OFFSETS for first, after in gaps)
    if is_due and (is_in_jump or not is_compacted):
        raise Diverged(f"{where} on the {source.name} has lost copied records, up to offset {seam.offset}")
    if found is not None and not is_compacted:
        raise Diverged(f"{where} on the {target.name} lacks the {source.name}'s record at offset {found.offset}")
