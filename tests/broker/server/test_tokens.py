"""Bearer tokens: which are accepted, where their keys come from, and how long their sessions last."""

import asyncio
import hmac
import json
import socket
import time
from base64 import urlsafe_b64encode
from contextlib import asynccontextmanager

import pytest
from cryptography.hazmat.primitives import serialization
from support.nodes.embedded import Wire
from support.nodes.logins import Issuer, log_in, login_settings, node_with_logins
from support.waiting import PATIENCE_S, until

from walrusmq.broker.assembly.logins import login_rules
from walrusmq.broker.node import Node
from walrusmq.broker.server import tokens
from walrusmq.broker.server.mechanisms import Refused
from walrusmq.broker.settings import SettingError
from walrusmq.protocol.errors import SaslAuthenticationFailed

#: If PyJWT drops a way of calling it, each token would be refused as invalid.
pytestmark = pytest.mark.filterwarnings("error:::walrusmq.broker.server.tokens")


@pytest.fixture
def issuer(tmp_path):
    return Issuer(tmp_path)


@pytest.fixture
def verify(issuer, tmp_path):
    rules, keys = login_rules(login_settings(tmp_path, **issuer.settings())).tokens, tokens.read_keys(issuer.key_set)
    return lambda token, keys=keys: tokens.verify(token, keys, rules)


def pem_of(issuer):
    form = serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    return issuer.key.public_key().public_bytes(*form)


def encoded(part: bytes) -> str:
    return urlsafe_b64encode(part).decode().rstrip("=")


def test_a_signed_token_gives_its_subject_and_its_time(issuer, verify):
    for keys in (issuer.key_set, pem_of(issuer).decode(), json.dumps(json.loads(issuer.key_set)["keys"][0])):
        name, left_s = verify(issuer.token(aud=["other", "shop"]), tokens.read_keys(keys))
        assert (name, 500 < left_s <= 600) == ("ada", True)


@pytest.mark.parametrize(
    ("claims", "why"),
    [
        ({"lifetime_s": -2}, "expired"),
        ({"lifetime_s": -100}, "expired"),
        ({"exp": None}, "lacks the claim exp"),
        ({"exp": float("inf")}, "isn't a valid JWT"),
        ({"exp": "99999999999"}, "isn't a number"),
        ({"nbf": 2**40}, "isn't valid yet"),
        ({"aud": "other"}, "audience"),
        ({"aud": None}, "lacks the claim aud"),
        ({"iss": "test"}, "issuer"),
        ({"sub": None}, "lacks the claim sub"),
        ({"sub": "a\nb"}, "isn't a name"),
        ({"sub": "a" * 1001}, "isn't a name"),
    ],
)
def test_a_token_with_wrong_claims_is_refused(issuer, verify, claims, why):
    with pytest.raises(Refused, match=why):
        verify(issuer.token(**claims))


def test_a_critical_header_is_refused_whatever_the_library_does(issuer, verify):
    _, claims, signature = issuer.token().split(".")
    head = encoded(b'{"alg":"ES256","crit":["b64"],"b64":true}')
    with pytest.raises(Refused, match="critical header"):
        verify(f"{head}.{claims}.{signature}")


async def test_an_issuer_can_withdraw_all_its_keys(issuer, tmp_path):
    async with node_with_logins(tmp_path / "data", **issuer.settings()) as node:
        logins = node.services.logins
        logins._keys._pause_s = logins._keys._refresh_s = 0
        assert await logins.check_token(issuer.token(), "here") == "User:ada"
        issuer.file.write_text('{"keys": []}')
        await logins._keys.reload()
        await until(lambda: not logins._keys.keys)
        with pytest.raises(SaslAuthenticationFailed):
            await logins.check_token(issuer.token(), "here")


def test_a_token_that_the_issuer_has_not_signed_is_refused(issuer, verify, tmp_path, chance):
    good = issuer.token()
    head, claims, signature = good.split(".")
    with_secret = encoded(b'{"alg":"HS256"}') + "." + claims
    as_root = encoded(json.dumps({"sub": "root", "aud": "shop", "iss": "tests", "exp": time.time() + 99}).encode())
    forged = [
        Issuer(tmp_path).token(),
        encoded(b'{"alg":"none"}') + f".{claims}.",
        f"{with_secret}.{encoded(hmac.digest(pem_of(issuer), with_secret.encode(), 'sha256'))}",
        f"{head}.{as_root}.{signature}",
        *(f"{encoded(header)}.{claims}.{signature}" for header in (b"[" * 40_000, b'{"alg":[],"kid":{}}', b"\xff")),
        *(good[:at] + chance.choice("._-!é") + good[at:] for at in range(len(good))),
        "",
    ]
    for token in forged:
        with pytest.raises(Refused):
            verify(token)


