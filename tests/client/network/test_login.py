"""The clients' logins: against Apache Kafka, and renewed against WalrusMQ."""

import asyncio
import secrets
import ssl
import subprocess
from collections.abc import Iterator
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import confluent_kafka.admin as confluent
import pytest
from faststream.security import SASLScram512
from support.external.apache_kafka import running_kafka
from support.nodes.logins import PASSWORD, Issuer, node_with_logins
from support.processes.broker_process import free_address
from support.waiting import until

from walrusmq.client import Admin, ConnectError, Consumer, Producer
from walrusmq.client.login import Login, LoginFailed, NoToken
from walrusmq.faststream import WalrusBroker

ADA = {"sasl_plain_username": "ada", "sasl_plain_password": "oysters"}
SECURED = """
listeners=PLAINTEXT://{{address}},CONTROLLER://{{controller}},SASL_SSL://{tls},SASL_PLAINTEXT://{clear}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT
ssl.keystore.type=PEM
ssl.keystore.location={pem}
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config={modules}.plain.PlainLoginModule required user_ada="oysters";
listener.name.sasl_ssl.plain.sasl.jaas.config={modules}.plain.PlainLoginModule required user_ada="oysters";
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={modules}.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={modules}.scram.ScramLoginModule required;
"""


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    folder = tmp_path_factory.mktemp("secured")
    tls, clear, pem = free_address(), free_address(), folder / "broker.pem"
    command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout -"
    pem.write_bytes(subprocess.check_output(command.split()))
    properties = SECURED.format(tls=tls, clear=clear, pem=pem, modules="org.apache.kafka.common.security")
    with running_kafka(folder, properties) as address:
        admin = confluent.AdminClient({"bootstrap.servers": address})
        for mechanism in (confluent.ScramMechanism.SCRAM_SHA_256, confluent.ScramMechanism.SCRAM_SHA_512):
            user = confluent.UserScramCredentialUpsertion(
                "ada", confluent.ScramCredentialInfo(mechanism, 4096), b"oysters"
            )
            admin.alter_user_scram_credentials([user])["ada"].result(60)
        yield SimpleNamespace(open=address, tls=tls, clear=clear, trust=ssl.create_default_context(cafile=pem))


@pytest.mark.soak
@pytest.mark.timeout(300)
@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
async def test_only_the_right_password_gets_in(secured: SimpleNamespace, mechanism: str, topic: str) -> None:
    how, value = {**ADA, "sasl_mechanism": mechanism, "ssl_context": secured.trust}, secrets.token_bytes(900_000)
    async with Producer(secured.tls, **how) as producer, Consumer(secured.tls, topic, group=topic, **how) as consumer:
        await producer.send(topic, value)
        assert (await consumer.getone()).value == value
    with pytest.raises(ConnectError, match="check sasl_plain_username and sasl_plain_password"):
        await Admin(secured.tls, **how | {"sasl_plain_password": "wrong"}).start()


@pytest.mark.soak
async def test_each_mistake_has_its_own_error(secured: SimpleNamespace) -> None:
    for address, how, reason, advice in [
        (secured.clear, {}, "login", "pass sasl_plain_username"),
        (secured.clear, {**ADA, "sasl_mechanism": "SCRAM-SHA-256"}, "login", "set sasl_mechanism to PLAIN"),
        (secured.open, ADA, "login", "doesn't accept logins"),
        (secured.tls, ADA, "tls", "ssl_context="),
        (secured.tls, {"ssl_context": ssl.create_default_context()}, "tls", "load its CA"),
        (secured.open, {"ssl_context": secured.trust}, "tls", "leave ssl_context out"),
    ]:
        with pytest.raises(ConnectError, match=advice) as raised:
            await Admin(address, **how).start()
        assert raised.value.reason == reason


@pytest.mark.soak
async def test_faststream_logs_in(secured: SimpleNamespace, topic: str) -> None:
    async with WalrusBroker(secured.tls, security=SASLScram512("ada", "oysters", ssl_context=secured.trust)) as broker:
        assert (await broker.publish("hello", topic)).offset == 0


