"""Which batches a share fetch reads, from the open segment and from one that another node holds."""

import random

import pytest
from support.seeds import seeds
from support.segments.segment_stores import Image, a_partition, a_store, append

from walrusmq.broker.shares import reading
from walrusmq.broker.shares.batch_cuts import MAX_UNUSED_OFFSETS
from walrusmq.broker.shares.reading import FetchLimits, Reader
from walrusmq.broker.shares.share_partition import Counts, Rules, SharePartition, Verdict
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.batch import Record, decode_batches, encode_batch
from walrusmq.protocol.records.header import parse_header
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import NodeCallbacks
from walrusmq.segments.segment import OpenSegment, SealedSegment

RULES = Rules(lock_ms=100, delivery_limit=1000, window=100)
LIMITS = FetchLimits("a", max_records=1000, max_bytes=1 << 20, is_strict=False, minimum_one=True)


def batch_at(*offsets, last_offset=None, size=1):
    return encode_batch([Record(offset, 5, None, bytes(size)) for offset in offsets], last_offset=last_offset)


def marker_at(offset):
    return offset.to_bytes(8) + encode_marker(Marker(1, 0, 0, is_commit=True), 5)[8:]


class Holder:
    """The node that holds the partitions' sealed segments. It sends a few batches at a time."""

    def __init__(self, store):
        self._store = store
        self._batches = {}
        self.batches_per_read = 1000
        self.reads = []
        store.node_id = 1
        store.resources.callbacks = NodeCallbacks(remote_reader=self)

    def partition(self, *batches, end_offset=None):
        end_offset = end_offset or parse_header(batches[-1]).last_offset + 1
        sealed = SealedSegment(1, 2, 0, 0, end_offset, sum(map(len, batches)), 5, 0, holders=(2,))
        image = Image([sealed], OpenSegment(2, 1, 1, end_offset, (1,)))
        partition = a_partition(self._store, image, index=len(self._batches))
        self._batches[partition] = batches
        return partition

    def read(self, partition, segment, offset, max_bytes, minimum_one):
        self.reads.append(offset)
        batches = [each for each in self._batches[partition] if parse_header(each).last_offset >= offset]
        return b"".join(batches[: self.batches_per_read])


@pytest.fixture
async def store(tmp_path):
    store = a_store(tmp_path)
    yield store
    await store.stop()


@pytest.fixture
def holder(store):
    return Holder(store)


def state_at(offset=0, **rules):
    return SharePartition(offset, [], RULES._replace(**rules), Counts())


def fetch(reader, partition, state, **limits):
    """The acquired offsets, and the offsets of each batch's records."""
    delivery = reader.deliver(partition, state, LIMITS._replace(**limits), 0)
    if delivery is None:
        return [], []

    data = delivery.records
    if not isinstance(data, bytes):
        data = partition.resources.files.pread(data.handle.fd, data.size, data.position)
        delivery.records.handle.unpin()
    acquired = [offset for first, last, _ in delivery.acquired for offset in range(first, last + 1)]
    return acquired, [[record.offset for record in batch.records] for batch in decode_batches(data)]


@pytest.mark.parametrize("seed", seeds(10, 500))
async def test_each_record_is_delivered_in_order_and_gaps_and_markers_take_no_place(holder, seed):
    chance, batches, left, offset = random.Random(seed), [], [], 0
    for _ in range(30):
        offset += chance.choice([0, 0, 1, 300])
        kind = chance.choice(["marker", "small", "small", "large", "sparse"])
        count = {"marker": 1, "large": 70}.get(kind, chance.randint(1, 4))
        offsets = range(offset, offset + count) if kind != "sparse" else range(offset, offset + 9 * count, 9)
        last_offset = offsets[-1] + (MAX_UNUSED_OFFSETS + 1 if kind == "sparse" else 0)
        batches.append(marker_at(offset) if kind == "marker" else batch_at(*offsets, last_offset=last_offset))
        left += [] if kind == "marker" else offsets
        offset = last_offset + 1

    reader, partition, state = Reader(), holder.partition(*batches), state_at()
    holder.batches_per_read = chance.choice([1, 5, 1000])
    while state.start_offset < offset:
        wanted, is_strict, start_offset = chance.randint(1, 20), chance.random() < 0.5, state.start_offset
        acquired, sent = fetch(reader, partition, state, max_records=wanted, is_strict=is_strict)
        assert acquired or state.start_offset > start_offset
        assert acquired == left[: len(acquired)]
        if not acquired:
            continue

        assert set(acquired) <= {each for batch in sent for each in batch}
        assert (acquired[0] in sent[0], acquired[-1] in sent[-1]) == (True, True)
        assert len(acquired if is_strict else [each for each in acquired if each < sent[-1][0]]) <= wanted

        verdicts = [(each, each + 1, chance.choice([Verdict.ACCEPT] * 9 + [Verdict.RELEASE])) for each in acquired]
        state.acknowledge("a", verdicts, 0)
        left = [each for each, _, verdict in verdicts if verdict is Verdict.RELEASE] + left[len(acquired) :]

    assert left == []
    assert len(holder.reads) == 1 or holder.batches_per_read < 1000


