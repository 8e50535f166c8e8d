"""A follower copies a real leader's log through disk faults and restarts, and must always be a prefix of it."""

import asyncio
import errno
from dataclasses import replace
from random import Random
from typing import NamedTuple

import pytest
from support.seeds import seeds
from support.segments.followers import KEY, SEGMENT, Follower, take
from support.segments.journaled import WorstLuck
from support.segments.segment_stores import NOW_MS, a_partition, a_store, append
from support.segments.transactional_log import abort, end, write
from support.waiting import until

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.header import PLACED
from walrusmq.segments.follower import follower_log, follower_logs
from walrusmq.segments.follower.offers import MAX_OFFERS
from walrusmq.segments.leader.sealing import seal
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import ProducerBatch, ProducerSnapshot

BATCH_COUNT = 30
BATCH = encode_batch([Record(0, 1, None, b"value")], leader_epoch=0)


class State(NamedTuple):
    """What a failover needs of a log."""

    position: int
    end_offset: int
    max_timestamp: int
    open_transactions: tuple
    abort_count: int
    sequences: dict

    @classmethod
    def of(cls, owner):
        log = owner.log
        sequences = {
            each.producer_id: [(kept.last_sequence, kept.base_offset) for kept in each.batches]
            for each in owner.producers.snapshot(NOW_MS)
        }
        transactions = log.transactions
        return cls(
            log.position,
            log.end_offset,
            log.indexes.max_timestamp,
            transactions.still_open(),
            transactions.abort_count,
            sequences,
        )


async def lead(folder, chance):
    """A leader's bytes, and its state before and after each batch."""
    folder.mkdir()
    store = a_store(folder)
    partition = a_partition(store)
    states = [State.of(partition)]
    for _ in range(BATCH_COUNT):
        producer_id = chance.randrange(3)
        values = [chance.randbytes(chance.choice([1, 50, 400])) for _ in range(chance.randint(1, 3))]
        if not producer_id:
            append(partition, *values)
        elif producer_id in [each.producer_id for each in states[-1].open_transactions] and chance.random() < 0.5:
            end(partition, producer_id, is_commit=chance.random() < 0.5)
        else:
            write(partition, producer_id, *values)
        states.append(State.of(partition))

    await store.stop()
    (path,) = folder.glob("topics/*/*.log")
    return path.read_bytes(), {state.position: state for state in states}


