"""Checks the guarantees about records and replicas against clients' responses, the disks, and the cluster's metadata.

A record is *promised* once it was acknowledged, read or sealed. It is *forfeit* once so many disks have lost it that
the guarantees no longer cover it. A *holder* is a node that the metadata (the *image*) lists for a sealed segment.

Nothing here looks inside a node's parts, so those can be rebuilt without touching the checks.
"""

import re
import traceback
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from simulation.brokers.disk import METADATA, TOPICS
from simulation.brokers.plan import COMPACTED
from simulation.brokers.records import Promised, Records, Sent, Where
from simulation.violations import Violation

from walrusmq.broker.metadata.chain_summary import summarize
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import RegisterNode
from walrusmq.broker.metadata.image import ClusterImage, ImageReplaced, PartitionImage, TopicImage
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.segments.log import journal_files
from walrusmq.segments.log.partition_folder import folder_name
from walrusmq.segments.segment import OpenSegment, SealedSegment

if TYPE_CHECKING:
    from simulation.brokers.machine import Machine
    from simulation.brokers.world import BrokerWorld

    from walrusmq.broker.node import Node

KEEPS_OFFSET = "a promised record keeps its offset"
NOT_REUSED = "the offset of a lost record isn't given out again"
READ_ONCE = "each record is stored once and in order"
ENOUGH_REPLICAS = "no record is promised with too few replicas"
HOLDERS = "a holder has the whole segment, synced"
STORED = "the object store has each segment that is named as stored"
WATERMARK = "the high watermark never goes back"
NOT_WRITTEN = "a record that was refused as not written never appears"
COMMITS = "a committed offset never goes back"
ONE_LEADER = "only the leader of the open segment appends"
LEASE = "a node that was declared dead accepts no records"
EPOCHS = "a leader epoch belongs to one leader"
SEALED_COUNTS = "the offsets of a sealed segment never change"
NO_SURPRISE = "nothing fails unexpectedly"

OPEN_LOG = re.compile(rf"{TOPICS}/([0-9a-f]{{32}})-(\d+)/(\d+)\.log")


def log_path(topic: TopicImage, index: int, segment: SealedSegment | OpenSegment) -> str:
    generation = getattr(segment, "generation", 0)
    return f"{TOPICS}/{folder_name(topic.id, index)}/{segment.id:010d}{f'-{generation}' if generation else ''}.log"


class Known(NamedTuple):
    """What clients knew of a partition when a request was sent."""

    end: int
    forfeits: int
    leadership: tuple[int, int]


