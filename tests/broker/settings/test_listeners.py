"""What the settings for listeners mean together."""

import pytest

from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.listeners import refuse_incomplete_tls, tls_setting
from walrusmq.broker.settings.principal_rules import PrincipalRules

FILES = {"ssl.certificate.location": "node.pem"}
MAP = "listener.security.protocol.map"


def opened(given, environ=None):
    listeners = Settings.load(given, environ).client_listeners
    return [" ".join(str(part) for part in each if part is not None) for each in listeners]


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, ["listen PLAINTEXT 127.0.0.1:9092 CLIENT"]),
        ({"listeners": "ssl://:1"}, ["SSL SSL 0.0.0.0:1 SSL:SSL"]),
        ({"listeners": "SSL://a:1", "listen": 2}, ["listen PLAINTEXT 127.0.0.1:2 CLIENT", "SSL SSL a:1 SSL:SSL"]),
        ({"listeners": "SSL://a:1", "listen": "0.0.0.0:1"}, ["SSL SSL a:1 SSL:SSL"]),
        (
            {
                "listeners": "In://a:1, CLIENT://[::1]:2,",
                MAP: "IN:PLAINTEXT, client:ssl",
                "advertised.listeners": "CLIENT://b:3",
            },
            ["IN PLAINTEXT a:1 IN:PLAINTEXT", "CLIENT SSL [::1]:2 b:3 CLIENT:SSL"],
        ),
        ({"listeners": "PLAINTEXT://a:1", MAP: "PLAINTEXT:SSL"}, ["PLAINTEXT SSL a:1 PLAINTEXT:SSL"]),
        (
            {"listeners": "PLAINTEXT://a:1,CONTROLLER://a:2", "controller.listener.names": "CONTROLLER"},
            ["PLAINTEXT PLAINTEXT a:1 CLIENT"],
        ),
        (
            {"listeners": "SSL://a:1", "advertised.listener": "b:2", "advertised.listeners": "SSL://c:3"},
            ["SSL SSL a:1 c:3 SSL:SSL"],
        ),
    ],
)
def test_the_settings_open_these_listeners(given, expected):
    assert opened(given) == expected


@pytest.mark.parametrize("text", ["PLAINTEXT://a:1", "a:1", "kafka://a:1/", "tcp://a:1,"])
def test_one_plain_address_under_kafkas_names_means_what_our_names_do(text):
    settings = Settings.load({"listeners": text, "advertised.listeners": text.replace("a:1", "b:2")})
    assert [settings.text(name) for name in ("listen", "advertised.listener", "internal.listen")] == [
        "a:1",
        "b:2",
        "127.0.0.1:2",
    ]
    assert settings.origin("listen") == "flag --listeners"
    assert [each.key for each in settings.client_listeners] == ["CLIENT"]
    assert Settings.load({"advertised.listeners": text}).text("advertised.listener") == "a:1"


def test_the_later_source_decides_what_the_main_listener_advertises():
    one, several = "advertised.listener", "advertised.listeners"
    assert Settings.load({several: "b:2"}, {"WALRUS_ADVERTISED_LISTENER": "a:1"}).text(one) == "b:2"
    assert Settings.load({one: "a:1"}, {"WALRUS_ADVERTISED_LISTENERS": "b:2"}).text(one) == "a:1"
    assert Settings.load({one: "a:1", several: "b:2"}).text(one) == "a:1"


def test_derived_ports_avoid_the_listeners():
    settings = Settings.load(FILES | {"listeners": "PLAINTEXT://:9092,SSL://:9093,X://:9094", MAP: "X:SSL"})
    assert (settings.internal_listen.port, settings.http_listen.port) == (9095, 9096)


def test_the_gateway_is_no_more_open_than_the_listeners_unless_it_is_told_to():
    given = FILES | {"listen": 1, "listeners": "SSL://a:2", "gateway.listen": 7}
    assert Settings.load(given).gateway_protocol == "SSL"
    assert Settings.load(given | {"gateway.security.protocol": "plaintext"}).gateway_protocol == "PLAINTEXT"


