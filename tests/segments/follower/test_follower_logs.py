"""A follower's replica of an open segment: what it takes, what it acknowledges, and what it admits after a restart."""

import asyncio
import errno
from collections.abc import Callable
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.followers import KEY, Follower, take
from support.segments.segment_stores import a_store
from support.waiting import until

from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.record_bytes import pack, unpack
from walrusmq.segments.follower import follower_log
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import ProducerBatch, ProducerSnapshot
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import OpenSegment

BATCHES = [
    encode_batch([Record(n, 1, None, b"value %d" % n)], leader_epoch=0, producer=Producer(7, 0, n)) for n in range(3)
]


@pytest.mark.parametrize("seed", range(6))
async def test_what_a_follower_has_acknowledged_survives_a_power_loss(tmp_path: Path, seed: int) -> None:
    node = Follower(tmp_path, seed)
    replica = node.follow()
    assert await take(replica, *BATCHES[:2]) is None
    replica.append(replica.received_position, BATCHES[2])
    await node.crash(loses_power=True)
    replica = await node.recovered()
    assert node.path.read_bytes() in (b"".join(BATCHES[:2]), b"".join(BATCHES))
    assert replica.producers.check(7, 0, 1, 1, 0) is not None
    assert not node.losses
    await node.store.stop()


@pytest.mark.parametrize("seed", range(6))
async def test_a_clean_stop_after_a_kill_syncs_a_replica_that_was_never_opened_again(tmp_path: Path, seed: int) -> None:
    node = Follower(tmp_path, seed, OpenSegment(1, 1, 0, 0, (1, 2)))
    assert await take(node.follow(), *BATCHES) is None
    await node.crash()
    await node.store.stop()
    node.disk.power_on()
    assert node.path.read_bytes() == b"".join(BATCHES)


@pytest.mark.parametrize(
    "wrong",
    [
        BATCHES[2],
        BATCHES[1][:-1],
        BATCHES[1][:30],
        BATCHES[1].replace(b"value", b"vAlue"),
        bytes(100),
        *(BATCHES[1][:at] + b"\x01" + BATCHES[1][at + 1 :] for at in (15, 16)),
    ],
    ids=["a gap", "cut off", "half a header", "damaged", "zeros", "another epoch", "another magic"],
)
async def test_bytes_that_do_not_continue_the_log_are_refused_and_leave_no_trace(tmp_path: Path, wrong: bytes) -> None:
    node = Follower(tmp_path)
    replica = node.follow()
    await take(replica, BATCHES[0])
    assert await take(replica, wrong) is not None
    assert await take(replica, BATCHES[1]) is not None
    assert node.path.read_bytes() == BATCHES[0]
    await node.store.stop()


async def test_a_stopped_replica_acknowledges_nothing_even_if_it_was_written_before(tmp_path: Path) -> None:
    node = Follower(tmp_path)
    replica = node.follow()
    taking = asyncio.create_task(take(replica, BATCHES[0]))
    await asyncio.sleep(0)
    replica.stop()
    assert await taking is not None
    await node.store.stop()


async def test_a_replica_can_be_completed_after_a_write_has_failed(tmp_path: Path) -> None:
    node = Follower(tmp_path)
    replica = node.follow()
    await take(replica, BATCHES[0])
    node.disk.fail("pwrite", errno.ENOSPC, path=".log")
    assert await take(replica, BATCHES[1]) is not None
    replica.retry()
    assert await take(replica, *BATCHES[1:]) is None
    assert node.path.read_bytes() == b"".join(BATCHES)
    await node.store.stop()


@pytest.mark.parametrize(
    ("harm", "left", "is_loss"),
    [
        pytest.param(lambda data: data + BATCHES[0][:40], 3, False, id="a torn header"),
        pytest.param(lambda data: data + BATCHES[2][:-1], 3, False, id="a torn batch"),
        pytest.param(lambda data: data.replace(b"value 2", b"vAlue 2"), 2, True, id="the last batch is damaged"),
        pytest.param(lambda data: data.replace(b"value 1", b"vAlue 1"), 1, True, id="an earlier one is"),
        pytest.param(lambda data: data[:9] + b"\x7f" + data[10:], 0, True, id="a length is"),
        pytest.param(None, 0, True, id="the log is gone"),
    ],
)
async def test_a_loss_is_reported_before_its_evidence_is_cut_off(
    tmp_path: Path, harm: Callable[[bytes], bytes] | None, left: int, is_loss: bool
) -> None:
    node, harmed = Follower(tmp_path), harm(b"".join(BATCHES)) if harm else b""
    await take(node.follow(), *BATCHES)
    await node.crash(meanwhile=lambda: node.path.write_bytes(harmed) if harm else node.path.unlink())
    replica = await node.recovered()
    assert (replica.log.end_offset, replica.log.position) == (left, len(b"".join(BATCHES[:left])))
    assert node.losses == ([len(harmed)] if is_loss else [])
    assert bool(node.store.names_set_aside()) == (is_loss and harm is not None)
    await node.store.stop()


