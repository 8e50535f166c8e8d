"""A node on an older copy of its metadata catches up or stops, and doesn't vote before that."""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, running_node, settings
from support.nodes.embedded_clusters import again, others, put, roll, three_nodes, voters
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq.broker.cluster import abstention, cluster
from walrusmq.broker.cluster.errors import OutdatedMetadata
from walrusmq.broker.cluster.lost_majority import StoppedMember
from walrusmq.broker.node import Node
from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.node_reports import describe_any_cluster
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.findings.cluster import majority, states

pytestmark = pytest.mark.slow


def back_up(folder: Path) -> None:
    shutil.copytree(folder, f"{folder}-backup", ignore=shutil.ignore_patterns("*.new"))


def put_back(folder: Path) -> None:
    shutil.rmtree(folder)
    shutil.copytree(f"{folder}-backup", folder)


async def test_a_node_on_an_older_folder_catches_up(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, _, three):
        back_up(tmp_path / "3")
        async with await Wire.to(one) as wire:
            await create_topic(wire, "later")
        await three.kill()
        put_back(tmp_path / "3")
        async with asyncio.timeout(15), again(three) as back:
            assert "later" in back.image.topics_by_name


async def test_a_node_that_has_lost_its_metadata_catches_up_and_keeps_its_records(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t")
        await roll(nodes, "t", 3)
        await put(nodes, "t", b"kept")
        await nodes[2].kill()
        shutil.rmtree(tmp_path / "3/metadata")
        async with asyncio.timeout(15), again(nodes[2], join=nodes[0].settings.internal_listen) as back:
            assert back.node_id == 3
            assert back.image.topics_by_name["t"].partitions[0].sealed[-1].end_offset == 1


async def test_a_copy_elects_nobody_unless_it_was_only_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(abstention, "WARN_AFTER_S", 2.0)  # longer than any election
    async with three_nodes(tmp_path) as (one, two, three):
        await three.kill()
        await one.kill()
        back_up(tmp_path / "3")
        put_back(tmp_path / "3")
        term = two.log.term
        copy = Node(settings(tmp_path / "3", internal_listen=three.settings.internal_listen))
        starting = asyncio.create_task(copy.start())
        await until(lambda: "node recover --moved" in caplog.text or starting.done())
        assert (two.log.term, copy.log.term) == (term, term)
        starting.cancel()
        await asyncio.wait([starting])

        with closing(StoppedMember(str(tmp_path / "3"))) as member:
            member.confirm_move()
        async with asyncio.timeout(15), again(three):
            assert two.log.term > term


async def test_a_copy_from_the_time_when_it_was_alone_stops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "COPY_WAIT_S", 10.0)  # the machine may be busy
    address = free_address()
    async with running_node(tmp_path / "1", internal_listen=address) as one:
        back_up(tmp_path / "1")
        async with (
            running_node(tmp_path / "2", join=address) as two,
            running_node(tmp_path / "3", join=address) as three,
        ):
            await until(lambda: voters(two) == voters(three) == {1, 2, 3})
            await one.kill()
            put_back(tmp_path / "1")
            for _ in range(2):  # a supervisor starts it again
                with pytest.raises(OutdatedMetadata, match=r"start this node with an empty data\.dir"):
                    async with again(one):
                        raise AssertionError("it serves")


async def test_doctor_doesnt_advise_starting_a_node_that_runs_and_abstains(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three), Admin(two.bootstrap_servers) as admin:
        await describe_any_cluster(admin)
        await three.stop()
        await one.kill()
        await until(lambda: two.log.leader == NOBODY)
        for part in ("metadata", "topics"):
            (tmp_path / "3" / part / "stamp").write_bytes(b"")
        copy = Node(settings(tmp_path / "3", internal_listen=three.settings.internal_listen))
        starting = asyncio.create_task(copy.start())
        try:
            await until(lambda: hasattr(copy.proposer, "log") and others(two).peers.transport.is_up(3))
            await until(lambda: others(copy).peers._is_open)  # it accepts connections before it answers requests
            cluster = await describe_any_cluster(admin)
        finally:
            starting.cancel()
            await asyncio.wait([starting])
    (finding,) = majority(cluster)
    assert finding.what.endswith("are up, but don't vote with copied data folders: 3")
    assert finding.advice.startswith("start the nodes that are down (1).")
    assert [each.advice == "start it" for each in states(cluster)] == [True, False]
