"""A crashed node is declared dead without waiting for its lease, which is a minute here."""

import asyncio
from pathlib import Path
from unittest.mock import patch

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import again, others, three_nodes
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq.broker.node import Node
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.transport import transport
from walrusmq.consensus.transport.limits import TransportTimes

pytestmark = pytest.mark.slow

LEASE_MS = 60_000


def misjudge(node: Node, lost: int) -> list[int]:
    """Make the other node look gone from this one, as a firewall would. The result grows with each probe."""
    own, probes = others(node).peers.transport, []
    connection = own._connection

    async def is_gone(node_id: int) -> bool:
        probes.append(node_id)
        return node_id == lost

    own._connection = lambda node_id, purpose: None if node_id == lost else connection(node_id, purpose)
    own.is_gone = is_gone
    return probes


async def test_each_crash_of_a_follower_ends_its_session(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, lease_ms=LEASE_MS) as (one, _, three):
        await three.kill()
        await until(lambda: not one.image.is_live(3))
        async with again(three) as back:
            await until(lambda: one.image.is_live(3))
            await back.kill()
        await until(lambda: not one.image.is_live(3))


async def test_a_crash_is_noticed_where_a_closed_port_is_slow_to_refuse(tmp_path: Path) -> None:
    dial = transport.dial

    async def dial_like_windows(*arguments, **options):
        try:
            return await dial(*arguments, **options)
        except ConnectionRefusedError:
            await asyncio.sleep(1.2 * TransportTimes().connect_ms / 1000)
            raise

    async with three_nodes(tmp_path, lease_ms=LEASE_MS) as (one, _, three):
        with patch.object(transport, "dial", dial_like_windows):
            await three.kill()
            await until(lambda: not one.image.is_live(3))


async def test_a_crashed_controller_is_replaced_and_declared_dead(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, lease_ms=LEASE_MS) as (one, two, three):
        with patch.object(
            RaftNode, "leader_has_crashed", autospec=True, side_effect=RaftNode.leader_has_crashed
        ) as told:
            await one.kill()
            await until(lambda: not two.image.is_live(1) and not three.image.is_live(1))
        assert {(call.args[0].node_id, call.args[1]) for call in told.call_args_list} == {(2, 1), (3, 1)}


async def test_with_two_nodes_the_controller_decides_alone(tmp_path: Path) -> None:
    address = free_address()
    async with (
        running_node(tmp_path / "1", internal_listen=address, lease_ms=LEASE_MS) as one,
        running_node(tmp_path / "2", join=address, lease_ms=LEASE_MS) as two,
    ):
        await two.kill()
        await until(lambda: not one.image.is_live(2))


async def test_a_node_that_only_the_controller_finds_gone_stays_live(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, lease_ms=LEASE_MS) as (one, _, three):
        incarnation, probes = three.me.incarnation, misjudge(one, 3)
        await until(lambda: len(probes) >= 4)
        assert one.image.is_current(3, incarnation)


async def test_a_live_node_that_looks_gone_is_declared_dead_only_once(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, lease_ms=LEASE_MS) as (one, two, three):

        async def is_gone(node_id: int) -> bool:
            return True

        others(two).peers.transport.is_gone = is_gone
        first, probes = three.me.incarnation, misjudge(one, 3)
        await until(lambda: three.me.incarnation > first)
        second, session = three.me.incarnation, three.cluster.registration.session
        valid_before_s = session.valid_until_s
        await until(lambda: session.valid_until_s > valid_before_s + 0.3)
        assert one.image.is_current(3, second)
        assert probes == [3]


async def test_a_command_for_a_crashed_controller_goes_to_the_next(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, lease_ms=LEASE_MS) as (one, two, _):
        await one.kill()
        await asyncio.wait_for(two.cluster.report_loss(), 15)
        assert two.log.leader in (2, 3)


async def test_a_member_never_serves_with_the_endless_lease_of_a_single_node(tmp_path: Path) -> None:
    """Otherwise, one that froze just after its start would append after it was declared dead."""
    with patch("walrusmq.broker.cluster.heartbeats.HEARTBEAT_S", 3600):
        async with running_node(tmp_path / "1", internal_listen=free_address(), lease_ms=LEASE_MS) as one:
            join = "{}:{}".format(*one.internal_address)
            async with running_node(
                tmp_path / "2", internal_listen=free_address(), join=join, lease_ms=LEASE_MS
            ) as two:
                leases = [two.store.resources.lease]
            async with again(two, lease_ms=LEASE_MS) as two:
                leases.append(two.store.resources.lease)
                assert all(each.valid_until_s <= each.now_s() + LEASE_MS / 1000 for each in leases)
