"""Idle partitions spread over nodes that join a cluster, and stay there."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.nodes.doctor import complaints, shown_by_both
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import known_to_all, put
from support.nodes.replicated_topic import replicated_topic
from support.waiting import PATIENCE_S, until
from support.wire.group_members import commit, committed, fetch_error, loaded, make_coordinator

from walrusmq.broker.cluster import disk_reports
from walrusmq.broker.coordination.records import partition_for
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.node import Node
from walrusmq.broker.partitions import rebalancing, rollovers
from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
from walrusmq.broker.placement.balance import Plan
from walrusmq.consensus.transport.errors import NotSent
from walrusmq.findings.placement import PATIENT_CHECKS
from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.rollover_reason import RolloverReason

QUICK: dict[str, Any] = {"monitor_check_ms": 20}


@pytest.fixture(autouse=True)
def no_late_offers_by_chance(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that answers too late counts as refusing, which would add to the count of moves."""
    monkeypatch.setattr(rollovers, "OFFER_TIMEOUT_MS", PATIENCE_S * 1000)


def led(node: Node) -> list[int]:
    return [node.image.led_counts[node_id] for node_id in sorted(node.image.nodes)]


def moved(*nodes: Node) -> int:
    return sum(node.metrics.rollovers.get("rebalance", 0) for node in nodes)


async def looks(count: int) -> None:
    """Let the controller check the balance ``count`` times."""
    await asyncio.sleep(count * QUICK["monitor_check_ms"] / 1000)


def join(node: Node) -> str:
    assert node.internal_address is not None
    return "{}:{}".format(*node.internal_address)


@asynccontextmanager
async def joined_node(folder: Path, **settings: Any):
    """A node that gets no offer before it has started. With checks this frequent, it would refuse an early one."""

    def no_moves(*_, **__):
        yield
        return Plan()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("walrusmq.broker.placement.balance.Balance.plan", no_moves)
        async with running_node(folder, **settings) as node:
            patch.undo()
            yield node


async def test_idle_partitions_spread_over_nodes_that_join_and_nothing_moves_after_a_restart(tmp_path: Path) -> None:
    async with running_node(tmp_path / "1", **QUICK) as one, await Wire.to(one) as wire:
        await create_topic(wire, "idle", 4)
        await create_topic(wire, "pinned", 2, walrus_rotation="off")
        await put([one], "idle", b"a record")
        async with joined_node(tmp_path / "2", join=join(one), **QUICK) as two:
            await until(lambda: led(one) == [4, 2])
            await looks(10)
            assert (led(one), moved(one, two)) == ([4, 2], 2)
            assert await put([one, two], "idle", b"another", partition=3) == 0
            assert one.image.sealed_segment_count == 1, "segments without records leave nothing behind"
        async with joined_node(tmp_path / "2", join=join(one), **QUICK) as two:
            await looks(10)
            assert (led(one), moved(one, two)) == ([4, 2], 2)


@pytest.mark.medium
async def test_groups_move_to_a_node_that_joins_and_keep_their_offsets(tmp_path: Path) -> None:
    given = {**QUICK, "offsets_topic_num_partitions": 4}
    groups = {partition_for(f"group {number}", 4): f"group {number}" for number in range(8)}
    async with running_node(tmp_path / "1", **given) as one, await Wire.to(one) as wire:
        await create_topic(wire, "t")
        await make_coordinator(wire)
        await loaded(one)
        assert [await commit(wire, groups[index], 10 + index) for index in range(4)] == [0] * 4
        partitions = one.image.topics_by_name[OFFSETS_TOPIC].partitions
        async with joined_node(tmp_path / "2", join=join(one), **given) as two, await Wire.to(two) as second:
            await until(lambda: sorted(each.open.leader for each in partitions) == [1, 1, 2, 2])
            for index, partition in enumerate(partitions):
                coordinator = wire if partition.open.leader == 1 else second
                async with asyncio.timeout(60):
                    while await fetch_error(coordinator, groups[index]):
                        await looks(1)
                assert await committed(coordinator, groups[index]) == (10 + index, "")


class FullDisk(OsFiles):
    is_full = True

    def free_bytes(self, path: str, /) -> int:
        return 0 if self.is_full else super().free_bytes(path)


class UnreportedFullDisk(FullDisk):
    """The controller learns that it is full only when its node refuses a segment."""

    def total_bytes(self, path: str, /) -> int:
        return 0


async def test_a_node_that_reports_a_full_disk_gets_its_partitions_once_it_has_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_reports, "REPORT_TIMEOUT_MS", PATIENCE_S * 1000)
    async with running_node(tmp_path / "1", **QUICK) as one, await Wire.to(one) as wire:
        await create_topic(wire, "idle", 6)
        async with joined_node(tmp_path / "2", join=join(one), files=FullDisk(), **QUICK):
            await until(lambda: getattr(one.partitions._rebalancing._balance, "_balanced_index", None))
            assert (led(one), moved(one)) == ([6, 0], 0)
            monkeypatch.setattr(FullDisk, "is_full", False)
            await until(lambda: led(one) == [3, 3])


