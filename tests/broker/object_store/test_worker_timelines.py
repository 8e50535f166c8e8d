"""The order, the checks and the retries of uploads, drops and repairs. The test plays the store and the files."""

import asyncio
import sys
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.compaction.store_limit import NO_LIMIT, STORE_IS_BEHIND, StoreLimit
from walrusmq.broker.metadata.changes import ImageReplaced, MetadataChange
from walrusmq.broker.metadata.commands import Confirmation, DeleteTopic, MoveLogStart, SetHolders
from walrusmq.broker.metadata.image import StaleMove
from walrusmq.broker.metadata.image_parts import HoldersChanged
from walrusmq.broker.metadata.reserve_shares import ReserveSpent
from walrusmq.broker.metadata.store_claim import ClaimStore, segment_key, tail_key
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.object_store import local_retention, repairs, uploads
from walrusmq.broker.object_store.bucket import PART_BYTES, ObjectArchived, ObjectMissing, StoreError
from walrusmq.broker.object_store.local_retention import LocalRetention, frees_space
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.broker.object_store.repairs import Repairs
from walrusmq.broker.object_store.rewrites import DEFERRED_BYTES, Rewrites
from walrusmq.broker.object_store.uploads import Uploads
from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.protocol.errors import CorruptMessage, KafkaStorageError, ReplicaNotAvailable, RequestTimedOut
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import Abort, SealedSegment

ONE = topic_id(1)


def key_of(segment_id, folder="own"):
    return segment_key(folder, ONE, 0, segment_id, 0, 0, "x")


def config(ms=-1, size=-1, compaction=None, *, is_stored=True):
    limits = {"local_retention_ms": ms, "local_retention_bytes": size, "has_local_retention": max(ms, size) >= 0}
    return SimpleNamespace(**limits, compaction=compaction, is_stored=is_stored)


class Node:
    """Node 1, its partition t-0, and all that the workers call. A step raises the errors in its list of `failures`."""

    node_id, topic_id, index, is_gone = 1, ONE, 0, False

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

    async def run(self, *name_and_work):
        return name_and_work[-1]()

    def folder_of(self, current):
        return SimpleNamespace(log_of=lambda segment: b"local", set_aside_corrupt=self.bench.noting("set aside"))

    async def stop(self):
        pass


class Uploader(Node):
    def __init__(self, bench, monkeypatch):
        super().__init__(bench)
        self.deferred, self.is_repaired = set(), False
        monkeypatch.setattr(uploads, "Background", lambda _: self)
        monkeypatch.setattr(
            uploads, "LogBlocks", lambda _, path, __: SimpleNamespace(is_done=True, encode_table=lambda: path)
        )
        self.uploads = Uploads(bench.parts, None, self, self, self, self, self, self)

    def is_deferred(self, current):
        return current.segment.id in self.deferred

    def newly_due(self):
        due, self.deferred = self.deferred, set()
        return [None, *(SegmentName(ONE, 0, segment_id) for segment_id in due)]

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

    async def was_repaired(self, current):
        await self.step("inspect")
        return self.is_repaired

    def find(self, name="t", **facts):
        self.uploads.found(self.add(name, **facts))

    async def puts(self, seconds):
        return [line.removesuffix(" local") for line in await self.bench.after(seconds) if " put " in line]


@pytest.fixture
async def uploader(bench, monkeypatch):
    node = Uploader(bench, monkeypatch)
    yield node
    await node.uploads.stop()


def upload(at=0, how="local", share="ORDINARY", holders="[1]"):
    checked = ["verify 1", "check", f"record 1 on {holders} with its object", "can take segments"]
    return [f"{at:g} use {share}", f"{at:g} put 1/1 {how}", *(f"{at + 1:g} {line}" for line in checked)]


