"""What a node does before it stops, and when: its moves, its drain, and its controlled shutdown."""

import asyncio
import math
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.cluster.majority import Majority
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.stopping.controlled_shutdown import ControlledShutdown
from walrusmq.broker.stopping.draining import Drain, count_dependent_partitions
from walrusmq.broker.stopping.partition_mover import IN_USE_MS, PartitionMover, is_in_use, may_move
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

DRAINED = "INFO drained: the other nodes can continue without this one"


def led_partition(name="t", *, written_s=0.0, age_ms=0, is_replicated=True, position=1, **config):
    """``age_ms`` is how long ago its file was written, or None if the file is gone."""

    def modified_ms(path):
        if age_ms is None:
            raise FileNotFoundError(path)
        return 50_000 - age_ms

    segment = SimpleNamespace(is_replicated=is_replicated)
    return SimpleNamespace(
        name=name,
        is_gone=False,
        is_open=True,
        config=SimpleNamespace(**{"is_reserved": False, "rotates": False, "rotates_leader": False} | config),
        followers=SimpleNamespace(written_s=written_s) if is_replicated else None,
        log=SimpleNamespace(segment=segment, position=position, file=SimpleNamespace(path=name)),
        resources=SimpleNamespace(
            clock=SimpleNamespace(now_ms=lambda: 50_000), files=SimpleNamespace(modified_ms=modified_ms)
        ),
    )


class Partitions:
    """The partitions of node 1. A move takes `move_s`, and leaves one on the other nodes, unless it is `stuck`."""

    def __init__(self, bench):
        self.bench = bench
        self.led = self.rollovers = self
        self.leases = SimpleNamespace(is_valid=True)
        self.moves = SimpleNamespace(begin_redirecting=bench.noting("redirect"))
        self.majority = Majority(bench.parts, lambda node_id: node_id not in self.unreachable)
        self.unreachable = set()
        self.move_s = 0.01
        self.stuck = set()
        self._closed = {}
        self._open = {}
        self._round = []
        self._moving = []

    def add(self, name, *members, **facts):
        members = members or (1, 2, 3)
        topic = self.bench.create(name, *members)
        self._closed[topic.id] = partition = led_partition(name, is_replicated=len(members) > 1, **facts)
        return partition

    def add_many(self, count):
        return [self.add(f"t{number}", written_s=-number) for number in range(count)]

    def get(self, topic_id, index):
        return self._open.setdefault(topic_id, self._closed[topic_id])

    def __iter__(self):
        return iter([partition for partition in self._open.values() if not partition.is_gone])

    def log_config(self, topic):
        return LogConfig(min_insync_replicas=int(topic.configs.get("min.insync.replicas", 0)))

    def scaled_timeout_s(self, usual_s):
        return usual_s

    def begin(self, partition, reason):
        assert reason is RolloverReason.DRAIN
        self._round.append(partition.name)
        self._moving.append(asyncio.create_task(self._move(partition)))
        return self._moving[-1]

    async def _move(self, partition):
        if names := self._round:
            self.bench.note(f"move {' '.join(names)}" if len(names) < 8 else f"move {len(names)} from {names[0]} on")
            self._round = []

        await asyncio.sleep(self.move_s)
        if partition.name not in self.stuck and not partition.is_gone:
            partition.is_gone = True
            members = self.bench.partition(partition.name).open.members
            self.bench.roll(partition.name, *members[1:] or [2], entries=0)

    def mover(self):
        return PartitionMover(self.bench.parts, self, self)

    def drain(self, limit_s=100):
        return self.bench.during(Drain(self.bench.parts, self).drain(limit_s))

    def controlled(self):
        self.bench.lifecycle.advance(Phase.STOPPING)
        return ControlledShutdown(self.bench.parts, self, self.majority)


@pytest.fixture
def partitions(bench):
    return Partitions(bench.build())


def everything(_):
    return True


@pytest.mark.parametrize(
    ("facts", "can_move", "is_used"),
    [
        ({}, True, True),
        ({"age_ms": IN_USE_MS - 1}, True, True),
        ({"age_ms": IN_USE_MS}, True, False),
        ({"age_ms": None}, True, False),
        ({"position": 0}, True, False),
        ({"is_replicated": False}, False, False),
        ({"is_replicated": False, "rotates_leader": True}, True, True),
        ({"is_replicated": False, "rotates": True}, False, False),
        ({"is_replicated": False, "is_reserved": True}, False, False),
        ({"is_replicated": False, "is_reserved": True, "rotates": True}, True, True),
    ],
)
def test_a_partition_is_in_use_if_it_may_move_and_was_written_lately(facts, can_move, is_used):
    partition = led_partition(**facts)
    assert (may_move(partition), is_in_use(partition)) == (can_move, is_used)
    partition.is_open = False
    assert not is_in_use(partition)


