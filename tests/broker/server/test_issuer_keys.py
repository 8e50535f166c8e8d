"""Which of an issuer's keys may sign a token, and when they are loaded again."""

import asyncio
import json
import threading
import time
from dataclasses import replace

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.nodes.logins import Issuer, login_settings
from support.waiting import PATIENCE_S

from walrusmq.broker.assembly.logins import login_rules
from walrusmq.broker.metadata.users import Users
from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.broker.server import tokens
from walrusmq.broker.server.logins import Logins
from walrusmq.broker.server.mechanisms import Refused
from walrusmq.broker.server.refused_clients import RefusedClients
from walrusmq.broker.server.tokens import FILE_PAUSE_S, URL_PAUSE_S, IssuerKeys, UnknownSigner, read_keys, verify
from walrusmq.certificates import make_certificates
from walrusmq.protocol.errors import SaslAuthenticationFailed
from walrusmq.runtime.timing import clocks

CLAIMS = {"sub": "ada", "aud": "shop", "iss": "tests", "exp": 2**33}


@pytest.fixture
def issuer(tmp_path):
    (tmp_path / "a folder").mkdir()
    return Issuer(tmp_path / "a folder")


@pytest.fixture
def rules_with(issuer, tmp_path):
    return lambda **given: login_rules(login_settings(tmp_path, **issuer.settings() | given))


@pytest.fixture
def rules(rules_with):
    return rules_with().tokens


def pem_of(public_key, form=PublicFormat.SubjectPublicKeyInfo):
    return public_key.public_bytes(Encoding.PEM, form).decode()


def jwk_of(issuer, **fields):
    return json.loads(issuer.key_set)["keys"][0] | fields


def key_set(*keys):
    return read_keys(json.dumps({"keys": keys}))


@pytest.mark.parametrize(
    ("new_key", "algorithms"),
    [
        (lambda: rsa.generate_private_key(65537, 2048), ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]),
        (lambda: ec.generate_private_key(ec.SECP384R1()), ["ES384"]),
        (lambda: ec.generate_private_key(ec.SECP521R1()), ["ES512"]),
        (ed25519.Ed25519PrivateKey.generate, ["EdDSA"]),
        (ed448.Ed448PrivateKey.generate, ["EdDSA"]),
    ],
    ids=["RSA", "P-384", "P-521", "Ed25519", "Ed448"],
)
def test_each_kind_of_key_signs_beside_another(issuer, rules, new_key, algorithms):
    key = new_key()
    keys = read_keys(pem_of(issuer.key.public_key()) + pem_of(key.public_key()))

    for algorithm in algorithms:
        assert verify(jwt.encode(CLAIMS, key, algorithm), keys, rules)[0] == "ada"


def test_keys_are_found_in_certificates_and_in_indented_text(tmp_path):
    strong = rsa.RSAPublicNumbers(65537, 2**2047 + 1).public_key()
    indented = "".join(f"  {line}\n\n" for line in pem_of(strong, PublicFormat.PKCS1).splitlines())
    make_certificates(tmp_path)

    keys = read_keys(indented + (tmp_path / "ca.pem").read_text())
    assert (len(keys), keys[0].key) == (2, strong)


def test_a_short_rsa_key_is_not_used():
    with pytest.raises(ValueError, match="RSA from 2048 bits"):
        read_keys(pem_of(rsa.RSAPublicNumbers(65537, 2**2046 + 1).public_key()))


@pytest.mark.parametrize("fields", [{"use": "enc"}, {"alg": "ES384"}, {"kid": "another"}])
def test_a_key_signs_only_what_its_issuer_meant_it_for(issuer, rules, tmp_path, fields):
    keys = key_set(jwk_of(issuer, **fields), jwk_of(Issuer(tmp_path)))

    with pytest.raises(UnknownSigner):
        verify(issuer.token(), keys, rules)


def test_a_token_without_a_key_id_is_tried_with_each_usable_key(issuer, rules, tmp_path):
    without_use = {name: value for name, value in jwk_of(issuer, alg="ES256").items() if name != "use"}
    keys = key_set(1, {"kty": "new"}, {"kty": "EC"}, jwk_of(Issuer(tmp_path)), without_use)

    assert verify(jwt.encode(CLAIMS, issuer.key, "ES256"), keys, rules)[0] == "ada"


def test_the_keys_of_a_set_are_limited(issuer, monkeypatch):
    monkeypatch.setattr(tokens, "MAX_KEYS", 2)
    assert [key.id for key in key_set(*(jwk_of(issuer, kid=name) for name in "abc"))] == ["a", "b"]


