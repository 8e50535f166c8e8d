"""A cluster whose users delete, purge, restore and erase topics, while its nodes and its store fail.

The model remembers what each deletion has taken. A restore must bring back exactly that, and in the end the store must
have no object that the metadata doesn't need.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import Any
from unittest.mock import patch

from simulation.brokers.disk import TOPICS
from simulation.brokers.mistakes import Edit, _edited
from simulation.brokers.store_users import MARK, TRANSACTION_MS, Cluster, User, committed_batches
from simulation.brokers.store_world import Plot, StoreMistake, StoreWorld
from simulation.events import US_PER_S
from simulation.violations import Violation

from walrusmq.broker.object_store.scans import objects_of
from walrusmq.broker.replication.seals import Seal, Seals
from walrusmq.cli.topics.undo import choose
from walrusmq.protocol.errors import ErrorCode, NotEnoughReplicas
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.delete_topics import ERASE, LIST, RESTORE, DeleteTopicsRequest, UndoRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)

RETURNS = "a restore brings back each acknowledged record at its offset"
GONE = "deleted records aren't served"
NEEDED = "no object that a topic or a restore point needs is removed"
CLEARED = "no object or file is left behind for good"

ACTIONS = (
    "write", "transact", "delete", "delete", "delete_in_transactions", "purge", "purge_all", "purge_and_fail_seal",
    "lower_retention", "undo",
    "undo", "undo", "undelete", "undelete", "erase", "outage", "crash", "stumble", "store_outage", "wait",
)  # fmt: skip
MAX_PURGES = 8
"""Fewer than a partition keeps."""


@dataclass(eq=False)
class Life:
    """A topic, from its creation until it is erased."""

    name: str
    topic_id: bytes
    owed: set[bytes] = field(default_factory=set)
    """What it had at its deletion."""
    purges: list[set[bytes]] = field(default_factory=list)


class Operator(User):
    """Asks until the cluster has done it. ``is_done`` settles the requests whose answers were lost."""

    async def insist(self, request: Any, version: int, is_done: Callable[[], object]) -> None:
        while not is_done():
            await self.ask_any(request, version)
            await self.back_off()

    async def ask_undo(self, undo: UndoRequest) -> Any:
        return (await self.ask_any(DeleteTopicsRequest(undo=undo, timeout_ms=2_000), 6)).undo

    async def set_retention(self, text: str) -> None:
        name = self._line.topic
        change = AlterableConfig(name="retention.ms", config_operation=0, value=text)
        resource = AlterConfigsResource(resource_type=2, resource_name=name, configs=[change])
        await self.insist(
            IncrementalAlterConfigsRequest(resources=[resource]),
            1,
            lambda: self._line.image.topics_by_name[name].configs.get("retention.ms") == text,
        )

    async def purge(self) -> None:
        topic = DeleteRecordsTopic(name=self._line.topic, partitions=[DeleteRecordsPartition(offset=-1)])
        request = DeleteRecordsRequest(topics=[topic], timeout_ms=2_000)
        await self._ask_leader(request, 2, lambda answer: answer.topics[0].partitions[0])

    async def restore(self, life: Life, name: str) -> None:
        """Undo the topic's last deletion, as the command does."""
        before_ms = self._line.image.topics[life.topic_id].restored_ms
        while self._line.image.topics[life.topic_id].restored_ms == before_ms:
            found = await self.ask_undo(UndoRequest(action=LIST, name=life.name))
            found.topics = [topic for topic in found.topics if topic.topic_id == life.topic_id]
            if found.topics and self._line.image.topics[life.topic_id].restored_ms == before_ms:
                chosen = choose(found, life.name, None)
                self.note(str(await self.ask_undo(UndoRequest(action=RESTORE, name=name, restored=chosen))))
            await self.back_off()

    async def read_offsets(self, found: dict[int, bytes]) -> None:
        """Like `read`, from the log start on."""
        offset, end = 0, 1
        while offset < end:
            wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 16)
            topics = [FetchTopic(topic=self._line.topic, partitions=[wanted])]
            request = FetchRequest(max_wait_ms=100, min_bytes=1, isolation_level=1, topics=topics)
            part = await self._ask_leader(request, 11, lambda answer: answer.responses[0].partitions[0])
            if part.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                offset = self._line.image.topics_by_name[self._line.topic].partitions[0].log_start_offset
                end = offset + 1
                continue

            end = part.high_watermark
            for batch, is_shown in committed_batches(part):
                offset = max(offset, batch.header.last_offset + 1)
                if is_shown:
                    found[batch.header.last_offset] = batch.records[0].value


