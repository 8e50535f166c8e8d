"""Compaction by a running node: what stays, what goes, and what goes wrong."""

import asyncio
import errno
import logging
import os
import shutil
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.metadata.image_check import check_image
from support.nodes.chains import sealed_of
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.sealed_replicas import flip, log_of
from support.timing.clocks import MovedClock
from support.timing.counted_work import CountedFiles, counted
from support.waiting import PATIENCE_S, until
from support.wire.producing import put, put_batch
from support.wire.reading import ask_offset, read_compacted

from walrusmq.broker.compaction import compaction_rounds
from walrusmq.broker.metadata.commands import MoveLogStart, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node
from walrusmq.metrics.catalogue import COMPACTION_FAILURES, COMPACTIONS
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.sealed.compacted_files import CompactedFiles
from walrusmq.segments.segment import SealedSegment

RECORDS_MS = 1_700_000_000_000
SMALL_BYTES = 1000
QUICK = {"monitor_check_ms": 2, "log_cleaner_backoff_ms": 2, "log_cleaner_min_cleanable_ratio": 0}

BECOMES_TRIES = 1000
"""Ten seconds."""

type Entry = tuple[str, str | None]


@asynccontextmanager
async def a_node(folder: Path, *, clock: Any = None, **given: Any) -> AsyncIterator[tuple[Node, Wire]]:
    settings = {**QUICK, **given}
    clock = clock or MovedClock(RECORDS_MS)
    async with running_node(folder, clock=clock, **settings) as node, await Wire.to(node) as wire:
        yield node, wire


def keyed(*entries: Entry, timestamp: int = RECORDS_MS, **how: Any) -> bytes:
    records = [
        Record(offset, timestamp, key.encode(), None if value is None else value.encode())
        for offset, (key, value) in enumerate(entries)
    ]
    return encode_batch(records, **how)


async def put_keyed(wire: Wire, *entries: Entry, topic: str = "t", **how: Any) -> int:
    return await put_batch(wire, keyed(*entries, **how), topic)


async def seal(node: Node, topic: str = "t") -> None:
    """Seal the open segment, however full it is."""
    (partition,) = node.led.by_name[topic].values()
    await node.rollovers.begin(partition, RolloverReason.MANUAL)


async def run_periodic_check(node: Node) -> None:
    """Let the cleaner look at every partition once, and finish what is due."""
    await node.partitions.cleaner._compact_due()


async def compacted(node: Node, rounds: int = 1) -> None:
    """Wait until this many rounds have succeeded since the node started."""
    await until(lambda: node.metrics.compactions >= rounds)


async def set_policy(node: Node, topic: str, policy: str) -> None:
    configs = [NamedValue(name="cleanup.policy", value=policy)]
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name=topic, configs=configs))


async def contents(wire: Wire, topic: str = "t", offset: int = 0) -> list[tuple[int, str, str | None]]:
    return [
        (record.offset, (record.key or b"").decode(), None if record.value is None else record.value.decode())
        for record in await read_compacted(wire, topic, offset=offset)
    ]


async def becomes(wire: Wire, expected: list[tuple[int, str, str | None]]) -> None:
    """Wait until the topic holds exactly the expected records."""
    found = await contents(wire)
    for _ in range(BECOMES_TRIES):
        if found == expected:
            return
        await asyncio.sleep(0.01)
        found = await contents(wire)
    assert found == expected


async def offset_at(wire: Wire, timestamp: int) -> tuple[int, int]:
    """(offset, timestamp) that ListOffsets finds."""
    part = await ask_offset(wire, timestamp)
    return part.offset, part.timestamp


def forget_producers(folder: Path) -> None:
    """Make the next start rebuild the producer state from the logs, as after a crash."""
    for path in folder.rglob("*.producers"):
        path.unlink()
    (folder / "segments.clean").unlink()


