"""What a restore makes of a snapshot and the objects beside it. The test writes both by hand."""

import asyncio
import re
import sys
from array import array
from dataclasses import replace
from itertools import accumulate, pairwise, product

import pytest
from support.external.buckets import MemoryBucket
from support.metadata.image_commands import topic_id

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.offsets import GROUP_RECORDS, CommittedOffset, offset_record
from walrusmq.broker.groups.share.share_records import state_record
from walrusmq.broker.groups.share.share_state import ShareState
from walrusmq.broker.metadata.commands import HideTopic
from walrusmq.broker.metadata.floors import EPOCH_MS, ORIGIN_MS
from walrusmq.broker.metadata.store_claim import segment_key, tail_key
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.object_store.bucket import ObjectMissing, Refused, StoreError, Throttled
from walrusmq.broker.object_store.downloads import Downloads
from walrusmq.broker.object_store.lineage import Description, Origin, StalePartition
from walrusmq.broker.object_store.objects import Block, Table
from walrusmq.broker.object_store.snapshot_objects import SnapshotName
from walrusmq.broker.restore.first_batches import first_batches
from walrusmq.broker.restore.retrying_bucket import RetryingBucket
from walrusmq.broker.restore.source import Folder, NotRestorable, Source, Sources
from walrusmq.broker.restore.survey import Survey
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.protocol.messages import consumer_group_records as consumer
from walrusmq.protocol.messages.group_records import GroupMetadataKey, GroupMetadataValue, MemberMetadata
from walrusmq.protocol.records.batch import Producer, Record, decode_batches, encode_batch
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import TRANSACTIONAL, pack_place
from walrusmq.protocol.records.legacy import LOG_OVERHEAD_BYTES
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.segments.log.transactions import Aborts
from walrusmq.segments.segment import Abort, OpenSegment, OpenTransaction, SealedSegment

FOLDER = "old-0123456789ab"
TAKEN_MS = 1_800_000_000_000
NAME = SnapshotName(FOLDER, 100, TAKEN_MS)
PRODUCER = 7
DESCRIBED = Description("", "", "", [], {}, stale_partitions=[])
KEEPS_MARKERS = DESCRIBED._replace(topic_defaults={"delete.retention.ms": "500000"})


def batch(kind, offset, epoch=0, record=None):
    """Plain, in a Transaction, or a marker that Aborts or Commits it."""
    if kind in "AC":
        data = bytearray(encode_marker(Marker(PRODUCER, 0, -1, kind == "C"), 0))
        pack_place(data, 0, offset, len(data) - LOG_OVERHEAD_BYTES, epoch)
        return bytes(data)

    how = {"producer": Producer(PRODUCER, 0, 0), "flags": TRANSACTIONAL} if kind == "T" else {}
    return encode_batch(
        [record or Record(offset, TAKEN_MS - 10_000 + offset, None, b"", ())], leader_epoch=epoch, **how
    )


