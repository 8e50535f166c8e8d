"""Recovery after a majority is lost for good: one survivor becomes the only voter, and the others rejoin it."""

import asyncio
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from pathlib import Path

import pytest
from support.metadata.image_check import check_image
from support.nodes.embedded import Wire, fetch, running_node
from support.nodes.embedded_clusters import three_nodes, voters
from support.nodes.replicated_topic import replicated_topic
from support.processes.broker_process import free_address
from support.waiting import PATIENCE_S, until
from support.wire.producing import put
from support.wire.reading import only_partition

from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.cluster.lost_majority import NotRecoverable, StoppedMember
from walrusmq.broker.metadata.commands import CreateTopic, Drop, DropFollowers, NewPartition, RemoveNode
from walrusmq.broker.node import Node
from walrusmq.broker.object_store import tails
from walrusmq.broker.replication import seals
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.slow

EVERYBODY = (1, 2, 3, 4, 5)


TRAVELLED = (b"on 1", b"on 2", b"on 3", b"on 4")
"""Records of one partition, each in a segment on a different node."""


async def run_five(folder: Path) -> dict[int, str]:
    """Start and stop five voters, each with its own topic. Return their internal addresses."""
    async with AsyncExitStack() as stack:
        nodes: list[Node] = []
        for node_id in EVERYBODY:
            join = {"join": "{}:{}".format(*(nodes[0].internal_address or ()))} if nodes else {}
            starting = running_node(folder / str(node_id), internal_listen=free_address(), **join)
            nodes.append(await stack.enter_async_context(starting))
        await until(lambda: all(voters(node) == set(EVERYBODY) for node in nodes))
        for node_id in EVERYBODY:
            partitions = [NewPartition(assigned=[node_id])]
            await nodes[0].proposer.propose(
                CreateTopic(topic_id=bytes([node_id] * 16), name=f"of-{node_id}", partitions=partitions)
            )
        await until(lambda: all(len(node.image.topics) == len(EVERYBODY) for node in nodes))
        for node, value in zip(nodes, TRAVELLED, strict=False):
            await until(lambda node=node: node.led.get("of-1", 0) is not None)  # type: ignore[misc]
            async with await Wire.to(node) as wire:
                await put(wire, value, topic="of-1")
            if value is not TRAVELLED[-1]:
                await node.rollovers.begin(node.led.get("of-1", 0), RolloverReason.MANUAL)
        return {node.me.node_id: "{}:{}".format(*(node.internal_address or ())) for node in nodes}


async def values_from_any_node(wire: Wire, topic: str, count: int) -> list[bytes | None]:
    """Read the first ``count`` values, including those stored on other nodes."""
    values: list[bytes | None] = []
    offset = 0
    async with asyncio.timeout(PATIENCE_S):
        while len(values) < count:
            answer = await wire.ask(fetch(topic, offset, max_wait_ms=500), 12)
            for batch in decode_batches(only_partition(answer).records or b""):
                values += [record.value for record in batch.records]
                offset = batch.header.last_offset + 1
    return values


async def test_a_survivor_rejoins_with_its_partitions_but_a_lost_node_cannot(tmp_path: Path) -> None:
    addresses = await run_five(tmp_path)
    member = StoppedMember(str(tmp_path / "1"))
    loss = member.without([3, 4, 5])
    assert (loss.kept, dict(loss.stranded)) == ({2}, {"of-1": 1, "of-3": 1, "of-4": 1, "of-5": 1})
    member.recover(loss)
    member.close()
    async with (
        running_node(tmp_path / "1", internal_listen=addresses[1]) as one,
        running_node(tmp_path / "2", internal_listen=addresses[2]) as two,
    ):
        await until(lambda: two.image.is_live(2) and len(one.image.live_nodes) == 2)
        assert voters(one) == voters(two) == {1}
        led = {topic.name: topic.partitions[0].open.leader for topic in two.image.topics.values()}
        last_leader = led.pop("of-1")  # each node gave up its active partitions when it stopped
        assert led == {"of-2": 2, "of-3": 1, "of-4": 1, "of-5": 1}
        check_image(one.image)
        async with await Wire.to({1: one, 2: two}[last_leader]) as wire:
            await put(wire, b"later", topic="of-1")
            assert await values_from_any_node(wire, "of-1", 3) == [b"on 1", b"on 2", b"later"]
        with pytest.raises(RemovedFromCluster):
            async with running_node(tmp_path / "3", internal_listen=addresses[3]):
                raise AssertionError("it serves")
        async with running_node(tmp_path / "empty", node_id=3, join=addresses[1]) as replacement:
            assert replacement.node_id == 6


@pytest.mark.parametrize("members", [(1, 2, 3), (2, 3, 1)], ids=["leader", "follower"])
async def test_the_survivor_keeps_its_replicas(tmp_path: Path, members: tuple[int, ...]) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(*members, retention_ms="-1")
        await nodes.put(b"sealed")
        leader = nodes.leader
        await leader.rollovers.begin(leader.led.get("t", 0), RolloverReason.MANUAL, leader.node_id)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].sealed for node in nodes.values()))
        await nodes.put(b"open")
        await nodes.kill(1, 2, 3)
        with closing(StoppedMember(str(tmp_path / "1"), nodes.disks[1])) as member:
            loss = member.without([2, 3])
            assert not loss.stranded
            member.recover(loss)
        await nodes.start(1)
        await nodes.has_members(1)
        assert await nodes.put(b"new") > 2, "the lost nodes may have gone further"
        assert list((await nodes.read()).values()) == [b"sealed", b"open", b"new"]


