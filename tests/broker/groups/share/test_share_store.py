"""Share states travel between a leader and a coordinator on another node, and change only by their rules."""

import asyncio
from itertools import product
from random import Random
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.groups import share_store
from walrusmq.broker.groups.share.share_state import (
    MAX_RUNS,
    NO_OFFSET,
    NO_STATE_EPOCH,
    Claim,
    RecordState,
    Reset,
    ShareKey,
    ShareState,
    ShareStates,
    Update,
    pack_runs,
)
from walrusmq.broker.groups.share_store import Ends, ShareStore
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    FencedLeaderEpoch,
    FencedStateEpoch,
    GroupIdNotFound,
    InvalidRequest,
    KafkaError,
)

T = topic_id(1)
KEY = ShareKey("g", T, 1)
RUNS = [(12, 13, RecordState.ACKNOWLEDGED, 1)]
HANDLERS = {
    "ChangeShareStatesRequest": "change",
    "VoidShareStatesRequest": "void",
    "DescribeEndsRequest": "describe_ends",
}


class Nodes:
    """The stores of all nodes. Node 1 leads t-1 and asks, and the others lead the rest of ``t``."""

    def __init__(self, bench, coordinator=2, nodes=3):
        self.bench = bench.build(nodes)
        bench.create("t", 1, partitions=4)
        for index, leader in {0: 2, 2: 3, 3: 3}.items() if nodes > 1 else ():
            bench.roll("t", leader, index=index)
        if coordinator:
            bench.create(OFFSETS_TOPIC, coordinator)

        self.states, self.refusals = {}, []
        self.silent, self.answer_s = set(), 0
        self.has_applied = bench.noting("wait for", 0)
        self.shares = self.queues = self
        self.stores = {each: self._store_of(each) for each in bench.image.nodes}
        self.store = self.stores[1]

    def _store_of(self, node_id):
        parts = self.bench.parts._replace(me=SimpleNamespace(node_id=node_id))
        return ShareStore(parts, self, self, lambda: self, lambda: self.queues)

    async def call(self, node_id, request, timeout_ms, here=None):
        self.bench.note(f"ask {node_id}")
        await asyncio.sleep(self.answer_s)
        if node_id in self.silent:
            raise TransportError("gone")
        return await getattr(self.stores[node_id], HANDLERS[type(request).__name__])(request)

    def change(self, group_id, changes):
        for partition, change, changed in changes:
            key = ShareKey(group_id, *partition)
            try:
                if self.refusals:
                    raise self.refusals.pop(0)
                self.states[key] = change.applied_to(self.states.get(key, ShareState(NO_STATE_EPOCH)), 5)
            except KafkaError as error:
                changed(error)
            else:
                changed(self.states[key])

    def get(self, topic_id, index):
        return None if index == 3 else SimpleNamespace(log_start_offset=index, high_watermark=10 + index)

    def count_locked(self, key):
        return len(key.group_id) + key.partition

    def void(self, key, state_epoch):
        self.bench.note(f"void {key.group_id} {key.partition} {state_epoch}")

    def write(self, state_epoch, start_offset, key=KEY):
        done = asyncio.get_running_loop().create_future()
        self.store.write(key, state_epoch, start_offset, RUNS, done.set_result)
        assert not done.done()
        return done


@pytest.mark.parametrize("coordinator", [1, 2])
async def test_a_claim_reads_the_last_write_and_fences_the_earlier_leaders(bench, coordinator):
    nodes = Nodes(bench, coordinator)
    assert await nodes.store.claim(KEY, 3) == ShareState(5000, 3)
    assert await asyncio.gather(nodes.write(5000, 10), nodes.write(5000, 11)) == [None, None]
    assert await nodes.store.claim(KEY, 3) == ShareState(5001, 3, 0, 11, pack_runs(RUNS))

    assert isinstance(await nodes.write(5000, 20), FencedStateEpoch)
    with pytest.raises(FencedLeaderEpoch, match="the leader of epoch 3"):
        await nodes.store.claim(KEY, 2)
    assert list(nodes.states) == [KEY]


@pytest.mark.parametrize(
    ("trouble", "error", "waits"),
    [
        ("loading for a moment", None, False),
        ("loading", CoordinatorLoadInProgress, True),
        ("silent", CoordinatorNotAvailable, True),
        ("dead", CoordinatorNotAvailable, True),
        ("no topic yet", CoordinatorNotAvailable, True),
        ("no topic at all", GroupIdNotFound, False),
    ],
)
async def test_a_claim_waits_a_second_for_its_coordinator(bench, trouble, error, waits):
    nodes = Nodes(bench, None if "topic" in trouble else 2, 1 if "all" in trouble else 3)
    nodes.refusals = [CoordinatorLoadInProgress("loading")] * (2 if "moment" in trouble else 99)
    nodes.silent = {2} if trouble == "silent" else set()
    if trouble == "dead":
        bench.kill(2)

    (outcome,) = await asyncio.gather(nodes.store.claim(KEY, 0), return_exceptions=True)
    assert (type(outcome), round(bench.time.elapsed_s)) == (error or ShareState, int(waits))


