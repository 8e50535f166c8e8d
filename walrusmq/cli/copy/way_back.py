"""Recognizes a source topic that was itself copied from the target, so that only its own records are taken back."""

from collections.abc import Iterable, Mapping

from walrusmq.cli.copy import late_records
from walrusmq.cli.copy.chains import TARGET, Chain
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import LATEST
from walrusmq.runtime.text.plurals import counted


class EarlierCopy:
    """The copy in the other direction, as the source's journal has it. Its source is this run's target."""

    def __init__(self, job: Job, theirs: TopicDescription, ours: TopicDescription) -> None:
        self._job = job
        self._key = theirs.name, theirs.topic_id.hex()
        self._partitions = len(theirs.partitions)
        self._ours = ours

    @property
    def chains(self) -> dict[int, Chain]:
        """By partition. Empty if the source's topic didn't come from the target's."""
        found = {
            number: self._job.source_journal.chains.get((*self._key, number)) for number in range(self._partitions)
        }
        origin = self._job.target.origin(self._ours)
        return {number: chain for number, chain in found.items() if chain and chain.last.source == origin}

    @property
    def turn(self) -> int:
        """See `Waypoint.turn`. -1 if there was no such copy."""
        return max((chain.last.turn for chain in self.chains.values()), default=-1)

    @property
    def late_producers(self) -> list[int]:
        """The producers on the source whose records the target has already."""
        return self._job.source_journal.state(self._key).late_producers

    async def has_ended(self) -> bool:
        """Whether the source's topic has become the one that producers write to."""
        state = self._job.source_journal.state(self._key)
        if state.holder or state.stage is Stage.MIRROR or any(chain.last.room for chain in self.chains.values()):
            return False

        starts = self.starts()
        ends = await self._job.source.offsets(starts, LATEST, READ_UNCOMMITTED)
        return state.stage is Stage.PROMOTED or any(ends[where] > start for where, start in starts.items())

    def starts(self) -> dict[TopicPartition, int]:
        """Where the source's own records begin."""
        return {TopicPartition(self._key[0], number): chain.last.target_offset for number, chain in self.chains.items()}

    async def check_target(self) -> None:
        """Raise Failed if the target has late records that the source lacks. Groups would skip them."""
        target = self._job.target
        state = self._job.source_journal.state(self._key)
        partitions = [TopicPartition(self._ours.name, number) for number in range(len(self._ours.partitions))]
        stable = await target.offsets(partitions, LATEST, READ_COMMITTED)
        ends = await target.offsets(partitions, LATEST, READ_UNCOMMITTED)
        chains = self.chains

        for where in partitions:
            position = chains[where.partition].last.source_offset if where.partition in chains else 0
            start = late_records.first_missing(state, where.partition, position)
            if stable[where] < ends[where]:
                raise Failed(f"{where} on the target has an open transaction: run this again when it has ended")
            if late := await late_records.count(target, where, self._ours.topic_id, start, ends[where]):
                raise Failed(
                    f"{where} on the target has {counted(late, 'record')} from after the switch that the source lacks: "
                    "stop its producers, and first copy in the other direction, with --append-late"
                )

    def may_skip_late_records(self, partition: int, offset: int) -> bool:
        """Whether a reader at this offset of the source has some of its own records behind it, and late ones ahead."""
        late_end = self._job.source_journal.state(self._key).late_ends.get(str(partition))
        return late_end is not None and self.chains[partition].last.target_offset < offset < late_end[1]

    async def translate(self, places: Iterable[tuple[int, int]]) -> Mapping[tuple[int, int], int]:
        """The target's offsets for the source's partitions and offsets. It leaves out those that this copy lacks."""
        await self._job.source_journal.catch_up()
        chains = self.chains
        found = {}
        for number, offset in places:
            chain = chains[number].before(offset, TARGET)
            if chain.last.room > 0 or offset <= chain.last.target_offset:
                found[number, offset] = chain.back(offset)
        return found
