"""The page's files, and who may see them."""

import asyncio
import itertools
import json
from contextlib import AsyncExitStack
from importlib.resources import files
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import leading, put, three_nodes
from support.nodes.live_events import get, watching

from walrusmq.broker import overview
from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.overview import PATHS
from walrusmq.broker.overview.pages import MAX_VIEWERS, MAX_WAITING, STATIC
from walrusmq.broker.record_browser.record_forms import MAX_CHARACTERS, as_text
from walrusmq.broker.record_browser.record_pages import LAST_RECORDS
from walrusmq.broker.record_browser.record_query import may_read
from walrusmq.broker.server.http import MAX_CONNECTIONS, HttpRequest


async def test_the_page_and_its_files_are_served_with_a_strict_policy(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        for path, (body, content_type) in STATIC.items():
            status, head, received = await get(node, path)
            assert (status, received) == (200, body.decode())
            assert f"Content-Type: {content_type}\r\n" in head
            assert "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'" in head


def test_all_paths_are_served_and_the_page_asks_for_no_others() -> None:
    assert {
        *STATIC,
        "/live",
        "/records",
        "/browse",
        "/schemas",
        "/members",
        "/producers",
        "/settings",
        "/commands",
        "/metrics/kafka",
    } == set(PATHS)
    assert {each.name for each in files(overview).joinpath("static").iterdir()} == set(overview.FILES.values())
    page = STATIC["/"][0].decode()
    assert "http:" not in page.replace("http://www.w3.org", "")
    assert "https:" not in page


async def test_a_proxy_is_told_not_to_hold_events_back(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        reader, writer = await asyncio.open_connection(*node.http_address)
        writer.write(b"HEAD /live HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b"X-Accel-Buffering: no\r\n" in await reader.read()
        writer.close()


async def test_viewers_beyond_the_limit_get_503(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, AsyncExitStack() as stack:
        for _ in range(MAX_VIEWERS):
            events = await stack.enter_async_context(watching(node))
            await events.next()
        status, _, body = await get(node, "/live")
        assert status == 503
        assert f"{MAX_VIEWERS} pages are already open" in body
        assert (await get(node, "/healthz"))[0] == 200


async def test_probes_are_answered_while_many_requests_wait_for_a_slow_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_told = asyncio.Event()

    async def slow(activity: ClusterActivity) -> dict[bytes, set[int]]:
        await is_told.wait()
        return {}

    monkeypatch.setattr(ClusterActivity, "refresh", slow)
    async with running_node(tmp_path) as node:
        asking = [asyncio.create_task(get(node, "/metrics/kafka")) for _ in range(MAX_CONNECTIONS)]
        refused = [await each for each in itertools.islice(asyncio.as_completed(asking), MAX_CONNECTIONS - MAX_WAITING)]
        assert {status for status, _, _ in refused} == {503}
        assert (await get(node, "/healthz"))[0] == 200
        is_told.set()
        assert sorted({status for status, _, _ in await asyncio.gather(*asking)}) == [200, 503]


async def test_the_last_records_of_a_topic_come_from_all_nodes(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "orders", 3)
        for partition in range(3):
            await put(nodes, "orders", *[b"%d-%d" % (partition, number) for number in range(25)], partition=partition)
        assert len({leading(nodes, "orders", partition).node_id for partition in range(3)}) == 3
        status, _, body = await get(nodes[1], "/records?topic=orders")
        records = json.loads(body)
        assert status == 200
        assert len(records) == LAST_RECORDS
        assert {record["partition"] for record in records} == {0, 1, 2}
        assert {record["value"] for record in records} >= {"0-24", "1-24", "2-24"}
        assert (await get(nodes[1], "/records?topic=no%20such"))[::2] == (404, "There is no topic no such.\n")


async def test_without_logins_records_are_not_shown_through_a_proxy(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        for path in ("/records", "/browse"):
            assert (await get(node, f"{path}?topic=t", headers="Via: 1.1 proxy\r\n"))[0] == 403


def test_only_local_clients_can_read_records() -> None:
    def asks(peer: str, **headers: str) -> HttpRequest:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return HttpRequest("GET", "/records", named, keeps_alive=True, peer=peer)

    assert may_read(asks("127.0.0.1", host="localhost"))
    assert may_read(asks("::1", host="localhost"))
    assert not may_read(asks("10.0.0.7", host="localhost"))
    assert not may_read(asks("127.0.0.1", x_forwarded_for="10.0.0.7"))


@given(st.binary(max_size=3 * MAX_CHARACTERS) | st.text(max_size=2 * MAX_CHARACTERS).map(str.encode))
def test_any_value_is_shown_as_text_of_limited_length(value: bytes) -> None:
    shown = as_text(value)
    assert shown is not None
    assert len(shown) <= MAX_CHARACTERS + 1
    if shown != value.decode(errors="replace"):
        assert shown.startswith("0x") or shown.endswith("…")


def test_truncating_inside_a_character_does_not_make_text_look_binary() -> None:
    shown = as_text(b"x" + "\U0001f9ad".encode() * 2 * MAX_CHARACTERS)
    assert shown is not None
    assert shown.startswith("x\U0001f9ad")
    assert shown.endswith("\U0001f9ad…")


async def test_the_node_writes_the_pages_commands(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        address = "-b {}:{}".format(*node.listen_address)

        commands = json.loads((await get(node, "/commands?queue=-a%20%20b"))[2])
        assert [command["line"] for command in commands] == [
            f"walrusmq groups describe {address} -- '-a  b'",
            f"walrusmq clients '--group=-a  b' {address}",
        ]

        commands = json.loads((await get(node, "/commands?transaction=a%00"))[2])
        assert [command["line"] for command in commands] == [None, None]
