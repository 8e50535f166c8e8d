"""Services whose sources were written for different products, or can't be read."""

import random
import subprocess
from collections import Counter
from contextlib import suppress
from itertools import permutations

import pytest
from support.nodes import image_mixes
from support.nodes.image_mixes import (
    ACLS,
    CERTIFICATES,
    DECLARATIONS,
    FILES,
    JAAS,
    LOGINS,
    MAP,
    OPEN,
    PREFIXES,
    WISHES,
    has_logins,
    load,
    made_up,
)
from support.releases.record_release import install
from support.seeds import seeds

from walrusmq.broker.settings import SETTINGS, SettingError
from walrusmq.kafka_images.settings import start_line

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


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Loads the settings of a service. A source that is None can't be read, not even by root."""
    folders = (tmp_path / str(number) for number in range(10_000))
    return lambda sources: load(sources, next(folders), monkeypatch.setattr)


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


@pytest.mark.parametrize("declared", DECLARATIONS)
def test_what_is_declared_asks_for_nothing_if_the_listeners_are_given_and_do_not_use_it(declared, start):
    # Bitnami's image doesn't derive its listeners from the advertised ones.
    implying = OPEN if "tls.client.auth" in declared else {"advertised.listeners": "PLAINTEXT://localhost:9092"}
    for sources in (
        {"KAFKA_": implying | declared},
        {"KAFKA_": OPEN | declared},
        {"KAFKA_CFG_": OPEN, "KAFKA_": declared},
        {"bitnami": OPEN, "KAFKA_CFG_": declared},
    ):
        assert not start(sources).protection.is_on

    for sources in ({"KAFKA_": declared}, {"KAFKA_": OPEN, "KAFKA_CFG_": declared | {"listeners": ""}}):
        with pytest.raises(SettingError, match="asks for"):
            start(sources)


def test_a_map_that_protects_the_default_listener_is_no_mere_declaration(start):
    with pytest.raises(SettingError, match="asks for"):
        start({"KAFKA_": {MAP: "PLAINTEXT:SASL_SSL"}, "KAFKA_CFG_": {"listeners": "A://:1", MAP: "A:PLAINTEXT"}})


def test_a_named_folder_gives_way_to_a_protected_file_unless_it_decides_on_data(start):
    settings = start({"apache": LOGINS, "named": {"num.partitions": "2"}})
    assert has_logins(settings)
    assert any("named/server.properties has no effect" in line.replace("\\", "/") for _, line in settings.notes)

    assert start({"apache": OPEN, "named": {"num.partitions": "2"}}).num_partitions == 2
    with pytest.raises(SettingError, match="asks for authentication"):
        start({"apache": LOGINS, "named": {"log.retention.ms": "-1"}})


@pytest.mark.soak
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("count", [600, pytest.param(8000, marks=pytest.mark.soak)])
def test_a_mix_that_started_with_0_8_0_is_refused_only_if_it_was_open_by_mistake(count, tmp_path, monkeypatch):
    release = "72840071"
    if subprocess.run(["git", "cat-file", "-e", release], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")

    old = tmp_path / "old"
    old.mkdir()
    command = [install(release, old), "-I", image_mixes.__file__, "1", str(count), old]
    before = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.split()
    assert min(map(before.count, ("well", "open"))) > count // 10

    both = zip(before, image_mixes.outcomes(1, count, tmp_path, monkeypatch.setattr), strict=True)
    assert [sources for then, (sources, now) in both if (then, now) == ("well", "refused")] == []


@pytest.mark.parametrize("blank", [{}, {"KAFKA_CFG_SSL_CLIENT_AUTH": ""}, {"KAFKA_TLS_CLIENT_AUTH": ""}])
def test_bitnamis_default_satisfies_a_source_that_asks_for_certificates(blank, start):
    sources = {"apache": ACLS, "bitnami": CERTIFICATES, "KAFKA_CFG_": {"listeners": "SSL://:9092"}}
    assert image_mixes.has_certificates(start(sources | blank))
    with pytest.raises(SettingError, match="client certificates"):
        start(sources | {"KAFKA_TLS_CLIENT_AUTH": "none"})


@pytest.mark.parametrize(
    "vital",
    [
        {"log.cleanup.policy": "compact"},
        {"offsets.retention.minutes": "99999"},
        {"delete.topic.enable": "false"},
        {"unclean.leader.election.enable": "false"},
        {"min.insync.replicas": "1"},
        {"remote.storage.url": "file:///store"},
        {"zookeeper.connect": "localhost:2181"},
        ACLS,
    ],
)
def test_a_named_folder_that_decides_on_data_the_cluster_or_access_never_gives_way(vital, start):
    with pytest.raises(SettingError, match="asks for"):
        start({"apache": LOGINS, "named": vital})


def test_a_named_folder_gives_way_to_the_file_with_the_advertised_listener(start):
    listening = {"listeners": "A://:9192", MAP: "A:PLAINTEXT"}
    advertising = {"advertised.listeners": "A://localhost:9192"}
    settings = start({"apache": listening, "named": OPEN | {"num.partitions": "2"}, "KAFKA_": advertising})
    assert ([each.address.port for each in settings.client_listeners], settings.num_partitions) == ([9192], 1)


def test_a_map_that_protects_another_sources_listener_is_no_mere_declaration(start):
    with pytest.raises(SettingError, match="asks for"):
        start({"KAFKA_": {MAP: "A:SASL_SSL"}, "KAFKA_CFG_": {"listeners": "A://:1", MAP: "A:PLAINTEXT"}})
