"""When a snapshot is due, and which one a load trusts. The log is in memory."""

import random
import struct

import pytest
from support.coordinators.played_state_log import NAME, PlayedStateLog
from support.seeds import seeds

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID
from walrusmq.broker.coordination.live_records import LiveRecords
from walrusmq.broker.coordination.snapshots import MIN_REPLAY_BYTES, PART_BYTES, RECORD_TYPE, Snapshots
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.protocol.records.batch import decode_batch, encode_batch
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.time_slicer import run_to_end

HEAD = struct.Struct(">hqii")
"""What each part begins with: version, start offset, leader epoch and number of parts."""


@pytest.fixture
def log(bench):
    bench.build().create(NAME, 1)
    return PlayedStateLog(bench, has_snapshots=True)


def opened(log):
    return Snapshots(log, 0, log._parts.slicer)


def part_key(number):
    return struct.pack(">hi", RECORD_TYPE, number)


def stored_parts(log):
    """The values that compaction would keep, by the part's number."""
    records = [batch.records[0] for batch in log.partitions[0].batches]
    parts = {int.from_bytes(each.key[2:]): each.value for each in records if each.key[:-1] == part_key(0)[:-1]}
    return {number: value for number, value in parts.items() if value is not None}


@pytest.mark.parametrize("seed", seeds(6, 300))
async def test_a_load_gives_the_state_of_the_whole_log_whatever_became_of_the_snapshots(log, seed):
    chance, model, snapshots = random.Random(seed), LiveRecords(), opened(log)
    partition = log.partitions[0]
    partition.config.max_message_bytes = 100

    for _ in range(60):
        key = chance.choice([b"a", b"sixsix", part_key(0) + b"x", b""])
        match chance.choice(["put"] * 4 + ["delete", "end", "snapshot", "failure", "load"]):
            case "put":
                value, producer_id = chance.randbytes(chance.randrange(20)), chance.choice([None, None, 0, 1])
                offset = log.put([(key, value)], producer_id)
                model.add(offset, key, value, NO_PRODUCER_ID if producer_id is None else producer_id)
            case "delete":
                model.add(log.put([(key, None)]), key, None, NO_PRODUCER_ID)
            case "end":
                marker = Marker(chance.randrange(2), 0, 0, is_commit=chance.random() < 0.5)
                log.put(marker)
                run_to_end(model.end_transaction(marker))
            case "failure":
                log.append_errors = [NotCoordinator("it has moved")]
                with pytest.raises(NotCoordinator):
                    await snapshots.write()
            case "load":
                partition.leader_epoch += chance.randrange(2)
                snapshots = opened(log)
                assert list(await snapshots.load()) == list(model)
            case "snapshot":
                start_offset = partition.high_watermark
                await snapshots.write()

                parts = run_to_end(model.pack_parts(50))
                head = HEAD.pack(0, start_offset, partition.leader_epoch, len(parts))
                assert stored_parts(log) == {number: head + part for number, part in enumerate(parts)}


def packed(value):
    records = LiveRecords()
    records.add(0, b"k", value, NO_PRODUCER_ID)
    return run_to_end(records.pack_parts(20))


FIRST, SECOND = packed(b"snapshot")
WHOLE = HEAD.pack(0, 1, 0, 2)


@pytest.mark.parametrize(
    ("parts", "is_used"),
    [
        ([(0, WHOLE + FIRST), (1, WHOLE + SECOND)], True),
        ([(1, None), (0, b"short"), (0, WHOLE + FIRST), (0, WHOLE + FIRST), (1, WHOLE + SECOND)], True),
        ([(0, HEAD.pack(0, 0, 0, 2) + b"other"), (0, WHOLE + FIRST), (1, WHOLE + SECOND)], True),
        ([(0, WHOLE + FIRST), (1, WHOLE + SECOND), (0, HEAD.pack(0, 3, 0, 2) + b"unfinished")], True),
        ([(0, WHOLE + FIRST)], False),
        ([(1, WHOLE + SECOND)], False),
        ([(0, HEAD.pack(1, 1, 0, 1) + FIRST + SECOND)], False),
        ([(0, HEAD.pack(0, 1, 5, 1) + FIRST + SECOND)], False),
    ],
    ids=["whole", "strays", "after another", "before another", "no last", "no first", "new version", "other epoch"],
)
async def test_a_snapshot_is_used_only_if_it_is_whole_and_of_its_own_epoch(log, parts, is_used):
    log.put([(b"k", b"log")])
    for number, value in parts:
        log.put([(part_key(number), value)])

    assert list(await opened(log).load()) == [(0, b"k", b"snapshot" if is_used else b"log", NO_PRODUCER_ID)]


