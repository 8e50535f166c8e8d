"""What the registry's client sends, where to, and what it makes of each answer. Nothing here opens a socket."""

import json
import ssl
from http.client import BadStatusLine
from types import SimpleNamespace as Part
from uuid import UUID

import pytest

from walrusmq.client.registry import http
from walrusmq.client.registry.http import RegistryError, RegistryHttp, RegistryUnavailable, RegistryUntrusted
from walrusmq.client.registry.registry import Reference, SchemaRegistry, SchemaText

SCHEMA = SchemaText("text", "JSON", (Reference("n", "s", 1),))
BODY = {"schema": "text", "schemaType": "JSON", "references": [{"name": "n", "subject": "s", "version": 1}]}
VERSION = BODY | {"subject": "a/b", "version": 2, "id": 3}
FOUND = "a/b", 2, 3, SCHEMA
SUBJECT = "/subjects/a%2Fb"


@pytest.fixture
def server(monkeypatch):
    """Each answer is a status with a body, or an error. Each exchange takes a second."""

    def exchange(client, endpoint, address, request, connect_s):
        server.asked.append(Part(url=str(endpoint), address=address, connect_s=connect_s, request=request))
        server.logins.append(client._login(endpoint).get("Authorization"))
        if isinstance(answer := server.answers.pop(0), Exception):
            raise answer
        return answer[0], answer[1] if isinstance(answer[1], bytes) else json.dumps(answer[1]).encode()

    server = Part(asked=[], logins=[], answers=[], addresses=["127.0.0.1"])
    monkeypatch.setattr(RegistryHttp, "_exchange", exchange)
    monkeypatch.setattr(http, "resolve_blocking", lambda _: list(server.addresses))
    monkeypatch.setattr(http, "clocks", Part(steady_s=lambda: len(server.asked)))
    return server


def refusal(code):
    return 404, {"error_code": code}


@pytest.mark.parametrize(
    ("call", "asked", "answer", "result"),
    [
        (lambda it: it.subjects(), "GET /subjects", ["a"], ["a"]),
        (lambda it: it.versions("a/b"), f"GET {SUBJECT}/versions", [1, "2"], "isn't a list of int"),
        (lambda it: it.has("a/b"), f"GET {SUBJECT}/versions", [1], True),
        (lambda it: it.has("a/b"), f"GET {SUBJECT}/versions", refusal(40401), False),
        (lambda it: it.has("a/b"), f"GET {SUBJECT}/versions", refusal(40402), "error 40402"),
        (lambda it: it.version("a/b"), f"GET {SUBJECT}/versions/latest", VERSION, FOUND),
        (
            lambda it: it.version("a/b", 2, deleted=True),
            f"GET {SUBJECT}/versions/2?deleted=true",
            {},
            "valid 'subject'",
        ),
        (lambda it: it.level("a/b"), "GET /config/a%2Fb?defaultToGlobal=true", {"compatibilityLevel": "FULL"}, "FULL"),
        (lambda it: it.cluster_id(), "GET /v1/metadata/id", {"scope": {"clusters": {"kafka-cluster": "c"}}}, "c"),
        (lambda it: it.schema(3), "GET /schemas/ids/3", {"schema": "text"}, ("text", "AVRO", ())),
        (lambda it: it.schema(UUID(int=3)), f"GET /schemas/guids/{UUID(int=3)}", BODY, SCHEMA),
        (lambda it: it.register("a/b", SCHEMA), f"POST {SUBJECT}/versions", {"id": 3}, 3),
        (lambda it: it.look_up("a/b", SCHEMA), f"POST {SUBJECT}", VERSION, FOUND),
        (lambda it: it.look_up("a/b", SCHEMA), f"POST {SUBJECT}", refusal(40403), None),
        (lambda it: it.look_up("a/b", SCHEMA), f"POST {SUBJECT}", refusal(40402), "error 40402"),
        (
            lambda it: it.problems("a/b", SCHEMA),
            f"POST /compatibility{SUBJECT}/versions?verbose=true",
            {"is_compatible": False},
            ["the registry gives no reason"],
        ),
        (lambda it: it.delete("a/b"), f"DELETE {SUBJECT}", [1, 2], [1, 2]),
        (lambda it: it.delete("a/b", 2, permanent=True), f"DELETE {SUBJECT}/versions/2?permanent=true", 2, [2]),
    ],
)
async def test_each_call_has_its_path_and_its_result(server, call, asked, answer, result):
    server.answers.append(answer if isinstance(answer, tuple) else (200, answer))
    try:
        assert await call(SchemaRegistry()) == result
    except RegistryError as error:
        assert str(error).endswith(result)  # noqa: PT017

    method, path, content = server.asked[0].request
    assert (f"{method} {path}", content and json.loads(content)) == (asked, BODY if method == "POST" else None)


