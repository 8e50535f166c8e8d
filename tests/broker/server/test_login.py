"""A connection's login, over the wire: what gets in, what doesn't, and when a session ends."""

import asyncio
import logging
import random
import threading
from base64 import b64decode

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.logins import ADA, PASSWORD, PASSWORD_MECHANISMS, log_in, login_settings, node_with_logins
from support.waiting import until

from walrusmq.broker.assembly import logins as assembled_logins
from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.node import Node
from walrusmq.broker.server import logins
from walrusmq.broker.server.login import BEFORE_LOGIN, MAX_REQUESTS_BEFORE_LOGIN
from walrusmq.broker.server.login_rules import LoginRules
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.client import Admin
from walrusmq.client.login import Login
from walrusmq.protocol.errors import ErrorCode, SaslAuthenticationFailed
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest
from walrusmq.protocol.scram import Credential

METADATA = MetadataRequest(topics=[])
FAILED = ErrorCode.SASL_AUTHENTICATION_FAILED


@pytest.fixture
async def node(tmp_path):
    async with node_with_logins(tmp_path, gateway_listen="127.0.0.1:0") as node:
        yield node


async def is_served(wire: Wire) -> bool:
    try:
        return bool((await wire.ask(METADATA, 12)).brokers)
    except asyncio.IncompleteReadError, ConnectionError:
        return False


@pytest.mark.parametrize("connect", [Wire.to, Wire.through], ids=["direct", "gateway"])
async def test_only_the_right_password_gets_in(node, connect):
    listener = node.listener if connect == Wire.to else node.gateway
    for mechanism in PASSWORD_MECHANISMS:
        async with await connect(node) as wire:
            assert (await log_in(wire, mechanism))[-1].error_code == 0
            assert await is_served(wire)
            assert "User:ada" in {each.principal for each in listener.connections}
        async with await connect(node) as wire:
            assert (await log_in(wire, mechanism, password=PASSWORD + " "))[-1].error_code == FAILED
            assert await wire.is_closed_by_peer()
    assert node.metrics.logins == node.metrics.failed_logins == {(each,): 1 for each in PASSWORD_MECHANISMS}


@pytest.mark.parametrize("connect", [Wire.to, Wire.through], ids=["direct", "gateway"])
async def test_no_request_is_served_before_the_login(node, connect):
    for key in HANDLER_MODULES.keys() - BEFORE_LOGIN:
        for earlier, version in ((ApiVersionsRequest(), 0), (SaslHandshakeRequest(mechanism="PLAIN"), 1)):
            async with await connect(node) as wire:
                await wire.ask(earlier, version)
                wire.send(API_BY_KEY[key].request(), API_BY_KEY[key].max_version)
                assert await wire.is_closed_by_peer(), API_BY_KEY[key].name
        assert node.metrics.requests[key] == node.gateway.metrics.requests[key] == 0
    async with await connect(node) as inside, await connect(node) as outside:
        await log_in(inside)
        assert await is_served(inside)  # now the dispatcher has a shortcut for such requests
        await outside.ask(ApiVersionsRequest(), 0)
        assert not await is_served(outside)


async def test_a_request_behind_a_login_is_served_only_if_that_succeeds(node):
    handshake = SaslHandshakeRequest(mechanism="PLAIN")
    for password, count in (("wrong", 0), (PASSWORD, 1)):
        step = SaslAuthenticateRequest(auth_bytes=f"\0ada\0{password}".encode())
        async with await Wire.to(node) as wire:
            wire.writer.write(wire.frame(handshake, 1) + wire.frame(step, 2) + wire.frame(METADATA, 12))
            await wire.receive(handshake, 1)
            await wire.receive(step, 2)
            assert await wire.is_closed_by_peer() != bool(count)
        assert node.metrics.requests[METADATA.SCHEMA.api_key] == count


