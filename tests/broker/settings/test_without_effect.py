"""Kafka's settings that do nothing here are accepted and shown, unless that would break a promise about data."""

from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import put, roll
from support.nodes.restores import QUICK, next_snapshot, restored_node, seal, url_of, values

from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.broker.settings.sources import KAFKAS_NAMES, SettingError, Source
from walrusmq.broker.settings.topic_configs import validate
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS
from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT, TOPIC_CONFIGS_WITHOUT_EFFECT
from walrusmq.protocol.errors import InvalidConfig
from walrusmq.protocol.messages import incremental_alter_configs as alter
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource

TOPIC, BROKER = 2, 4


async def described(wire: Wire, kind: int, name: str) -> dict[str, Any]:
    request = DescribeConfigsRequest(resources=[DescribeConfigsResource(resource_type=kind, resource_name=name)])
    answer = await wire.ask(request, 4)
    return {config.name: config for config in answer.results[0].configs}


def test_ignored_and_effective_settings_do_not_overlap() -> None:
    assert not SETTINGS_WITHOUT_EFFECT.keys() & (SETTINGS.keys() | KAFKAS_NAMES.keys())
    assert not TOPIC_CONFIGS_WITHOUT_EFFECT.keys() & TOPIC_CONFIGS.keys()


@pytest.mark.parametrize("name", ["log.cleaner.threads", "num.io.threads", "min.insync.replicas"])
def test_an_ignored_setting_is_accepted_and_validated(name: str) -> None:
    settings = Settings.load({name: 2})
    assert (settings.text(name), settings.source(name)) == ("2", Source.FLAG)
    with pytest.raises(SettingError, match=f"{name} is 'x' .* must be a whole number"):
        Settings.load({name: "x"})


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("ssl.keystore.location", "/etc/keys", "must be left out .*use ssl.certificate.location"),
        ("authorizer.class.name", "org.example.Authorizer", "use authorizer=standard"),
        ("controller.quorum.voters", "1@a:9093", "the join setting"),
        ("cordoned.log.dirs", "*", "walrusmq node drain"),
        ("transaction.state.log.min.isr", "3", "set min.insync.replicas=3"),
        ("share.coordinator.state.topic.min.isr", "3", "set min.insync.replicas=3"),
        ("share.coordinator.state.topic.replication.factor", "5", "set offsets.topic.replication.factor=5"),
    ],
)
def test_a_setting_that_is_unsafe_to_ignore_is_rejected_with_the_reason(name: str, value: str, reason: str) -> None:
    with pytest.raises(SettingError, match=reason):
        Settings.load({name: value})


def load_properties(folder: Path, *lines: str) -> Settings:
    (path := folder / "server.properties").write_text("\n".join(["num.io.threads=8", *lines]))
    return Settings.load(file=str(path))


@pytest.mark.parametrize(
    ("line", "meant_ms"),
    [("log.retention.days=30", 2_592_000_000), ("retention.ms=-1", -1), ("retention.hours=-1", -1)],
)
def test_a_misnamed_retention_that_would_keep_more_is_refused(tmp_path: Path, line: str, meant_ms: int) -> None:
    with pytest.raises(SettingError, match=rf"would be ignored, .*: set log\.retention\.ms={meant_ms}$"):
        load_properties(tmp_path, line)
    assert load_properties(tmp_path, line, f"log.retention.ms={meant_ms}").log_retention_ms == meant_ms


@pytest.mark.parametrize(
    "lines",
    [
        "transaction.state.log.min.isr=1 share.coordinator.state.topic.replication.factor=1",
        "transaction.state.log.min.isr=2 share.coordinator.state.topic.replication.factor=3 cordoned.log.dirs=",
        "transaction.state.log.min.isr=3 min.insync.replicas=3",
        "log.retention.days=7",
        "retention.ms=60000",
    ],
)
def test_a_setting_without_effect_is_accepted_if_what_it_asks_for_holds(tmp_path: Path, lines: str) -> None:
    assert load_properties(tmp_path, *lines.split()).log_retention_ms == 604_800_000


