"""What a node does with each log that it finds, and when. The test plays the folder and the repair."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import DeleteTopic, MarkLeaving
from walrusmq.broker.repair import inventory
from walrusmq.broker.repair.inventory import Inventory
from walrusmq.broker.repair.kept_logs import KeptLogs
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.protocol.errors import ReplicaNotAvailable

ONE = topic_id(1)
NAME = SegmentName(ONE, 0, 1)


class Node:
    """Node 1, its store and its folder of t-0. `logs` has sizes by segment and generation.

    Segment 1 is sealed with 1,000 bytes. Unneeded logs wait for 40 s.
    """

    topic_id, index, topic, is_restored, is_busy = ONE, 0, "t", False, False

    def __init__(self, bench, monkeypatch, logs, holders=(1,), **facts):
        self.bench, self.logs = bench.build(), dict(logs)
        self.sealed = bench.create("t", 2).partitions[0].sealed
        bench.roll("t")
        self.sealed[0] = replace(self.sealed[0], holders=holders, **facts)

        self.transfers = self.local = self.stored = self.resources = self.searches = self.folders = self.files = self
        self.held = SimpleNamespace(forget=lambda key: None)
        self.kept, self.counters = KeptLogs(bench.image, ()), SimpleNamespace(damaged_replicas=0)
        self.compaction, self.is_elsewhere, self.is_object_intact, self.has_given_up = None, True, True, False
        self.errors, self.listing_errors = [], []
        monkeypatch.setattr(inventory, "ReplicaRepair", lambda *_: self)
        monkeypatch.setattr(inventory, "first_offsets_in", lambda _, log: [100 * (log[0] - 1)])
        monkeypatch.setattr(inventory, "cut", lambda _, log, size: self.logs.update({log: size}))
        self.inventory = Inventory(bench.parts, self, self, None, self.log_config)
        bench.image.subscribe(self.inventory.follow)

    def log_config(self, topic):
        return SimpleNamespace(compaction=self.compaction, file_delete_delay_ms=40_000)

    def holds(self, segment):
        return 1 in segment.holders

    def holds_alone(self, segment):
        return segment.holders == (1,)

    async def run(self, *name_and_work):
        return name_and_work[-1]()

    def folder_of(self, *_):
        return self

    own_folder = file_thread = folder_of

    async def set_aside_surplus(self, name):
        pass

    def partitions_on_disk(self):
        return {(ONE, 0)}

    def log_sizes(self):
        if self.listing_errors:
            raise self.listing_errors.pop()
        sizes = {}
        for (segment_id, generation), size in self.logs.items():
            sizes.setdefault(segment_id, {})[generation] = size
        return sizes

    def file(self, segment_id, kind, generation):
        return segment_id, generation

    def log_of(self, segment):
        return segment.id, segment.generation

    def size_of(self, log):
        return self.logs.get(log)

    def remove_log(self, *log, how="remove"):
        self.bench.note(f"{how} {log}")
        del self.logs[log]

    def set_aside_unknown(self, *log):
        self.remove_log(*log, how="set aside")

    def remove_companions(self, segment_id):
        self.bench.note(f"tidy {segment_id}")

    def log(self, level, text, *values):
        self.bench.note(text % values)

    def is_given_up(self, name, segment):
        return self.has_given_up

    async def is_held_elsewhere(self, current):
        return self.is_elsewhere

    async def is_intact(self, segment):
        return self.is_object_intact

    async def undo_salvage(self, held, generation):
        self.bench.note(f"undo with {generation}")

    async def repair(self, held, has_bytes, spare_generation):
        self.bench.note(f"repair {'some' if has_bytes else 'nothing'} with {spare_generation}")
        if self.errors:
            raise self.errors.pop()

    async def start(self, seconds=100):
        self.inventory.catch_up()
        assert self.inventory.is_checking
        return await self.bench.after(seconds)


@pytest.fixture
async def node_with(bench, monkeypatch):
    nodes = []
    yield lambda *arguments, **facts: nodes.append(Node(bench, monkeypatch, *arguments, **facts)) or nodes[0]
    await nodes[0].inventory.stop()


def short(size, generation=0):
    return f"0 (1, {generation}) (t) is damaged: only {size} of its 1000 bytes are there"


GONE = ["40 remove (1, 0)", "40 tidy 1"]
WHOLE = {(1, 0): 1000}


@pytest.mark.parametrize(
    ("logs", "facts", "changes", "lines"),
    [
        (WHOLE | {(2, 0): 5, (3, 0): 5}, {}, {}, []),
        ({(1, 0): 1001}, {}, {}, ["0 INFO (1, 0) is cut from 1001 to the 1000 bytes at which it was sealed"]),
        ({(1, 0): 999}, {}, {}, [short(999), "0 repair some with None"]),
        ({}, {}, {}, [short(0), "0 repair nothing with None"]),
        ({}, {}, {"has_given_up": True}, ["0 repair nothing with None"]),
        (WHOLE | {(1, 4): 0}, {}, {}, ["0 remove (1, 4)"]),
        (WHOLE | {(1, 4): 2000}, {}, {}, ["40 remove (1, 4)"]),
        ({(1, 0): 1001, (1, 4): 1000}, {"generation": 4}, {}, ["0 undo with 0", GONE[0]]),
        ({(1, 0): 1001, (1, 4): 1000}, {"generation": 4}, {"compaction": "on"}, GONE[:1]),
        ({(1, 0): 1001, (1, 4): 1000}, {"generation": 4, "holders": (1, 2)}, {}, GONE[:1]),
        ({(1, 0): 1000, (1, 4): 1000}, {"generation": 4}, {}, GONE[:1]),
        (WHOLE, {"holders": (2,)}, {}, GONE),
        (WHOLE, {"holders": (), "stored_key": "key"}, {"is_elsewhere": False}, GONE),
        (WHOLE, {"holders": (), "stored_key": "key"}, {"is_elsewhere": False, "is_object_intact": False}, []),
        (WHOLE, {"holders": (2,), "stored_key": "key"}, {"is_object_intact": False}, GONE),
        ({(1, 0): 999}, {"holders": (2,)}, {"is_elsewhere": False}, []),
        (WHOLE | {(0, 0): 5}, {}, {}, ["40 remove (0, 0)", "40 tidy 0"]),
    ],
)
async def test_each_log_that_a_start_finds_is_kept_cut_repaired_or_removed(node_with, logs, facts, changes, lines):
    node = node_with(logs, **facts)
    vars(node).update(changes)

    assert await node.start() == lines
    assert (node.inventory.is_checking, node.counters.damaged_replicas) == (False, "damaged" in str(lines))
    assert node.logs.get((1, 0), 0) <= 1000


@pytest.mark.parametrize("hurry", ["leaving", "full"])
async def test_a_leaving_or_full_node_removes_logs_at_once(bench, node_with, monkeypatch, hurry):
    node = node_with(WHOLE, holders=(2,))
    assert await node.start(1) == []

    if hurry == "leaving":
        bench.apply(MarkLeaving(node_id=1, is_leaving=True))
    else:
        monkeypatch.setattr(type(bench.parts.disk), "is_full", lambda _: True)

    at = 0 if hurry == "leaving" else 29
    assert await bench.after(100) == [f"{at} remove (1, 0)", f"{at} tidy 1"]


@pytest.mark.parametrize("has_dead_node", [False, True])
async def test_a_repair_that_fails_keeps_the_node_unready_unless_it_may_wait_for_a_dead_one(
    bench, node_with, has_dead_node
):
    node = node_with({})
    node.errors = [ReplicaNotAvailable("no")] * 8
    if has_dead_node:
        bench.kill(3)

    lines = await node.start(40)
    assert [line.split()[0] for line in lines[1:-1]] == ["0", "0.25", "0.75", "1.75", "3.75", "7.75", "15.75", "31.75"]
    assert (lines[-1], node.inventory.is_checking) == (
        "31.75 a segment's files can't be put in order yet: no",
        not has_dead_node,
    )
    assert (await bench.after(100), node.inventory.is_checking) == (["21.75 repair nothing with None"], False)


@pytest.mark.parametrize(("is_restored", "failures"), [(False, 0), (True, 0), (True, 2)])
async def test_only_the_first_listing_after_a_restore_sets_unknown_logs_aside(node_with, is_restored, failures):
    node = node_with(WHOLE)
    node.sealed.clear()
    node.is_restored, node.compaction, node.listing_errors = is_restored, "on", [OSError("no")] * failures

    failed = ["0 the files of t-0 can't be listed, which is tried again later: no"] * bool(failures)
    at = 0.75 if failures else 0
    assert await node.start() == ([*failed, f"{at} set aside (1, 0)", f"{at} tidy 1"] if is_restored else GONE)

    node.logs = dict(WHOLE)
    assert await node.start() == GONE


@pytest.mark.parametrize("size", [1000, 999])
async def test_a_new_segment_of_this_node_is_measured(bench, node_with, size):
    node = node_with(WHOLE | {(3, 0): size})
    bench.roll("t", 1)
    await bench.after(1)
    bench.roll("t")
    damaged = ["0 (3, 0) (t) is damaged: only 999 of its 1000 bytes are there", "0 repair some with None"]
    assert await bench.after(1) == damaged * (size < 1000)
    assert node.logs[3, 0] == size


@pytest.mark.parametrize("ending", ["abandoned", "changed", "deleted"])
async def test_a_log_is_kept_for_a_transfer_until_that_has_lost_its_point(bench, node_with, ending):
    node = node_with(WHOLE | {(1, 4): 0})
    node.kept.keep(find_sealed(bench.image, NAME), 4)
    assert await node.start(0.1) == []

    if ending == "abandoned":
        node.kept.abandon(NAME, 4)
    elif ending == "changed":
        node.sealed[0] = replace(node.sealed[0], version=1)
    else:
        bench.apply(DeleteTopic(topic_id=ONE))

    assert await bench.after(100) == ["0.15 remove (1, 4)"] * (ending != "deleted")
    assert node.kept.segments() == []
