"""The journal of ``walrusmq copy``: a topic on the target that stores the progress of all copies into that cluster.

Its records are *waypoints* (see ``waypoints``), which map source offsets to target offsets, and the ``states`` of
topics and groups. A *run* is one execution of the command.

A *checkpoint* sums up all records before an offset, which are then deleted. Its parts lie among the later records.
"""

import asyncio
import json
import math
import secrets
from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Any

from walrusmq.cli.copy import states
from walrusmq.cli.copy.chains import Chain
from walrusmq.cli.copy.sides import Log, Side, SideFailed, tolerating
from walrusmq.cli.copy.states import GroupState, TopicState
from walrusmq.cli.copy.waypoints import Key, TopicKey, Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.encoding import NO_HEADERS, Unsent, encode_batch
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.compression import Codec
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.merged import Merged

TOPIC = "_walrusmq_copy"
WHERE = TopicPartition(TOPIC, 0)
SETTINGS = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
LOST = f"{TOPIC} was deleted on the target during the copy, so the copied topics can't be continued"
LEASE_S = 2.0
"""A run may write for this long after it last checked that no other run has taken over."""
TAKEOVER_S = 3.0
"""How long a new run waits after taking over: the old run's lease, plus time for its last batch to arrive."""
MAX_RENEWALS = 10
BATCH_BYTES = 256 << 10
MAX_SPARE_RECORDS = 2_000
"""A checkpoint is due when the journal has this many more records than the checkpoint would have entries."""

_PART = b'{"format":5,'
_TOPIC_STATES = tuple(b'{"format":%d,' % each for each in (states.OLD_TOPIC_FORMAT, states.TOPIC_FORMAT))
_GROUP_STATE = b'{"format":%d,' % states.GROUP_FORMAT

type Entry = Waypoint | TopicState | GroupState | bytes
"""Bytes are a part of a checkpoint: a line of JSON that says which, and a slice of its text."""


class JournalFailed(Failed):
    """No topic can go on."""


class TakenOver(Failed):
    """Another run has a topic now."""


