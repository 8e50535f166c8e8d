"""Who is connected and what each connection does, and the warnings of ``doctor`` about applications."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import known_to_all, three_nodes
from support.nodes.live_events import get
from support.nodes.logins import PASSWORD, node_with_logins
from support.timing.clocks import pausable
from support.waiting import until
from support.wire.group_members import commit, make_coordinator, stable_member

from walrusmq import Acl
from walrusmq.broker.handlers import produce as produce_handler
from walrusmq.broker.monitoring import clients
from walrusmq.broker.server import client_activity
from walrusmq.cli.doctor.command import diagnose
from walrusmq.client import Admin, BrokerError, Consumer, Producer, ShareConsumer
from walrusmq.client.admin.admin import Writing
from walrusmq.client.servers import Servers
from walrusmq.protocol.records.batch import Record, encode_batch


async def test_each_connection_is_listed_with_what_it_does(tmp_path) -> None:
    async with running_node(tmp_path) as node, AsyncExitStack() as stack:
        address, start = node.bootstrap_servers, stack.enter_async_context
        admin = await start(Admin(address))
        await (await start(Producer(address, client_id="shop"))).send("orders", b"1")
        bank = await start(Producer(address, client_id="bank", transactional_id="x"))
        async with bank.transaction():
            await bank.send("payments", b"1")
        old = await start(await Wire.to(node))
        await old.ask(produce("orders", batch_of(b"2"), acks=1), 9)
        await old.ask(produce("missing", batch_of(b"2")), 9)
        await (await start(Consumer(address, "orders", group="billing", client_id="reader"))).getone()
        await start(ShareConsumer(address, "payments", group="queue", client_id="worker"))

        async def listed(**filters):
            return {each.client_id: each for each in await admin.list_clients(**filters)}

        found = await listed(topic="orders")
        assert {name: (each.writes, each.reads) for name, each in found.items()} == {
            "shop": ((Writing("orders", -1, True, False),), ()),
            "test": ((Writing("orders", 1, False, False),), ()),
            "reader": ((), ("orders",)),
        }
        assert (found["shop"].library, found["shop"].user, found["test"].library) == (
            "walrusmq",
            "User:ANONYMOUS",
            None,
        )
        assert found["test"].address == "{}:{}".format(*old.writer.get_extra_info("sockname"))
        assert (await listed(topic="payments"))["bank"].writes == (Writing("payments", -1, True, True),)
        assert [list(await listed(group=name)) for name in ("billing", "queue", "none")] == [["reader"], ["worker"], []]
        assert (await listed(user="bob"), await listed(topic="missing")) == ({}, {})
        producers = json.loads((await get(node, "/producers?topic=orders"))[2])["producers"]
        assert [(each["client"], each["host"], each["acks"]) for each in producers] == [
            ("shop", "127.0.0.1", -1),
            ("test", "127.0.0.1", 1),
        ]


async def test_a_topic_is_recorded_once_and_the_lists_are_paged_and_limited(tmp_path, monkeypatch) -> None:
    noted, note = [], produce_handler._note_first_write
    monkeypatch.setattr(produce_handler, "_note_first_write", lambda *given: noted.append(note(*given)))
    monkeypatch.setattr(clients, "PAGE_CONNECTIONS", 2)
    monkeypatch.setattr(client_activity, "MAX_TOPICS", 2)
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin, AsyncExitStack() as stack:
        wires = [await stack.enter_async_context(await Wire.to(node)) for _ in range(7)]
        for name in "abc":
            await create_topic(wires[0], name)
        for wire, names in zip(wires, ["ababababc", *"cccccc"], strict=True):
            for name in names:
                await wire.ask(produce(name, batch_of(b"")), 9)
        first, *others = await admin.list_clients(topic="c")
    assert (len(noted), len({each.address for each in others})) == (9, 6)
    assert ([each.topic for each in first.writes], first.has_more) == (["b", "c"], True)


async def test_the_list_needs_the_right_to_describe_the_cluster_and_hides_other_names(tmp_path) -> None:
    def as_user(kind, name: str, *topics: str, **more):
        return kind(node.bootstrap_servers, *topics, sasl_plain_username=name, sasl_plain_password=PASSWORD, **more)

    async with (
        node_with_logins(tmp_path, authorizer="standard", super_users="User:ada") as node,
        as_user(Admin, "ada") as admin,
    ):
        await admin.set_user("bob", PASSWORD)
        async with as_user(Producer, "ada") as producer, as_user(Admin, "bob") as bob:
            await producer.send("secret", b"")
            await producer.send("open", b"")
            for node_id in (None, 1):
                with pytest.raises(BrokerError, match="CLUSTER_AUTHORIZATION_FAILED"):
                    await bob.list_clients(node=node_id)
            await admin.create_acls(
                [Acl.allow("bob", "describe", cluster=True), Acl.allow("bob", "describe", topic="open")]
            )
            assert [it.topic for each in await bob.list_clients(user="ada") for it in each.writes] == ["open"]
            assert await bob.list_clients(topic="secret") == []


@pytest.mark.slow
async def test_the_clients_of_all_nodes_are_listed_through_a_gateway_and_its_links_are_not(tmp_path) -> None:
    async with three_nodes(tmp_path, gateway_listen="127.0.0.1:0") as nodes, AsyncExitStack() as stack:
        start = stack.enter_async_context
        first, second = ("{}:{}".format(*node.gateway_address) for node in nodes[:2])
        admin = await start(Admin(first))
        await admin.create_topic("t", partitions=3)
        await known_to_all(nodes, "t")
        producer = await start(Producer(nodes[0].bootstrap_servers, client_id="direct"))
        await asyncio.gather(*(producer.send("t", b"", partition=index) for index in range(3)))
        await (await start(Consumer(second, "t", group="g", client_id="behind"))).getone()
        found = sorted((each.client_id, each.node) for each in await admin.list_clients(topic="t"))
        assert found == [("behind", 2), ("direct", 1), ("direct", 2), ("direct", 3)]
        assert {(each.client_id, each.node) for each in await admin.list_clients(group="g")} == {("behind", 2)}


async def new_producers(node) -> list[str]:
    findings = await diagnose(Servers(node.bootstrap_servers))
    return [found.what.partition(": 10 ")[0] for found in findings if "new producer" in found.what]


@pytest.mark.parametrize(("requests", "records", "is_named"), [(1, 1, True), (2, 1, False), (1, 2, False)])
async def test_doctor_names_a_program_that_connects_for_each_record(tmp_path, requests, records, is_named) -> None:
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t")
        for number in range(clients.CLOSED_ONE_RECORD_CONNECTIONS):
            assert await new_producers(node) == []
            async with await Wire.to(node) as wire:
                wire.client_id = f"producer-{number}"
                for _ in range(requests):
                    await wire.ask(produce("t", batch_of(*[b""] * records)), 9)
        await until(lambda: all(each.client_id != wire.client_id for each in node.listener.connections))
        named = "client producer-9 of User:ANONYMOUS at 127.0.0.1 makes a new producer for each record"
        assert await new_producers(node) == [named] * is_named


@pytest.mark.parametrize("case", ["stuck", "moving", "caught up", "no new records", "just started", "only a marker"])
async def test_doctor_names_a_group_only_if_its_members_do_not_move_while_its_lag_grows(tmp_path, monkeypatch, case):
    pause = pausable(monkeypatch)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await make_coordinator(wire)

        async def write() -> None:
            await wire.ask(produce("t", encode_batch([Record(0, node.clock.now_ms(), None, b"", ())])), 9)

        async def join() -> dict:
            member = await stable_member(wire, "g", session_timeout_ms=600_000)
            return {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}

        if case == "only a marker":
            async with Producer(node.bootstrap_servers, transactional_id="x") as producer, producer.transaction():
                await producer.send("t", b"")
        else:
            await write()
            await write()
        offset = 2 if case == "caught up" else int(case == "only a marker")
        member = {} if case == "just started" else await join()
        assert await commit(wire, "g", offset, **member) == 0
        await node.monitoring.diagnostics.ends.sample()
        pause(70)
        member = member or await join()
        assert await commit(wire, "g", offset + (case == "moving"), **member) == 0
        if case != "no new records":
            await write()
        concerns = [found for found in await diagnose(Servers(node.bootstrap_servers)) if "hasn't moved" in found.what]

    if case == "no new records":
        assert "while records wait: t-0 at offset 0" in concerns.pop().what

    what = "group g has members, but hasn't moved for a minute while its lag grows: t-0 at offset 0"
    assert [each.what for each in concerns] == [f"{what}. Its client is test at 127.0.0.1"] * (case == "stuck")
    assert all("only be slow" in each.advice and "`walrusmq groups skip g`" in each.advice for each in concerns)