def seen_by_third(nodes):
    return nodes[3].image.topics_by_name["t"].partitions[0]


async def drop_third(nodes) -> None:
    await nodes[3].drain()
    await until(lambda: seen_by_third(nodes).open.members == (1, 2))


async def seal_without_third(nodes) -> None:
    await nodes[1].rollovers.begin(nodes[1].led.get("t", 0), RolloverReason.MANUAL, 1)
    await until(lambda: seen_by_third(nodes).sealed)
    assert 3 not in seen_by_third(nodes).sealed[0].holders


async def recover_third(nodes) -> None:
    await nodes.kill(*nodes)
    with closing(StoppedMember(str(nodes.folder / "3"), nodes.disks[3])) as member:
        loss = member.without([1, 2])
        member.recover(loss)
    assert dict(loss.stranded) == {"t": 1}

    await nodes.start(3)
    await nodes.has_members(3)


@pytest.mark.parametrize("is_sealed", [False, True])
@pytest.mark.parametrize("missed", [0, 1])
async def test_a_survivor_that_had_left_keeps_what_it_had_followed(tmp_path: Path, is_sealed, missed) -> None:
    async with replicated_topic(tmp_path, drain_on_stop_ms="1h") as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(b"followed")
        await drop_third(nodes)
        if missed:
            await nodes.put(b"missed")
        if is_sealed:
            await seal_without_third(nodes)
        await nodes.pop(3).stop()
        last_offset = await nodes.put(b"after the stop")

        await recover_third(nodes)
        assert await nodes.put(b"new") > last_offset
        assert list((await nodes.read()).values()) == [b"followed", b"new"]


async def test_a_survivor_gives_up_a_prefix_that_may_lack_an_abort_marker(tmp_path: Path, monkeypatch) -> None:
    build = seals.rollover_command
    monkeypatch.setattr(
        seals, "rollover_command", lambda sealed, **rest: build(sealed=replace(sealed, abort_count=1), **rest)
    )
    async with replicated_topic(tmp_path, drain_on_stop_ms="1h") as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(b"perhaps aborted")
        await drop_third(nodes)
        await nodes.put(b"missed")
        await seal_without_third(nodes)

        await recover_third(nodes)
        assert not nodes.partition().sealed
        await until(nodes[3].store.names_set_aside)


@pytest.mark.parametrize("longer", ["prefix", "tails"])
async def test_a_survivor_that_had_left_keeps_the_longer_of_its_prefix_and_the_tails(
    tmp_path: Path, monkeypatch, longer
) -> None:
    async def upload(value: bytes) -> None:
        offset = await nodes.put(value)
        await until(lambda: any(tail.end_offset > offset for tail in seen_by_third(nodes).tails))

    store = {"remote_storage_url": f"file://{tmp_path}/bucket", "remote_storage_upload_ms": 20, "monitor_check_ms": 20}
    async with replicated_topic(tmp_path, drain_on_stop_ms="1h", **store) as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await upload(b"in both")
        if longer == "prefix":
            monkeypatch.setattr(tails, "_commands", lambda _: ())
            await nodes.put(b"in one")
        await drop_third(nodes)
        if longer == "tails":
            await upload(b"in one")

        await recover_third(nodes)
        await nodes.put(b"new")
        assert list((await nodes.read()).values()) == [b"in both", b"in one", b"new"]
        await until(lambda: all(segment.stored_key for segment in nodes.partition().sealed))
        await nodes.kill(3)


async def test_a_dropped_follower_saves_its_prefix_when_all_members_are_removed(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 5, replica_rejoin_ms="1h") as nodes:
        await until(lambda: all(voters(node) == set(EVERYBODY) for node in nodes.values()))
        await nodes.create(4, 5, 3, retention_ms="-1")
        await nodes.put(b"followed")
        await nodes[4].partitions.replication()._member_changes.stop()  # no rollover brings a third replica
        drop = Drop(topic_id=nodes[1].image.topics_by_name["t"].id, segment_id=1, followers=[3], min_members=2)
        await nodes[4].proposer.propose(DropFollowers(drops=[drop]))
        missed_offset = await nodes.put(b"missed")
        await nodes.kill(4, 5)

        await until(lambda: len(nodes[1].image.live_nodes) == 3)
        for lost in (nodes[1].image.nodes[4], nodes[1].image.nodes[5]):
            removal = RemoveNode(node_id=lost.id, incarnation=lost.incarnation, loses_records=True, heirs=[1])
            await nodes[1].proposer.propose(removal)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 1 for node in nodes.values()))

        assert await nodes.put(b"new") > missed_offset
        assert list((await nodes.read()).values()) == [b"followed", b"new"]


async def test_an_impossible_or_unnecessary_recovery_is_refused(tmp_path: Path) -> None:
    with pytest.raises(NotRecoverable, match="there is no data folder"):
        StoppedMember(str(tmp_path / "none"))
    assert not (tmp_path / "none").exists()
    async with running_node(tmp_path / "1"):
        pass
    member = StoppedMember(str(tmp_path / "1"))
    with pytest.raises(NotRecoverable, match="is a majority by itself"):
        member.without([2])
    member.close()


async def test_recovery_sees_a_topic_that_a_long_command_created(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        partitions = [NewPartition(assigned=[2])] * 1000
        await nodes[0].proposer.propose(CreateTopic(topic_id=bytes([1] * 16), name="wide", partitions=partitions))
    with closing(StoppedMember(str(tmp_path / "1"))) as member:
        assert dict(member.without([2, 3]).stranded) == {"wide": 1000}
