"""Services whose sources were written for different products, or can't be read."""

import random
from collections import Counter
from contextlib import suppress
from itertools import permutations
from pathlib import Path

import pytest
from support.seeds import seeds

from walrusmq.broker.settings import SETTINGS, SettingError, Settings
from walrusmq.kafka_images.settings import image, redpanda_start, start_line
from walrusmq.runtime.network.address import is_loopback

MAP = "listener.security.protocol.map"
OPEN = {"listeners": "PLAINTEXT://:9092"}
LOGINS = {"listeners": "SASL_PLAINTEXT://:9092"}
ACLS = {"authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"}
CERTIFICATES = {"listeners": "SSL://:9092", "ssl.client.auth": "required"}
JAAS = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
PREFIXES = ("KAFKA_", "KAFKA_CFG_")
FILES = ("apache", "bitnami", "named", "start")


def has_logins(settings):
    return all(port.needs_login for port in settings.protection.ports)


def has_certificates(settings):
    return all(port.needs_certificate for port in settings.protection.ports)


def is_local(settings):
    return all(
        is_loopback(at.host) for at in (settings.http_listen, *(port.address for port in settings.protection.ports))
    )


#: What a source may say, and whether a node has what that asks for.
WISHES = [
    (LOGINS, has_logins),
    ({"listeners": "PLAINTEXT://:9092", MAP: "PLAINTEXT:SASL_SSL"}, has_logins),
    ({"listeners": "SSL://:9092"}, lambda settings: all("SSL" in port.protocol for port in settings.client_listeners)),
    (CERTIFICATES, has_certificates),
    ({"listeners": "SSL://:9093", "listener.name.ssl.ssl.client.auth": "required"}, has_certificates),
    ({"listeners": "PLAINTEXT://[::1]:9092"}, is_local),
    ({"listeners": "PLAINTEXT://:1,SASL_PLAINTEXT://:9092"}, lambda settings: settings.has_logins),
    (ACLS, lambda settings: settings.protection.has_acls),
]
LEFT_OVERS = [
    OPEN,
    {"num.partitions": "2"},
    {"ssl.client.auth": "none"},
    {"listener.name.ssl.ssl.client.auth": "none", "num.partitions": "2"},
    {"advertised.listeners": "PLAINTEXT://localhost:9092"},
    {MAP: "PLAINTEXT:PLAINTEXT,SSL:PLAINTEXT,SASL_PLAINTEXT:PLAINTEXT"},
]
#: A protected source, and what would let more clients past its protection.
WIDENINGS = [
    (ACLS, {"allow.everyone.if.no.acl.found": "True"}),
    (ACLS, {"super.users": "User:ANONYMOUS"}),
    (ACLS | {"super.users": "User:ann"}, {"super.users": "User:ann;User:eve"}),
    (ACLS | CERTIFICATES, {"ssl.principal.mapping.rules": "RULE:.*/admin/"}),
    (LOGINS, {"sasl.enabled.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": "/keys"}),
    (
        LOGINS | {"sasl.enabled.mechanisms": "SCRAM-SHA-512"},
        {"listener.name.sasl_plaintext.sasl.enabled.mechanisms": "PLAIN"},
    ),
    (LOGINS | {"sasl.oauthbearer.expected.issuer": "us"}, {"sasl.oauthbearer.expected.issuer": "them"}),
    (LOGINS | {"connections.max.reauth.ms": "60000"}, {"connections.max.reauth.ms": "0"}),
    (LOGINS | {JAAS: 'PlainLoginModule required user_ann="a";'}, {JAAS: 'PlainLoginModule required user_eve="e";'}),
    (CERTIFICATES | {"ssl.truststore.filename": "ours"}, {"ssl.truststore.location": "/theirs"}),
    (CERTIFICATES | {"ssl.enabled.protocols": "TLSv1.3"}, {"ssl.enabled.protocols": "TLSv1.2,TLSv1.3"}),
]
REDPANDAS = [
    ({"redpanda": {"enable_sasl": "true"}}, has_logins),
    ({"RP_BOOTSTRAP_USER": "ann:secret"}, has_logins),
    ({"REDPANDA_KAFKA_ADDRESS": "127.0.0.1:9092"}, is_local),
    ({redpanda_start.VARIABLE: "--kafka-addr 0.0.0.0:9092"}, None),
    ({"redpanda": {"rack": "a"}}, None),
]


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Loads the settings of a service. A source that is None can't be read, not even by root."""
    folders = (tmp_path / str(number) for number in range(10_000))

    def start(sources):
        root = next(folders)
        root.mkdir()
        paths = {name: str(root / name / "server.properties") for name in (*FILES, "redpanda")}
        monkeypatch.setattr(image, "KAFKA_FILES", (paths["apache"], paths["bitnami"]))
        monkeypatch.setattr(redpanda_start, "FILES", (paths["redpanda"],))

        environ = {"WALRUS_IN_IMAGE": "true", "KAFKA_MOUNTED_CONF_DIR": str(root / "named")}
        if "start" in sources:
            environ[start_line.VARIABLE] = f"'{paths['start']}'"
        for source, given in sources.items():
            if given is None:
                (root / source).symlink_to(source)
            elif source in paths:
                (root / source).mkdir()
                Path(paths[source]).write_text("".join(f"{name}: {text}\n" for name, text in given.items()))
            elif source in PREFIXES:
                environ |= {source + name.upper().replace(".", "_"): text for name, text in given.items()}
            else:
                environ[source] = given
        return Settings.load({}, environ)

    return start


