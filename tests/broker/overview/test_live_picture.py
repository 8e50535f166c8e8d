"""What an open page is sent: the whole cluster once, and then what changes."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.live_events import watching
from support.nodes.sealed_replicas import create
from support.waiting import PATIENCE_S, until
from support.wire.wire_sharer import ACCEPT, GROUP, Sharer, share_group

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.overview import live_picture

pytestmark = pytest.mark.slow


@pytest.mark.usefixtures("no_late_reports")
async def test_any_node_shows_the_end_offsets_of_all_partitions(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "orders", 3)
        for partition in range(3):
            await put(nodes, "orders", *[b"x"] * (partition + 1), partition=partition)
        assert len({leading(nodes, "orders", partition).node_id for partition in range(3)}) == 3
        async with watching(nodes[1]) as events:
            name, picture = await events.next()
            assert name == "picture"
            assert (picture["problems"], picture["partitions"]) == ([], 3)
            assert [node["id"] for node in picture["nodes"]] == [1, 2, 3]
            chains = picture["topics"]["orders"]["chains"]
            assert [chain["open"][3] for chain in chains] == [1, 2, 3]
            assert all(chain["open"][4] > 0 for chain in chains)


async def test_a_rollover_is_sent_as_a_change_with_the_sealed_segment_and_the_open_one(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "orders")
        await put(nodes, "orders", b"one", b"two")
        old = leading(nodes, "orders").node_id
        async with watching(nodes[0]) as events:
            await events.next()
            await roll(nodes, "orders", to := old % 3 + 1)
            await put(nodes, "orders", b"three")
            name, change = await events.next()
            while not change.get("ends", {}).get("orders"):
                assert name == "change"
                chain = change["chains"].get("orders", {}).get("0")
                name, change = await events.next()
            chain = change["chains"].get("orders", {}).get("0") or chain
            assert chain["sealed"][0][:4] == [1, old, 0, 2]
            assert chain["open"][:3] == [2, to, 2]
            assert change["ends"]["orders"][:3] == [0, 2, 3]


async def test_a_new_topic_triggers_a_full_picture(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, watching(node) as events, await Wire.to(node) as wire:
        assert (await events.next())[1]["topics"] == {}
        await create_topic(wire, "orders")
        name, told = await events.next()
        while name != "picture":
            name, told = await events.next()
        assert list(told["topics"]) == ["orders"]


async def test_a_down_node_is_reported_with_the_partitions_it_blocks(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "orders", 3)
        async with watching(nodes[0]) as events:
            await events.next()
            await nodes[2].stop()
            told = (await events.next())[1]
            while not told["problems"]:
                told = (await events.next())[1]
            address = "-b {}:{}".format(*nodes[0].listen_address)
            assert told["problems"] == [
                "1 partition can't be written, and 1 segment can't be read, in orders. Start the nodes that are down. "
                f"`walrusmq state orders --all {address}` lists a topic's segments.",
                "Node 3 is dead, and clients wait for it. Start it. If it is gone for good, run "
                f"`walrusmq node remove 3 {address}`, which says if records would be lost.",
            ]


async def test_nothing_runs_without_viewers(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        async with watching(node) as first, watching(node) as second:
            await first.next()
            await second.next()
            assert node.overview.loaded is not None
            picture = node.overview.loaded._pictures[None, False]
            assert picture.viewers == 2
            assert picture._ticking is not None
        await until(lambda: picture.viewers == 0)
        await until(lambda: picture._ticking is None)
        assert picture._follow not in node.image._subscribers


async def test_changes_made_without_viewers_are_in_the_next_picture(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        async with watching(node) as events:
            await events.next()
        await create_topic(wire, "orders")
        await wire.ask(produce("orders", batch_of(b"x")), 9)
        async with watching(node) as events:
            _, picture = await events.next()
            assert picture["topics"]["orders"]["chains"][0]["open"][3] == 1


async def test_a_stop_doesnt_wait_for_open_pages(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, watching(node) as events:
        await events.next()
        await node.stop()
        assert not node.is_stuck


@pytest.mark.traceback
async def test_a_failure_to_update_the_picture_reaches_the_page(tmp_path, monkeypatch):
    monkeypatch.setattr(live_picture, "TICK_S", 0.01)
    async with running_node(tmp_path) as node, watching(node) as events, asyncio.timeout(10):
        with monkeypatch.context() as broken:
            broken.delattr(ClusterActivity, "refresh")
            while not (problems := (await events.next())[1]["problems"]):
                continue
        assert problems == ["This page is out of date. The node's log says why."]
        while (await events.next())[1]["problems"]:
            continue
        monkeypatch.delattr(live_picture.LivePicture, "_current_state")
        with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):  # noqa: PT012
            while True:
                await events.next()


async def test_a_queue_is_reported_with_what_is_done_and_what_is_in_flight(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, offsets_topic_num_partitions=1) as nodes:
        await create(nodes, 2)
        await put(nodes, "t", *[b"job"] * 6)
        await share_group(nodes)
        async with watching(nodes[2]) as events:

            async def see(columns: list[list[int]]) -> None:
                async with asyncio.timeout(PATIENCE_S):
                    while (await events.next())[1]["groups"].get(GROUP, {}).get("committed") != {"t": columns}:
                        pass

            async with await Sharer.at(nodes[1]) as worker:
                await worker.take(6)
                assert not await worker.acknowledge((0, 0, ACCEPT), (3, 4, ACCEPT))
                await see([[0], [1], [2], [3]])
            await see([[0], [1], [2], [0]])
