"""Whoever sets a node up with Kafka's variables can follow the advice of a refusal in the same way."""

import re

import pytest

from walrusmq.broker.node import Node
from walrusmq.broker.settings import SETTINGS, SettingError, Settings
from walrusmq.certificates import make_certificates
from walrusmq.consensus.transport.errors import SecretNeeded
from walrusmq.kafka_images.settings.translation import NOT_AS_VARIABLES

ANY = "127.0.0.1:0"
OUTSIDE = "0.0.0.0:0"
MAP = "listener.security.protocol.map"
PLAIN = {"listeners": f"PLAINTEXT://{ANY}"}
TLS = {"listeners": f"SSL://{ANY}"}
ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
SECRET = {"cluster.secret": "the secret of this test"}


def variables(given, prefix="KAFKA_"):
    return {prefix + name.upper().replace(".", "_"): str(value) for name, value in given.items()}


def load(given, own=None, file=None):
    environ = {"WALRUS_KAFKA_VARIABLES": "true"} | variables(given) | variables(own or {}, "WALRUS_")
    return Settings.load({}, environ, file)


async def start_once(folder, given, own=None):
    usual = {"data.dir": folder / "data", "fsync": "never", "internal.listen": ANY, "http.listen": ANY}
    async with Node(load(PLAIN | given, usual | (own or {}))) as node:
        return node.settings


@pytest.mark.medium
@pytest.mark.parametrize(
    ("kept", "own", "lost"),
    [
        ({}, {}, ACLS),
        ({}, {}, {MAP: "PLAINTEXT:SASL_PLAINTEXT"}),
        (TLS, {}, {"ssl.client.auth": "required"}),
        ({}, {"http.listen": OUTSIDE}, {"http.security.protocol": "SSL"}),
        ({}, {"internal.listen": OUTSIDE} | SECRET, {"security.inter.broker.protocol": "SSL"}),
        ({}, {"gateway.listen": ANY}, {"gateway.security.protocol": "SSL"}),
    ],
)
async def test_each_way_to_turn_a_protection_off_works(tmp_path, kept, own, lost):
    if "SSL" in str(kept | lost):
        own = own | make_certificates(tmp_path / "certs").settings()
    await start_once(tmp_path, kept, own | lost)
    with pytest.raises(SettingError, match="To go without them") as refusal:
        await start_once(tmp_path, kept, own)

    advice = dict(re.findall(r"(\S+)=(\S+)", str(refusal.value).partition("To go without them")[2]))
    await start_once(tmp_path, kept | advice, own)


async def test_an_empty_class_name_of_the_authorizer_states_none(tmp_path):
    admin = {"super.users": "User:ada"}
    await start_once(tmp_path, ACLS | admin)
    with pytest.raises(SettingError, match="authorizer=none"):
        await start_once(tmp_path, admin)

    settings = await start_once(tmp_path, admin | {"authorizer.class.name": ""})
    assert (settings.authorizer, settings.origin("authorizer")) == ("none", "environment KAFKA_AUTHORIZER_CLASS_NAME")


@pytest.mark.parametrize(
    ("given", "own", "authorizer"),
    [
        ({"super.users": "User:ada", "authorizer": "none"}, {}, "none"),
        ({"super.users": "User:ada", "authorizer": "standard"}, {}, "standard"),
        ({"authorizer.class.name": "com.example.Rules", "authorizer": "standard"}, {}, "standard"),
        ({"authorizer.class.name": "", "authorizer": "standard"}, {}, "standard"),
        ({"authorizer.class.name": ""}, {"authorizer": "standard"}, "standard"),
        (ACLS | {"authorizer": "none"}, {}, "standard"),
    ],
)
def test_the_authorizer_is_off_only_if_nothing_names_one(given, own, authorizer):
    assert load(given, own).authorizer == authorizer


def test_kafkas_plaintext_between_brokers_turns_no_tls_between_nodes_off(tmp_path):
    own = make_certificates(tmp_path).settings() | {"internal.listen": OUTSIDE} | SECRET
    given = {"listeners": "SSL://:9092,PLAINTEXT://127.0.0.1:9095", "security.inter.broker.protocol": "PLAINTEXT"}
    assert load(given, own).has_node_tls


@pytest.mark.medium
async def test_a_missing_secret_certificate_or_ca_can_be_given(tmp_path):
    files = make_certificates(tmp_path / "certs").settings()
    given = TLS | {"ssl.client.auth": "required"}
    for name in ("ssl.certificate.location", "ssl.key.location", "ssl.ca.location", "cluster.secret"):
        if name != "ssl.key.location":
            with pytest.raises((SettingError, SecretNeeded), match=re.escape(name)):
                await start_once(tmp_path, given, {"internal.listen": OUTSIDE if name in SECRET else ANY})
        given[name] = (files | SECRET)[name]
    await start_once(tmp_path, given, {"internal.listen": OUTSIDE})


def test_a_clients_tls_files_are_left_alone_if_the_node_has_its_own_or_needs_none(tmp_path):
    clients = dict.fromkeys(("ssl.certificate.location", "ssl.key.location", "ssl.ca.location"), "client.pem")
    for given, certificate in ((PLAIN, None), (TLS | {"ssl.keystore.location": "node.p12"}, "node.p12")):
        settings = load(given | clients)
        assert (settings.ssl_certificate_location, settings.ssl_key_location) == (certificate, None)
        assert settings.ssl_ca_location is None


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("allow.incomplete.backup", "true"),
        ("previous.cluster.secret", "the former secret of this test"),
        ("remote.storage.url", "file:///store"),
        ("upgrade.without", "3"),
        ("http.listen", "127.0.0.1:8080"),
    ],
)
def test_our_own_settings_are_read(name, text):
    assert load({name: text}).origin(name) == f"environment {next(iter(variables({name: text})))}"


def test_variables_that_belong_to_other_programs_are_not():
    settings = load(dict.fromkeys(NOT_AS_VARIABLES, "something else"))
    assert SETTINGS.keys() >= NOT_AS_VARIABLES
    assert NOT_AS_VARIABLES.isdisjoint(settings.sources)