@pytest.mark.parametrize("text", ["", "{}", '{"keys": 1}', '{"keys": [{"kty": "oct", "k": "AAAA"}, 1, {}]}', "{"])
async def test_a_file_without_a_public_key_stops_the_start(issuer, tmp_path, text):
    issuer.file.write_text(text)
    with pytest.raises(SettingError, match=r"jwks\.endpoint\.url"):
        await Node(login_settings(tmp_path / "data", **issuer.settings())).start()


async def test_a_session_ends_with_its_token(issuer, tmp_path):
    async with node_with_logins(tmp_path / "data", **issuer.settings()) as node:
        for token, lifetimes_ms in (
            (issuer.token(groups="x" * 30_000), range(500_000, 600_001)),
            (issuer.token(-5), [0]),
        ):
            async with await Wire.to(node) as wire:
                response = (await log_in(wire, "OAUTHBEARER", token=token))[-1]
                assert response.session_lifetime_ms in lifetimes_ms
        assert (response.error_code, response.error_message) == (58, "Authentication failed: the token has expired")


@asynccontextmanager
async def serving(responses):
    """An HTTP server that sends the last of ``responses``. Gives its URL, and the list of its requests."""
    requests = []

    async def answer(reader, writer):
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(responses[-1].encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/keys", requests


async def test_keys_from_a_url_follow_the_issuer_and_outlast_its_failures(issuer, tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("no_proxy", "*")
    successor, responses = Issuer(tmp_path, "two"), ["HTTP/1.0 200 OK\r\n\r\n" + issuer.key_set]
    async with serving(responses) as (url, requests):
        given = issuer.settings() | {"sasl_oauthbearer_jwks_endpoint_url": url}
        async with node_with_logins(tmp_path / "data", **given) as node:
            service = node.services.logins
            service._keys._pause_s = 3600
            for _ in range(3):
                with pytest.raises(SaslAuthenticationFailed):
                    await service.check_token(successor.token(), "here")
            assert len(requests) == 1
            service._keys._pause_s = 0
            responses.append(f"HTTP/1.0 302 Found\r\nLocation: {url}\r\n\r\n")
            with pytest.raises(SaslAuthenticationFailed):
                await service.check_token(successor.token(), "here")
            assert (len(requests), "the earlier keys stay in use" in caplog.text) == (2, True)
            assert await service.check_token(issuer.token(), "here") == "User:ada"
            responses.append("HTTP/1.0 200 OK\r\n\r\n" + successor.key_set)
            assert await service.check_token(successor.token(sub="bob"), "here") == "User:bob"
            with pytest.raises(SaslAuthenticationFailed):
                await service.check_token(issuer.token(), "here")


@pytest.mark.parametrize("answer", ["HTTP/1.0 503 Later\r\n\r\n", "nonsense\r\n\r\n", "HTTP/1.0 200 OK\r\n\r\nKEYS "])
async def test_a_node_starts_without_its_issuer_and_takes_the_keys_later(issuer, tmp_path, monkeypatch, answer):
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(tokens, "MAX_KEY_SET_BYTES", len(issuer.key_set))
    monkeypatch.setattr(tokens, "URL_PAUSE_S", 0)
    responses = [answer.replace("KEYS", issuer.key_set)]
    async with serving(responses) as (url, requests):
        given = issuer.settings() | {"sasl_oauthbearer_jwks_endpoint_url": url}
        async with node_with_logins(tmp_path / "data", **given) as node:
            await until(lambda: requests)
            with pytest.raises(SaslAuthenticationFailed):
                await node.services.logins.check_token(issuer.token(), "here")

            responses.append("HTTP/1.0 200 OK\r\n\r\n" + issuer.key_set)
            assert await node.services.logins.check_token(issuer.token(), "here") == "User:ada"


async def test_an_issuer_that_never_answers_is_given_up_so_that_it_can_be_asked_again(issuer, tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(tokens, "LOAD_TIMEOUT_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        given = {"sasl_oauthbearer_jwks_endpoint_url": f"http://127.0.0.1:{silent.getsockname()[1]}/keys"}
        keys = tokens.IssuerKeys(login_rules(login_settings(tmp_path, **issuer.settings() | given)).tokens)

        with pytest.raises(OSError, match="timed out"):
            await asyncio.wait_for(asyncio.to_thread(keys.load), PATIENCE_S)
