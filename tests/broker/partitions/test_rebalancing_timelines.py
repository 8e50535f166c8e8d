"""How the controller carries out the balancer's plans, and what it reports. The test chooses the plans."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.node_parts import BalanceProgress
from walrusmq.broker.partitions.rebalancing import Rebalancing
from walrusmq.broker.placement.balance import Move, Plan
from walrusmq.broker.placement.relief import ReplicaMove
from walrusmq.protocol.errors import (
    NotLeaderOrFollower,
    PolicyViolation,
    ReplicaNotAvailable,
    RequestTimedOut,
    UnknownTopicId,
)
from walrusmq.protocol.messages.internal.describe_node import DescribeNodeResponse
from walrusmq.runtime.timing import clocks

T = topic_id(1)
MOVES = [Move(T, 0, 2), Move(T, 1, 3, (3, 1))]
BALANCING = "INFO balancing the leaders and followers (partitions to move: {})"


class Planned:
    """The `Balance` of node 1. It gives the `plans` in turn, and then empty ones. A move takes 0.25 s."""

    has_delayed_returns = has_kept_leaders = False

    def __init__(self, bench, monkeypatch, *plans, assigned=(1, 2, 3), age_s=1000, **given):
        self.bench, self.plans = bench, list(plans)
        bench.build(monitor_check_ms=1000, **given).create("t", *assigned, partitions=2)
        self.errors, self.seen = [], []
        self.start_over, self.record_refusal = bench.noting("start over"), bench.noting("refusal by")
        self.keep_leader = lambda topic_id, index: bench.note(f"keep {index}")
        monkeypatch.setattr("walrusmq.broker.placement.balance.Balance", lambda: self)
        monkeypatch.setattr("walrusmq.runtime.work.tasks.aligned_delay_s", lambda seconds: seconds)

        files = SimpleNamespace(modified_ms=lambda _: clocks.wall_ms() - 1000 * age_s)
        self.rebalancing = Rebalancing(bench.parts, self, self._describe, self._move_replica, files)
        self.rebalancing.start()

    def hold_back(self, node_ids):
        self.waiting = node_ids

    def delay_returns(self, node_ids):
        self.returned = node_ids

    def plan(self, image, settings, disks, *, may_relieve):
        self.seen.append((may_relieve, {node_id: disk.arriving_bytes for node_id, disk in disks.by_node.items()}))
        yield
        return self.plans.pop(0) if self.plans else Plan()

    async def _describe(self, node_id, request, timeout_ms):
        return DescribeNodeResponse(disk_free_bytes=1 << 40, disk_total_bytes=1 << 40)

    async def _work(self, text, seconds):
        self.bench.note(text)
        await asyncio.sleep(seconds)
        if self.errors and (error := self.errors.pop(0)):
            raise error

    def roll_over(self, topic_id, index, next_leader, reason, assigned):
        left = self.bench.parts.metrics.partitions_to_move
        return self._work(f"{reason.name} {index} to {next_leader} {list(assigned)}, {left} left", 0.25)

    def _move_replica(self, move):
        return self._work(f"copy {move.segment_id}, {self.bench.parts.metrics.bytes_to_move / 1e6:g} MB left", 0.875)

    async def run(self, seconds):
        await asyncio.sleep(seconds)
        await self.rebalancing.stop()
        return await self.bench.after(10)


FIRST, SECOND = "1 REBALANCE 0 to 2 [], 5 left", "1.25 REBALANCE 1 to 3 [3, 1], 4 left"


@pytest.mark.parametrize(
    ("error", "then"),
    [
        (None, [SECOND]),
        (UnknownTopicId("gone"), ["1.25 INFO a partition stays where it is: gone", SECOND]),
        (PolicyViolation("pinned"), ["1.25 INFO a partition stays where it is: pinned", "1.25 keep 0", SECOND]),
        (
            ReplicaNotAvailable("full"),
            ["1.25 WARNING no more partitions move to node 2 for now: full", "1.25 refusal by 2", "3.25 start over"],
        ),
        (NotLeaderOrFollower("down"), ["1.25 INFO rebalancing is paused: down", "3.25 start over"]),
    ],
)
async def test_partitions_move_one_at_a_time_until_a_node_fails(bench, monkeypatch, error, then):
    planned = Planned(bench, monkeypatch, Plan(MOVES, later_moves=3))
    planned.errors = [error]
    assert await planned.run(10) == [f"1 {BALANCING.format(5)}", FIRST, *then]
    assert bench.parts.metrics.partitions_to_move == 0


async def test_a_failing_move_is_planned_again_at_growing_pauses_and_logged_once(bench, monkeypatch):
    planned = Planned(bench, monkeypatch, Plan(MOVES[:1]))
    planned.errors = [RequestTimedOut("late")] * 3 + [None, RequestTimedOut("again")]
    planned.start_over = lambda: planned.plans.extend([Plan(MOVES[:1])] * bool(planned.errors))
    bench.at(30.5, planned.plans.append, Plan(MOVES[:1]))
    bench.at(31.1, planned.errors.append, None)

    diary = await planned.run(40)
    assert [float(line.split()[0]) for line in diary if "REBALANCE" in line] == [1, 3.25, 7.5, 15.75, 31, 33.25]
    assert [line for line in untimed(diary) if "INFO" in line] == [
        *(
            BALANCING.format(1),
            "INFO rebalancing is paused: late",
            BALANCING.format(1),
            "INFO rebalancing is paused: again",
        ),
    ]


async def test_a_partition_in_a_failover_waits_and_a_deposed_controller_moves_nothing_more(bench, monkeypatch):
    planned = Planned(bench, monkeypatch, Plan(MOVES), Plan(), Plan(), Plan(MOVES[1:] * 2, later_bytes=7))
    bench.roll("t", 2, 1)
    bench.kill(2)
    bench.at(4.3, setattr, bench.log, "leader", 3)
    assert [line for line in await planned.run(10) if "INFO" not in line] == [
        *("1 REBALANCE 1 to 3 [3, 1], 2 left", "3.25 start over", "4.25 REBALANCE 1 to 3 [3, 1], 2 left"),
    ]
    assert (bench.parts.metrics.partitions_to_move, planned.rebalancing.progress) == (0, BalanceProgress())


@pytest.mark.parametrize("state", ["off", "alone", "removed"])
async def test_nothing_is_planned_unless_this_node_is_in_charge(bench, monkeypatch, state):
    planned = Planned(bench, monkeypatch, assigned=(2,), auto_leader_rebalance_enable=str(state != "off"))
    if state == "alone":
        bench.log.set_members([1])
    if state == "removed":
        bench.remove(1)
    assert (await planned.run(5), planned.seen) == ([], [])


async def test_the_progress_counts_the_checks_without_moves_and_without_rotations(bench, monkeypatch):
    async def counts_after(plan=None):
        planned.plans += [plan] * bool(plan)
        await asyncio.sleep(1.25 if plan and plan.moves else 1)
        return planned.rebalancing.progress.calm_checks, planned.rebalancing.progress.idle_checks

    planned = Planned(bench, monkeypatch)
    await asyncio.sleep(0.5)
    assert [await counts_after() for _ in range(3)] == [(0, 0), (1, 1), (2, 2)]
    bench.roll("t", 2, 1, 3)
    assert [await counts_after(), await counts_after(Plan(MOVES[:1])), await counts_after()] == [(3, 0), (0, 0), (1, 1)]
    assert [await counts_after(Plan(has_data_moved=True)), await counts_after(Plan(later_bytes=7))] == [(0, 0), (1, 1)]

    bench.register(3)
    assert planned.rebalancing.progress == BalanceProgress(planned_bytes=7)
    assert [await counts_after() for _ in range(2)] == [(0, 0), (1, 1)]
    planned.has_delayed_returns, bench.refusals = True, [RequestTimedOut()]
    assert await counts_after(Plan(done_since_index=4)) == (0, 0)
    assert [command.since_index for command in bench.proposed] == [4]
    await planned.run(0)


@pytest.mark.parametrize(("age_s", "waiting"), [(1000, {4}), (0, set())])
async def test_a_node_that_joins_an_old_cluster_waits_for_its_coordinators(bench, monkeypatch, age_s, waiting):
    planned = Planned(bench, monkeypatch, age_s=age_s)
    bench.create(OFFSETS_TOPIC, 1)
    bench.register(4)
    assert await planned.run(3.5) == [
        "1 INFO node 4 gets coordinators in a few minutes, when running clients know it"
    ] * len(waiting)
    assert (planned.waiting, bool(planned.returned)) == (waiting, bool(waiting))
    assert planned.rebalancing.progress.calm_checks == (0 if waiting else 2)


async def test_replicas_move_in_the_background_and_no_more_are_planned_until_their_files_are_gone(bench, monkeypatch):
    rows = [(1, 1, 2, False), (2, 1, 2, False), (3, 2, 3, True)]
    moves = [ReplicaMove(T, 0, segment_id, 1_000_000 * segment_id, *rest) for segment_id, *rest in rows]
    planned = Planned(bench, monkeypatch, Plan(replica_moves=moves), assigned=(1,), log_segment_delete_delay_ms=1000)
    planned.errors = [ReplicaNotAvailable("full")]

    assert await planned.run(5.5) == [
        "1 INFO the disk of node 1 is filling up: moving 3.0 MB to other nodes",
        "1 INFO node 3 replaces another: moving 3.0 MB from node 2",
        *("1 copy 1, 6 MB left", "1.875 WARNING a segment can't leave node 1 for now: full", "1.875 copy 3, 3 MB left"),
    ]
    assert [may_relieve for may_relieve, _ in planned.seen] == [True, False, False, False, True]
    assert [held[3] for _, held in planned.seen] == [0, 3_000_000, 0, 0, 0]
    assert (bench.parts.metrics.bytes_to_move, planned.rebalancing.progress.calm_checks) == (0, 3)


@pytest.mark.parametrize(
    ("assigned", "has_kept_leaders", "asks"),
    [((1, 2), False, True), ((1, 2, 3), False, False), ((1, 2, 3), True, True)],
)
async def test_the_disks_are_asked_for_only_if_there_is_a_choice(bench, monkeypatch, assigned, has_kept_leaders, asks):
    planned = Planned(bench, monkeypatch, Plan(has_data_moved=True), assigned=assigned, log_segment_delete_delay_ms=500)
    planned.has_kept_leaders = has_kept_leaders
    await planned.run(3.5)
    assert [(may_relieve, bool(held)) for may_relieve, held in planned.seen] == [
        (True, asks),
        (False, asks),
        (True, asks),
    ]