@pytest.mark.parametrize("seed", seeds(10, 200))
async def test_a_replica_has_the_leaders_bytes_and_state_up_to_its_end(tmp_path, monkeypatch, seed):
    chance = Random(seed)
    data, states = await lead(tmp_path / "leader", chance)
    for name, size_bytes in (
        ("MAX_INLINE_BYTES", 600),
        ("MAX_JOINED_BYTES", 1500),
        ("CHECKPOINT_INTERVAL_BYTES", 2500),
    ):
        monkeypatch.setattr(follower_log, name, size_bytes)

    (tmp_path / "follower").mkdir()
    node = Follower(tmp_path / "follower", seed, replace(SEGMENT, is_synced=seed % 3 > 0))
    replica = node.follow()
    last = chance.choice(sorted(states)[BATCH_COUNT // 2 :])
    while (acknowledged := replica.log.position) < last:
        ends = [position for position in states if acknowledged < position <= last][: chance.randint(1, 4)]
        pieces = [data[start:stop] for start, stop in zip([acknowledged, *ends], ends, strict=False)]
        failed_writes = node.store.counters.failed_writes
        is_failing = chance.random() < 0.25
        if is_failing:
            node.disk.fail("pwrite", errno.ENOSPC, path=".log")

        failure = await take(replica, *pieces)
        await replica.wait_for_writes()
        assert (failure is not None, node.store.counters.failed_writes - failed_writes) == (is_failing, is_failing)
        assert State.of(replica) == states[acknowledged if is_failing else ends[-1]]
        assert is_failing or replica.is_stored
        replica.retry()

    ending = chance.choice(["stop", "kill", "power loss"])
    replica.append(last, data[last:])
    await (node.restart() if ending == "stop" else node.crash(loses_power=ending == "power loss"))

    replica = await node.recovered()
    may_lose = ending == "power loss" and not node.segment.is_synced
    assert replica.log.position >= (len(data) if ending == "stop" else 0 if may_lose else last)
    assert State.of(replica) == states[replica.log.position]
    assert replica.is_stopped
    assert may_lose or not node.losses

    await replica.finish(replica.log.position)
    await node.crash(loses_power=True)
    assert not replica.log.position or node.path.read_bytes() == data[: replica.log.position]
    await node.store.stop()


@pytest.fixture
async def node(tmp_path):
    follower = Follower(tmp_path)
    yield follower
    await follower.store.stop()


async def test_bytes_for_another_position_fail_the_replica_once(node, caplog):
    replica = node.follow()
    for position in (1, 2, 0):
        replica.append(position, BATCH)

    assert str(replica.failure) == "its replica got bytes for position 1, and ends at 0"
    assert (replica.received_position, len(caplog.records)) == (0, 1)


async def test_after_a_failed_sync_a_replica_takes_nothing_and_cannot_be_sealed(node):
    replica = node.follow()
    node.disk.fail("fdatasync", path=".log")
    assert "couldn't be synced" in str(await take(replica, BATCH))

    replica.retry()
    with pytest.raises(KafkaStorageError, match="has failed"):
        await replica.finish(replica.log.position)
    assert replica.failure is not None
    assert node.failed_syncs == 1


async def test_an_ended_replica_stays_closed_and_only_its_records_stay(node):
    replica = node.follow()
    await take(replica, BATCH)
    node.store.end_replica("t", KEY, SEGMENT.id)

    replica.retry()
    assert str(await take(replica, BATCH)) == "segment 1 isn't open any more"
    assert (node.store.followed.get(KEY), node.store.found_of([KEY[0]])) == (None, [KEY])
    assert node.path.read_bytes() == BATCH


def damage(path):
    path.write_bytes(path.read_bytes().replace(b"value", b"vAlue"))


async def test_damage_that_a_reader_meets_is_reported_for_its_segment_and_then_cut_off(node):
    replica = node.follow()
    await take(replica, BATCH)
    damage(node.path)

    node.store.verify_replica(KEY, SEGMENT.id)
    await until(lambda: node.store.followed.get(KEY) is None)
    assert (await node.recovered()).log.position == 0
    assert node.named == [(*KEY, SEGMENT.id)]
    assert len(node.store.names_set_aside()) == 1


@pytest.mark.parametrize(
    ("ending", "single_reports", "named"),
    [("restart", 1, (*KEY, SEGMENT.id)), ("restart", 0, None), ("crash", 1, None)],
)
async def test_a_report_names_its_segment_only_if_the_other_logs_ends_are_known(
    node, monkeypatch, ending, single_reports, named
):
    monkeypatch.setattr(follower_logs, "MAX_SINGLE_REPORTS", single_reports)
    await take(node.follow(), BATCH)
    await getattr(node, ending)(meanwhile=node.path.unlink)

    assert (await node.recovered()).log.position == 0
    assert node.named == [named]


async def test_a_node_that_is_no_member_reports_no_loss(node):
    await take(node.follow(), BATCH)
    await node.crash(meanwhile=lambda: damage(node.path))
    node.segment = replace(SEGMENT, members=(1, 3))

    assert (await node.recovered()).log.position == 0
    assert node.named == []


async def test_a_replica_that_cannot_be_read_is_recovered_at_the_next_attempt(node):
    await take(node.follow(), BATCH)
    await node.crash()
    node.disk.fail("pread", path=".log")

    with pytest.raises(KafkaStorageError, match="can't be read"):
        await node.recovered()
    assert (await node.recovered()).log.end_offset == 1


async def test_consumers_of_a_follower_see_the_highest_offsets_that_it_was_told(node, tmp_path, chance):
    data, states = await lead(tmp_path / "leader", chance)
    replica = node.follow()
    await take(replica, data)
    partition = node.store.open_followed("t", KEY, node.config, [], SEGMENT, 0)
    partition.use_replica(replica)
    wakes = []

    told = []
    for state in chance.choices(list(states.values())[1:], k=40):
        before = (partition.is_told, partition.high_watermark, partition.last_stable_offset)
        told.append((state.end_offset, state.position, chance.randint(0, state.end_offset)))
        wakes.clear()
        partition.watch(wakes.append)
        partition.raise_high_watermark(*told[-1])

        after = (partition.is_told, partition.high_watermark, partition.last_stable_offset)
        assert after == (True, max(told)[0], max(stable for *_, stable in told))
        assert (partition.high_position, bool(wakes)) == (max(told)[1], after != before)

    assert (partition.is_doubted, partition.is_gone) == (False, False)
    partition.close()
    assert partition.is_gone


@pytest.mark.parametrize("reason", ["offset", "position", "failure", "ended", "suspect"])
async def test_consumers_are_sent_to_the_leader_once_the_replica_is_in_doubt(node, reason):
    replica = node.follow()
    await take(replica, BATCH)
    partition = node.store.open_followed("t", KEY, node.config, [], SEGMENT, 0)
    partition.use_replica(replica)
    wakes = []
    partition.watch(wakes.append)

    if reason == "suspect":
        partition.mark_open_log_suspect()
    elif reason in ("offset", "position"):
        partition.raise_high_watermark(1 + (reason == "offset"), replica.log.position + (reason == "position"), 0)
    else:
        replica.append(0, b"")
        partition.use_replica(replica if reason == "failure" else None)

    assert (partition.is_doubted, partition.is_told, len(wakes)) == (True, False, 1)


def producers(producer_id):
    return encode_snapshot([ProducerSnapshot(producer_id, 0, 2**60, (ProducerBatch(0, 0, 0, 1, 0),))])


async def test_offers_are_limited_and_a_later_segment_voids_those_of_an_earlier_one(node):
    store = node.store
    for first_offset in [*range(MAX_OFFERS), 0]:
        await store.accept_offer("t", *KEY, 2, first_offset, encode_snapshot([]))
    with pytest.raises(FileExistsError, match="first offsets"):
        await store.accept_offer("t", *KEY, 2, MAX_OFFERS, encode_snapshot([]))
    assert store.found_of([KEY[0]]) == []

    await store.accept_offer("t", *KEY, 3, 50, producers(7))
    calls = len(node.disk.calls)
    await store.accept_offer("t", *KEY, 3, 50, producers(7))
    assert len(node.disk.calls) == calls

    with pytest.raises(FileExistsError, match="followed by another"):
        await store.accept_offer("t", *KEY, 2, 0, encode_snapshot([]))
    assert [number for number in range(5) if store.offers.has(KEY, number)] == [3]
    assert store.found_of([KEY[0]]) == [KEY]

    store.remove(*KEY)
    assert not store.offers.has(KEY, 3)


async def test_an_offer_never_replaces_a_log_that_has_records(node):
    await take(node.follow(), BATCH)
    with pytest.raises(FileExistsError, match="already has records"):
        await node.store.accept_offer("t", *KEY, 1, 0, producers(7))
    assert node.path.read_bytes() == BATCH


async def test_a_replica_that_ends_during_its_recovery_is_neither_opened_nor_cut(node):
    await take(node.follow(), BATCH)
    await node.crash(meanwhile=lambda: node.path.write_bytes(BATCH + BATCH[:40]))
    recovering = asyncio.create_task(node.recovered())
    await asyncio.sleep(0)

    node.store.followed.end(KEY)

    with pytest.raises(KafkaStorageError, match="isn't open any more"):
        await recovering
    assert (node.store.followed.get(KEY), node.path.read_bytes()) == (None, BATCH + BATCH[:40])


async def test_the_end_of_a_replica_forgets_that_it_was_found_damaged(node):
    await take(node.follow(), BATCH)
    await node.restart()
    await node.recovered()
    damage(node.path)
    node.store.verify_replica(KEY, SEGMENT.id)
    await until(lambda: node.store.followed.get(KEY) is None)

    node.store.followed.end(KEY)

    assert (await node.recovered()).log.position == 0
    assert node.named == [(*KEY, SEGMENT.id), None], "the damage is news again"


@pytest.mark.parametrize("has_ended", [False, True])
async def test_damage_in_a_scanned_replica_puts_all_replicas_in_doubt_until_it_ends(node, has_ended):
    await take(node.follow(), BATCH)
    await node.crash()
    replica = await node.recovered()
    if has_ended:
        node.store.followed.end(KEY)

    damage(node.path)
    node.store.followed.verify(KEY, replica.log)

    await until(lambda: node.named)
    assert node.named == [(*KEY, SEGMENT.id) if has_ended else None]


@pytest.mark.parametrize("is_synced", [False, True])
async def test_an_ended_replica_releases_its_file_and_leaves_a_durable_folder(virtual_time, tmp_path, is_synced):
    node = Follower(tmp_path, segment=replace(SEGMENT, is_synced=is_synced))
    replica = node.follow()
    for offset in range(2):
        await take(
            replica, encode_batch([Record(offset, 1, None, b"v")], leader_epoch=0, producer=Producer(7, 0, offset))
        )
    await asyncio.sleep(1)
    assert (len(node.store.resources.handles), len(replica.producers)) == (1, 1)
    node.disk.calls.clear()

    node.store.followed.end(KEY)
    await asyncio.sleep(1)

    assert node.disk.calls == ([] if is_synced else ["sync_folder"])
    assert (len(node.store.resources.handles), len(replica.producers), replica.is_stopped) == (0, 0, True)
    await node.store.stop()


async def test_a_replica_without_records_ends_without_a_trace(virtual_time, node):
    node.follow()
    node.disk.calls.clear()

    node.store.end_replica("t", KEY, SEGMENT.id)
    await asyncio.sleep(1)

    assert (node.disk.calls, node.store.found_of([KEY[0]])) == ([], [])


@pytest.mark.parametrize("has_records", [False, True])
async def test_a_sealed_replica_keeps_no_checkpoint_and_an_empty_one_no_file(
    virtual_time, node, monkeypatch, has_records
):
    monkeypatch.setattr(follower_log, "CHECKPOINT_INTERVAL_BYTES", len(BATCH))
    await node.store.accept_offer("t", *KEY, SEGMENT.id, 0, producers(7))
    replica = node.follow()
    if has_records:
        await take(replica, BATCH)
    await asyncio.sleep(1)
    assert node.path.with_suffix(".checkpoint").exists() == has_records

    node.store.end_replica("t", KEY, SEGMENT.id)
    await asyncio.sleep(1)

    left = [node.path.with_suffix(suffix).exists() for suffix in (".log", ".producers", ".checkpoint")]
    assert left == [has_records, has_records, False]


async def test_one_report_for_all_replicas_covers_the_later_recoveries(node):
    keys = [(KEY[0], index) for index in range(2)]
    for key in keys:
        await take(node.store.follow("t", key, SEGMENT, node.config), BATCH)
    await node.crash(meanwhile=lambda: [damage(path) for path in node.folder.glob("topics/*/*.log")])

    for key in keys:
        assert (await node.store.recover_replica("t", key, [], SEGMENT, node.config)).log.position == 0
    assert node.named == [None]


async def test_only_this_segments_replica_is_verified_and_an_intact_one_stays(virtual_time, node, caplog):
    replica = node.follow()
    await take(replica, BATCH)
    node.store.verify_replica(KEY, SEGMENT.id)
    await asyncio.sleep(1)

    damage(node.path)
    node.store.verify_replica(KEY, SEGMENT.id + 1)
    node.store.verify_replica((KEY[0], 1), SEGMENT.id)
    await asyncio.sleep(1)

    node.disk.fail("open", errno.EMFILE)
    node.store.verify_replica(KEY, SEGMENT.id)
    await asyncio.sleep(1)

    assert (await node.recovered(), node.named) == (replica, [])
    assert ["can't be verified" in line for line in caplog.messages] == [True]


async def test_a_replica_with_known_damage_is_refused_until_it_has_been_cut(node):
    replica = node.follow()
    await take(replica, BATCH)
    damage(node.path)
    replica.log.is_corrupt = True

    with pytest.raises(KafkaStorageError, match="is being checked"):
        await node.recovered()
    await until(lambda: node.store.followed.get(KEY) is None)

    assert (await node.recovered()).log.position == 0


async def test_the_producers_at_a_replicas_end_follow_from_those_at_its_start(node):
    replica = node.follow()
    await take(replica, encode_batch([Record(0, 1, None, b"value")], leader_epoch=0, producer=Producer(8, 0, 0)))
    at_start = [ProducerSnapshot(7, 0, NOW_MS, ())]

    at_end = await node.store.followed.producers_at_end(KEY, replica.log, at_start)
    assert [each.producer_id for each in at_end] == [7, 8]

    damage(node.path)
    with pytest.raises(KafkaStorageError, match="can't be read"):
        await node.store.followed.producers_at_end(KEY, replica.log, at_start)
    await until(lambda: node.named)


async def test_a_finished_replica_has_the_same_files_as_its_leader(virtual_time, node, tmp_path):
    (tmp_path / "leader").mkdir()
    store = a_store(tmp_path / "leader")
    partition = a_partition(store)
    for _ in range(30):
        write(partition, 0, bytes(10_000))
    abort(partition, 0)
    partition.stop()
    sealed = await seal(partition)
    await store.stop()
    led = {path.name: path.read_bytes() for path in (tmp_path / "leader").glob("topics/*/*1.*")}

    replica = node.follow()
    await take(replica, led[node.path.name])
    await replica.finish(sealed.size_bytes)
    await asyncio.sleep(1)

    assert len(led) == 4
    assert {path.name: path.read_bytes() for path in node.path.parent.glob("*1.*")} == led


async def test_a_follower_counts_the_offsets_that_a_placed_batch_leaves_unused(node):
    records = [Record(offset, 1, None, b"value") for offset in (0, 4)]
    replica = node.follow()

    await take(replica, encode_batch(records, leader_epoch=0, producer=Producer(-1, -1, PLACED)))

    assert (replica.log.end_offset, replica.log.unused_offsets) == (5, 3)


async def test_queued_batches_share_their_trips_to_the_thread(tmp_path, monkeypatch):
    batches = [encode_batch([Record(offset, 1, None, b"value")], leader_epoch=0) for offset in range(8)]
    monkeypatch.setattr(follower_log, "MAX_JOINED_BYTES", 3 * len(BATCH))
    node = Follower(tmp_path, segment=replace(SEGMENT, is_synced=False))
    await node.store.accept_offer("t", *KEY, SEGMENT.id, 0, producers(7))
    await node.store.background.run(node.store.resources.commit.journal.flush)
    node.store.slow_writes.report_slow("another log", 1.0)
    node.disk.calls.clear()

    await take(node.follow(), *batches)

    assert node.disk.calls.count("pwrite") == len([1, 3, 3, 1])
    await node.store.stop()


async def test_a_followed_partition_has_readers_until_they_stop_asking_and_waiting(node):
    partition = node.store.open_followed("t", KEY, node.config, [], SEGMENT, 0)
    assert (partition.has_readers, partition.may_be_deposed) == (True, False)

    partition.was_read = False
    assert not partition.has_readers

    wakes = []
    partition.watch(wakes.append)
    partition.use_replica(None)
    partition.raise_high_watermark(0, 0, 5)
    assert (partition.has_readers, partition.is_told, partition.last_stable_offset) == (True, True, 0)

    partition.close()
    assert (len(wakes), partition.is_doubted) == (2, False)


@pytest.mark.parametrize("reason", ["another segment", "damage"])
async def test_consumers_read_only_an_intact_replica_of_their_own_segment(node, reason):
    replica = node.follow()
    replica.log.is_corrupt = reason == "damage"
    segment = SEGMENT if reason == "damage" else replace(SEGMENT, id=2)
    partition = node.store.open_followed("t", KEY, node.config, [], segment, 0)
    wakes = []
    partition.watch(wakes.append)

    for _ in range(2):
        partition.use_replica(replica)

    assert (partition.is_doubted, len(wakes), partition.log.segment) == (True, 1, segment)


async def test_damage_that_a_consumer_meets_on_a_follower_is_verified_and_reported(node):
    await take(node.follow(), BATCH)
    damage(node.path)

    node.store.open_followed("t", KEY, node.config, [], SEGMENT, 0).mark_suspect(0)

    await until(lambda: node.named)
    assert node.named == [(*KEY, SEGMENT.id)]


@pytest.mark.parametrize(("opened_id", "is_kept"), [(1, True), (2, False), (3, False)])
async def test_an_offer_ends_when_its_segment_or_a_later_one_opens(node, opened_id, is_kept):
    await node.store.accept_offer("t", *KEY, 2, 0, producers(7))

    replica = node.store.follow("t", KEY, replace(SEGMENT, id=opened_id), node.config)

    assert node.store.offers.has(KEY, 2) == is_kept
    assert (len(replica.producers), replica.log.has_file) == (opened_id == 2, opened_id == 2)


async def test_a_stop_cancels_the_checks_of_replicas(virtual_time, node):
    await take(node.follow(), BATCH)
    damage(node.path)
    node.store.verify_replica(KEY, SEGMENT.id)

    await node.store.followed.stop()
    await asyncio.sleep(1)

    assert node.named == []


async def test_a_stop_syncs_a_replica_that_never_syncs_by_itself(tmp_path):
    node = Follower(tmp_path, segment=replace(SEGMENT, is_synced=False))
    node.disk.chance = WorstLuck()
    replica = node.follow()
    await take(replica, BATCH)

    await node.store.stop()
    node.disk.power_on()

    assert (replica.log.synced_offset, node.path.read_bytes()) == (1, BATCH)


@pytest.mark.parametrize("is_member", [True, False])
async def test_a_member_needs_no_recovery_for_a_segment_that_it_was_offered(node, is_member):
    await node.store.accept_offer("t", *KEY, SEGMENT.id, 0, producers(7))
    if not is_member:
        node.segment = replace(SEGMENT, members=(1, 3))

    replica = await node.recovered()

    assert (replica.is_stopped, replica.log.position, len(replica.producers)) == (not is_member, 0, 1)


async def test_an_offer_without_producers_leaves_the_file_to_the_first_batch(node):
    await node.store.accept_offer("t", *KEY, SEGMENT.id, 0, encode_snapshot([]))

    assert await take(node.follow(), BATCH) is None
    assert node.path.read_bytes() == BATCH


async def test_a_replica_is_not_retried_while_a_write_is_under_way(node):
    replica = node.follow()
    replica.append(0, BATCH)
    replica.append(0, BATCH)

    replica.retry()
    assert replica.failure is not None

    await replica.wait_for_writes()
    replica.retry()
    assert (replica.failure, replica.received_position) == (None, 0)
