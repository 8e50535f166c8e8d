"""A node names each setting of its file that a variable or a flag overrides."""

import logging

import pytest

from walrusmq.broker.settings import Settings


@pytest.fixture
def warnings(tmp_path):
    def warnings(content, environ=None, flags=None, name="walrus.toml"):
        file = tmp_path / name
        file.write_text(content)
        notes = Settings.load(flags, environ, str(file)).notes
        return [line.replace(str(file), "F") for level, line in notes if level == logging.WARNING or "overr" in line]

    return warnings


@pytest.mark.parametrize(
    ("content", "variable", "text", "name"),
    [
        ("data.dir = /mnt/data", "WALRUS_DATA_DIR", "/var/lib/walrusmq", "data.dir"),
        ("data.dir = /mnt/data", "WALRUS_LOG_DIRS", "/var/lib/walrusmq", "data.dir"),
        ("log.retention.hours = 1", "WALRUS_LOG_RETENTION_MS", "2h", "log.retention.ms"),
        ("cluster.secret = one long enough secret", "WALRUS_CLUSTER_SECRET", "another long secret", "cluster.secret"),
        ("listen = a:9092", "WALRUS_LISTENERS", "PLAINTEXT://b:9092", "listen"),
        ("listeners = PLAINTEXT://a:9092", "WALRUS_LISTEN", "b:9092", "listeners"),
        ("advertised.listener = a:1", "WALRUS_ADVERTISED_LISTENERS", "PLAINTEXT://b:1", "advertised.listener"),
        ("advertised.listeners = PLAINTEXT://a:1", "WALRUS_ADVERTISED_LISTENER", "b:1", "advertised.listeners"),
        (
            "listener.name.in-side.ssl.key.password = one",
            "WALRUS_LISTENER_NAME_IN_SIDE_SSL_KEY_PASSWORD",
            "another",
            "listener.name.in.side.ssl.key.password",
        ),
    ],
)
def test_a_variable_that_overrides_the_file_is_named_without_the_values(warnings, content, variable, text, name):
    assert warnings(content, {variable: text}) == [f"{name} (file F) is overridden by environment {variable}"]


def test_only_the_source_that_wins_is_named(warnings):
    lines = warnings("num.partitions = 1", {"WALRUS_NUM_PARTITIONS": "2"}, {"num.partitions": "3"})
    assert lines == ["num.partitions (file F) is overridden by flag --num-partitions"]


@pytest.mark.parametrize(
    ("content", "environ"),
    [
        ("data.dir = /mnt/data", {"WALRUS_DATA_DIR": ""}),
        ("log.retention.hours = 1", {"WALRUS_LOG_RETENTION_MS": "60min"}),
        ("cluster.secret = one long enough secret", {"WALRUS_CLUSTER_SECRET": "one long enough secret"}),
        ("num.partitions = 2", {"WALRUS_BROKER_RACK": "a"}),
        ("listeners = PLAINTEXT://a:9092", {"WALRUS_LISTEN": "a:9192"}),
        ("listen = a:9092", {"WALRUS_LISTENERS": "PLAINTEXT://a:9192"}),
        ("advertised.listeners = PLAINTEXT://a:1", {"WALRUS_ADVERTISED_LISTENER": "a:1"}),
        ("advertised.listeners = PLAINTEXT://:1", {}),
    ],
)
def test_a_setting_that_keeps_its_effect_is_not_named(warnings, content, environ):
    assert warnings(content, environ) == []


def test_an_overridden_line_of_a_properties_file_is_named_once(warnings):
    (line,) = warnings("num.partitions=1", {"WALRUS_NUM_PARTITIONS": "2"}, name="server.properties")
    assert "overridden: num.partitions" in line