@pytest.mark.parametrize(
    ("facts", "configured", "lines"),
    [
        ({}, config(), upload()),
        ({"size_bytes": PART_BYTES}, config(size=0), upload(share="SEALING")),
        ({"size_bytes": PART_BYTES + 1}, config(), upload(how="local in parts")),
        ({"holders": (2, 1)}, config(), upload(holders="[2, 1]")),
        ({"holders": (), "stored_key": key_of(1, "old")}, config(), upload(how="stored", holders="[]")),
        ({"holders": (3,), "stored_key": key_of(1, "old")}, config(), []),
        ({"holders": (2,)}, config(), []),
        ({"holders": (3, 1)}, config(), []),
        ({"stored_key": key_of(1)}, config(), []),
        ({"size_bytes": 0}, config(), []),
        ({}, config(is_stored=False), []),
    ],
)
async def test_the_first_live_holder_uploads_verifies_and_records(bench, uploader, facts, configured, lines):
    bench.kill(2)
    uploader.config = configured
    uploader.find(**facts)

    await asyncio.sleep(0.5)
    assert uploader.uploads.is_under_way == bool(lines)
    assert await bench.after(60) == lines
    counts = bench.parts.metrics.store_uploads, bench.parts.metrics.store_uploaded_bytes
    assert (counts, uploader.uploads.is_under_way) == ((1, uploader.sealed[0].size_bytes) if lines else (0, 0), False)


async def test_each_kind_of_upload_has_its_own_limit_and_offsets_go_first(bench, uploader):
    bench.create(OFFSETS_TOPIC, 1)
    large, rewritten = {"size_bytes": PART_BYTES + 1}, {"generation": 1}
    for facts, count in [({}, 16), (large, 3), (rewritten, 5), (large | rewritten, 3)]:
        for _ in range(count):
            uploader.find(**facts)
    uploader.find(OFFSETS_TOPIC)

    started_s = {line.split()[2]: int(line.split()[0]) for line in await uploader.puts(9)}
    assert started_s.pop("2/1") == 0
    assert (
        "".join(str(started_s[f"1/{number}"]) for number in range(1, 28))
        == "0000000111111112" + "001" + "00001" + "001"
    )


@pytest.mark.parametrize(
    ("step", "error", "is_repaired", "reports"),
    [
        ("put", StoreError("no"), False, ["can't take segments no"]),
        ("verify", CorruptObject("no"), False, ["can't take segments no"]),
        ("check", StoreError("no"), False, ["can't take segments no"]),
        ("record", RequestTimedOut(), False, []),
        ("put", OSError("no"), True, ["inspect"]),
        (
            "put",
            OSError("no"),
            False,
            ["inspect", "can't take segments this node's copy of segment 1 of t-0 can't be read: no"],
        ),
    ],
)
async def test_a_failed_upload_is_repeated_after_a_growing_pause(bench, uploader, step, error, is_repaired, reports):
    uploader.failures[step], uploader.is_repaired = [error] * 2, is_repaired
    uploader.find()
    await asyncio.sleep(1.5)
    assert uploader.uploads.is_under_way == (len(reports) < 2)

    lines = await bench.after(9)
    assert [line for line in untimed(lines) if line.startswith(("can't", "inspect"))] == reports * 2
    assert ([line for line in lines if "put" in line][1], lines[-6:]) == ("1.25 put 1/1 local", upload(2.75))


@pytest.mark.parametrize(("refusals", "puts"), [(9, 1), (10, 2)])
async def test_a_key_is_recorded_again_if_the_holders_keep_changing(uploader, refusals, puts):
    uploader.failures["record"] = [StaleMove()] * refusals
    uploader.find()
    assert await uploader.puts(9) == ["0 put 1/1", "3.75 put 1/1"][:puts]
    assert uploader.sealed[0].stored_key


@pytest.mark.parametrize("change", [{"generation": 1}, {"stored_key": key_of(1)}, None])
async def test_the_upload_of_a_segment_that_has_changed_is_not_recorded(bench, uploader, change):
    uploader.find()
    await asyncio.sleep(0.5)
    uploader.sealed[:] = [replace(uploader.sealed[0], **change)] if change else []
    assert await bench.after(9) == [line for line in upload() if "record" not in line]


@pytest.mark.parametrize("meanwhile", [None, "cutoff", "compaction"])
async def test_an_upload_that_waits_for_room_in_the_metadata_is_repeated_only_if_it_must(bench, uploader, meanwhile):
    uploader.failures["record"] = [ReserveSpent()]
    uploader.find()
    assert await bench.after(60) == upload()[:-1]
    if meanwhile == "cutoff":
        bench.apply(ClaimStore(floor=999))
    if meanwhile == "compaction":
        uploader.sealed[0] = replace(uploader.sealed[0], generation=1)

    await uploader.uploads.record_again()
    assert (await uploader.puts(9), bool(uploader.sealed[0].stored_key)) == (["0 put 1/1"] * bool(meanwhile), True)