class Checks:
    """The broker catches many exceptions, so the first violation is stored, and the world raises it."""

    def __init__(self, world: BrokerWorld) -> None:
        self.found: Violation | None = None
        self.records = Records(world.plan.min_insync)
        self.image = ClusterImage()
        """The image of the node that has applied the most commands."""
        self.damaged: dict[int, set[str]] = {}
        """The logs that a fault has destroyed, by machine. The image may still list its node as their holder."""
        self.losers: set[Machine] = set()
        """The machines that may have lost something that they had acknowledged."""
        self.are_commits_known = False
        """Set by a scenario in which the coordinators still know each commit whose marker a partition lacks."""
        self.doubters: set[Machine] = set()
        """The machines that report a loss because a sync has failed, though they may have lost nothing."""
        self._world = world
        self._index = 0
        self._chains: dict[Where, tuple[dict[int, SealedSegment], OpenSegment]] = {}
        self._contents: dict[str, bytes] = {}
        """What each sealed log must hold, by its path."""
        self._unregistered: set[int] = set()
        """The machines that have lost files since their node last registered."""
        self.unsyncable: set[tuple[int, str]] = set()
        """The files whose sync has failed, with their machine's number."""
        self._before_damage: dict[tuple[int, str], dict[Sent, int]] = {}
        """The unsynced records of each damaged file, and the positions that their marks had."""
        self._leaders: dict[tuple[Where, int], int] = {}
        self._machines: dict[int, Machine] = {}
        """By node id."""

    def fail(self, check: str, text: str) -> None:
        if self.found is None:
            self.found = Violation(check, text)
            self._world.trace.note("check", str(self.found))

    def unexpected(self, machine: Machine, message: str, error: BaseException | None) -> None:
        """A node has logged a traceback, or its event loop would have."""
        details = "".join(traceback.format_exception(error, limit=-6)) if error else ""
        self.fail(NO_SURPRISE, f"{machine}: {message}\n{details}")

    def start_failed(self, machine: Machine, error: Exception) -> None:
        machine.note(f"can't start: {error}")

    def partition(self, where: Where) -> PartitionImage:
        return self.image.topics_by_name[where[0]].partitions[where[1]]

    def machine_of(self, node_id: int) -> Machine:
        """The machine on which a node has last run."""
        return self._machines[node_id]

    def bookmark(self) -> Callable[[Machine], None]:
        """Return a function that rewinds the checks to now. Its argument is the machine that keeps the later state."""
        count, image = len(self.records.all), ClusterImage.restore(self.image.snapshot())
        past = self._index, image, dict(self._chains), dict(self._contents), dict(self._leaders)

        def rewind(outvoted: Machine) -> None:
            self._index, self.image, self._chains, self._contents, self._leaders = past
            self._unregistered.add(outvoted.number)
            for record in self.records.all[count:]:
                record.is_forfeit = True
                self.records.shake(record.where)

        return rewind

    # What clients are told

    def known(self, where: Where) -> Known:
        return Known(self._promised(where).end, self.records.forfeits, self._leadership(where))

    def _leadership(self, where: Where) -> tuple[int, int]:
        partition = self.partition(where)
        return -1 if self.image.is_fenced(partition) else partition.open.leader, partition.open.leader_epoch

    def _promised(self, where: Where) -> Promised:
        return self.records.promised.setdefault(where, Promised())

    def promise(self, record: Sent, offset: int, how: str) -> None:
        """A record was acknowledged, read or sealed at this offset."""
        if record.placed_at not in (None, offset):
            self.fail(KEEPS_OFFSET, f"{record} was placed at {record.placed_at}, and is {how} at {offset}")
        if record.is_forfeit or record.offset == offset:
            return
        promised, what = self._promised(record.where), f"{record} is {how} at {record.where} offset {offset}"
        other = promised.by_offset.get(offset)
        if other is not None and not other.is_forfeit:
            self.fail(KEEPS_OFFSET, f"{what}, where {other} was promised")
        if other is not None and other.keeps_offset_spent:
            self.fail(NOT_REUSED, f"{what}, where {other} was promised")
        if record.offset is not None:
            self.fail(READ_ONCE, f"{what}, and was promised at {record.offset}")
        if record.refusal:
            self.fail(NOT_WRITTEN, f"{what} after error {record.refusal}")
        if not self._has_expired(record.where, offset):
            self.check_replicas(record, what)
        record.offset, promised.by_offset[offset] = offset, record
        if how != "sealed":
            promised.end = max(promised.end, offset + 1)

    def _has_expired(self, where: Where, offset: int) -> bool:
        """A failover on full disks applies retention to a batch in doubt. Its retry then counts as a duplicate."""
        topic = self.image.topics_by_name.get(where[0])
        return topic is not None and "retention.ms" in topic.configs and offset < self.partition(where).log_start_offset

    def check_replicas(self, record: Sent, what: str) -> None:
        replicas = record.synced if self._world.plan.fsync == "batch" else record.written
        if len(replicas) < self._world.plan.min_insync:
            self.fail(ENOUGH_REPLICAS, f"{what}, written on hosts {record.written} and synced on {record.synced}")

    def refused(self, record: Sent, error_code: int) -> None:
        """The only attempt to send a record got an error that means "not written"."""
        record.refusal = error_code
        if record.offset is not None:
            self.fail(NOT_WRITTEN, f"{record} got error {error_code}, but is at offset {record.offset}")

    def read(self, where: Where, start: int, data: bytes, how: str = "read", end: int | None = None) -> int:
        """Check batches from the offset ``start`` on, and return where they end. They must reach ``end``."""
        found = {}
        position = start
        for batch in decode_batches(data):
            position = max(position, batch.header.last_offset + 1)
            for each in () if batch.header.is_control else batch.records:
                found[each.offset] = record = next(self.records.found_in(each.value))
                self.promise(record, each.offset, how)
                if how == "sealed":
                    record.spare.clear()
        end = position if end is None else end
        for offset, record in self._promised(where).by_offset.items():
            if start <= offset < end and offset not in found and not (record.is_forfeit or self._is_replaced(record)):
                self.fail(KEEPS_OFFSET, f"{record} is missing where {where} offset {offset} is {how}")
        return position

    def _is_replaced(self, record: Sent) -> bool:
        """Whether compaction may have removed the record, as aborted or as superseded by another with its key."""
        if record.where[0] != COMPACTED:
            return False
        if record.transaction is not None and (not record.transaction.is_committed or self.has_lost_data):
            return True
        rivals = (each for each in self.records.all if each.key == record.key and each.written)
        kept = (
            each for each in rivals if each.transaction is None or each.transaction.may_commit or self.has_lost_data
        )
        return any(each.offset is None or each.offset > record.offset for each in kept)

    @property
    def has_lost_data(self) -> bool:
        """Whether a marker or a coordinator's record may be lost. Only clients' records are tracked singly."""
        return len(self.losers) >= self._world.plan.min_insync

    @property
    def may_have_lost_markers_unnoticed(self) -> bool:
        """Whether a marker may be gone from the middle of an only replica, or with its unsynced end."""
        plan = self._world.plan
        return self.has_lost_data and plan.copies == 1 and (plan.has_damage or plan.fsync != "batch")

    def watermark(self, where: Where, node_id: int, end: int, known: Known, *, checks_lease: bool) -> None:
        """Check the high watermark that a node has reported. A deposed leader may report a stale one in a fetch."""
        if self.check_reaches(where, node_id, end, known, checks_lease=checks_lease):
            promised = self._promised(where)
            promised.end = promised.end if promised.is_shaky else max(promised.end, end)

    def check_reaches(self, where: Where, node_id: int, end: int, known: Known, *, checks_lease: bool) -> bool:
        """Check a node's claim that the partition ends at or before ``end``. Returns whether the node surely leads."""
        if known.forfeits != self.records.forfeits:
            return False
        leads = known.leadership == self._leadership(where) and known.leadership[0] == node_id
        leads = leads and not self._has_older_epoch(node_id, where)
        is_bound = leads or (checks_lease and not self._world.faults.may_be_misjudged(self._machines[node_id]))
        if end < known.end and is_bound:
            self.fail(WATERMARK, f"node {node_id} says that {where} ends at {end}, after {known.end}")
        return leads

    def _has_older_epoch(self, node_id: int, where: Where) -> bool:
        """Whether the node's image lags. If leadership has left it and returned, it still acts as a deposed leader."""
        node = self._machines[node_id].node
        topic = node and node.image.topics_by_name.get(where[0])
        return bool(topic) and topic.partitions[where[1]].open.leader_epoch < self.partition(where).open.leader_epoch

    def committed_offset(self, node_id: int, found: int, acknowledged: list[Sent]) -> None:
        """Check the offset that a coordinator has returned. Each commit uses its own record number as the offset."""
        last = next((each for each in reversed(acknowledged) if not each.is_forfeit), None)
        if last and found < last.number and not self._world.faults.may_be_misjudged(self._machines[node_id]):
            self.fail(COMMITS, f"node {node_id} names offset {found}, after {last.number} was committed")

    def check_end(self, ends: dict[Where, int]) -> None:
        """After the final read, check that all promised records lie before ``ends``, in their producers' order."""
        for where, promised in self.records.promised.items():
            last: dict[str, Sent] = {}
            for offset, record in sorted(promised.by_offset.items()):
                if not record.is_forfeit:
                    if offset >= ends[where]:
                        self.fail(KEEPS_OFFSET, f"{where} ends at {ends[where]}, before {record} at {offset}")
                    if last.setdefault(record.producer, record).number > record.number:
                        self.fail(READ_ONCE, f"{record} is at {where} offset {offset}, after {last[record.producer]}")
                    last[record.producer] = record

    # What disks do

    def written(self, machine: Machine, path: str, data: bytes) -> None:
        if path.startswith(METADATA):
            return
        named = OPEN_LOG.fullmatch(path)
        for record in self.records.found_in(data):
            if not record.written and named and len(data) >= HEADER_BYTES:
                self._appended(machine, record, named, parse_header(data).partition_leader_epoch)
            elif named and machine.number not in record.written and self._is_no_member(machine, named):
                record.spare.add(machine.number)
            if machine.number not in record.written or machine.number in record.lost:
                record.at_risk.add(machine.number)
            record.written.add(machine.number)
            record.lost.discard(machine.number)
            if (machine.number, path) in self.unsyncable and self._world.plan.fsync != "batch":
                self.records.lose(machine, [record])

    def _is_no_member(self, machine: Machine, named: re.Match[str]) -> bool:
        """Whether this is the log of an open segment, and the machine isn't among its members."""
        topic = self.image.topics.get(bytes.fromhex(named[1]))
        opened = topic and topic.partitions[int(named[2])].open
        return bool(opened) and opened.id == int(named[3]) and machine.node_id not in opened.members

    def _appended(self, machine: Machine, record: Sent, named: re.Match[str], epoch: int) -> None:
        """Check that the first node to write a record is the live leader of the open segment."""
        topic, index, segment_id = self.image.topics[bytes.fromhex(named[1])], int(named[2]), int(named[3])
        node_id, opened = machine.node.node_id, topic.partitions[index].open
        what = f"appends {record} to {topic.name}/{index}:{segment_id} in epoch {epoch}"
        machine.note(what)
        self._world.record_appended(machine)
        # a node that stops ends its own session, and may append until it has learned that this took effect
        if not (self._world.faults.may_be_misjudged(machine) or machine.node.is_stopping):
            if not self.image.is_live(node_id):
                self.fail(LEASE, f"node {node_id} {what}")
            if (opened.id, opened.leader) != (segment_id, node_id):
                self.fail(ONE_LEADER, f"node {node_id} {what}, but the image has {opened}")
        if (leader := self._leaders.setdefault(((topic.name, index), epoch), node_id)) != node_id:
            self.fail(EPOCHS, f"node {node_id} {what}, as node {leader} did")

    def synced(self, machine: Machine, path: str, data: bytearray) -> None:
        if not path.startswith(METADATA):
            for record in self.records.found_in(data):
                record.synced.add(machine.number)
                record.at_risk.discard(machine.number)
            for record in self._before_damage.pop((machine.number, path), ()):
                record.synced.add(machine.number)
            if path.startswith(f"{TOPICS}/journal") and any(self._before_damage.values()):
                self._journal_synced(machine, data)

    def _journal_synced(self, machine: Machine, data: bytearray) -> None:
        """Count the records that the journal has copied from a log after damage had erased their marks."""
        for log in journal_files.journaled_logs(journal_files._scan(bytes(data)).frames).values():
            unsynced = self._before_damage.get((machine.number, log.place(None, TOPICS)[1]), {})
            for record, position in list(unsynced.items()):
                if any(0 <= position - run.position < len(run.data) for run in log.runs):
                    record.synced.add(machine.number)
                    del unsynced[record]

    def will_be_damaged(self, machine: Machine, path: str) -> None:
        """Let the file's next sync count for the records that it has now, even if the damage erases their marks."""
        content = machine.disk.content(path) or b""
        for record in self.records.found_in(content):
            if machine.number not in record.synced:
                self._before_damage.setdefault((machine.number, path), {})[record] = content.find(record.mark.encode())

    def sync_failed(self, machine: Machine, path: str) -> None:
        machine.note(f"fails to sync {path}")
        self.losers.add(machine)
        self.unsyncable.add((machine.number, path))
        if not path.startswith(METADATA) and self._world.plan.fsync != "batch":
            # a log's first sync ends with that of its folder, and fails as a whole
            logs = [file for name, file in machine.disk.files(path) if OPEN_LOG.fullmatch(name) and path != TOPICS]
            self.records.lose(machine, [each for file in logs[-1:] for each in self.records.found_in(file.cached)])
            self.records.lose(machine, [each for each in self.records.all if machine.number in each.at_risk])

    def lost_power(self, machine: Machine) -> None:
        """Account for a power cut. It excuses lost records only if the fsync policy acknowledges before the sync."""
        for _, file in machine.disk.files(TOPICS):
            for record in self.records.found_in(file.stable):
                record.synced.add(machine.number)
        if self._world.plan.fsync != "batch":
            self.losers.add(machine)
            logs = (file.cached for path, file in machine.disk.files(TOPICS) if path.endswith(".log"))
            kept = {record.number for content in logs for record in self.records.found_in(content)}
            gone = [each for each in self.records.all if machine.number in each.at_risk or each.number not in kept]
            self.records.lose(machine, gone)

    def destroyed(self, machine: Machine, paths: list[str], *, is_wiped: bool) -> None:
        """A fault is about to destroy these files."""
        self.losers.add(machine)
        self.damaged.setdefault(machine.number, set()).update(paths)
        if is_wiped:
            self._unregistered.add(machine.number)
        contents = b"".join(machine.disk.content(path) for path in paths)
        self.records.lose(machine, self.records.all if is_wiped else list(self.records.found_in(contents)))

    def removed(self, machine: Machine, path: str) -> None:
        """After a node has removed, renamed or truncated a file or folder, check that it still has its segments."""
        if path.startswith(TOPICS) and (path.endswith(".log") or "." not in path):
            self.check_holder(machine, path)

    def check_holder(self, machine: Machine, below: str = "") -> None:
        """Check that the machine has each segment that it is a holder of, if the log's path starts with ``below``."""
        for topic, index, partition in self.image.partitions():
            for segment in partition.sealed:
                if machine.node_id in segment.holders and (path := log_path(topic, index, segment)).startswith(below):
                    self._check_replica(machine, path, segment)

    def check_store(self) -> None:
        for topic, index, partition in self.image.partitions() if self.image.store.folder else ():
            for segment in filter(attrgetter("stored_key"), partition.sealed):
                content = self._world.bucket.objects.get(segment.stored_key, b"")[: segment.size_bytes]
                expected = self._contents.get(log_path(topic, index, segment), content)
                if len(content) != segment.size_bytes or content != expected:
                    self.fail(
                        STORED, f"it has {len(content)} bytes, or other bytes, for {topic.name}/{index} {segment}"
                    )

    def has_copy(self, machine: Machine, path: str, segment: SealedSegment) -> bool:
        content = (machine.disk.content(path) or b"")[: segment.size_bytes]
        return len(content) == segment.size_bytes and content == self._contents.get(path, content)

    def _check_replica(self, machine: Machine, path: str, segment: SealedSegment) -> None:
        is_excused = path in self.damaged.get(machine.number, ()) or machine.number in self._unregistered
        is_excused |= self._world.damage.has_harmed(machine, path)
        if not is_excused and not machine.is_retired and not self.has_copy(machine, path, segment):
            size = len(machine.disk.content(path) or b"")
            self.fail(HOLDERS, f"{machine} has {size} bytes of {path}, or other bytes, for {segment}")

    # What the cluster decides

    def watch(self, machine: Machine, node: Node) -> None:
        node.image.subscribe(partial(self._applied, machine, node))
        load = node.image.load_in_steps

        def load_snapshot(snapshot: bytes) -> Any:
            machine.note("loads a snapshot")
            self._world.statistics.snapshots_installed += machine.is_serving
            return load(snapshot)

        node.image.load_in_steps = load_snapshot

    def _applied(self, machine: Machine, node: Node, change: MetadataChange) -> None:
        index = change.index
        command = change.command
        if machine.node is not node or isinstance(command, ImageReplaced):
            return
        machine.node_id = node.node_id
        self._machines[node.node_id] = machine
        if index <= self._index and node.image is not self.image:
            return
        self._index, self.image = index, node.image
        self._world.command_applied(index, command)
        self.check_store()
        if isinstance(command, RegisterNode):
            registered = self._machines[command.node_id] = self._world.machine_at(command.listeners[0].host)
            registered.node_id = command.node_id
            self._unregistered.discard(registered.number)
        for topic, place, partition in self.image.partitions():
            if partition.summary != summarize(partition.sealed, partition.open.first_offset):
                self.fail("a chain's summary is current", f"{topic.name}/{place} after {command}")
            sealed, opened = self._chains.get((topic.name, place), ({}, partition.open))
            if any(one.end_offset > other.first_offset for one, other in pairwise(partition.sealed)):
                self.fail(READ_ONCE, f"segments of {topic.name}/{place} overlap: {partition.sealed}")
            for segment in partition.sealed:
                if (before := sealed.get(segment.id)) is not segment and before != segment:
                    if before is not None and segment.first_offset < before.first_offset and segment.epochs:
                        before = self._merged(sealed.values(), before, segment)
                    self._check_sealed(topic, place, before, segment)
            if partition.open.id == opened.id and partition.open.dropped_members != opened.dropped_members:
                self._check_drop(partition)
            elif partition.open is not opened and partition.open != opened:
                self._rolled_over((topic.name, place), opened, partition.open)
            self._chains[topic.name, place] = {segment.id: segment for segment in partition.sealed}, partition.open

    def _check_drop(self, partition: PartitionImage) -> None:
        if len(partition.open.members) < max(2, self._world.plan.min_insync):
            self.fail(ENOUGH_REPLICAS, f"a drop has left {partition.open}")

    def _merged(self, sealed: Iterable[SealedSegment], last: SealedSegment, new: SealedSegment) -> SealedSegment:
        """Check a merged segment's epochs, and return the last piece with the offsets of them all."""
        self._world.statistics.merges += 1
        pieces = [each for each in sealed if each.id <= last.id and each.end_offset > new.first_offset]
        old_spans = [span for piece in pieces for span in piece.spans]
        for span in new.epochs:
            own = [each for each in old_spans if each.epoch == span.epoch]
            if not own or span[1:] != (own[0].first_offset, own[-1].end_offset):
                self.fail(SEALED_COUNTS, f"{pieces} have become {new}")
        return replace(last, first_offset=pieces[0].first_offset)

    def _rolled_over(self, where: Where, old: OpenSegment, new: OpenSegment) -> None:
        if new.first_offset < self._promised(where).end and self._may_have_lost_markers(old):
            self.records.shake(where)
        self._promised(where).is_shaky = False
        self._world.statistics.rollovers += 1
        self._world.statistics.moves += old.leader != new.leader
        if (end := self._promised(where).end) > new.first_offset:
            self.fail(KEEPS_OFFSET, f"{where} is sealed at {new.first_offset}, but {end} records were promised")

    def _may_have_lost_markers(self, segment: OpenSegment) -> bool:
        """Whether so many of the segment's replicas have lost data that a transaction marker may be gone."""
        losers = [node_id for node_id in segment.members if self._machines[node_id] in self.losers]
        return self._world.plan.has_transactions and len(losers) >= self._world.plan.min_insync

    def _check_sealed(self, topic: TopicImage, index: int, old: SealedSegment | None, new: SealedSegment) -> None:
        path = log_path(topic, index, new)
        if old is not None and (old.first_offset, old.end_offset) != (new.first_offset, new.end_offset):
            self.fail(SEALED_COUNTS, f"{old} has become {new}")
        is_new_log = old is None or old.generation != new.generation
        if is_new_log and new.size_bytes and len(new.holders) < self._world.plan.min_insync:
            self.fail(ENOUGH_REPLICAS, f"{topic.name}/{index} has {new}")
        for node_id in new.holders if new.size_bytes else ():
            machine = self._machines[node_id]
            if machine.node_id == node_id and (is_new_log or node_id not in old.holders):  # else it was replaced
                damaged = self.damaged.setdefault(machine.number, set())
                if machine.number in self._unregistered or self._awaits_tails(machine, topic, index, new):
                    damaged.add(path)
                elif self.has_copy(machine, path, new) or not self._world.faults.has_rotted(machine, path):
                    damaged.discard(path)
                if path not in damaged and not self._world.damage.has_harmed(machine, path):
                    self._check_replica(machine, path, new)
                    self._check_content(machine, (topic.name, index), path, new)

    def _awaits_tails(self, machine: Machine, topic: TopicImage, index: int, segment: SealedSegment) -> bool:
        """Whether a damaged journal has left a log short, or with a hole under a tail. Repair follows the seal."""
        journals = (f"{TOPICS}/journal-{number}" for number in (0, 1))
        if not any(self._world.damage.has_harmed(machine, journal) for journal in journals):
            return False

        path = log_path(topic, index, segment)
        tails = [tail for tail in topic.partitions[index].tails if tail.segment_id == segment.id]
        if not self.has_copy(machine, path, segment):
            return any(tail.end_position == segment.size_bytes for tail in tails)

        content = machine.disk.content(path)
        objects = self._world.bucket.objects
        return any(
            objects[tail.stored_key][: tail.size_bytes] != content[tail.position : tail.end_position]
            for tail in tails
            if tail.stored_key in objects
        )

    def _is_kept_in_journal(self, machine: Machine, path: str, content: bytes) -> bool:
        """After a log's sync has failed, the journal keeps those of its records that the log lacks."""
        if (machine.number, path) not in self.unsyncable:
            return False
        paths = [path, *(name for name, _ in machine.disk.files(TOPICS) if name.startswith(f"{TOPICS}/journal"))]
        kept = {each for name in paths for each in self.records.found_in(machine.disk.durable(name) or b"")}
        return kept.issuperset(self.records.found_in(content))

    def _check_content(self, machine: Machine, where: Where, path: str, segment: SealedSegment) -> None:
        if self.found is not None:
            return
        content = bytes(machine.disk.content(path)[: segment.size_bytes])
        durable = machine.disk.durable(path) or b""
        if not durable.startswith(content) and not self._is_kept_in_journal(machine, path, content):
            self.fail(HOLDERS, f"{machine} has synced {len(durable)} bytes, or other bytes, of {where} {segment}")
        if path not in self._contents:
            self._contents[path] = content
            try:
                if where in self.records.promised and not where[0].startswith("_"):
                    self.read(where, segment.first_offset, content, "sealed", segment.end_offset)
            except KafkaError as error:
                self.fail(HOLDERS, f"{machine} holds damaged bytes for {where} {segment}: {error}")
