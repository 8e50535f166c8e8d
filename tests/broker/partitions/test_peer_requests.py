"""Requests from other nodes are always validated, and what they store is durable before it is confirmed."""

import asyncio
from pathlib import Path
from typing import Any

from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.waiting import until

from walrusmq.broker.partitions.peer_requests import PeerRequests
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.hand_over_batches import (
    HandedOverBatch,
    HandOverBatchesRequest,
    PartitionBatches,
)
from walrusmq.protocol.messages.internal.offer_segment import OfferSegmentRequest
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import ProducerSnapshot

PEER = Peer(2, 0, bytes(16), Purpose.REPLICATION, 0, is_proven=False)


async def test_an_invalid_segment_offer_is_rejected_and_leaves_no_files(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t")
        for_others = PeerRequests(node._parts, node.store, node.led, node.cluster.has_applied)

        async def outcome(**wrong: Any) -> int:
            good = {"topic_id": topic_id, "partition": 0, "segment_id": 2, "producers": encode_snapshot([])}
            return (await for_others.accept_offer(OfferSegmentRequest(**good | wrong), PEER)).error_code

        assert await outcome(topic_id=bytes(16)) == ErrorCode.UNKNOWN_TOPIC_ID
        assert await outcome(partition=1) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await outcome(segment_id=1) == ErrorCode.INVALID_REQUEST
        assert await outcome(first_offset=-1) == ErrorCode.INVALID_REQUEST
        assert await outcome(producers=b"\0\0\0\1") == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert await outcome() == ErrorCode.NONE
        assert list((tmp_path / "topics").glob("*-0")) == [], "an offer without producers needs no file either"
        producers = encode_snapshot([ProducerSnapshot(7, 0, 0, ())])
        assert await outcome(producers=producers) == ErrorCode.NONE
        assert len(list((tmp_path / "topics").glob("*-0"))) == 1


async def test_a_partition_whose_epoch_is_unknown_lets_no_request_overtake_the_others(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id, is_applied = await create_topic(wire, "t"), asyncio.Event()
        epoch = node.image.partition(topic_id, 0).open.leader_epoch

        async def has_applied(index: int) -> None:
            await is_applied.wait()

        def request(*epochs: int) -> HandOverBatchesRequest:
            batches = [HandedOverBatch(records=batch_of(b"x"))]
            parts = [PartitionBatches(topic_id=topic_id, leader_epoch=each, batches=batches) for each in epochs]
            return HandOverBatchesRequest(partitions=parts)

        peers = PeerRequests(node._parts, node.store, node.led, has_applied)
        first = asyncio.create_task(peers.append_forwarded(request(epoch + 1, epoch), PEER))
        (later,) = (await asyncio.create_task(peers.append_forwarded(request(epoch), PEER))).partitions
        is_applied.set()
        refused, earlier = (await first).partitions
        assert (refused.error_code, refused.outcomes) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, [])
        assert (earlier.outcomes[0].base_offset, later.outcomes[0].base_offset) == (0, 1)


async def test_a_handed_over_marker_is_synced_before_it_is_acknowledged(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    lazy = running_node(tmp_path, files=disk, fsync="interval", fsync_interval_ms=3_600_000)
    async with lazy as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t")
        await wire.ask(produce("t", batch_of(b"makes the file")), 9)
        partition, peers = node.led.find("t", 0, -1), node.partitions._peer_handlers()

        def hand_over(records: bytes, *, is_marker: bool) -> Any:
            batches = [HandedOverBatch(records=records, is_marker=is_marker)]
            return peers[HandOverBatchesRequest](HandOverBatchesRequest(topic_id=topic_id, batches=batches), PEER)

        with disk.held("fdatasync"):
            marker = encode_marker(Marker(7, 0, 1, is_commit=True), node.clock.now_ms())
            ending = asyncio.create_task(hand_over(marker, is_marker=True))
            await until(lambda: partition.log_end_offset == 2)
            assert (await hand_over(batch_of(b"needs no sync"), is_marker=False)).outcomes[0].base_offset == 2
            assert not ending.done()
        assert (await ending).outcomes[0].base_offset == 1
        assert partition.log.synced_offset >= 2