async def test_a_deferred_rewrite_is_uploaded_when_it_is_due_and_a_new_segment_at_its_seal(bench, uploader):
    uploader.deferred = {1}
    uploader.find(generation=1)
    bench.image.subscribe(uploader.uploads.follow)
    bench.roll("t")
    assert await uploader.puts(9) == ["0 put 1/2"]

    await uploader.uploads.store_due_rewrites()
    assert await uploader.puts(9) == ["0 put 1/1"]


@pytest.mark.parametrize(("failing", "puts_s"), [(None, [25]), ("check", [50]), ("put", [25, 50])])
async def test_a_later_holder_stands_in_only_while_it_can_reach_the_store(uploader, failing, puts_s):
    uploader.failures[failing] = [StoreError("no")]
    uploader.find(holders=(2, 1))
    for _ in range(14):
        await asyncio.sleep(5)
        await uploader.uploads.stand_in()

    assert await uploader.puts(9) == [f"{at} put 1/1" for at in puts_s]
    assert uploader.uploads.upload_takeover.taken == set()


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
        self.written_ms, self.folder, self.is_object_intact, self.saves = {}, "own", True, []
        monkeypatch.setattr(local_retention, "written_ms", self.find_written_ms)
        monkeypatch.setattr(local_retention, "save_producers", self.save)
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

    def file_thread(self, folder):
        return self

    def save(self, files, log, producers):
        self.bench.note("save")
        log.unwritten_producers = None if self.saves.pop(0) else producers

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


CHECKED, DROPPED = ["use FREEING", "confirm 0", "read"], "can replace local copies"


@pytest.mark.parametrize(
    ("facts", "changes", "lines"),
    [
        ({}, {}, [*CHECKED, "record 1 on []", DROPPED]),
        ({"stored_key": ""}, {}, []),
        ({"holders": ()}, {}, []),
        ({"holders": (2, 1)}, {"config": config(0, 0, "compact")}, [*CHECKED, "record 1 on [1]", DROPPED]),
        ({"holders": (2, 3)}, {"config": config(0, 0, "compact")}, []),
        ({}, {"by_id": {ONE: {}}}, []),
        ({}, {"folder": "new"}, CHECKED[:2]),
        ({}, {"is_object_intact": False}, CHECKED),
        ({}, {"is_gone": True}, [*CHECKED, DROPPED]),
        ({}, {"failures": {"read": [StoreError("no")]}}, [*CHECKED, "can't replace local copies no"]),
        (
            {},
            {"failures": {"read": [StaleMove("no")]}},
            [*CHECKED, "INFO t-0: segment 1 keeps its replicas until the next check: no"],
        ),
    ],
)
async def test_replicas_are_dropped_only_after_a_turn_and_a_read_of_the_object(dropper, facts, changes, lines):
    vars(dropper).update({"config": config(size=0)} | changes)
    dropper.add_stored(**facts)
    assert untimed(await dropper.apply()) == lines


@pytest.mark.parametrize(
    ("saves", "is_full", "lines"),
    [
        ([True], False, ["0 save", "0 record 1 on []"]),
        ([False], False, ["0 save"]),
        ([False, False, True], True, ["0 save", "0 record 1 on []", "1 save", "3 save"]),
    ],
)
async def test_producers_are_saved_first_unless_that_needs_the_space(
    bench, dropper, monkeypatch, saves, is_full, lines
):
    monkeypatch.setattr(type(bench.parts.disk), "is_full", lambda _: is_full)
    dropper.config, dropper.saves, dropper.log.unwritten_producers = config(size=0), list(saves), "producers"
    dropper.add_stored()
    assert (await dropper.apply())[3:] == [*lines[:2], f"0 {DROPPED}", *lines[2:]]


@pytest.mark.parametrize(("interval_ms", "check_s"), [(1, 0.05), (2000, 2), (300_000, 30)])
async def test_retention_is_checked_at_each_seal_and_upload_and_now_and_then(bench, dropper, interval_ms, check_s):
    bench.parts.settings.log_retention_check_interval_ms = interval_ms
    assert dropper.retention.check_s() == check_s

    dropper.config, dropper.is_object_intact = config(size=0), False
    dropper.add_stored()
    bench.image.subscribe(dropper.retention.follow)
    bench.roll("t")
    assert untimed(await bench.after(1)) == CHECKED
    for key in (None, "key"):
        dropper.retention.follow(MetadataChange(0, SetHolders(topic_id=ONE, stored_key=key)))
        assert untimed(await bench.after(1)) == CHECKED * bool(key)


