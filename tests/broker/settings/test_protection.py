"""However a node's settings are mixed and mangled, it is refused or at least as closed as they asked for."""

import json
import random
import re
from collections import Counter

import pytest
from support.seeds import seeds

from walrusmq.broker.settings import SettingError, Settings, listeners
from walrusmq.broker.settings.protection import SAMPLE_SECRETS
from walrusmq.kafka_images.settings import image
from walrusmq.runtime.network.address import is_loopback

MAP = "listener.security.protocol.map"
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
#: Settings that only we have, so Kafka's variables can't carry them.
OURS = ("listen", "http.listen", "gateway.listen")
IN_IMAGE = {"WALRUS_IN_IMAGE": "true"}
OPEN = {"listeners": "PLAINTEXT://:9092"}


@pytest.fixture(autouse=True)
def no_mounted_file(monkeypatch):
    monkeypatch.setattr(image, "KAFKA_FILES", ())


def all_ask(what):
    """Only ``listen``, if it was given, may let anybody in."""
    return lambda settings: all(
        getattr(port, what) or (port.name == "listen" and is_loopback(port.address.host))
        for port in settings.protection.ports
    )


def on_loopback(settings):
    return all(is_loopback(each.address.host) for each in settings.client_listeners)


#: What a user may want: the settings that say it, and whether a node has it.
LISTENERS = [
    ({"listeners": "SASL_SSL://:9192"}, all_ask("needs_login")),
    ({"listeners": "SASL_PLAINTEXT://:9192", "listen": "127.0.0.1:9092"}, all_ask("needs_login")),
    ({"listeners": "CLIENT://:9092", MAP: "CLIENT:SASL_PLAINTEXT"}, all_ask("needs_login")),
    ({"listeners": "PLAINTEXT://:9092", MAP: "PLAINTEXT:SASL_PLAINTEXT"}, all_ask("needs_login")),
    ({"listeners": "SSL://:9192", "ssl.client.auth": "required"}, all_ask("needs_certificate")),
    ({"listeners": "SSL://:9092", "listener.name.ssl.ssl.client.auth": "required"}, all_ask("needs_certificate")),
    ({"listeners": "PLAINTEXT://127.0.0.1:9092"}, on_loopback),
    ({"listeners": "PLAINTEXT://localhost:9192"}, on_loopback),
    ({"listen": "127.0.0.1:9092"}, on_loopback),
]
MORE = [
    ({"authorizer.class.name": AUTHORIZER}, lambda settings: settings.protection.has_acls),
    ({"http.listen": "127.0.0.1:9094"}, lambda settings: is_loopback(settings.http_listen.host)),
    ({"gateway.listen": "0.0.0.0:9999"}, lambda settings: True),
    ({"sasl.enabled.mechanisms": "SCRAM-SHA-512"}, lambda settings: "PLAIN" not in settings.sasl_enabled_mechanisms),
    ({"sasl.oauthbearer.expected.issuer": "us"}, lambda settings: settings.sasl_oauthbearer_expected_issuer == "us"),
    ({"connections.max.reauth.ms": "1000"}, lambda settings: settings.connections_max_reauth_ms == 1000),
]


def misspelt(chance, word):
    """With one letter dropped or doubled."""
    at = chance.choice([at for at, letter in enumerate(word) if letter.isalpha()])
    return word[:at] + chance.choice(["", word[at] * 2]) + word[at + 1 :]


def made_up(chance):
    """Settings by source, whether the node is in the image, and the checks that it must pass."""
    is_in_image = chance.random() < 0.6
    usable = ["flag", "variable", chance.choice(["toml", "properties"]), *["kafka"] * is_in_image]
    wishes = [chance.choice(LISTENERS), *chance.sample(MORE, chance.randrange(4))]
    wanted = {name: value for settings, _ in wishes for name, value in settings.items()}
    given = {source: {} for source in usable}
    victim, harm = chance.choice(sorted(wanted)), chance.choice(["none", "name", "value", "empty", "missing"])
    has_other_sign = MAP in wishes[0][0] or any(name.endswith("client.auth") for name in wanted)
    for name, value in wanted.items():
        home, *others = chance.sample(
            places := [each for each in usable if each != "kafka" or name not in OURS], len(places)
        )
        for other in others:  # as Compose leaves a variable that it has no value for
            if chance.random() < 0.15:
                given[other][name] = chance.choice(["", " ", '""'])
        if name != victim:
            given[home][name] = value
        elif harm == "name" and name not in OURS:
            given[home][misspelt(chance, name)] = value
        elif harm == "value" and value in ("required", AUTHORIZER):
            given[home][name] = misspelt(chance, value)
        elif harm == "value" and "SASL" in value:
            given[home][name] = value.replace("SASL", misspelt(chance, "SASL"))
        elif harm in ("empty", "missing") and name == "listeners" and has_other_sign:
            given[home].update({name: ""} if harm == "empty" else {})
        else:
            given[home][name] = value
    return given, is_in_image, [check for _, check in wishes]


