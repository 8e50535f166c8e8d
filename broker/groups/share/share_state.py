"""The stored progress of a share group in one partition, and the rules for changing it. Record locks aren't stored.

A partition's leader first *claims* the state. The claim starts a new state epoch, which the leader's writes must carry.
So a later claim, like a change by an administrator, makes the writes of all earlier leaders fail.
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from itertools import starmap
from struct import Struct
from typing import NamedTuple

from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.members import GroupsMemory
from walrusmq.protocol.errors import FencedLeaderEpoch, FencedStateEpoch, InvalidRequest
from walrusmq.protocol.gaps import Gaps, count_between

#: The start offset until the leader has applied ``share.auto.offset.reset``.
NO_OFFSET = -1
NO_LEADER_EPOCH = -1
NO_STATE_EPOCH = -1
#: For ``first_partitions``: the group's members had subscribed to the topic before it was created.
BEFORE_CREATION = -1
#: The limit on a state's `StoredRun` entries: twice the largest number of locked records. They take 380 KB.
MAX_RUNS = 20_000
#: The memory for one state without its runs, at most.
STATE_BYTES = 400

_RUN = Struct(">qqbh")


class RecordState(IntEnum):
    """The stored states of a record, with Kafka's numbers."""

    AVAILABLE = 0
    ACKNOWLEDGED = 2
    ARCHIVING = 3
    """The record won't be delivered again, but still has to be written to the dead-letter topic."""
    ARCHIVED = 4


class StoredRun(NamedTuple):
    """Consecutive offsets in the same state. An offset without a run is available, and has never been delivered."""

    first_offset: int
    last_offset: int
    state: int
    delivery_count: int


class ShareKey(NamedTuple):
    """A group and a partition."""

    group_id: str
    topic_id: bytes
    partition: int


def pack_runs(runs: Iterable[tuple[int, int, int, int]]) -> bytes:
    """Pack runs for sending and storing. The coordinator rarely needs to unpack them."""
    return b"".join(starmap(_RUN.pack, runs))


class ShareState(NamedTuple):
    """A group's progress in one partition.

    Records before ``start_offset`` are done, and the runs describe later ones.
    """

    state_epoch: int
    leader_epoch: int = NO_LEADER_EPOCH
    sequence: int = 0
    """The sequence number of the latest write in this state epoch."""
    start_offset: int = NO_OFFSET
    packed_runs: bytes = b""
    first_partitions: int = 0
    """How many partitions the topic had when the group began to read it, or `BEFORE_CREATION`. 0 if unknown."""

    @property
    def runs(self) -> list[StoredRun]:
        """The runs, as the leader wrote them."""
        return list(starmap(StoredRun, _RUN.iter_unpack(self.packed_runs)))

    @property
    def size_bytes(self) -> int:
        """The memory that it uses."""
        return STATE_BYTES + len(self.packed_runs)

    def lag(self, log_start_offset: int, end_offset: int, gaps: Gaps = ()) -> int:
        """Count the offsets that aren't done (KIP-1226), skipping ``gaps`` in the log. -1 without a start offset."""
        if self.start_offset == NO_OFFSET:
            return -1
        start = max(self.start_offset, log_start_offset)
        reach = _RUN.unpack(self.packed_runs[-_RUN.size :])[1] if self.packed_runs else start
        among_runs = [(first, after) for first, after in gaps if first <= reach and after > start]
        done = sum(
            count_between(max(first, start), min(last + 1, end_offset), among_runs)
            for first, last, state, _ in _RUN.iter_unpack(self.packed_runs)
            if state in (RecordState.ACKNOWLEDGED, RecordState.ARCHIVED)
        )
        return max(count_between(start, end_offset, gaps) - done, 0)

    def cut_at(self, end_offset: int) -> ShareState:
        """Return the state truncated to the offsets below ``end_offset``."""
        runs = (run._replace(last_offset=min(run.last_offset, end_offset - 1)) for run in self.runs)
        kept = pack_runs(run for run in runs if run.first_offset < end_offset)
        return self._replace(start_offset=min(self.start_offset, end_offset), packed_runs=kept)


class Claim(NamedTuple):
    """A partition's leader takes over the state."""

    leader_epoch: int

    def applied_to(self, present: ShareState, now_ms: int) -> ShareState:
        """Return the claimed state. Raises FencedLeaderEpoch if a newer leader has claimed it."""
        if self.leader_epoch < present.leader_epoch:
            raise FencedLeaderEpoch(f"the leader of epoch {present.leader_epoch} has claimed the share state")
        return present._replace(state_epoch=_next_epoch(present, now_ms), leader_epoch=self.leader_epoch, sequence=0)


