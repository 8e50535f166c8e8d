"""The leader compacts a segment, and the other holders copy the result."""

import asyncio
import errno
import shutil
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest
from support.nodes.embedded import Wire
from support.nodes.embedded_clusters import again, leading, roll, three_nodes
from support.nodes.replicated_topic import PATIENT, replicated_topic
from support.nodes.sealed_replicas import (
    SETTINGS,
    assign,
    consume,
    content,
    copied,
    copy_if_there,
    create,
    flip,
    holders,
    log_of,
    logs_of,
    sealed,
)
from support.waiting import PATIENCE_S, until
from support.wire.producing import put_batch

from walrusmq.broker.node import Node
from walrusmq.broker.repair.holder_changes import HolderChanges
from walrusmq.broker.repair.replica_reads import LogName, ReplicaReads
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    KafkaStorageError,
    NotEnoughReplicas,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.protocol.records.batch import Record, decode_batches, encode_batch
from walrusmq.segments.log.partition_folder import GAPS, PartitionFolder
from walrusmq.segments.restarts.log_ends import read_log_ends
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.medium

BY_HAND = {**SETTINGS, **PATIENT, "log_cleaner_backoff_ms": 600_000}
UNSCRUBBED = {**BY_HAND, "scrub_bytes_per_second": 0}
KEPT = [b"b1", b"a2", b"c1"]


async def write_three_segments(nodes):
    """Compaction empties the first segment, and shortens the second."""
    await create(nodes, cleanup_policy="compact")
    for values in ([b"a0"], [b"a1", b"b1"], [b"a2", b"c1"]):
        async with await Wire.to(nodes[0]) as wire:
            for value in values:
                batch = encode_batch([Record(0, 1000, value[:1], value)])
                await put_batch(wire, batch)
        await roll(nodes, "t", 1)
    await copied(nodes, 3)


def has_just_the_chain(node):
    return len(sealed(node)) == 2 and logs_of(node) == {log_of(node, each) for each in sealed(node)}


def continues_after_the_gap(node):
    return node.image.topics_by_name["t"].partitions[0].open.first_offset > sealed(node)[-1].end_offset


async def write_keys(nodes: Sequence[Node], keys: bytes) -> None:
    """Seal a segment with a batch for each key."""
    async with await Wire.to(nodes[0]) as wire:
        for key in keys:
            batch = encode_batch([Record(0, 1000, bytes([key]), b"value")])
            await put_batch(wire, batch)
    await roll(nodes, "t", 1)


async def compact_once(nodes: Sequence[Node]) -> None:
    """Leave offsets 0, 1, 3, 4 and 5 in the first segment. The next round removes offset 0."""
    await create(nodes, cleanup_policy="compact")
    await write_keys(nodes, b"abccde")
    await copied(nodes, 3)
    await nodes[0].partitions.cleaner.compact_all()
    await write_keys(nodes, b"a")
    await copied(nodes, 3)
    await until(lambda: all(sealed(node)[0].generation for node in nodes))


def gaps_of(node: Node) -> Path:
    return log_of(node).with_suffix(".gaps")


def offsets_of(node: Node) -> list[int]:
    return [batch.header.base_offset for batch in decode_batches(content(log_of(node)) or b"")]


