"""Random transactions among rollovers, crashes, compaction and retention: a consumer gets what a simple model says.

The model is the list of everything that was appended. It works out what is committed from the markers alone.
"""

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from support.nodes.embedded import Wire
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.seeds import seeds
from support.segments.segment_stores import acknowledged
from support.segments.transactional_log import end, fetch_committed, write
from support.waiting import until

from walrusmq.broker.compaction import compaction_rounds
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.follower import follower_log
from walrusmq.segments.leader import partition_reads, rollover_thresholds
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log import indexes
from walrusmq.segments.log.transactions import Aborts, Transactions
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.sealed import compaction, merging

pytestmark = pytest.mark.slow

PRODUCERS = 3
KEYS = 4
STEPS = 90
PLAIN = -1
COMMIT, ABORT = b"commit", b"abort"


class Entry(NamedTuple):
    offset: int
    producer_id: int
    key: bytes | None
    """None for a marker."""
    value: bytes


def outcome(entries: list[Entry], end_offset: int) -> tuple[list[Entry], dict[int, int]]:
    """The committed records before an offset, and where each transaction that is open there began."""
    committed: list[Entry] = []
    pending: dict[int, list[Entry]] = {}
    for entry in (each for each in entries if each.offset < end_offset):
        if entry.key is None:
            ended = pending.pop(entry.producer_id, [])
            committed += ended if entry.value == COMMIT else []
        elif entry.producer_id == PLAIN:
            committed.append(entry)
        else:
            pending.setdefault(entry.producer_id, []).append(entry)
    return sorted(committed), {producer_id: records[0].offset for producer_id, records in pending.items()}


class History:
    def __init__(self, nodes: Nodes, seed: int, copies: int) -> None:
        self.nodes, self.chance, self.copies = nodes, random.Random(seed), copies
        self.is_compacted = bool(seed % 2)
        self.is_merged = seed % 4 == 1
        self.keys = 10 * KEYS if self.is_merged else KEYS
        self.entries: list[Entry] = []
        self.values = 0

    async def run(self) -> None:
        policy = "compact" if self.is_merged else "compact,delete" if self.is_compacted else "delete"
        assigned = range(1, self.copies + 1)
        await self.nodes.create(*assigned, cleanup_policy=policy, retention_ms="-1", delete_retention_ms="0")
        steps = {self.write: 30, self.end: 22, self.roll: 9, self.check: 8, self.restart: 3, self.trim: 1}
        steps[self.compact] = 6 * self.is_compacted
        for step in self.chance.choices(list(steps), list(steps.values()), k=STEPS):
            await step(await self.partition())
        for producer_id in range(PRODUCERS):
            await self.end(await self.partition(), producer_id)
        for step in self.check, self.roll, self.compact, self.check:
            await step(await self.partition())

    async def partition(self) -> Partition:
        def led() -> Partition | None:
            partition = self.nodes.leader.led.get("t", 0) if self.nodes.partition().open.leader in self.nodes else None
            return partition if partition is not None and partition.is_open else None

        await until(led)
        return led()

    async def write(self, partition: Partition) -> None:
        producer_id, key = self.chance.randrange(PLAIN, PRODUCERS), b"%d" % self.chance.randrange(self.keys)
        values = [b"%d" % (self.values + each) for each in range(self.chance.randint(1, 3))]
        self.values += len(values)
        if producer_id == PLAIN:
            now_ms = partition.resources.clock.now_ms()
            batch = encode_batch([Record(at, now_ms, key, value) for at, value in enumerate(values)])
            appended = partition.append(memoryview(bytearray(batch)), now_ms)
        else:
            appended = write(partition, producer_id, *values, key=key)
        self.entries += [Entry(at, producer_id, key, value) for at, value in enumerate(values, appended.base_offset)]

    async def end(self, partition: Partition, producer_id: int | None = None) -> None:
        producer_id = self.chance.randrange(PRODUCERS) if producer_id is None else producer_id
        is_commit = self.chance.random() < 0.5
        appended = end(partition, producer_id, is_commit=is_commit, bumps_epoch=producer_id == 0)
        self.entries.append(Entry(appended.base_offset, producer_id, None, COMMIT if is_commit else ABORT))
        self.check_stable_offset(partition)

    async def roll(self, partition: Partition) -> None:
        await self.nodes.leader.rollovers.begin(
            partition, RolloverReason.MANUAL, self.chance.choice(sorted(self.nodes))
        )

    async def trim(self, partition: Partition) -> None:
        offset = self.chance.randint(
            partition.log_start_offset, (partition.log_start_offset + partition.high_watermark) // 2
        )
        await self.nodes.leader.proposer.propose(MoveLogStart(topic_id=partition.topic_id, log_start_offset=offset))

    async def compact(self, partition: Partition) -> None:
        await self.nodes.leader.partitions.cleaner.compact_all()

    async def restart(self, partition: Partition) -> None:
        """End the leader. Appends that aren't acknowledged yet may be lost, and so may its index files."""
        nodes, node_id, safe = self.nodes, self.nodes.leader.node_id, partition.high_watermark
        how = self.chance.choice(["stop", "kill", "power"])
        if how == "stop":
            await nodes.pop(node_id).stop()
        else:
            await nodes.kill(node_id, loses_power=how == "power")
        for path in sorted(nodes.folder.glob(f"{node_id}/topics/*/*.aborts")):
            if self.chance.random() < 0.3:
                nodes.disks[node_id].unlink(str(path))
        await nodes.start(node_id)
        await until(lambda: len({node.image.applied_index for node in nodes.values()}) == 1)
        if self.copies > 1:
            await until(lambda: len(nodes.partition().open.members) == self.copies)
            await nodes.has_members(*nodes.partition().open.members)
        end_offset = (await self.partition()).log_end_offset
        assert end_offset >= safe
        self.entries = [each for each in self.entries if each.offset < end_offset]

    def check_stable_offset(self, partition: Partition) -> tuple[list[Entry], int]:
        committed, opened = outcome(self.entries, partition.high_watermark)
        stable = max(min(opened.values(), default=partition.high_watermark), partition.log_start_offset)
        assert partition.last_stable_offset == stable, "the last stable offset is wrong"
        return [each for each in committed if each.offset < stable], stable

    async def check(self, partition: Partition) -> None:
        assert await acknowledged(partition, partition.log_end_offset) is None
        committed, stable = self.check_stable_offset(partition)
        partition.load()
        for producer_id in range(PRODUCERS):
            markers = sum(each.producer_id == producer_id and each.key is None for each in self.entries)
            assert partition.producers.closed_number(producer_id) == markers - 1
        start = partition.log_start_offset
        async with await Wire.to(self.nodes.leader) as wire:
            for offset in start, self.chance.randint(start, stable):
                records = await fetch_committed(wire, offset, self.chance.choice([1, 300, 1 << 20]))
                found = [(record.offset, record.value) for record in records]
                expected = [each for each in committed if each.offset >= offset]
                if self.is_compacted:
                    newest = set({each.key: each for each in expected}.values())
                    expected = [each for each in expected if each in newest or (each.offset, each.value) in found]
                assert found == [(each.offset, each.value) for each in expected], "a reader gets other records"