class Journal:
    """Writes waypoints and states to the journal, and reads them back.

    A record is valid only if its number directly follows that of the last valid one of its partition or topic.
    Duplicate and late records are therefore ignored.

    The journal also fences concurrent runs. A topic belongs to the run that wrote its last record, and a run lets go of
    a topic when it sees another run's record for it.
    """

    def __init__(self, target: Side, replicas: int) -> None:
        self.chains: dict[Key, Chain] = {}
        self.groups: dict[tuple[str, str, str], GroupState] = {}
        self.run = secrets.token_hex(4)
        self.exists = False
        self.others_seen_s: dict[TopicKey, float] = {}
        """When this run last saw a record of another run, by topic."""
        self._target = target
        self._log = Log(target, WHERE, NO_TOPIC_ID).uncommitted
        self._replicas = replicas
        self._states: dict[TopicKey, TopicState] = {}
        self._claimed: set[TopicKey] = set()
        self._start = self._end = self._applied = 0
        self._lock = asyncio.Lock()
        self._seen_s = (-math.inf, -math.inf)
        self._writes = Merged(self._write)

    async def open(self) -> None:
        """Read the records of other runs, if there is a journal."""
        self.exists = self.exists or bool(await self._target.topics(TOPIC))
        await self.catch_up()

    async def create(self) -> None:
        """Create the topic, unless it exists."""
        async with self._lock:
            target = self._target
            if not self.exists:
                with tolerating(ErrorCode.TOPIC_ALREADY_EXISTS), target.blamed():
                    await target.create_topic(TOPIC, partitions=1, replication_factor=self._replicas, configs=SETTINGS)
            self.exists = True

    def state(self, topic: TopicKey) -> TopicState:
        """What is known about a topic of the target."""
        return self._states.get(topic) or TopicState(topic)

    def claim(self, topic: TopicKey) -> None:
        """Let this run write for a topic, until another one does."""
        self._claimed.add(topic)

    async def catch_up(self) -> None:
        """Read the records that have been added."""
        asked_s = clocks.steady_s()
        async with self._lock:
            if self.exists and self._seen_s[0] <= asked_s:
                await self._read_all()

    async def _read_all(self) -> None:
        asked_s = _clocks_s()
        await self._read_to(await self._log.end())
        self._seen_s = asked_s

    async def hold_lease(self, topic: TopicKey) -> None:
        """Renew the lease if necessary. Call this right before each write. Raises TakenOver."""
        for _ in range(MAX_RENEWALS):
            if self._has_lease():
                return self._check_claim(topic)
            async with self._lock:
                if not self._has_lease():
                    await self._read_all()
        raise Failed("the target answers too slowly to rule out that another `walrusmq copy` writes: run it again")

    def _has_lease(self) -> bool:
        return all(now_s - seen_s < LEASE_S for now_s, seen_s in zip(_clocks_s(), self._seen_s, strict=True))

    def _check_claim(self, topic: TopicKey) -> None:
        if topic not in self._claimed:
            raise TakenOver(f"another `walrusmq copy` is writing to {topic[0]} on the target: let one finish")

    async def add(self, record: Waypoint | TopicState) -> None:
        """Store a record. It is ignored if a delayed earlier attempt has already stored one with the same number."""
        self._check_claim(record.key[:2])
        await self._writes.get([replace(record, run=self.run)])
        self._check_claim(record.key[:2])

    async def add_group(self, state: GroupState) -> None:
        """Store a group's state. Any run may, also for a topic that is promoted."""
        if self.groups.get(state.key) != state:
            await self._writes.get([state])

    async def change(self, topic: TopicKey, transition: Callable[[TopicState], TopicState]) -> None:
        """Apply one of a topic's transitions."""
        while (state := self.state(topic)) != (changed := transition(state)):
            await self.add(replace(changed, number=state.number + 1))

    async def update(self, topic: TopicKey, **changes: Any) -> None:
        """Change fields of a topic's state, other than its stage."""
        await self.change(topic, lambda state: replace(state, **changes))

    async def _write(self, records: list[Entry]) -> None:
        some: list[Entry] = []
        fields: Unsent = []
        size_bytes = 0

        for count, record in enumerate(records, 1):
            some.append(record)
            value = record if isinstance(record, bytes) else record.encode()
            fields += (clocks.wall_ms(), None, value, NO_HEADERS)
            size_bytes += len(value)
            if size_bytes > BATCH_BYTES or count == len(records):
                await self._write_batch(some, encode_batch(fields, Codec.LZ4, -1, -1, -1))
                some, fields, size_bytes = [], [], 0

    async def _write_batch(self, records: list[Entry], batch: bytearray) -> None:
        known_end = self._end
        offset = await self._target.retried(f"writing to {TOPIC}", lambda: self._target.produce(WHERE, batch))
        if offset < known_end:
            raise JournalFailed(LOST)

        async with self._lock:
            await self._read_to(offset)
            for at, record in enumerate(records, offset):
                if at == self._end:
                    self._apply(record, at)

    async def _read_to(self, end: int) -> None:
        while self._end < end:
            start = self._start
            try:
                if self._end < start:
                    await self._load_checkpoint(start)
                async for record in self._log.records(self._end, end):
                    self._apply(self._decode(record.value or b"", record.offset), record.offset)
                self._end = max(self._end, end)
            except SideFailed as failure:
                self._start = await self._log.start_after(failure, start)

    def _decode(self, value: bytes, offset: int) -> Entry:
        try:
            if value.startswith(_TOPIC_STATES):
                return TopicState.decode(value)
            if value.startswith(_GROUP_STATE):
                return GroupState.decode(value)
            return value if value.startswith(_PART) else Waypoint.decode(value)
        except ValueError:
            raise self._unknown(offset) from None

    def _unknown(self, offset: int) -> JournalFailed:
        return JournalFailed(
            f"{TOPIC} on the {self._target.name} has a record at offset {offset} that this version of `walrusmq copy` "
            "didn't write: use the version that began the copy"
        )

    def _apply(self, record: Entry, offset: int) -> None:
        self._end = offset + 1
        self._applied += 1
        if isinstance(record, GroupState):
            self.groups[record.key] = record
        elif isinstance(record, TopicState) and record.number == self.state(record.key).number + 1:
            self._states[record.key] = record
            self._note_writer(record)
        elif isinstance(record, Waypoint) and self._extend(record):
            self._note_writer(record)

    def _note_writer(self, record: Waypoint | TopicState) -> None:
        topic = record.key[:2]
        if record.run != self.run:
            self._claimed.discard(topic)
            self.others_seen_s[topic] = clocks.steady_s()
        elif isinstance(record, TopicState) and record.holder == self.run:
            self._claimed.add(topic)  # it wins over the waypoints that came just before it

    def _extend(self, waypoint: Waypoint) -> bool:
        chain = self.chains.get(waypoint.key)
        is_next = waypoint.number == (0 if chain is None else chain.last.number + 1)
        if not is_next or self.state(waypoint.key[:2]).holder not in ("", waypoint.run):
            return False

        if chain is None or chain.last.turn != waypoint.turn:
            self.chains[waypoint.key] = Chain(waypoint, waypoint, chain)
        else:
            chain.add(waypoint)
        return True

    @property
    def is_long(self) -> bool:
        """Whether a checkpoint is due."""
        entries = len(self._states) + len(self.groups) + sum(1 + len(chain.blocks) for chain in self.chains.values())
        return min(self._end - self._start, self._applied) > MAX_SPARE_RECORDS + entries  # offsets may jump

    async def shorten(self, groups: Collection[str] | None) -> None:
        """Replace the records with a checkpoint. If all the target's ``groups`` are known, others are forgotten."""
        target = self._target
        self._start = await self._log.start()
        if not self.is_long:  # another run has done it
            return

        await target.delete_before(WHERE, self._start)  # without that right, a checkpoint would only make it longer
        long = {key: chain for key, chain in self.chains.items() if len(chain.blocks) > 1}
        topics = await target.topics(*{key[0] for key in long}, hidden_is_missing=True) if long else {}
        for (name, topic_id, number), chain in long.items():
            if name in topics and topics[name].topic_id.hex() == topic_id:
                where = TopicPartition(name, number)
                chain.forget_before((await target.starts([where]))[where])

        self.groups = {key: state for key, state in self.groups.items() if groups is None or key[2] in groups}
        stored = [[each.encode().decode() for each in some.values()] for some in (self._states, self.groups)]
        text = json.dumps([*stored, [chain.as_json() for chain in self.chains.values()]]).encode()
        end = self._end

        slices = [text[at : at + BATCH_BYTES] for at in range(0, len(text), BATCH_BYTES)]
        head = _PART + b'"end":%d,"run":"%s","parts":%d,' % (end, self.run.encode(), len(slices))
        await self._writes.get(head + b'"part":%d}\n' % number + each for number, each in enumerate(slices))
        await target.delete_before(WHERE, end)
        self._start = max(self._start, end)

    async def _load_checkpoint(self, start: int) -> None:
        """Go on from a whole checkpoint that leaves out no record. Without one, somebody has purged the journal."""
        checkpoints: dict[tuple[int, str], dict[int, bytes]] = {}
        async for record in self._log.records(start, await self._log.end()):
            if not (value := record.value or b"").startswith(_PART):
                continue

            try:
                line, _, text = value.partition(b"\n")
                head = json.loads(line)
                parts = checkpoints.setdefault((head["end"], head["run"]), {})
                parts[head["part"]] = text
                if len(parts) == head["parts"] and head["end"] >= start:
                    self._restore(*json.loads(b"".join(parts[number] for number in sorted(parts))))
                    self._end = head["end"]
                    return
            except ValueError, TypeError, KeyError, AttributeError, RecursionError:
                raise self._unknown(record.offset) from None

        if self._end:
            raise JournalFailed(LOST)
        self._end = start

    def _restore(self, topics: list[str], groups: list[str], chains: list[Any]) -> None:
        self.groups = {state.key: state for state in (GroupState.decode(each.encode()) for each in groups)}
        for chain in map(Chain.from_json, chains):
            if (known := self.chains.get(chain.last.key)) is None or known.last != chain.last:
                self._note_writer(chain.last)
            self.chains[chain.last.key] = chain

        for state in (TopicState.decode(each.encode()) for each in topics):
            if state != self.state(state.key):
                self._note_writer(state)
            self._states[state.key] = state


def _clocks_s() -> tuple[float, float]:
    """Read both clocks, since the monotonic clock stops during a suspend, and the wall clock can be set back."""
    return clocks.steady_s(), clocks.wall_s()
