"""Running nodes merge small segments. The simulator adds outages, backups and restores."""

import shutil
import struct
from dataclasses import replace
from pathlib import Path

import pytest
from support.metadata.image_check import check_image
from support.nodes.embedded import Wire
from support.nodes.replicated_topic import replicated_topic
from support.nodes.sealed_replicas import content, flip
from support.waiting import until
from support.wire.producing import put_batch

from walrusmq.broker.cluster.outvoted import _is_known
from walrusmq.broker.metadata.image import StaleMove
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.protocol.errors import ErrorCode, NotEnoughReplicas
from walrusmq.protocol.messages.internal.find_timestamp import FindTimestampRequest
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.crc import crc32c
from walrusmq.segments.leader.partition_lookups import end_offset_for_epoch, offset_for_timestamp
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.sealed import merging
from walrusmq.segments.sealed.compacted_files import salvage

BY_HAND = {"log_cleaner_backoff_ms": 10**7, "scrub_bytes_per_second": 0, "log_segment_delete_delay_ms": 0}
BATCH_BYTES = 70


@pytest.fixture(autouse=True)
def short_runs(monkeypatch):
    monkeypatch.setattr(merging, "MIN_PIECES", 3)


async def seal_each(nodes, keys, new_epochs=(), **how):
    """Seal a segment for each key, whose value it is too. A new epoch begins after each of ``new_epochs``."""
    async with await Wire.to(nodes.leader) as wire:
        for key in keys:
            batch = encode_batch([Record(0, 1000 + key, bytes([key]), bytes([key]))], **how)
            await put_batch(wire, batch)
            await nodes.leader.rollovers.begin(
                nodes.leader.led.get("t", 0), RolloverReason.RECOVERY if key in new_epochs else RolloverReason.MANUAL
            )


async def merge(nodes):
    await nodes.leader.partitions.cleaner.compact_all()
    return [(each.id, each.first_offset, each.end_offset) for each in nodes.partition().sealed]


def logs(nodes, node_id):
    return sorted(nodes.folder.glob(f"{node_id}/topics/*-0/*.log"))


def table(keys):
    return {offset: bytes([key]) for offset, key in enumerate(keys)}


async def test_records_times_and_epochs_stay_and_the_pieces_files_go(tmp_path):
    async def answers():
        partition = nodes[1].led.get("t", 0)
        ends = [end_offset_for_epoch(partition, epoch) for epoch in range(partition.leader_epoch + 1)]
        return await nodes.read(), ends, [await offset_for_timestamp(partition, 1000 + key) for key in b"abcdefg"]

    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcdefg", new_epochs=b"bd")
        before = await answers()
        assert await merge(nodes) == [(6, 0, 6), (7, 6, 7)]
        assert nodes[1].metrics.merged_segments == 6
        assert await answers() == before
        await until(
            lambda: {path.name[:10] for path in logs(nodes, 1)[0].parent.glob("0*")} == {f"{n:010}" for n in (6, 7, 8)}
        )
        check_image(nodes[1].image)
        await nodes.pop(1).stop()
        await nodes.start(1)
        assert await answers() == before