def load(folder, given, is_in_image):
    environ, file = dict(IN_IMAGE) if is_in_image else {}, None
    for source, prefix in (("variable", "WALRUS_"), ("kafka", "KAFKA_")):
        environ |= {prefix + name.upper().replace(".", "_"): value for name, value in given.get(source, {}).items()}
    if given.get("toml"):
        file = folder / "node.toml"
        file.write_text("".join(f'"{name}" = {json.dumps(value)}\n' for name, value in given["toml"].items()))
    if given.get("properties"):
        file = folder / "server.properties"
        file.write_text(
            "num.partitions=1\n" + "".join(f"{name}={text}\n" for name, text in given["properties"].items())
        )
    return Settings.load(given["flag"], environ, file and str(file))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 100, 4, 14))
def test_any_mix_of_sources_is_refused_or_as_closed_as_each_asked_for(seed, tmp_path):
    chance, outcomes = random.Random(seed), Counter()
    for _ in range(400):
        given, is_in_image, checks = made_up(chance)
        try:
            settings = load(tmp_path, given, is_in_image)
            refuse_incomplete_tls(settings, tmp_path)
        except SettingError:
            outcomes["refused"] += 1
            continue
        outcomes["started"] += 1
        assert all(check(settings) for check in checks), (given, is_in_image, settings.protection)
    assert min(outcomes["started"], outcomes["refused"]) > 50, outcomes


def refuse_incomplete_tls(settings, folder):
    """As at the start, where the files are there."""
    settings.ssl_certificate_location = settings.ssl_ca_location = str(folder)
    listeners.refuse_incomplete_tls(settings)


@pytest.mark.parametrize(
    ("given", "is_on", "for_http"),
    [
        ({}, False, None),
        ({"listeners": "SSL://:1", "ssl.client.auth": "requested"}, False, None),
        ({"authorizer": "standard"}, True, None),
        ({"gateway.listen": "1", "gateway.security.protocol": "SASL_PLAINTEXT"}, True, None),
        ({"listeners": "PLAINTEXT://2,SSL://:1", "ssl.client.auth": "required"}, True, "SSL"),
        ({"listeners": "SASL_SSL://2,SSL://:1", "ssl.client.auth": "required"}, True, None),
        ({"listeners": "SASL_SSL://2", "listener.name.sasl_ssl.ssl.client.auth": "required"}, True, "SASL_SSL"),
    ],
)
def test_logins_required_certificates_and_acls_each_protect_a_node(given, is_on, for_http):
    protection = Settings.load(given).protection
    assert (protection.is_on, protection.certificates_for_http) == (is_on, for_http)


@pytest.mark.parametrize("place", [({}, {}), ({"listen": "0.0.0.0:9092"}, {}), ({}, IN_IMAGE)])
@pytest.mark.parametrize(
    "given",
    [
        {"first.user": "ada"},
        {"sasl.enabled.mechanisms": "SCRAM-SHA-512"},
        {"sasl.oauthbearer.jwks.endpoint.url": "keys.json"},
        {MAP: "CLIENT:SASL_SSL"},
        {"ssl.certificate.location": "node.pem"},
        {"ssl.client.auth": "required"},
        {"super.users": "User:ada"},
        {"allow.everyone.if.no.acl.found": "false"},
    ],
)
def test_a_setting_that_would_protect_nothing_is_refused_and_both_ways_on_work(given, place):
    flags, environ = place
    with pytest.raises(SettingError, match=re.escape(*given)) as refusal:
        Settings.load(given | flags, environ)

    ways = [
        Settings.load(given | flags | dict([way]), environ)
        for way in re.findall(r"set (\S+)=(\S*[^\s.])", str(refusal.value))
    ]
    assert [way.protection.is_on or way.protection.implies_tls for way in ways] == [True, False]


def test_the_images_own_port_is_no_way_around_a_gateway_with_logins():
    given = {"first.user": "ada", "gateway.listen": ":9095", "gateway.security.protocol": "SASL_PLAINTEXT"}
    assert Settings.load(given).has_logins
    with pytest.raises(SettingError, match=r"first\.user"):
        Settings.load(given, IN_IMAGE)


def test_certificates_that_no_listener_would_ask_for_are_refused():
    given = {"listeners": "SASL_SSL://:9092", "ssl.client.auth": "required"}
    own = "listener.name.sasl_ssl.ssl.client.auth"
    with pytest.raises(SettingError, match=f"set {own} to required. If passwords are enough, set that to none"):
        Settings.load(given)

    ports = [Settings.load(given | {own: value}).protection.ports[0] for value in ("required", "none")]
    assert [port.needs_certificate for port in ports] == [True, False]


