"""When a controller takes snapshots, what they say, and what it reports. The test plays the uploads and the claim."""

import asyncio
import math
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from support.external.buckets import MemoryBucket
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import RecordTails
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.store_claim import ClaimStore
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, SCHEMAS_TOPIC
from walrusmq.broker.metadata.users import DeleteCredential
from walrusmq.broker.object_store.bucket import ObjectArchived, StoreError
from walrusmq.broker.object_store.snapshot_objects import SnapshotName, read_snapshot, snapshots_in
from walrusmq.broker.object_store.snapshots import EXPIRY, OPERATION, STALE, Snapshots, expired_among
from walrusmq.protocol.errors import RequestTimedOut

FOLDER = "c-0123456789ab"


class Controller(MemoryBucket):
    """Node 1 with the topics t and c, of which c is compacted. It is also the store, the claim and the rewrites."""

    def __init__(self, bench, interval_s=60, **settings):
        super().__init__()
        self.bench = bench.build(remote_snapshot_interval_ms=1000 * interval_s, **settings)
        bench.apply(ClaimStore(folder=FOLDER))
        bench.create("t", 1)
        bench.create("c", 1)
        self.began_ms = bench.parts.clock.now_ms()
        self.problems, self.errors, self.originals = {}, {}, []
        self.stored_up_to, self.is_whole, self.confirmed = math.inf, True, FOLDER
        self.snapshots = self.start()

    def start(self):
        partitions = SimpleNamespace(led=self, requested_rollovers=self)
        claim = SimpleNamespace(check=self.folder, folder=self.folder, confirm=self.confirm, delete=self.expire)
        claim.record_created = lambda key: self.bench.note("take")
        cuts = SimpleNamespace(are_needed=False, is_pending=False, partitions=[], forget=AsyncMock())
        return Snapshots(self.bench.parts, partitions, self, claim, self, self, self, cuts)

    def fail(self, step):
        if step in self.errors:
            raise self.errors[step]

    def log_config(self, topic):
        is_reserved = topic.name == OFFSETS_TOPIC
        return SimpleNamespace(is_stored=True, is_reserved=is_reserved, compaction=topic.name == "c")

    async def roll_over(self, topic, index, reason):
        self.bench.note(f"seal {topic[-1]}-{index} for {reason.name}")
        self.fail(f"seal {index}")

    async def folder(self):
        self.fail("claim")
        return FOLDER

    async def confirm(self, index):
        assert index == self.bench.image.applied_index
        return self.confirmed

    async def expire(self, keys, index):
        self.fail("delete")
        await self.delete(keys)

    async def put(self, key, data):
        await super().put(key, bytes(data)[:-1] if "garble" in self.errors else data)

    async def get(self, key, *bounds):
        self.fail(key)
        return await super().get(key, *bounds)

    def failed(self, what, error, *_, where=""):
        self.problems[what] = f"{error} {where}".strip()

    def worked(self, what):
        self.problems.pop(what, None)

    def follow(self, folder, **facts):
        self.followed = facts

    def is_restorable(self, key):
        return self.is_whole or key[0] != topic_id(2)

    def stored_offset(self, key):
        return self.stored_up_to if key[0] == topic_id(2) else math.inf

    def restorable_segments(self, key, partition):
        return partition.sealed[:]

    def original_keys(self):
        return [self.originals]

    def add(self, name, key):
        self.bench.roll(name)
        sealed = self.bench.partition(name).sealed
        sealed[-1] = replace(sealed[-1], stored_key=key, generation=int(name == "c"))

    async def run(self, seconds, step_s=1):
        """Check at each step. Returns the diary."""
        for _ in range(seconds // step_s):
            await self.snapshots.store_if_due()
            await asyncio.sleep(step_s)
        return self.bench.diary()

    async def kept(self):
        return [round((name.taken_ms - self.began_ms) / 1000) for name in await snapshots_in(self, FOLDER)]

    async def newest(self):
        content = await read_snapshot(self, (await snapshots_in(self, FOLDER))[-1], self.bench.parts.slicer)
        return content.description, ClusterImage.restore(content.image())


async def test_a_snapshot_is_taken_in_each_interval_and_the_oldest_expire(bench):
    node = Controller(bench, 10, remote_snapshot_count=2)
    assert (await node.run(5), node.followed) == (["0 take"], {"is_all_own": True, "is_first": True})
    assert (node.snapshots.age_s, (await node.newest())[0].parent) == (5, "")

    node.snapshots = node.start()
    node.add("t", "old/key")
    assert await node.run(20) == ["5 take", "15 take"]
    assert (await node.kept(), node.followed) == ([10, 20], {"is_all_own": False, "is_first": False})
    assert (await node.newest())[0].parent == (await snapshots_in(node, FOLDER))[0].key

    node.errors["delete"] = StoreError("no")
    assert (await node.run(10), await node.kept(), node.problems) == (["5 take"], [10, 20, 30], {EXPIRY: "no"})
    node.errors.clear()
    assert (await node.run(10), await node.kept(), node.problems) == (["5 take"], [30, 40], {})


@pytest.mark.parametrize(
    ("command", "result", "is_urgent"),
    [
        (RecordTails(), True, True),
        (RecordTails(), False, False),
        (ClaimStore(folder="new"), None, True),
        (ClaimStore(floor=1), None, False),
        (DeleteCredential(), None, True),
    ],
)
async def test_a_change_that_a_restore_must_not_miss_gets_an_early_snapshot(bench, command, result, is_urgent):
    node = Controller(bench)
    await node.run(1)
    bench.register(2)
    node.snapshots.follow(MetadataChange(0, command, result))
    assert await node.run(9) == ["2 take"] * is_urgent


async def test_further_changes_dont_put_an_early_snapshot_off(bench):
    node = Controller(bench)
    await node.run(1)

    lines = []
    for node_id in range(2, 6):
        bench.register(node_id)
        node.snapshots.store_soon()
        lines += await node.run(1)

    assert [line.split()[-1] for line in lines] == ["take"]


async def test_a_change_during_a_snapshot_gets_another_early_one(bench):
    node = Controller(bench)
    put = node.put

    async def put_while_a_user_changes(key, data):
        node.put = put
        bench.register(2)
        node.snapshots.store_soon()
        await put(key, data)

    node.put = put_while_a_user_changes
    await node.run(9)
    assert await node.kept() == [0, 2]


@pytest.mark.parametrize(("interval_s", "check_s"), [(0, 1), (1, 0.25), (60, 1)])
async def test_only_a_controller_with_an_interval_takes_snapshots_but_any_node_takes_a_last(bench, interval_s, check_s):
    node = Controller(bench, interval_s)
    bench.log.leader, node.problems = 2 if interval_s else 1, {OPERATION: "", STALE: ""}
    assert (await node.run(2), node.problems, node.snapshots.age_s, node.snapshots.check_s()) == ([], {}, 0, check_s)

    assert list(await node.snapshots.store_last(["t-0"])) == []
    assert await node.kept() == [2] * bool(interval_s)


async def test_a_new_controller_knows_the_age_of_the_newest_snapshot_while_the_store_is_down(bench):
    node = Controller(bench)
    await node.run(1)
    node.snapshots, bench.log.leader = node.start(), 2
    await node.run(9)

    node.is_gone = True
    await node.run(190, step_s=10)
    bench.log.leader = 1
    await node.run(1)
    assert (node.snapshots.age_s, OPERATION in node.problems) == (201, True)


async def test_a_snapshot_that_waits_for_uploads_says_how_far_it_reaches(bench):
    node = Controller(bench)
    node.stored_up_to = -1
    await node.run(1)
    assert (await node.kept(), round(((await node.newest())[0].copied_ms - node.began_ms) / 1000)) == ([0], 20)


@pytest.mark.parametrize("is_final", [False, True])
async def test_the_snapshot_of_a_whole_clusters_stop_is_replaced_at_the_next_start(bench, is_final):
    node = Controller(bench)
    await node.snapshots.amend_newest(["t-0"])
    await node.snapshots.store_last(["t-0"], is_final=is_final)
    await node.snapshots.amend_newest(["c-0", "t-0"])
    description, image = await node.newest()
    assert (description.unstored, description.is_final, list(image.topics_by_name)) == (
        ("c-0", "t-0"),
        is_final,
        ["t", "c"],
    )

    bench.image.applied_index -= 1
    await node.snapshots.amend_newest(["x-0"])
    bench.image.applied_index += 1
    assert (len(node.objects), await bench.after(1)) == (2, ["0 take"])

    node.snapshots = node.start()
    assert await node.run(3) == ["0 take"] * is_final


@pytest.mark.parametrize(("interval_s", "late_s"), [(20, 120), (50, 150)])
@pytest.mark.parametrize("step", ["claim", "garble", "folder"])
async def test_a_failed_snapshot_is_retried_and_reported_once_it_is_late(bench, step, interval_s, late_s):
    node = Controller(bench, interval_s)
    node.errors[step] = StoreError("no")
    node.confirmed = "new" if step == "folder" else FOLDER

    lines = [line for line in await node.run(late_s + 10, 5) if "take" not in line]
    why = {"claim": "no", "folder": "the cluster's folder has changed meanwhile"}.get(step, "")
    assert [line.partition(": ")[0] for line in lines] == [
        f"{at} INFO the snapshot of the metadata is put off" for at in range(0, late_s + 1, 10)
    ]
    assert (lines[0].endswith(why), node.problems, node.objects) == (True, {}, {})

    await node.run(1)
    assert node.problems[OPERATION].startswith("there has been none for ")
    node.errors, node.confirmed = {}, FOLDER
    assert (await node.run(10), node.problems, node.snapshots.is_late) == (["9 take"], {}, False)


async def test_offsets_are_sealed_once_for_each_snapshot_and_an_unsealed_partition_is_stale(bench):
    node = Controller(bench, 30)
    bench.create(OFFSETS_TOPIC, 1, partitions=2)
    bench.create(SCHEMAS_TOPIC, 1)
    node.confirmed, seals = "new", ["seal 3-0 for AGE", "seal 3-1 for AGE"]
    lines = await node.run(35)
    assert [line for line in lines if "seal" in line] == [f"{at} {seal}" for at in (0, 30) for seal in seals]

    node.confirmed = FOLDER
    assert (await node.run(10), await node.kept()) == (["5 take"], [30])

    node.errors["seal 1"] = RequestTimedOut("late")
    lacks = f"WARNING the snapshot lacks the latest commits in {OFFSETS_TOPIC}-1: late"
    assert await node.run(20) == [f"15 {line}" for line in (*seals, lacks, "take")]
    assert (await node.newest())[0].stale_partitions == [(OFFSETS_TOPIC, 1, node.began_ms + 30_000, 0, 1)]

    node.errors.clear()
    bench.roll(OFFSETS_TOPIC, index=1)
    assert await node.run(9) == [f"2 {line}" for line in (*seals, "take")]
    assert node.snapshots.stale_ages_s() == {}


@pytest.mark.parametrize(("interval_s", "uploaded_s", "taken_s"), [(60, 0.99, 1), (60, 99, 20), (5, 99, 5), (1, 99, 2)])
async def test_a_snapshot_waits_for_compacted_partitions_for_a_while(bench, interval_s, uploaded_s, taken_s):
    node = Controller(bench, interval_s)
    node.add("c", "")
    node.stored_up_to = 99
    bench.at(uploaded_s, setattr, node, "stored_up_to", 100)

    await node.snapshots.store_if_due()

    assert bench.time.elapsed_s == pytest.approx(taken_s, abs=0.051)
    assert list(node.snapshots.stale_ages_s()) == [("c", "0")] * (uploaded_s > taken_s)


@pytest.mark.parametrize("is_new_controller", [False, True])
async def test_an_unrestorable_partition_is_taken_from_the_last_snapshot_until_it_has_caught_up(
    bench, is_new_controller
):
    node = Controller(bench, 40)
    node.add("c", f"{FOLDER}/first")
    await node.run(1)
    node.add("c", "")
    node.add("t", "")
    node.is_whole = False
    await node.run(70, 10)
    if is_new_controller:
        node.snapshots = node.start()
    assert (await node.run(1), node.problems) == ([], {})

    _, image = await node.newest()
    assert [len(topic.partitions[0].sealed) for topic in image.topics.values()] == [1, 1]
    assert node.snapshots.stale_ages_s() == {("c", "0"): pytest.approx(bench.time.elapsed_s, abs=0.01)}

    await asyncio.sleep(9)
    await node.run(1)
    assert node.problems[STALE].startswith("the newest snapshot has stale partitions (1), which are up to ")
    assert node.problems[STALE].endswith(" old the oldest is c-0")

    node.is_whole = True
    node.add("t", f"{FOLDER}/later")
    assert (await node.run(5), node.problems, node.snapshots.stale_ages_s()) == (["2 take"], {}, {})


@pytest.mark.parametrize(
    ("obstacle", "lines"),
    [
        (None, ["propose RecordSnapshot"]),
        ("refused", ["propose RecordSnapshot", "INFO the snapshot is stored, but the nodes may not know yet: late"]),
        ("slow", ["propose RecordSnapshot", "INFO the snapshot is stored, but the nodes may not know yet: no answer"]),
        ("unrestorable", []),
    ],
)
async def test_the_leaders_learn_that_a_snapshot_names_their_tails(bench, obstacle, lines):
    node = Controller(bench)
    await node.snapshots.store_last()
    node.add("c", "")
    bench.diary()
    bench.partition("c").tails = tuple(Tail(2, 0, at, 1, at, at + 1, 0, 0, 0, (), (), "key", 3 + at) for at in (0, 1))
    bench.refusals, bench.commit_s = [RequestTimedOut("late")] * (obstacle == "refused"), 1.1 * (obstacle == "slow")
    node.is_whole = obstacle != "unrestorable"

    await node.snapshots.store_last()
    assert (untimed(bench.diary()), bench.image.store.snapshot_index) == (["take", *lines], 0 if obstacle else 4)

    await node.snapshots.store_last()
    assert ("propose RecordSnapshot" in untimed(bench.diary())) == (obstacle in ("refused", "slow"))


async def test_the_objects_of_any_snapshot_and_of_originals_are_protected(bench):
    node, keys = Controller(bench), [f"{FOLDER}/{name}" for name in "abcde"]
    for key in keys[:3]:
        bench.partition("t").sealed.clear()
        node.add("t", key)
        await node.snapshots.store_last()
    node.originals = keys[3:4]
    first, second, third = sorted(node.objects)
    bench.diary()

    node.errors[third] = ObjectArchived()
    whole, node.objects[second] = node.objects[second], b"damaged"
    with pytest.raises(ObjectArchived):
        await node.snapshots.find_unprotected_keys(keys)
    assert await node.snapshots.find_unprotected_keys([]) == []
    assert bench.diary()[0].endswith("Nothing can be restored from it")

    node.errors = {first: StoreError("it was read before")}
    assert await node.snapshots.find_unprotected_keys(keys) == [keys[1], keys[4]]

    node.objects[second] = whole
    del node.objects[first]
    assert await node.snapshots.find_unprotected_keys(keys) == [keys[0], keys[4]]


@pytest.mark.parametrize(
    ("times", "count", "expired"),
    [
        ([0], 1, []),
        ([0, 10, 20], 2, [0]),
        ([0, 9, 10, 11, 12], 3, [9, 11]),
        ([0, 0, 1], 9, [0]),
        ([50, 0, 1], 9, []),
    ],
)
def test_a_burst_of_snapshots_does_not_push_out_the_history(times, count, expired):
    names = [SnapshotName(FOLDER, index, taken_ms) for index, taken_ms in enumerate(times)]
    assert [name.taken_ms for name in expired_among(names, count, 10)] == expired
