"""What is uploaded, which replicas are dropped, and what stands in for a rewrite. The test plays the store."""

import asyncio
import sys
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.compaction.store_limit import NO_LIMIT, STORE_IS_BEHIND
from walrusmq.broker.metadata.changes import ImageReplaced, MetadataChange
from walrusmq.broker.metadata.commands import DeleteTopic, MoveLogStart, SetHolders
from walrusmq.broker.metadata.image import StaleMove
from walrusmq.broker.metadata.image_parts import HoldersChanged
from walrusmq.broker.metadata.reserve_shares import ReserveSpent
from walrusmq.broker.metadata.store_claim import ClaimStore, segment_key
from walrusmq.broker.object_store import local_retention, uploads
from walrusmq.broker.object_store.bucket import PART_BYTES, StoreError
from walrusmq.broker.object_store.local_retention import LocalRetention, frees_space
from walrusmq.broker.object_store.rewrites import DEFERRED_BYTES, Rewrites
from walrusmq.broker.object_store.uploads import Uploads
from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import SealedSegment

ONE = topic_id(1)


def key_of(segment_id, folder="own"):
    return segment_key(folder, ONE, 0, segment_id, 0, 0, "x")


def config(ms=-1, size=-1, compaction=None, *, is_stored=True):
    limits = {"local_retention_ms": ms, "local_retention_bytes": size, "has_local_retention": max(ms, size) >= 0}
    return SimpleNamespace(**limits, compaction=compaction, is_stored=is_stored)


class Node:
    """Node 1, its partition t-0, and all that the workers call. A step raises the errors in its list of `failures`."""

    node_id, topic_id, index, is_gone, log_start_offset = 1, ONE, 0, False, -1
    is_hidden = False

    def __init__(self, bench, **settings):
        self.bench = bench.build(**settings)
        bench.apply(ClaimStore(folder="own"))
        self.sealed = bench.create("t", 1).partitions[0].sealed
        self.config, self.failures, self.put_s = config(), {}, 1
        self.led = self.changes = self.transfers = self.local = self.stored = self.chain = self.resources = self
        self.log = SimpleNamespace(position=0, unwritten_producers=None, folder=None)
        self.by_id, self.files = {ONE: {0: self}}, None
        self.failed, self.worked = bench.noting("can't"), bench.noting("can")
        bench.parts.proposer.shares.offloading = lambda name, share: nullcontext(bench.note(f"use {share.name}"))

    def __str__(self):
        return "t-0"

    def __iter__(self):
        return iter([self])

    def repair(self):
        return self

    def get(self, *_):
        return self.by_id[ONE].get(0)

    def log_config(self, topic):
        return self.config

    def add(self, name="t", **facts):
        sealed = self.bench.partition(name).sealed
        self.bench.roll(name)
        sealed[-1] = replace(sealed[-1], **facts)
        return LocalSegment(name, self.bench.image.topics_by_name[name].id, 0, sealed[-1])

    async def step(self, name, *shown, takes_s=0):
        self.bench.note(" ".join(map(str, [name, *shown])))
        await asyncio.sleep(takes_s)
        if self.failures.get(name) and (error := self.failures[name].pop(0)):
            raise error

    async def check(self):
        await self.step("check")

    async def verify(self, segment):
        await self.step("verify", segment.id)

    async def record(self, current, holders, answers=(), new=None, stored_key=None):
        shown = {None: [], "": ["without its object"]}.get(stored_key, ["with its object"])
        await self.step(
            "record", current.segment.id, "on", list(holders), *shown, *[f"{new and new.size_bytes} bytes"] * bool(new)
        )
        sealed = self.bench.partition(current.topic).sealed
        key = current.segment.stored_key if stored_key is None else stored_key
        sealed[sealed.index(current.segment)] = replace(current.segment, holders=tuple(holders), stored_key=key)

    def folder_of(self, current):
        return SimpleNamespace(log_of=lambda segment: b"local")

    async def stop(self):
        pass