async def test_coordinators_move_first_and_then_what_would_be_missed_most(bench, partitions):
    partitions.add("empty", 1, position=0)
    partitions.add("old", written_s=1)
    partitions.add("unwanted", written_s=9)
    partitions.add("new", written_s=2)
    partitions.add("single", 1)
    partitions.add("groups", is_reserved=True)
    partitions.add("single-groups", 1, is_reserved=True)

    moving = partitions.mover().move(lambda partition: partition.name != "unwanted", spread_s=5)
    assert await bench.during(moving) == ["0 move single-groups groups single new old empty", "0.01 done"]


async def test_a_shutdown_opens_no_partition_to_move_it(bench, partitions):
    partitions.add_many(2)
    partitions.get(bench.image.topic("t1").id, 0)
    bench.lifecycle.advance(Phase.SHUTTING_DOWN)
    assert await bench.during(partitions.mover().move_active(1)) == ["0 move t1", "0.26 redirect", "0.31 done"]


@pytest.mark.parametrize(
    ("spread_s", "has_producers", "rounds"),
    [
        (5, False, ["0 move 8 from t0 on", "0.01 move 8 from t8 on", "0.02 move t16", "0.03 done"]),
        (5, True, ["0 move 8 from t0 on", "0.03 move 8 from t8 on", "0.06 move t16", "0.07 done"]),
        (0.025, True, ["0 move 8 from t0 on", "0.01 move 9 from t8 on", "0.02 done"]),
        (0, True, ["0 move 17 from t0 on", "0.01 done"]),
    ],
)
async def test_rounds_rest_only_for_producers_and_grow_when_time_is_short(
    bench, partitions, monkeypatch, spread_s, has_producers, rounds
):
    partitions.add_many(17)
    monkeypatch.setattr(type(bench.parts.metrics), "produce_requests", lambda _: has_producers * bench.time.elapsed_s)
    assert await bench.during(partitions.mover().move(everything, spread_s=spread_s)) == rounds


async def test_while_nothing_moves_one_partition_at_a_time_is_tried_at_growing_pauses(bench, partitions):
    partitions.add_many(3)
    partitions.move_s = 0
    partitions.stuck = {"t0", "t1", "t2"}
    bench.at(1, partitions.stuck.remove, "t0")

    assert await bench.during(partitions.mover().move(everything, spread_s=0, patience_s=3.75)) == [
        *("0 move t0 t1 t2", "0.25 move t1", "0.75 move t2", "1.75 move t0"),
        *("1.75 move t1 t2", "2 move t2", "2.5 move t1", "3.5 move t2", "5.5 move t1", "9.5 move t2", "9.5 done"),
    ]
    assert await bench.during(partitions.mover().move(everything, spread_s=0)) == ["0 move t1 t2", "0 done"]


async def test_a_slow_move_holds_up_neither_the_next_round_nor_a_shutdown(bench, partitions):
    partitions.add_many(9)
    partitions.move_s = 60
    moving = partitions.mover().move(everything, spread_s=100)
    assert await bench.during(moving) == ["0 move 8 from t0 on", "2 move t8", "4 done"]
    assert await bench.during(partitions.mover().move_active(1)) == ["0 move 9 from t0 on", "1.25 redirect", "1.3 done"]
    await asyncio.sleep(60)


async def test_a_drain_marks_the_node_and_moves_even_pinned_partitions(bench, partitions):
    partitions.add("pinned", 1)
    bench.refusals = [RequestTimedOut("no controller")]
    assert await partitions.drain() == [
        *("0 propose SetConfigs", "0.25 propose SetConfigs", "0.35 move pinned"),
        *(f"0.36 {DRAINED}", "0.36 done: True"),
    ]
    assert bench.image.node_configs == {"1": {"node.draining": "true"}}
    assert await partitions.drain() == [f"0.1 {DRAINED}", "0.1 done: True"]


def cant_stop(obstacle, left_s):
    return (
        f"WARNING this node can't stop yet: {obstacle}. Start the nodes that are down, and let them catch up. "
        f"It stops anyway in {left_s} s (drain.on.stop.ms), or at a second signal"
    )