class Repairer(Node):
    def __init__(self, bench, monkeypatch, **settings):
        super().__init__(bench, **settings)
        self.answers, self.original, self.local_bytes, self.rest_bytes, self.kept_bytes = {}, None, 0, 0, 0
        monkeypatch.setattr(repairs, "original_of", lambda *_: asyncio.sleep(0, self.original))
        monkeypatch.setattr(repairs, "write_generation", self.write_generation)
        self.repairs = Repairs(bench.parts, None, self, self, self, self)

    async def ask(self, current, nodes, must_verify):
        assert must_verify
        await self.step("ask", list(nodes))
        return self.answers

    def own_confirmation(self):
        return {1: Confirmation()}

    async def complete(self, source, nodes):
        await self.step("complete", "from", source.segment.stored_key[:3], nodes)

    async def size_of(self, current):
        return self.local_bytes

    async def check_steady(self, segment):
        await self.step("steady")

    async def download_rest(self, current):
        return self.rest_bytes

    async def write_generation(self, changes, current, write):
        return current, (replace(current.segment, size_bytes=self.kept_bytes), 0)

    async def parts(self, segment):
        await self.step("scrub", segment.stored_key.split("/")[1], segment.id)
        yield bytes(1 << 20)


MISSING, CORRUPT, FINE = ObjectMissing("gone"), CorruptObject("bad"), "can be repaired"
TWICE = ["verify 1", "check"] * 2
GATHER = "complete from own [2, 3]"


def again(why):
    return [f"ERROR t-0: segment 1 is stored again: {why}", FINE]


def salvaged(size_bytes):
    left = f"{size_bytes} of 1000 bytes are left: consumers skip the rest of offsets 0 to 99"
    return [f"ERROR t-0: bad, and no node has a replica. {left}", FINE]


def blocked(why):
    return [f"can't be repaired {key_of(1)}: {why}"]


FORGET, HOLD = "record 1 on [1, 2] without its object", "record 1 on [1] without its object"
NO_COPY = "and no live node has it intact. node 2: no"
LACKING = {"failures": {"complete": [CorruptMessage()]}}


@pytest.mark.parametrize(
    ("holders", "faults", "changes", "lines"),
    [
        ((), [], {}, ["verify 1", FINE]),
        ((), [StoreError("slow")], {}, ["verify 1", *blocked("slow")]),
        ((), [MISSING], {"failures": {"check": [StoreError("all")]}}, [*TWICE[:2], *blocked("all")]),
        (
            (1, 2),
            [CORRUPT],
            {"answers": {1: CorruptMessage(), 2: Confirmation()}},
            ["ask [1, 2]", FORGET, *again("bad")],
        ),
        ((1, 2), [MISSING], {"answers": {2: CorruptMessage("no")}}, ["ask [1, 2]", FORGET, *again("gone")]),
        ((1, 2), [CORRUPT], {"answers": {2: CorruptMessage("no")}}, ["ask [1, 2]", *blocked(f"bad, {NO_COPY}")]),
        (
            (1, 2),
            [ObjectArchived("x")],
            {"answers": {2: CorruptMessage("no")}},
            ["ask [1, 2]", *blocked(f"x, {NO_COPY}")],
        ),
        ((1, 2), [MISSING], {"answers": {2: ReplicaNotAvailable("no")}}, ["ask [1, 2]", *blocked(f"gone, {NO_COPY}")]),
        ((), [MISSING], {}, [*TWICE[:2], FINE]),
        ((), [MISSING], {"local_bytes": 1}, [*TWICE[:2], GATHER, HOLD, *again("gone")]),
        (
            (),
            [MISSING],
            {"original": SimpleNamespace(stored_key="old")},
            [*TWICE[:2], "complete from old [2, 3]", HOLD, *again("gone")],
        ),
        ((), [CORRUPT], {}, [*TWICE[:3], FINE]),
        ((), [CORRUPT] * 2, {}, [*TWICE, GATHER, HOLD, *again("bad")]),
        ((), [CORRUPT] * 2, LACKING, [*TWICE, GATHER, "steady", "record 1 on [] 0 bytes", *salvaged(0)]),
        (
            (),
            [CORRUPT] * 2,
            LACKING | {"rest_bytes": 9, "kept_bytes": 7},
            [*TWICE, GATHER, "steady", "set aside 1 0", "record 1 on [1] 7 bytes", *salvaged(7)],
        ),
        (
            (),
            [CORRUPT] * 2,
            LACKING | {"rest_bytes": 9, "aborts": (Abort(1, 2, 3),)},
            [*TWICE, GATHER, "steady", "set aside 1 0", HOLD, "record 1 on []", *salvaged(0)],
        ),
        (
            (),
            [CORRUPT] * 2,
            LACKING | {"dead": [3, 2]},
            [*TWICE, "complete from own []", *blocked("bad, and node 2 may have a copy: start or remove it")],
        ),
    ],
)
async def test_records_are_given_up_only_if_nothing_else_has_them(bench, monkeypatch, holders, faults, changes, lines):
    node = Repairer(bench, monkeypatch)
    vars(node).update(changes)
    node.failures = {name: list(errors) for name, errors in (node.failures | {"verify": faults}).items()}
    node.add(holders=holders, stored_key=key_of(1), crossing_aborts=changes.get("aborts", ()))
    for node_id in changes.get("dead", ()):
        bench.kill(node_id)

    await node.repairs.repair(key_of(1))

    assert untimed(bench.diary()) == TWICE[:2] * bool(holders) + lines
    assert bench.time.elapsed_s == pytest.approx(2 if faults[:1] == [CORRUPT] and not holders else 0)
    assert await bench.after(9) == ["5 verify 1", f"5 {FINE}"] * (lines[-1] != FINE)
    await node.repairs.stop()