async def test_a_broker_without_logins_or_tls_says_so(bootstrap: str) -> None:
    with pytest.raises(ConnectError, match="doesn't accept logins"):
        await Admin(bootstrap, **ADA).start()
    with pytest.raises(ConnectError, match="leave ssl_context out"):
        await Admin(bootstrap, ssl_context=ssl.create_default_context()).start()


@pytest.mark.parametrize(
    ("challenge", "complaint"),
    [
        (b"nonsense", "malformed"),
        (b"r=replayed,s=c2FsdA==,i=4096", "unsafe"),
        (b"r=NONCE1,s=c2FsdA==,i=1", "unsafe"),
        (b"r=NONCE1,s=c2FsdA==,i=4096", "impostor"),
    ],
)
async def test_scram_rejects_an_impostor_broker(challenge: bytes, complaint: str) -> None:
    async def pretend(message: bytes) -> bytes:
        return b"v=AAAA" if b",p=" in message else challenge.replace(b"NONCE", message.partition(b",r=")[2])

    with pytest.raises(LoginFailed, match=complaint):
        await Login("SCRAM-SHA-256", "ada", "oysters").run(pretend)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((None, None, None, None), None),
        ((None, None, None, "token"), Login("OAUTHBEARER", "", "", "token")),
        ((None, "ada", "oysters", "token"), "go together"),
        (("PLAIN", None, None, None), None),
        (("PLAIN", None, None, "token"), Login("OAUTHBEARER", "", "", "token")),
        (("OAUTHBEARER", None, None, "token"), Login("OAUTHBEARER", "", "", "token")),
        (("PLAIN", "ada", "oysters", None), Login("PLAIN", "ada", "oysters")),
        (("SCRAM-SHA-512", "ada", "oysters", None), Login("SCRAM-SHA-512", "ada", "oysters")),
        (("plain", "ada", "oysters", None), "must be one of"),
        (("PLAIN", "ada", "oysters", "token"), "go together"),
        (("SCRAM-SHA-256", None, None, "token"), "go together"),
        (("OAUTHBEARER", "ada", "oysters", None), "go together"),
        (("PLAIN", "ada", None, None), "needs both"),
        (("PLAIN", None, "oysters", None), "needs both"),
        (("PLAIN", "ada", "", None), "needs both"),
        (("SCRAM-SHA-256", None, None, None), "needs both"),
    ],
)
def test_the_arguments_give_a_whole_login_or_none(arguments, expected) -> None:
    if isinstance(expected, str):
        with pytest.raises(ValueError, match=expected):
            Login.of(*arguments)
    else:
        assert Login.of(*arguments) == expected


async def test_without_tls_a_password_is_sent_only_if_the_program_asks_for_plain(tmp_path) -> None:
    ada = {"sasl_plain_username": "ada", "sasl_plain_password": PASSWORD}
    async with node_with_logins(tmp_path / "usual") as node, Admin(node.bootstrap_servers, **ada):
        assert {mechanism for (mechanism,), count in node.metrics.logins.items() if count} == {"SCRAM-SHA-256"}

    async with node_with_logins(tmp_path / "plain", sasl_enabled_mechanisms="PLAIN") as node:
        with pytest.raises(ConnectError, match=r"set sasl_mechanism to PLAIN \(without TLS, PLAIN shows the password"):
            await Admin(node.bootstrap_servers, **ada).start()
        assert not node.metrics.logins["PLAIN",]

        async with Admin(node.bootstrap_servers, sasl_mechanism="PLAIN", **ada):
            assert node.metrics.logins["PLAIN",]


def test_with_tls_the_default_is_plain_which_hosted_brokers_require() -> None:
    assert Admin(ssl_context=ssl.create_default_context(), **ADA)._cluster.login.mechanism == "PLAIN"


async def fresh_token() -> str:
    return "abc"


@pytest.mark.parametrize(
    ("tokens", "more"),
    [
        (" abc\n", b""),
        (lambda: "abc", b""),
        (fresh_token, b""),
        (lambda: fresh_token(), b""),
        (SimpleNamespace(token=fresh_token, extensions=lambda: {"pool": "7"}), b"pool=7\1"),
    ],
)
async def test_each_kind_of_provider_gives_the_message_of_the_rfc(tokens, more) -> None:
    exchange = AsyncMock(return_value=b"")
    await Login.of("OAUTHBEARER", None, None, tokens).run(exchange)
    exchange.assert_awaited_once_with(b"n,,\1auth=Bearer abc\1" + more + b"\1")