@pytest.mark.parametrize("sample", SAMPLE_SECRETS)
@pytest.mark.parametrize("given", [{"authorizer": "standard"}, {"listeners": "SASL_PLAINTEXT://:9092"}])
def test_a_protected_node_takes_a_sample_secret_only_as_its_previous_one(given, sample):
    assert not Settings.load({"cluster.secret": sample}).protection.is_on
    assert Settings.load(given | {"cluster.secret": "a secret of our own", "previous.cluster.secret": sample})
    with pytest.raises(SettingError, match=r"openssl rand.*previous\.cluster\.secret"):
        Settings.load(given, {"WALRUS_CLUSTER_SECRET": f'"{sample}"'})


@pytest.mark.parametrize(
    ("name", "text"),
    [("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384"), ("principal.builder.class", "com.example.Names")],
)
def test_a_limit_that_tls_would_ignore_is_refused_at_the_start_and_at_run_time(name, text):
    with_tls = {"listeners": "SSL://:9092"}
    with pytest.raises(SettingError, match=f"{name}.*remove it"):
        Settings.load(with_tls | {name: text})

    assert Settings.load({name: text}).can_change(name, text)
    assert not Settings.load(with_tls).can_change(name, text)


@pytest.mark.parametrize(("name", "has_tls"), [("IN", True), ("OUT", False)])
def test_nodes_use_tls_if_kafkas_listener_for_them_does(name, has_tls):
    given = {"listeners": "IN://:1,OUT://:2", MAP: "IN:SSL,OUT:PLAINTEXT", "internal.listen": "0.0.0.0:3"}
    assert Settings.load(given | {"inter.broker.listener.name": name}).has_node_tls == has_tls


def test_the_gateway_is_open_beside_a_protected_listener_only_on_purpose():
    given = {"listeners": "PLAINTEXT://127.0.0.1:1,SASL_SSL://:2", "gateway.listen": "0.0.0.0:3"}
    assert Settings.load(given).protection.ports[-1].needs_login
    assert Settings.load(given | {"gateway.security.protocol": "PLAINTEXT"}).protection.ports[-1].is_open


def test_the_image_advertises_the_port_that_is_open():
    settings = Settings.load({"listeners": "SASL_SSL://:9193"}, IN_IMAGE)
    assert [(str(each.address), str(each.advertised)) for each in settings.client_listeners] == [
        ("0.0.0.0:9193", "localhost:9193")
    ]


@pytest.mark.parametrize(
    "given",
    [
        {"sasl.oauthbearer.jwt.validator.class": "com.example.Check", "sasl.enabled.mechanisms": "OAUTHBEARER"},
        {"principal.builder.class": "com.example.Names"},
        {"ssl.trustmanager.algorithm": "Spiffe"},
    ],
)
def test_java_code_that_checks_clients_is_refused_where_it_would_matter(given):
    assert not Settings.load(given | OPEN).protection.is_on
    with pytest.raises(SettingError, match="Java class that checks clients"):
        Settings.load(given | {"listeners": "SASL_SSL://:9092"})


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("security.inter.broker.protocl", "SSL"),
        ("http.security.protocl", "SSL"),
        ("gateway.security.protocl", "SASL_SSL"),
        ("ssl.enabled.protocol", "TLSv1.3"),
        ("max.connections.per.ip.override", "10.0.0.1:0"),
        ("sasl.oauthbearer.expected.audienc", "kafka"),
    ],
)
def test_a_misspelt_protection_is_refused_but_a_clients_setting_is_not(tmp_path, name, text):
    given = {"flag": {}, "kafka": {"security.protocol": "SSL", "sasl.oauthbearer.expected.issuer": "us"}}
    load(tmp_path, given, is_in_image=True)
    with pytest.raises(SettingError, match="would be ignored, and let more clients in"):
        load(tmp_path, given | {"properties": {name: text}}, is_in_image=True)


@pytest.mark.parametrize(("weaker", "stronger"), [("toml", "variable"), ("properties", "kafka"), ("kafka", "flag")])
def test_a_list_of_empty_values_replaces_no_protection(tmp_path, weaker, stronger):
    lists = {MAP: "PLAINTEXT:SASL_PLAINTEXT", "sasl.oauthbearer.expected.audience": "kafka"}
    given = {"flag": {}, weaker: lists | {"listeners": "PLAINTEXT://:9092"}, stronger: dict.fromkeys(lists, ",")}
    settings = load(tmp_path, given, is_in_image=True)
    assert (settings.has_logins, settings.sasl_oauthbearer_expected_audience) == (True, "kafka")