async def test_steps_out_of_turn_get_kafkas_errors(node, tmp_path):
    handshake, step = SaslHandshakeRequest(mechanism="PLAIN"), SaslAuthenticateRequest(auth_bytes=b"\0a\0b")
    for requests, code in (
        ([SaslHandshakeRequest(mechanism="GSSAPI")], ErrorCode.UNSUPPORTED_SASL_MECHANISM),
        ([handshake, handshake], ErrorCode.ILLEGAL_SASL_STATE),
        ([step], ErrorCode.ILLEGAL_SASL_STATE),
    ):
        async with await Wire.to(node) as wire:
            last = [await wire.ask(each, 1) for each in requests][-1]
            assert (last.error_code, await wire.is_closed_by_peer()) == (code, True)
            assert tuple(getattr(last, "mechanisms", PASSWORD_MECHANISMS)) == PASSWORD_MECHANISMS
    async with running_node(tmp_path / "open") as without_logins, await Wire.to(without_logins) as wire:
        assert {(await wire.ask(each, 1)).error_code for each in (handshake, step)} == {ErrorCode.ILLEGAL_SASL_STATE}
        assert (await wire.ask(handshake, 0)).error_code == ErrorCode.ILLEGAL_SASL_STATE
        assert await is_served(wire)


async def test_the_first_version_of_the_handshake_is_followed_by_bare_messages(node):
    async with Admin(node.bootstrap_servers, **ADA) as admin:
        await admin.set_user("a", "b")  # shorter than any request

    async def exchange(message):
        wire.writer.write(len(message).to_bytes(4) + message)
        return await wire.receive_frame()

    for mechanism in PASSWORD_MECHANISMS:
        async with await Wire.to(node) as wire:
            await wire.ask(SaslHandshakeRequest(mechanism=mechanism), 0)
            await Login(mechanism, "a", "b").run(exchange)
            assert await is_served(wire)
        async with await Wire.to(node) as wire:
            await wire.ask(SaslHandshakeRequest(mechanism=mechanism), 0)
            with pytest.raises(asyncio.IncompleteReadError):
                await Login(mechanism, "a", "c").run(exchange)


async def test_an_unknown_user_cannot_be_told_from_a_wrong_password(tmp_path, monkeypatch):
    hashed, has_password = [], Credential.has_password

    def noting(credential, password):
        hashed.append((credential.mechanism, credential.iterations, threading.current_thread().name[:13]))
        return has_password(credential, password)

    monkeypatch.setattr(Credential, "has_password", noting)

    async def seen(node, mechanism, name):
        hashed.clear()
        async with await Wire.to(node) as wire:
            *_, before, last = await log_in(wire, mechanism, name, "wrong")
        challenge = dict(each.split(b"=", 1) for each in getattr(before, "auth_bytes", b"s=,i=").split(b","))
        salt = b64decode(challenge[b"s"])
        return salt, (last, len(salt), challenge[b"i"], list(hashed))

    salts = []
    for _ in range(2):
        async with node_with_logins(tmp_path) as node:
            async with Admin(node.bootstrap_servers, **ADA) as admin:
                await admin.set_user("ada", PASSWORD, iterations=5000)
            for mechanism in reversed(PASSWORD_MECHANISMS):
                known, unknown, other = [await seen(node, mechanism, name) for name in ("ada", "eve", "bob")]
                assert known[1] == unknown[1]
                assert mechanism == "PLAIN" or unknown[0] != other[0]
                salts.append(unknown[0])
    assert salts[:3] == salts[3:]
    assert [thread for _, _, thread in hashed] == ["walrus-logins"] * 2