@pytest.mark.parametrize("absence", ["kill", "mark_draining"])
async def test_a_drain_waits_for_a_majority_and_says_so_twice_a_minute(bench, partitions, absence):
    getattr(bench, absence)(2)
    obstacle = "the cluster has no majority without it (down or stopping: node 2)"
    assert untimed(await partitions.drain(40)) == [
        "propose SetConfigs",
        cant_stop(obstacle, 40),
        cant_stop(obstacle, 10),
        f"ERROR drain.on.stop.ms has passed, so this node stops although {obstacle}",
        "done: False",
    ]


async def test_nodes_that_drain_together_take_turns_in_the_order_of_their_marks(bench, partitions):
    bench.at(0.05, bench.mark_draining, 2)
    assert (await partitions.drain())[-1] == "0.1 done: True"

    bench.mark_draining(1, None)
    bench.mark_draining(2, None)
    bench.commit_s = 0.5
    bench.at(0.25, bench.mark_draining, 2)
    bench.at(2, bench.mark_draining, 2, None)
    bench.at(2.01, bench.mark_draining, 2)
    assert (await partitions.drain())[-1] == "2.1 done: True"


async def test_a_drain_waits_until_the_others_have_enough_copies(bench, partitions):
    bench.create("t", 2, 1, 3)
    bench.roll("t", 2, 1)
    bench.at(1, bench.roll, "t", 2, 1, 3)
    assert await partitions.drain() == [
        "0 propose SetConfigs",
        f"0.1 {cant_stop('the other nodes have too few copies of 1 partition', 100)}",
        *(f"1.1 {DRAINED}", "1.1 done: True"),
    ]


async def test_a_drain_admits_what_nobody_has_taken_over(bench, partitions):
    partitions.add("t")
    partitions.stuck = {"t"}
    partitions.move_s = 0
    *_, warning, result = await partitions.drain()
    assert warning == (
        "23.85 WARNING no other node has taken over 1 partition from this one, so it stops without a full drain. "
        "Partitions with other replicas fail over. To take one over, a node must not be draining, and needs 64 MB free"
    )
    assert result == "23.85 done: True"


async def test_a_drain_gives_up_once_it_has_had_no_lease_for_longer_than_an_election(bench, partitions):
    bench.kill(2)
    for seconds, is_valid in ((1, False), (5, True), (6.02, False)):
        bench.at(seconds, setattr, partitions.leases, "is_valid", is_valid)

    *_, reason, result = await partitions.drain()
    assert reason.endswith("INFO this node reaches no majority, so it doesn't wait")
    assert result in ("11 done: False", "11.05 done: False")


async def test_a_drain_ends_once_all_live_nodes_drain(bench, partitions):
    bench.kill(2)
    bench.at(1.01, bench.mark_draining, 3)
    assert (await partitions.drain())[2:] == [
        "1.05 INFO all live nodes are stopping, so this one doesn't wait",
        "1.05 done: False",
    ]


@pytest.mark.parametrize(
    ("name", "assigned", "then", "staying", "count"),
    [
        ("t", (2, 1, 3), None, {2, 3}, 0),
        ("t", (2, 1, 3), None, {2}, 1),
        ("t", (2, 1), None, {2}, 0),
        ("t", (2, 1), None, {3}, 1),
        ("t", (2, 3), None, set(), 0),
        ("t", (1,), None, {2, 3}, 0),
        ("t", (1,), (2,), {2, 3}, 0),
        ("t", (1, 2), (3, 2), {3}, 1),
        ("t", (1, 2), (3, 2), {2, 3}, 0),
        ("t", (2, 4), (3, 2), {3}, 0),
        (OFFSETS_TOPIC, (1,), (1,), {2, 3}, 0),
        (OFFSETS_TOPIC, (1,), (2,), {2, 3}, 1),
        (TRANSACTIONS_TOPIC, (1,), (2,), {2, 3}, 1),
    ],
)
async def test_a_partition_depends_on_a_node_if_the_others_lack_what_they_could_have(
    bench, name, assigned, then, staying, count
):
    bench.build(4).create(name, *assigned, partitions=2)
    for index in range(2 if then else 0):
        bench.roll(name, *then, index=index)
    assert run_to_end(count_dependent_partitions(1, staying, bench.image, lambda _: LogConfig())) == 2 * count


def can_stop(led=0):
    return f"INFO this node can stop (partitions that it still leads: {led})"


async def test_a_controlled_shutdown_marks_moves_waits_to_be_dropped_and_redirects(bench, partitions):
    partitions.add("t")
    partitions.add("pinned", 1)
    bench.create("followed", 2, 1, 3)
    bench.refusals = [RequestTimedOut("no controller")]
    bench.at(1, bench.roll, "followed", 2, 3)

    assert await bench.during(partitions.controlled().move_all(6)) == [
        *("0 propose MarkStopping", "0.05 propose MarkStopping", "0.15 move t", "1.31 redirect"),
        *(f"1.36 {can_stop(1)}", "1.36 done"),
    ]
    assert bench.image.is_stopping(1)


