"""A login's session, over the wire: how long it lasts, how it is renewed, and what ends it."""

import asyncio
import threading
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce
from support.nodes.logins import PASSWORD, PASSWORD_MECHANISMS, Issuer, log_in, node_with_logins
from support.waiting import PATIENCE_S, until

from walrusmq import Acl
from walrusmq.broker.metadata.users import DeleteCredential, setting
from walrusmq.broker.security.acl_changes import add_acls
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.broker.server.handling import SHORT_ELEMENTS
from walrusmq.broker.server.login import MAX_REQUESTS_BEFORE_LOGIN, MAX_SESSION_MS, SMALL_FRAME_BYTES
from walrusmq.broker.server.logins import TooManyLogins
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.fetch import FetchTopic
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.timing.time_slicer import run_to_end

SHA_256, SHA_512 = ScramMechanism
METADATA = MetadataRequest(topics=[])
PLAIN_HANDSHAKE = SaslHandshakeRequest(mechanism="PLAIN")
AS_ADA = SaslAuthenticateRequest(auth_bytes=f"\0ada\0{PASSWORD}".encode())
HOUR_MS = 3_600_000


@pytest.fixture
def issuer(tmp_path):
    return Issuer(tmp_path)


@pytest.fixture
async def node(tmp_path, issuer, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.server.client_socket.LINGER_S", 0.001)
    async with node_with_logins(tmp_path / "data", **issuer.settings()) as node:
        yield node


@pytest.fixture
async def connect(node, issuer):
    """Opens a connection, and logs in if it gets a mechanism. The wire's ``login`` is the node's side of it."""

    async def connect(mechanism=None, name="ada"):
        known = set(node.listener.connections)
        wire = await stack.enter_async_context(await Wire.to(node))
        await until(lambda: set(node.listener.connections) - known)
        (connection,) = set(node.listener.connections) - known
        wire.login = connection.login
        if mechanism:
            assert (await log_in(wire, mechanism, name, token=issuer.token(sub=name)))[-1].error_code == 0
        return wire

    async with AsyncExitStack() as stack:
        yield connect


def change(node, **rules):
    node.services.logins.rules = replace(node.services.logins.rules, **rules)


async def is_served(wire):
    try:
        return bool((await wire.ask(METADATA, 12)).brokers)
    except asyncio.IncompleteReadError, ConnectionError:
        return False


async def expire(wire):
    wire.login._set_timer(1)
    await until(lambda: not wire.login.is_valid)


async def give(node, name, password, *kinds):
    await node.proposer.propose(setting(name, [Credential.of_password(kind, password) for kind in kinds]))


def reload_snapshot(node):
    run_to_end(node.image.load_in_steps(run_to_end(node.image.snapshot_in_steps())))


async def test_a_session_lasts_for_the_shortest_of_its_limits(node, connect, issuer):
    for session_ms, token_s, expected_ms in [
        (HOUR_MS, 600, 600_000),
        (HOUR_MS, 7200, HOUR_MS),
        (-1, 600, 600_000),
        (0, 10**10, MAX_SESSION_MS),
        (2**62, None, MAX_SESSION_MS),
        (-1, None, 0),
    ]:
        change(node, session_ms=session_ms)
        wire = await connect()
        responses = await (log_in(wire, "OAUTHBEARER", token=issuer.token(token_s)) if token_s else log_in(wire))

        assert responses[-1].session_lifetime_ms == pytest.approx(expected_ms, abs=60_000 * bool(expected_ms))
        assert wire.login.limited_ms(2**40) == pytest.approx(expected_ms or 2**40, abs=60_000)
        assert wire.login.limited_ms(500) == 500


async def test_an_expired_session_is_served_nothing_that_it_was_served_before(connect, caplog):
    for says_hello in (False, True):
        wire = await connect("PLAIN")
        assert await is_served(wire)
        await expire(wire)

        if says_hello:
            await wire.ask(ApiVersionsRequest(), 0)
        assert not await is_served(wire)
    assert "its session has expired" in caplog.text


async def test_an_expired_session_ends_on_the_fast_path_too(node, connect):
    wire = await connect("PLAIN")
    await create_topic(wire, "t")
    for _ in range(2):
        await wire.ask(produce("t", batch_of(b"x")), 9)
    await expire(wire)

    wire.send(produce("t", batch_of(b"x")), 9)
    assert await wire.is_closed_by_peer()
    assert node.led.get("t", 0).log_end_offset == 2


async def test_neither_a_short_nor_a_long_fetch_waits_beyond_its_session(connect):
    wire = await connect("PLAIN")
    await create_topic(wire, "t")
    wire.login._set_timer(1)
    wire.login._timer.cancel()  # the session stays in its last millisecond, however slow the request is

    request = fetch("t", 0, max_wait_ms=HOUR_MS)
    for count in (0, 2 * SHORT_ELEMENTS):
        request.topics += [FetchTopic(topic="t", partitions=[])] * count
        assert not (await wire.ask(request, 12)).responses[0].partitions[0].records


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "OAUTHBEARER"])
async def test_a_renewal_replaces_the_end_of_a_session_and_keeps_its_room(node, connect, issuer, mechanism):
    change(node, session_ms=HOUR_MS, max_frame_bytes=2000)
    wire = await connect(mechanism)
    first_end = wire.login._timer

    assert (await log_in(wire, mechanism, token=issuer.token(7200)))[-1].session_lifetime_ms == HOUR_MS
    assert first_end.cancelled()

    await wire.ask(SaslHandshakeRequest(mechanism=mechanism), 1)
    assert (await wire.ask(fetch("t", 0, rack_id="r" * 3000), 12)).responses


