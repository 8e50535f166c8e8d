"""How a cluster claims, sweeps and leaves its folder, and when it can do without an old one. The store is in memory."""

import asyncio
import itertools
from contextlib import aclosing
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from support.external.buckets import MemoryBucket
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.store_claim import ClaimStore, MissFolder, segment_key, tail_key
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.object_store import claim, downloads, old_folders, turns
from walrusmq.broker.object_store.bucket import BucketMissing, ObjectMissing, Refused, Rejected, StoreError
from walrusmq.broker.object_store.claim import MAX_FAILED_DELETES, Claim
from walrusmq.broker.object_store.downloads import Downloads
from walrusmq.broker.object_store.lineage import Origin, encode_origins
from walrusmq.broker.object_store.objects import Block, CorruptObject, Table
from walrusmq.broker.object_store.old_folders import OldFolders, original_of, why_needed
from walrusmq.broker.object_store.snapshot_objects import SnapshotName
from walrusmq.broker.object_store.sweeper import Sweeper
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.protocol.records.crc import crc32c

URL = "file:///store"
OWN, OLD = "c-1", "old-0123456789ab"
CLAIMED = f"INFO this cluster stores its segments in {URL}/{OWN}"


class Store(MemoryBucket):
    """Node 1 with its claim and its sweeper. Random names count from 1. The topic t has one partition."""

    def __init__(self, bench, monkeypatch, nodes=1, **settings):
        super().__init__()
        self.bench = bench.build(nodes, remote_storage_url=URL, remote_storage_delete_delay_ms=8000, **settings)
        bench.parts.me.cluster_id = "c"
        self.partition = bench.create("t", 1).partitions[0]
        self.errors, self.protected, self.has_conditions = {}, set(), True
        for module in (claim, turns):
            monkeypatch.setattr(module, "random_name", map(str, itertools.count(1)).__next__)

        health = SimpleNamespace(failed=bench.noting("can't"), worked=bench.noting("can"))
        self.claim = Claim(bench.parts, self, health, bench.noting("emptied"))
        repairs = SimpleNamespace(repair=lambda key: bench.noting("repair", 0)(short(key)))
        self.sweeper = Sweeper(bench.parts, repairs, self, self.claim, health, self.unprotected)
        self.downloads = Downloads(self, None, bench.parts.metrics, lambda key: bench.note(f"fault {short(key)}"))

    async def unprotected(self, keys):
        return [key for key in keys if key not in self.protected]

    async def create(self, key, data):
        return await super().create(key, data) or not self.has_conditions

    async def get(self, key, *bounds):
        if key in self.errors:
            raise self.errors.pop(key)
        return await super().get(key, *bounds)

    async def delete(self, keys):
        if keys and keys[0] in self.errors:
            self.bench.note("refuse")
            raise self.errors[keys[0]]
        await super().delete(keys)

    def key(self, name, segment_id=1, begun_at=0, folder=OWN, number=1):
        return segment_key(folder, topic_id(number), 0, segment_id, 0, begun_at, name)

    def seal(self, name, *, folder=OWN, begun_at=0, epoch=0, blocks=1, **facts):
        """Add a segment with its object. Its blocks have 100 bytes each."""
        self.bench.roll("t")
        segment = self.partition.sealed[-1]
        key = self.key(name, segment.id, begun_at, folder)
        segment = self.partition.sealed[-1] = replace(
            segment, **{"stored_key": key, "size_bytes": 100 * blocks} | facts
        )

        table, data = Table(), [bytes(12) + epoch.to_bytes(4) + bytes([at]) * 84 for at in range(blocks)]
        table.blocks = [Block(100 * at, 100, 0, 0, 0, crc32c(part), 0, 0) for at, part in enumerate(data)]
        table.written_ms = 77
        self.objects[key] = b"".join(data) + table.encode(segment)
        return segment

    def lines(self):
        return [line for line in untimed(self.bench.diary()) if not line.startswith("propose")]

    async def ready(self):
        assert await self.claim.folder() == OWN
        self.bench.diary()
        return self

    def names(self):
        return sorted(short(key) for key in self.objects if "/segments/" in key or "/tails/" in key)


def short(key):
    return key.rpartition("-")[2]


