"""Each client library logs in with each mechanism, with and without TLS, and with a certificate."""

import asyncio
import time
import uuid

import aiokafka
import aiokafka.abc
import aiokafka.errors
import confluent_kafka
import confluent_kafka.admin
import kafka
import kafka.errors
import pytest
from support.nodes.logins import PASSWORD, PASSWORD_MECHANISMS, Issuer
from support.waiting import PROCESS_PATIENCE_S, eventually

import walrusmq.blocking
import walrusmq.client
from walrusmq.testing.nodes.local_broker import LocalBroker

pytestmark = pytest.mark.medium

try:
    from kafka.net.sasl.oauth import AbstractTokenProvider
except ImportError:  # before version 3
    from kafka.sasl.oauth import AbstractTokenProvider

USERS = {"ada": PASSWORD, "a=b,c": 'pä"ss\\ ,=word'}


class Refusal(Exception):
    """The library has reported that its login was refused."""


def with_confluent(config, topic, token, keep_on):
    errors = []

    def note(error):
        """A session that it renews too late costs it the connection, and it makes a new one."""
        if error.code() not in (confluent_kafka.KafkaError._TRANSPORT, confluent_kafka.KafkaError._ALL_BROKERS_DOWN):
            errors.append(error)

    tokens = {"oauth_cb": lambda _: (token, time.time() + 600)} if token else {}
    producer = confluent_kafka.Producer({**config, **tokens, "error_cb": note, "log_level": 0, "linger.ms": 0})
    while not errors and keep_on():
        producer.produce(topic, b"x")
        eventually(lambda: not producer.flush(0.02) or errors)
    producer.purge()
    producer = None  # else the traceback would keep it connecting
    if errors:
        raise (Refusal if errors[0].code() == confluent_kafka.KafkaError._AUTHENTICATION else OSError)(errors)


def with_kafka_python(config, topic, token, keep_on):
    provider = type("Provider", (AbstractTokenProvider,), {"token": lambda _: token})()
    producer = kafka.KafkaProducer(**config, sasl_oauth_token_provider=provider)
    try:
        while keep_on():
            producer.send(topic, b"x").get(PROCESS_PATIENCE_S)
    finally:
        producer.close()


def with_aiokafka(config, topic, token, keep_on):
    class Provider(aiokafka.abc.AbstractTokenProvider):
        async def token(self):
            return token

    async def send():
        producer = aiokafka.AIOKafkaProducer(**config, sasl_oauth_token_provider=Provider())
        try:
            await producer.start()
            while keep_on():
                await producer.send_and_wait(topic, b"x")
        except aiokafka.errors.KafkaError as error:
            raise Refusal from error
        finally:
            await producer.stop()

    asyncio.run(send())


def with_ours(config, topic, token, keep_on):
    try:
        with walrusmq.blocking.Producer(**config, sasl_oauth_token_provider=token) as producer:
            while keep_on():
                producer.send(topic, b"x")
    except walrusmq.client.ConnectError as error:
        raise Refusal from error


SENDERS = {
    "confluent-kafka": with_confluent,
    "kafka-python": with_kafka_python,
    "aiokafka": with_aiokafka,
    "walrusmq": with_ours,
}


def sent(broker, library, config, token=None, keep_on=None) -> int:
    """How many records a new topic has after the library has sent one, or has sent while ``keep_on`` was true."""
    topic = uuid.uuid4().hex
    broker.create_topic(topic)
    SENDERS[library](config, topic, token, keep_on or iter([True, False]).__next__)
    return len(broker.records(topic))


def for_tokens(config):
    """The configuration with OAUTHBEARER in place of the password."""
    kept = {name: value for name, value in config.items() if not name.endswith(("username", "password"))}
    return {name: "OAUTHBEARER" if name.endswith("mechanism") else value for name, value in kept.items()}


def counted(broker, what):
    return sum(getattr(broker._host.node.metrics, what).copy().values())


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    return Issuer(tmp_path_factory.mktemp("issuer"))


@pytest.fixture(scope="module", params=[False, True], ids=["plaintext", "tls"])
def secured(request, issuer):
    settings = {"connection_failed_authentication_delay_ms": 1, "login_timeout_ms": 60_000, **issuer.settings()}
    with LocalBroker(users=USERS, tls=request.param, **settings) as broker:
        yield broker