SIZE = len(batch_at(0, 1))


@pytest.mark.parametrize(
    ("limits", "acquired", "batches"),
    [
        ({}, 8, 4),
        ({"max_records": 2}, 2, 1),
        ({"max_records": 3}, 4, 2),
        ({"max_records": 3, "is_strict": True}, 3, 2),
        ({"max_bytes": 2 * SIZE}, 4, 2),
        ({"max_bytes": 2 * SIZE - 1}, 2, 1),
        ({"max_bytes": 1}, 2, 1),
        ({"max_bytes": SIZE, "minimum_one": False}, 2, 1),
        ({"max_bytes": SIZE - 1, "minimum_one": False}, 0, 0),
    ],
)
@pytest.mark.parametrize("is_remote", [False, True])
async def test_a_fetch_gets_the_whole_batches_that_its_limits_allow(
    store, holder, is_remote, limits, acquired, batches
):
    if is_remote:
        partition = holder.partition(*(batch_at(first, first + 1) for first in range(0, 10, 2)))
    else:
        partition = a_partition(store, config=LogConfig(durability=Durability.NEVER))
        for _ in range(5):
            append(partition, "0", "1")

    sent = [[first, first + 1] for first in range(2, 2 + 2 * batches, 2)]
    assert fetch(Reader(), partition, state_at(2), **limits) == (list(range(2, 2 + acquired)), sent)


async def test_the_file_is_let_go_after_a_cut_and_after_a_read_that_acquires_nothing(store):
    partition = a_partition(store, config=LogConfig(durability=Durability.NEVER))
    append(partition, *["job"] * 100)
    reader, state = Reader(), state_at()

    assert fetch(reader, partition, state, max_records=2, is_strict=True) == ([0, 1], [[0, 1]])
    assert fetch(reader, partition, state, max_records=0, is_strict=True) == ([], [])
    assert not partition.log.file.handle.is_pinned


@pytest.mark.parametrize(("window", "max_records", "acquired"), [(100, 3, 3), (4, 100, 4), (1, 100, 1), (100, 100, 6)])
@pytest.mark.parametrize("between", ["gaps", "markers", "unused offsets"])
async def test_offsets_without_records_count_neither_against_a_fetch_nor_against_the_window(
    holder, between, window, max_records, acquired
):
    offsets = range(0, 6000, 1000) if between != "markers" else range(0, 12, 2)
    batches = {
        "gaps": [batch_at(offset) for offset in offsets],
        "markers": [each for offset in offsets for each in (batch_at(offset), marker_at(offset + 1))],
        "unused offsets": [batch_at(*offsets)],
    }[between]

    found, _ = fetch(Reader(), holder.partition(*batches), state_at(window=window), max_records=max_records)
    assert found == list(offsets[:acquired])


async def test_a_fetch_scans_a_limited_number_of_batches(holder, monkeypatch):
    monkeypatch.setattr(reading, "MAX_BATCHES_PER_READ", 3)
    reader, partition, state = Reader(), holder.partition(*map(batch_at, range(5))), state_at()

    assert [fetch(reader, partition, state)[0] for _ in range(3)] == [[0, 1, 2], [3, 4], []]
    assert holder.reads == [0]


async def test_reads_from_other_nodes_are_kept_within_their_limits_and_the_oldest_go_first(holder, monkeypatch):
    monkeypatch.setattr(reading, "MAX_KEPT_PER_PARTITION", 2)
    monkeypatch.setattr(reading, "MAX_KEPT_BYTES", 4 * len(batch_at(0)))
    holder.batches_per_read = 1
    reader = Reader()
    partitions = {name: holder.partition(*map(batch_at, range(3))) for name in "abc"}

    def asked_for(*places):
        """Those of the places, such as a0, that weren't kept."""
        missed = []
        for place in places:
            holder.reads.clear()
            assert fetch(reader, partitions[place[0]], state_at(int(place[1])))[0] == [int(place[1])]
            missed += [place] * len(holder.reads)
        return missed

    assert asked_for("a0", "b0", "b1", "a1", "a0", "b0", "b1", "a1") == ["a0", "b0", "b1", "a1"]
    assert asked_for("a2", "a1", "b0", "b1", "a0") == ["a2", "a0"]
    assert asked_for("c0", "a0", "a2", "b1") == ["c0", "b1"]

    reader.forget(partitions["a"])
    assert asked_for("a0", "a1", "c0", "b1") == ["a0", "a1"]


@pytest.mark.parametrize(
    "batches", [[batch_at(0, 1), batch_at(1, 2)], [batch_at(0), batch_at(1, 2, 3)]], ids=["overlap", "beyond the end"]
)
async def test_batches_with_impossible_offsets_are_an_error_and_are_not_kept(holder, batches):
    reader, partition, state = Reader(), holder.partition(*batches, end_offset=3), state_at()

    for _ in range(2):
        with pytest.raises(KafkaStorageError, match=r"can't be read at offset 0: .*a batch of offsets 1 to [23]"):
            fetch(reader, partition, state)
    assert (holder.reads, state.runs()) == ([0, 0], [])
