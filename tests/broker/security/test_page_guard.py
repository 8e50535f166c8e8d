"""The HTTP port asks as much as the ports for clients do, and answers probes whatever others do."""

import asyncio
import re
import ssl
from base64 import b64encode
from collections import Counter
from dataclasses import replace

import pytest
from support.nodes.live_events import get
from support.nodes.logins import ADA, PASSWORD, Issuer, login_settings, node_with_logins
from support.waiting import until

from walrusmq import Admin, Producer
from walrusmq.broker.monitoring import monitoring
from walrusmq.broker.overview import PATHS
from walrusmq.broker.security import page_guard
from walrusmq.broker.security.page_guard import PageGuard
from walrusmq.broker.server.http import HttpRequest, HttpResponse
from walrusmq.certificates import make_certificates

AS_ADA = f"Authorization: Basic {b64encode(f'ada:{PASSWORD}'.encode()).decode()}\r\n"
NO_LOGINS = {"first_user": None, "first_password": None}


@pytest.fixture
def certified(tmp_path):
    """Settings in which clients have a CA of their own, and the contexts of alice and of somebody without a key."""
    ours, theirs = make_certificates(tmp_path / "nodes"), make_certificates(tmp_path / "clients", clients=["alice"])
    alice, nobody = (ssl.create_default_context(cafile=ours.ca) for _ in range(2))
    alice.load_cert_chain(theirs.clients["alice"].certificate, theirs.clients["alice"].key)
    given = {"listeners": "SSL://127.0.0.1:0", "ssl.ca.location": theirs.ca, "ssl.client.auth": "required"}
    return ours.settings() | given | NO_LOGINS, alice, nobody


async def over_tls(node, path, context):
    reader, writer = await asyncio.open_connection(*node.http_address, ssl=context)
    writer.write(f"GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n".encode())
    answer = (await reader.read()).decode()
    writer.close()
    return int(answer.split()[1]), answer


@pytest.mark.parametrize("http_listen", ["127.0.0.1:0", None])
async def test_without_a_certificate_no_page_names_a_topic(tmp_path, certified, http_listen):
    given, alice, _ = certified
    async with node_with_logins(tmp_path / "data", http_listen=http_listen, **given) as node:
        async with Producer(node.bootstrap_servers, ssl_context=alice) as producer:
            await producer.send_and_wait("payroll", b"confidential")
        assert {(await get(node, f"{path}?topic=payroll"))[0] for path in PATHS} == {403}
        status, _, body = await get(node, "/metrics")
        assert (status, "payroll" in body) == (200 if http_listen else 403, False)
        assert [(await get(node, path))[0] for path in ("/healthz", "/readyz")] == [200, 200]


async def test_the_gateway_and_the_page_serve_a_client_from_another_ca_than_the_nodes(tmp_path, certified):
    given, alice, nobody = certified
    given |= {"gateway_listen": "127.0.0.1:0", "http_security_protocol": "SSL", "authorizer": "standard"}
    async with node_with_logins(tmp_path / "data", super_users="User:CN=alice", **given) as node:
        async with Producer("{}:{}".format(*node.gateway_address), ssl_context=alice) as producer:
            await producer.send_and_wait("payroll", b"confidential")
        assert "confidential" in (await over_tls(node, "/records?topic=payroll", alice))[1]
        assert [(await over_tls(node, path, nobody))[0] for path in ("/records?topic=payroll", "/healthz")] == [
            403,
            200,
        ]


async def test_a_removed_ca_is_no_longer_trusted_even_while_the_nodes_own_files_are_bad(tmp_path, certified):
    given, alice, nobody = certified
    async with node_with_logins(tmp_path / "data", http_security_protocol="SSL", **given) as node:
        assert (await over_tls(node, "/", alice))[0] == 200
        before = node.encryption.for_http(node.settings.http_listen).loaded
        (tmp_path / "nodes" / "node.pem").write_text("half written")
        (tmp_path / "clients" / "ca.pem").write_bytes((tmp_path / "nodes" / "ca.pem").read_bytes())
        await until(lambda: node.encryption.for_http(node.settings.http_listen).loaded is not before)
        assert node.encryption.has_bad_files
        assert (await over_tls(node, "/healthz", nobody))[0] == 200
        with pytest.raises((OSError, IndexError)):
            await over_tls(node, "/", alice)


@pytest.mark.parametrize("room", [256, 20])
async def test_probes_are_answered_however_many_logins_wait_for_their_refusal(tmp_path, monkeypatch, room):
    monkeypatch.setattr(monitoring, "MAX_LOGGING_IN", room)
    async with node_with_logins(tmp_path, connection_failed_authentication_delay_ms=600_000) as node:
        writers, answers = [], Counter()
        for _ in range(100):
            _, writer = await asyncio.open_connection(*node.http_address)
            writer.write(b"GET /metrics HTTP/1.0\r\nAuthorization: Basic YWRhOndyb25n\r\n\r\n")
            writers.append(writer)
            answers[(await get(node, "/healthz"))[0]] += 1
        assert answers == {200: 100}
        assert len(node.monitoring._http.connections) <= room + 3
        for writer in writers:
            writer.close()