def error_with(kind, **fields):
    error = kind()
    vars(error).update(fields)
    return error


@pytest.mark.parametrize(
    ("answer", "kind", "text", "status_and_code"),
    [
        ((401, {"error_code": 1}), RegistryError, "needs a login", (401, 401)),
        ((499, {"error_code": 7, "message": "m" * 4001}), RegistryError, "^m{4000}$", (499, 7)),
        ((300, {"error_code": 7}), RegistryError, "^error 7$", (300, 7)),
        *(((status, {"error_code": 7}), RegistryUnavailable, "8081: error 7$", (0, 0)) for status in (408, 429, 500)),
        ((200, b"<html>"), RegistryUnavailable, r"\(HTTP 200\) isn't that of a schema registry", (0, 0)),
        ((404, {"error_code": "7"}), RegistryUnavailable, r"\(HTTP 404\) isn't that of a schema registry", (0, 0)),
        (TimeoutError(), RegistryUnavailable, "8081: it didn't answer in time$", (0, 0)),
        (OSError(111, "refused"), RegistryUnavailable, "8081: refused$", (0, 0)),
        (BadStatusLine(""), RegistryUnavailable, "should begin with https://$", (0, 0)),
        (error_with(ssl.SSLError, reason="R"), RegistryUnavailable, r"TLS failed \(R\).* http://$", (0, 0)),
        (error_with(ssl.SSLCertVerificationError, verify_message="V"), RegistryUntrusted, r"trusted \(V\)$", (0, 0)),
    ],
    ids=lambda value: str(value)[:20],
)
def test_only_a_failure_that_may_pass_leads_to_the_next_url(server, answer, kind, text, status_and_code):
    server.answers += [answer, answer]
    with pytest.raises(kind, match=text) as raised:
        RegistryHttp("http://a.test:8081, HTTP://b.test:8081").request("GET", "/")

    assert (type(raised.value), (raised.value.status, raised.value.code)) == (kind, status_and_code)
    assert len(server.asked) == (1 if kind is RegistryError else 2)


@pytest.mark.parametrize(
    ("url", "options", "shown", "login"),
    [
        ("https://a.test/x y/", {}, "https://a.test:443/x%20y", None),
        ("http://u%40:p,%2F@[::1]", {}, "http://[::1]:80", "Basic dUA6cCwv"),
        ("http://u@ä.test:0", {}, "http://xn--4ca.test:0", "Basic dTo="),
        ("http://x:y@a.test", {"username": "u", "password": ""}, "http://a.test:80", "Basic dTo="),
        (["http://x:y@a.test"], {"token": lambda: " t\n"}, "http://a.test:80", "Bearer t"),
    ],
)
def test_a_url_is_shown_without_its_login_and_an_explicit_login_wins(server, url, options, shown, login):
    server.answers.append((299, b""))
    client = RegistryHttp(url, **options)
    assert (client.request("GET", "/"), str(client), server.logins) == (None, shown, [login])


@pytest.mark.parametrize(
    ("urls", "options"),
    [
        ([], {}),
        ("http://a.test", {"username": "u"}),
        ("http://a.test", {"password": "p"}),
        ("http://a.test", {"username": "u", "password": "p", "token": "t"}),
        ("http://a.test", {"request_timeout_ms": 0}),
    ],
)
def test_a_registry_needs_a_url_and_at_most_one_whole_login(urls, options):
    with pytest.raises(ValueError, match=r"a registry|above 0"):
        SchemaRegistry(urls, **options)


@pytest.mark.parametrize(("timeout_ms", "limits_s"), [(30_000, [4, 4, 30]), (3000, [1.5, 1.5, 3]), (2000, [1, 1])])
def test_only_the_last_address_of_a_name_gets_the_whole_time_to_connect(server, timeout_ms, limits_s):
    server.addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    server.answers += [TimeoutError()] * 3
    with pytest.raises(RegistryUnavailable):
        RegistryHttp("http://a.test", request_timeout_ms=timeout_ms).request("GET", "/")
    assert [each.connect_s for each in server.asked] == limits_s


@pytest.mark.parametrize("subject", ["", ".", ".."])
async def test_a_subject_that_would_change_the_path_is_refused(server, subject):
    with pytest.raises(ValueError, match="can't be a subject"):
        await SchemaRegistry().delete(subject)