@pytest.mark.parametrize(
    ("given", "claims", "outcome"),
    [
        ({"sub_claim_name": "email"}, {"email": "a@b"}, "a@b"),
        ({"sub_claim_name": "email"}, {}, "lacks the claim email"),
        ({"sub_claim_name": "email"}, {"email": 7}, "isn't a name"),
        ({}, {"sub": " "}, "isn't a name"),
        ({"expected_audience": "other, shop"}, {}, "ada"),
        ({"expected_audience": ""}, {"aud": None}, "ada"),
        ({"expected_audience": "other"}, {}, "audience"),
        ({"expected_issuer": ""}, {"iss": "anybody"}, "ada"),
        ({"clock_skew_seconds": 10**9}, {"nbf": time.time() + 10**8}, "ada"),
        ({"clock_skew_seconds": -(10**9)}, {"nbf": time.time()}, "ada"),
        ({}, {"nbf": "1"}, "isn't a number"),
        ({}, {"iat": True}, "isn't a number"),
    ],
)
def test_the_settings_decide_which_claims_count(issuer, rules_with, given, claims, outcome):
    rules = rules_with(**{f"sasl_oauthbearer_{name}": value for name, value in given.items()}).tokens
    try:
        found = verify(issuer.token(**claims), read_keys(issuer.key_set), rules)[0]
    except Refused as refusal:
        found = str(refusal)

    assert outcome in found


@pytest.fixture
def pass_time(monkeypatch):
    """Stops the keys' clock, and gives a function that moves it."""
    steps_s = []
    monkeypatch.setattr(clocks, "steady_s", lambda: sum(steps_s))
    monkeypatch.setattr(tokens, "LOAD_TIMEOUT_S", PATIENCE_S)
    return steps_s.append


@pytest.fixture
async def logins(rules_with, pass_time):
    logins = Logins(rules_with(), Users, new_metrics(), RefusedClients(time.monotonic))
    await logins.start()
    yield logins
    await logins.stop()


async def gets_in(logins, token):
    try:
        return await logins.check_token(token, "here") == "User:ada"
    except SaslAuthenticationFailed:
        return False


async def test_a_key_that_was_taken_out_of_its_file_stops_working_by_itself(issuer, logins, pass_time):
    successor = Issuer(issuer.file.parent, "two")
    assert await gets_in(logins, issuer.token())

    pass_time(FILE_PAUSE_S)
    assert [await gets_in(logins, each.token()) for each in (issuer, successor)] == [False, True]


def test_a_file_may_be_named_by_its_plain_path(issuer, rules):
    file = issuer.file.rename(issuer.file.with_name("100%25#1.json"))
    keys = IssuerKeys(replace(rules, keys_location=str(file)))
    keys.load()
    assert [key.id for key in keys.keys] == ["one"]


async def test_tokens_are_refused_once_their_mechanism_is_switched_off(issuer, logins):
    logins.rules = replace(logins.rules, mechanisms=("PLAIN",))
    assert not await gets_in(logins, issuer.token())


async def test_a_damaged_file_keeps_the_keys_and_is_reported_once_each_time(issuer, logins, pass_time, caplog):
    for text, works, warnings in [
        ("{", True, 1),
        ("{", True, 1),
        (issuer.key_set, True, 1),
        ("{", True, 2),
        ("{}", True, 3),
        ('{"error": "try later"}', True, 3),
        ("", True, 3),
        (f"\n {issuer.key_set}", True, 3),
        ('{"keys": []}', False, 4),
    ]:
        issuer.file.write_text(text)
        pass_time(FILE_PAUSE_S)
        assert (await gets_in(logins, issuer.token()), caplog.text.count("can't be loaded")) == (works, warnings), text
    assert "so all tokens are refused" in caplog.text


@pytest.fixture
def fetches(issuer, monkeypatch):
    """One entry for each time that keys are asked for at a URL. No connection is made."""
    fetches = []
    monkeypatch.setattr(IssuerKeys, "_fetch", lambda _: fetches.append(None) or issuer.key_set)
    return fetches


@pytest.mark.parametrize(("refresh_s", "pause_s"), [(3600, URL_PAUSE_S), (2, 2)])
async def test_a_url_is_asked_again_only_after_a_pause(rules_with, fetches, pass_time, refresh_s, pause_s):
    rules = rules_with(sasl_oauthbearer_jwks_endpoint_refresh_ms=refresh_s * 1000).tokens
    keys = IssuerKeys(replace(rules, keys_location="HTTPS://127.0.0.1/keys"))
    for step_s, count in ((0, 1), (pause_s - 1, 1), (1, 2)):
        pass_time(step_s)
        await keys.reload()
        assert len(fetches) == count

    pass_time(refresh_s - 1)
    assert not keys.is_old
    pass_time(1)
    assert keys.is_old


async def test_a_load_that_hangs_holds_up_no_login_for_long_and_gets_no_company(rules, pass_time, monkeypatch):
    keys, may_go_on, threads = IssuerKeys(rules), threading.Event(), []

    def hang():
        threads.append(threading.current_thread())
        may_go_on.wait(PATIENCE_S)

    monkeypatch.setattr(keys, "load", hang)
    monkeypatch.setattr(tokens, "LOAD_TIMEOUT_S", 0.001)
    for _ in range(2):
        await keys.reload()
        assert not keys._loading.done()
        pass_time(3600)

    may_go_on.set()
    await asyncio.wrap_future(keys._loading)
    assert [thread.daemon for thread in threads] == [True]