class Uploader(Node):
    def __init__(self, bench, monkeypatch):
        super().__init__(bench)
        monkeypatch.setattr(uploads, "Background", lambda _: self)
        monkeypatch.setattr(
            uploads, "LogBlocks", lambda _, path, __: SimpleNamespace(is_done=True, encode_table=lambda: path)
        )
        self.uploads = Uploads(bench.parts, None, self, self, self, self, self, self)

    def is_deferred(self, current):
        return False

    async def folder(self):
        return "own"

    def record_created(self, key):
        self.created = key

    async def put(self, key, data):
        assert key == self.created
        await self.step(
            "put", f"{key.split('/')[2][31]}/{int(key.split('/')[3][:10])}", data.decode(), takes_s=self.put_s
        )

    async def put_parts(self, key, parts):
        await self.put(key, b"".join([part async for part in parts]) + b" in parts")

    async def parts(self, segment):
        yield b"stored"

    def find(self, name="t", **facts):
        self.uploads.found(self.add(name, **facts))

    async def puts(self, seconds):
        return [line.removesuffix(" local") for line in await self.bench.after(seconds) if " put " in line]


@pytest.fixture
async def uploader(bench, monkeypatch):
    node = Uploader(bench, monkeypatch)
    yield node
    await node.uploads.stop()


@pytest.mark.parametrize(
    ("facts", "is_uploaded"),
    [
        ({}, True),
        ({"size_bytes": PART_BYTES + 1}, True),
        ({"holders": (2, 1)}, True),
        ({"holders": (), "stored_key": key_of(1, "old")}, True),
        ({"holders": (3,), "stored_key": key_of(1, "old")}, False),
        ({"holders": (2,)}, False),
        ({"holders": (3, 1)}, False),
        ({"stored_key": key_of(1)}, False),
        ({"size_bytes": 0}, False),
    ],
)
async def test_only_the_first_live_holder_uploads_a_segment(bench, uploader, facts, is_uploaded):
    bench.kill(2)
    uploader.find(**facts)

    await asyncio.sleep(60)
    assert (uploader.sealed[0].stored_key != facts.get("stored_key", "")) == is_uploaded


@pytest.mark.parametrize("step", ["put", "verify", "check"])
async def test_a_segment_counts_as_stored_only_once_its_upload_is_verified(uploader, step):
    uploader.failures[step] = [StoreError("no")] * 2
    uploader.find()

    await asyncio.sleep(2.5)
    assert not uploader.sealed[0].stored_key
    await asyncio.sleep(60)
    assert uploader.sealed[0].stored_key


@pytest.mark.parametrize("change", [{"generation": 1}, {"stored_key": key_of(1)}, None])
async def test_the_upload_of_a_segment_that_has_changed_is_not_recorded(uploader, change):
    uploader.find()
    await asyncio.sleep(0.5)
    uploader.sealed[:] = [replace(uploader.sealed[0], **change)] if change else []
    changed = list(uploader.sealed)
    await asyncio.sleep(9)
    assert uploader.sealed == changed


@pytest.mark.parametrize("meanwhile", [None, "cutoff", "compaction"])
async def test_an_upload_that_waits_for_room_in_the_metadata_is_repeated_only_if_it_must(bench, uploader, meanwhile):
    uploader.failures["record"] = [ReserveSpent()]
    uploader.find()
    await bench.after(60)
    assert not uploader.sealed[0].stored_key
    if meanwhile == "cutoff":
        bench.apply(ClaimStore(floor=999))
    if meanwhile == "compaction":
        uploader.sealed[0] = replace(uploader.sealed[0], generation=1)

    await uploader.uploads.record_again()
    assert (await uploader.puts(9), bool(uploader.sealed[0].stored_key)) == (["0 put 1/1"] * bool(meanwhile), True)


@pytest.mark.parametrize(
    ("ms", "size", "freeing"),
    [
        (-1, -1, ""),
        (15, -1, "12"),
        (20, -1, "1"),
        (0, -1, "123"),
        (-1, 0, "1234"),
        (-1, 70, "123"),
        (-1, 71, "12"),
        (20, 101, "1"),
    ],
)
def test_whether_an_upload_frees_space(ms, size, freeing):
    sealed = [SealedSegment(number, 1, 0, 0, 0, 10 * number, 10 * number, 0, ()) for number in (1, 2, 3, 4)]
    assert "".join(str(each.id) for each in sealed if frees_space(config(ms, size), sealed, each, 40)) == freeing