async def test_a_failed_renewal_ends_a_session_that_is_still_valid(node, connect):
    wire = await connect("PLAIN")
    assert (await log_in(wire, password="wrong"))[-1].error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert not await is_served(wire)

    wire = await connect("PLAIN")
    assert (await wire.ask(PLAIN_HANDSHAKE, 0)).error_code == ErrorCode.ILLEGAL_SASL_STATE
    assert not await is_served(wire)
    assert node.metrics.failed_logins["PLAIN",] == 2

    wire = await connect("PLAIN")
    change(node, mechanisms=("SCRAM-SHA-512",))
    assert (await log_in(wire))[-1].error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM
    assert not await is_served(wire)
    assert node.metrics.failed_logins["none",] == 1


async def test_a_stray_step_is_refused_but_leaves_a_session_as_it_is(connect):
    wire = await connect("PLAIN")
    response = await wire.ask(AS_ADA, 2)

    assert response.error_code == ErrorCode.ILLEGAL_SASL_STATE
    assert await is_served(wire)


async def test_a_token_cannot_act_as_another_user(connect, issuer):
    for acts_as, code in (("ada", 0), ("root", ErrorCode.SASL_AUTHENTICATION_FAILED)):
        wire = await connect()
        await wire.ask(SaslHandshakeRequest(mechanism="OAUTHBEARER"), 1)
        message = f"n,a={acts_as},\x01auth=Bearer {issuer.token()}\x01\x01".encode()
        assert (await wire.ask(SaslAuthenticateRequest(auth_bytes=message), 2)).error_code == code


async def test_only_a_gateways_real_token_takes_the_place_of_a_login(node, connect):
    real = node.services.gateway_tokens.issue(1, b"", Client("User:ada", "10.0.0.1"))
    hello = {"client_software_name": "a", "client_software_version": "1", "gateway_id": 1}

    for token, code in ((bytes(16), ErrorCode.CLUSTER_AUTHORIZATION_FAILED), (real, 0)):
        wire = await connect()
        assert (await wire.ask(ApiVersionsRequest(gateway_token=token, **hello), 5)).error_code == code
        assert await is_served(wire) == (token == real)
    assert wire.login.limited_ms(HOUR_MS) == HOUR_MS
    assert wire.login not in node.services.logins._waiting.get("127.0.0.1", ())