def test_a_listener_can_have_tls_settings_of_its_own():
    given = FILES | {"listeners": "SSL://a:1,OUT_SIDE://a:2", MAP: "OUT_SIDE:SSL", "ssl.key.location": "node.key"}
    settings = Settings.load(given, {"WALRUS_LISTENER_NAME_OUT_SIDE_SSL_CERTIFICATE_LOCATION": "public.pem"})
    for name, files in (("SSL", ["node.pem", "node.key"]), ("OUT_SIDE", ["public.pem", None])):
        assert [tls_setting(settings, name, "SSL", f"ssl.{part}.location") for part in ("certificate", "key")] == files


@pytest.mark.parametrize(
    ("given", "cause"),
    [
        ({"listeners": "SSL://a:1"}, "set ssl.certificate.location: `walrusmq certificates`"),
        ({"http.security.protocol": "SSL"}, "set ssl.certificate.location"),
        ({"gateway.listen": 1, "gateway.security.protocol": "SSL"}, "set ssl.certificate.location"),
        (FILES | {"security.inter.broker.protocol": "SSL"}, "set ssl.ca.location"),
        (FILES | {"listeners": "SSL://a:1", "ssl.client.auth": "required"}, "needs ssl.ca.location"),
        ({"listeners": "INSIDE://a:1"}, "INSIDE has no protocol: add INSIDE:PLAINTEXT"),
        ({"listeners": "PLAINTEXT://a:1,CONTROLLER://a:2"}, "leave it out"),
        ({"listeners": "a:1,a:2"}, "PLAINTEXT twice"),
        (FILES | {"listeners": "PLAINTEXT://a:1,SSL://a:1"}, "PLAINTEXT and SSL .* each needs its own port"),
        ({"listeners": "X://a:1", MAP: "X:TLS"}, "NAME:PROTOCOL"),
        ({"listeners": "PLAINTEXT://a"}, "NAME://host:port"),
        ({"advertised.listeners": "SSL://a:1"}, "listeners has no SSL"),
        ({"listener.name.sll.ssl.client.auth": "required"}, "no listener has that name"),
    ],
)
def test_settings_that_dont_fit_together_are_refused_with_advice(given, cause):
    with pytest.raises(SettingError, match=cause):
        refuse_incomplete_tls(Settings.load(given))


def test_the_first_rule_that_matches_names_the_user():
    rules = PrincipalRules(r"RULE:^CN=(.*?),OU=a\/b$/$1/U, RULE:^CN=(.*?),O=(.*)$/$1@$2/L,DEFAULT")
    assert [rules.user_of(each) for each in ("CN=Al,OU=a/b", "CN=Al,O=Shop", "O=x")] == ["AL", "al@shop", "O=x"]
    with pytest.raises(ValueError, match="no rule"):
        PrincipalRules("RULE:CN=a/b/").user_of("CN=ab")
    for text in ("RULE:a", "RULE:(/b/", "DEFAULTS"):
        with pytest.raises(ValueError, match=r"rule must be|isn't valid"):
            PrincipalRules(text)


@pytest.mark.parametrize(
    ("variables", "toml", "advertised"),
    [
        ({"WALRUS_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:1"}, "", "kafka:1"),
        ({}, 'advertised.listener = "kafka:1"', "kafka:1"),
        ({}, 'advertised.listeners = "PLAINTEXT://kafka:1"', "kafka:1"),
        ({"WALRUS_LISTEN": "0.0.0.0:19092"}, "", "localhost:19092"),
        ({"WALRUS_LISTENERS": "PLAINTEXT://:19092"}, "", "localhost:9092"),
    ],
)
def test_the_image_advertises_what_the_user_has_said(tmp_path, variables, toml, advertised):
    (tmp_path / "node.toml").write_text(toml)
    settings = Settings.load({}, {"WALRUS_IN_IMAGE": "true", **variables}, str(tmp_path / "node.toml"))
    assert str(settings.advertised_listener) == advertised


def test_the_image_warns_of_a_port_in_a_file_that_it_overrides(tmp_path):
    (tmp_path / "node.toml").write_text('listen = "0.0.0.0:19092"')
    settings = Settings.load({}, {"WALRUS_IN_IMAGE": "true"}, str(tmp_path / "node.toml"))
    assert "listen in a file has no effect in the image: set WALRUS_LISTEN" in [line for _, line in settings.notes]