async def test_a_drained_node_only_waits_to_be_dropped(bench, partitions):
    partitions.add("t")
    bench.mark_stopping(1)
    moving = partitions.controlled().move_all(6, is_drained=True)
    assert await bench.during(moving) == [f"0.1 {can_stop(1)}", "0.1 done"]


async def test_each_drop_gives_the_leaders_two_more_seconds(bench, partitions):
    bench.create("t", 2, 1, 3, partitions=2)
    bench.at(1.55, bench.roll, "t", 2, 3)
    *_, result = await bench.during(partitions.controlled().move_all(6))
    assert result in ("3.6 done", "3.7 done")


@pytest.mark.parametrize(("leader", "obstacle"), [(1, "leads"), (2, "follows")])
async def test_a_controlled_shutdown_says_what_it_had_no_time_for(bench, partitions, leader, obstacle):
    partitions.add("t", leader, 3 - leader, 3)
    partitions.move_s = 1.5
    assert (await bench.during(partitions.controlled().move_all(1)))[-2:] == [
        f"1 WARNING this node stops after 1 s, although it still {obstacle} partitions. "
        "drain.on.stop.ms gives it more time",
        "1 done",
    ]
    await asyncio.sleep(1)


OBSTACLES = {
    "no majority stays": lambda partitions: partitions.bench.mark_stopping(2),
    "the others are out of reach": lambda partitions: partitions.unreachable.add(2),
    "it has no lease": lambda partitions: setattr(partitions.leases, "is_valid", False),
    "it has stepped aside": lambda partitions: setattr(partitions.bench.lifecycle, "is_aside", True),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
async def test_moves_end_at_once_when_the_others_cant_go_on(bench, partitions, obstacle):
    bench.create("t", 3, 1, 2)
    controlled = partitions.controlled()
    bench.at(0.505, OBSTACLES[obstacle], partitions)
    assert await bench.during(controlled.move_all(6)) == ["0 propose MarkStopping", "0.51 done"]
    assert await bench.during(controlled.move_all(6)) == ["0 done"]


async def test_a_slow_mark_goes_on_in_the_background_until_the_node_stops(bench, partitions):
    bench.commit_s = 10
    controlled = partitions.controlled()
    assert await bench.during(controlled.mark(0.4)) == ["0 propose MarkStopping", "0.4 done"]
    assert await bench.during(controlled.mark(0.4)) == ["0 done"]
    assert (await bench.during(controlled.move_all(1)))[1:] == ["1 done"]

    await controlled.stop()
    await asyncio.sleep(10)
    assert not bench.image.is_stopping(1)

    partitions.unreachable = {2, 3}
    controlled = partitions.controlled()
    bench.diary()
    assert await bench.during(controlled.mark(0.4)) == ["0 propose MarkStopping", "0 done"]
    await controlled.stop()


@pytest.mark.parametrize(
    ("age_ms", "other_stops_s", "diary"),
    [
        (0, math.inf, ["0.06 move t", "0.32 redirect", "0.37 done"]),
        (IN_USE_MS, math.inf, ["0 done"]),
        (0, 0.02, ["0 done"]),
        (0, 0.08, ["0.06 done"]),
    ],
)
async def test_a_shutdown_moves_what_is_in_use_unless_others_stop_too(bench, partitions, age_ms, other_stops_s, diary):
    partitions.add("t", age_ms=age_ms)
    controlled = partitions.controlled()
    bench.at(min(other_stops_s, 60), bench.mark_stopping, 2)
    await bench.after(0.04)
    assert await bench.during(controlled.move_active(0.25)) == diary


@pytest.mark.parametrize("is_marked", [False, True])
async def test_during_a_last_upload_a_marked_node_moves_what_would_fail_over(bench, partitions, is_marked):
    partitions.add("single", 1, rotates_leader=True)
    partitions.add("idle", age_ms=IN_USE_MS)
    for partition in partitions.add_many(60):
        partition.followers.written_s -= 1
    if is_marked:
        bench.mark_stopping(1)

    async with partitions.controlled().moving_the_rest():
        await asyncio.sleep(0.005)
    assert await bench.after(1) == ["0 move 50 from t0 on"] * is_marked
    assert bench.image.led_counts[1] == 62 - 50 * is_marked