@pytest.fixture
def store(bench, monkeypatch):
    return Store(bench, monkeypatch)


async def test_a_claim_writes_the_owner_a_label_and_a_turn_and_keeps_three_turns(bench, store):
    store.errors["owner"] = BucketMissing()
    await store.claim.try_write()

    assert store.lines() == [CLAIMED]
    files = {"owner": b"c-1\n", f"{OWN}/cluster": b"c\n", f"{OWN}/turns/trial": b""}
    assert store.objects == files | {f"{OWN}/turns/{1:012}": b"1"}

    await store.claim.watch()
    await store.claim.confirm(bench.image.applied_index - 1)
    assert store.objects == files | {f"{OWN}/turns/{1:012}": b"1"}

    for _ in range(5):
        await store.claim.confirm(bench.image.applied_index)
    assert store.objects == files | {f"{OWN}/turns/{turn:012}": b"%d" % turn for turn in (4, 5, 6)}


@pytest.mark.parametrize(
    ("case", "error", "why"),
    [
        ("owned", Rejected, f"{URL} belongs to another cluster ('x'). If this node replaces one whose disk is lost"),
        ("metadata", StoreError, "it isn't claimed yet: late"),
        ("gone", StoreError, "the store is gone"),
    ],
)
async def test_why_a_store_cannot_be_claimed(bench, monkeypatch, case, error, why):
    store = Store(bench, monkeypatch)
    store.objects, store.is_gone = {"owner": b" x\n"} if case == "owned" else {}, case == "gone"
    bench.refusals = [RequestTimedOut("late")] if case == "metadata" else []

    with pytest.raises(StoreError) as raised:
        await store.claim.folder()

    assert (type(raised.value), str(raised.value)[: len(why)]) == (error, why)
    assert list(store.objects) == ["owner"] * (case == "owned")


async def test_a_node_that_loses_the_race_for_the_folder_removes_its_label(bench, store):
    store.objects["first/cluster"], bench.commit_s = b"", 1
    bench.at(1.5, bench.apply, ClaimStore(folder="first"))

    assert (await store.claim.check(), store.lines()) == ("first", [])
    assert sorted(store.objects) == ["first/cluster", "owner"]


@pytest.mark.parametrize("turn", [1, 2])
async def test_a_cluster_leaves_its_folder_to_a_clone_that_has_taken_a_turn(bench, store, turn):
    await store.ready()
    old = store.seal("a").stored_key
    store.objects[f"{OWN}/turns/{turn:012}"] = b"clone"

    await store.claim.watch()

    shared, moved = store.lines()
    assert shared.startswith(f"can't be shared another cluster has written in {OWN}. One of the two runs on a clone")
    assert moved.startswith(f"WARNING this cluster stores its segments in {URL}/c-2 from now on")
    assert moved.endswith(f"leaves {OWN} to the other")
    await store.claim.delete([old], 0)
    assert (await store.claim.folder(), store.names()) == ("c-2", ["a"])


@pytest.mark.parametrize(
    ("left", "holders", "others_miss_it", "is_marked"),
    [
        ("a", (), False, True),
        ("stranger", (1,), True, True),
        ("stranger", (1,), False, False),
        ("stranger", (), True, False),
    ],
)
async def test_a_lost_label_is_written_again_only_if_this_is_surely_the_right_store(
    bench, monkeypatch, left, holders, others_miss_it, is_marked
):
    store = await Store(bench, monkeypatch, nodes=2).ready()
    store.seal("elsewhere", folder=OLD, holders=())
    store.seal("a", holders=holders)
    store.objects = dict.fromkeys([store.key("x"), store.key(left, 2), store.key("y")], b"")
    if others_miss_it:
        bench.apply(MissFolder(node_id=2))

    outcomes = [(await asyncio.gather(store.claim.check(), return_exceptions=True))[0] for _ in range(2)]

    lost = f"ERROR {URL} had lost {OWN}/cluster. What else it lacks is stored again from the nodes"
    reports = ["propose MissFolder"] if left != "a" and holders else []
    assert untimed(bench.diary()) == reports + [lost, "emptied"] * is_marked
    assert [store.objects.get(key) for key in ("owner", f"{OWN}/cluster")] == (
        [b"c-1\n", b"c\n"] if is_marked else [None] * 2
    )
    if is_marked:
        assert (await store.claim.folder(), untimed(bench.diary())) == (OWN, ["propose BeginTurn"])
    else:
        assert all(str(error).startswith(f"{URL} lacks {OWN}/cluster, so it isn't where") for error in outcomes)