def age_files(folder: Path) -> None:
    """Set the modification time of all logs to the timestamp of their records."""
    for path in (folder / "topics").rglob("*.log"):
        os.utime(path, (RECORDS_MS / 1000, RECORDS_MS / 1000))


def logs_in(folder: Path) -> list[str]:
    return sorted(path.name for path in (folder / "topics").rglob("*.log"))


async def test_the_last_value_of_each_key_stays_and_counts_stay_exact(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        for number in range(30):
            await put_keyed(wire, (f"k{number % 3}", str(number)), (f"once-{number % 10}-{number // 10}", "x"))
            if number % 10 == 9:
                before = sealed_of(node, "t")
                await seal(node)
        await put_keyed(wire, ("k0", "open"))
        last = [sealed_of(node, "t")[-1]]
        counts = [(facts.first_offset, facts.end_offset) for facts in [*before, *last]]
        await until(lambda: all(facts.generation for facts in sealed_of(node, "t")))
        values = {key: value for _, key, value in await contents(wire)}
        assert values == {
            "k0": "open", "k1": "28", "k2": "29", **{f"once-{n}-{t}": "x" for n in range(10) for t in range(3)}
        }  # fmt: skip
        # the previous value of k0 stays until the segment with the new one is sealed
        assert [offset for offset, key, _ in await contents(wire) if key.startswith("k")] == [54, 56, 58, 60]
        assert [(facts.first_offset, facts.end_offset) for facts in sealed_of(node, "t")][-1:] == counts[-1:]
        check_image(node.image)
        found = await contents(wire)
    async with a_node(tmp_path) as (node, wire):
        assert await contents(wire) == found


async def test_a_read_at_any_offset_finds_the_next_record(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        for number in range(40):
            await put_keyed(wire, (f"k{number % 4}", str(number)))
            if number % 8 == 7:
                await seal(node)
        await until(lambda: [facts.generation > 0 for facts in sealed_of(node, "t")] == [True])
        everything = [(number, f"k{number % 4}", str(number)) for number in range(36, 40)]
        for offset in range(41):
            assert await contents(wire, offset=offset) == [each for each in everything if each[0] >= offset]


async def test_an_emptied_segment_is_removed_from_the_chain(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        for value in range(5):
            await put_keyed(wire, ("k", str(value)))
            await seal(node)
        await until(lambda: [facts.id for facts in sealed_of(node, "t")] == [5])
        assert node.image.sealed_segment_count == 1
        assert await contents(wire) == [(4, "k", "4")]
        assert await offset_at(wire, -2) == (0, -1), "the log start is unchanged"
        await put_keyed(wire, ("k", "5"))
        await until(lambda: logs_in(tmp_path) == ["0000000005.log", "0000000006.log"])
        check_image(node.image)
    async with a_node(tmp_path) as (node, wire):
        assert await contents(wire) == [(4, "k", "4"), (5, "k", "5")]
        check_image(node.image)


async def test_a_deleted_key_stays_deleted_in_a_backup_taken_during_a_compaction(tmp_path: Path) -> None:
    """The backup has the segments from before the round, and the metadata that says that they are compacted."""
    data, backup = tmp_path / "data", tmp_path / "backup"

    async with a_node(data) as (node, wire):
        await create_topic(wire, "t", retention_ms="-1", delete_retention_ms="1000")
        for value in ("old", None):
            await put_keyed(wire, ("deleted", value), (str(value), "x"))
            await seal(node)
        first = log_of(node)
        shutil.copy(first, backup)
        await set_policy(node, "t", "compact")
        await compacted(node)
        newer = log_of(node)
    newer.unlink()
    shutil.copy(backup, first)
    async with a_node(data, clock=MovedClock(RECORDS_MS + 1000)) as (node, wire):
        await compacted(node)
        assert await contents(wire) == [(1, "old", "x"), (3, "None", "x")]


@pytest.mark.parametrize("retention_ms", [0, 1000])
async def test_a_tombstone_goes_on_time_in_a_quiet_topic_even_after_a_restart(tmp_path, retention_ms):
    clock = MovedClock(RECORDS_MS)
    async with a_node(tmp_path, clock=clock, log_cleaner_backoff_ms=600_000) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact", delete_retention_ms=str(retention_ms))
        await put_keyed(wire, ("a", "1"), ("b", "1"), ("a", None))
        await seal(node)
        await node.partitions.cleaner.compact_all()
    async with a_node(tmp_path, clock=clock, log_cleaner_backoff_ms=600_000) as (node, wire):
        clock.ms += retention_ms - 1
        await node.partitions.cleaner.compact_all()
        assert (node.metrics.compactions, await contents(wire)) == (0, [(1, "b", "1"), (2, "a", None)])
        clock.ms += 1
        for _ in range(2):
            await node.partitions.cleaner.compact_all()
        assert (node.metrics.compactions, await contents(wire)) == (1, [(1, "b", "1")])


@pytest.mark.usefixtures("unsliced")
async def test_unchanged_segments_are_not_written_and_an_idle_check_does_not_look_at_them(tmp_path):
    files, calls = CountedFiles(), []
    async with a_node(tmp_path, files=files, log_cleaner_backoff_ms=600_000, monitor_check_ms=600_000) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact,delete")
        for count in (1, 30):
            for number in range(count):
                await put_keyed(wire, (f"{count}-{number}", "x"))
                await seal(node)
            with counted(files) as work:
                await node.partitions.cleaner.compact_all()
            assert work.disk["pwrite"] < 5, "only the metadata log is written"
            with counted(files) as work:
                await node.partitions.cleaner.compact_all()
            calls.append(work.calls)
        assert node.metrics.compactions == 2
        assert calls[1] <= calls[0]


async def test_a_tombstone_is_removed_exactly_after_delete_retention(tmp_path: Path) -> None:
    clock = MovedClock(RECORDS_MS)
    async with a_node(tmp_path, clock=clock) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact", delete_retention_ms="1000")
        await put_keyed(wire, ("a", "1"), ("b", "1"))
        await put_keyed(wire, ("a", None))
        await seal(node)
        await compacted(node, 1)
        assert await contents(wire) == [(1, "b", "1"), (2, "a", None)]
        clock.ms += 999
        await put_keyed(wire, ("c", "1"))
        await seal(node)
        await compacted(node, 2)
        assert await contents(wire) == [(1, "b", "1"), (2, "a", None), (3, "c", "1")]
        clock.ms += 1
        await put_keyed(wire, ("d", "1"))
        await seal(node)
        await compacted(node, 3)
        assert await contents(wire) == [(1, "b", "1"), (3, "c", "1"), (4, "d", "1")]


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP, Codec.LZ4])
async def test_timestamp_lookups_work_after_compaction(tmp_path: Path, codec: Codec) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        await put_keyed(wire, ("a", "1"), timestamp=RECORDS_MS + 50, codec=codec)
        await put_keyed(wire, ("b", "1"), ("a", "2"), timestamp=RECORDS_MS + 10, codec=codec)
        await put_keyed(wire, ("c", "1"), timestamp=RECORDS_MS + 20, codec=codec)
        await seal(node)
        await compacted(node)
        assert [offset for offset, _, _ in await contents(wire)] == [1, 2, 3]
        assert await offset_at(wire, RECORDS_MS) == (1, RECORDS_MS + 10)
        assert await offset_at(wire, RECORDS_MS + 11) == (3, RECORDS_MS + 20)
        assert await offset_at(wire, RECORDS_MS + 21) == (-1, -1)
        assert await offset_at(wire, -3) == (3, RECORDS_MS + 20)


async def test_producer_sequences_survive_compaction(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        for sequence in range(3):
            await put_keyed(wire, ("k", str(sequence)), producer=Producer(7, 0, sequence))
        await seal(node)
        await put_keyed(wire, ("k", "by another"), producer=Producer(8, 0, 0))
        await seal(node)
        await becomes(wire, [(3, "k", "by another")])
    forget_producers(tmp_path)
    async with a_node(tmp_path) as (node, wire):
        assert await put_keyed(wire, ("k", "2"), producer=Producer(7, 0, 2)) == 2, "a retry"
        assert await put_keyed(wire, ("k", "3"), producer=Producer(7, 0, 3)) == 4


async def test_min_lag_protects_new_records_and_max_lag_overrides_the_dirty_ratio(tmp_path: Path) -> None:
    clock = MovedClock(RECORDS_MS)
    async with a_node(tmp_path, clock=clock, log_cleaner_min_cleanable_ratio=1) as (node, wire):
        await create_topic(
            wire, "t", cleanup_policy="compact", min_compaction_lag_ms="100", max_compaction_lag_ms="100000"
        )
        for value in range(2):
            await put_keyed(wire, ("k", str(value)))
            await seal(node)
        clock.ms += 100_000 - 1
        await run_periodic_check(node)
        assert node.metrics.compactions == 0, "the dirty ratio can never exceed 1"
        await put_keyed(wire, ("k", "young"), timestamp=clock.ms)
        await seal(node)
        clock.ms += 1
        await compacted(node)
        assert await contents(wire) == [(1, "k", "1"), (2, "k", "young")]


async def test_max_lag_goes_by_the_oldest_of_all_dirty_segments(tmp_path: Path) -> None:
    clock = MovedClock(RECORDS_MS + 100_000)
    async with a_node(tmp_path, clock=clock, log_cleaner_min_cleanable_ratio=1) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact", max_compaction_lag_ms="100000")
        for value, timestamp in (("young", clock.ms), ("replayed", RECORDS_MS)):
            await put_keyed(wire, ("k", value), timestamp=timestamp)
            await seal(node)

        await run_periodic_check(node)
        assert node.metrics.compactions == 1


@pytest.mark.parametrize(("ratio", "is_compacted"), [("0.4", True), ("0.6", False)])
async def test_a_log_is_compacted_once_it_exceeds_the_dirty_ratio(
    tmp_path: Path, ratio: str, is_compacted: bool
) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact", min_cleanable_dirty_ratio="0")
        await put_keyed(wire, ("old", "1"))
        await seal(node)
        await compacted(node)
        configs = [NamedValue(name="min.cleanable.dirty.ratio", value=ratio)]
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs))
        await put_keyed(wire, ("new", "1"))  # the same size again, so half of the log is dirty
        await seal(node)

        await run_periodic_check(node)
        assert node.metrics.compactions == (2 if is_compacted else 1)