async def test_no_password_is_stored_logged_or_shown(tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    async with node_with_logins(tmp_path, slow_request_ms=0) as node:
        for name, password in (("ada", PASSWORD), ("ada", PASSWORD + "!"), (PASSWORD, "ada")):
            for mechanism in PASSWORD_MECHANISMS:
                async with await Wire.to(node) as wire:
                    assert PASSWORD not in repr(await log_in(wire, mechanism, name, password))
        async with Admin(node.bootstrap_servers, **ADA) as admin:
            resource = DescribeConfigsResource(resource_type=4, resource_name="1", configuration_keys=None)
            shown = repr(await admin.ask(DescribeConfigsRequest(resources=[resource], include_synonyms=True)))
            for name in ("sasl.jaas.config", "first.password", "ssl.truststore.password"):
                change = AlterConfigsResource(
                    resource_type=4, resource_name="1", configs=[AlterableConfig(name=name, value=PASSWORD)]
                )
                shown += repr(await admin.ask(IncrementalAlterConfigsRequest(resources=[change])))
        assert "first.password" in shown
        assert PASSWORD not in shown + repr(node.settings.first_password) + caplog.text
        assert "slow SaslAuthenticate" not in caplog.text  # its size would tell the password's length
        credential = node.image.users.by_name["ada"][1]
    stored = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    assert credential.stored_key in stored
    assert not (tmp_path / "metadata").stat().st_mode & 0o007
    assert PASSWORD.encode() not in stored
    assert credential.mechanism.hash_password(PASSWORD, credential.salt, credential.iterations) not in stored


async def test_a_removed_user_stops_working_on_open_connections(node):
    async with Admin(node.bootstrap_servers, **ADA) as admin:
        await admin.set_user("bob", "secret")
        async with await Wire.to(node) as waiting, await Wire.through(node) as idle, await Wire.to(node) as halfway:
            await log_in(waiting, "PLAIN", "bob", "secret")
            await log_in(idle, "SCRAM-SHA-512", "bob", "secret")
            await create_topic(waiting, "t")
            waiting.send(fetch("t", 0, max_wait_ms=60_000), 12)
            await until(lambda: node.services.fetches.waiting)
            assert await is_served(idle)

            async def exchange(message):
                if b",p=" in message:
                    await admin.delete_user("bob")
                    assert (await halfway.ask(SaslAuthenticateRequest(auth_bytes=message), 2)).error_code == FAILED
                    raise EOFError
                return (await halfway.ask(SaslAuthenticateRequest(auth_bytes=message), 2)).auth_bytes

            await halfway.ask(SaslHandshakeRequest(mechanism="SCRAM-SHA-256"), 1)
            with pytest.raises(EOFError):
                await Login("SCRAM-SHA-256", "bob", "secret").run(exchange)
            assert await waiting.is_closed_by_peer()
            assert await idle.is_closed_by_peer()
        assert list(await admin.list_users()) == ["ada"]
        await admin.delete_user("ada")  # it still gets its answer
    assert not node.image.users.by_name


async def test_a_password_that_was_right_is_not_hashed_again_until_it_changes(node, monkeypatch):
    check = node.services.logins.check_password
    assert await check("ada", PASSWORD, "here") == "User:ada"
    with monkeypatch.context() as patch:
        patch.delattr(Credential, "has_password")
        assert await check("ada", PASSWORD, "here") == "User:ada"
    async with Admin(node.bootstrap_servers, **ADA) as admin:
        await admin.set_user("ada", "another")
    with pytest.raises(SaslAuthenticationFailed):
        await check("ada", PASSWORD, "here")


async def test_a_session_expires_even_on_the_fast_path_and_can_be_renewed_by_the_same_user(tmp_path):
    async with node_with_logins(tmp_path, connections_max_reauth_ms=3_600_000) as node:
        async with Admin(node.bootstrap_servers, **ADA) as admin:
            await admin.create_topic("t")
            await admin.set_user("bob", PASSWORD)
        await until(lambda: not node.listener.connections)
        for renewal, code in (
            (None, None),
            (("PLAIN", "ada"), 0),
            (("PLAIN", "bob"), FAILED),
            (("SCRAM-SHA-256", "ada"), ErrorCode.UNSUPPORTED_SASL_MECHANISM),
        ):
            async with await Wire.to(node) as wire:
                assert (await log_in(wire))[-1].session_lifetime_ms == 3_600_000
                for _ in range(2):
                    await wire.ask(produce("t", batch_of(b"x")), 9)
                (connection,) = node.listener.connections
                assert connection.fast_path is not None
                connection.login._set_timer(1)
                await until(lambda: not connection.login.is_valid)  # noqa: B023
                if renewal:
                    assert (await log_in(wire, *renewal))[-1].error_code == code
                wire.send(produce("t", batch_of(b"x")), 9)
                assert await wire.is_closed_by_peer() == (code != 0)
            await until(lambda: not node.listener.connections)


async def test_an_expired_session_can_be_renewed_any_number_of_times(tmp_path):
    async with node_with_logins(tmp_path, connections_max_reauth_ms=3_600_000) as node, await Wire.to(node) as wire:
        await log_in(wire)
        (connection,) = node.listener.connections

        for _ in range(MAX_REQUESTS_BEFORE_LOGIN):
            connection.login._set_timer(1)
            await until(lambda: not connection.login.is_valid)
            await log_in(wire)
            assert await is_served(wire)


async def test_before_its_login_a_connection_has_little_room_and_little_time(tmp_path, caplog):
    async with node_with_logins(tmp_path / "a") as node:
        async with await Wire.to(node) as wire:
            wire.writer.write((16_384).to_bytes(4))
            assert await wire.is_closed_by_peer()
        assert "before a login" in caplog.text
        async with await Wire.to(node) as wire:
            for _ in range(MAX_REQUESTS_BEFORE_LOGIN):
                await wire.ask(ApiVersionsRequest(), 0)
            wire.send(ApiVersionsRequest(), 0)
            assert await wire.is_closed_by_peer()
        async with await Wire.to(node) as wire:
            await log_in(wire)
            await create_topic(wire, "t")
            answer = await wire.ask(produce("t", batch_of(bytes(500_000))), 9)
            assert answer.responses[0].partition_responses[0].error_code == 0
    async with node_with_logins(tmp_path / "b", login_timeout_ms=50) as node, await Wire.to(node) as wire:
        assert await wire.is_closed_by_peer()
        assert node.metrics.connections_refused == {"login.timeout.ms": 1}


async def test_connections_that_never_log_in_make_room_for_those_that_do(node, monkeypatch):
    monkeypatch.setattr(logins, "MAX_WAITING", 3)
    async with await Wire.to(node) as inside:
        await log_in(inside)
        silent = [await Wire.to(node) for _ in range(3)]
        await until(lambda: len(node.listener.connections) == 4)
        async with await Wire.to(node) as newcomer:
            assert (await log_in(newcomer))[-1].error_code == 0
        assert await silent[0].is_closed_by_peer()
        assert await is_served(inside)
    for wire in silent:
        wire.writer.close()


@pytest.fixture
def late_at_once(monkeypatch):
    """Nodes behave as without ``login.timeout.ms``, but a login is late after 10 ms."""
    monkeypatch.setattr(
        "walrusmq.broker.server.login_rules.LoginRules",
        lambda **rules: LoginRules(**rules | {"timeout_ms": 10, "closes_late_logins": False}),
    )


async def late_wire(node):
    late = node.services.logins._late
    before = len(late)
    wire = await Wire.to(node)
    await wire.ask(ApiVersionsRequest(), 0)
    await until(lambda: len(late) > before)
    return wire


def test_only_a_given_timeout_closes_a_late_login_in_any_case():
    assert not assembled_logins.login_rules(Settings()).closes_late_logins
    assert assembled_logins.login_rules(Settings(login_timeout_ms=4000)).closes_late_logins


@pytest.mark.parametrize("mechanism", PASSWORD_MECHANISMS)
async def test_a_client_that_pauses_during_its_login_gets_in(tmp_path, late_at_once, mechanism):
    async with node_with_logins(tmp_path) as node, await late_wire(node) as wire:
        assert (await log_in(wire, mechanism))[-1].error_code == 0
        assert await is_served(wire)
        assert not node.services.logins._late


async def test_a_late_login_ends_in_the_end(tmp_path, late_at_once, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.server.login.MAX_LATE_MS", 10)
    async with node_with_logins(tmp_path) as node, await Wire.to(node) as wire:
        assert await wire.is_closed_by_peer()
        assert node.metrics.connections_refused == {"login.timeout.ms": 1}


@pytest.mark.parametrize("limit", ["max_connections", "max_connections_per_ip", "MAX_WAITING"])
async def test_a_late_login_takes_nobodys_place(tmp_path, late_at_once, monkeypatch, limit):
    given = {limit: 3} if limit.islower() else {}
    monkeypatch.setattr(logins, "MAX_WAITING", 1000 if given else 2)
    async with node_with_logins(tmp_path, **given) as node, await Wire.to(node) as idle:
        await log_in(idle)

        async with await late_wire(node) as oldest, await late_wire(node) as other, await Wire.to(node) as newcomer:
            assert (await log_in(newcomer))[-1].error_code == 0
            assert await oldest.is_closed_by_peer()
            assert (await log_in(other))[-1].error_code == 0

        assert await is_served(idle)
        assert node.metrics.connections_refused == {"login.timeout.ms": 1}


async def test_failed_logins_are_slowed_counted_and_logged_without_flooding(
    virtual_time, tmp_path, caplog, monkeypatch
):
    monkeypatch.setattr(logins, "FAILURES_PER_S", 0.01)  # none is forgiven during the test
    async with node_with_logins(tmp_path, connection_failed_authentication_delay_ms=30) as node:
        service, began = node.services.logins, virtual_time.elapsed_s
        with pytest.raises(SaslAuthenticationFailed):
            await service.check_password("ada", "wrong", "guesser")
        assert virtual_time.elapsed_s - began >= 0.029
        assert "a login from guesser failed (PLAIN): wrong password for the user 'ada'" in caplog.text
        guesses = (service.check_token("wrong", "guesser") for _ in range(500))
        await asyncio.gather(*guesses, return_exceptions=True)
        assert sum(node.metrics.failed_logins.values()) == 501
        assert caplog.text.count("a login from") <= (virtual_time.elapsed_s - began + 1) * logins.LINES_PER_S
        began = virtual_time.elapsed_s
        assert await service.check_password("ada", PASSWORD, "guesser") == "User:ada"
        assert virtual_time.elapsed_s - began >= 0.299


@pytest.mark.parametrize("mechanism", PASSWORD_MECHANISMS)
async def test_a_right_password_is_held_back_for_less_than_the_time_for_a_login(tmp_path, mechanism, monkeypatch):
    monkeypatch.setattr(logins, "HELD_BACK_DELAYS", 1e6)  # without the cap, each wait would outlast the login
    monkeypatch.setattr(logins, "HELD_BACK_FRACTION", logins.HELD_BACK_FRACTION / 10)
    monkeypatch.setattr(logins, "FAILURES_PER_S", 0.01)
    async with node_with_logins(tmp_path, login_timeout_ms=10_000) as node:
        guesses = (node.services.logins.check_token("wrong", "127.0.0.1") for _ in range(2 * logins.FAILURE_BURST))
        await asyncio.gather(*guesses, return_exceptions=True)
        async with await Wire.to(node) as wire:
            assert (await log_in(wire, mechanism))[-1].error_code == 0
            assert await is_served(wire)


async def test_one_address_cannot_fill_the_queue_for_hashing(tmp_path, monkeypatch):
    monkeypatch.setattr(logins, "MAX_QUEUED", 8)
    async with node_with_logins(tmp_path) as node:
        check = node.services.logins.check_password
        attempts = [*(check("ada", "wrong", "guesser") for _ in range(20)), check("ada", PASSWORD, "owner")]
        *guesses, outcome = await asyncio.gather(*attempts, return_exceptions=True)
    assert outcome == "User:ada"
    assert [type(each) for each in guesses] == [SaslAuthenticationFailed] * 4 + [logins.TooManyLogins] * 16


async def test_random_bytes_in_a_login_neither_get_in_nor_break_anything(node, chance: random.Random, caplog):
    messages = [b"\0ada\0x", b"n,,n=ada,r=x", b"c=biws,r=x,p=AAAA", b"", chance.randbytes(30)]
    for _ in range(150):
        async with await Wire.to(node) as wire:
            version = chance.randint(0, 1)
            sent = bytearray(wire.frame(SaslHandshakeRequest(mechanism=chance.choice(PASSWORD_MECHANISMS)), version))
            for message in chance.choices(messages, k=3):
                framed = wire.frame(SaslAuthenticateRequest(auth_bytes=message), chance.randint(0, 2))
                sent += framed if version else len(message).to_bytes(4) + message
            sent[chance.randrange(len(sent))] = chance.randrange(256)
            wire.writer.write(sent + wire.frame(METADATA, 12))
            await wire.is_silent(0.003)
    await until(lambda: not node.listener.connections and not node.services.logins._queued.used)
    assert not node.metrics.logins
    assert node.metrics.requests[METADATA.SCHEMA.api_key] == 0
    assert [record.message for record in caplog.records if record.levelno >= logging.ERROR] == []


async def test_the_first_user_is_made_only_while_there_is_none(tmp_path, caplog):
    file, folder = tmp_path / "password", tmp_path / "data"
    from_file = {"first_password": None, "first_password_file": file}
    async with node_with_logins(folder, first_user=None, first_password=None):
        assert "nobody can log in" in caplog.text
    with pytest.raises(SettingError, match=r"first\.password\.file"):
        await Node(login_settings(folder, **from_file)).start()
    file.write_bytes(f"\ufeff{PASSWORD}\r\n".encode())
    async with node_with_logins(folder, **from_file) as node, Admin(node.bootstrap_servers, **ADA) as admin:
        await admin.set_user("bob", "secret")
        await admin.delete_user("ada")
    file.unlink()
    async with node_with_logins(folder, **from_file) as node:
        assert list(node.image.users.by_name) == ["bob"]


@pytest.mark.parametrize(
    ("given", "complaint"),
    [
        ({"first_password": None}, "exactly one of"),
        ({"first_user": None}, "exactly one of"),
        ({"sasl_enabled_mechanisms": "GSSAPI"}, "must be a list of"),
        ({"sasl_enabled_mechanisms": "OAUTHBEARER"}, "only signed tokens"),
    ],
)
async def test_settings_with_which_nobody_could_log_in_are_refused(tmp_path, given, complaint):
    with pytest.raises(SettingError, match=complaint):
        await Node(login_settings(tmp_path, **given)).start()


@pytest.mark.parametrize(
    ("listeners", "named"),
    [
        ("PLAINTEXT://127.0.0.1:1", None),
        ("PLAINTEXT://0.0.0.0:9", "0.0.0.0:9"),
        ("SASL_PLAINTEXT://0.0.0.0:1", None),
        ("SASL_PLAINTEXT://0.0.0.0:1,PLAINTEXT://localhost:9", "localhost:9"),
    ],
)
def test_a_node_names_a_port_that_is_open_to_other_machines_or_beside_a_login(tmp_path, caplog, listeners, named):
    from walrusmq.broker.assembly.port_security import describe_ports, report_open_ports

    report_open_ports(
        describe_ports(login_settings(tmp_path, listeners=listeners), {}, needs_secret=True, needs_node_tls=False)
    )
    said = [record.message.partition(": see")[0] for record in caplog.records]
    assert said == ([f"anybody who reaches {named} gets in without a login"] if named else [])