async def test_with_scram_alone_no_password_is_asked_for_in_clear_text_from_another_machine(tmp_path, monkeypatch):
    async with node_with_logins(tmp_path, sasl_enabled_mechanisms="SCRAM-SHA-512") as node:
        assert (await get(node, "/metrics", headers=AS_ADA))[0] == 200
        monkeypatch.setattr(page_guard, "is_loopback", lambda host: False)
        status, head, _ = await get(node, "/metrics", headers=AS_ADA)
        assert (status, "WWW-Authenticate" in head) == (403, False)


async def test_a_token_may_be_as_long_as_for_kafka_clients(tmp_path):
    issuer = Issuer(tmp_path)
    async with node_with_logins(tmp_path / "data", **issuer.settings()) as node:
        token = issuer.token(groups="x" * 30_000)
        assert (await get(node, "/metrics", headers=f"Authorization: Bearer {token}\r\n"))[0] == 200


async def test_records_on_the_page_count_against_the_viewers_quota(tmp_path, monkeypatch):
    from walrusmq.broker.overview import pages

    monkeypatch.setattr(pages, "MAX_PAUSE_S", 0)
    async with node_with_logins(tmp_path) as node, Admin(node.bootstrap_servers, **ADA) as admin:
        async with Producer(node.bootstrap_servers, **ADA) as producer:
            await producer.send_and_wait("t", b"x" * 1000)
        await admin.alter_quotas({"consumer_byte_rate": 1}, user="ada")
        assert [(await get(node, "/records?topic=t", headers=AS_ADA))[0] for _ in range(2)] == [200, 429]


async def greet(request):
    return HttpResponse(200, request.principal.encode())


def user_of(certificate):
    if certificate == b"unmapped":
        raise ValueError("no rule matches")
    return certificate.decode()


async def outcome(guard, authorization="", path="/", **fields):
    """The viewer's principal, or else the status and the ways to log in."""
    response = await guard.answer(greet, HttpRequest("GET", path, {"authorization": authorization}, False, **fields))
    if response.status == 200:
        return response.body.decode()
    return response.status, re.findall("Basic|Bearer", response.headers.get("WWW-Authenticate", ""))


BASIC = AS_ADA.removeprefix("Authorization: ").strip()


async def test_a_password_crosses_the_network_only_with_tls_or_where_clear_text_was_asked_for(tmp_path):
    issuer = Issuer(tmp_path)
    async with node_with_logins(tmp_path / "data", **issuer.settings()) as node:
        logins = node.services.logins
        for mechanisms, protocol, expected in [
            (("PLAIN",), None, ["User:ada", (401, ["Basic"])]),
            (("SCRAM-SHA-512",), "SSL", ["User:ada", (401, ["Basic"])]),
            (("SCRAM-SHA-512",), None, [(403, []), (403, [])]),
            (("SCRAM-SHA-512",), "PLAINTEXT", ["User:ada", (401, ["Basic"])]),
            (("SCRAM-SHA-512", "OAUTHBEARER"), None, [(401, ["Bearer"]), "User:bob"]),
            (("OAUTHBEARER",), "SSL", [(401, ["Bearer"]), "User:bob"]),
        ]:
            logins.rules = replace(logins.rules, mechanisms=mechanisms)
            settings = login_settings(tmp_path, http_security_protocol=protocol)
            guard = PageGuard(settings, node.lifecycle, logins, user_of)

            offers = (BASIC, f"Bearer {issuer.token(sub='bob')}")
            assert [await outcome(guard, each, peer="10.0.0.1") for each in offers] == expected, mechanisms
        assert not any(node.metrics.failed_logins.values())


async def test_a_certificate_names_the_viewer_unless_a_login_is_needed_too(tmp_path):
    async with node_with_logins(tmp_path) as node:
        settings = login_settings(tmp_path, listeners="SSL://127.0.0.1:0", ssl_client_auth="required")
        guard = PageGuard(settings, node.lifecycle, None, user_of)
        assert [await outcome(guard, certificate=each) for each in (b"alice", b"unmapped")] == ["User:alice", (403, [])]

        guard = PageGuard(settings, node.lifecycle, node.services.logins, user_of)
        assert await outcome(guard, BASIC, certificate=b"unmapped") == "User:ada"
        assert await outcome(guard, BASIC) == (403, [])
        assert await outcome(guard, certificate=b"alice") == await outcome(guard, path="/metrics") == (401, ["Basic"])