async def test_compaction_and_retention_both_apply_with_both_policies(tmp_path: Path) -> None:
    clock = MovedClock(RECORDS_MS)
    async with a_node(tmp_path, clock=clock, log_retention_check_interval_ms=2) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact,delete", retention_ms="100000")
        await put_keyed(wire, ("a", "1"), ("b", "1"), producer=Producer(7, 0, 0))
        await seal(node)
        await put_keyed(wire, ("a", "2"), ("b", "2"), timestamp=RECORDS_MS + 50_000)
        await seal(node)
        await becomes(wire, [(2, "a", "2"), (3, "b", "2")])
        assert sealed_of(node, "t")[0].max_timestamp == -1, "only the producer's state is left"
        clock.ms += 150_001
        await until(lambda: node.image.topics_by_name["t"].partitions[0].log_start_offset == 4)
        await until(lambda: logs_in(tmp_path) == ["0000000003.log"])


async def test_a_log_with_too_many_keys_is_compacted_in_several_rounds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction_rounds, "DEFAULT_MAX_KEYS", 4)

    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        for update in range(3):
            for key in range(10):
                await put_keyed(wire, (f"k{key}", str(update)))
            await seal(node)
        await until(lambda: all(facts.first_offset == 20 for facts in sealed_of(node, "t")))
        assert await contents(wire) == [(20 + key, f"k{key}", "2") for key in range(10)]