class Dropper(Node):
    def __init__(self, bench, monkeypatch):
        super().__init__(bench)
        self.written_ms, self.folder, self.is_object_intact = {}, "own", True
        monkeypatch.setattr(local_retention, "written_ms", self.find_written_ms)
        self.retention = LocalRetention(bench.parts, self, self, self, self)
        self.now_ms = bench.parts.clock.now_ms()

    async def find_written_ms(self, partition, segment):
        if segment.id not in self.written_ms:
            raise KafkaStorageError
        return self.now_ms - self.written_ms[segment.id]

    async def confirm(self, index):
        await self.step("confirm", index - self.bench.image.applied_index)
        return self.folder

    async def is_intact(self, segment):
        await self.step("read")
        return self.is_object_intact

    def add_stored(self, age_ms=0, **facts):
        timestamp = -1 if age_ms is None else self.now_ms - age_ms
        return self.add(**{"stored_key": key_of(len(self.sealed) + 1), "max_timestamp": timestamp} | facts)

    async def apply(self):
        await self.retention.schedule_all()
        return await self.bench.after(9)


@pytest.fixture
async def dropper(bench, monkeypatch):
    node = Dropper(bench, monkeypatch)
    yield node
    await node.retention.stop()


FUTURE = -(10**10)


@pytest.mark.parametrize(
    ("configured", "ages_ms", "file_ages_ms", "dropped"),
    [
        (config(), [99, 99], {}, ""),
        (config(ms=10), [11, 10, 11], {}, "13"),
        (config(ms=0), [1, 0], {}, "1"),
        (config(size=0), [0, 0], {}, "12"),
        (config(size=1005), [99, 99, 99], {}, "12"),
        (config(size=1006), [None, FUTURE, 99], {2: 99}, "1"),
        (config(ms=10), [None, None, None, 11], {1: 11, 2: 10}, "14"),
        (config(ms=10), [FUTURE, 11, 0, FUTURE, FUTURE, None], {5: 11}, "125"),
    ],
)
async def test_which_stored_segments_are_past_local_retention(dropper, configured, ages_ms, file_ages_ms, dropped):
    dropper.config, dropper.written_ms, dropper.log.position = configured, file_ages_ms, 5
    for age_ms in ages_ms:
        dropper.add_stored(age_ms)

    assert "".join(line.split()[2] for line in await dropper.apply() if "record" in line) == dropped


@pytest.mark.parametrize(
    ("facts", "changes", "holders"),
    [
        ({}, {}, ()),
        ({"stored_key": ""}, {}, (1,)),
        ({"holders": (2, 1)}, {"config": config(0, 0, "compact")}, (1,)),
        ({"holders": (2, 3)}, {"config": config(0, 0, "compact")}, (2, 3)),
        ({}, {"by_id": {ONE: {}}}, (1,)),
        ({}, {"folder": "new"}, (1,)),
        ({}, {"is_object_intact": False}, (1,)),
        ({}, {"is_gone": True}, (1,)),
        ({}, {"failures": {"read": [StoreError("no")]}}, (1,)),
        ({}, {"failures": {"read": [StaleMove("no")]}}, (1,)),
    ],
)
async def test_replicas_are_dropped_only_for_an_intact_object_in_the_own_folder(dropper, facts, changes, holders):
    vars(dropper).update({"config": config(size=0)} | changes)
    dropper.add_stored(**facts)

    await dropper.apply()
    assert dropper.sealed[0].holders == holders