async def test_a_write_always_ends_if_the_coordinator_hangs_or_this_node_stops(bench):
    nodes = Nodes(bench)
    nodes.answer_s = 7
    assert (type(await nodes.write(1, 1)), bench.time.elapsed_s) == (CoordinatorNotAvailable, 6)

    waiting = nodes.write(1, 1)
    await asyncio.sleep(1)
    await nodes.store.stop()
    assert [type(await each) for each in (waiting, nodes.write(1, 1))] == [CoordinatorNotAvailable] * 2
    assert bench.time.elapsed_s == 7
    await asyncio.sleep(7)


async def test_each_leader_is_asked_for_its_own_partitions_and_a_silent_one_only_once(bench, monkeypatch):
    nodes = Nodes(bench)
    partitions = [(topic_id(9), 0), *((T, index) for index in range(5))]
    assert await nodes.store.ends(partitions) == {(T, index): Ends(index, 10 + index) for index in range(3)}
    assert [ends.in_flight for ends in (await nodes.store.ends(partitions, "gg")).values()] == [2, 3, 4]
    bench.diary()

    bench.kill(2)
    await nodes.store.tell_leaders("g", {partition: ShareState(70 + partition[1]) for partition in partitions})
    assert sorted(bench.diary()) == ["0 ask 1", "0 ask 3", "0 void g 1 71", "0 void g 2 72", "0 void g 3 73"]

    monkeypatch.setattr(share_store, "MAX_PARTITIONS", 1)
    nodes.silent, nodes.queues = {3}, None
    assert await nodes.store.ends(partitions, "g") == {(T, 1): Ends(1, 11, 0)}
    await nodes.store.tell_leaders("g", {(T, 1): ShareState(1)})
    assert bench.diary() == [
        "0 ask 1",
        "0 ask 3",
        "0 INFO node 3 didn't answer a share group's coordinator: gone",
        "0 ask 1",
    ]


def test_the_lag_and_a_cut_agree_with_a_count_of_single_offsets():
    runs = [(2, 3, RecordState.ACKNOWLEDGED, 1), (4, 4, RecordState.AVAILABLE, 1), (5, 5, RecordState.ARCHIVING, 1)]
    state = ShareState(1, start_offset=1, packed_runs=pack_runs([*runs, (6, 8, RecordState.ARCHIVED, 1)]))

    def offsets_in(state):
        return [(at, run.state) for run in state.runs for at in range(run.first_offset, run.last_offset + 1)]

    for start, end, gap in product((0, 3, 7), range(12), ((0, 0), (0, 2), (3, 5), (8, 10), (9, 11))):
        left = set(range(max(start, 1), end)) - {2, 3, 6, 7, 8} - set(range(*gap))
        assert state.lag(start, end, [gap]) == len(left)

        cut = state.cut_at(end)
        assert (cut.start_offset, offsets_in(cut)) == (
            min(1, end),
            [each for each in offsets_in(state) if each[0] < end],
        )
        assert all(run.first_offset <= run.last_offset for run in cut.runs)
    assert (ShareState(1).lag(0, 9), ShareState(1, start_offset=2).lag(0, 9)) == (-1, 7)


def test_a_late_or_malformed_write_changes_nothing_and_a_reset_begins_anew():
    present = ShareState(9000, 3, 5, 10, pack_runs(RUNS), 4)
    assert Update(9000, 5, 0, b"").applied_to(present, 1) is present
    assert Update(9000, 6, NO_OFFSET, present.packed_runs * MAX_RUNS).applied_to(present, 1)[:4] == (
        9000,
        3,
        6,
        NO_OFFSET,
    )
    for start_offset, runs in ((-2, b""), (0, b"x"), (0, present.packed_runs * (MAX_RUNS + 1))):
        with pytest.raises(InvalidRequest):
            Update(9000, 6, start_offset, runs).applied_to(present, 1)
    with pytest.raises(FencedStateEpoch):
        Update(NO_STATE_EPOCH, 1, 0, b"").applied_to(ShareState(NO_STATE_EPOCH), 1)

    assert Reset(2).applied_to(present, 1) == ShareState(9001, 3, 0, 2, b"", 4)
    assert Claim(4).applied_to(present, 10) == ShareState(10_000, 4, 0, 10, present.packed_runs, 4)


def test_the_states_and_their_memory_follow_what_is_kept_and_what_is_undone():
    chance, accounts = Random(1), []
    memory = SimpleNamespace(
        reserve=lambda _, size: accounts.append(size), give_back=lambda _, size: accounts.append(-size)
    )
    states, stored, present, changed_bytes = ShareStates(memory, "owner"), {}, {}, 0

    for _ in range(300):
        partition = topic_id(chance.randint(1, 2)), chance.randint(0, 1)
        match action := chance.choice(["put", "put", "remove", "remove", "keep", "undo", "clear"]):
            case "put" | "remove":
                state = ShareState(1, packed_runs=bytes(chance.randint(0, 2)))
                present = {key: each for key, each in present.items() if key != partition}
                present |= {partition: state} if action == "put" else {}
                states.put(partition, present.get(partition))
                changed_bytes += present.get(partition, ShareState(1)).size_bytes
            case _:
                {"keep": states.keep_changes, "undo": states.undo_changes, "clear": states.clear}[action]()
                stored = present = {"keep": present, "undo": stored, "clear": {}}[action]
                changed_bytes = 0

        assert {key: states.get(key) for key in states} == present
        assert (bool(states), states.changed_bytes) == (bool(present), changed_bytes)
        assert sum(accounts) == sum(state.size_bytes for state in present.values())