class UndoWorld(StoreWorld):
    """One seed. `run` raises Violation if a promise is broken."""

    option = " --undo"

    def __init__(self, seed: int, *, plot: Plot | None = None, minutes: int | None = None, **more: Any) -> None:
        super().__init__(seed, plot=plot, **more)
        if plot is None:
            actions = self._chance.choices(ACTIONS, k=self._chance.randint(6, 12) + 30 * (minutes or 0))
            self.plot = self.plot._replace(actions=tuple(actions), nodes=self._chance.choice([1, 3]), fsync="batch")
        self.restore_ms = 604_800_000
        self._deleted: list[Life] = []
        self._erased: set[bytes] = set()
        self._offsets: dict[bytes, set[int]] = {}
        """Where each record was seen first. A retry may have stored it twice."""

        delete = self.bucket.delete

        async def checked_delete(keys: Sequence[str]) -> None:
            self._needed.update(set(keys) & self._named_keys())
            await delete(keys)

        self._needed: set[str] = set()
        self.bucket.delete = checked_delete

    def _named_keys(self) -> set[str]:
        if not any(machine.node for machine in self.clusters[0].machines):
            return set()
        chains = (chain for _, _, chain in self.clusters[0].image.partitions())
        return {segment.stored_key for chain in chains for page in objects_of(chain) for segment in page}

    def _check_records(self, cluster: Cluster) -> None:
        if self._needed:
            raise Violation(NEEDED, str(sorted(self._needed)))

        found: dict[int, bytes] = {}
        self._do(Operator(self, cluster).read_offsets(found), RETURNS)
        self.statistics.records_read += len(found)
        marks = set(found.values())
        if lost := cluster.owed - marks:
            raise Violation(RETURNS, f"{cluster.topic} lacks {sorted(lost)}")
        if strange := marks & set().union(*self._life.purges) or marks - cluster.known:
            raise Violation(GONE, f"{cluster.topic} serves {sorted(strange)}")

        for mark in marks:
            offsets = {offset for offset, value in found.items() if value == mark}
            if self._offsets.setdefault(mark, offsets) != offsets:
                raise Violation(RETURNS, f"{mark} has moved from {self._offsets[mark]} to {offsets}")

    def _calm(self) -> None:
        """Everything that can still be restored is, and then everything is erased."""
        (cluster,) = self.clusters
        self.trace.note("world", "calm from here on")
        self.wait(cluster)
        for life in [self._life, *self._deleted]:
            if life is not self._life:
                self._bring_back(cluster, life, f"topic-{next(self.numbers)}")
            while life.purges:
                self.undo(cluster)
        self._check_records(cluster)

        self.delete(cluster)
        self.purge(cluster)
        self.erase(cluster)
        self.run_until(lambda: next(self._leftovers(cluster), None), CLEARED, US_PER_S // 2)
        self._check_records(cluster)
        for machine in self.in_service:
            machine.process.report_lost_errors()
        self.run_for(0)

    def _leftovers(self, cluster: Cluster) -> Iterator[str]:
        named = self._named_keys()
        for key, content in self.bucket.objects.items():
            if ("/segments/" in key or "/tails/" in key) and key not in named:
                yield f"nothing names {key}"
            if self._erased.intersection(MARK.findall(content)):
                yield f"{key} has erased records"
        for machine in cluster.machines:
            for path, file in machine.disk.files(TOPICS):
                if path.endswith(".log") and self._erased.intersection(MARK.findall(file.cached)):
                    yield f"{machine} has erased records in {path}"

    def _bring_back(self, cluster: Cluster, life: Life, name: str) -> None:
        self._require_point(cluster, life)
        self._do(Operator(self, cluster).restore(life, name), RETURNS)
        self._deleted.remove(life)
        self._life, life.name = life, name
        cluster.topic, cluster.owed = name, life.owed
        self._check_records(cluster)
        self.write(cluster)

    def _require_point(self, cluster: Cluster, life: Life) -> None:
        topic = cluster.image.topics.get(life.topic_id)
        if topic is None or len(topic.partitions[0].points) < len(life.purges):
            raise Violation(RETURNS, f"{life.name} has lost a restore point")

    def _hide(self, cluster: Cluster) -> None:
        life = self._life
        request = DeleteTopicsRequest(topic_names=[life.name], timeout_ms=2_000)
        self._do(Operator(self, cluster).insist(request, 4, lambda: cluster.image.topic(life.topic_id) is None))
        life.owed = cluster.owed
        self._deleted.append(life)

    def _create(self, cluster: Cluster, name: str) -> None:
        configs = [CreatableTopicConfig(name="walrus.segment.entries", value=str(self.plot.segment_entries))]
        topic = CreatableTopic(name=name, num_partitions=1, replication_factor=-1, configs=configs)
        request = CreateTopicsRequest(topics=[topic])
        self._do(Operator(self, cluster).insist(request, 7, lambda: cluster.image.topic(name)))
        self._life = Life(name, cluster.image.topics_by_name[name].id)
        cluster.topic, cluster.owed = name, set()
        self.write(cluster)

    def _note_purge(self, cluster: Cluster) -> None:
        self._life.purges.append(cluster.owed)
        cluster.owed = set()
        self._check_records(cluster)
        self.write(cluster)

    # The actions

    def new_topic(self, cluster: Cluster) -> None:
        self._create(cluster, "orders")

    def wait(self, _: Cluster) -> None:
        """Long enough for the sweeper to delete what it considers unused."""
        self._pause(10)

    def store_outage(self, cluster: Cluster) -> None:
        """The store is gone, and a topic is deleted before its last records are there."""
        self.bucket.is_gone = True
        self.write(cluster)
        self.delete(cluster)
        self._pause(3)
        self.bucket.is_gone = False

    def delete(self, cluster: Cluster) -> None:
        """A producer then creates the topic again."""
        self._hide(cluster)
        self._create(cluster, cluster.topic)

    def delete_in_transactions(self, cluster: Cluster) -> None:
        """The transactions that commit after the deletion count too."""

        async def together() -> None:
            with suppress(TimeoutError):  # a writer that still looks for the topic mustn't find the next one
                async with asyncio.timeout(4):
                    await asyncio.gather(*(User(self, cluster).transact() for _ in range(3)))

        writers = self.spawn(together())
        self._pause(self._chance.uniform(0.3, 1.2))
        self._hide(cluster)
        self.run_until(lambda: not writers.done(), RETURNS, 50_000)
        self._pause(2 * TRANSACTION_MS / 1000)
        if hanging := cluster.image.topics[self._life.topic_id].partitions[0].open.transactions:
            raise Violation(RETURNS, f"the deleted topic still has {hanging}")
        self._create(cluster, cluster.topic)

    def purge(self, cluster: Cluster, quiet_s: float = 0) -> None:
        if len(self._life.purges) < MAX_PURGES:
            self.write(cluster)
            self._check_records(cluster)
            self._do(Operator(self, cluster).purge())
            self._pause(quiet_s)
            self._note_purge(cluster)

    def purge_all(self, cluster: Cluster) -> None:
        """Nothing is written afterwards, so retention seals a segment whose records are all deleted."""
        self.purge(cluster, quiet_s=3)

    def purge_and_fail_seal(self, cluster: Cluster) -> None:
        """Only the retry of a seal may discard the segment."""
        gather = Seals._gather_holders
        failed = set()

        async def fail_once(seals: Seals, seal: Seal, needed: int) -> list[int]:
            holders = await gather(seals, seal, needed)
            if (key := (seal.topic_id, seal.sealed.id)) not in failed:
                failed.add(key)
                raise NotEnoughReplicas("a follower has answered too late")
            return holders

        with patch.object(Seals, "_gather_holders", fail_once):
            self.purge_all(cluster)

    def lower_retention(self, cluster: Cluster) -> None:
        """Retention deletes all records, bit by bit, before anybody notices."""
        if len(self._life.purges) < MAX_PURGES:
            self.write(cluster)
            self._check_records(cluster)
            self._do(Operator(self, cluster).set_retention("1000"))

            def has_records() -> bool:
                chain = cluster.image.topics[self._life.topic_id].partitions[0]
                last = max(max(self._offsets[mark]) for mark in cluster.owed)
                return chain.log_start_offset <= last

            self.run_until(has_records, GONE)
            self._do(Operator(self, cluster).set_retention("-1"))
            self._note_purge(cluster)

    def undo(self, cluster: Cluster) -> None:
        """Undo the present topic's last purge."""
        if self._life.purges:
            self._require_point(cluster, self._life)
            self._do(Operator(self, cluster).restore(self._life, cluster.topic), RETURNS)
            cluster.owed |= self._life.purges.pop()
            self._check_records(cluster)

    def undelete(self, cluster: Cluster) -> None:
        """Bring a deleted topic back: beside the present one, or in its place."""
        if self._deleted:
            life = self._chance.choice(self._deleted)
            if life.name == cluster.topic and self._chance.random() < 0.7:
                self._hide(cluster)
                self._bring_back(cluster, life, life.name)
            else:
                self._bring_back(cluster, life, f"topic-{next(self.numbers)}")

    def erase(self, cluster: Cluster) -> None:
        name = cluster.topic
        request = DeleteTopicsRequest(undo=UndoRequest(action=ERASE, name=name), timeout_ms=2_000)

        def is_erased() -> bool:
            image = cluster.image
            return name not in image.hidden_topics and not image.topics_by_name[name].partitions[0].points

        self._do(Operator(self, cluster).insist(request, 6, is_erased))
        for life in [life for life in self._deleted if life.name == name]:
            self._deleted.remove(life)
            self._erased.update(life.owed, *life.purges)
        self._life.purges.clear()


UNDO_MISTAKES = (
    StoreMistake(
        "a purged open segment is discarded at its seal",
        Plot(("purge_and_fail_seal", "undo"), nodes=3, upload_ms=1_000, segment_entries=1_000),
        RETURNS,
        (Edit("broker.replication.seals:Seals.roll_over", " and not known.keeps_open", ""),),
    ),
    StoreMistake(
        "a restore point keeps no segment",
        Plot(("purge_all", "undo")),
        RETURNS,
        (Edit("broker.metadata.image_parts:PartitionImage.move_log_start", "self.keeps(segment)", "False"),),
    ),
    StoreMistake(
        "the sweeper overlooks deleted topics",
        Plot(("delete", "wait")),
        NEEDED,
        (
            Edit(
                "broker.object_store.sweeper:Sweeper._sweep",
                "self._image.topics.values()",
                "self._image.visible_topics()",
            ),
            Edit(
                "broker.object_store.snapshots:Snapshots.find_unprotected_keys",
                "if not keys:\n            return []",
                "if True:\n            return keys",
            ),
            Edit("broker.object_store.scans:partition_at", "image.topics.get(topic_id)", "image.topic(topic_id)"),
        ),
    ),
)


def play_plot(plot: Plot, edits: tuple[Edit, ...] = ()) -> tuple[str, str]:
    """Run a plot with these edits. Returns the check that fails and its text, or empty strings."""
    with ExitStack() as stack:
        for edit in edits:
            stack.enter_context(_edited(edit.function, [edit]))
        try:
            UndoWorld(0, plot=plot).run()
        except Violation as violation:
            return violation.check, str(violation)
    return "", ""
