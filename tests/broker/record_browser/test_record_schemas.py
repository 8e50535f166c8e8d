"""The page decodes records that name a schema, and shows a topic's schemas."""

import base64
import json
import subprocess
import sys
from unittest.mock import AsyncMock
from uuid import UUID

import pytest
from support.clients.own import send_values
from support.external.planned_registry import planned_registry
from support.nodes.embedded import running_node
from support.nodes.live_events import get
from support.nodes.logins import ADA, Issuer, node_with_logins
from support.processes.broker_process import free_port

from walrusmq import Acl, Admin, Producer
from walrusmq.broker.record_browser import record_pages, record_schemas, viewers_registry
from walrusmq.broker.record_browser.record_forms import IN_LIST
from walrusmq.broker.security.acl_changes import add_acls
from walrusmq.client.registry.registry import SchemaRegistry, SchemaText
from walrusmq.schemas.framing import frame

FIELDS = [{"name": "item", "type": "string"}, {"name": "count", "type": "int"}]
ORDER = json.dumps({"type": "record", "name": "Order", "fields": FIELDS})
TEA = b"\x06tea" + b"\xf2\xc0\x01"
TEA_JSON = '{"item": "tea", "count": 12345}'
GUID = UUID(int=7)


@pytest.fixture(autouse=True)
def _patience(monkeypatch):
    """A slow machine mustn't end anything early."""
    monkeypatch.setattr(record_pages, "READING_S", 600)
    monkeypatch.setattr(viewers_registry, "REQUEST_TIMEOUT_MS", 600_000)
    for name in ("LOOKUPS_S", "DECODING_S", "KEPT_S"):
        monkeypatch.setattr(record_schemas, name, 600)


@pytest.fixture
def outside():
    with planned_registry() as server:
        server.by_path["/schemas/ids/1"] = server.by_path[f"/schemas/guids/{GUID}"] = 200, {"schema": ORDER}
        yield server


async def ask(node, path, headers=""):
    status, _, body = await get(node, path, headers=headers)
    assert status == 200, body
    return json.loads(body)


async def browse(node, query="", headers=""):
    return await ask(node, f"/browse?topic=t&decode=1&{query}", headers)


def decoded(page, part="value"):
    return [(record[part] or {}).get("decoded", {}).get("text") for record in page["records"]]


async def test_keys_and_values_are_decoded_and_searched_only_on_request(tmp_path, outside):
    proto = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Shop { string city = 1; }'}
    outside.by_path["/schemas/ids/2"] = 200, proto
    login = {"schema_registry_username": "ada", "schema_registry_password": "hush"}
    async with running_node(tmp_path, schema_registry_url=outside.url, **login) as node:
        await send_values(node.bootstrap_servers, "t", frame(1, TEA), key=frame(2, b"\x00\x0a\x04Oslo"))
        await send_values(node.bootstrap_servers, "t", TEA, headers=[("__value_schema_id", b"\x01" + GUID.bytes)])
        await send_values(node.bootstrap_servers, "t", b"plain")
        plain = await ask(node, "/browse?topic=t")
        assert (decoded(plain), outside.asked) == ([None] * 3, [])
        page = await browse(node)
        assert decoded(page) == [TEA_JSON, TEA_JSON, None]
        assert decoded(page, "key") == ['{"city": "Oslo"}', None, None]
        assert [each["value"]["decoded"]["schema"] for each in page["records"][:2]] == [1, str(GUID)]
        for query, count in (("find=12345", 2), ("find=12345&in=key", 0), ("find=CITY&in=key", 1), ("find=0xf2c0", 2)):
            for start in ("newest", "oldest"):
                assert len((await browse(node, f"{query}&from={start}"))["records"]) == count, query
        assert (await ask(node, "/browse?topic=t&find=12345"))["records"] == []
    assert [each[3] for each in outside.asked] == [f"Basic {base64.b64encode(b'ada:hush').decode()}"] * 3


async def test_partitions_that_are_read_together_all_wait_for_the_schema(tmp_path, outside):
    async with running_node(tmp_path, schema_registry_url=outside.url) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=4)
        for partition in range(4):
            await send_values(node.bootstrap_servers, "t", frame(1, TEA), partition=partition)
        assert decoded(await browse(node)) == [TEA_JSON] * 4


async def test_data_that_only_begins_with_byte_0_stays_as_it_is_and_costs_few_requests(tmp_path, outside):
    async with running_node(tmp_path, schema_registry_url=outside.url) as node:
        await send_values(
            node.bootstrap_servers,
            "t",
            frame(1, b"\xff"),
            frame(1, TEA + b"more"),
            b"\0",
            *[frame(9 + n, b"x") for n in range(40)],
        )
        assert await browse(node) == await ask(node, "/browse?topic=t")
    assert len(outside.asked) <= 1 + record_schemas.MAX_MISSES


async def test_json_stays_as_it_was_stored_and_a_number_that_begins_like_it_stays_binary(tmp_path, outside):
    outside.by_path["/schemas/ids/2"] = 200, {"schemaType": "JSON", "schema": '{"type": "object"}'}
    async with running_node(tmp_path, schema_registry_url=outside.url) as node:
        values = frame(2, b'\xef\xbb\xbf{"price":19.90}'), frame(2, b"[19.90]"), (2 << 24).to_bytes(8)
        await send_values(node.bootstrap_servers, "t", *values)

        page = await browse(node)
        assert decoded(page) == ['{"price":19.90}', "[19.90]", None]
        assert ["misfit" in each["value"]["decoded"] for each in page["records"][:2]] == [False, True]
        assert len((await browse(node, "find=19.90"))["records"]) == 2


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        (r'"J\u00fcrgen \u6771\u4EAC \ud83d\ude00"', '"Jürgen 東京 😀"'),
        (r'"\\u00fc \\\u00fc"', r'"\\u00fc \\ü"'),
        (r'"\u0022\u005c\u000a"', r'"\"\\\n"'),
    ],
)
async def test_json_shows_letters_instead_of_their_escapes(tmp_path, outside, stored, shown):
    outside.by_path["/schemas/ids/2"] = 200, {"schemaType": "JSON", "schema": "{}"}
    async with running_node(tmp_path, schema_registry_url=outside.url) as node:
        await send_values(node.bootstrap_servers, "t", frame(2, f"[1.10,{stored}]".encode()))
        assert decoded(await browse(node)) == [f"[1.10,{shown}]"]