@pytest.fixture(autouse=True)
def small_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 300)
    monkeypatch.setattr(follower_log, "CHECKPOINT_INTERVAL_BYTES", 300)
    monkeypatch.setattr(indexes, "INDEX_INTERVAL_BYTES", 200)
    monkeypatch.setattr(merging, "MIN_PIECES", 2)


async def run_history(folder: Path, seed: int, count: int = 1, copies: int = 1) -> None:
    async with replicated_topic(folder, count, log_cleaner_backoff_ms=10**6, replica_rejoin_ms=0) as nodes:
        await History(nodes, seed, copies).run()


@pytest.mark.parametrize("seed", seeds(3, 200))
async def test_a_single_node_shows_exactly_the_committed_records(tmp_path: Path, seed: int) -> None:
    await run_history(tmp_path, seed)


@pytest.mark.parametrize("copies", [1, 3])
@pytest.mark.parametrize("seed", seeds(0, 30, 101))
async def test_a_cluster_shows_exactly_the_committed_records(tmp_path: Path, seed: int, copies: int) -> None:
    await run_history(tmp_path, seed + (copies == 1), 3, copies)


def _always(value: Any) -> Callable[..., Any]:
    return lambda *arguments: value


MISTAKES = {
    "a marker counts before it is synced": (Transactions, "_settle", lambda self, _: setattr(self, "_ending", None)),
    "a rollover forgets open transactions": (Transactions, "still_open", _always(())),
    "a checkpoint forgets transactions": (Transactions, "encode", _always(b"")),
    "aborts in later segments are not named": (partition_reads, "_aborts_after", _always([])),
    "aborts before the fetch offset are named": (
        Aborts, "overlapping", lambda self, _, end: [each for each in self if each.first_offset < end]
    ),
    "compaction takes aborted records for committed": (compaction.Outcomes, "is_aborted", _always(False)),
    "compaction overlooks aborts in later segments": (compaction_rounds, "crossing_aborts", _always(Aborts())),
}  # fmt: skip


@pytest.mark.parametrize("mistake", MISTAKES)
async def test_the_histories_catch_a_planted_mistake(
    tmp_path_factory: pytest.TempPathFactory, mistake: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run_all() -> None:
        for seed in range(1, 40, 2):
            await run_history(tmp_path_factory.mktemp("history"), seed)

    monkeypatch.setattr(*MISTAKES[mistake])
    check = "the last stable offset is wrong" if MISTAKES[mistake][0] is Transactions else "a reader gets other records"
    with pytest.raises(AssertionError, match=check):
        await run_all()
