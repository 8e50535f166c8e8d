"""What DescribeConfigs shows of a node: each value, where it was set, and what it overrides."""

import pytest

from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.config_rows import (
    ConfigSource,
    describe_all_nodes,
    describe_node,
    is_this_node,
    registry_row,
    with_defaults,
)
from walrusmq.broker.settings.scopes import CLUSTER_SYNONYM
from walrusmq.broker.settings.value_types import ConfigType
from walrusmq.protocol.errors import InvalidRequest

RETENTION = "log.retention.ms"
WEEK = "604800000"


def rows_of(settings):
    return {row.name: row for row in describe_node(3, "cluster", settings, ("reached", 7))}


def levels_of(row):
    assert (row.value, row.source) == row.synonyms[0][1:]
    return [(each.name == CLUSTER_SYNONYM, each.value, each.source.name) for each in row.synonyms]


def test_the_synonyms_run_from_the_nodes_own_change_down_to_the_default():
    stated = Settings.load({RETENTION: 1})
    stated.change({RETENTION: "3"}, {RETENTION: "4"}, {RETENTION: "2"})
    assert levels_of(rows_of(stated)[RETENTION]) == [
        (False, "4", "NODE_AT_RUN_TIME"),
        (False, "3", "CLUSTER_AT_RUN_TIME"),
        (True, "2", "NODE_AT_START"),
        (False, "1", "NODE_AT_START"),
        (False, WEEK, "DEFAULT"),
    ]
    assert [(row.name, levels_of(row)) for row in describe_all_nodes(stated)] == [
        (RETENTION, [(False, "3", "CLUSTER_AT_RUN_TIME")])
    ]

    inherited = Settings.load()
    inherited.change({}, {}, {RETENTION: "2"})
    assert levels_of(rows_of(inherited)[RETENTION]) == [(True, "2", "NODE_AT_START"), (False, WEEK, "DEFAULT")]

    inherited.change({}, {}, {RETENTION: WEEK})
    assert levels_of(rows_of(inherited)[RETENTION]) == [(False, WEEK, "DEFAULT")]


def test_a_default_that_depends_on_the_cluster_replaces_no_given_value():
    names = ("num.partitions", "min.insync.replicas")
    rows = rows_of(Settings.load({names[0]: 5}))
    given, unset = with_defaults([rows[name] for name in names], dict.fromkeys(names, 2))

    assert levels_of(given) == [(False, "5", "NODE_AT_START"), (False, "2", "DEFAULT")]
    assert levels_of(unset) == [(False, "2", "DEFAULT")]


@pytest.mark.parametrize(
    ("age_ms", "hours", "minutes"),
    [(7_200_000, "2", "120"), (60_000, None, "1"), (1, None, None), (-1, "-1", "-1")],
)
def test_longer_units_are_shown_only_if_they_are_whole(age_ms, hours, minutes):
    values = {name: row.value for name, row in rows_of(Settings.load({RETENTION: age_ms})).items()}
    assert (values.get("log.retention.hours"), values.get("log.retention.minutes")) == (hours, minutes)


def test_kafkas_names_are_read_only_and_have_the_source_of_ours():
    rows = rows_of(Settings.load({"data.dir": "/d", "listen": "0.0.0.0:1", "ssl.key.password": "secret"}))
    names = ("broker.id", "log.dirs", "listeners", "advertised.listeners")

    assert [(rows[name].value, rows[name].source.name, rows[name].is_read_only) for name in names] == [
        ("3", "DEFAULT", True),
        ("/d", "NODE_AT_START", True),
        ("PLAINTEXT://0.0.0.0:7", "NODE_AT_START", True),
        ("PLAINTEXT://reached:7", "DEFAULT", True),
    ]
    assert (rows["cluster.id"].value, rows["cluster.id"].source) == ("cluster", ConfigSource.DEFAULT)
    assert rows["ssl.key.password"].is_sensitive
    assert "secret" not in repr(rows["ssl.key.password"].synonyms)
    assert registry_row("url")[1:5] == ("url", ConfigSource.DEFAULT, (), ConfigType.STRING)
    assert registry_row("url").is_read_only


def test_each_listener_is_shown_with_its_real_port_and_a_host_that_reaches_it():
    given = {"listeners": "A://:0,B://10.0.0.1:0,C://:0", "advertised.listeners": "C://outside:9"}
    settings = Settings.load(given | {"listener.security.protocol.map": "A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT"})
    settings.real_ports = {"A": 1, "B": 2, "C": 3}
    rows = rows_of(settings)

    assert rows["listeners"].value == "A://0.0.0.0:1,B://10.0.0.1:2,C://0.0.0.0:3"
    assert rows["advertised.listeners"].value == "A://reached:1,B://10.0.0.1:2,C://outside:9"
    assert rows["advertised.listeners"].source is ConfigSource.NODE_AT_START


def test_a_brokers_name_is_this_nodes_id_or_empty():
    assert [is_this_node(name, 3) for name in ("", "3", "+3", "0000000003")] == [False, True, True, True]

    for name, reason in (("-3", "Unexpected"), ("+", "integer"), ("3a", "integer"), ("00000000003", "integer")):
        with pytest.raises(InvalidRequest, match=reason):
            is_this_node(name, 3)