class Update(NamedTuple):
    """The leader replaces the state. ``sequence`` rises, so that a delayed write never replaces a later one."""

    state_epoch: int
    sequence: int
    start_offset: int
    packed_runs: bytes

    def applied_to(self, present: ShareState, now_ms: int) -> ShareState:
        """Return the updated state. Raises FencedStateEpoch or InvalidRequest."""
        count, rest = divmod(len(self.packed_runs), _RUN.size)
        if rest or count > MAX_RUNS or self.start_offset < NO_OFFSET:
            raise InvalidRequest(f"a share state has a start offset, and at most {MAX_RUNS} whole runs")
        if present.state_epoch == NO_STATE_EPOCH or present.state_epoch != self.state_epoch:
            raise FencedStateEpoch("the share state was altered, deleted or claimed again")
        if self.sequence <= present.sequence:
            return present
        return present._replace(sequence=self.sequence, start_offset=self.start_offset, packed_runs=self.packed_runs)


class Reset(NamedTuple):
    """An administrator sets the start offset. All records from there on count as new."""

    start_offset: int

    def applied_to(self, present: ShareState, now_ms: int) -> ShareState:
        """Return the state after the reset."""
        epoch = _next_epoch(present, now_ms)
        return present._replace(state_epoch=epoch, sequence=0, start_offset=self.start_offset, packed_runs=b"")


def _next_epoch(present: ShareState, now_ms: int) -> int:
    """Return the next state epoch. It is at least the time in microseconds, so a deleted state's epochs never recur."""
    return max(now_ms * 1000, present.state_epoch + 1)


class ShareStates:
    """The states of one group. Changes apply at once, and can be undone until they are stored."""

    def __init__(self, memory: GroupsMemory, owner: str) -> None:
        self.before: dict[PartitionId, ShareState | None] = {}
        """The stored version of each state with unstored changes, for undoing them. None for a new state."""
        self.changed_bytes = 0
        self._by_topic: dict[bytes, dict[int, ShareState]] = {}
        self._memory = memory
        self._owner = owner
        self._size_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._by_topic)

    def __iter__(self) -> Iterator[PartitionId]:
        return ((topic_id, index) for topic_id, states in self._by_topic.items() for index in states)

    @property
    def by_topic(self) -> Mapping[bytes, Mapping[int, ShareState]]:
        """By topic id and partition index."""
        return self._by_topic

    def get(self, partition: PartitionId) -> ShareState | None:
        """A partition's state, if it has one."""
        states = self._by_topic.get(partition[0])
        return None if states is None else states.get(partition[1])

    def blank(self, partition: PartitionId, partition_count: int) -> ShareState:
        """Return the initial state for a partition that has none yet.

        As in Kafka, a partition that was added after the group began to read its topic is read from its first record.
        """
        other = next(iter(self._by_topic.get(partition[0], {}).values()), None)
        count = other.first_partitions if other is not None and other.first_partitions else partition_count
        start_offset = 0 if partition[1] >= count else NO_OFFSET
        return ShareState(NO_STATE_EPOCH, start_offset=start_offset, first_partitions=count)

    def check_room(self, more_bytes: int) -> None:
        """Raise GroupMaxSizeReached unless the states may grow by this much."""
        if more_bytes > 0:
            self._memory.check(self._owner, more_bytes)

    def put(self, partition: PartitionId, state: ShareState | None) -> None:
        """Set a state, or remove it."""
        self.before.setdefault(partition, self.restore(partition, state))
        self.changed_bytes += STATE_BYTES if state is None else state.size_bytes

    def restore(self, partition: PartitionId, state: ShareState | None) -> ShareState | None:
        """Set a state that is already stored. Returns the one that it replaces."""
        topic_id, index = partition
        states = self._by_topic.setdefault(topic_id, {})
        old = states.pop(index, None)
        if state is not None:
            states[index] = state
        elif not states:
            del self._by_topic[topic_id]
        self._grow((0 if state is None else state.size_bytes) - (0 if old is None else old.size_bytes))
        return old

    def keep_changes(self) -> None:
        """Forget the old versions, now that the changes are stored."""
        self.before = {}
        self.changed_bytes = 0

    def undo_changes(self) -> None:
        """Go back to what is stored."""
        for partition, state in self.before.items():
            self.restore(partition, state)
        self.keep_changes()

    def clear(self) -> None:
        """Forget all states, and give back their memory."""
        self._by_topic.clear()
        self._grow(-self._size_bytes)
        self.keep_changes()

    def _grow(self, more_bytes: int) -> None:
        self._size_bytes += more_bytes
        if more_bytes > 0:
            self._memory.reserve(self._owner, more_bytes)
        elif more_bytes:
            self._memory.give_back(self._owner, -more_bytes)