def move_offset_3_into_the_gap(node: Node) -> None:
    with log_of(node).open("r+b") as log:
        log.seek(sealed(node)[0].size_bytes // 5 * 2)
        log.write((2).to_bytes(8))
    assert offsets_of(node) == [0, 1, 2, 4, 5]


async def test_all_holders_get_the_new_generation_and_remove_the_old_even_one_that_was_down(tmp_path):
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one, two, three = nodes
        await write_three_segments(nodes)
        await three.stop()
        await until(lambda: not one.image.is_live(3))
        await one.partitions.cleaner.compact_all()
        assert holders(one) == [{1, 2}, {1, 2, 3}]
        async with again(three, **BY_HAND) as three:
            await until(lambda: holders(one) == [{1, 2, 3}] * 2 and all(map(has_just_the_chain, (one, two, three))))
            assert content(log_of(one)) == content(log_of(two)) == content(log_of(three))
            assert three.store.names_set_aside() == []
            assert await consume(one, 3) == KEPT


async def test_a_node_that_was_refilled_sets_nothing_aside_when_compaction_empties_a_segment(tmp_path):
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one, _, three = nodes
        await write_three_segments(nodes)
        await three.stop()
        shutil.rmtree(tmp_path / "3" / "topics")
        async with again(three, **BY_HAND) as three:
            await until(lambda: three.metrics.repaired_segments >= 3 and holders(one) == [{1, 2, 3}] * 3)
            await one.partitions.cleaner.compact_all()
            await until(lambda: has_just_the_chain(three))
            assert three.store.names_set_aside() == []


async def test_a_new_generation_does_not_count_with_too_few_replicas(tmp_path, monkeypatch):
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one = nodes[0]
        await write_three_segments(nodes)
        for node in nodes[1:]:
            monkeypatch.setattr(node.store.files, "free_bytes", lambda path: 0)
        with pytest.raises(NotEnoughReplicas, match="its disk has only 0 MB left"):
            await one.partitions.cleaner.compact_all()
        assert (sealed(one)[0].generation, holders(one)[0]) == (0, {1, 2, 3})
        await until(lambda: has_just_the_chain(one))


@pytest.mark.parametrize(("free_mb", "kept"), [(50, {1, 2, 3}), (0, {1, 2})])
async def test_a_holder_with_a_full_disk_keeps_its_replica_if_the_new_generation_fits(
    tmp_path, monkeypatch, free_mb, kept
):
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one, _, three = nodes
        await write_three_segments(nodes)
        monkeypatch.setattr(three.store.files, "free_bytes", lambda path: free_mb << 20)

        await one.partitions.cleaner.compact_all()
        assert sealed(one)[0].generation
        assert holders(one)[0] == kept


async def test_compaction_waits_for_a_live_holder_that_cannot_be_reached(tmp_path, monkeypatch):
    ask = HolderChanges._ask

    async def ask_all_but_three(changes, node_id, request):
        return RequestTimedOut("it can't be reached") if node_id == 3 else await ask(changes, node_id, request)

    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one = nodes[0]
        await write_three_segments(nodes)
        with monkeypatch.context() as patch:
            patch.setattr(HolderChanges, "_ask", ask_all_but_three)
            with pytest.raises(NotEnoughReplicas, match="it can't be reached"):
                await one.partitions.cleaner.compact_all()
        assert (sealed(one)[0].generation, holders(one)[0]) == (0, {1, 2, 3})


@pytest.mark.parametrize("reason", ["it is starting", "no node can be reached"])
async def test_compaction_waits_for_a_holder_that_cannot_copy_just_now(tmp_path, monkeypatch, reason):
    async def fail(*arguments, **keywords):
        raise TransportError("the link is broken")

    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one, _, three = nodes
        await write_three_segments(nodes)
        transfers = three.partitions.repair().transfers
        with monkeypatch.context() as patch:
            if reason == "it is starting":
                patch.setattr(transfers, "is_serving", False)
            else:
                patch.setattr(transfers._replica_reads, "_call_peer", fail)
            with pytest.raises(NotEnoughReplicas, match=reason):
                await one.partitions.cleaner.compact_all()
        assert (sealed(one)[0].generation, holders(one)[0]) == (0, {1, 2, 3})

        await one.partitions.cleaner.compact_all()
        assert sealed(one)[0].generation
        assert holders(one)[0] == {1, 2, 3}


async def test_the_log_that_a_failing_disk_left_of_a_compaction_is_removed_later(tmp_path, monkeypatch):
    def fail(*arguments):
        raise OSError(errno.EIO, "the disk fails")

    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one = nodes[0]
        await create(nodes, cleanup_policy="compact")
        await write_keys(nodes, b"aab")
        await write_keys(nodes, b"c")
        await copied(nodes, 2)
        assert has_just_the_chain(one)

        with monkeypatch.context() as patch:
            patch.setattr("walrusmq.segments.sealed.compacted_files.write_whole", fail)
            patch.setattr(PartitionFolder, "remove_log", fail)
            with pytest.raises(OSError, match="the disk fails"):
                await one.partitions.cleaner.compact_all()
            assert not has_just_the_chain(one)

        await until(lambda: has_just_the_chain(one))
        await one.partitions.cleaner.compact_all()
        assert sealed(one)[0].generation


async def test_an_offset_that_flips_into_a_gap_is_found_in_a_replica_of_the_new_generation(tmp_path):
    async with three_nodes(tmp_path, scrub_bytes_per_second=1 << 35, **BY_HAND) as nodes:
        one, two, _ = nodes
        await write_three_segments(nodes)
        await one.partitions.cleaner.compact_all()
        await until(lambda: has_just_the_chain(two) and sealed(two)[0].generation)
        with log_of(two).open("r+b") as log:
            log.write(sealed(two)[0].first_offset.to_bytes(8))
        await until(lambda: two.store.counters.damaged_replicas and content(log_of(two)) == content(log_of(one)))


@pytest.mark.parametrize("position", [6, 14, 68], ids=["an offset", "an epoch", "a record"])
async def test_the_damage_of_the_leaders_replica_is_not_spread(tmp_path, position):
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one = nodes[0]
        await write_three_segments(nodes)
        damaged = sealed(one)[1]
        flip(log_of(one, damaged), damaged.size_bytes // 2 + position)
        await one.partitions.cleaner.compact_all()
        await until(lambda: sealed(one)[1].version == damaged.version + 2)
        await one.partitions.cleaner.compact_all()
        assert await consume(one, 3) == KEPT


@pytest.mark.parametrize("loss", [Path.unlink, partial(flip, position=20)], ids=["missing", "damaged"])
async def test_a_leader_without_its_gaps_does_not_spread_a_wrong_offset(
    tmp_path: Path, loss: Callable[[Path], None]
) -> None:
    async with three_nodes(tmp_path, **UNSCRUBBED) as nodes:
        one, two, _ = nodes
        await compact_once(nodes)
        for node in (one, two):
            loss(gaps_of(node))
        move_offset_3_into_the_gap(one)
        damaged = sealed(one)[0]
        await one.partitions.cleaner.compact_all()
        assert sealed(one)[0].generation == damaged.generation
        await until(lambda: sealed(one)[0].version == damaged.version + 2)
        await one.partitions.cleaner.compact_all()
        await until(lambda: all(sealed(node)[0].generation > damaged.generation for node in nodes))
        assert [offsets_of(node) for node in nodes] == [[1, 3, 4, 5]] * 3


async def test_a_log_whose_gaps_no_holder_has_is_compacted(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **UNSCRUBBED) as nodes:
        await compact_once(nodes)
        for node in nodes:
            gaps_of(node).unlink()
        await nodes[0].partitions.cleaner.compact_all()
        assert offsets_of(nodes[0]) == [1, 3, 4, 5]


async def test_a_holder_that_is_down_does_not_delay_compaction_if_another_has_the_gaps(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **UNSCRUBBED) as nodes:
        one, two, _ = nodes
        await compact_once(nodes)
        gaps_of(one).unlink()
        await two.stop()
        await until(lambda: not one.image.is_live(2))
        await one.partitions.cleaner.compact_all()
        assert offsets_of(one) == [1, 3, 4, 5]


async def test_a_holder_that_may_have_the_gaps_delays_compaction_until_it_is_replaced(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **UNSCRUBBED) as nodes:
        one, two, three = nodes
        await compact_once(nodes)
        for node in (one, two):
            gaps_of(node).unlink()
        await three.stop()
        await until(lambda: not one.image.is_live(3))
        with pytest.raises(ReplicaNotAvailable, match="node 3"):
            await one.partitions.cleaner.compact_all()
        await assign(one, 2)
        await until(lambda: holders(one) == [{1, 2}] * 2)
        await one.partitions.cleaner.compact_all()
        assert offsets_of(one) == [1, 3, 4, 5]


@pytest.mark.parametrize("error", [TransportError, KafkaStorageError])
async def test_a_live_holder_that_cannot_send_the_gaps_delays_compaction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    async with three_nodes(tmp_path, **UNSCRUBBED) as nodes:
        one, read = nodes[0], ReplicaReads.read
        await compact_once(nodes)
        gaps_of(one).unlink()

        async def read_all_but_gaps(self: ReplicaReads, node_id: int, log: LogName, file: str, *part: int) -> bytes:
            if file == GAPS:
                raise error("no gaps")
            return await read(self, node_id, log, file, *part)

        with monkeypatch.context() as broken:
            broken.setattr(ReplicaReads, "read", read_all_but_gaps)
            with pytest.raises(ReplicaNotAvailable, match="no gaps"):
                await one.partitions.cleaner.compact_all()
        await one.partitions.cleaner.compact_all()
        assert offsets_of(one) == [1, 3, 4, 5]


async def test_a_backup_whose_files_were_compacted_after_its_metadata_was_copied_has_every_key(tmp_path):
    back_up = partial(shutil.copytree, copy_function=copy_if_there)
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        await write_three_segments(nodes)
        # For a second, a node's note may still call a segment open that the compaction is about to remove.
        await until(lambda: not any(read_log_ends(node.files, node.store.folder) for node in nodes))
        for node in nodes:
            ignored = shutil.ignore_patterns("topics", "lock", "segments.*")
            back_up(node.settings.data_dir, tmp_path / f"backup-{node.node_id}", ignore=ignored)
        await nodes[0].partitions.cleaner.compact_all()
        await until(lambda: all(map(has_just_the_chain, nodes)))
        for node in nodes:
            back_up(Path(node.settings.data_dir, "topics"), tmp_path / f"backup-{node.node_id}" / "topics")
    for node in nodes:
        shutil.rmtree(node.settings.data_dir)
        (tmp_path / f"backup-{node.node_id}").rename(node.settings.data_dir)
    async with AsyncExitStack() as stack:
        nodes = await asyncio.gather(*(stack.enter_async_context(again(node, **BY_HAND)) for node in nodes))
        await until(lambda: all(holders(node)[1:3] == [{1, 2, 3}] * 2 and sealed(node)[1].generation for node in nodes))
        await until(lambda: all(map(continues_after_the_gap, nodes)))  # that failover may choose any leader
        assert await consume(leading(nodes, "t"), 3) == KEPT


async def test_a_new_leader_continues_where_the_last_has_stopped(tmp_path):
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        one, two, _ = nodes
        await write_three_segments(nodes)
        for _ in range(2):
            await one.partitions.cleaner.compact_all()
        assert one.metrics.compactions == 1
        await roll(nodes, "t", 2)
        await until(lambda: two.led.get("t", 0) is not None and holders(two) == [{1, 2, 3}] * 2)
        await two.partitions.cleaner.compact_all()
        assert two.metrics.compactions == 0
        assert await consume(two, 3) == KEPT


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_segment_that_is_lost_does_not_stop_the_compaction_of_the_others(tmp_path, count, is_removed):
    async with replicated_topic(tmp_path, count, log_cleaner_backoff_ms=10**7) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        for key, repeats in ((b"a", 1), (b"b", 5)):
            for _ in range(repeats):
                await nodes.put(b"value", key=key)
            await nodes[1].rollovers.begin(nodes[1].led.get("t", 0), RolloverReason.MANUAL)
        nodes.log_path(1).unlink() if is_removed else flip(nodes.log_path(1), 66)
        async with asyncio.timeout(PATIENCE_S):
            while not nodes.partition().sealed[-1].generation:
                await nodes[1].partitions.cleaner.compact_all()
                await asyncio.sleep(0)
        assert nodes.partition().sealed[0].end_offset == 1, "the metadata keeps it, since its file may be put back"
        await nodes.pop(1).stop()
        await nodes.start(1)
        assert await nodes.read() == {5: b"value"}


async def write_segment(nodes, *pairs, timestamp=1000):
    async with await Wire.to(nodes.leader) as wire:
        for key, value in pairs:
            batch = encode_batch([Record(0, timestamp, key, value)])
            await put_batch(wire, batch)
    await nodes.leader.rollovers.begin(nodes.leader.led.get("t", 0), RolloverReason.MANUAL)


async def test_a_lost_segment_that_is_put_back_revives_no_deleted_key(tmp_path):
    async def compact_often():
        for _ in range(4):
            await write_segment(nodes, (b"b", b"other"))
            await nodes[1].partitions.cleaner.compact_all()

    async with replicated_topic(tmp_path, 1, log_cleaner_backoff_ms=10**7) as nodes:
        await nodes.create(1, cleanup_policy="compact", delete_retention_ms="0", min_cleanable_dirty_ratio="0")
        await write_segment(nodes, (b"a", b"deleted"))
        await write_segment(nodes, (b"a", None))
        path = nodes.log_path(1)
        backup = path.read_bytes()
        path.unlink()
        await compact_often()
        await nodes.pop(1).stop()
        path.write_bytes(backup)
        await nodes.start(1)
        assert await nodes.read() == {0: b"deleted", 1: None, 5: b"other"}
        await compact_often()
        assert await nodes.read() == {9: b"other"}


async def test_damage_does_not_stop_the_compaction_of_records_without_timestamps(tmp_path):
    async with replicated_topic(tmp_path, 1, log_cleaner_backoff_ms=10**7) as nodes:
        await nodes.create(1, cleanup_policy="compact", min_compaction_lag_ms="1")
        for _ in range(2):
            await write_segment(nodes, (b"a", b"1"), (b"a", b"2"), timestamp=-1)
        flip(nodes.log_path(1), 66)
        async with asyncio.timeout(PATIENCE_S):
            while not nodes.partition().sealed[-1].generation:
                await nodes[1].partitions.cleaner.compact_all()
        assert await nodes.read() == {3: b"2"}


async def test_all_replicas_store_the_same_sums_which_go_with_their_log(tmp_path):
    async with three_nodes(tmp_path, **BY_HAND) as nodes:
        await create(nodes, cleanup_policy="compact")
        await assign(nodes[0], 3)
        await until(lambda: len(nodes[0].led.get("t", 0).log.segment.members) == 3)
        async with await Wire.to(nodes[0]) as wire:
            for key in b"aabcdefghij":
                await put_batch(wire, encode_batch([Record(0, 1000, bytes([key]), bytes(8000))]))
        await roll(nodes, "t", 1)
        await copied(nodes, 3)

        paths = [log_of(node).with_suffix(".sums") for node in nodes]
        await until(lambda: all(path.with_suffix(".times").exists() for path in paths))
        await asyncio.gather(*(node.store.background.drained() for node in nodes))
        (sums,) = {content(path) for path in paths}
        assert sums

        await nodes[0].partitions.cleaner.compact_all()
        await until(lambda: not any(path.exists() for path in paths))
        assert log_of(nodes[0]).with_suffix(".sums").exists()
