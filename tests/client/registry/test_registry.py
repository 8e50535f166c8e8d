"""The registry's client against a server with planned answers, and how records name their schemas."""

import socket
from base64 import b64encode
from uuid import UUID

import pytest
from support.external.planned_registry import planned_registry

from walrusmq.client.registry import http
from walrusmq.client.registry.registry import Reference, RegistryError, RegistryUnavailable, SchemaRegistry, SchemaText
from walrusmq.schemas.framing import frame, unframe

GUID = UUID(int=7)


@pytest.fixture
def server():
    with planned_registry() as server:
        yield server


async def test_a_schema_is_registered_with_its_references_and_the_login_in_the_url(server):
    server.answers = [(200, {"id": 3})]
    registry = SchemaRegistry(server.url.replace("//", "//ada:a,b%2Fc@") + "/api/")
    assert await registry.register("a/b", SchemaText("{}", "JSON", (Reference("n", "s", 1),))) == 3
    body = {"schema": "{}", "schemaType": "JSON", "references": [{"name": "n", "subject": "s", "version": 1}]}
    assert server.asked == [("POST", "/api/subjects/a%2Fb/versions", body, f"Basic {b64encode(b'ada:a,b/c').decode()}")]
    assert repr(registry) == f"SchemaRegistry('{server.url}/api')"


async def test_schemas_are_cached_but_their_absence_is_not(server):
    server.answers = [(404, {"error_code": 40403, "message": "Schema not found"}), *[(200, {"schema": '"int"'})] * 2]
    registry = SchemaRegistry(server.url, token=lambda: "abc\n")
    with pytest.raises(RegistryError, match="Schema not found") as caught:
        await registry.schema(1)
    assert (caught.value.code, caught.value.is_retriable) == (40403, False)
    assert [await registry.schema(each) for each in (1, 1, GUID, GUID)] == [SchemaText('"int"')] * 4
    assert [each[1] for each in server.asked] == ["/schemas/ids/1", "/schemas/ids/1", f"/schemas/guids/{GUID}"]
    assert server.asked[0][3] == "Bearer abc"


async def test_the_next_address_is_tried_and_then_preferred(server):
    server.answers = [(500, {"error_code": 50003, "message": "no leader"}), (200, ["a"]), (200, [1])]
    registry = SchemaRegistry(f"{server.url}/one, {server.url}/two")
    assert (await registry.subjects(), await registry.versions("a")) == (["a"], [1])
    assert [each[1] for each in server.asked] == ["/one/subjects", "/two/subjects", "/two/subjects/a/versions"]


async def test_each_ip_address_of_a_name_is_tried_and_one_that_failed_comes_last(server, monkeypatch):
    dialed = []

    def dial(address, port, timeout_s):
        dialed.append(address)
        return socket.create_connection(("127.0.0.1", port), timeout_s)

    monkeypatch.setattr(http, "dial_blocking", dial)
    server.answers = [(500, {"error_code": 50003, "message": "no leader"}), (200, ["a"]), (200, [1])]
    registry = SchemaRegistry(server.url.replace("127.0.0.1", "localhost"))

    assert await registry.subjects() == ["a"]
    assert await registry.versions("a") == [1]
    assert dialed == ["127.0.0.1", "::1", "::1"]


async def test_looking_up_checking_and_deleting(server):
    missing, refused = {"error_code": 40401}, {"is_compatible": False, "messages": ["no default"]}
    server.answers = [(404, missing), (200, refused), (200, {"is_compatible": True}), (200, 2)]
    registry, schema = SchemaRegistry(server.url), SchemaText('"int"')
    assert await registry.look_up("s", schema) is None
    assert [await registry.problems("s", schema) for _ in range(2)] == [["no default"], []]
    assert await registry.delete("s", 2, permanent=True) == [2]
    assert server.asked[-1][:2] == ("DELETE", "/subjects/s/versions/2?permanent=true")


@pytest.mark.parametrize(
    ("status", "answer", "told"),
    [
        (200, b"<html>", "isn't that of a schema registry"),
        (302, b"", "HTTP 302"),
        (401, b"", "needs a login"),
        (200, {"subject": "s", "version": "1"}, "no valid 'version'"),
        (200, b" " * 101, "larger than"),
    ],
)
async def test_an_odd_answer_is_a_clear_error(server, monkeypatch, status, answer, told):
    monkeypatch.setattr(http, "MAX_ANSWER_BYTES", 100)
    server.answers = [(status, answer)]
    with pytest.raises(RegistryError, match=told):
        await SchemaRegistry(server.url).version("s")
    assert len(server.asked) == 1


async def test_a_silent_registry_times_out_without_showing_the_password(server):
    with pytest.raises(RegistryUnavailable, match="didn't answer in time") as caught:
        await SchemaRegistry(server.url.replace("//", "//ada:secret@"), request_timeout_ms=50).subjects()
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("url", ["", "ada:secret@host", "http://ada:secret/x@host", "http://ada:1/secret@host"])
def test_a_wrong_url_is_refused_without_repeating_it(url):
    with pytest.raises(ValueError, match="URL looks like") as caught:
        SchemaRegistry(url)
    assert "secret" not in str(caught.value)


def test_a_record_names_its_schema_by_id_or_in_a_header():
    assert frame(258, b"data") == b"\0\0\0\1\2data"
    assert unframe(b"\0\0\0\1\2data") == (258, b"data")
    headers = [("__value_schema_id", b"\1" + GUID.bytes + b"\2\4")]
    assert unframe(b"data", headers) == (GUID, b"\2\4data")
    assert unframe(b"data", headers, is_key=True) is None
    assert [unframe(each) for each in (b"", b"\0\0\0\1", b"\1\0\0\0\1", b"\0\xff\0\0\0")] == [None] * 4
