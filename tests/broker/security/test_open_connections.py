"""Rights count wherever a node remembers something or takes a shortcut, and hide what a client may not know."""

import json
import logging
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import three_nodes
from support.nodes.live_events import get, watching
from support.waiting import until
from support.wire import rights
from support.wire.producing import put_batch
from support.wire.rights import CASES, CLUSTER, GUEST, GUEST_HOST, TOPIC, Cluster, errors, guest, may, prepared
from support.wire.transactional_producer import TransactionalProducer

from walrusmq import Acl, AclFilter, Admin
from walrusmq.broker.node import Node
from walrusmq.broker.security import denials
from walrusmq.broker.security.acl_changes import add_acls, remove_acls
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.fetch import FetchRequest

BOTH_WAYS = pytest.mark.parametrize("world", ["listen_address", "gateway_address"], indirect=True)
SETTINGS: dict[str, Any] = {"gateway_listen": "127.0.0.1:0", "offsets_topic_num_partitions": 1, "fsync": "never"}
HELLO = {"client_software_name": "a", "client_software_version": "1"}


class World(NamedTuple):
    node: Node
    cluster: Cluster
    wire: Wire


@pytest.fixture
async def world(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[World]:
    async with (
        running_node(tmp_path, **SETTINGS, **rights.SETTINGS) as node,
        prepared(node.listen_address) as cluster,
        await guest(getattr(node, getattr(request, "param", "listen_address"))) as wire,
    ):
        yield World(node, cluster, wire)


async def put_on_new_connection(node: Node, value: bytes, topic: str = "t") -> None:
    async with await Wire.to(node) as wire:
        await put_batch(wire, batch_of(value), topic)


def end_offset(node: Node, topic: str = "t") -> int:
    partition = node.led.get(topic, 0)
    assert partition is not None
    return partition.log_end_offset


@BOTH_WAYS
async def test_a_removed_right_ends_the_produce_fast_path(world: World) -> None:
    node, cluster, wire = world
    request = produce("t", batch_of(b"v"))
    await cluster.grant(may("write", topic="t"))
    assert [errors(await wire.ask(request, 9)) for _ in range(4)] == [[]] * 4
    is_direct = wire.writer.get_extra_info("peername") == node.listen_address  # the gateway has no fast path
    assert not is_direct or any(connection.fast_path for connection in node.listener.connections)
    for name in ("doomed", "missing"):
        assert errors(await wire.ask(produce(name, batch_of(b"v")), 9)) == [TOPIC]
        assert [errors(await wire.ask(request, 9)) for _ in range(2)] == [[]] * 2
    await cluster.grant()
    assert [errors(await wire.ask(request, 9)) for _ in range(4)] == [[TOPIC]] * 4
    wire.send(produce("t", batch_of(b"v"), acks=0), 9)
    assert await wire.is_closed_by_peer()
    assert (end_offset(node), end_offset(node, "doomed")) == (8, 0)


@BOTH_WAYS
@pytest.mark.parametrize("refused_count", [1, 300])
async def test_the_allowed_part_of_a_request_is_served(world: World, refused_count: int) -> None:
    node, cluster, wire = world
    await cluster.grant(may("write", topic="t"))
    request = produce("t", batch_of(b"v"))
    request.topic_data += [produce(f"no-{each}", batch_of(b"v")).topic_data[0] for each in range(refused_count)]
    assert errors(await wire.ask(request, 9)) == [TOPIC] * refused_count
    assert end_offset(node) == 1


@BOTH_WAYS
async def test_a_removed_right_ends_a_waiting_fetch_and_its_session(world: World) -> None:
    node, cluster, wire = world
    await cluster.grant(may("read", topic="t"))
    session_id = (await wire.ask(fetch("t", 0, session_epoch=0), 12)).session_id
    waiting = FetchRequest(session_id=session_id, session_epoch=1, max_wait_ms=60_000, min_bytes=1)
    wire.send(waiting, 12)
    await until(lambda: node.services.fetches.waiting)
    await cluster.grant()
    await put_on_new_connection(node, b"secret")
    woken = await wire.receive(waiting, 12)
    for response in (woken, await wire.ask(FetchRequest(session_id=session_id, session_epoch=2), 12)):
        (data,) = response.responses[0].partitions
        assert (data.error_code, bytes(data.records), data.high_watermark) == (TOPIC, b"", -1)


async def test_a_transactional_batch_needs_a_transactional_id(world: World) -> None:
    node, cluster, wire = world
    await cluster.grant(may("write", topic="t"))
    assert errors(await wire.ask(produce("t", rights.IN_TRANSACTION), 9)) == [rights.TRANSACTION]
    assert end_offset(node) == 0


async def test_a_fetch_session_is_only_for_its_principal(world: World) -> None:
    node, _, wire = world
    async with await Wire.to(node) as owner:
        await owner.ask(fetch("t", 0), 12)
        session_id = (await owner.ask(fetch("t", 0, session_epoch=0), 12)).session_id
        next(each for each in node.listener.connections if each.peer_host == GUEST_HOST).admit("User:other")
        step = FetchRequest(session_id=session_id, session_epoch=1)
        assert errors(await wire.ask(step, 12)) == [ErrorCode.FETCH_SESSION_ID_NOT_FOUND]
        await wire.ask(FetchRequest(session_id=session_id, session_epoch=-1), 12)
        assert errors(await owner.ask(step, 12)) == []


@BOTH_WAYS
async def test_a_refusal_is_the_same_whether_or_not_the_topic_exists(world: World) -> None:
    _, cluster, wire = world
    cases = [case for case in CASES if any(rule.name == "t" for rule in case.needs) and case.api != "InitProducerId"]
    await cluster.grant(*(may("all", **{kind: "*"}) for kind in ("group", "transactional_id")))
    cluster.topic_ids.clear()

    async def responses() -> list[Any]:
        versions = [rights.versions_of(case)[0] for case in cases]
        return [await cluster.ask(wire, case.api, at, **case.fields) for case, at in zip(cases, versions, strict=True)]

    before = await responses()
    await cluster.admin.delete_topic("t")
    assert len(before) > 15
    assert await responses() == before


@BOTH_WAYS
async def test_listings_show_only_what_the_client_may_describe(world: World) -> None:
    node, cluster, wire = world
    async with await Wire.to(node) as admin:
        await create_topic(admin, "large", 250)  # responses of this size are cached
        await cluster.admin.reset_group("other", "earliest", "t", "doomed")

        async def listed(asking: Wire) -> tuple[list[str], ...]:
            metadata = await cluster.ask(asking, "Metadata", topics=None)
            pages = await cluster.ask(asking, "DescribeTopicPartitions")
            offsets = await cluster.ask(asking, "OffsetFetch", 9, groups=[{"group_id": "other", "topics": None}])
            groups = [group.group_id for group in (await cluster.ask(asking, "ListGroups")).groups]
            return *([topic.name for topic in each.topics] for each in (metadata, pages, *offsets.groups)), groups

        await cluster.grant(may("read", topic="large"), may("read", topic="t"), may("read", group="other"))
        assert len((await listed(admin))[0]) == 4
        assert await listed(wire) == (["t", "large"], ["large", "t"], ["t"], ["other"])
        assert len((await listed(admin))[0]) == 4
        await cluster.grant()
        assert await listed(wire) == ([], [], [], [])


@BOTH_WAYS
async def test_a_topic_id_reveals_no_name(world: World) -> None:
    node, cluster, wire = world
    by_id = [{"name": None, "topic_id": cluster.topic_ids["t"]}]
    described = await cluster.ask(wire, "Metadata", topics=by_id)
    deleted = await cluster.ask(wire, "DeleteTopics", topics=by_id, timeout_ms=5000)
    assert [(each.error_code, each.name) for each in (*described.topics, *deleted.responses)] == [(TOPIC, None)] * 2
    assert "t" in node.image.topics_by_name


async def test_a_topic_is_created_automatically_only_with_the_right_to_create_it(world: World) -> None:
    node, cluster, wire = world
    await cluster.grant(may("write", topic="*"), may("create", topic="mine"))
    response = await cluster.ask(wire, "Metadata", topics=[{"name": "mine"}, {"name": "theirs"}])
    assert errors(response) == [TOPIC]
    assert {"mine", "theirs"} & node.image.topics_by_name.keys() == {"mine"}


async def test_authorized_operations_are_those_that_the_client_has(world: World) -> None:
    _, cluster, wire = world
    await cluster.grant(may("read", topic="t"), may("delete", group="kept"), may("alter"))
    asking = dict.fromkeys((f"include_{each}authorized_operations" for each in ("", "topic_", "cluster_")), True)
    metadata = await cluster.ask(wire, "Metadata", 10, topics=[{"name": "t"}], **asking)
    (group,) = (await cluster.ask(wire, "DescribeGroups", groups=["kept"], **asking)).groups
    read, delete, alter, describe = (1 << bit for bit in (3, 6, 7, 8))
    assert metadata.topics[0].topic_authorized_operations == read | describe
    assert metadata.cluster_authorized_operations == alter | describe
    assert group.authorized_operations == delete | describe


@BOTH_WAYS
async def test_our_own_fields_need_rights_too(world: World) -> None:
    _, cluster, wire = world
    details = await cluster.ask(wire, "DescribeCluster", include_details=True, include_copies=True)
    assert (details.error_code, details.details) == (CLUSTER, [])
    segments = await cluster.ask(wire, "DescribeTopicPartitions", topics=[{"name": "t"}], include_segments=True)
    assert [(topic.error_code, topic.partitions) for topic in segments.topics] == [(TOPIC, [])]
    moves = rights.topics(partitions=[{"replicas": None}])
    assert CLUSTER in errors(await cluster.ask(wire, "AlterPartitionReassignments", topics=moves, to_next_node=True))


async def test_denials_are_counted_and_logged_without_flooding(world: World, caplog: pytest.LogCaptureFixture) -> None:
    node, cluster, wire = world
    caplog.set_level(logging.WARNING, "walrusmq.authorizer")
    for _ in range(20):
        await cluster.ask(wire, "Heartbeat", group_id="line\nbreak")
    assert caplog.messages == [rf"denied READ on group 'line\nbreak' to '{GUEST}' from {GUEST_HOST}"]
    await cluster.ask(wire, "DescribeGroups", groups=[str(number) for number in range(500)])
    assert len(caplog.messages) <= 2 * denials.LINES_PER_S
    assert node.metrics.denials == {("group", "read"): 20, ("group", "describe"): 500}


async def test_invalid_rules_are_refused_and_the_others_added(world: World) -> None:
    node, cluster, _ = world
    good = {"resource_type": 2, "resource_name": "n", "principal": "User:x", "host": "*", "operation": 3}
    faults = [
        {"resource_name": ""}, {"principal": "x"}, {"resource_type": 4}, {"resource_type": 1}, {"operation": 99},
        {"resource_pattern_type": 2}, {"host": "10.0.0.0/99"}, {"resource_name": "n" * 5000}, {}, {},
    ]  # fmt: skip
    async with await Wire.to(node) as admin:
        creations = [good | {"permission_type": 3} | fault for fault in faults]
        response = await cluster.ask(admin, "CreateAcls", creations=creations)
    assert [result.error_code for result in response.results] == [ErrorCode.INVALID_REQUEST] * 8 + [0, 0]
    assert await cluster.admin.list_acls(AclFilter(principal="User:x")) == [Acl.allow("x", "read", topic="n")]


async def test_nobody_can_pose_as_a_gateway(world: World) -> None:
    node, cluster, wire = world
    admin, tokens = Client(GUEST, "127.0.0.1"), node.services.gateway_tokens
    used, for_other_node, relayed = (
        tokens.issue(1, b"", admin),
        tokens.issue(2, b"", admin),
        tokens.issue(1, b"x", admin),
    )
    async with await guest(node.listen_address) as link:
        assert errors(await cluster.ask(link, "ApiVersions", gateway_id=1, gateway_token=used, **HELLO)) == []
        assert errors(await link.ask(fetch("t", 0), 12)) == []
    for gateway_id, token in ((1, used), (1, for_other_node), (1, relayed), (1, bytes(16)), (7, bytes(16))):
        response = await cluster.ask(wire, "ApiVersions", gateway_id=gateway_id, gateway_token=token, **HELLO)
        assert errors(response) == [CLUSTER]
        assert errors(await wire.ask(fetch("t", 0), 12)) == [TOPIC]


async def test_all_nodes_treat_the_gateway_as_its_client_and_know_a_rule_at_once(tmp_path: Path) -> None:
    async with (
        three_nodes(tmp_path, **SETTINGS, **rights.SETTINGS) as nodes,
        prepared(nodes[2].listen_address) as cluster,
    ):
        await cluster.admin.create_topic("spread", partitions=3, replication_factor=1)
        await cluster.grant(may("write", topic="spread"))
        async with await guest(nodes[0].gateway_address) as wire:
            for index in range(3):
                assert errors(await wire.ask(produce("spread", batch_of(b"v"), partition=index), 9)) == []
            groups = await cluster.ask(wire, "ListGroups")  # only the nodes check this one
            assert (groups.error_code, groups.groups) == (0, [])
            for node in nodes:
                links = [each for each in node.listener.connections if each.is_from_gateway]
                assert [(each.peer_host, each.client_host) for each in links] == [("127.0.0.1", GUEST_HOST)]
        assert nodes[0].services.gateway_tokens._issued == {}


async def test_the_pages_show_only_what_the_viewer_may_see(tmp_path: Path) -> None:
    async with running_node(tmp_path, **SETTINGS, authorizer="standard") as node:
        everything = [Acl.allow(GUEST, "all", **{kind: "*"}) for kind in ("topic", "group")]
        await add_acls(node.proposer, everything)
        async with Admin(node.bootstrap_servers) as admin:
            for name in ("shown", "described", "secret"):
                await admin.create_topic(name)
                await put_on_new_connection(node, b"record", name)
            await admin.reset_group("team", "earliest", "shown", "secret")
            await admin.reset_group("secret-group", "earliest", "shown")
        async with watching(node) as events:
            assert "secret-group" in (await events.next())[1]["groups"]
            await add_acls(node.proposer, Acl.consumer(GUEST, topic="shown", group="team"))
            await add_acls(node.proposer, [Acl.allow(GUEST, "describe", topic="described")])
            await remove_acls(node.proposer, everything)
            while (event := await events.next())[0] != "picture":
                pass
        assert (list(event[1]["topics"]), list(event[1]["groups"])) == (["shown", "described"], ["team"])
        pages = [(await get(node, path))[2] for path in ("/metrics", "/metrics/kafka")]
        assert [("shown" in page, "secret" in page) for page in (*pages, str(event))] == [(True, False)] * 3
        assert "\nwalrus_connections " not in pages[0]
        await add_acls(node.proposer, [Acl.allow(GUEST, "describe", cluster=True)])
        assert "\nwalrus_connections " in (await get(node, "/metrics"))[2]
        assert [each["value"] for each in json.loads((await get(node, "/records?topic=shown"))[2])] == ["record"]
        assert {(await get(node, f"/records?topic={name}"))[0] for name in ("described", "secret", "none")} == {403}
        node.store.names_set_aside = lambda: ["secret-0"]  # type: ignore[method-assign]
        assert (await get(node, "/readyz"))[::2] == (200, "ready\nwarning: the overview page and the log say why\n")


async def test_groups_and_transactions_count_a_client_of_the_gateway_by_its_own_address(tmp_path: Path) -> None:
    async with (
        running_node(tmp_path, **SETTINGS, transaction_state_log_num_partitions=1) as node,
        await guest(node.gateway_address) as wire,
    ):
        await create_topic(wire, "t")
        await TransactionalProducer.started(wire)
        assert node.services.transactions().memory.held_by(f"/{GUEST_HOST}")
        await node.coordinator.leader_for("g")
        joining = ConsumerGroupHeartbeatRequest(
            group_id="g", member_id="m", rebalance_timeout_ms=1000, subscribed_topic_names=["t"], topic_partitions=[]
        )
        assert (await wire.ask(joining, 1)).error_code == 0
        assert [each.client_host for each in node.coordinator.group("g").members.values()] == [f"/{GUEST_HOST}"]
