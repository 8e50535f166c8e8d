"""A new or returning node gets coordinators only once running clients know it."""

import asyncio
import os
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient
from support.metadata.image_commands import Applied, create, register
from support.nodes.doctor import complaints
from support.nodes.embedded import running_node, settings
from support.nodes.replicated_topic import replicated_topic
from support.processes.broker_process import free_address
from support.waiting import PATIENCE_S, until

from walrusmq import Admin
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, MarkBalanced, SetFeatureLevel
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.partitions.rebalancing import Rebalancing
from walrusmq.broker.placement import newcomers
from walrusmq.broker.placement.balance import Balance
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.leaders import can_lead_again
from walrusmq.broker.placement.newcomers import Newcomers, Returners
from walrusmq.runtime.timing.time_slicer import run_to_end


def founder_with(name: str = OFFSETS_TOPIC) -> Applied:
    topic = create(1, 4)
    topic.name = name
    topic.is_automatic = True
    return Applied(register(1), SetFeatureLevel(level=FEATURE_LEVEL), topic)


@pytest.mark.parametrize(
    ("topic", "joined_s", "waiting"), [(OFFSETS_TOPIC, 331, {2}), (OFFSETS_TOPIC, 330, set()), ("other", 331, set())]
)
def test_a_node_that_joins_an_old_cluster_waits_once(topic: str, joined_s: int, waiting: set[int]) -> None:
    cluster, tracked = founder_with(topic), Newcomers(founded_s=0)
    assert not tracked.update(cluster.image, joined_s)
    for waited_s, expected in ((0, waiting), (329, waiting), (330, set())):
        cluster.apply(register(2))
        assert tracked.update(cluster.image, joined_s + waited_s) == expected


def test_a_node_that_starts_during_the_wait_holds_the_newcomer_back_too() -> None:
    cluster = founder_with()
    cluster.apply(register(2))
    assert Newcomers(founded_s=0).update(cluster.image, 1000) == {2}

    cluster.apply(MarkBalanced(since_index=cluster.image.pending_balance.since_index))
    assert not Newcomers(founded_s=0).update(cluster.image, 1000)


@pytest.mark.parametrize(("returned_s", "waiting"), [(1000, {2}), (330, set())])
def test_a_node_that_returns_to_an_old_cluster_waits_each_time(returned_s: int, waiting: set[int]) -> None:
    cluster, tracked = founder_with(), Returners(founded_s=0)
    cluster.apply(register(2))
    assert not tracked.update(cluster.image, 1)

    cluster.apply(register(2))
    found = [tracked.update(cluster.image, returned_s + waited_s) for waited_s in (0, 329, 330)]
    assert found == [waiting, waiting, set()]

    cluster.apply(register(2))
    assert tracked.update(cluster.image, 2000) == {2}
    assert Returners(founded_s=0).update(cluster.image, 2000) == {1, 2}, "a starting node can't tell"


@pytest.mark.slow
@pytest.mark.parametrize("is_old", [True, False])
async def test_a_client_that_has_forgotten_a_restarted_node_lists_all_groups(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_old: bool
) -> None:
    def listed() -> list[str]:
        found = client.list_consumer_groups(request_timeout=PATIENCE_S).result()
        return found.errors or sorted(group.group_id for group in found.valid)

    def count_led(topic: str) -> int:
        return sum(partition.open.leader == 3 for partition in nodes[1].image.topics_by_name[topic].partitions)

    monkeypatch.setattr(Rebalancing, "_find_own_age_s", lambda _: 1000.0 if is_old else 0.0)
    given = {"offsets_topic_num_partitions": 12, "monitor_check_ms": 50, "replica_rejoin_ms": 100}
    groups = list("abcdefghijkl")
    async with (
        replicated_topic(tmp_path, auto_leader_rebalance_enable=True, **given) as nodes,
        Admin(nodes[1].bootstrap_servers) as admin,
    ):
        with monkeypatch.context() as patch:
            patch.setattr(newcomers, "UNKNOWN_FOR_S", 0)
            await admin.create_topic("t", partitions=3, configs={"walrus.rotation": "off"})
            for group in groups:
                await admin.reset_group(group, "earliest", "t")
            await until(lambda: count_led(OFFSETS_TOPIC) == 4 and not nodes[1].image.pending_balance.since_index)

        await nodes.pop(3).stop()
        await until(lambda: not nodes[1].image.is_live(3) and not count_led(OFFSETS_TOPIC))
        client = AdminClient({"bootstrap.servers": nodes[1].bootstrap_servers, "log_level": 0})
        assert await asyncio.to_thread(listed) == groups

        await nodes.start(3)
        await until(lambda: count_led("t"))
        if is_old:
            shards = nodes[1].image.topics_by_name[OFFSETS_TOPIC].partitions
            await until(lambda: sum(can_lead_again(nodes[1].image, shard) for shard in shards) == 4)
            await asyncio.sleep(0.5)  # ten more checks
            assert count_led(OFFSETS_TOPIC) == 0
            assert await asyncio.to_thread(listed) == groups
            assert [finding for finding in await complaints(nodes[1]) if "leads" in finding.what] == []
            assert nodes[1].metrics.partitions_to_move == 0
            monkeypatch.setattr(newcomers, "UNKNOWN_FOR_S", 0)

        await until(lambda: count_led(OFFSETS_TOPIC) == 4)


