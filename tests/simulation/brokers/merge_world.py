"""A compacted partition whose tiny segments are merged, while operators stop nodes, put backups back and restore.

The seed draws a *plot*: a short sequence of such actions. After each, a consumer reads the whole partition.
"""

import sys
from dataclasses import replace
from itertools import pairwise
from typing import Any, NamedTuple
from unittest.mock import patch

from simulation.brokers.disk import DATA, METADATA, TOPICS, Folder
from simulation.brokers.machine import Machine
from simulation.brokers.mistakes import Edit, planted
from simulation.brokers.store_users import Cluster, User
from simulation.brokers.store_world import URL, Plot, StoreWorld
from simulation.brokers.world import STARTS, TIDY
from simulation.statistics import Statistics
from simulation.violations import Violation
from support.nodes.restores import decoded_snapshot

from walrusmq.broker.compaction import cleaner
from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import offset_for_leader_epoch as epochs
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Record, decode_batches, encode_batch
from walrusmq.segments.rollover_reason import RolloverReason

KEYS_KEPT = "no key is lost or revived"
ONCE = "no offset is doubled, or changes its record"
EPOCH_ENDS = "an epoch ends after its last record, and before the next epoch's first"
MERGED = "small segments are merged"
FRESH = "a restore has all that was acknowledged before the time that it promises"

TOPIC = "table"
SEALED_MS = 2_000
"""While the table is busy, each record's segment is sealed within this time."""


class Entry(NamedTuple):
    """A record as a consumer sees it. Its timestamp is unique."""

    key: bytes
    value: bytes | None
    timestamp: int


class _TableUser(User):
    async def create(self, configs: dict[str, str]) -> None:
        given = [CreatableTopicConfig(name=name, value=value) for name, value in configs.items()]
        topic = CreatableTopic(name=TOPIC, num_partitions=1, replication_factor=-1, configs=given)
        done = ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS
        while (await self.ask_any(CreateTopicsRequest(topics=[topic]), 7)).topics[0].error_code not in done:
            await self.back_off()

    async def put(self, entries: list[Entry]) -> None:
        for entry in entries:
            data = encode_batch([Record(0, entry.timestamp, entry.key, entry.value)])
            topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=data)])
            request = ProduceRequest(acks=-1, timeout_ms=2_000, topic_data=[topic])
            part = await self._ask_leader(request, 9, lambda answer: answer.responses[0].partition_responses[0])
            self.world.log[part.base_offset] = self.world.latest[entry.key] = entry
            self.world.history.append((self.world.clients.now_ms(), entry))
            self.world.statistics.acknowledged += 1

    async def read_table(self, found: dict[int, tuple[Entry, int]]) -> None:
        """Collect each record and its epoch, by offset."""
        offset, end = 0, 1
        while offset < end:
            wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 16)
            request = FetchRequest(max_wait_ms=500, min_bytes=1, topics=[FetchTopic(topic=TOPIC, partitions=[wanted])])
            part = await self._ask_leader(request, 11, lambda answer: answer.responses[0].partitions[0])
            end = part.high_watermark
            for batch in decode_batches(bytes(part.records or b"")):
                if batch.header.last_offset < offset:
                    raise Violation(ONCE, f"offset {batch.header.last_offset} comes after {offset - 1}")
                offset = batch.header.last_offset + 1
                for each in () if batch.header.is_control else batch.records:
                    entry = Entry(each.key, each.value, each.timestamp)
                    found[each.offset] = entry, batch.header.partition_leader_epoch

    async def check_epochs(self, last_offsets: dict[int, int]) -> None:
        for epoch, last_offset in last_offsets.items():
            wanted = epochs.OffsetForLeaderPartition(partition=0, leader_epoch=epoch)
            request = epochs.OffsetForLeaderEpochRequest(
                topics=[epochs.OffsetForLeaderTopic(topic=TOPIC, partitions=[wanted])]
            )
            end = (await self._ask_leader(request, 3, lambda answer: answer.topics[0].partitions[0])).end_offset
            found: dict[int, tuple[Entry, int]] = {}
            await self.read_table(found)
            later = [offset for offset, (_, other) in found.items() if other > epoch]
            if not last_offset < end <= min(later, default=end):
                raise Violation(EPOCH_ENDS, f"epoch {epoch} ends at {end}: it has {last_offset}, and not {later[:1]}")

    async def check_time(self, offset: int, entry: Entry, epoch: int) -> None:
        """Look a record up by its time. Compaction may have removed it by now, and a retry may have doubled it."""
        wanted = ListOffsetsPartition(partition_index=0, timestamp=entry.timestamp)
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=TOPIC, partitions=[wanted])])
        part = await self._ask_leader(request, 6, lambda answer: answer.topics[0].partitions[0])
        if part.timestamp != entry.timestamp:
            raise Violation(KEYS_KEPT, f"the search for {entry} at offset {offset} finds {part}")
        if part.offset == offset and part.leader_epoch != epoch:
            raise Violation(EPOCH_ENDS, f"offset {offset} has epoch {epoch}, and the search finds {part}")