@pytest.mark.parametrize("lost", ["nothing", "a batch", "a record"])
async def test_a_snapshot_is_not_used_once_compaction_has_removed_something_after_it(log, lost):
    log.put([(b"k", b"log")])
    log.put([(part_key(0), HEAD.pack(0, 1, 0, 1) + FIRST + SECOND)])
    log.put([(b"a", None), (b"b", None)])
    log.put([(b"c", None)])

    batches = log.partitions[0].batches
    if lost == "a batch":
        del batches[2]
    elif lost == "a record":
        batches[2] = decode_batch(encode_batch(batches[2].records[:1], last_offset=3))

    ((_, _, value, _),) = await opened(log).load()
    assert value == (b"snapshot" if lost == "nothing" else b"log")


@pytest.mark.parametrize("later", [0, 32, 96])
async def test_the_cost_of_a_load_or_a_snapshot_depends_only_on_what_follows_the_last_snapshot(log, later):
    snapshots = opened(log)
    for _ in range(400):
        log.put([(b"k", None)])
    await snapshots.write()
    for _ in range(later):
        log.put([(b"k", b"v")])

    log.offsets_read.clear()
    await opened(log).load()
    assert len(log.offsets_read) <= 3 * later + 50

    log.offsets_read.clear()
    await snapshots.write()
    assert log.offsets_read == list(range(400, 401 + later))


async def test_what_is_appended_while_a_snapshot_is_made_is_left_to_the_replay(bench, log):
    log.put([(b"k", b"snapshot")])
    log.read_s = 1
    bench.at(0.5, log.put, [(b"later", b"v")])

    await opened(log).write()
    assert stored_parts(log) == {0: HEAD.pack(0, 1, 0, 1) + FIRST + SECOND}
    assert [key for _, key, _, _ in await opened(log).load()] == [b"k", b"later"]


@pytest.mark.parametrize("state_bytes", [100, 3 * PART_BYTES])
@pytest.mark.parametrize("is_loaded", [False, True])
async def test_a_snapshot_is_due_when_the_replay_is_long_and_as_large_as_the_last_one(log, state_bytes, is_loaded):
    snapshots = opened(log)
    log.put([(b"k", bytes(state_bytes - 25))])
    await snapshots.write()
    sizes = [len(value) - HEAD.size for value in stored_parts(log).values()]
    assert sizes == ([100] if state_bytes == 100 else [PART_BYTES] * 3)

    began_bytes = log.written_bytes[0]
    log.put([(b"a", b"v")])
    log.put(Marker(1, 0, 0, is_commit=True))
    if is_loaded:
        snapshots = opened(log)
        await snapshots.load()

    log.written_bytes[0] = began_bytes + max(state_bytes, MIN_REPLAY_BYTES) - 1
    assert not snapshots.is_due

    log.written_bytes[0] += 1
    assert snapshots.is_due

    log.append_errors = [NotCoordinator("it has moved")]
    with pytest.raises(NotCoordinator):
        await snapshots.write()
    assert not snapshots.is_due, "a retry waits for new records"


@pytest.mark.parametrize(
    "obstacle", [None, "loaded", "open segment", "idle", "large state", "no snapshot", "failure", "moved"]
)
async def test_a_replay_that_begins_in_a_sealed_segment_makes_a_small_snapshot_due(bench, log, obstacle):
    snapshots, partition = opened(log), log.partitions[0]
    log.put([(b"k", bytes(75))])
    if obstacle != "no snapshot":
        await snapshots.write()
    if obstacle == "failure":
        log.append_errors = [NotCoordinator("it is full")]
        with pytest.raises(NotCoordinator):
            await snapshots.write()

    if obstacle != "idle":
        log.put([(b"a", b"v")])
    if obstacle == "loaded":
        snapshots = opened(log)
        await snapshots.load()
    if obstacle == "moved":
        bench.roll(NAME, 2)

    partition.log.segment.first_offset = 1 if obstacle == "open segment" else 2
    partition.config.segment_bytes = 201 if obstacle == "large state" else 202
    assert snapshots.is_due == (obstacle in (None, "loaded"))