async def test_without_a_working_registry_the_records_stay_as_they_are(tmp_path):
    async with running_node(tmp_path) as node:
        await send_values(node.bootstrap_servers, "t", frame(1, TEA))
        plain = await ask(node, "/browse?topic=t")
        assert await browse(node) == plain
        assert await ask(node, "/schemas?topic=t") == {"subjects": [], "problem": None}
    async with running_node(tmp_path, schema_registry_url=f"http://127.0.0.1:{free_port()}") as node:
        page = await browse(node)
        assert page["records"] == plain["records"]
        assert page["problems"][0].startswith("Some records aren't decoded: the schema registry is unavailable")
        assert "is unavailable" in (await ask(node, "/schemas?topic=t"))["problem"]


async def test_decoding_is_limited_in_size_and_time(tmp_path, outside, monkeypatch):
    item = {"type": "record", "name": "Item", "fields": [{"name": "n" * 1_000, "type": "boolean"}]}
    outside.by_path["/schemas/ids/2"] = 200, {"schema": json.dumps({"type": "array", "items": item})}
    async with running_node(tmp_path, schema_registry_url=outside.url) as node:
        await send_values(node.bootstrap_servers, "t", frame(2, b"\x80\x20" + bytes(2048 + 1)))
        for query, size in (("", IN_LIST.value_bytes), ("whole=1", record_schemas.MAX_DECODED_BYTES)):
            found = (await browse(node, query))["records"][0]["value"]["decoded"]
            assert (len(found["text"]), found["isCut"]) == (size, True)
        monkeypatch.setattr(record_schemas, "DECODING_S", 0)
        page = await browse(node)
        assert (decoded(page), page["problems"]) == ([None], ["Some records aren't decoded: they take too long."])


async def test_a_topics_schema_comes_with_the_version_before_it(tmp_path, outside):
    outside.by_path["/subjects/t-value/versions"] = 200, [1, 3]
    for version in (1, 3):
        answer = {"subject": "t-value", "version": version, "id": 10 + version, "schema": f'"v{version}"'}
        outside.by_path[f"/subjects/t-value/versions/{version}"] = 200, answer
    async with running_node(tmp_path, schema_registry_url=outside.url) as node:
        await send_values(node.bootstrap_servers, "t", b"x")
        (latest,) = (await ask(node, "/schemas?topic=t"))["subjects"]
        assert (latest["versions"], latest["shown"]["id"], latest["previous"]["text"]) == ([1, 3], 13, '"v1"')
        (first,) = (await ask(node, "/schemas?topic=t&value=1"))["subjects"]
        assert (first["shown"]["version"], first["previous"]) == (1, None)
        assert (await get(node, "/schemas?topic=t&value=x"))[0] == 400
        assert (await get(node, "/schemas?topic=other"))[0] == 404
        assert (await get(node, "/schemas?topic=t", headers="X-Forwarded-For: 192.0.2.1\r\n"))[0] == 403


async def test_the_clusters_own_registry_is_asked_with_the_viewers_rights(tmp_path, monkeypatch):
    parsed = AsyncMock(wraps=record_schemas.parsed)
    monkeypatch.setattr(record_schemas, "parsed", parsed)
    issuer, port = Issuer(tmp_path), free_port()
    given = issuer.settings() | {"authorizer": "standard", "super_users": "User:ada"}
    given |= {"schema_registry": True, "schema_registry_listen": f"127.0.0.1:{port}"}
    as_ada, as_bob = (f"Authorization: Bearer {issuer.token(sub=name)}\r\n" for name in ("ada", "bob"))
    async with node_with_logins(tmp_path / "data", **given) as node:
        registry = SchemaRegistry(f"http://127.0.0.1:{port}", token=issuer.token(sub="ada"), request_timeout_ms=60_000)
        own = await registry.register("t-value", SchemaText(ORDER))
        other = await registry.register("secret-value", SchemaText(ORDER.replace("Order", "Secret")))
        async with Producer(node.bootstrap_servers, **ADA) as producer:
            for schema_id in (own, other):
                await producer.send("t", frame(schema_id, TEA))
        assert (await get(node, "/schemas?topic=t", headers=as_bob))[0] == 403
        await add_acls(node.proposer, [Acl.allow("bob", "read", topic="t")])
        assert decoded(await browse(node, headers=as_ada)) == [TEA_JSON, TEA_JSON]
        assert decoded(await browse(node, headers=as_bob)) == [TEA_JSON, None]
        assert parsed.await_count == 3, "what was parsed with one viewer's rights isn't used for another"
        (subject,) = (await ask(node, "/schemas?topic=t", as_bob))["subjects"]
        assert (subject["subject"], subject["shown"]["id"]) == ("t-value", own)


@pytest.mark.medium
def test_the_page_alone_imports_nothing_of_the_registry():
    code = "import sys, walrusmq.broker.overview.pages; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert "walrusmq.broker.record_browser.record_walk" in modules
    assert [name for name in modules if name.startswith(("walrusmq.schemas", "walrusmq.client.registry"))] == []