async def test_a_damaged_partition_is_logged_and_the_others_are_still_compacted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario() -> None:
        async with a_node(tmp_path) as (node, wire):
            for topic in ("bad", "t"):
                await create_topic(wire, topic, cleanup_policy="delete")
                await put_keyed(wire, ("k", "1"), topic=topic)
                await put_keyed(wire, ("k", "2"), topic=topic)
                await seal(node, topic)
            (bad,) = node.led.by_name["bad"].values()
            path = Path(bad.log.folder.path) / "0000000001.log"
            path.unlink()
            path.mkdir()
            for topic in ("bad", "t"):
                await set_policy(node, topic, "compact")
            await compacted(node)
            await until(lambda: node.metrics.compaction_failures > 0)
            assert await contents(wire) == [(1, "k", "2")]
            counted = dict(node.metrics.read())
            assert counted[COMPACTION_FAILURES] == {(): 1}
            assert counted[COMPACTIONS] == {(): 1}
        assert "bad-0 can't be compacted, retrying in 60 s: [Errno " in caplog.text
        assert "Traceback" not in caplog.text

    with caplog.at_level(logging.ERROR):
        await scenario()


@pytest.mark.parametrize("fault", [OSError(errno.EIO, "the disk fails"), RuntimeError("a defect")])
@pytest.mark.traceback
async def test_a_failed_write_is_logged_and_other_partitions_are_still_compacted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, fault: Exception
) -> None:
    compact = CompactedFiles.compact

    def failing(cleaning: CompactedFiles, facts: SealedSegment, *more: Any, **how: Any) -> SealedSegment | None:
        if facts.size_bytes > SMALL_BYTES:
            raise fault
        return compact(cleaning, facts, *more, **how)

    monkeypatch.setattr(CompactedFiles, "compact", failing)

    async def scenario() -> None:
        async with a_node(tmp_path) as (node, wire):
            for topic, value in (("bad", "x" * SMALL_BYTES), ("t", "x")):
                await create_topic(wire, topic, cleanup_policy="compact")
                await put_keyed(wire, ("k", value), topic=topic)
                await put_keyed(wire, ("k", value), topic=topic)
                await seal(node, topic)
            await becomes(wire, [(1, "k", "x")])
            await until(lambda: node.metrics.compaction_failures == 1)
            assert [offset for offset, _, _ in await contents(wire, "bad")] == [0, 1]
        assert f"bad-0 can't be compacted, retrying in 60 s: {fault}" in caplog.text
        assert ("Traceback" in caplog.text) is isinstance(fault, RuntimeError)

    with caplog.at_level(logging.ERROR):
        await scenario()


