"""What becomes of a login whose time is up, and which connection makes room for a new one."""

import asyncio
import threading
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from support.nodes.embedded import Wire
from support.nodes.logins import PASSWORD, log_in, node_with_logins
from support.waiting import PATIENCE_S, until

from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest
from walrusmq.protocol.scram import Credential

IN_TIME_MS = -60_000
BUSY_MS = 1000


@pytest.fixture
async def node(tmp_path):
    async with node_with_logins(tmp_path) as node:
        yield node


@pytest.fixture
def logins(node):
    return node.services.logins


@pytest.fixture
async def connect(node):
    """Opens a connection that sends one request. Returns its wire, and the node's login for it."""

    async def connect():
        known = set(node.listener.connections)
        wire = await stack.enter_async_context(await Wire.to(node))
        await wire.ask(ApiVersionsRequest(), 0)
        (connection,) = set(node.listener.connections) - known
        return wire, connection.login

    async with AsyncExitStack() as stack:
        yield connect


@pytest.fixture
def waiting_from(connect, logins):
    """Opens a connection that counts as coming from a given host, and returns its login."""

    async def waiting_from(host):
        _, login = await connect()
        logins.end_waiting(login)
        login.host = host
        logins.begin_waiting(login)
        return login

    return waiting_from


def ring(login, lag_ms=IN_TIME_MS):
    """Fire a login's timer now, as if it had been due ``lag_ms`` ago."""
    login._set_timer(-lag_ms)
    login._timer.cancel()
    login._time_is_up()


def closed(*logins):
    return [login.connection.is_closing for login in logins]


async def test_a_given_timeout_closes_a_login_and_counts_it_once(node, connect):
    _, login = await connect()

    ring(login)
    assert login.connection.is_closing

    login.time_out()
    assert node.metrics.connections_refused == {"login.timeout.ms": 1}


async def test_otherwise_a_login_is_late_first_and_is_closed_the_second_time(connect, logins):
    logins.rules = replace(logins.rules, closes_late_logins=False)
    _, login = await connect()

    ring(login)
    assert not login.connection.is_closing

    ring(login)
    assert login.connection.is_closing
    assert not logins.close_late()


async def test_a_busy_node_gives_more_time_only_while_the_login_advances(connect):
    wire, login = await connect()
    ring(login, BUSY_MS)
    assert not login.connection.is_closing
    assert login.limited_ms(600_000) == pytest.approx(60_000, abs=30_000)

    await wire.ask(ApiVersionsRequest(), 0)
    ring(login, BUSY_MS)
    assert not login.connection.is_closing

    ring(login, BUSY_MS)
    assert login.connection.is_closing


async def test_a_login_is_not_closed_while_its_password_is_checked(connect, monkeypatch):
    may_go_on = threading.Event()
    monkeypatch.setattr(Credential, "has_password", lambda _, given: may_go_on.wait(PATIENCE_S) and given == PASSWORD)
    wire, login = await connect()
    logging_in = asyncio.create_task(log_in(wire))
    await until(lambda: login._checking)

    ring(login)
    may_go_on.set()
    assert (await logging_in)[-1].error_code == 0


async def test_a_scram_login_that_stops_halfway_runs_out_of_time(connect):
    wire, login = await connect()
    await wire.ask(SaslHandshakeRequest(mechanism="SCRAM-SHA-256"), 1)
    await wire.ask(SaslAuthenticateRequest(auth_bytes=b"n,,n=ada,r=x"), 2)

    ring(login)
    assert login.connection.is_closing


async def test_a_session_has_no_timer_until_it_has_a_lifetime_and_stays_open_when_it_expires(connect):
    _, login = await connect()
    login.connection.admit("User:ada")
    assert (login.is_valid, login.limited_ms(600_000)) == (True, 600_000)

    ring(login)
    assert (login.is_valid, login.connection.is_closing) == (False, False)


async def test_only_a_late_login_of_the_full_port_or_host_makes_room(waiting_from, logins):
    a, b, c, d = [await waiting_from(host) for host in "abcd"]
    assert not logins.close_late()
    for login in (a, b, c, d):
        logins.mark_late(login)

    assert not logins.close_late({a.connection}, "b")
    assert logins.close_late(host="c")
    assert logins.close_late({d.connection})
    assert closed(a, b, c, d) == [False, False, True, True]

    assert logins.close_late()
    assert closed(a, b) == [True, False]


async def test_without_a_late_login_the_host_with_the_most_loses_its_oldest(waiting_from, logins, monkeypatch):
    few = [await waiting_from("few") for _ in range(2)]
    many = [await waiting_from("many") for _ in range(4)]
    logins.end_waiting(many.pop())
    monkeypatch.setattr("walrusmq.broker.server.logins.MAX_WAITING", 6)

    last = await waiting_from("another")
    assert not any(closed(*few, *many))

    newcomer = await waiting_from("yet another")
    assert closed(*many) == [True, False, False]
    assert not any(closed(*few, last, newcomer))

    logins.mark_late(last)
    await waiting_from("one more")
    assert last.connection.is_closing
    assert not any(closed(*few, *many[1:], newcomer))


async def test_a_host_is_counted_by_its_waiting_logins_and_forgotten_with_the_last(waiting_from, logins):
    three = [await waiting_from("host") for _ in range(3)]
    assert logins._waiting_counts == {"host": 3}

    logins.end_waiting(three[0])
    assert logins._waiting_counts == {"host": 2}

    for login in three:
        logins.end_waiting(login)
    assert (logins._waiting, dict(logins._waiting_counts), logins._waiting_total) == ({}, {}, 0)