async def test_half_a_scram_login_gets_a_new_challenge_each_time_and_no_session(connect):
    challenges = set()
    for _ in range(2):
        wire = await connect()
        await wire.ask(SaslHandshakeRequest(mechanism="SCRAM-SHA-256"), 1)
        challenges.add(bytes((await wire.ask(SaslAuthenticateRequest(auth_bytes=b"n,,n=ada,r=x"), 2)).auth_bytes))
        assert not await is_served(wire)
    assert len(challenges) == 2


async def test_a_frame_before_the_login_may_be_large_only_for_a_token(node, connect):
    for limit, mechanism, size in [
        (1 << 19, "PLAIN", SMALL_FRAME_BYTES + 1),
        (2000, "PLAIN", 2001),
        (1 << 16, "OAUTHBEARER", (1 << 16) + 1),
    ]:
        change(node, max_frame_bytes=limit)
        wire = await connect()
        await wire.ask(SaslHandshakeRequest(mechanism=mechanism), 1)

        wire.writer.write(size.to_bytes(4))
        assert await wire.is_closed_by_peer()


async def test_the_log_says_why_a_connection_got_no_session(node, connect, caplog, monkeypatch):
    def lines():
        return [record.getMessage() for record in caplog.records if record.name == "walrusmq.logins"]

    monkeypatch.setattr(node.services.logins._lines, "admit", lambda _: "")
    assert not await is_served(await connect())

    wire = await connect()
    for _ in range(MAX_REQUESTS_BEFORE_LOGIN + 1):
        wire.send(ApiVersionsRequest(), 0)
    await until(lambda: len(lines()) == 2)
    (await connect()).login.time_out()

    assert [line.split(": ", 1)[1] for line in lines()] == [
        "it sent Metadata before a login: give it security.protocol=SASL_PLAINTEXT",
        f"it sent more than {MAX_REQUESTS_BEFORE_LOGIN} requests without logging in",
        "it didn't log in within 60000 ms (login.timeout.ms)",
    ]
    assert lines()[0].startswith("a login from 127.0.0.1 failed (none)")


async def test_an_overloaded_node_closes_without_an_error_so_that_the_client_tries_again(node, connect, monkeypatch):
    async def overloaded(*_):
        raise TooManyLogins

    monkeypatch.setattr(node.services.logins, "password_grant", overloaded)
    for version in (0, 1):
        wire = await connect()
        await wire.ask(PLAIN_HANDSHAKE, version)

        wire.writer.write(wire.frame(AS_ADA, 2) if version else b"\0\0\0\4\0a\0b")
        assert await wire.is_closed_by_peer()


async def test_a_change_of_the_acls_does_not_disturb_a_login_with_bare_messages(node, connect):
    wire = await connect()
    await wire.ask(PLAIN_HANDSHAKE, 0)
    await add_acls(node.proposer, [Acl.allow("bob", "read", topic="t")])

    wire.writer.write(len(AS_ADA.auth_bytes).to_bytes(4) + AS_ADA.auth_bytes)
    assert await wire.receive_frame() == b""
    assert await is_served(wire)


async def test_a_frame_that_is_too_short_for_a_request_is_refused_after_bare_messages_too(connect):
    wire = await connect()
    await wire.ask(PLAIN_HANDSHAKE, 0)
    wire.writer.write(len(AS_ADA.auth_bytes).to_bytes(4) + AS_ADA.auth_bytes)
    await wire.receive_frame()
    other = await connect()
    await other.ask(PLAIN_HANDSHAKE, 1)

    for each in (wire, other):
        each.writer.write((1).to_bytes(4))
        assert await each.is_closed_by_peer()