@pytest.mark.traceback
async def test_the_cleaner_survives_an_unexpected_exception(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    forget_closed = compaction_rounds.CompactionRounds.forget_closed
    faults = [RuntimeError("a defect")]

    def failing(rounds: compaction_rounds.CompactionRounds) -> None:
        if faults:
            raise faults.pop()
        forget_closed(rounds)

    monkeypatch.setattr(compaction_rounds.CompactionRounds, "forget_closed", failing)

    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        await put_keyed(wire, ("k", "1"))
        await seal(node)
        await compacted(node)
    (record,) = [record for record in caplog.records if record.levelno >= logging.ERROR]
    assert record.exc_info
    assert "a compaction round failed" in record.getMessage()


async def test_a_round_tolerates_segments_that_were_deleted_after_it_was_planned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with a_node(tmp_path, log_cleaner_backoff_ms=600_000) as (node, wire):
        topic_id = await create_topic(wire, "t", cleanup_policy="compact")
        for value in range(4):
            await put_keyed(wire, ("k", str(value)), ("k", str(value)), ("once", str(value)))
            await seal(node)
        rounds = node.partitions.cleaner._loaded_rounds()
        (partition,) = node.led.by_name["t"].values()
        rules = partition.config.compaction
        assert rules is not None
        due = await rounds.due(partition, rules)
        assert due is not None
        await node.proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=6))
        await rounds.run(due)
        assert (await contents(wire, offset=6))[-1] == (11, "once", "3")
    assert not any(name.startswith("0000000001-") for name in logs_in(tmp_path))


