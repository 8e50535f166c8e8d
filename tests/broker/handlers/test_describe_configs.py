"""DescribeConfigs: accurate topic and node configs, in the form that Kafka's tools expect."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.handlers.describe_configs import describe_configs
from walrusmq.broker.metadata.commands import AUTO_REPLICAS
from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS
from walrusmq.broker.settings.without_effect import TOPIC_CONFIGS_WITHOUT_EFFECT
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResult,
)
from walrusmq.runtime.timing.time_slicer import TimeSlicer

TOPIC, NODE = 2, 4
TOPIC_SOURCE, START_SOURCE, DEFAULT_SOURCE = 1, 4, 5
BOOLEAN, STRING, INT, LONG, LIST, PASSWORD = 1, 2, 3, 5, 7, 9

ALL_OF_TOPICS = {*TOPIC_CONFIGS, *TOPIC_CONFIGS_WITHOUT_EFFECT}
type Configs = dict[str, DescribeConfigsResourceResult]
#: Our settings that are not read-only in Kafka 4.4's DescribeConfigs, except `listeners`, which needs a restart here.
CHANGEABLE_IN_KAFKA = frozenset(
    (
        "compression.type",
        "errors.deadletterqueue.auto.create.topics.enable",
        "errors.deadletterqueue.topic.name.prefix",
        "listener.security.protocol.map",
        "log.cleaner.backoff.ms",
        "log.cleaner.delete.retention.ms",
        "log.cleaner.max.compaction.lag.ms",
        "log.cleaner.min.cleanable.ratio",
        "log.cleaner.min.compaction.lag.ms",
        "log.cleanup.policy",
        "log.flush.interval.messages",
        "log.flush.interval.ms",
        "log.local.retention.bytes",
        "log.local.retention.ms",
        "log.message.timestamp.after.max.ms",
        "log.message.timestamp.before.max.ms",
        "log.message.timestamp.type",
        "log.retention.bytes",
        "log.retention.ms",
        "log.roll.ms",
        "log.segment.bytes",
        "log.segment.delete.delay.ms",
        "max.connections",
        "max.connections.per.ip",
        "max.connections.per.ip.overrides",
        "message.max.bytes",
        "min.insync.replicas",
        "producer.id.expiration.ms",
        "sasl.enabled.mechanisms",
        "ssl.client.auth",
        "ssl.enabled.protocols",
        "ssl.key.password",
        "unclean.leader.election.enable",
    )
)


class Asker:
    """Sends DescribeConfigs to a fake node that has only settings and topics."""

    def __init__(self, nodes: int = 1, **given: str) -> None:
        settings = Settings.load({name.replace("_", "."): text for name, text in given.items()})
        auto, one = [SimpleNamespace(copies=AUTO_REPLICAS)], [SimpleNamespace(copies=1)]
        topics = {
            "plain": SimpleNamespace(configs={}, partitions=auto),
            "own": SimpleNamespace(configs={"retention.ms": "5000", "max.message.bytes": " +3000"}, partitions=one),
        }
        registered = dict.fromkeys(range(nodes), SimpleNamespace(is_leaving=False))
        node = SimpleNamespace(
            settings=settings,
            registry=None,
            image=SimpleNamespace(topics_by_name=topics, nodes=registered),
            me=NodeIdentity(7, "MkU3OEVBNTcwNTJENDM2Qg"),
        )
        connection = SimpleNamespace(local_host="127.0.0.1", local_port=9092)
        self._context: Any = SimpleNamespace(node=node, connection=connection, slicer=TimeSlicer())

    def ask_all(self, *resources: DescribeConfigsResource, **options: bool) -> list[DescribeConfigsResult]:
        request = DescribeConfigsRequest(resources=list(resources), **options)
        results: list[DescribeConfigsResult] = asyncio.run(describe_configs(request, self._context)).results
        return results

    def ask(
        self, kind: int, name: str, keys: list[str] | None = None, **options: bool
    ) -> tuple[DescribeConfigsResult, Configs]:
        resource = DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys)
        (result,) = self.ask_all(resource, **options)
        assert (result.resource_type, result.resource_name) == (kind, name)
        configs = {config.name: config for config in result.configs}
        assert len(configs) == len(result.configs)
        return result, configs


def test_all_configs_of_a_topic_are_described() -> None:
    result, configs = Asker().ask(TOPIC, "plain")
    assert (result.error_code, result.error_message) == (ErrorCode.NONE, "")
    assert set(configs) == ALL_OF_TOPICS
    assert {config.config_source for config in configs.values()} == {DEFAULT_SOURCE}
    assert not any(config.is_sensitive or config.read_only for config in configs.values())
    assert not any(config.synonyms or config.documentation for config in configs.values())


@pytest.mark.parametrize(
    ("name", "value", "config_type"),
    [
        ("cleanup.policy", "delete", LIST),
        ("compression.type", "producer", STRING),
        ("flush.messages", "9223372036854775807", LONG),
        ("flush.ms", "9223372036854775807", LONG),
        ("max.message.bytes", "1048588", INT),
        ("message.timestamp.after.max.ms", "3600000", LONG),
        ("message.timestamp.before.max.ms", "9223372036854775807", LONG),
        ("message.timestamp.type", "CreateTime", STRING),
        ("min.insync.replicas", "1", INT),
        ("retention.bytes", "-1", LONG),
        ("retention.ms", "604800000", LONG),
        ("segment.bytes", "1073741824", INT),
        ("segment.ms", "604800000", LONG),
    ],
)
def test_topic_defaults_and_types_match_kafka(name: str, value: str, config_type: int) -> None:
    config = Asker().ask(TOPIC, "plain")[1][name]
    assert (config.value, config.config_type) == (value, config_type)


def test_a_topic_override_comes_first_and_is_normalized() -> None:
    config = Asker(message_max_bytes="2000").ask(TOPIC, "own", include_synonyms=True)[1]["max.message.bytes"]
    assert (config.value, config.config_source) == ("3000", TOPIC_SOURCE)
    assert [(synonym.name, synonym.value, synonym.source) for synonym in config.synonyms] == [
        ("max.message.bytes", "3000", TOPIC_SOURCE),
        ("message.max.bytes", "2000", START_SOURCE),
        ("message.max.bytes", "1048588", DEFAULT_SOURCE),
    ]


def test_a_topic_without_an_override_shows_the_nodes_startup_value() -> None:
    config = Asker(log_retention_ms="60000").ask(TOPIC, "plain")[1]["retention.ms"]
    assert (config.value, config.config_source) == ("60000", START_SOURCE)


def test_documentation_is_included_on_request() -> None:
    for kind, name in ((TOPIC, "plain"), (NODE, "7")):
        configs = Asker().ask(kind, name, include_documentation=True)[1]
        assert all(config.documentation for config in configs.values())


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        (["retention.ms", "cleanup.policy"], {"retention.ms", "cleanup.policy"}),
        (["retention.ms", "retention.ms"], {"retention.ms"}),
        (["no.such.key"], set()),
        ([], ALL_OF_TOPICS),
    ],
)
def test_keys_filter_the_configs_and_an_empty_list_selects_all(keys: list[str], expected: set[str]) -> None:
    result, configs = Asker().ask(TOPIC, "plain", keys)
    assert result.error_code == ErrorCode.NONE
    assert set(configs) == expected


@pytest.mark.parametrize(
    ("kind", "name", "code"),
    [
        (TOPIC, "none", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (TOPIC, "", ErrorCode.INVALID_TOPIC_EXCEPTION),
        (TOPIC, "a b", ErrorCode.INVALID_TOPIC_EXCEPTION),
        (NODE, "8", ErrorCode.INVALID_REQUEST),
        (NODE, "-1", ErrorCode.INVALID_REQUEST),
        (NODE, "abc", ErrorCode.INVALID_REQUEST),
        (NODE, " 7", ErrorCode.INVALID_REQUEST),
        (8, "7", ErrorCode.INVALID_REQUEST),
        (16, "", ErrorCode.INVALID_REQUEST),
        (32, "", ErrorCode.INVALID_REQUEST),
        (0, "x", ErrorCode.INVALID_REQUEST),
        (77, "x", ErrorCode.INVALID_REQUEST),
    ],
)
def test_an_invalid_resource_gets_kafkas_error_code_and_a_message(kind: int, name: str, code: ErrorCode) -> None:
    result, configs = Asker().ask(kind, name)
    assert result.error_code == code
    assert result.error_message
    assert not configs


def test_one_invalid_resource_does_not_affect_the_others() -> None:
    resources = [DescribeConfigsResource(resource_type=TOPIC, resource_name=name) for name in ("none", "plain")]
    results = Asker().ask_all(*resources)
    assert [result.error_code for result in results] == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NONE]
    assert Asker().ask_all() == []


@pytest.mark.parametrize("name", ["7", "07", "+7", "\u0667"])
def test_the_node_is_named_by_its_id(name: str) -> None:
    assert Asker().ask(NODE, name)[1]["node.id"].value == "7"


def test_there_are_no_cluster_wide_configs_by_default() -> None:
    result, configs = Asker().ask(NODE, "")
    assert (result.error_code, configs) == (ErrorCode.NONE, {})


@pytest.mark.parametrize(
    ("name", "value", "config_type"),
    [
        ("auto.create.topics.enable", "true", BOOLEAN),
        ("broker.id", "7", INT),
        ("compression.type", "producer", STRING),
        ("connections.max.idle.ms", "600000", LONG),
        ("default.replication.factor", "1", INT),
        ("delete.topic.enable", "true", BOOLEAN),
        ("fetch.max.bytes", "57671680", INT),
        ("log.cleanup.policy", "delete", LIST),
        ("log.flush.interval.messages", "9223372036854775807", LONG),
        ("log.message.timestamp.type", "CreateTime", STRING),
        ("log.retention.bytes", "-1", LONG),
        ("log.retention.hours", "168", INT),
        ("log.retention.ms", "604800000", LONG),
        ("max.incremental.fetch.session.cache.slots", "1000", INT),
        ("message.max.bytes", "1048588", INT),
        ("min.insync.replicas", "1", INT),
        ("num.partitions", "1", INT),
        ("producer.id.expiration.ms", "86400000", INT),
        ("unclean.leader.election.enable", "false", BOOLEAN),
    ],
)
def test_common_broker_configs_have_kafkas_names_and_defaults(name: str, value: str, config_type: int) -> None:
    config = Asker().ask(NODE, "7")[1][name]
    assert (config.value, config.config_type, config.config_source) == (value, config_type, DEFAULT_SOURCE)


def test_every_setting_is_described_and_static_ones_are_read_only() -> None:
    configs = Asker().ask(NODE, "7")[1]
    changeable = set(filter(Settings.load({}).can_change, SETTINGS))
    assert {name for name in SETTINGS if not configs[name].read_only} == changeable


def test_the_same_settings_are_dynamic_as_in_kafka() -> None:
    kafkas = {name for name, setting in SETTINGS.items() if setting.is_kafkas}
    configs = Asker().ask(NODE, "7")[1]
    only_here = {"offsets.retention.minutes"}  # a restart of one node cannot lower it
    assert {name for name in kafkas if not configs[name].read_only} == kafkas & CHANGEABLE_IN_KAFKA | only_here


def test_a_setting_shows_its_value_and_the_default_behind_it() -> None:
    config = Asker(num_partitions="3").ask(NODE, "7", ["num.partitions"], include_synonyms=True)[1]["num.partitions"]
    assert (config.value, config.config_source) == ("3", START_SOURCE)
    assert [(synonym.name, synonym.value, synonym.source) for synonym in config.synonyms] == [
        ("num.partitions", "3", START_SOURCE),
        ("num.partitions", "1", DEFAULT_SOURCE),
    ]


def test_unset_settings_show_the_value_that_the_node_chose() -> None:
    configs = Asker().ask(NODE, "7")[1]
    assert configs["node.id"].value == "7"
    assert configs["cluster.id"].value == "MkU3OEVBNTcwNTJENDM2Qg"
    assert configs["max.open.files"].value == str(Settings().max_open_files)
    assert configs["broker.rack"].value is None


@pytest.mark.parametrize(("age_ms", "hours"), [("3600000", "1"), ("-1", "-1"), ("5000", None)])
def test_retention_hours_are_only_shown_if_exact(age_ms: str, hours: str | None) -> None:
    configs = Asker(log_retention_ms=age_ms).ask(NODE, "7")[1]
    shown = configs.get("log.retention.hours")
    assert (shown.value if shown else None) == hours
    assert shown is None or shown.config_source == START_SOURCE


@pytest.mark.parametrize(("age_ms", "hours"), [("7200000", "2"), ("7200001", None)])
def test_roll_hours_are_only_shown_if_exact(age_ms: str, hours: str | None) -> None:
    shown = Asker(log_roll_ms=age_ms).ask(NODE, "7")[1].get("log.roll.hours")
    assert (shown.value if shown else None) == hours


def test_a_secret_is_listed_without_its_value() -> None:
    secret = "nobody may see this"
    config = Asker(cluster_secret=secret).ask(NODE, "7", ["cluster.secret"], include_synonyms=True)[1]["cluster.secret"]
    assert (config.value, config.is_sensitive, config.config_type) == (None, True, PASSWORD)
    assert [synonym.value for synonym in config.synonyms] == [None]
    assert secret not in repr(config)


@pytest.mark.parametrize(
    ("nodes", "given", "expected"),
    [
        (2, {}, "1 1 2 1"),
        (5, {}, "2 1 3 2"),
        (3, {"min_insync_replicas": "1"}, "1 1 3 1"),
        (3, {"default_replication_factor": "1"}, "2 1 1 1"),
    ],
)
def test_unset_settings_for_replicas_show_what_is_in_effect(nodes: int, given: dict[str, str], expected: str) -> None:
    asker = Asker(nodes, **given)
    rows = [asker.ask(TOPIC, name)[1]["min.insync.replicas"] for name in ("plain", "own")]
    rows += [asker.ask(NODE, "7")[1][name] for name in ("default.replication.factor", "min.insync.replicas")]
    assert [row.value for row in rows] == expected.split()