@pytest.mark.parametrize("evidence", ["checkpoint", "clean stop"])
async def test_a_log_that_is_shorter_than_it_was_is_a_loss(
    tmp_path: Path, evidence: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follower_log, "CHECKPOINT_INTERVAL_BYTES", 1 if evidence == "checkpoint" else 1 << 20)
    node = Follower(tmp_path)
    await take(node.follow(), b"".join(BATCHES))
    await (node.store.background.drained() if evidence == "checkpoint" else node.store.stop())
    await node.crash(meanwhile=lambda: node.path.write_bytes(BATCHES[0]))
    assert (await node.recovered()).log.end_offset == 1
    assert node.losses
    await node.store.stop()


async def test_of_two_offers_the_one_that_was_recorded_counts_also_after_a_crash(tmp_path: Path) -> None:
    node = Follower(tmp_path, segment=OpenSegment(2, 1, 1, 10, (1, 2), is_synced=True))
    for first_offset in (10, 20):
        producers = [ProducerSnapshot(first_offset, 0, 2**60, (ProducerBatch(0, 0, 0, 1, 0),))]
        await node.store.accept_offer("t", *KEY, 2, first_offset, encode_snapshot(producers))
    assert [each.producer_id for each in node.follow().producers.snapshot(0)] == [10]
    await node.store.background.drained()
    await node.crash()
    assert [each.producer_id for each in (await node.recovered()).producers.snapshot(0)] == [10]
    await node.store.stop()


@pytest.mark.parametrize(
    ("config", "interval_ms"),
    [
        pytest.param(LogConfig(durability=Durability.INTERVAL), 1, id="fsync.interval.ms"),
        pytest.param(LogConfig(durability=Durability.INTERVAL, flush_ms=1), 600_000, id="flush.ms"),
        pytest.param(LogConfig(durability=Durability.NEVER, flush_messages=2), 600_000, id="flush.messages"),
    ],
)
async def test_a_follower_syncs_later_by_the_same_rules_as_its_leader(tmp_path, config, interval_ms):
    store = a_store(tmp_path, CrashDisk(tmp_path), fsync_interval_ms=interval_ms)
    replica = store.follow("t", KEY, OpenSegment(1, 1, 0, 0, (1, 2)), config)
    assert await take(replica, *BATCHES[:2]) is None
    await until(lambda: replica.log.synced_offset == 2)
    await store.stop()


async def test_a_follower_refuses_the_offsets_that_its_recovery_would_call_damaged(tmp_path: Path) -> None:
    header, records = unpack(BATCHES[0])
    most = 2**31 - 1
    batches = [
        bytes(pack(header._replace(base_offset=n * most, last_offset_delta=most - 1), records, Codec.NONE))
        for n in range(3)
    ]
    node = Follower(tmp_path)
    replica = node.follow()
    refusals = [await take(replica, batch) for batch in batches]
    await node.store.stop()
    assert [each is not None for each in refusals] == [False, False, True]


async def test_only_the_latest_offer_is_recent_and_only_for_a_while(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    offers = store.offers
    assert not offers.has_recent(KEY, 2, 1)

    for segment_id in 2, 2, 3:
        await offers.accept(KEY, store.folder_of("t", *KEY), segment_id, 0, encode_snapshot(()))
        store.resources.clock.ms += 1000
        assert [number for number in range(5) if offers.has_recent(KEY, number, 1.5)] == [segment_id]
        assert not offers.has_recent(KEY, segment_id, 1)

    offers.forget(KEY)
    assert not offers.has_recent(KEY, 3, 9)
    assert not offers._latest_at_s
    await store.stop()


async def test_a_replica_that_has_lost_whole_batches_leaves_nothing_to_set_aside(tmp_path: Path) -> None:
    node = Follower(tmp_path)
    await take(node.follow(), *BATCHES)
    await node.restart(meanwhile=lambda: node.path.write_bytes(BATCHES[0]))

    assert (await node.recovered()).log.end_offset == 1
    assert (node.losses, node.store.names_set_aside()) == ([len(BATCHES[0])], [])
    await node.store.stop()
