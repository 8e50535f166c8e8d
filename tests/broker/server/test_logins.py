"""The checks of passwords, without a node: what is remembered, what waits, what is delayed, and what the log says."""

import asyncio
import threading
import time
from dataclasses import replace

import pytest
from support.timing.virtual_time import with_skipped_waits
from support.waiting import PATIENCE_S, until

from walrusmq.broker.assembly.logins import login_rules
from walrusmq.broker.metadata.users import Users
from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.server import logins as logins_module
from walrusmq.broker.server.logins import FAILURE_BURST, FAILURES_PER_S, Logins, TooManyLogins
from walrusmq.broker.server.mechanisms import Refused, ScramExchange
from walrusmq.broker.server.refused_clients import USUAL_ATTEMPTS, RefusedClients
from walrusmq.broker.settings import Settings
from walrusmq.client.login import Login
from walrusmq.protocol.errors import SaslAuthenticationFailed
from walrusmq.protocol.scram import Credential, ScramMechanism

SHA_256, SHA_512 = ScramMechanism


def give(users, name, password, *kinds):
    for kind in kinds:
        users.put(name, Credential.of_salted(kind, 1, b"salt", kind.hash_password(password, b"salt", 1)))


@pytest.fixture
def users():
    users = Users(b"key")
    give(users, "ada", "right", SHA_256, SHA_512)
    return users


@pytest.fixture
def refused():
    return RefusedClients(time.monotonic)


@pytest.fixture
def logins(users, refused, monkeypatch):
    monkeypatch.setattr(logins_module, "MAX_QUEUED", 4)
    logins = Logins(replace(login_rules(Settings()), failure_delay_ms=0), lambda: users, new_metrics(), refused)
    yield logins
    logins._thread.stop()


def change(logins, **rules):
    logins.rules = replace(logins.rules, **rules)


async def gets_in(logins, password, name="ada", host="here"):
    try:
        return await logins.check_password(name, password, host) == f"User:{name}"
    except SaslAuthenticationFailed:
        return False


class HeldHashing:
    """Notes the passwords that are hashed, and holds the thread until ``may_go_on`` is set."""

    def __init__(self, logins):
        self._logins = logins
        self.passwords = []
        self.may_go_on = threading.Event()

    async def begin(self, password, host="here"):
        """Begin a login, and return its task once the thread is busy."""
        task = asyncio.create_task(gets_in(self._logins, password, host=host))
        await asyncio.sleep(0)
        await until(lambda: self.passwords)
        return task


@pytest.fixture
def hashing(logins, monkeypatch):
    held, has_password = HeldHashing(logins), Credential.has_password

    def hold(credential, password):
        if credential.mechanism is SHA_256:
            held.passwords.append(password)
        return held.may_go_on.wait(PATIENCE_S) and has_password(credential, password)

    monkeypatch.setattr(Credential, "has_password", hold)
    yield held
    held.may_go_on.set()


async def test_a_remembered_password_lets_in_no_other_password_and_no_other_user(logins, users):
    give(users, "bob", "his own", SHA_256)
    assert await gets_in(logins, "right")

    assert not await gets_in(logins, "wrong")
    assert not await gets_in(logins, "right", "bob")
    assert not await gets_in(logins, "right", "nobody")


async def test_a_remembered_password_follows_the_users_credentials(logins, users):
    assert await gets_in(logins, "right")

    give(users, "ada", "right", SHA_256)
    assert await gets_in(logins, "right")

    give(users, "ada", "new", SHA_512)
    assert [await gets_in(logins, each) for each in ("right", "new")] == [False, True]


async def test_a_password_that_changes_while_it_is_checked_is_refused(logins, users, hashing):
    login = await hashing.begin("right")
    give(users, "ada", "new", SHA_256, SHA_512)
    hashing.may_go_on.set()

    assert not await login


async def test_a_remembered_password_does_not_wait_behind_guesses(logins, hashing):
    hashing.may_go_on.set()
    assert await gets_in(logins, "right")
    hashing.may_go_on.clear()

    guesses = [await hashing.begin("wrong") for _ in range(2)]
    assert await gets_in(logins, "right")

    hashing.may_go_on.set()
    assert await asyncio.gather(*guesses) == [False, False]


async def test_a_full_queue_is_reported_and_has_room_again_afterwards(logins, hashing, caplog):
    guesses = [await hashing.begin("wrong") for _ in range(2)]
    with pytest.raises(TooManyLogins):
        await gets_in(logins, "right")
    assert logins.metrics.connections_refused == {"too_many_logins": 1}
    assert caplog.messages == ["a login from here wasn't checked: 2 others from there are waiting"]

    hashing.may_go_on.set()
    await asyncio.gather(*guesses)
    assert await gets_in(logins, "right")


async def test_the_password_of_a_client_that_has_left_is_not_hashed(logins, hashing):
    first, left = await hashing.begin("first"), await hashing.begin("left")
    left.cancel()
    hashing.may_go_on.set()

    assert not await first
    assert await gets_in(logins, "right")
    assert hashing.passwords == ["first", "right"]