async def _begin_epoch(machine: Machine) -> None:
    await machine.node.rollovers.begin(machine.node.led.get(TOPIC, 0), RolloverReason.RECOVERY)


class MergeWorld(StoreWorld):
    """One seed. `run` raises Violation if a promise is broken. A plot with a restore has a store."""

    option = " --merges"

    def __init__(self, seed: int, *, plot: Plot | None = None, minutes: int | None = None, **more: Any) -> None:
        """Each of ``minutes`` adds thirty actions."""
        super().__init__(seed, **more)
        self.plan, chance = replace(self.plan, min_merged=3), self._chance
        nodes, has_store = chance.choice([1, 1, 3]), chance.random() < 0.35
        special = ("restore",) * 4 if has_store else BACKUPS if nodes == 1 else ("outage", "only_pieces")
        actions = chance.choices(["write", "restart", "crash", *special], k=chance.randint(3, 5) + 30 * (minutes or 0))
        if nodes > 1 and not has_store and chance.random() < 0.5:
            actions.append("old_records")  # last, since a lost segment stops compaction while its holder is down
        if has_store and chance.random() < 0.8:
            actions.append(chance.choice(["restore_busy", "restore_after_outage"]))  # last, since tombstones expire
        self.plot = plot or Plot(
            tuple(actions),
            nodes,
            chance.choice([None, 0]),
            chance.choice([0, 0, 3_000]),
            upload_ms=chance.choice([0, 300]),
        )
        self.has_store = any(action.startswith("restore") for action in self.plot.actions)
        self.log: dict[int, Entry] = {}
        """Every record that was acknowledged, by offset."""
        self.latest: dict[bytes, Entry] = {}
        self.history: list[tuple[int, Entry]] = []
        """Every record with the time of its acknowledgement."""
        self._doubtful: set[bytes] = set()
        """The keys whose last record may be lost, because a backup lacks it."""
        self._lost_from = sys.maxsize
        """Segments that end after this offset may be lost, because a backup lacks them."""
        self._may_lack_segments = False
        """Whether only a part of a folder was put back. Each later backup lacks the segments that went missing then."""
        self._last_offsets: dict[int, int] = {}
        """By epoch, the last offset that a consumer has seen."""

    def settings(self, machine: Machine) -> dict[str, object]:
        given = super().settings(machine) | {"log.cleaner.backoff.ms": 300}
        given["allow.incomplete.backup"] = self._may_lack_segments
        unused = () if self.has_store else ("remote.", "log.local.")
        return {name: value for name, value in given.items() if not name.startswith(unused)}

    def run(self) -> Statistics:
        with patch.object(cleaner, "RETRY_AFTER_FAILURE_S", 1.0):
            return super().run()

    def turmoil(self) -> None:
        for action in self.plot.actions:
            self.trace.note("world", action)
            self.statistics.faults[action.replace("_", " ")] += 1
            getattr(self, action)(self.clusters[0])
            self._check_table(self.clusters[0])

    def _calm(self) -> None:
        (cluster,) = self.clusters
        self.trace.note("world", "calm from here on")
        if self.plot.nodes == 1 or "old_records" not in self.plot.actions:
            self._merge(cluster)
        self._pause(4)  # until the tombstones have expired
        self._check_table(cluster)
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)
        self.run_until(lambda: self._pieces_left(cluster), TIDY)
        for machine in self.in_service:
            machine.process.report_lost_errors()
        self.run_for(0)

    def _pieces_left(self, cluster: Cluster) -> list[str]:
        partition = cluster.image.topics_by_name[TOPIC].partitions[0]
        ids = {each.id for each in (*partition.sealed, partition.open)}
        paths = (path for machine in cluster.machines for path, _ in machine.disk.files(self._folder(cluster)))
        return [path for path in paths if path.endswith(".log") and int(path.rpartition("/")[2][:10]) not in ids]

    def _folder(self, cluster: Cluster) -> str:
        return f"{TOPICS}/{cluster.image.topics_by_name[TOPIC].id.hex()}-0"

    def _lacks_replicas(self, cluster: Cluster) -> list[object]:
        if self.has_store:
            return [each for each in cluster.segments() if not each.stored_key]
        lost = self._lost_from
        kept = (
            each for each in cluster.segments() if (each.first_offset + 1 if each.epochs else each.end_offset) <= lost
        )
        return [each for each in kept if len(each.holders) < len(cluster.machines)]

    def _check_table(self, cluster: Cluster) -> None:
        user, found = _TableUser(self, cluster), {}
        self._do(user.read_table(found), KEYS_KEPT)
        self.statistics.records_read += len(found)
        segments = cluster.segments()
        if any(one.end_offset > other.first_offset for one, other in pairwise(segments)):
            raise Violation(ONCE, f"segments overlap: {segments}")
        table = {}
        for offset, (entry, epoch) in found.items():
            if self.log.get(offset, entry) != entry or entry not in self.log.values():
                raise Violation(ONCE, f"offset {offset} has {entry}, and had {self.log.get(offset)}")
            table[entry.key] = entry
            self._last_offsets[epoch] = max(offset, self._last_offsets.get(epoch, 0))
        for key in self._doubtful:
            self.latest[key] = table.get(key, Entry(key, None, 0))
        self._doubtful.clear()
        for key, entry in self.latest.items():
            if (table[key].value if key in table else None) != entry.value:
                raise Violation(KEYS_KEPT, f"{key} should be {entry}, and is {table.get(key)}")
        self._do(user.check_epochs(self._last_offsets), EPOCH_ENDS)
        staying = [(at, *each) for at, each in found.items() if each[0].value and self.latest[each[0].key] == each[0]]
        for each in self._chance.sample(staying, min(3, len(staying))):
            self._do(user.check_time(*each), KEYS_KEPT)

    def _await_snapshots(self) -> None:
        if self.has_store:
            super()._await_snapshots()

    def _merge(self, cluster: Cluster) -> None:
        """Write until the partition's last small segments have been merged."""
        partition = cluster.image.topics_by_name[TOPIC].partitions[0]
        open_id = partition.open.id
        for _ in range(40):
            self.write(cluster)
            self._pause(0.7)
            if any(each.epochs and each.id >= open_id for each in cluster.segments()):
                self.statistics.merges += 1
                return
        raise Violation(MERGED, f"{cluster.machines} has {cluster.segments()}")

    def _stop(self, *machines: Machine) -> None:
        for machine in machines:
            machine.kill()

    def _start(self, *machines: Machine) -> None:
        for machine in machines:
            machine.start()
        self.run_until(self._not_serving, STARTS)

    def _put_back(self, machine: Machine, path: str, folder: Folder) -> None:
        machine.note(f"gets the backup of {path}")
        self._may_lack_segments |= path != DATA
        machine.disk.change((path, folder))
        machine.disk.persist(lambda _: True)

    def _doubt_since(self, before: dict[bytes, Entry]) -> None:
        """The records since then may be lost, and with them the ends of their epochs."""
        self._doubtful |= {key for key, entry in self.latest.items() if before.get(key) != entry}
        self._last_offsets.clear()

    # The actions

    def new_topic(self, cluster: Cluster) -> None:
        # A restore may lose a deletion that is newer than its snapshot, if the tombstone has expired since.
        configs = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "walrus.segment.entries": "2"}
        configs["delete.retention.ms"] = "86400000" if self.has_store else "3500"
        cluster.topic = TOPIC
        self._do(_TableUser(self, cluster).create(configs))
        self.write(cluster)
        self._await_snapshots()

    def write(self, cluster: Cluster) -> None:
        """Most keys are new, so that segments stay. The other records replace or delete a key."""
        entries = []
        for _ in range(self._chance.randint(3, 7)):
            number, kind = next(self.numbers), self._chance.random() if self.latest else 0
            key = b"key %d" % number if kind < 0.65 else self._chance.choice(list(self.latest))
            entries.append(Entry(key, b"<record %d>" % number if kind < 0.85 else None, 1_000 + number))
        self._do(_TableUser(self, cluster).put(entries))

    def restart(self, cluster: Cluster) -> None:
        """The leader is killed, which begins a new epoch. The next merge spans both."""
        self.write(cluster)
        leader = cluster.image.topics_by_name[TOPIC].partitions[0].open.leader
        machine = next(each for each in cluster.machines if each.node_id == leader)
        machine.lose_power()
        self._start(machine)
        if len(cluster.machines) == 1:  # a single node begins a new epoch only after damage
            machine.process.create_task(_begin_epoch(machine))
        self._merge(cluster)

    def crash(self, cluster: Cluster) -> None:
        """A machine loses power between two of its next calls to the disk, which are mostly compaction's."""
        for _ in range(3):
            self.write(cluster)
            machine = self._chance.choice(cluster.machines)
            machine.doom(self._chance.randrange(60), machine.lose_power)
            self._pause(1)
            machine.lose_power()
            self._start(machine)

    def outage(self, cluster: Cluster) -> None:
        """A node is down during a merge, and comes back with the pieces."""
        self.write(cluster)
        self._stop(machine := self._chance.choice(cluster.machines))
        self._merge(cluster)
        self._start(machine)
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)

    def only_pieces(self, cluster: Cluster) -> None:
        """Like `outage`, but the merged logs are unreadable when the node returns. It must keep its pieces."""
        self.write(cluster)
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)
        leader = cluster.image.topics_by_name[TOPIC].partitions[0].open.leader
        away = next(each for each in cluster.machines if each.node_id != leader)
        self._stop(away)
        self._merge(cluster)
        self._pause(4)  # until the others have removed their pieces
        lost = [each for each in cluster.segments() if each.epochs and away.node_id not in each.holders]
        folder, others = self._folder(cluster), [each for each in cluster.machines if each is not away]
        paths = [f"{folder}/{each.id:010}-{each.generation}.log" for each in lost]
        hidden = [(each, path, each.disk.find(path)) for each in others for path in paths]
        needed = Cluster([away]).on_disks() & {each.value for each in self.latest.values()}
        for machine, path, _ in hidden:
            machine.disk.change((path, None))
        self._start(away)
        self._pause(5)
        if gone := sorted(needed - cluster.on_disks()):
            raise Violation(KEYS_KEPT, f"{away} has removed the last replicas of {gone}")
        self._stop(*others)
        for machine, path, file in hidden:
            machine.disk.change((path, file))
        self._start(*others)
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)

    def old_records(self, cluster: Cluster) -> None:
        """Every node gets a backup of its partition from before a merge, and keeps its metadata."""
        self.write(cluster)
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)
        self._lost_from = min(self._lost_from, cluster.segments()[-1].end_offset if cluster.segments() else 0)
        before, backups = dict(self.latest), [each.disk.copy(TOPICS) for each in cluster.machines]
        self._merge(cluster)
        self._stop(*cluster.machines)
        for machine, backup in zip(cluster.machines, backups, strict=True):
            self._put_back(machine, TOPICS, backup)
        self._doubt_since(before)
        self._start(*cluster.machines)

    def old_metadata(self, cluster: Cluster) -> None:
        """A backup has the metadata from before some merges, and the records from after them."""
        (machine,) = cluster.machines
        self.write(cluster)
        backup = machine.disk.copy(METADATA)
        for _ in range(self._chance.randint(1, 2)):
            self._chance.choice([self._merge, self.restart])(cluster)
        self._stop(machine)
        self._put_back(machine, METADATA, backup)
        self._start(machine)

    def old_folder(self, cluster: Cluster) -> None:
        """The whole data folder is copied at some moment, and put back after the next merge."""
        (machine,) = cluster.machines
        self.write(cluster)
        self._pause(self._chance.uniform(0, 0.6))
        before, backup = dict(self.latest), machine.disk.copy(DATA)
        self._merge(cluster)
        self._stop(machine)
        self._put_back(machine, DATA, backup)
        self.latest = before
        self._last_offsets.clear()
        self._start(machine)

    def restore(self, cluster: Cluster) -> None:
        """All disks are lost. The newest snapshot may be from before a merge, and the pieces' objects may be gone."""
        self.write(cluster)
        self._await_snapshots()
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)
        self._await_snapshots()
        objects, pieces = dict(self.bucket.objects), cluster.segments()
        for _ in range(self._chance.randint(1, 2)):
            self._chance.choice([self._merge, self.restart])(cluster)
        self._pause(1)
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)
        end_offset, named = cluster.segments()[-1].end_offset, {each.stored_key for each in cluster.segments()}
        folder, wholes = cluster.image.store.folder, [each for each in cluster.segments() if each.epochs]
        pieces = [
            each for each in pieces if any(one.first_offset <= each.first_offset < one.end_offset for one in wholes)
        ]
        for machine in cluster.machines:
            machine.is_retired = True
            machine.kill("is lost with its disk")
        if is_late := self._chance.random() < 0.7:
            for key in [key for key in self.bucket.objects if "/snapshots/" in key]:
                del self.bucket.objects[key]
            self.bucket.objects.update({key: data for key, data in objects.items() if key not in self.bucket.objects})
        for key in [key for key in self.bucket.objects if "/segments/" in key and key not in named]:
            is_swept = is_late and key.startswith(folder) and key not in objects
            if is_swept and self._chance.random() < 0.5:
                del self.bucket.objects[key]
        for key in [each.stored_key for each in pieces if each.stored_key not in named and self._chance.random() < 0.2]:
            self.bucket.objects.pop(key, None)
        self._doubtful |= {entry.key for offset, entry in self.log.items() if offset >= end_offset}
        self._last_offsets = {epoch: min(at, end_offset - 1) for epoch, at in self._last_offsets.items()}
        unsealed = {offset: self.log[offset] for offset in self.log if offset >= end_offset}
        self.clusters = [new := Cluster([], TOPIC, given={"restore": URL})]
        new.instead = new.given
        self._add_machine(new).start()
        self.run_until(self._not_serving, KEYS_KEPT)  # it refuses to start if records are missing
        self._check_table(new)
        for offset in unsealed:  # their offsets may be used again
            if offset >= new.image.topics_by_name[TOPIC].partitions[0].open.first_offset:
                del self.log[offset]

    def restore_busy(self, cluster: Cluster) -> None:
        """All disks are lost while compaction rewrites segments faster than the store takes them."""
        before = self._slow_down_store(cluster)
        self._keep_writing(cluster, 16)

        chosen = self._snapshots(cluster)[0]  # with the newest, later objects could make up for what it lacks
        self._restore_as_of(cluster, chosen, before, promised_ms=_taken_ms(chosen))

    def restore_after_outage(self, cluster: Cluster) -> None:
        """The store refuses uploads for a while, and a node may restart. A snapshot may be stale, if it says so."""
        before = self._slow_down_store(cluster)
        self._keep_writing(cluster, 4)

        self.bucket.refused = self._chance.choice(["/segments/", "/segments/", "s/", ""])
        self._keep_writing(cluster, self._chance.choice([2, 10]))
        if self._chance.random() < 0.5:
            machine = self._chance.choice(cluster.machines)
            machine.lose_power()
            self._start(machine)
        self._keep_writing(cluster, 3)

        self.bucket.refused = ""
        self._keep_writing(cluster, self._chance.choice([0, 2, 6, 12]))

        chosen = self._chance.choice(self._snapshots(cluster)[-2:])
        stale = decoded_snapshot(self.bucket.objects[chosen])[0].description.stale_partitions
        promised_ms = stale[0].as_of_ms if stale else _taken_ms(chosen)
        self._restore_as_of(cluster, chosen, before, promised_ms)

    def _slow_down_store(self, cluster: Cluster) -> dict[bytes, Entry]:
        """Also let tombstones expire soon. Returns the table, which all snapshots have from now on."""
        before = dict(self.latest)
        self.history.clear()

        configs = [NamedValue(name="delete.retention.ms", value="1500")]
        command = SetConfigs(resource_type=ResourceType.TOPIC, name=TOPIC, configs=configs)
        machine = cluster.machines[0]
        machine.process.create_task(machine.node.proposer.propose(command))

        self.write(cluster)
        self.run_until(lambda: self._lacks_replicas(cluster), KEYS_KEPT)
        self._pause(5)
        self.bucket.rewrite_s = self._chance.choice([1.5, 4.0])
        return before

    def _keep_writing(self, cluster: Cluster, seconds: int) -> None:
        for _ in range(2 * seconds):
            self.write(cluster)
            self._pause(0.45)

    def _restore_as_of(self, cluster: Cluster, snapshot: str, before: dict[bytes, Entry], promised_ms: int) -> None:
        for machine in cluster.machines:
            machine.is_retired = True
            machine.kill("is lost with its disk")
        self.bucket.rewrite_s = 0.0

        given = {"restore": f"{URL}/{snapshot}", "restore.ignore": self._folders()}
        new = Cluster([], TOPIC, given=given, instead=given)
        self.clusters = [new]
        self._add_machine(new).start()
        self.run_until(self._not_serving, KEYS_KEPT)

        found: dict[int, tuple[Entry, int]] = {}
        self._do(_TableUser(self, new).read_table(found), KEYS_KEPT)
        table = {entry.key: entry.value for entry, _ in found.values()}
        for key, values in self._values_since(before, promised_ms).items():
            if table.get(key) not in values:
                raise Violation(FRESH, f"{snapshot} gives {table.get(key)} for {key}, and not one of {values}")

        self._doubt_since({})
        end_offset = new.image.topics_by_name[TOPIC].partitions[0].open.first_offset
        self.log = {offset: entry for offset, entry in self.log.items() if offset < end_offset}
        self.log |= {offset: entry for offset, (entry, _) in found.items() if offset not in self.log}

    def _values_since(self, before: dict[bytes, Entry], promised_ms: int) -> dict[bytes, list[bytes | None]]:
        """The values that each key has had since that time. The record before it may have been in the open segment."""
        owed_count = sum(acknowledged_ms < promised_ms - SEALED_MS for acknowledged_ms, _ in self.history) - 1
        values = {key: [entry.value] for key, entry in before.items()}
        for number, (_, entry) in enumerate(self.history):
            if number < owed_count:
                values[entry.key] = []
            values.setdefault(entry.key, [None]).append(entry.value)
        return values