class Old(MemoryBucket):
    """The old cluster's store, and its snapshot of the topic ``t``. In a log's text, "-" is an unused offset."""

    def __init__(self, bench, **configs):
        super().__init__()
        self.bench, self.modified_ms = bench, {}
        self.partition = bench.build(1).create("t", 1, **configs).partitions[0]
        self.sources = Sources(self, bench.parts.slicer)
        self.sources.by_folder = {FOLDER: [NAME]}

    async def list(self, prefix):
        async for some in super().list(prefix):
            yield [listed._replace(modified_ms=self.modified_ms.get(listed.key, 0)) for listed in some]

    def upload(
        self, segment_id, first, text, generation=0, *, key=None, topic=1, begun_at=200, at_ms=TAKEN_MS, log=None
    ):
        log = log or b"".join(batch(kind, at, at // 100) for at, kind in enumerate(text, first) if kind != "-")
        key = key or segment_key(FOLDER, topic_id(topic), 0, segment_id, generation, begun_at, "x")
        end = first + len(text)
        segment = SealedSegment(segment_id, 1, 0, first, end, len(log), 5, first, (), generation, stored_key=key)

        table = Table()
        table.blocks = [Block(0, len(log), first, end, 5, crc32c(log), 0, 0)]
        table.aborts = Aborts.of_columns(*[array("q", [0] * text.count("A"))] * 3)
        self.objects[key], self.modified_ms[key] = log + table.encode(segment), at_ms
        return segment

    def seal(self, *texts):
        """A text may end with its object's fate: "?" if it has none, and "!" if that is damaged."""
        for text in texts:
            opened = self.partition.open
            segment = self.upload(opened.id, opened.first_offset, text.rstrip("?!"), begun_at=50)
            if text.endswith("!"):
                self.damage(segment)
            if text.endswith("?"):
                del self.objects[segment.stored_key]
                segment = replace(segment, stored_key="")

            self.partition.sealed.append(segment)
            still_open = [OpenTransaction(PRODUCER, 0, segment.end_offset - 1)] * text.rstrip("?!").endswith("T")
            self.partition.open = OpenSegment(
                opened.id + 1, 1, 0, segment.end_offset, (1,), transactions=tuple(still_open)
            )

    def damage(self, segment):
        self.objects[segment.stored_key] = self.objects[segment.stored_key][:-1]

    def add_tail(self, segment_id, first, text, position=0):
        key = tail_key(FOLDER, topic_id(1), 0, segment_id, first, 60, "x")
        size_bytes = self.upload(segment_id, first, text, key=key).size_bytes
        still_open = (OpenTransaction(PRODUCER, 0, first + len(text) - 1),) * text.endswith("T")
        self.partition.tails += (
            Tail(segment_id, 0, position, size_bytes, first, first + len(text), 5, 0, 0, (), still_open, key),
        )

    async def survey(self, description=DESCRIBED, *, reads_all=False):
        parts = self.bench.parts
        source = Source(NAME, parts.image, description, NAME)
        survey = Survey(source, Downloads(self, None, parts.metrics), parts.slicer, reads_all=reads_all)
        await survey.run(self.sources)
        self.missing = [each.what for each in survey.missing]
        return survey

    @property
    def chain(self):
        """Each segment as "id:first-end", and the offsets at which its transactions are aborted or still open."""
        aborts = [
            (abort.first_offset, abort.marker_offset)
            for each in self.partition.sealed
            for abort in each.crossing_aborts
        ]
        opened = self.partition.open
        spans = [f"{each.id}:{each.first_offset}-{each.end_offset}" for each in self.partition.sealed]
        return (
            " ".join([*spans, f"{opened.id}:{opened.first_offset}"]),
            aborts,
            [each.first_offset for each in opened.transactions],
        )


def lost(first, last):
    return f"offsets {first} to {last} of t-0"


CHAINS = {
    "nothing later": (["PP", "PT"], [], ("1:0-2 2:2-4 3:4", [], [3]), []),
    "a damaged one, and an unstored end": (["PP!", "PP", "PP?"], [], ("2:2-4 4:4", [], []), [lost(0, 1), lost(4, 5)]),
    "stored afterwards": (["PP?", "PP!"], [(1, 0, "PP"), (2, 2, "PP")], ("1:0-2 2:2-4 3:4", [], []), []),
    "compacted afterwards": (["PP?", "PP"], [(1, 0, "P-", 5), (2, 2, "-P", 5)], ("1:0-2 2:2-4 3:4", [], []), []),
    "later ones": (["PT"], [(2, 2, "AP"), (3, 4, "PT")], ("1:0-2 2:2-4 3:4-6 4:6", [(1, 2)], [5]), []),
    "an empty one in between": (["PT"], [(3, 2, "AP")], ("1:0-2 3:2-4 4:4", [(1, 2)], []), []),
    "a gap in the offsets": (["PT"], [(2, 9, "AP")], ("1:0-2 2:9-11 3:11", [(1, 9)], []), []),
    "a missing one in between": (["PT"], [(3, 6, "CP")], ("1:0-2 3:6-8 4:8", [(1, 2)], []), [lost(2, 5)]),
    "one that doesn't fit": (["PP"], [(2, 1, "PP")], ("1:0-2 2:2", [], []), ["segment 2 of t-0"]),
    "the least compacted": (["PP"], [(2, 2, "PPP"), (2, 2, "P--", 5)], ("1:0-2 2:2-5 3:5", [], []), []),
    "merged over a lost one": (["PP", "PP!", "PP"], [(3, 2, "P-P-", 5)], ("1:0-2 3:2-6 4:6", [], []), []),
    "merged in vain": (["PP!", "PP", "PP"], [(3, 2, "P-P-", 5)], ("2:2-4 3:4-6 4:6", [], []), [lost(0, 1)]),
    "merged from the middle": (["PP", "PP!"], [(2, 1, "PPP", 5)], ("1:0-2 3:4", [], []), [lost(2, 3)]),
    "merged into a later one": (["PT", "TT"], [(3, 2, "TTAT", 5)], ("1:0-2 3:2-6 4:6", [], [5]), []),
    "merged over a commit": (["PT"], [(3, 4, "PP"), (3, 2, "CPPP", 5)], ("1:0-2 3:2-6 4:6", [], []), []),
    "merged without its first batch": (["PT"], [(3, 2, "-AP", 5)], ("1:0-2 3:2-5 4:5", [(1, 3)], []), []),
    "merged behind a gap": (["PP"], [(4, 6, "PP"), (4, 4, "PPPP", 5)], ("1:0-2 4:4-8 5:8", [], []), [lost(2, 3)]),
}


@pytest.mark.parametrize("case", CHAINS)
async def test_a_chain_has_all_that_the_store_can_give_and_the_rest_is_named(bench, case):
    sealed, later, chain, missing = CHAINS[case]
    old = Old(bench)
    old.seal(*sealed)
    for upload in later:
        old.upload(*upload)

    await old.survey(KEEPS_MARKERS, reads_all=True)
    assert (old.chain, old.missing) == (chain, missing)
    assert (bench.image.applied_index == 200) == any("-200-" in each.stored_key for each in old.partition.sealed)


class History:
    """A random log in segments and tails, of which the store has lost some. One run was merged after the snapshot."""

    def __init__(self, chance):
        self.bounds = list(accumulate([chance.randint(1, 3) for _ in range(chance.randint(2, 6))], initial=0))
        self.known = chance.randrange(len(self.bounds))
        self.fates = chance.choices(["stored", "unstored", "damaged"], [3, 2, 1], k=len(self.bounds) - 1)
        self.run = sorted(chance.sample(range(len(self.fates)), 2))

        self.tails = []
        for segment_id, (first, end) in enumerate(pairwise(self.bounds[: self.known + 2]), 1):
            cuts = sorted({first, chance.randint(first, end), chance.randint(first, end)})
            self.tails += [(segment_id, *span, chance.random() < 0.2) for span in pairwise(cuts)]

        self.text = ""
        for _ in range(self.bounds[-1]):
            is_open = self.text.rstrip("P").endswith("T")
            self.text += chance.choice("PTTAC" if is_open else "PTT")

        self.transactions = [range(*found.span()) for found in re.finditer("T[PT]*[AC]?", self.text)]
        self.merged = range(self.bounds[self.run[0]], self.bounds[self.run[1] + 1])
        if any(self.outcome(each) == "open" and each.start < self.merged.stop for each in self.transactions):
            self.merged = range(0)  # compaction stops at the last stable offset

        aborted = [each for each in self.transactions if self.outcome(each) == "aborted"]
        superseded = {at for at in self.merged if self.text[at] in "PT" and chance.random() < 0.3}
        self.removed = superseded.union(*map(self.records_of, aborted))

    def outcome(self, transaction):
        return {"A": "aborted", "C": "committed"}.get(self.text[transaction[-1]], "open")

    def records_of(self, transaction):
        return {at for at in transaction if self.text[at] == "T"}

    def aborts_crossing(self, first, end):
        aborted = [each for each in self.transactions if self.outcome(each) == "aborted"]
        return tuple(Abort(PRODUCER, each.start, each[-1]) for each in aborted if each.start < first <= each[-1] < end)

    def open_at(self, end):
        unfinished = [each for each in self.transactions if end < each.stop or self.outcome(each) == "open"]
        return tuple(OpenTransaction(PRODUCER, 0, each.start) for each in unfinished if each.start < end)

    def store(self, old):
        """Returns the offsets of the pieces that can be read."""
        readable = set()
        for place, (first, end) in enumerate(pairwise(self.bounds)):
            is_known = place < self.known
            segment = old.upload(place + 1, first, self.text[first:end], begun_at=50 if is_known else 200)
            if self.fates[place] == "stored":
                readable.update(range(first, end))
            elif self.fates[place] == "damaged":
                old.damage(segment)
            else:
                del old.objects[segment.stored_key]
                segment = replace(segment, stored_key="")

            if is_known:
                old.partition.sealed.append(replace(segment, crossing_aborts=self.aborts_crossing(first, end)))
                old.partition.open = OpenSegment(place + 2, 1, 0, end, (1,), transactions=self.open_at(end))

        text = "".join("-" if at in self.removed else self.text[at] for at in self.merged)
        if text and not text.endswith("-"):
            old.upload(self.run[1] + 1, self.merged.start, text, 5)
        else:
            self.merged = range(0)
        return readable

    def store_tails(self, old):
        """Returns the offsets of the tails that can be read."""
        readable = set()
        for segment_id, first, end, is_damaged in self.tails:
            earlier = [tail.size_bytes for tail in old.partition.tails if tail.segment_id == segment_id]
            old.add_tail(segment_id, first, self.text[first:end], sum(earlier))

            *others, tail = old.partition.tails
            tail = tail._replace(crossing_aborts=self.aborts_crossing(first, end), transactions=self.open_at(end))
            old.partition.tails = (*others, tail)
            if is_damaged:
                old.damage(tail)
            else:
                readable.update(range(first, end))
        return readable

    def hidden_in(self, partition):
        """The transactional records that a consumer of the restored chain skips."""
        aborts = [abort for segment in partition.sealed for abort in segment.crossing_aborts]
        hidden = set()
        for segment, transaction in product(partition.sealed, self.transactions):
            offsets = range(segment.first_offset, segment.end_offset)
            firsts = [each.first_offset for each in partition.open.transactions]
            firsts += [each.first_offset for each in aborts if each.marker_offset >= segment.end_offset]
            if self.outcome(transaction) == "aborted" and (transaction[-1] in offsets or segment.generation):
                firsts.append(transaction.start)
            hidden |= {at for at in self.records_of(transaction) if at in offsets and at >= min(firsts, default=at + 1)}
        return hidden


@pytest.mark.parametrize("count", [300, pytest.param(10_000, marks=pytest.mark.soak)])
async def test_any_history_comes_back_with_all_that_is_stored_and_each_transactions_outcome(bench, chance, count):
    for _ in range(count):
        old = Old(bench)
        history = History(chance)
        readable = history.store(old)
        in_tails = history.store_tails(old)
        await old.survey(KEEPS_MARKERS, reads_all=True)

        print(vars(history), old.chain, old.missing)
        check_offsets(old, history, readable, in_tails)
        check_outcomes(old.partition, history)


def offsets_in(partition):
    return [at for segment in partition.sealed for at in range(segment.first_offset, segment.end_offset)]


def check_offsets(old, history, readable, in_tails):
    restored = offsets_in(old.partition)
    assert restored == sorted({*readable, *history.merged, *in_tails})
    is_merged = any(segment.generation for segment in old.partition.sealed)
    assert is_merged == (not readable.issuperset(history.merged)), "a merged segment is the last resort"

    tail_ends = [end for _, _, end, _ in history.tails]
    known = range(max([history.bounds[history.known], *tail_ends, *restored]))
    spans = (re.match(r"offsets (\d+) to (\d+)", what) for what in old.missing)
    named = {at for span in spans if span for at in range(int(span[1]), int(span[2]) + 1)}
    assert named == set(known) - set(restored)


def check_outcomes(partition, history):
    restored = offsets_in(partition)
    hidden = history.hidden_in(partition)
    for transaction in history.transactions:
        records = history.records_of(transaction).intersection(restored)
        if history.outcome(transaction) != "committed":
            assert records <= hidden
        elif set(transaction).issubset(restored):
            assert not records & hidden


async def test_a_deleted_topic_is_counted_apart_from_the_live_ones(bench):
    old = Old(bench)
    old.seal("PP")
    survey = await old.survey()
    bench.create("live", 1, partitions=2)
    bench.apply(HideTopic(topic_id=topic_id(1), deleted_ms=TAKEN_MS))

    summary = survey.summary(TAKEN_MS)
    assert "topics 1, partitions 2, segments 1" in summary
    assert summary.endswith(", deleted topics 1")


async def test_a_later_segments_metadata_is_derived_from_its_batches(bench):
    old = Old(bench)
    old.seal("P" * 97 + "T")
    uploaded = old.upload(2, 98, "APTA", 5)
    old.objects[f"{FOLDER}/segments/{topic_id(1).hex()}-0/readme"] = old.objects[f"{FOLDER}/segments/x/1-2-3-4"] = b""

    survey = await old.survey()
    facts = {"leader_epoch": 1, "max_timestamp": TAKEN_MS - 9900, "max_timestamp_offset": 100, "abort_count": 2}
    epochs = ((0, 98, 100), (1, 100, 102))
    assert old.partition.sealed[-1] == replace(
        uploaded, **facts, crossing_aborts=(Abort(PRODUCER, 97, 98),), epochs=epochs
    )
    assert (old.partition.open.leader_epoch, survey.last_upload) == (1, 200)

    bench.create("empty", 1, partitions=2)
    assert survey.summary(TAKEN_MS + 120_000).endswith(
        "08:00:00 UTC (2 minutes old): topics 2, partitions 3, segments 2, "
        f"bytes {sum(each.size_bytes for each in old.partition.sealed):,}, groups 0, users 0, ACLs 0, quotas 0"
    )
    newest, stop, *rest = survey.recency_lines(TAKEN_MS + 110_100)
    assert (newest, stop[:36]) == (
        "the newest record is from 2027-01-15 07:59:50 UTC (2 minutes old)",
        "the snapshot isn't from a clean stop",
    )
    assert rest == [
        "segments that were stored after the snapshot, and come back too: 1",
        "keys that were deleted after the snapshot may be back in t-0: compaction may have removed their tombstones",
        "these topics had no stored segment, and are empty: empty",
    ]


@pytest.mark.parametrize(
    ("generation", "after_ms", "warns"), [(5, 440_000, True), (5, 439_999, False), (0, 440_000, False)]
)
async def test_tombstones_may_be_gone_only_from_what_was_compacted_long_after_the_snapshot(
    bench, generation, after_ms, warns
):
    old = Old(bench)
    old.upload(1, 0, "PP", generation, at_ms=TAKEN_MS + after_ms)
    survey = await old.survey(KEEPS_MARKERS._replace(is_final=True))
    lines = survey.recency_lines(TAKEN_MS)
    assert (lines[1].startswith("the snapshot is from a clean stop"), "tombstones" in lines[-1]) == (True, warns)


@pytest.mark.parametrize("is_tail", [False, True])
@pytest.mark.parametrize(("after_ms", "aborts"), [(439_999, []), (440_000, [(1, 2)])])
async def test_a_later_commit_counts_only_if_no_marker_before_it_may_have_expired(bench, is_tail, after_ms, aborts):
    old = Old(bench)
    if is_tail:
        old.add_tail(1, 0, "PT")
    else:
        old.seal("PT")
    old.upload(3, 4, "TC")
    old.upload(3, 2, "-PTC", 5, at_ms=TAKEN_MS + after_ms)
    await old.survey(KEEPS_MARKERS)
    assert old.chain == ("1:0-2 3:2-6 4:6", aborts, [])


async def test_tails_of_deleted_records_change_nothing_in_the_report(bench):
    old = Old(bench)
    old.add_tail(1, 0, "PP")
    old.partition.log_start_offset = 2
    old.upload(3, 4, "PP")
    await old.survey()
    assert old.missing == [lost(0, 3)]


@pytest.mark.parametrize(
    ("sealed", "tails", "chain", "missing"),
    [
        (["PP"], [(2, 2, "PP"), (2, 4, "PT")], ("1:0-2 2:2-4 3:4-6 4:6", [], [5]), []),
        (["PP", "PP"], [(1, 0, "PP"), (2, 2, "P")], ("1:0-2 2:2-4 3:4", [], []), []),
        (["PTPP?", "PP"], [(1, 0, "PT")], ("1:0-2 3:4-6 4:6", [(1, 2)], []), [lost(2, 3)]),
        (["PPPP!", "PP"], [(1, 2, "PT", 9)], ("2:2-4 3:4-6 4:6", [(3, 4)], []), [lost(0, 1)]),
        (["PT?", "CP"], [(1, 0, "PT")], ("1:0-2 2:2-4 3:4", [], []), []),
    ],
)
async def test_tails_stand_in_where_no_whole_segment_can_be_read(bench, sealed, tails, chain, missing):
    old = Old(bench)
    old.seal(*sealed)
    for tail in tails:
        old.add_tail(*tail)
    await old.survey()
    assert (old.chain, old.missing, old.partition.tails) == (chain, missing, ())


@pytest.mark.parametrize(
    ("tail", "chain", "missing"),
    [("PT", ("1:0-2 2:2-4 3:4", [], []), []), ("T", ("1:0-1 3:2-4 4:4", [(0, 1)], []), [lost(1, 1)])],
)
async def test_a_transaction_in_a_tail_commits_in_a_later_segment_only_if_nothing_is_lost(bench, tail, chain, missing):
    old = Old(bench)
    old.add_tail(1, 0, tail)
    old.upload(2, 2, "TC")
    await old.survey()
    assert (old.chain, old.missing) == (chain, missing)


@pytest.mark.parametrize(
    ("case", "end_offset", "missing"),
    [
        ("newest", 2, ["0"]),
        ("older", 0, []),
        ("older and stale", 1, []),
        ("stale for longer", 2, ["the latest changes of t-0", "0"]),
        ("stale, but unlisted", 2, ["the latest changes of t-0", "0"]),
        ("shared with a clone", 0, ["later segments of t-0", "0"]),
    ],
)
async def test_later_objects_count_only_if_they_surely_belong_to_the_snapshots_history(
    bench, case, end_offset, missing
):
    """One upload began before the snapshot. Others are of an unknown topic, a deleted one, and of transactional ids."""
    old, description = Old(bench), DESCRIBED
    old.upload(1, 0, "P", begun_at=100, at_ms=TAKEN_MS - 60_001)
    old.upload(2, 1, "P")
    bench.create(TRANSACTIONS_TOPIC, 1)
    for topic, begun_at in ((2, 101), (8, 100), (9, 101)):
        old.upload(1, 0, "P", topic=topic, begun_at=begun_at)

    if case.startswith("older"):
        old.sources.by_folder[FOLDER].append(NAME._replace(log_index=300))
    if "stale" in case:
        stale = [StalePartition(name, 0, 0, 0, 1 if "older" in case else 3) for name in ("t", "deleted")]
        description = DESCRIBED._replace(stale_partitions=None if "unlisted" in case else stale)
    if case.startswith("shared"):
        old.sources.by_folder["clone"] = [SnapshotName("clone", 1, TAKEN_MS - 60_000)]
        old.sources.folders["clone"] = Folder(NAME, former_folder=FOLDER)

    survey = await old.survey(description)
    assert (old.partition.open.first_offset, [what.rpartition("9-")[2] for what in old.missing]) == (
        end_offset,
        missing,
    )
    if "unlisted" in case:
        assert survey.stale == {("t", 0): StalePartition("t", 0, TAKEN_MS, 0, sys.maxsize)}


@pytest.mark.parametrize(("reads_all", "missing"), [(False, []), (True, [lost(0, 1)])])
async def test_only_a_check_reads_the_batches_and_a_topic_that_isnt_stored_misses_nothing(bench, reads_all, missing):
    old = Old(bench, remote_storage_enable="FALSE")
    old.seal("PP", "PP?")
    (key,) = old.objects
    old.objects[key] = b"?" + old.objects[key][1:]
    survey = await old.survey(DESCRIBED._replace(unstored=["t-0"]), reads_all=reads_all)
    assert old.missing == ["the latest records of t-0", *missing]
    assert [each.is_unreadable for each in survey.missing] == [False, *[True] * reads_all]


@pytest.mark.parametrize(
    ("error", "has_snapshot", "is_fatal"),
    [(StoreError, True, False), (StoreError, False, True), (Throttled, True, True), (Refused, False, False)],
)
async def test_an_error_costs_one_object_unless_the_whole_store_fails(bench, error, has_snapshot, is_fatal):
    async def get(*_):
        raise error("no")

    old = Old(bench)
    old.seal("PP")
    old.get = get
    old.objects |= {NAME.key: b""} if has_snapshot else {}
    (outcome,) = await asyncio.gather(old.survey(), return_exceptions=True)
    assert isinstance(outcome, StoreError) if is_fatal else list(map(str, outcome.missing)) == [f"{lost(0, 1)}: no"]


def commit(group, offset, index=0, topic="t", **facts):
    return offset_record(group, (topic, index), CommittedOffset(offset, **facts))


async def restored_groups(bench, *entries, log_start_offset=0):
    """An entry is a marker's letter, a record, or "T" with a record. The topic ``t`` ends at 10, in epoch 0."""
    old = Old(bench)
    old.seal("P" * 10)
    log = b""
    for offset, entry in enumerate(entries):
        kind, record = ("P", entry) if isinstance(entry, StateRecord) else (entry[0], entry[-1])
        log += batch(
            kind, offset, record=GROUP_RECORDS.encode(record, 0, offset) if isinstance(record, StateRecord) else None
        )

    partition = bench.create(OFFSETS_TOPIC, 1).partitions[0]
    partition.sealed.append(old.upload(1, 0, "P" * len(entries), topic=2, log=log))
    partition.log_start_offset = log_start_offset
    (groups,) = (await old.survey()).groups
    return groups


async def test_committed_offsets_are_replayed_and_lowered_to_the_restored_ends(bench):
    groups = await restored_groups(
        bench,
        commit("expired", 1),
        *(commit("at the end", 10), "P", commit("beyond", 11, leader_epoch=3, metadata="kept", topic_id=topic_id(1))),
        *(
            commit("newer partition", 1, 1),
            commit("other topic", 11, topic_id=topic_id(9)),
            commit("no topic", 11, topic="x"),
        ),
        *(commit("deleted", 1), ("T", commit("deleted", 2)), commit("deleted", 0)._replace(value=None)),
        *(("T", commit("overtaken", 2)), commit("overtaken", 3), ("T", commit("committed", 4)), "C"),
        *(("T", commit("aborted", 5)), "A"),
        log_start_offset=1,
    )
    offsets = {
        name: at.offset for name in groups.offsets for each in groups.offsets.of(name).values() for at in each.values()
    }
    assert offsets == {
        "at the end": 10,
        "beyond": 11,
        "newer partition": 1,
        "other topic": 11,
        "no topic": 11,
        "overtaken": 3,
        "committed": 4,
    }
    assert list(groups.rewind_offsets(bench.image)) == [
        *(commit("beyond", 10, metadata="kept", topic_id=topic_id(1)), commit("newer partition", 0, 1)),
    ]


async def test_groups_lose_their_members_and_queues_their_progress_beyond_the_ends(bench):
    def classic(name, **facts):
        usual = {"protocol_type": "consumer", "generation": 4, "protocol": None, "leader": None}
        return StateRecord(GroupMetadataKey(group=name), GroupMetadataValue(**usual | facts))

    def modern(name, empty_since_ms):
        value = consumer.ConsumerGroupMetadataValue(empty_since_ms=empty_since_ms)
        return StateRecord(consumer.ConsumerGroupMetadataKey(group_id=name), value)

    def queue(name, index, start_offset, leader_epoch=0, topic=1):
        return state_record(name, (topic_id(topic), index), ShareState(1, leader_epoch, start_offset=start_offset))

    member = StateRecord(
        consumer.ConsumerGroupMemberMetadataKey(group_id="m"), consumer.ConsumerGroupMemberMetadataValue()
    )
    running = {"members": [MemberMetadata()], "protocol": "range", "leader": "a"}
    groups = await restored_groups(
        bench,
        *(modern("running", -1), modern("empty", 0), member, classic("empty"), classic("running", **running)),
        *(classic("gone", **running), classic("gone")._replace(value=None), modern("running", -1)),
        *(
            queue("fine", 0, 10),
            queue("beyond", 0, 11),
            queue("later", 0, 5, 3),
            queue("newer", 1, 5),
            queue("x", 0, 11, topic=9),
        ),
    )
    assert list(groups.remove_members(77)) == [
        *(
            member._replace(value=None),
            classic("running", generation=5, current_state_timestamp=77),
            modern("running", 77),
        ),
    ]
    assert list(groups.rewind_offsets(bench.image)) == [
        queue("beyond", 0, 10),
        queue("later", 0, 5),
        queue("newer", 1, 0)._replace(value=None),
    ]


def test_the_first_batches_abort_each_open_transaction_once_and_then_have_the_changes():
    opened = OpenSegment(2, 1, 9, 50, (1,), transactions=(OpenTransaction(7, 0, 3), OpenTransaction(8, 0, 4)))
    found = list(decode_batches(first_batches(opened, [8, 6], [commit("g", 1)] * 201, 77)))
    assert [(each.header.base_offset, each.header.record_count, each.header.producer_id) for each in found] == [
        *((50, 1, 7), (51, 1, 8), (52, 1, 6), (53, 100, -1), (153, 100, -1), (253, 1, -1)),
    ]
    assert {(each.header.partition_leader_epoch, each.header.max_timestamp) for each in found} == {(9, 77)}
    assert {(each.header.producer_epoch, each.records[0].key) for each in found[:3]} == {(2**15 - 1, bytes(4))}


def restored_from(name, last_upload=5, url="s3://bucket"):
    return {"origins": [Origin(url, "", name.key, name.key, True, last_upload)]}


@pytest.mark.parametrize(
    ("cluster_id", "facts", "descent"),
    [
        ("new", restored_from(NAME), None),
        ("new", restored_from(NAME, 4), f"restored from {NAME.key}"),
        ("new", restored_from(NAME._replace(log_index=1)), "restored from"),
        (
            "new",
            {"former_folder": FOLDER, "restored_ms": TAKEN_MS},
            f"a copy of the disks of {FOLDER}, or their original",
        ),
        ("new", {"restored_ms": TAKEN_MS}, None),
        ("new", {"restored_ms": TAKEN_MS - 1}, "restored or copied at 2027-01-15 07:59:59 UTC"),
        ("old", {"restored_ms": TAKEN_MS}, "restored or copied at"),
        ("new", {"restored_ms": ORIGIN_MS + EPOCH_MS * 2**20}, "the first of its line"),
    ],
)
def test_of_two_folders_one_is_chosen_only_if_it_continues_the_other(cluster_id, facts, descent):
    newer = SnapshotName(f"{cluster_id}-ba9876543210", 1, TAKEN_MS + 1)
    sources, url = Sources(None, None), RestoreUrl("s3://bucket")
    sources.by_folder = {FOLDER: [NAME], newer.folder: [newer]}
    sources.folders = {FOLDER: Folder(NAME, last_upload=5), newer.folder: Folder(newer, **facts)}
    assert sources.choose(url, [newer.folder]) == sources.choose(url._replace(folder=FOLDER), []) == [NAME]

    if descent is None:
        assert sources.choose(url, []) == [newer]
    else:
        with pytest.raises(NotRestorable) as raised:
            sources.choose(url, [])
        assert f" or s3://bucket/{newer.folder}/snapshots (until 2027-01-15 08:00:00 UTC; {descent}" in str(
            raised.value
        )


@pytest.mark.parametrize(
    ("has_answered", "error", "gives_up_s"),
    [
        (False, StoreError, 0),
        (True, StoreError, 61.2),
        (False, Throttled, 3601.2),
        (True, ObjectMissing, 0),
        (True, Refused, 0),
    ],
)
async def test_a_restore_waits_for_a_store_that_has_shown_that_it_exists(bench, has_answered, error, gives_up_s):
    async def size_of(key):
        raise error("no")

    store = MemoryBucket()
    store.size_of, bucket = size_of, RetryingBucket(store)
    if has_answered:
        assert await bucket.folders() == []

    with pytest.raises(error):
        await bucket.size_of("key")
    assert bench.time.elapsed_s == gives_up_s
    assert gives_up_s / 35 <= len(bench.diary()) <= gives_up_s / 30 + bool(gives_up_s)