def made_up(chance):
    """Sources, and the checks that a node must pass if it starts with them."""
    sources = {}
    checks = {}
    for source in chance.sample([*PREFIXES, *FILES], chance.randint(1, 3)):
        sources[source], checks[source] = chance.choice(WISHES + [(given, None) for given in LEFT_OVERS])
    if "KAFKA_" in sources:
        checks.pop("apache", None)  # that override is certain
        if any(name.startswith("listener.") for name in sources.get("apache", ())):
            del checks["KAFKA_"]  # as in Kafka, the file says what the variables' listeners mean

    if chance.random() < 0.3:
        more, checks["redpanda"] = chance.choice(REDPANDAS)
        sources |= more
    if chance.random() < 0.1:
        sources[chance.choice([*FILES, "redpanda"])] = None
    return sources, list(filter(None, checks.values()))


@pytest.mark.parametrize("seed", seeds(3, 100))
def test_no_mix_of_products_that_asks_for_protection_starts_open(seed, start):
    chance = random.Random(seed)
    outcomes = Counter()
    for _ in range(200):
        sources, checks = made_up(chance)
        try:
            settings = start(sources)
        except SettingError:
            outcomes["refused"] += 1
            continue

        outcomes["started"] += 1
        assert None not in sources.values()
        assert all(check(settings) for check in checks), sources
    assert min(outcomes["started"], outcomes["refused"]) > 40, outcomes


def admitted(settings):
    names = [name for name in SETTINGS if name.startswith(("allow.", "super.", "ssl.", "sasl.", "connections."))]
    return {name: settings.value(name) for name in names}, set(settings.listed_users)


@pytest.mark.parametrize(("given", "wider"), WIDENINGS)
def test_no_source_lets_more_clients_past_the_protection_of_another(given, wider, start):
    alone = admitted(start({"apache": given}))
    assert admitted(start(dict.fromkeys((*PREFIXES, *FILES), given))) == alone
    assert admitted(start({"apache": given, "KAFKA_": wider})) != alone

    for asking, other in permutations((*PREFIXES, *FILES), 2):
        if {asking, other} == {"apache", "KAFKA_"}:  # these are one source
            continue

        for left_over in (wider, given | wider):
            with suppress(SettingError):
                assert admitted(start({asking: given, other: left_over})) == alone, (asking, other)


def test_another_products_variables_add_no_user_to_a_list(start):
    listing = LOGINS | {JAAS: 'PlainLoginModule required user_ann="a";'}
    with pytest.raises(SettingError, match=r"^KAFKA_LISTENERS .* KAFKA_CLIENT_PASSWORDS"):
        start({"KAFKA_": listing, "KAFKA_CLIENT_PASSWORDS": "bitnami"})


@pytest.mark.parametrize(
    "sources",
    [
        {"KAFKA_": ACLS, "KAFKA_CFG_SUPER_USERS": "User:eve", "WALRUS_SUPER_USERS": "User:ann"},
        {"KAFKA_": ACLS | {"super.users": "User:bob; User:ann"}, "KAFKA_CFG_SUPER_USERS": "User:ann"},
        {
            "KAFKA_SUPER_USERS": "User:ann",
            start_line.VARIABLE: "--with-variables /missing --override authorizer=standard",
        },
    ],
)
def test_super_users_may_come_from_elsewhere_if_that_is_certain_or_admits_fewer(sources, start):
    assert start(sources).super_users == "User:ann"


@pytest.mark.parametrize(("given", "check"), WISHES)
def test_a_protection_starts_from_each_source_and_from_all_that_agree(given, check, start):
    for source in (*PREFIXES, *FILES):
        assert check(start({source: given, "KAFKA_TOPIC": "orders"})), source
    assert check(start(dict.fromkeys((*PREFIXES, *FILES), given)))


@pytest.mark.parametrize(
    "sources",
    [
        {"apache": LOGINS, "KAFKA_": OPEN},
        {"bitnami": LOGINS, "WALRUS_LISTENERS": "PLAINTEXT://:9092"},
        {"KAFKA_": LOGINS, start_line.VARIABLE: "--with-variables /missing --override listeners=PLAINTEXT://:9092"},
    ],
)
def test_a_certain_override_may_open_a_port(sources, start):
    assert not start(sources).has_logins


@pytest.mark.parametrize(
    "sources",
    [
        {"KAFKA_": OPEN, "KAFKA_CFG_": LOGINS},
        {"KAFKA_": LOGINS, "RP_BOOTSTRAP_USER": "ann:secret"},
        {"KAFKA_": {MAP: "IN:SASL_PLAINTEXT,UNUSED:SSL"}, "KAFKA_CFG_": {"listeners": "IN://:9092"}},
    ],
)
def test_sources_may_differ_if_none_loses_its_protection(sources, start):
    assert has_logins(start(sources))


def test_a_refusal_names_both_sources(start):
    with pytest.raises(SettingError, match=r"^KAFKA_LISTENERS asks for authentication, .* KAFKA_CFG_LISTENERS"):
        start({"KAFKA_": LOGINS, "KAFKA_CFG_": OPEN})