async def test_a_client_cannot_pile_up_requests_behind_its_login(node, connect, caplog):
    change(node, max_frame_bytes=1024)
    wire = await connect()
    await wire.ask(PLAIN_HANDSHAKE, 1)

    wire.writer.write(wire.frame(AS_ADA, 2) + wire.frame(METADATA, 12) * 200)
    assert await wire.is_closed_by_peer()
    assert "more than 2048 bytes before a login" in caplog.text


async def test_nothing_is_kept_of_a_connection_that_has_closed(node, connect, monkeypatch):
    logins, may_go_on = node.services.logins, threading.Event()
    change(node, session_ms=HOUR_MS)
    wires = [await connect(), await connect("SCRAM-SHA-256"), await connect()]
    monkeypatch.setattr(Credential, "has_password", lambda *_: may_go_on.wait(PATIENCE_S))
    await wires[2].ask(PLAIN_HANDSHAKE, 1)
    wires[2].send(AS_ADA, 2)
    await until(lambda: logins._queued.used)
    timers = [wire.login._timer for wire in wires]

    for wire in wires:
        wire.login.connection.abort()
    await until(lambda: not node.listener.connections and wires[2].login._checking is None)
    may_go_on.set()
    await until(lambda: not logins._queued.used)

    assert (logins._sessions, logins._waiting) == ({}, {})
    assert all(timer.cancelled() for timer in timers)
    assert node.metrics.logins == {("SCRAM-SHA-256",): 1}


async def test_a_new_password_ends_only_the_sessions_that_rest_on_the_old_one(node, connect):
    await give(node, "bob", PASSWORD, SHA_256)
    wires = {mechanism: await connect(mechanism) for mechanism in PASSWORD_MECHANISMS}
    wires["bob"] = await connect("PLAIN", "bob")
    with_tokens = [await connect("OAUTHBEARER") for _ in range(5)]
    left = await connect("PLAIN")
    left.writer.close()
    await until(lambda: len(node.listener.connections) == len(wires) + len(with_tokens))

    await give(node, "ada", "new", SHA_512)
    assert [name for name, wire in wires.items() if await is_served(wire)] == ["SCRAM-SHA-256", "bob"]

    reload_snapshot(node)
    assert all([await is_served(wire) for wire in (wires["SCRAM-SHA-256"], wires["bob"], *with_tokens)])


async def alter(wire, *, sets=(), deletes=()):
    new = {"mechanism": SHA_256, "iterations": 4096, "salt": b"salt", "salted_password": bytes(32)}
    request = AlterUserScramCredentialsRequest(
        upsertions=[ScramCredentialUpsertion(name=name, **new) for name in sets],
        deletions=[ScramCredentialDeletion(name=name, mechanism=SHA_256) for name in deletes],
    )
    return [result.error_code for result in (await wire.ask(request, 0)).results]


async def test_a_session_that_has_set_its_own_password_lasts_until_another_sets_one(node, connect):
    wire = await connect("SCRAM-SHA-256")
    assert await alter(wire, sets=["ada"]) == [0]
    reload_snapshot(node)
    assert await is_served(wire)

    await give(node, "ada", "not hers", SHA_256)
    assert not await is_served(wire)


async def test_a_session_that_deletes_its_own_user_gets_that_answer_and_no_other(connect):
    wire = await connect("SCRAM-SHA-256")

    assert await alter(wire, deletes=["ada"]) == [0]
    assert not await is_served(wire)


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_changing_another_user_does_not_protect_a_session(node, connect, monkeypatch, is_deleted):
    async def meanwhile():
        if is_deleted:
            await node.proposer.propose(DeleteCredential(name="ada", mechanism=SHA_256))
        else:
            await give(node, "ada", "not hers", SHA_256)

    wire = await connect("SCRAM-SHA-256")
    monkeypatch.setattr(node.services.proposer, "others_have_applied", meanwhile)

    with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
        await alter(wire, sets=["bob"])