@pytest.mark.parametrize(
    ("tokens", "kind", "message"),
    [
        ("two words", LoginFailed, "the token isn't one word of ASCII text; check sasl_oauth_token_provider"),
        (lambda: b"abc", LoginFailed, "the token isn't one word of ASCII text; check sasl_oauth_token_provider"),
        (Mock([], side_effect=OSError("down")), NoToken, "there is no token to log in with: down"),
        ("abc", LoginFailed, "the broker refused the token: expired"),
    ],
)
async def test_a_token_that_is_missing_or_refused_says_why(tokens, kind, message) -> None:
    with pytest.raises(LoginFailed) as raised:
        await Login.of("OAUTHBEARER", None, None, tokens).run(AsyncMock(return_value=b"expired"))
    assert (type(raised.value), str(raised.value)) == (kind, message)


async def test_scram_follows_the_example_of_its_rfc(monkeypatch) -> None:
    """RFC 7677, section 3."""
    nonces = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    answers = [nonces + b",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096", b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=,x=y"]
    exchange = AsyncMock(side_effect=answers)
    monkeypatch.setattr(secrets, "token_hex", lambda _: "rOprNGfwEbeRWgbNEkqO")

    await Login("SCRAM-SHA-256", "user", "pencil").run(exchange)
    assert [call.args[0] for call in exchange.await_args_list] == [
        b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
        b"c=biws," + nonces + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
    ]


@pytest.mark.parametrize(
    ("mechanism", "start"), [("PLAIN", b"\0a=b,\xff\0oysters"), ("SCRAM-SHA-256", b"n,,n=a=3Db=2C\xff,r=")]
)
async def test_any_user_name_can_be_sent(mechanism, start) -> None:
    exchange = AsyncMock(side_effect=LoginFailed)
    with pytest.raises(LoginFailed):
        await Login(mechanism, "a=b,\udcff", "oysters").run(exchange)
    assert exchange.await_args.args[0].startswith(start)


def make_renewals_due(client) -> list:
    connections = list(client._cluster._connections.values())
    for each in connections:
        each._session = each._session._replace(renew_at=0)
    return connections


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-512"])
async def test_a_session_is_renewed_on_its_connection_and_requests_keep_their_order(tmp_path, mechanism) -> None:
    how = {"sasl_plain_username": "ada", "sasl_plain_password": PASSWORD, "sasl_mechanism": mechanism}
    async with (
        node_with_logins(tmp_path, connections_max_reauth_ms=3_600_000) as node,
        Producer(node.bootstrap_servers, **how) as producer,
        Admin(node.bootstrap_servers, **how) as admin,
    ):
        await producer.send("t", b"first")
        opened, logins = node.metrics.connections_opened, node.metrics.logins[mechanism,]
        for each in node.listener.connections:
            each.login._time_is_up()
        make_renewals_due(producer)
        sent = await asyncio.gather(*(producer.send("t", bytes(100_000)) for _ in range(20)))
        assert [each.offset for each in sent] == list(range(1, 21))
        make_renewals_due(admin)
        await admin.set_user("ada", "another")
        assert (node.metrics.connections_opened, node.metrics.logins[mechanism,]) == (opened, logins + 2)
        make_renewals_due(admin)
        with pytest.raises(ConnectError, match="Invalid username or password"):
            await admin.list_topics()


async def test_each_login_asks_the_token_provider_and_outlasts_its_failure(tmp_path) -> None:
    issuer, calls = Issuer(tmp_path), []

    def provide() -> str:
        calls.append(None)
        if len(calls) == 2:
            raise OSError("the issuer is down")
        return issuer.token()

    async with node_with_logins(tmp_path / "data", **issuer.settings()) as node:
        async with Admin(node.bootstrap_servers, sasl_oauth_token_provider=provide) as admin:
            make_renewals_due(admin)
            assert (await admin.list_topics(), len(calls)) == ([], 3)
        await until(lambda: not node.listener.connections)
    with pytest.raises(ValueError, match="go together"):
        Admin(sasl_mechanism="OAUTHBEARER")
