"""A follower copies a real leader's log through disk faults and restarts, and must always be a prefix of it."""

import errno
from dataclasses import replace
from random import Random
from typing import NamedTuple

import pytest
from support.seeds import seeds
from support.segments.followers import KEY, SEGMENT, Follower, take
from support.segments.segment_stores import NOW_MS, a_partition, a_store, append
from support.segments.transactional_log import end, write
from support.waiting import until

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.follower import follower_log, follower_logs
from walrusmq.segments.follower.offers import MAX_OFFERS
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