@pytest.mark.parametrize("has_conditions", [True, False])
async def test_without_conditional_writes_only_objects_that_were_seen_being_made_are_deleted(
    bench, store, has_conditions
):
    store.has_conditions = has_conditions
    await store.claim.folder()
    assert len(store.lines()) == 1 + (not has_conditions)
    keys = [store.key("made"), store.key("unknown"), store.key("foreign", folder=OLD)]
    store.claim.record_created(keys[0])
    store.claim.record_created(keys[2])
    store.objects |= dict.fromkeys(keys, b"")

    await store.claim.delete(keys, 0, bench.noting("deleted"))

    assert store.names() == ["foreign", "unknown"][: 2 - has_conditions]
    assert (store.lines(), store.claim.may_delete(keys[0])) == (["deleted"] * (1 + has_conditions), has_conditions)


@pytest.mark.parametrize(
    ("kind", "gap", "refusals"), [(StoreError, None, MAX_FAILED_DELETES), (StoreError, 19, 29), (Refused, None, 30)]
)
async def test_deletions_go_on_after_failures_unless_the_store_is_down(store, monkeypatch, kind, gap, refusals):
    monkeypatch.setattr(claim, "DELETES_AT_ONCE", 1)
    await store.ready()
    keys = [store.key(number) for number in range(30)]
    store.errors = {key: kind(f"no {at}") for at, key in enumerate(keys) if at != gap}

    with pytest.raises(kind, match=r"^no 0$"):
        await store.claim.delete(keys, 0)
    assert store.lines() == ["refuse"] * refusals


async def test_an_object_is_swept_once_it_has_been_unreferenced_for_the_delay(bench, store):
    await store.ready()
    store.seal("used")
    tail = tail_key(OWN, topic_id(1), 0, 2, 0, 0, "tail")
    store.partition.tails = (Tail(2, 0, 0, 1, 100, 101, 0, 0, 0, (), (), tail),)
    unused = [store.key("a", begun_at=3), store.key("b", number=9), tail.replace("-tail", "-c"), store.key("kept")]
    odd = [store.key("future", begun_at=999), f"{OWN}/segments/x/a-stranger", tail]
    store.objects |= dict.fromkeys(unused + odd, b"xx")
    store.protected = {unused[3]}

    left = []
    for wait_s in (4, 3.9, 0.1, 3.9, 0.2, 0):
        await store.sweeper.sweep()
        left.append(" ".join(store.names()).removesuffix(" stranger tail used").replace("future kept", "*"))
        if len(left) == 1:
            store.objects[store.key("d")] = b""
        await asyncio.sleep(wait_s + 1e-6)

    assert left == ["a b c *", "a b c d *", "a b c d *", "d *", "d *", "*"]
    assert (bench.image.store.cutoff_index, bench.parts.metrics.store_deleted_objects) == (4, 4)
    assert set(store.lines()) == {"can be swept"}


@pytest.mark.parametrize("meanwhile", ["recorded", "protected", "deposed"])
async def test_references_are_checked_again_after_the_cutoff_is_raised(bench, store, meanwhile):
    await store.ready()
    store.objects[store.key("a")] = b""
    await store.sweeper.sweep()
    await asyncio.sleep(9)

    bench.commit_s, bench.log.leader = 1, 2 if meanwhile == "deposed" else 1
    if meanwhile == "recorded":
        bench.at(0.5, store.seal, "a")
    if meanwhile == "protected":
        bench.at(0.5, store.protected.add, store.key("a"))
    await store.sweeper.sweep_here()

    assert (store.names(), bench.image.store.cutoff_index) == (["a"], int(meanwhile != "deposed"))