class Compacted(Node):
    """Its segments 1 and 2 are stored. A change is told to the `Rewrites` alone."""

    key = ONE, 0

    def __init__(self, bench, **settings):
        super().__init__(bench, **{"remote_snapshot_interval_ms": 60_000} | settings)
        self.config, self.is_down = config(compaction="compact"), False
        self.rewrites = Rewrites(bench.parts, self.log_config, lambda: self.is_down)
        bench.image.subscribe(self.rewrites.follow)
        for number in (1, 2):
            self.seal()
            self.store(number)

    def seal(self):
        self.bench.roll("t", size_bytes=DEFERRED_BYTES)

    def change(self, number, *, is_compaction=False, merged=(), **facts):
        (old,) = (each for each in self.sealed if each.id == number)
        new = replace(old, **{"holders": (1, 2)} | facts)
        pieces = tuple(each for each in self.sealed if each.id in merged)
        self.sealed[:] = [new if each is old else each for each in self.sealed if each not in pieces]
        command = SetHolders(topic_id=ONE, segment_id=number, is_compaction=is_compaction)
        self.rewrites.follow(MetadataChange(0, command, HoldersChanged(old, new, pieces)))

    def store(self, number):
        self.change(number, stored_key=f"key-{number}")

    def rewrite(self, number, generation=1, **facts):
        self.change(number, **{"generation": generation, "stored_key": "", "is_compaction": True} | facts)

    def state(self):
        """What a snapshot names, what may wait for its upload, and where the cleaner must stop."""
        rewrites = self.rewrites
        limit = rewrites.cleaner_limit(self.key)
        named = rewrites.restorable_segments(self.key, self.bench.partition("t"))
        shown = " ".join(f"{each.id}.{each.generation}" for each in named) if rewrites.is_restorable(self.key) else None
        deferred = [each.id for each in self.sealed if rewrites.is_deferred(LocalSegment("t", ONE, 0, each))]
        originals = [number for number in range(5) if rewrites.has_original(SegmentName(ONE, 0, number))]
        assert sorted(key for keys in rewrites.original_keys() for key in keys) == [f"key-{each}" for each in originals]
        assert rewrites.has_all_originals(self.key) == (
            bool(originals) and rewrites.stored_offset(self.key) == sys.maxsize
        )
        return shown, deferred, "behind" if limit == STORE_IS_BEHIND else limit and limit.end_offset

    def due(self):
        return [name.segment_id for name in self.rewrites.newly_due() if name]


@pytest.mark.parametrize(("interval_ms", "deferral_s"), [(60_000, 60), (0, 300), (900_000, 300)])
async def test_originals_stand_in_until_the_rewrites_are_due_and_uploaded(bench, interval_ms, deferral_s):
    node = Compacted(bench, remote_snapshot_interval_ms=interval_ms)
    assert node.state() == ("1.0 2.0", [], 200)

    node.rewrite(1)
    await asyncio.sleep(deferral_s - 1)
    node.rewrite(2, 2, merged=[1])
    assert (node.state(), node.due()) == (("1.0 2.0", [2], 200), [])

    node.seal()
    assert node.state() == ("1.0 2.0 3.0", [2], 200)
    node.store(3)
    assert node.state() == ("1.0 2.0 3.0", [2], 300)

    await asyncio.sleep(1.001)
    assert (node.state(), node.due(), node.due()) == (("1.0 2.0 3.0", [], None), [2], [])
    node.seal()
    node.store(2)
    assert node.state() == ("2.2 3.0 4.0", [], 300)


@pytest.mark.parametrize(
    ("change", "state"),
    [
        (lambda node: node.bench.register(2), ("1.0 2.0", [], None)),
        (lambda node: node.bench.kill(2), ("1.0 2.0", [], None)),
        (lambda node: node.bench.apply(ClaimStore(folder="new")), ("1.0 2.0", [], None)),
        (lambda node: node.bench.apply(ClaimStore(floor=5)), ("1.0 2.0", [1], 200)),
        (lambda node: node.change(2, stored_key=""), ("1.0 2.0", [], None)),
        (lambda node: node.rewrite(2, is_compaction=False), ("1.0 2.0", [], None)),
        (lambda node: node.rewrite(2, size_bytes=DEFERRED_BYTES - 1), ("1.0 2.0", [1], 200)),
        (lambda node: node.rewrite(2, holders=(1,)), ("1.0 2.0", [1], 200)),
        (lambda node: [node.seal(), node.rewrite(3)], (None, [], None)),
        (lambda node: node.rewrites.follow(MetadataChange(0, ImageReplaced())), (None, [], None)),
        (lambda node: node.bench.apply(MoveLogStart(topic_id=ONE, log_start_offset=100)), ("2.0", [], 200)),
        (
            lambda node: [node.rewrite(2), node.bench.apply(MoveLogStart(topic_id=ONE, log_start_offset=100))],
            ("2.0", [2], 200),
        ),
        (lambda node: setattr(node.config, "is_stored", False), ("1.1 2.0", [], NO_LIMIT.end_offset)),
    ],
)
async def test_what_ends_a_deferral_or_loses_the_originals(bench, change, state):
    node = Compacted(bench)
    node.rewrite(1)

    change(node)
    assert node.state() == state

    bench.apply(DeleteTopic(topic_id=ONE))
    assert (node.due(), list(node.rewrites.original_keys())) == ([], [])