def _taken_ms(snapshot: str) -> int:
    return int(snapshot.rpartition("-")[2])


BACKUPS = ("old_records", "old_metadata", "old_metadata", "old_folder")


class MergeMistake(NamedTuple):
    name: str
    plot: Plot
    check: str
    edits: tuple[Edit, ...]


MERGE_MISTAKES = (
    MergeMistake(
        "snapshots keep an old copy of a busy table",
        Plot(("restore_busy",)),
        FRESH,
        (
            Edit("broker.object_store.rewrites:_Progress.add_original", "if lacks_object(segment) or", "if True or"),
            Edit("broker.object_store.rewrites:Rewrites.cleaner_limit", "if progress is None:", "if True:"),
            Edit("broker.object_store.snapshots:Snapshots._describe", "stale_partitions=stale", "stale_partitions=[]"),
        ),
    ),
    MergeMistake(
        "a returning node removes its pieces",
        Plot(("only_pieces",), nodes=3),
        KEYS_KEPT,
        (Edit("broker.repair.repair_needs:RepairNeeds.is_any_in_need", "in segments:", "in ():"),),
    ),
    MergeMistake(
        "the last piece stands in for the whole",
        Plot(("old_records",)),
        KEYS_KEPT,
        (Edit("segments.sealed.gathering:sources_of", "segment.epochs or has_other_bounds", "False"),),
    ),
    MergeMistake(
        "a merged log is sealed as one later segment",
        Plot(("old_metadata",) * 2),
        KEYS_KEPT,
        (Edit("segments.restarts.unrecorded:FoundSegments.split_later", "if any(", "if False and any("),),
    ),
    MergeMistake(
        "a merged segment has only its last epoch",
        Plot(("restart",) * 2),
        EPOCH_ENDS,
        (
            Edit(
                "segments.leader.partition_lookups:end_offset_for_epoch",
                "span.first_offset",
                "sealed[place].first_offset",
            ),
        ),
    ),
    MergeMistake(
        "a restore skips a merged object",
        Plot(("restore",) * 2),
        KEYS_KEPT,
        (Edit("broker.restore.later_segments:use_merged", "if not is_wanted:", "if True:"),),
    ),
)


def play_plot(plot: Plot, edits: tuple[Edit, ...] = (), seed: int = 0) -> tuple[str, str]:
    """Run a plot with these edits. Returns the check that fails and its text, or empty strings."""
    with planted(edits):
        try:
            MergeWorld(seed, plot=plot).run()
        except Violation as violation:
            return violation.check, str(violation)
    return "", ""