async def test_a_full_disk_whose_reports_stop_still_counts_as_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unanswered = []

    async def reach_nobody(node_id: int, *_: object) -> None:
        unanswered.append(node_id)
        raise NotSent("there is no connection")

    monkeypatch.setattr(disk_reports, "REPORT_TIMEOUT_MS", PATIENCE_S * 1000)
    async with running_node(tmp_path / "1", **QUICK) as one, await Wire.to(one) as wire:
        await create_topic(wire, "idle", 6)
        async with joined_node(tmp_path / "2", join=join(one), files=FullDisk(), **QUICK):
            balancer = one.partitions._rebalancing
            await until(lambda: getattr(balancer._balance, "_balanced_index", None))

            monkeypatch.setattr(balancer._reports, "_send", reach_nobody)
            await until(lambda: unanswered.count(2) >= 3)
            assert moved(one) == 0


async def test_a_node_with_a_full_disk_is_not_asked_again_during_the_pause(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rebalancing, "SHORTEST_RETRY_S", 600)
    async with running_node(tmp_path / "1", **QUICK) as one, await Wire.to(one) as wire:
        await create_topic(wire, "idle", 6)
        async with joined_node(tmp_path / "2", join=join(one), files=UnreportedFullDisk(), **QUICK) as two:
            await until(lambda: moved(one) == 1)
            await looks(10)
            assert (led(one), moved(one)) == ([6, 0], 1)
            assert "No space left on the disk" in "".join(two.monitoring.readiness.warnings())
    assert caplog.text.count("no more partitions move to node 2") == 1


async def test_a_node_that_has_refused_gets_its_partitions_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rebalancing, "SHORTEST_RETRY_S", 0)
    async with running_node(tmp_path / "1", **QUICK) as one, await Wire.to(one) as wire:
        await create_topic(wire, "idle", 6)
        async with joined_node(tmp_path / "2", join=join(one), files=UnreportedFullDisk(), **QUICK):
            await until(lambda: moved(one))
            assert led(one) == [6, 0]
            monkeypatch.setattr(FullDisk, "is_full", False)
            await until(lambda: led(one) == [3, 3])


@pytest.mark.medium
async def test_retries_while_a_leader_is_away_are_not_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts = []

    async def find_no_leader(*arguments: Any) -> None:
        attempts.append(arguments)
        raise NotLeaderOrFollower("node 1 leads the partition and can't be reached")

    monkeypatch.setattr(RequestedRollovers, "roll_over", find_no_leader)
    caplog.set_level("INFO", "walrusmq.partitions")
    async with replicated_topic(tmp_path, 1, auto_leader_rebalance_enable="true", **QUICK) as nodes:
        await nodes.create(partitions=4)
        await nodes.start(2)
        await until(lambda: len(attempts) >= 3)
    assert (caplog.text.count("balancing the leaders"), caplog.text.count("rebalancing is paused")) == (1, 1)


async def test_compacted_partitions_are_evened_out_after_the_controller_is_removed(tmp_path: Path) -> None:
    async with (
        running_node(tmp_path / "1", auto_leader_rebalance_enable="false") as one,
        running_node(tmp_path / "2", join=join(one), **QUICK) as two,
        running_node(tmp_path / "3", join=join(one), **QUICK) as three,
    ):
        async with await Wire.to(one) as wire:
            await create_topic(wire, "table", 2, cleanup_policy="compact")
        await known_to_all([one, two, three], "table")

        # Two partitions on one node aren't uneven enough to move without a change of the nodes.
        topic_id = one.image.topics_by_name["table"].id
        requested = one.partitions._rebalancing._requested
        for index in range(2):
            await requested.roll_over(topic_id, index, 2, RolloverReason.REBALANCE, assigned=[2])
        await until(lambda: led(two) == [0, 2, 0])
        await looks(2)

        async with asyncio.timeout(PATIENCE_S):
            while 1 in two.image.nodes:
                await two.cluster.remove_node(1)
        await until(lambda: led(two) == [1, 1])


@pytest.mark.medium
async def test_leaders_that_a_share_group_keeps_are_reported_and_move_when_it_has_left(tmp_path: Path) -> None:
    async with running_node(tmp_path / "1", **QUICK) as one, await Wire.to(one) as wire:
        await create_topic(wire, "jobs", 8)
        topic_id = one.image.topics_by_name["jobs"].id
        await until(lambda: all(one.led.get(topic_id, index) for index in range(8)))
        partitions = [one.led.get(topic_id, index) for index in range(8)]
        for partition in partitions:
            partition.add_share_group()

        async with joined_node(tmp_path / "2", join=join(one), **QUICK):
            await shown_by_both(one, "stay uneven: node 1 leads 8, and node 2 leads 0", "a share group")

            for partition in partitions:
                partition.remove_share_group()
            await until(lambda: led(one) == [4, 4])
            assert not [finding for finding in await complaints(one) if "uneven" in finding.what]


async def test_doctor_does_not_call_a_node_uneven_that_the_balancer_has_yet_to_see(tmp_path: Path) -> None:
    by_hand = {"monitor_check_ms": 600_000}
    async with (
        running_node(tmp_path / "1", **by_hand) as one,
        running_node(tmp_path / "2", join=join(one), **by_hand),
        await Wire.to(one) as wire,
    ):
        await create_topic(wire, "table", 24, cleanup_policy="compact")
        balancer = one.partitions._rebalancing
        while balancer.progress.calm_checks < PATIENT_CHECKS:
            await balancer._rebalance()

        async with running_node(tmp_path / "3", join=join(one), **by_hand):
            assert not [finding for finding in await complaints(one) if "uneven" in finding.what]
