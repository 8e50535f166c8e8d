"""Services whose sources were written for different products, or can't be read."""

import random
from collections import Counter
from pathlib import Path

import pytest
from support.seeds import seeds

from walrusmq.broker.settings import SettingError, Settings
from walrusmq.kafka_images.settings import image, redpanda_start, start_line
from walrusmq.runtime.network.address import is_loopback

MAP = "listener.security.protocol.map"
OPEN = {"listeners": "PLAINTEXT://:9092"}
LOGINS = {"listeners": "SASL_PLAINTEXT://:9092"}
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
    ({"listeners": "SSL://:9092", "ssl.client.auth": "required"}, has_certificates),
    ({"listeners": "SSL://:9093", "listener.name.ssl.ssl.client.auth": "required"}, has_certificates),
    ({"listeners": "PLAINTEXT://[::1]:9092"}, is_local),
    ({"listeners": "PLAINTEXT://:1,SASL_PLAINTEXT://:9092"}, lambda settings: settings.has_logins),
    (
        {"authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"},
        lambda settings: settings.protection.has_acls,
    ),
]
LEFT_OVERS = [
    OPEN,
    {"num.partitions": "2"},
    {"ssl.client.auth": "none"},
    {"listener.name.ssl.ssl.client.auth": "none", "num.partitions": "2"},
    {"advertised.listeners": "PLAINTEXT://localhost:9092"},
    {MAP: "PLAINTEXT:PLAINTEXT,SSL:PLAINTEXT,SASL_PLAINTEXT:PLAINTEXT"},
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
