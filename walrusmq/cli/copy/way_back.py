"""Recognizes a source topic that was itself copied from the target, so that only its own records are taken back."""

from walrusmq.cli.copy import late_records
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.sides import Log
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.metadata import TopicPartition
from walrusmq.runtime.text.plurals import counted


class EarlierCopy:
    """The copy in the other direction, as the source's journal has it. Its source is this run's target."""

    def __init__(self, job: Job, theirs: TopicDescription, ours: TopicDescription) -> None:
        self._job = job
        self._ours = ours
        key = theirs.name, theirs.topic_id.hex()
        origin = job.target.origin(ours)
        found = {number: job.source_journal.chains.get((*key, number)) for number in range(len(theirs.partitions))}

        self.chains = {number: chain for number, chain in found.items() if chain and chain.last.source == origin}
        """By partition. Empty if the source's topic didn't come from the target's."""
        self.turn = max((chain.last.turn for chain in self.chains.values()), default=-1)
        """See `Waypoint.turn`."""
        self.state = job.source_journal.state(key)
        """The target has the records of its late producers already."""

    async def has_ended(self) -> bool:
        """Whether the source's topic has become the one that producers write to."""
        state = self.state
        if state.holder or state.stage is Stage.MIRROR or any(chain.last.room for chain in self.chains.values()):
            return False

        starts = self.starts()
        ends = await self._job.source.ends(starts)
        return state.stage is Stage.PROMOTED or any(ends[where] > start for where, start in starts.items())

    def starts(self) -> dict[TopicPartition, int]:
        """Where the source's own records begin."""
        name = self._ours.name
        return {TopicPartition(name, number): chain.last.target_offset for number, chain in self.chains.items()}

    async def check_target(self) -> None:
        """Raise Failed if the target has late records that the source lacks. Groups would skip them."""
        target = self._job.target
        partitions = [TopicPartition(self._ours.name, number) for number in range(len(self._ours.partitions))]
        stable = await target.stable_ends(partitions)
        ends = await target.ends(partitions)
        chains = self.chains

        for where in partitions:
            position = chains[where.partition].last.source_offset if where.partition in chains else 0
            start = self.state.first_missing(where.partition, position)
            if stable[where] < ends[where]:
                raise Failed(f"{where} on the target has an open transaction: run this again when it has ended")
            if late := await late_records.count(Log(target, where, self._ours.topic_id), start, ends[where]):
                raise Failed(
                    f"{where} on the target has {counted(late, 'record')} from after the switch that the source lacks: "
                    "stop its producers, and first copy in the other direction, with --append-late"
                )

    def may_skip_late_records(self, partition: int, offset: int) -> bool:
        """Whether a reader at this offset of the source has some of its own records behind it, and late ones ahead."""
        late_end = self.state.late_ends.get(str(partition))
        return late_end is not None and self.chains[partition].last.target_offset < offset < late_end[1]