async def test_a_bad_tail_is_forgotten_and_an_object_is_checked_once_in_each_period(bench, monkeypatch):
    node, key = Repairer(bench, monkeypatch), tail_key("own", ONE, 0, 1, 0, 0, "x")
    bench.partition("t").tails = (Tail(1, 0, 0, 10, 0, 1, 0, 0, 0, (), (), key),)
    node.failures["verify"] = [None, MISSING]

    for lines in (["verify 1", FINE], [], None, [*TWICE[:2], "propose ForgetTails", *again("gone")], None, [FINE]):
        if lines is None:
            await node.repairs.forget_checks()
        else:
            node.repairs.suspect(key)
            assert untimed(await bench.after(1)) == lines


async def test_a_scrub_reads_the_objects_that_this_node_holds_first_and_its_tails_slowly(bench, monkeypatch):
    node = Repairer(bench, monkeypatch, scrub_bytes_per_second=1 << 20, remote_storage_delete_delay_ms=1000)
    for number, holders in enumerate([(1, 2), (2, 1), (), (1,), (1,)], 1):
        node.add(holders=holders, stored_key=key_of(number) * (number != 4))
    bench.create("theirs", 2)
    for number, name in enumerate(("t", "theirs"), 1):
        key = tail_key("own", topic_id(number), 0, 6, 0, 0, "x")
        bench.partition(name).tails = (Tail(6, 0, 0, 10, 0, 1, 0, 0, 0, (), (), key),)
    node.failures["scrub"] = [StoreError()]
    assert node.repairs.scrub_pause_s() == 5

    await node.repairs.scrub()

    assert sorted(untimed(bench.diary())) == ["scrub segments 1", "scrub segments 5", "scrub tails 6"]
    assert (4 <= round(bench.time.elapsed_s) <= 5, node.repairs.scrub_pause_s()) == (True, 24)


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


async def test_the_cleaner_waits_for_a_slow_store_twice_as_long_each_time_but_not_for_one_that_is_down(bench):
    node = Compacted(bench)
    node.seal()
    rounds = []
    for step in range(136):
        if node.rewrites.cleaner_limit(node.key) != StoreLimit(200):
            rounds.append(step)
        await asyncio.sleep(100.001)
    assert rounds == [3, 9, 21, 45, 93]

    await asyncio.sleep(400)
    assert node.state()[2] == 200
    await asyncio.sleep(200)
    assert [node.state()[2] for _ in range(2)] == ["behind", 200]

    node.is_down = True
    assert node.state()[2] == "behind"
