"""How the controller carries out the balancer's plans, and what it reports. The test chooses the plans."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.node_parts import BalanceProgress
from walrusmq.broker.partitions.rebalancing import Rebalancing
from walrusmq.broker.placement.balance import Move, Plan
from walrusmq.broker.placement.relief import ReplicaMove
from walrusmq.protocol.errors import (
    ReplicaNotAvailable,
)
from walrusmq.protocol.messages.internal.describe_node import DescribeNodeResponse
from walrusmq.runtime.timing import clocks

T = topic_id(1)
MOVES = [Move(T, 0, 2), Move(T, 1, 3, (3, 1))]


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