async def test_a_topic_that_forbids_uploads_gets_none_and_keeps_what_is_stored(tmp_path: Path) -> None:
    async def set_forbidden(wire: Wire, value: str) -> None:
        change = alter.AlterableConfig(name="remote.log.copy.disable", config_operation=0, value=value)
        resource = alter.AlterConfigsResource(resource_type=TOPIC, resource_name="t", configs=[change])
        answer = await wire.ask(alter.IncrementalAlterConfigsRequest(resources=[resource]), 1)
        assert answer.responses[0].error_code == 0

    def is_stored(value: bytes) -> bool:
        return any(value in path.read_bytes() for path in (tmp_path / "bucket").rglob("*") if path.is_file())

    given = {**QUICK, "remote_storage_url": url_of(tmp_path), "remote_storage_upload_ms": 200}
    async with running_node(tmp_path / "old", **given) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await put([node], "t", b"public")
        await seal(node)

        await set_forbidden(wire, "true")
        await put([node], "t", b"withheld and sealed")
        await roll([node], "t", node.node_id)
        last = await put([node], "t", b"withheld and open")
        await next_snapshot(node)
    assert not node.has_unstored_data
    assert not is_stored(b"withheld")

    async with restored_node(tmp_path, remote_storage_url=f"file://{tmp_path}/other") as restored:
        assert await values(restored) == [b"public"]
        assert await put([restored], "t", b"new") > last

    async with running_node(tmp_path / "old", **given) as node, await Wire.to(node) as wire:
        await set_forbidden(wire, "false")
        await seal(node)
    assert is_stored(b"withheld and sealed")


def test_a_setting_works_under_kafkas_name_too() -> None:
    given = {"log.retention.hours": 2, "listeners": "PLAINTEXT://:9192", "broker.id": 7, "log.dirs": "/data"}
    settings = Settings.load(given, {"WALRUS_LOG_ROLL_HOURS": "1"})
    assert (settings.log_retention_ms, settings.log_roll_ms) == (7_200_000, 3_600_000)
    assert (settings.node_id, settings.data_dir) == (7, "/data")
    assert settings.text("listen") == "0.0.0.0:9192"
    assert settings.origin("log.retention.ms") == "flag --log-retention-hours"
    assert Settings.load({"log.retention.ms": 5, "log.retention.hours": 2}).log_retention_ms == 5
    assert Settings.load({"log.retention.hours": -1}).log_retention_ms == -1


def test_topic_configs_from_terraform_and_similar_tools_are_accepted() -> None:
    for name, value in {
        "file.delete.delay.ms": "60000",
        "index.interval.bytes": "4096",
        "min.insync.replicas": "2",
        "preallocate": "false",
        "segment.jitter.ms": "0",
        "unclean.leader.election.enable": "true",
    }.items():
        validate(name, value)
    with pytest.raises(InvalidConfig, match="must be true or false"):
        validate("preallocate", "maybe")


async def test_ignored_settings_are_stored_and_described(tmp_path: Path) -> None:
    async with running_node(tmp_path, num_io_threads=3) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", min_insync_replicas="2")
        change = alter.AlterableConfig(name="log.cleaner.threads", config_operation=0, value="4")
        resource = alter.AlterConfigsResource(resource_type=BROKER, resource_name="", configs=[change])
        answer = await wire.ask(alter.IncrementalAlterConfigsRequest(resources=[resource]), 1)
        assert answer.responses[0].error_code == 0, answer.responses[0].error_message
    async with running_node(tmp_path, num_io_threads=3) as node, await Wire.to(node) as wire:
        assert (await described(wire, TOPIC, "t"))["min.insync.replicas"].value == "2"
        broker = await described(wire, BROKER, "1")
        assert (broker["log.cleaner.threads"].value, broker["num.io.threads"].value) == ("4", "3")
        assert broker["advertised.listeners"].value == "PLAINTEXT://{}:{}".format(*node.listen_address)
        assert [*await described(wire, BROKER, "")] == ["log.cleaner.threads"]