async def test_nothing_is_merged_under_retention(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact,delete", retention_ms="-1")
        await seal_each(nodes, b"abcde")
        assert len(await merge(nodes)) == 5


async def test_a_producer_whose_last_batch_was_emptied_is_known_after_a_merge(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"a", producer=Producer(7, 0, 0))
        await seal_each(nodes, b"bcad")
        assert await merge(nodes) == [(4, 0, 4), (5, 4, 5)]
        await nodes.pop(1).stop()
        for path in [*tmp_path.rglob("*.producers"), *tmp_path.rglob("segments.clean")]:
            path.unlink()
        await nodes.start(1)
        assert await nodes.put(b"a", key=b"a", producer=Producer(7, 0, 0)) == 0, "a retry"


async def test_a_batch_with_the_epoch_of_another_piece_is_damage(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcdef", new_epochs=b"ac")
        await merge(nodes)
        whole = nodes.partition().sealed[0]
        with next(path for path in logs(nodes, 1) if "-" in path.name).open("r+b") as log:
            log.seek(BATCH_BYTES + 12)
            log.write(whole.leader_epoch.to_bytes(4))
        await until(lambda: len(logs(nodes, 1)) == 3)
        assert await nodes.read() == {offset: value for offset, value in table(b"abcdef").items() if offset != 1}


async def test_a_segment_whose_epoch_was_renumbered_is_not_merged(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcdef", new_epochs=b"a")
        with nodes.log_path(1, 2).open("r+b") as log:
            log.seek(12)
            log.write(bytes(4))
        await merge(nodes)
        assert await merge(nodes) == [(1, 0, 1), (2, 1, 2), (5, 2, 5), (6, 5, 6)]


@pytest.mark.medium
async def test_a_merge_costs_no_piece_a_replica_that_the_last_piece_lacks(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path, 3, **BY_HAND) as nodes:
        await nodes.create(1, 2, 3, cleanup_policy="compact")
        await seal_each(nodes, b"abcde")
        await until(lambda: all(len(each.holders) == 3 for each in nodes.partition().sealed))
        last = find_sealed(nodes[1].image, SegmentName(nodes[1].image.topics_by_name["t"].id, 0, 4))

        monkeypatch.setattr(nodes[3].partitions.repair().transfers, "is_serving", False)
        await nodes[1].partitions.repair().changes.record(last, [1, 2])
        with pytest.raises(NotEnoughReplicas, match="it is starting"):
            await merge(nodes)

        assert [len(each.holders) for each in nodes.partition().sealed] == [3, 3, 3, 2, 3]


@pytest.mark.medium
async def test_a_merge_is_refused_if_a_piece_has_changed_and_no_replica_is_left_over(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path, 3, **BY_HAND) as nodes:
        await nodes.create(1, 2, 3, cleanup_policy="compact")
        await seal_each(nodes, b"abcde")
        changes, topic_id = nodes[1].partitions.repair().changes, nodes[1].image.topics_by_name["t"].id
        ask, record, refusals = changes.ask, changes.record, []

        async def change_a_piece(*arguments, **named):
            answers, piece = await ask(*arguments, **named), find_sealed(nodes[1].image, SegmentName(topic_id, 0, 2))
            await record(piece, piece.segment.holders)
            return answers

        async def note_refusal(*arguments, **named):
            try:
                await record(*arguments, **named)
            except StaleMove as error:
                refusals.append(error)
                raise

        with monkeypatch.context() as patch:
            patch.setattr(changes, "ask", change_a_piece)
            patch.setattr(changes, "record", note_refusal)
            assert len(await merge(nodes)) == 5
        assert len(refusals) == 1
        await until(lambda: not any("-" in path.name for node_id in nodes for path in logs(nodes, node_id)))
        assert not list(tmp_path.glob("*/topics/set-aside/**/*.log"))
        assert await merge(nodes) == [(4, 0, 4), (5, 4, 5)]
        await until(lambda: all(len(logs(nodes, node_id)) == 3 for node_id in nodes))
        assert await nodes.read() == table(b"abcde")


async def test_a_holder_that_has_not_heard_of_a_merge_does_not_search_its_piece(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"ab")
        node = nodes[1]
        search = node.partitions._peer_handlers()[FindTimestampRequest]
        request = FindTimestampRequest(topic_id=node.image.topics_by_name["t"].id, partition=0, segment_id=2)
        assert (await search(request, None)).offset == 1
        request.generation = 9
        assert (await search(request, None)).error_code == ErrorCode.KAFKA_STORAGE_ERROR


async def test_an_outvoted_node_offers_no_piece_that_the_cluster_has_merged(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcde")
        ours = replace(nodes.partition(), sealed=list(nodes.partition().sealed))
        await merge(nodes)
        whole, last = (replace(each, holders=(2, 3)) for each in nodes.partition().sealed)
        theirs = replace(ours, sealed=[whole, last], open=replace(ours.open, members=(2, 3)))
        assert not _is_known(2, 1, ours, theirs), "the cluster may have written other records"
        for sealed in ([replace(whole, holders=(1, 2)), last], [whole, replace(last, holders=(1, 2))]):
            assert _is_known(2, 1, ours, replace(theirs, sealed=sealed))


async def test_a_piece_keeps_only_what_a_failover_has_cut_off_for_the_operator(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcde", new_epochs=b"b")
        piece, surplus = nodes.log_path(1, 2), encode_batch([Record(2, 0, b"x", b"x")], leader_epoch=0)
        content = piece.read_bytes()
        await merge(nodes)
        await until(lambda: not piece.exists())
        piece.write_bytes(content + surplus)
        nodes.partition().unwitnessed_id = 2
        name = SegmentName(nodes[1].image.topics_by_name["t"].id, 0, 2)
        await nodes[1].partitions.repair().transfers.local.set_aside_surplus(name)
        assert piece.read_bytes() == content
        assert [each.read_bytes() for each in tmp_path.glob("1/topics/set-aside/**/*.log*")] == [surplus]


async def test_gathered_pieces_add_no_record_that_a_failover_has_dropped(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcde", new_epochs=b"b")
        pieces = {path: path.read_bytes() for path in logs(nodes, 1)[:4]}
        pieces[nodes.log_path(1, 2)] += encode_batch([Record(2, 0, b"x", b"x")], leader_epoch=0)
        await merge(nodes)
        await nodes.pop(1).stop()
        for path in tmp_path.glob("1/topics/*-0/*-*"):
            path.unlink()
        for path, data in pieces.items():
            path.write_bytes(data)
        await nodes.start(1)
        assert await nodes.read() == table(b"abcde")


@pytest.mark.parametrize(("has_piece", "line"), [(False, "t-0 skip offset 1."), (True, "skip what those lack")])
async def test_an_interrupted_salvage_of_a_merged_log_does_not_hide_the_loss(tmp_path, caplog, has_piece, line):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcde", new_epochs=b"b")
        piece = logs(nodes, 1)[0]
        first_batch = content(piece)
        await merge(nodes)
        await until(lambda: len(logs(nodes, 1)) == 3)
        store, whole, path = nodes[1].store, nodes.partition().sealed[0], logs(nodes, 1)[0]
        flip(path, BATCH_BYTES + 66)
        damaged, folder = content(path), nodes[1].led.get("t", 0).log.folder
        if has_piece:
            piece.write_bytes(first_batch)
        salvage(store.files, folder, whole, whole.generation, whole.generation + 1)  # a crash has left it unrecorded
        assert await nodes.read() == {offset: key for offset, key in table(b"abcde").items() if offset != 1}
        await until(lambda: line in caplog.text)
        assert [content(Path(store.folder, name)) for name in store.names_set_aside()] == [damaged]


async def test_an_old_piece_mends_a_merged_log_and_revives_no_deleted_key(tmp_path):
    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact", delete_retention_ms="0")
        await seal_each(nodes, b"abcde")
        for path in logs(nodes, 1)[:4]:
            shutil.copy(path, tmp_path)
        await merge(nodes)
        await nodes.put(None, key=b"b")
        await seal_each(nodes, b"f")
        for _ in range(2):
            await merge(nodes)
        expected = await nodes.read()
        assert sorted(expected) == [0, 2, 3, 4, 6]
        await until(lambda: len(logs(nodes, 1)) == 4)
        whole = logs(nodes, 1)[0]
        for path in tmp_path.glob("*.log"):
            shutil.copy(path, whole.parent)
        flip(whole, BATCH_BYTES + 66)
        assert await nodes.read() == expected


async def test_a_merged_log_gets_a_file_of_sums(tmp_path, monkeypatch):
    monkeypatch.setattr("walrusmq.segments.log.index_files.SMALL_REST_BYTES", 0)
    monkeypatch.setattr("walrusmq.segments.log.indexes.INDEX_INTERVAL_BYTES", BATCH_BYTES)

    async with replicated_topic(tmp_path, 1, **BY_HAND) as nodes:
        await nodes.create(1, cleanup_policy="compact")
        await seal_each(nodes, b"abcd")
        assert await merge(nodes) == [(3, 0, 3), (4, 3, 4)]

        sums = [(content(path), content(path.with_suffix(".log"))) for path in tmp_path.rglob("*.sums")]
        assert len(sums) == 1
        for stored, log in sums:
            assert stored == struct.pack("<II", crc32c(log[:BATCH_BYTES]), crc32c(log[: 2 * BATCH_BYTES]))
