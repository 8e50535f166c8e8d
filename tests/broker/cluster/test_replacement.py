"""A node that comes back with an empty folder replaces the one that it was."""

import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from support.metadata.image_commands import Applied, register
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import again, leading, members, put, roll, three_nodes, voters
from support.nodes.sealed_replicas import consume
from support.waiting import until

from walrusmq.broker.cluster import founding
from walrusmq.broker.cluster.joins import Joins
from walrusmq.broker.cluster.replacement import predecessor
from walrusmq.broker.metadata.commands import CommandListener
from walrusmq.broker.node import Node
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse

QUICK = {"replica_rejoin_ms": 0, "auto_leader_rebalance_enable": "false"}
THREE_REPLICAS = CreatableTopic(
    name="t", num_partitions=1, replication_factor=3, configs=[CreatableTopicConfig(name="retention.ms", value="-1")]
)


def is_fully_replicated(nodes: list[Node]) -> bool:
    """Whether every node knows that all of them have each segment."""
    ids = {node.node_id for node in nodes}
    topics = [node.image.topics_by_name.get("t") for node in nodes]
    return all(
        topic
        and set(topic.partitions[0].open.members) == ids
        and all(set(each.holders) == ids for each in topic.partitions[0].sealed)
        for topic in topics
    )


def address_of(node: Node) -> str:
    return str(node.settings.internal_listen)


async def wipe(node: Node) -> None:
    await node.kill()
    shutil.rmtree(node.settings.data_dir)


@pytest.mark.slow
async def test_all_three_disks_are_lost_in_turn_and_no_record_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three_nodes(tmp_path, **QUICK) as first, AsyncExitStack() as stack:
        nodes, cluster_id = list(first), first[0].cluster_id
        async with await Wire.to(nodes[0]) as wire:
            await wire.ask(CreateTopicsRequest(topics=[THREE_REPLICAS], timeout_ms=10_000), 7)
        written: list[bytes] = []
        monkeypatch.setattr(founding, "LOCAL_WAIT_S", 10.0)  # the machine may be busy
        for place, expected in ((2, {1, 2, 4}), (0, {2, 4, 5}), (1, {4, 5, 6})):
            join = {"join": address_of(nodes[0])} if place else {}  # the founder has none
            await until(lambda: is_fully_replicated(nodes))
            written.append(b"before %d" % place)
            await put(nodes, "t", written[-1])
            await wipe(nodes[place])
            nodes[place] = node = await stack.enter_async_context(
                again(nodes[place], node_id=place + 1, **QUICK, **join)
            )
            await until(lambda: all(voters(each) == members(each) == expected for each in nodes))  # noqa: B023
            assert (node.cluster_id, set(node.image.nodes)) == (cluster_id, expected)
        await until(lambda: is_fully_replicated(nodes))
        assert await consume(leading(nodes, "t"), len(written)) == written
        await nodes[0].stop()
        async with again(nodes[0], node_id=1) as restarted:
            assert restarted.node_id == 5


@pytest.mark.slow
async def test_a_replaced_node_with_the_only_replica_stays_but_loses_its_vote(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        async with await Wire.to(one) as wire:
            await create_topic(wire, "t")
        await roll([one, two, three], "t", 3)
        await put([one, two, three], "t", b"lost")
        await wipe(three)
        async with again(three, join=address_of(one)):
            await until(lambda: voters(one) == {1, 2, 4} and "can't be removed yet" in caplog.text)
            assert "`walrusmq node remove 3 --lose-records`" in caplog.text
            assert one.image.nodes[3].is_leaving


@pytest.mark.slow
async def test_a_node_is_replaced_although_its_last_registration_is_applied_during_the_join(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    change = Joins._change

    async def change_after_the_registration(joins: Joins, wanted: object) -> None:
        monkeypatch.undo()
        await joins._proposer.propose(register(3))
        await change(joins, wanted)

    async with three_nodes(tmp_path) as (one, _, three):
        await wipe(three)
        monkeypatch.setattr(Joins, "_change", change_after_the_registration)
        async with again(three, join=address_of(one)):
            await until(lambda: set(one.image.nodes) == {1, 2, 4})


@pytest.mark.slow
async def test_a_node_is_replaced_by_name_although_it_has_only_just_been_heard_from(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So it seems to a new controller too, which has heard from nobody yet."""
    admit, named = Joins.admit, {"advertised_listener": "pod-3.test:9092"}

    async def admit_after_a_last_sign_of_life(joins: Joins, request: JoinClusterRequest) -> JoinClusterResponse:
        monkeypatch.undo()
        await joins._proposer.propose(pod(3, "pod-3.test"))
        joins._proposer.log.leadership._progress[3].heard_s = joins._awake.monotonic()
        return await admit(joins, request)

    async with three_nodes(tmp_path) as (one, _, three):
        await wipe(three)
        monkeypatch.setattr(Joins, "admit", admit_after_a_last_sign_of_life)
        async with running_node(tmp_path / "4", join=address_of(one), **named) as four:
            assert four.me.replaces[0] == 3
            await until(lambda: set(one.image.nodes) == {1, 2, 4})


@pytest.mark.slow
async def test_a_node_at_another_address_replaces_nobody(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, _, three):
        await three.kill()
        await until(lambda: not one.image.is_live(3))
        async with running_node(tmp_path / "4", join=address_of(one)) as four:
            assert four.me.replaces is None


def pod(node_id: int, name: str) -> object:
    listeners = [
        CommandListener(name="CLIENT", host=name, port=9092),
        CommandListener(name="NETWORK", host=f"10.0.0.{node_id}", port=9092),
    ]
    return register(node_id, listeners=listeners)


@pytest.mark.parametrize(
    ("names", "host", "name", "replaced"),
    [
        ("abc", "10.0.0.9", "c", 3),
        ("abc", "10.0.0.3", "", 3),
        ("abc", "10.0.0.3", "d", None),
        ("abc", "10.0.0.9", "b", None),
        ("aaa", "10.0.0.9", "a", None),
        ("aaa", "10.0.0.3", "a", 3),
    ],
    ids=["same name", "same address", "reused address", "running", "shared name", "shared name, same address"],
)
def test_a_pod_is_known_by_its_name_before_its_address(names: str, host: str, name: str, replaced: int | None) -> None:
    image = Applied(*(pod(node_id, each) for node_id, each in enumerate(names, 1))).image
    configuration = Configuration(
        tuple(QuorumMember(each, f"10.0.0.{each}", 9093, is_voter=True) for each in (1, 2, 3))
    )
    request = JoinClusterRequest(host=host, port=9093, advertised_host=name, advertised_port=9092)
    found = predecessor(request, image, configuration, {1, 2})
    assert (found and found.id) == replaced
