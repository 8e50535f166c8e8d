"""The HTTP port of a node with logins."""

import asyncio
import json
import ssl
from base64 import b64encode
from pathlib import Path

import pytest
from support.nodes.live_events import get, watching
from support.nodes.logins import ADA, PASSWORD, Issuer, node_with_logins

from walrusmq import Acl, Admin, Consumer, Producer
from walrusmq.broker.overview import PATHS, live_picture
from walrusmq.broker.security.acl_changes import add_acls
from walrusmq.broker.security.page_logins import after_login
from walrusmq.broker.server.http import HttpRequest, HttpResponse
from walrusmq.broker.server.logins import TooManyLogins
from walrusmq.certificates import make_certificates


def basic(text: str) -> str:
    return f"Authorization: Basic {b64encode(text.encode()).decode()}\r\n"


AS_ADA = basic(f"ada:{PASSWORD}")


async def test_every_page_but_the_probes_needs_a_login(tmp_path: Path) -> None:
    issuer = Issuer(tmp_path)
    async with node_with_logins(tmp_path / "data", **issuer.settings()) as node:
        for path in (*PATHS, "/metrics"):
            status, head, _ = await get(node, path)
            assert status == 401, path
            assert 'WWW-Authenticate: Basic realm="WalrusMQ", charset="UTF-8", Bearer realm="WalrusMQ"' in head
        assert [(await get(node, path))[0] for path in ("/healthz", "/readyz")] == [200, 200]
        wrong = [basic("ada:guess"), basic(f"bob:{PASSWORD}"), basic("ada"), basic(":"), AS_ADA + AS_ADA]
        wrong += [
            f"Authorization: {text}\r\n" for text in ("Basic é", "Basic /w==", "Basic", "Digest x", "Bearer x", "")
        ]
        wrong += [f"Authorization: Bearer {issuer.token(-5)}\r\n"]
        responses = [await get(node, "/metrics", headers=headers) for headers in wrong]
        assert {status for status, _, _ in responses} == {401}
        assert responses[0][2] == responses[1][2], "an unknown user looks like a wrong password"
        for headers in (AS_ADA, f"Authorization: bearer {issuer.token()}\r\n"):
            assert [(await get(node, path, headers=headers))[0] for path in ("/", "/metrics")] == [200, 200]


@pytest.mark.parametrize("protocol", ["SASL_PLAINTEXT", "SASL_SSL"])
async def test_records_are_read_with_the_rights_of_the_user(tmp_path: Path, protocol: str) -> None:
    issuer, made = Issuer(tmp_path), make_certificates(tmp_path / "tls", hosts=["127.0.0.1"], clients=[])
    given = issuer.settings() | {"authorizer": "standard", "super_users": "User:ada"}
    trusting = ssl.create_default_context(cafile=made.ca) if protocol == "SASL_SSL" else None
    given |= made.settings() if trusting else {}
    async with node_with_logins(tmp_path / "data", listeners=f"{protocol}://127.0.0.1:0", **given) as node:
        async with Producer(node.bootstrap_servers, ssl_context=trusting, **ADA) as producer:
            await producer.send_and_wait("t", b"record")
        as_bob = f"Authorization: Bearer {issuer.token(sub='bob')}\r\nX-Forwarded-For: 10.0.0.1\r\n"
        assert (await get(node, "/records?topic=t", headers=as_bob))[0] == 403
        assert (await get(node, "/browse?topic=t", headers=as_bob))[0] == 403
        assert (await get(node, "/members?group=g", headers=as_bob))[0] == 403
        await add_acls(node.proposer, [Acl.allow("bob", "read", topic="t")])
        status, _, body = await get(node, "/records?topic=t", headers=as_bob)
        assert (status, body.count('"value": "record"')) == (200, 1), body
        assert len(json.loads(body)) == 1
        assert '"text": "record"' in (await get(node, "/browse?topic=t&find=cord", headers=as_bob))[2]
        assert node.services.gateway_tokens._issued == {}


async def test_a_groups_members_show_only_the_topics_that_the_user_may_see(tmp_path: Path) -> None:
    issuer = Issuer(tmp_path)
    given = issuer.settings() | {"authorizer": "standard", "super_users": "User:ada"}
    as_bob = f"Authorization: Bearer {issuer.token(sub='bob')}\r\n"
    async with node_with_logins(tmp_path / "data", **given) as node, Admin(node.bootstrap_servers, **ADA) as admin:
        for topic in ("shown", "secret"):
            await admin.create_topic(topic)
        rights = [Acl.allow("bob", "describe", group="g"), Acl.allow("bob", "describe", topic="shown")]
        await add_acls(node.proposer, rights)
        async with Consumer(node.bootstrap_servers, "shown", "secret", group="g", group_protocol="classic", **ADA):
            (member,) = json.loads((await get(node, "/members?group=g", headers=as_bob))[2])["members"]
        assert member["partitions"] == {"shown": [0]}


async def test_an_open_page_ends_when_its_user_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_picture, "TICK_S", 0.01)
    async with node_with_logins(tmp_path) as node, Admin(node.bootstrap_servers, **ADA) as admin:
        await admin.set_user("bob", "his password")
        async with watching(node, basic("bob:his password")) as events:
            assert [(await events.next())[0] for _ in range(2)] == ["picture", "change"]
            await admin.delete_user("bob")
            with pytest.raises(asyncio.IncompleteReadError):  # noqa: PT012
                for _ in range(1000):
                    await events.next()


async def test_a_password_may_have_a_colon_and_a_wrong_one_is_counted_against_its_address(
    tmp_path: Path, caplog
) -> None:
    async with node_with_logins(tmp_path, first_password="a:b") as node:
        assert (await get(node, "/metrics", headers=basic("ada:a:b").replace("Basic", "bASIC ")))[0] == 200

        unreadable = [basic("ada"), basic("ada:a:b").replace("Basic ", "Basic !")]
        for headers in unreadable:
            assert "isn't NAME:PASSWORD" in (await get(node, "/metrics", headers=headers))[2]
        assert (await get(node, "/metrics", headers=basic("ada:a:b").replace("Basic", "Digest")))[0] == 401
        assert not any(node.metrics.failed_logins.values())

        assert (await get(node, "/metrics", headers=basic("ada:a")))[0] == 401
        assert "a login from 127.0.0.1 failed (PLAIN)" in caplog.text


async def test_an_overloaded_node_ends_an_open_page_and_asks_for_another_try(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    closed = []

    async def events():
        try:
            while True:
                yield b"event"
        finally:
            closed.append(True)

    stream = events()

    async def page(request):
        assert not request.is_logging_in
        return HttpResponse(200, b"", stream=stream)

    async def overloaded(*_):
        raise TooManyLogins

    request = HttpRequest("GET", "/live", {"authorization": AS_ADA.partition(": ")[2]}, False)
    async with node_with_logins(tmp_path) as node:
        logins = node.services.logins
        opened = await after_login(logins, page, request, accepts_passwords=True)
        assert await anext(opened.stream) == b"event"

        monkeypatch.setattr(logins, "check_password", overloaded)
        refused = await after_login(logins, page, request, accepts_passwords=True)
        assert (refused.status, refused.headers, request.is_logging_in) == (503, {"Retry-After": "1"}, False)

        assert (await anext(opened.stream, None), closed) == (None, [True])