async def test_a_generation_whose_proposal_timed_out_is_not_reused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the proposal still took effect, the metadata would have the wrong size."""

    async with a_node(tmp_path, log_cleaner_backoff_ms=600_000) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        await put_keyed(wire, ("k", "1"))
        await put_keyed(wire, ("k", "2"))
        await seal(node)
        (partition,) = node.led.by_name["t"].values()
        rules = partition.config.compaction
        assert rules is not None
        rounds = node.partitions.cleaner._loaded_rounds()
        with monkeypatch.context() as patch:
            patch.setattr(node.proposer, "propose", outcome_unknown)
            due = await rounds.due(partition, rules)
            assert due is not None
            first_attempt = node.image.applied_index
            with pytest.raises(RequestTimedOut):
                await rounds.run(due)
            assert f"0000000001-{first_attempt}.log" in logs_in(tmp_path)
        due = await rounds.due(partition, rules)
        assert due is not None
        await rounds.run(due)
        assert sealed_of(node, "t")[0].generation > first_attempt
        assert await contents(wire) == [(1, "k", "2")]


async def outcome_unknown(command: object) -> None:
    raise RequestTimedOut(f"{command} may be in the log, or not")


async def test_a_reader_reaches_the_end_of_a_log_that_compaction_emptied(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="delete")
        await put(wire, b"no key")
        await seal(node)
        await set_policy(node, "t", "compact")
        await compacted(node)
        assert await contents(wire) == []
        await put_keyed(wire, ("k", "1"))
        await seal(node)
        await until(lambda: [facts.id for facts in sealed_of(node, "t")] == [2])
        assert await contents(wire) == [(1, "k", "1")]


async def test_a_single_node_compacts_the_intact_batches_of_a_damaged_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="delete")
        for value in "123":
            await put_keyed(wire, ("k", value))
        await seal(node, "t")
        flip(log_of(node), 7)  # the first batch now claims to be the newest
        await set_policy(node, "t", "compact")
        await until(lambda: node.metrics.compactions)
        assert await contents(wire) == [(2, "k", "3")]
    assert "0000000001.log (t) is damaged" in caplog.text


async def test_a_round_frees_its_keys_in_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    newest = compaction_rounds.NewestOffsets()
    monkeypatch.setattr(compaction_rounds, "NewestOffsets", lambda _: newest)

    async with a_node(tmp_path, log_cleaner_backoff_ms=600_000) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        await put_keyed(wire, ("k", "1"), ("k", "2"))
        await seal(node)
        await node.partitions.cleaner.compact_all()
        await until(lambda: not newest._shards)


async def test_an_abandoned_round_leaves_its_keys_to_the_thread_that_still_uses_them(
    tmp_path: Path, monkeypatch
) -> None:
    has_begun, may_end = threading.Event(), threading.Event()
    worked_off = []

    def collect_slowly(*_: object) -> None:
        has_begun.set()
        may_end.wait(PATIENCE_S)

    monkeypatch.setattr(CompactedFiles, "collect_keys", collect_slowly)
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        await put_keyed(wire, ("a", "1"), ("a", "2"))
        await seal(node)
        await until(has_begun.is_set)

        with monkeypatch.context() as patch:
            patch.setattr(type(node._parts.slicer), "work_off", lambda _, work: worked_off.append(work.__name__))
            await node.partitions.cleaner.abandon()
        may_end.set()

    assert "release_some" not in worked_off
