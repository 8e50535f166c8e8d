"""Settings that a release accepted without effect, and that have one now."""

import pytest

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.config_changes import Alteration, Change, ConfigPlanner, Operation
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.config_rows import describe_node
from walrusmq.protocol.errors import InvalidRequest

MAP = "listener.security.protocol.map"
STORED = {MAP: "SSL:PLAINTEXT", "ssl.client.auth": "none", "ssl.enabled.protocols": "TLSv1.2", "ssl.key.password": "s3"}
WITH_TLS = {"listeners": "SSL://a:1", "ssl.client.auth": "required", "ssl.enabled.protocols": "TLSv1.3"}


def alter(settings, name, value):
    alteration = Alteration(ResourceType.BROKER, "", [Change(name, Operation.SET, value)], False)
    return ConfigPlanner(ClusterImage(), settings, 1).plan(alteration)


def row_of(settings, name):
    return next(row for row in describe_node(1, "", settings, ("a", 1)) if row.name == name)


@pytest.mark.parametrize(("name", "value"), STORED.items())
def test_tls_settings_can_be_set_at_run_time_only_where_they_dont_matter(name, value):
    plain, encrypted = Settings.load({"listeners": "PLAINTEXT://a:1"}), Settings.load(WITH_TLS)
    assert [each.name for each in alter(plain, name, value).configs] == [name]
    plain.change({name: value}, {})
    assert row_of(plain, name).value == (None if name == "ssl.key.password" else value)
    assert [row_of(each, name).is_read_only for each in (plain, encrypted)] == [False, True]
    with pytest.raises(InvalidRequest, match="dynamically"):
        alter(encrypted, name, value)


def test_a_node_without_tls_doesnt_pretend_to_ask_for_certificates():
    with pytest.raises(InvalidRequest, match="dynamically"):
        alter(Settings.load(), "ssl.client.auth", "required")


def test_stored_values_never_change_a_port_and_a_stored_password_isnt_logged(caplog):
    encrypted, plain = Settings.load(WITH_TLS), Settings.load({"listeners": "PLAINTEXT://a:1"})
    encrypted.change(STORED, STORED)
    plain.change({MAP: "PLAINTEXT:SSL"}, {})
    assert [each.client_listeners[0].protocol for each in (encrypted, plain)] == ["SSL", "PLAINTEXT"]
    assert [encrypted.value(name) for name in list(STORED)[1:]] == ["required", "TLSv1.3", None]
    assert "ignoring ssl.key.password" in caplog.text
    assert "s3" not in caplog.text


@pytest.mark.parametrize(
    "given",
    [
        {"transaction.state.log.replication.factor": 0},
        {"controller.listener.names": "PLAINTEXT"},
        {MAP: "CONTROLLER"},
        {MAP: "A:PLAINTEXT,A:TLS"},
    ],
)
def test_a_node_still_starts_with_odd_values(given):
    assert Settings.load({"listeners": "PLAINTEXT://a:1"} | given).text("listen") == "a:1"


@pytest.mark.parametrize("text", ["SSL=SASL_SSL", "A:PLAINTEXT SSL:SASL_SSL", "SSL:SASL_SSL,SSL:SSL", "'SSL:SASL_SSL,"])
def test_a_mistake_in_the_protocol_of_an_open_listener_is_refused(text):
    with pytest.raises(SettingError, match="NAME:PROTOCOL"):
        Settings.load({"listeners": "SSL://a:1", MAP: text})


def test_listeners_with_the_port_of_listen_doesnt_open_it_wider_unless_its_source_wins():
    wide, narrow = "PLAINTEXT://:9092", "127.0.0.1:9092"
    for settings, address in (
        (Settings.load({"listen": narrow}, {"WALRUS_LISTENERS": wide}), narrow),
        (Settings.load({"listen": narrow, "listeners": wide}), narrow),
        (Settings.load({"listeners": wide}, {"WALRUS_LISTEN": narrow}), "0.0.0.0:9092"),
    ):
        assert [str(each.address) for each in settings.client_listeners] == [address]