async def test_missing_objects_are_repaired_and_reported_if_no_node_has_them(bench, store):
    await store.ready()
    for name, facts in {"held": {}, "later": {"begun_at": 999}, "old": {"folder": OLD}, "lost": {}, "too": {}}.items():
        del store.objects[store.seal(name, **facts, holders=(1,) * (name == "held")).stored_key]
    store.objects[store.seal("short", holders=()).stored_key] = bytes(100)

    await store.sweeper.sweep()

    missing = f"objects are missing (2), such as {store.key('lost', 4)} with offsets 300 to 399 of t-0"
    assert store.lines() == [
        *(f"repair {name}" for name in ("held", "lost", "too", "short")),
        f"can't be swept {missing} 2",
    ]

    store.partition.sealed.clear()
    bench.log.leader = 2
    await store.sweeper.sweep()
    assert store.lines() == []
    await store.sweeper.sweep_here()
    assert set(store.lines()) == {"can be swept"}


@pytest.mark.parametrize(("error", "is_soon"), [(StoreError("no answer"), True), (Refused("no right"), False)])
async def test_a_sweep_that_met_an_outage_is_repeated_soon(bench, store, monkeypatch, error, is_soon):
    await store.ready()
    bench.parts.settings.remote_storage_delete_delay_ms = 3_600_000
    with monkeypatch.context() as outage:
        outage.setattr(store, "list", Mock(side_effect=error))
        await store.sweeper.sweep(["segments"])
    assert (store.sweeper.interval_s("segments") <= 10, store.sweeper.interval_s("tails")) == (is_soon, 900)

    await store.sweeper.sweep(["segments"])
    assert (store.sweeper.interval_s("segments"), store.lines()[-1]) == (900, "can be swept")


async def test_an_object_is_read_in_order_and_each_fault_is_reported(bench, store, monkeypatch):
    monkeypatch.setattr(downloads, "COPIED_BYTES", 300)
    segment, reader = store.seal("a", blocks=5), store.downloads
    key, data = segment.stored_key, store.objects[segment.stored_key]
    async with aclosing(reader.parts(segment)) as parts:
        assert b"".join([part async for part in parts]) == data
    assert (bench.parts.metrics.store_downloaded_bytes, reader.known_table(segment)) == (len(data), None)
    assert [await reader.read_log(segment, at) for at in (0, 300)] == [data[:300], data[300:500]]
    assert (await reader.is_intact(segment), await reader.written_ms(segment)) == (True, 77)
    await reader.check_steady(segment)

    for store.objects[key] in (data[:450] + b"?" + data[451:], data[:-1]):
        assert (await reader.is_intact(segment), store.lines()) == (False, ["fault a"])

    del store.objects[key]
    assert (await reader.written_ms(segment), await reader.is_intact(segment)) == (77, False)
    with pytest.raises(ObjectMissing):
        await reader.read_log(segment, 0)

    store.objects[key], store.errors[key] = data[:300], StoreError("a bad Range")
    assert await reader.read_log(segment, 300) == b""
    for store.errors[key], position in [(StoreError("range"), 299), (StoreError("slow"), 300), (Refused("range"), 300)]:
        with pytest.raises(StoreError):
            await reader.read_log(segment, position)
    assert store.lines() == ["fault a"] * 3

    store.errors[key] = CorruptObject()
    with pytest.raises(StoreError, match="give different bytes"):
        await reader.check_steady(segment)


async def test_a_segment_in_another_store_is_read_there(bench, store):
    segment = store.seal("a")
    store.close = bench.noting("close", 0)
    reader = Downloads(None, lambda url: bench.note(f"open {url}") or store, bench.parts.metrics)

    for _ in range(2):
        assert await reader.is_intact(replace(segment, stored_key=f"s3://other/prefix/{segment.stored_key}"))
    await reader.stop()

    assert store.lines() == ["open s3://other/prefix", "close"]


RESTORED = SnapshotName(OLD, 10, 5)
ORIGIN = Origin("", "", RESTORED.key, RESTORED.key, is_whole=True, last_upload=7)
THIRD = "third-0123456789ab"


