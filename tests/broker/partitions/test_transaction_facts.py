"""Transactions that span segments: what the metadata keeps of them through compaction, restores and losses."""

import json
import shutil
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, fetch, running_node
from support.nodes.embedded_clusters import roll, three_nodes
from support.nodes.live_events import get
from support.nodes.sealed_replicas import create, log_of, sealed
from support.segments.segment_stores import acknowledged, read_all
from support.segments.transactional_log import abort, commit, fetch_committed, filtered, write
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.metadata.command_encoding import encode_command
from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    MAX_BATCHED,
    CommandBatch,
    RemoveNode,
    RolloverSegment,
    SetHolders,
)
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.transaction_facts import (
    MAX_BATCHED_TRANSACTIONS,
    command_aborts,
    is_too_long_to_batch,
)
from walrusmq.broker.node import Node
from walrusmq.broker.record_browser.record_pages import LAST_RECORDS
from walrusmq.consensus.entry import MAX_COMMAND_BYTES
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.segment import Abort


def led(node: Node) -> Partition:
    return node.led.find("t", 0, -1)


async def committed_values(node: Node) -> list[bytes | None]:
    assert await acknowledged(led(node), led(node).log_end_offset) is None
    async with await Wire.to(node) as wire:
        return [record.value for record in await fetch_committed(wire)]


async def test_compaction_drops_aborted_records_first_and_their_marker_later(tmp_path: Path) -> None:
    async with running_node(tmp_path, log_cleaner_backoff_ms=10**6) as node:
        await create([node], cleanup_policy="compact", delete_retention_ms="0")
        partition = led(node)

        async def offsets_after_a_round() -> list[int]:
            await roll([node], "t", 1)
            await node.partitions.cleaner.compact_all()
            return [record.offset for record in read_all(partition)]

        write(partition, 1, b"old", key=b"k")
        commit(partition, 1)
        write(partition, 1, b"aborted", key=b"k")
        assert await offsets_after_a_round() == [0, 1, 2]
        abort(partition, 1)
        assert await offsets_after_a_round() == [0, 1, 3]
        assert [(each.abort_count, each.crossing_aborts) for each in sealed(node)] == [(0, ()), (1, ((1, 2, 3),))]
        commit(partition, 2)
        assert await offsets_after_a_round() == [0, 1, 3, 4], "a producer's last marker stays"
        write(partition, 1, b"new", key=b"k")
        commit(partition, 1)
        assert await offsets_after_a_round() == [1, 4, 5, 6]
        assert not any(each.abort_count or each.crossing_aborts for each in sealed(node))
        assert await committed_values(node) == [b"new"]


async def test_segments_that_an_older_backup_of_the_metadata_lacks_keep_their_transactions(tmp_path: Path) -> None:
    data, backup = tmp_path / "data", tmp_path / "metadata"
    async with running_node(data) as node:
        await create([node])
        write(led(node), 1, b"aborted")
        await roll([node], "t", 1)
        shutil.copytree(data / "metadata", backup)
        write(led(node), 2, b"aborted too")
        abort(led(node), 1)
        write(led(node), 1, b"committed")
        await roll([node], "t", 1)
        abort(led(node), 2)
        commit(led(node), 1)
        write(led(node), 3, b"open")
    shutil.rmtree(data / "metadata")
    shutil.copytree(backup, data / "metadata")
    async with running_node(data) as node:
        assert (await committed_values(node), led(node).last_stable_offset) == ([b"committed"], 6)
        commit(led(node), 3)
        assert await committed_values(node) == [b"committed", b"open"]


async def test_a_backup_with_logs_that_were_compacted_after_its_metadata_hides_aborted_records(tmp_path: Path) -> None:
    data, backup = tmp_path / "data", tmp_path / "metadata"
    async with running_node(data, log_cleaner_backoff_ms=10**6, log_segment_delete_delay_ms=0) as node:
        await create([node], cleanup_policy="compact")
        write(led(node), 1, b"aborted", key=b"a")
        await roll([node], "t", 1)
        first_log = log_of(node)
        uncompacted = first_log.read_bytes()
        abort(led(node), 1)
        write(led(node), 1, b"committed", key=b"b")
        commit(led(node), 1)
        await roll([node], "t", 1)
        shutil.copytree(data / "metadata", backup)
        await node.partitions.cleaner.compact_all()
        assert [each.generation > 0 for each in sealed(node)] == [True]
    first_log.write_bytes(uncompacted)
    shutil.rmtree(data / "metadata")
    shutil.copytree(backup, data / "metadata")
    async with running_node(data, log_cleaner_backoff_ms=10**6) as node:
        assert [each.generation > 0 for each in sealed(node)] == [False, True]
        assert await committed_values(node) == [b"committed"]


@pytest.mark.parametrize("how", ["down", "dropped", "removed"])
async def test_records_stay_aborted_without_the_node_that_has_their_marker(tmp_path: Path, how: str) -> None:
    async with three_nodes(tmp_path, default_replication_factor=1, auto_leader_rebalance_enable="false") as nodes:
        one, two, three = nodes
        await create(nodes, leader=2)
        write(led(two), 1, b"aborted")
        write(led(two), 2, b"committed")
        commit(led(two), 2)
        await roll(nodes, "t", 3)
        abort(led(three), 1)
        await roll(nodes, "t", 1)
        await three.kill()
        await until(lambda: not one.image.is_live(3))
        lost = sealed(one)[1]
        if how == "dropped":
            await one.proposer.propose(SetHolders(topic_id=led(one).topic_id, segment_id=lost.id, version=lost.version))
        elif how == "removed":
            incarnation = one.image.nodes[3].incarnation
            await one.proposer.propose(RemoveNode(node_id=3, incarnation=incarnation, loses_records=True, heirs=[1]))
        async with await Wire.to(one) as wire:
            data = only_partition(await wire.ask(fetch("t", 0, isolation_level=1, max_wait_ms=10_000), 12))
        assert [each.value for each in filtered(data.records, data.aborted_transactions)] == [b"committed"]
        restored = ClusterImage.restore(one.image.snapshot())
        assert restored.topics_by_name["t"].partitions == one.image.topics_by_name["t"].partitions


def test_a_full_batch_of_rollovers_fits_into_an_entry_of_the_metadata_log() -> None:
    aborts = command_aborts([Abort(1, 2, 3)] * MAX_BATCHED_TRANSACTIONS)
    command = RolloverSegment(crossing_aborts=aborts)
    assert not is_too_long_to_batch(command)
    batch = CommandBatch(commands=[encode_command(command, FEATURE_LEVEL)] * MAX_BATCHED)
    assert len(encode_command(batch, FEATURE_LEVEL)) < MAX_COMMAND_BYTES
    assert is_too_long_to_batch(RolloverSegment(crossing_aborts=aborts * 2))


async def test_the_page_shows_the_last_committed_records(tmp_path: Path) -> None:
    async with running_node(tmp_path, fsync="never") as node:
        await create([node])
        for number in range(LAST_RECORDS + 2):
            write(led(node), 1, b"%d" % number)
            commit(led(node), 1)
        shown = json.loads((await get(node, "/records?topic=t"))[2])
        assert [int(each["value"]) for each in shown] == list(range(LAST_RECORDS + 1, 1, -1))
