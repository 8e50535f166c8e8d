"""With ``drain.on.stop.ms``, a node moves its partitions away, and stays for as long as the cluster needs it."""

import asyncio
import logging
import re
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.nodes.replicated_topic import replicated_topic
from support.timing.clocks import pausable
from support.waiting import until

from walrusmq.broker.stopping import draining, partition_mover
from walrusmq.runtime.disk import disk_space
from walrusmq.segments.rollover_reason import RolloverReason

SETTINGS = {"drain_on_stop_ms": "1h", "replica_rejoin_ms": 1}


@pytest.mark.parametrize("assigned", [(3, 1, 2), (3,)])
@pytest.mark.slow
async def test_a_node_moves_even_its_idle_partitions(tmp_path: Path, assigned: tuple[int, ...]) -> None:
    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.create(*assigned, partitions=4)
        await nodes[3].drain()
        assert {nodes.partition(index).open.leader for index in range(4)} == {1, 2}


@pytest.mark.slow
async def test_a_node_serves_until_the_one_that_is_down_is_back_in_sync(tmp_path: Path, caplog) -> None:
    async with replicated_topic(tmp_path, **SETTINGS | {"replica_rejoin_ms": 1500}) as nodes:
        await nodes.create(3, 1, 2)
        await nodes.pop(2).stop()
        drain = asyncio.create_task(nodes[3].drain())
        await until(lambda: "no majority without it (down or stopping: node 2)" in caplog.text)
        await nodes.has_members(1, 3)
        await nodes.put(b"meanwhile")
        assert not drain.done()
        await nodes.start(2)
        await drain
        assert 2 in nodes.partition().open.members


@pytest.mark.slow
async def test_two_nodes_that_are_stopped_together_take_turns(tmp_path: Path, caplog) -> None:
    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.create(3, 1, 2)
        drains = {asyncio.create_task(nodes[each].drain()): each for each in (2, 3)}
        (first,), (second,) = await asyncio.wait(drains, return_when=asyncio.FIRST_COMPLETED)
        await until(lambda: "can't stop yet" in caplog.text)
        await nodes.pop(drains[first]).stop()
        assert not second.done()
        await nodes.start(drains[first])
        await second


@pytest.mark.slow
async def test_no_node_waits_if_all_are_stopped(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.create(3, 1, 2)
        await nodes.pop(2).stop()
        drains = asyncio.gather(nodes[1].drain(), nodes[3].drain())
        await until(drains.done)


@pytest.mark.slow
async def test_a_node_without_a_majority_doesnt_wait(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(draining, "NO_MAJORITY_S", 0.1)
    async with replicated_topic(tmp_path, lease_ms=2000, **SETTINGS) as nodes:
        await nodes.kill(1, 2)
        await until(asyncio.create_task(nodes[3].drain()).done)


@pytest.mark.parametrize("pause_s", [1800, 7200])
@pytest.mark.slow
async def test_a_pause_neither_ends_nor_shortens_the_wait(tmp_path: Path, monkeypatch, caplog, pause_s: int) -> None:
    pause = pausable(monkeypatch)
    monkeypatch.setattr(draining, "WARN_EVERY_S", 0)
    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.pop(2).stop()
        drain = asyncio.create_task(nodes[3].drain())
        await until(lambda: "can't stop yet" in caplog.text)
        caplog.clear()
        pause(pause_s)
        await until(lambda: drain.done() or caplog.text.count("can't stop yet") >= 2)
        assert drain.cancel(), "the cluster has no majority without this node"
        await asyncio.wait([drain])
        assert 3500 < int(re.findall(r"stops anyway in (\S+) s", caplog.text)[-1]) <= 3600


@pytest.mark.slow
async def test_a_node_keeps_draining_after_a_pause(tmp_path: Path, monkeypatch, caplog) -> None:
    pause = pausable(monkeypatch)
    monkeypatch.setattr(draining, "NO_MAJORITY_S", 3600)
    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.create(3)
        with monkeypatch.context() as patch:
            fruitless = Mock(return_value=asyncio.create_task(asyncio.sleep(0)))
            patch.setattr(nodes[3].partitions.rollovers, "begin", fruitless)
            drain = asyncio.create_task(nodes[3].drain())
            await until(lambda: any(RolloverReason.DRAIN in call.args for call in fruitless.call_args_list))
            pause(2 * draining.MOVE_TIMEOUT_S)
        await drain
        assert "no other node has taken over" not in caplog.text
        assert nodes.partition().open.leader != 3


@pytest.mark.slow
async def test_a_drain_towards_full_disks_seals_little_and_admits_its_failure(
    tmp_path: Path, monkeypatch, caplog
) -> None:
    caplog.set_level(logging.INFO, "walrusmq")
    monkeypatch.setattr(partition_mover, "FIRST_PAUSE_S", 0.05)
    monkeypatch.setattr(draining, "MOVE_TIMEOUT_S", 1)
    async with replicated_topic(tmp_path, **SETTINGS) as nodes:
        await nodes.create(3, 1, 2, partitions=8)
        monkeypatch.setattr(disk_space, "FULL_BYTES", 1 << 62)
        await nodes[3].drain()
        assert sum(nodes.partition(index).open.id - 1 for index in range(8)) <= 8 + 5
        assert "no other node has taken over 8 partitions" in caplog.text
        assert "drained" not in caplog.text


@pytest.mark.slow
async def test_the_wait_ends_with_an_error_at_its_limit(tmp_path: Path, caplog) -> None:
    async with replicated_topic(tmp_path, drain_on_stop_ms=300) as nodes:
        await nodes.pop(2).stop()
        await nodes[3].drain()
        assert "drain.on.stop.ms has passed" in caplog.text


@pytest.mark.parametrize(
    ("voters", "staying", "is_needed"),
    [
        ({1}, {2}, False),
        ({2, 3, 4}, {2}, False),
        ({1, 2, 3}, {2, 4}, True),
        ({1, 2, 3, 4, 5}, {2, 3}, True),
        ({1, 2, 3, 4, 5}, {2, 3, 4}, False),
    ],
)
def test_a_voter_waits_only_for_a_majority_that_can_come(voters: set[int], staying: set[int], is_needed: bool) -> None:
    assert draining.is_vote_needed(1, voters, staying) == is_needed


@pytest.mark.slow
async def test_a_drain_without_a_taker_neither_waits_nor_seals(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(draining, "MOVE_TIMEOUT_S", 3600)
    async with replicated_topic(tmp_path, 2, **SETTINGS) as nodes:
        await nodes.create(2, 1)
        monkeypatch.setattr(partition_mover, "willing_nodes", lambda _: [2])
        await until(asyncio.create_task(nodes[2].drain()).done)
        assert nodes.partition().open.id == 1