@pytest.mark.parametrize(
    ("objects", "why"),
    [
        ([], None),
        ([SnapshotName(OLD, 9, 6).key, segment_key(OLD, b"t", 0, 1, 0, 7, "x")], None),
        ([SnapshotName(OLD, 11, 4).key], "it has later snapshots than the one that was restored"),
        ([segment_key(OLD, b"t", 0, 1, 0, 8, "x")], "it has segments that were stored after the restore"),
        ([tail_key(OLD, b"t", 0, 1, 0, 8, "x")], "it has segments that were stored after the restore"),
        (
            [SnapshotName(THIRD, index, 1).key for index in (1, 2)],
            f"the newest snapshot in {THIRD} needs objects in it",
        ),
        ([SnapshotName(THIRD, index, 1).key for index in (2, 3)], None),
    ],
)
async def test_why_an_old_folder_is_still_needed(bench, store, monkeypatch, objects, why):
    async def read_snapshot(bucket, name, slicer, on_keys):
        on_keys([f"{THIRD}/a", f"{OLD if name.log_index in (2, 10) else THIRD}/b"])

    monkeypatch.setattr(old_folders, "read_snapshot", read_snapshot)
    store.objects = dict.fromkeys([RESTORED.key, *objects], b"")

    assert await why_needed(ORIGIN, store.downloads, bench.parts.slicer) == why


FREE = f"INFO this cluster no longer needs another folder: all of {OLD} is in {OWN}, and verified"
KEEP = f"INFO all stored segments are in {OWN} now. Keep the old folder: it may have later records"
LATER = f"INFO the copies of the segments in {OLD} are verified after the next snapshot: "


@pytest.mark.parametrize(
    ("lineage", "facts", "verdict"),
    [
        ({}, {}, FREE),
        ({"former_folder": "x"}, {}, KEEP),
        ({"origins": ""}, {}, KEEP),
        (
            {"origins": encode_origins([ORIGIN, ORIGIN._replace(is_whole=False)])},
            {"stored_key": ""},
            f"WARNING all stored segments are in {OWN} now. But keep the folder {OLD}: the restore couldn't bring back",
        ),
        ({}, {"stored_key": ""}, f"{LATER}segment 2 of t-0 isn't stored"),
        ({}, {"stored_key": "x", "generation": 1}, f"{LATER}x doesn't exist"),
        ({}, {"stored_key": "", "generation": 1}, FREE),
        ({}, {"stored_key": "", "size_bytes": 0}, FREE),
        ({}, {"stored_key": "", "leader_epoch": 5}, FREE),
    ],
)
async def test_the_verdict_on_an_old_folder_comes_once_all_is_copied(bench, store, lineage, facts, verdict):
    bench.image.store_lineage = bench.image.store_lineage._replace(**{"origins": encode_origins([ORIGIN])} | lineage)
    bench.image.topics[topic_id(1)].epoch_floor = 5
    store.seal("a")
    store.seal("b", **facts)
    folders, counts = OldFolders(bench.parts.image, bench.parts.slicer, store.downloads), []

    for is_all_own, is_first in [(True, False), (False, True), (True, False), (True, False), (True, True)]:
        folders.follow(OWN, is_all_own=is_all_own, is_first=is_first)
        lines = [line for line in untimed(await bench.after(1)) if not line.startswith("fault")]
        assert all(line.startswith(verdict) for line in lines)
        counts.append(len(lines))

    assert counts == [0, 0, 1, LATER in verdict, "origins" not in lineage or bool(lineage["origins"])]
    await folders.stop()


@pytest.mark.parametrize(
    "case", ["same", "as a tail", "never restored", "other epoch", "damaged", "other id", "itself"]
)
async def test_the_original_of_a_segment_is_an_intact_object_with_its_name_and_epoch(bench, store, case):
    origins = "" if case == "never restored" else encode_origins([ORIGIN])
    bench.image.store_lineage = bench.image.store_lineage._replace(origins=origins)
    segment = store.seal("own", folder=OLD if case == "itself" else OWN, epoch=case == "other epoch")
    key = store.key("old", 2 if case == "other id" else 1, 3, OLD)
    key = tail_key(OLD, topic_id(1), 0, 9, 9, 9, "old") if case == "as a tail" else key
    store.objects[store.key("bad", folder=OLD)] = b""
    if case != "itself":
        store.objects[key] = store.objects[segment.stored_key][: -1 if case == "damaged" else None]

    found = await original_of(bench.image, segment, store.downloads)
    assert found == (replace(segment, stored_key=key) if case in ("same", "as a tail") else None)