@pytest.mark.parametrize("topic", [OFFSETS_TOPIC, TRANSACTIONS_TOPIC])
def test_balancing_isnt_done_while_a_node_waits(topic: str) -> None:
    cluster, balance = founder_with(topic), Balance()
    cluster.apply(register(2))

    def plan(*waiting: int):
        balance.hold_back(frozenset(waiting))
        return run_to_end(balance.plan(cluster.image, settings(Path("unused")), Disks({})))

    assert not any(each.moves or each.done_since_index for each in [plan(2) for _ in range(4)])
    assert [move.next_leader for move in plan().moves] == [2, 2]


@pytest.mark.slow
async def test_a_running_client_lists_all_groups_throughout_a_join(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def listed() -> list[str]:
        found = client.list_consumer_groups(request_timeout=PATIENCE_S).result()
        return found.errors or sorted(group.group_id for group in found.valid)

    def count_moved(topic: str) -> int:
        return sum(partition.open.leader == 2 for partition in old.image.topics_by_name[topic].partitions)

    given = {"offsets_topic_num_partitions": 4, "monitor_check_ms": 100, "auto_leader_rebalance_enable": True}
    given |= {"replica_rejoin_ms": 100}
    address, groups = free_address(), list("abcd")
    async with (
        running_node(tmp_path / "1", internal_listen=address, **given) as old,
        Admin(old.bootstrap_servers) as admin,
    ):
        await admin.create_topic("t", partitions=2)
        for group in groups:
            await admin.reset_group(group, "earliest", "t")
    os.utime(tmp_path / "1" / "node.json", (0, 0))

    async with running_node(tmp_path / "1", internal_listen=address, **given) as old:
        client = AdminClient({"bootstrap.servers": old.bootstrap_servers, "log_level": 0})
        assert await asyncio.to_thread(listed) == groups

        async with running_node(tmp_path / "2", internal_listen=free_address(), join=address, **given):
            await until(lambda: count_moved("t"))
            await asyncio.sleep(0.5)  # five more checks
            assert await asyncio.to_thread(listed) == groups
            assert (count_moved(OFFSETS_TOPIC), bool(old.image.pending_balance.since_index)) == (0, True)

            await asyncio.to_thread(client.list_topics, timeout=PATIENCE_S)  # its periodic refresh
            monkeypatch.setattr(newcomers, "UNKNOWN_FOR_S", 0)
            await until(lambda: count_moved(OFFSETS_TOPIC) == 2 and not old.image.pending_balance.since_index)
            assert await asyncio.to_thread(listed) == groups


async def test_a_node_counts_as_new_if_the_time_of_its_identity_is_unknown(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        find_age_s = node.partitions._rebalancing._find_own_age_s
        os.utime(tmp_path / "node.json", (0, 0))
        assert find_age_s() > newcomers.UNKNOWN_FOR_S

        (tmp_path / "node.json").unlink()
        assert find_age_s() == 0