@pytest.mark.parametrize("library", SENDERS)
def test_a_library_logs_in_with_each_mechanism(secured, issuer, library):
    user = "ada" if library == "kafka-python" else "a=b,c"  # it doesn't escape names as SCRAM demands
    for mechanism in PASSWORD_MECHANISMS:
        assert sent(secured, library, secured.client_config(library, user, mechanism=mechanism)) == 1
    assert sent(secured, library, for_tokens(secured.client_config(library)), issuer.token()) == 1


@pytest.mark.parametrize("library", ["confluent-kafka", "aiokafka", "walrusmq"])
def test_a_library_reports_a_wrong_password_or_token(secured, issuer, library):
    for mechanism in PASSWORD_MECHANISMS[:2]:
        with pytest.raises(Refusal):
            sent(secured, library, secured.client_config(library, password="wrong", mechanism=mechanism))
    with pytest.raises(Refusal):
        sent(secured, library, for_tokens(secured.client_config(library)), issuer.token(aud="other"))


def test_kafka_python_gets_nowhere_with_a_wrong_password(secured):
    before = counted(secured, "failed_logins"), counted(secured, "logins")
    config = secured.client_config("kafka-python", password="wrong")

    def is_refused():
        """On a busy machine, it may give up before it has sent the password."""
        with pytest.raises(kafka.errors.KafkaError):
            kafka.KafkaAdminClient(**config, bootstrap_timeout_ms=500)
        return counted(secured, "failed_logins") > before[0]

    eventually(is_refused)
    assert counted(secured, "logins") == before[1]


def test_a_client_without_a_login_learns_nothing(secured, caplog):
    config = secured.client_config("confluent-kafka")
    anonymous = {name: value for name, value in config.items() if not name.startswith("sasl")}
    anonymous["security.protocol"] = config["security.protocol"].removeprefix("SASL_")
    before, admin = counted(secured, "failed_logins"), confluent_kafka.admin.AdminClient(anonymous | {"log_level": 0})
    asked = admin.describe_cluster(request_timeout=PROCESS_PATIENCE_S)
    eventually(lambda: counted(secured, "failed_logins") > before)
    assert not asked.done() or asked.exception()


def test_each_library_is_known_by_its_certificate():
    with LocalBroker(tls=True, ssl_client_auth="required", acls=[], super_users="User:CN=ada") as broker:
        for library in SENDERS:
            assert sent(broker, library, broker.client_config(library, "ada")) == 1


@pytest.mark.slow
@pytest.mark.parametrize("library", ["confluent-kafka", "walrusmq"])
def test_a_library_renews_its_session_while_it_sends(library):
    with LocalBroker(users=USERS, connections_max_reauth_ms=500) as broker:
        metrics = broker._host.node.metrics

        def has_few_renewals():
            return counted(broker, "logins") < metrics.connections_opened + 2

        assert sent(broker, library, broker.client_config(library), keep_on=has_few_renewals) > 2


def test_confluent_kafka_manages_users(secured):
    tools = confluent_kafka.admin
    admin = tools.AdminClient(secured.client_config("confluent-kafka"))
    kind = tools.ScramMechanism.SCRAM_SHA_512
    new = tools.UserScramCredentialUpsertion("new", tools.ScramCredentialInfo(kind, 8192), b"secret")
    admin.alter_user_scram_credentials([new])["new"].result(PROCESS_PATIENCE_S)
    (info,) = admin.describe_user_scram_credentials().result(PROCESS_PATIENCE_S)["new"].scram_credential_infos
    assert (info.mechanism, info.iterations) == (kind, 8192)
    for mechanism in ("PLAIN", "SCRAM-SHA-512"):
        config = secured.client_config("walrusmq", "new", password="secret", mechanism=mechanism)
        assert sent(secured, "walrusmq", config) == 1
    admin.alter_user_scram_credentials([tools.UserScramCredentialDeletion("new", kind)])["new"].result()
    with pytest.raises(Refusal):
        sent(secured, "walrusmq", config)