async def test_addresses_take_turns_and_many_logins_with_one_password_hash_it_once(logins, monkeypatch):
    hashed, turns, has_password = [], threading.Semaphore(0), Credential.has_password

    def in_turn(credential, password):
        if credential.mechanism is SHA_256:
            hashed.append(password)
            turns.acquire(timeout=PATIENCE_S)
        return has_password(credential, password)

    monkeypatch.setattr(Credential, "has_password", in_turn)
    logins._queued = FairBudget(100)
    guesses = asyncio.gather(*(gets_in(logins, "wrong", host="guesser") for _ in range(6)))
    first, second = (asyncio.create_task(gets_in(logins, "right")) for _ in range(2))

    for count in range(1, 8):
        await until(lambda: len(hashed) == count)  # noqa: B023
        if "right" in hashed[:-1]:
            assert await first
        turns.release()

    assert hashed.index("right") <= 2
    await until(second.done)
    assert (second.result(), any(await guesses), hashed.count("right")) == (True, False, 1)


async def test_a_stop_waits_for_the_checks_that_have_begun_and_ends_the_thread(logins, hashing):
    others = set(threading.enumerate())
    checks = [await hashing.begin(each) for each in ("wrong", "right")]
    stopping = asyncio.create_task(logins.stop())
    await asyncio.sleep(0)
    assert not stopping.done()

    hashing.may_go_on.set()
    await until(stopping.done)
    assert await asyncio.gather(*checks) == [False, True]
    await until(lambda: not any("logins" in thread.name for thread in set(threading.enumerate()) - others))


@pytest.mark.parametrize(
    ("mechanisms", "accepted"),
    [
        (("PLAIN",), ["newer"]),
        (("PLAIN", "SCRAM-SHA-256"), ["older"]),
        (("OAUTHBEARER", "SCRAM-SHA-512"), ["newer"]),
        (("OAUTHBEARER",), []),
    ],
)
async def test_the_enabled_mechanisms_decide_which_password_counts(logins, users, mechanisms, accepted):
    give(users, "ada", "older", SHA_256)
    give(users, "ada", "newer", SHA_512)
    change(logins, mechanisms=mechanisms)

    assert [each for each in ("older", "newer") if await gets_in(logins, each)] == accepted


@pytest.mark.parametrize("is_scram", [False, True])
@pytest.mark.parametrize(
    ("name", "logged"),
    [
        ("ada", "wrong password for the user 'ada'"),
        ("bob", "the user 'bob' has no credential for this mechanism"),
        ("eve", "there is no such user"),
    ],
)
async def test_only_the_log_says_what_is_wrong_with_a_login(logins, users, is_scram, name, logged):
    users.put("ada", Credential.of_password(SHA_256, "right"))
    give(users, "bob", "wrong", SHA_512)
    change(logins, mechanisms=("PLAIN", "SCRAM-SHA-256"))
    exchanges = []

    async def exchange(message):
        if exchanges:
            return logins.scram_grant(exchanges[0], message)[1]
        exchanges.append(ScramExchange(message))
        return exchanges[0].challenge(logins.credential_or_decoy(name, SHA_256), b"nonce")

    attempt = (
        Login("SCRAM-SHA-256", name, "wrong").run(exchange) if is_scram else logins.password_grant(name, "wrong", "")
    )
    with pytest.raises(Refused, match=r"^Invalid username or password$") as raised:
        await attempt
    assert raised.value.logged == logged


async def test_failures_are_counted_from_zero_and_a_client_that_keeps_failing_is_listed(logins, refused):
    assert dict(logins.metrics.failed_logins) == {(name,): 0 for name in logins.rules.mechanisms}

    for _ in range(USUAL_ATTEMPTS):
        await gets_in(logins, "wrong")
    assert [(client.host, client.why) for client in refused.find_lasting()] == [
        ("here", "its login failed (PLAIN): wrong password for the user 'ada'")
    ]


async def wait_s(logins, host, *, is_right, check_s=0.0):
    """How long an attempt waits for its answer."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    try:
        async with logins.attempt("PLAIN", host):
            await asyncio.sleep(check_s)
            if not is_right:
                raise Refused("wrong")
    except SaslAuthenticationFailed:
        assert not is_right
    return round(loop.time() - began_s, 6)


async def guess(logins, count):
    await asyncio.gather(*(wait_s(logins, "guesser", is_right=False) for _ in range(count)))


@with_skipped_waits
async def test_a_refusal_takes_the_same_time_however_long_its_check_took(logins):
    change(logins, failure_delay_ms=100)

    assert [await wait_s(logins, "here", is_right=False, check_s=each) for each in (0, 0.06)] == [0.1, 0.1]
    assert await wait_s(logins, "here", is_right=True) == 0


@with_skipped_waits
async def test_only_an_address_with_a_burst_of_failures_is_held_back(logins):
    change(logins, failure_delay_ms=1, timeout_ms=60_000)
    await asyncio.sleep(3600)  # a quiet time earns no larger burst

    await guess(logins, FAILURE_BURST)
    assert await wait_s(logins, "guesser", is_right=True) == 0

    await guess(logins, 2)
    assert [await wait_s(logins, host, is_right=True) for host in ("guesser", "other")] == [0.01, 0]
    assert await wait_s(logins, "guesser", is_right=False) == 0.011

    change(logins, timeout_ms=20)
    assert await wait_s(logins, "guesser", is_right=True) == 0.005


@with_skipped_waits
async def test_any_number_of_failures_is_forgiven_soon(logins):
    change(logins, failure_delay_ms=1)
    await guess(logins, 10 * FAILURE_BURST)

    await asyncio.sleep(0.9 * FAILURE_BURST / FAILURES_PER_S)
    assert await wait_s(logins, "guesser", is_right=True) > 0

    await asyncio.sleep(0.1 * FAILURE_BURST / FAILURES_PER_S)
    assert await wait_s(logins, "guesser", is_right=True) == 0
