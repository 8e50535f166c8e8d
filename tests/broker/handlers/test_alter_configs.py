"""AlterConfigs and IncrementalAlterConfigs: changes take effect, show up in DescribeConfigs and persist."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.metadata.handler_fakes import FakeContext, FakeNode
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.timing.clocks import MovedClock
from support.wire.producing import try_put_batch
from support.wire.reading import only_partition

from walrusmq.broker.assembly.startup import Startup
from walrusmq.broker.handlers import alter_configs
from walrusmq.broker.handlers.incremental_alter_configs import incremental_alter_configs
from walrusmq.broker.metadata.commands import CreateTopic, NamedValue, NewPartition, SetConfigs
from walrusmq.broker.metadata.config_changes import Operation
from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.broker.settings.topic_configs import log_config
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import alter_configs as whole
from walrusmq.protocol.messages import incremental_alter_configs as single
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.records.batch import Producer

TOPIC, NODE = 2, 4
TOPIC_SOURCE, NODE_SOURCE, ALL_NODES_SOURCE, DEFAULT_SOURCE = 1, 2, 3, 5
type Shown = list[tuple[str | None, int]]


def change(kind: int, name: str, **values: str | None) -> single.AlterConfigsResource:
    """Set these configs, with underscores for dots; None deletes."""
    configs = [
        single.AlterableConfig(
            name=key.replace("_", "."),
            config_operation=Operation.DELETE if value is None else Operation.SET,
            value=value,
        )
        for key, value in values.items()
    ]
    return single.AlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)


async def alter(wire: Wire, *resources: single.AlterConfigsResource, **options: Any) -> list[int]:
    request = single.IncrementalAlterConfigsRequest(resources=list(resources), **options)
    answer = await wire.ask(request, 1)
    for response in answer.responses:
        assert (response.error_message is None) is (response.error_code == 0)
    return [response.error_code for response in answer.responses]


async def append_word(wire: Wire, kind: int, name: str, config: str, word: str) -> int:
    """Append one word to a list."""
    config_change = single.AlterableConfig(name=config, config_operation=Operation.APPEND, value=word)
    resource = single.AlterConfigsResource(resource_type=kind, resource_name=name, configs=[config_change])
    (code,) = await alter(wire, resource)
    return code


async def replace(wire: Wire, kind: int, name: str, **values: str | None) -> int:
    configs = [whole.AlterableConfig(name=key.replace("_", "."), value=value) for key, value in values.items()]
    resource = whole.AlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)
    (response,) = (await wire.ask(whole.AlterConfigsRequest(resources=[resource]), 2)).responses
    assert (response.resource_type, response.resource_name) == (kind, name)
    code: int = response.error_code
    return code


async def shown(wire: Wire, kind: int, name: str, config: str) -> tuple[str | None, int, Shown]:
    """A config's value, its source and its synonyms' values and sources."""
    resource = DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=[config])
    answer = await wire.ask(DescribeConfigsRequest(resources=[resource], include_synonyms=True), 4)
    (row,) = answer.results[0].configs
    return row.value, row.config_source, [(synonym.value, synonym.source) for synonym in row.synonyms]


async def test_a_topic_config_change_applies_at_once_and_survives_a_restart(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        assert await alter(wire, change(TOPIC, "t", max_message_bytes="1000")) == [0]
        assert (await try_put_batch(wire, batch_of(b"x" * 2000))).error_code == ErrorCode.MESSAGE_TOO_LARGE
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert (await shown(wire, TOPIC, "t", "max.message.bytes"))[:2] == ("1000", TOPIC_SOURCE)
        assert (await try_put_batch(wire, batch_of(b"x" * 2000))).error_code == ErrorCode.MESSAGE_TOO_LARGE
        assert await alter(wire, change(TOPIC, "t", max_message_bytes=None)) == [0]
        assert (await try_put_batch(wire, batch_of(b"x" * 2000))).error_code == 0


async def test_a_node_config_change_applies_to_topics_without_an_override_and_survives_a_restart(
    tmp_path: Path,
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await create_topic(wire, "own", max_message_bytes="5000")
        assert await alter(wire, change(NODE, "1", message_max_bytes="1000")) == [0]
        assert (await try_put_batch(wire, batch_of(b"x" * 2000))).error_code == ErrorCode.MESSAGE_TOO_LARGE
        assert node.led.find("own", 0, -1).config.max_message_bytes == 5000
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert (await try_put_batch(wire, batch_of(b"x" * 2000))).error_code == ErrorCode.MESSAGE_TOO_LARGE
        levels: Shown = [("1000", NODE_SOURCE), ("1048588", DEFAULT_SOURCE)]
        assert await shown(wire, NODE, "1", "message.max.bytes") == ("1000", NODE_SOURCE, levels)
        assert await shown(wire, TOPIC, "t", "max.message.bytes") == ("1000", NODE_SOURCE, levels)


async def test_a_node_value_overrides_the_cluster_value_which_overrides_the_startup_value(tmp_path: Path) -> None:
    async with running_node(tmp_path, log_retention_ms="1000") as node, await Wire.to(node) as wire:
        everywhere = change(NODE, "", log_retention_ms="2000")
        assert await alter(wire, everywhere, change(NODE, "1", log_retention_ms="3000")) == [0, 0]
        assert node.settings.log_retention_ms == 3000
        levels: Shown = [("3000", 2), ("2000", 3), ("1000", 4), ("604800000", 5)]
        assert await shown(wire, NODE, "1", "log.retention.ms") == ("3000", NODE_SOURCE, levels)
        assert await shown(wire, NODE, "", "log.retention.ms") == ("2000", ALL_NODES_SOURCE, [("2000", 3)])
        assert await alter(wire, change(NODE, "1", log_retention_ms=None)) == [0]
        assert node.settings.log_retention_ms == 2000
        assert await alter(wire, change(NODE, "", log_retention_ms=None)) == [0]
        assert node.settings.log_retention_ms == 1000


async def test_a_change_reaches_the_listener_and_keeps_the_startup_value(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert await alter(wire, change(NODE, "1", max_connections="7", log_roll_ms="9")) == [0]
        assert node.listener.limits.connections == 7
        assert node.settings.value_at_start("max.connections") == 10_000


async def test_each_resource_is_changed_atomically_and_independently(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await create_topic(wire, "u")
        codes = await alter(
            wire,
            change(TOPIC, "t", segment_ms="7000", retention_ms="x"),
            change(TOPIC, "none", segment_ms="7000"),
            change(TOPIC, "u", segment_ms="7000"),
        )
        assert codes == [ErrorCode.INVALID_CONFIG, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, 0]
        assert node.image.topics_by_name["t"].configs == {}
        assert node.image.topics_by_name["u"].configs == {"segment.ms": "7000"}


async def test_a_resource_that_is_named_twice_is_refused_both_times(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        one = change(TOPIC, "t", segment_ms="7000")
        assert await alter(wire, one, one) == [ErrorCode.INVALID_REQUEST] * 2
        assert node.image.topics_by_name["t"].configs == {}


async def test_validate_only_says_what_would_happen_and_changes_nothing(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        index = node.image.applied_index
        good, bad = change(TOPIC, "t", segment_ms="7000"), change(NODE, "", log_roll_ms="x")
        assert await alter(wire, good, bad, validate_only=True) == [0, ErrorCode.INVALID_REQUEST]
        assert node.image.applied_index == index


async def test_alter_configs_replaces_all_existing_values(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="5000", segment_ms="6000")
        assert await replace(wire, TOPIC, "t", segment_ms="7000", flush_ms="8") == 0
        assert node.image.topics_by_name["t"].configs == {"segment.ms": "7000", "flush.ms": "8"}
        assert await replace(wire, TOPIC, "t", segment_ms="x") == ErrorCode.INVALID_CONFIG
        assert await replace(wire, TOPIC, "t", segment_ms=None) == ErrorCode.INVALID_REQUEST
        assert await replace(wire, TOPIC, "t") == 0
        assert node.image.topics_by_name["t"].configs == {}
        assert await replace(wire, NODE, "", log_roll_ms="7000") == 0
        assert await replace(wire, NODE, "") == 0
        assert node.image.node_configs == {}


@pytest.mark.parametrize(("kind", "name", "config"), [(TOPIC, "t", "cleanup.policy"), (NODE, "", "log.cleanup.policy")])
async def test_concurrent_appends_to_a_list_are_both_kept(tmp_path: Path, kind: int, name: str, config: str) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as one, await Wire.to(node) as other:
        await create_topic(one, "t")
        for _ in range(20):
            assert await alter(one, change(kind, name, **{config.replace(".", "_"): ""})) == [0]
            both = append_word(one, kind, name, config, "compact"), append_word(other, kind, name, config, "delete")
            assert await asyncio.gather(*both) == [0, 0]
            value, _, _ = await shown(one, kind, name, config)
            assert value is not None
            assert set(value.split(",")) == {"compact", "delete"}


async def test_a_timed_out_change_is_applied_before_the_next_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The change may still take effect, so the next one must build on it."""
    monkeypatch.setattr(alter_configs, "PROPOSAL_TIMEOUT_MS", 10)

    node = FakeNode()
    topic = CreateTopic(topic_id=b"t" * 16, name="t", partitions=[NewPartition(assigned=[1])])
    node.apply(topic)
    node.hold = asyncio.Event()

    def append(word: str) -> single.IncrementalAlterConfigsRequest:
        config_change = single.AlterableConfig(name="cleanup.policy", config_operation=Operation.APPEND, value=word)
        resource = single.AlterConfigsResource(resource_type=TOPIC, resource_name="t", configs=[config_change])
        return single.IncrementalAlterConfigsRequest(resources=[resource])

    context: Any = FakeContext(node, 1)
    late = await incremental_alter_configs(append("compact"), context)
    assert late.responses[0].error_code == ErrorCode.REQUEST_TIMED_OUT
    monkeypatch.setattr(alter_configs, "PROPOSAL_TIMEOUT_MS", 30_000)
    following = asyncio.ensure_future(incremental_alter_configs(append("delete"), context))
    for _ in range(10):
        await asyncio.sleep(0)
    assert len(node.proposed) == 1, "the second isn't planned yet"
    node.hold.set()
    assert (await following).responses[0].error_code == 0
    assert node.image.topics_by_name["t"].configs == {"cleanup.policy": "delete,compact"}
    assert len(node.proposed) == 2


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("compression.type", "lz4"),
        ("log.cleaner.delete.retention.ms", "5"),
        ("log.cleaner.max.compaction.lag.ms", "5000"),
        ("log.cleaner.min.cleanable.ratio", "0.25"),
        ("log.cleaner.min.compaction.lag.ms", "5"),
        ("log.cleanup.policy", "compact,delete"),
        ("log.flush.interval.messages", "100"),
        ("log.flush.interval.ms", "100"),
        ("log.message.timestamp.after.max.ms", "5"),
        ("log.message.timestamp.before.max.ms", "5"),
        ("log.message.timestamp.type", "LogAppendTime"),
        ("log.retention.bytes", "5000000"),
        ("log.retention.ms", "5000"),
        ("log.roll.ms", "5000"),
        ("log.segment.bytes", "2000000"),
        ("max.segment.entries", "5"),
        ("message.max.bytes", "5000"),
        ("segment.rotation", "off"),
    ],
)
async def test_a_setting_has_the_same_effect_at_run_time_as_at_startup(tmp_path: Path, name: str, value: str) -> None:
    """Covers every setting that provides a default for topics."""
    policy = {"log.cleanup.policy": "compact,delete"} if "cleaner" in name else {}
    from_start = Settings.load({"log.segment.delete.delay.ms": "0", **policy, name: value})

    given = {each.replace(".", "_"): text for each, text in policy.items()}
    async with running_node(tmp_path, **given) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        before = log_config({}, node.settings)
        assert await alter(wire, change(NODE, "1", **{name.replace(".", "_"): value})) == [0]
        assert before != log_config({}, node.settings) == log_config({}, from_start)
        assert node.led.find("t", 0, -1).config == log_config({}, from_start)


def test_every_topic_default_can_be_changed_at_run_time() -> None:
    of_topics = {config.node_config for config in TOPIC_CONFIGS.values()}
    assert of_topics <= {name for name, setting in SETTINGS.items() if setting.is_changeable}


async def test_the_producer_id_expiration_can_be_changed_at_run_time(tmp_path: Path) -> None:
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")

        async def send(sequence: int) -> int:
            request = produce("t", batch_of(b"x", producer=Producer(7, 0, sequence)))
            code: int = only_partition(await wire.ask(request, 9)).error_code
            return code

        assert await send(0) == 0
        clock.ms += 5000
        assert await send(9) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert await alter(wire, change(NODE, "", producer_id_expiration_ms="4000")) == [0]
        assert await send(9) == 0, "the producer is forgotten, and may begin anywhere"
        await create_topic(wire, "u")
        assert node.led.find("u", 0, -1).producers.expiration_ms == 4000
    async with running_node(tmp_path, clock=clock) as node:
        assert node.led.find("t", 0, -1).producers.expiration_ms == 4000


async def test_a_setting_that_changes_while_the_node_starts_takes_effect(tmp_path, monkeypatch):
    async def change_a_setting(startup):
        config = NamedValue(name="producer.id.expiration.ms", value="4000")
        await startup._parts.proposer.propose(SetConfigs(resource_type=NODE, name="", configs=[config]))

    monkeypatch.setattr(Startup, "create_users_and_topics", change_a_setting)
    async with running_node(tmp_path) as node:
        assert node.settings.producer_id_expiration_ms == 4000


@pytest.mark.parametrize(
    ("kept", "lower"),
    [
        ({"retention_ms": "-1"}, {"retention_ms": "1000"}),
        ({"cleanup_policy": "compact"}, {"cleanup_policy": "delete"}),
        ({"walrus_deletion_protection": "true"}, {"walrus_deletion_protection": "false"}),
    ],
)
async def test_an_old_style_change_lowers_only_what_it_states(tmp_path: Path, kept, lower) -> None:
    ((name, value),) = ((name.replace("_", "."), value) for name, value in kept.items())
    larger = {"max_message_bytes": "5000000"}

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        for topic in ("t", "empty"):
            await create_topic(wire, topic, **kept)
        assert (await try_put_batch(wire, batch_of(b"x", key=b"k"))).error_code == 0

        resource = whole.AlterConfigsResource(resource_type=TOPIC, resource_name="t", configs=[])
        for validate_only in (True, False):
            request = whole.AlterConfigsRequest(resources=[resource], validate_only=validate_only)
            (response,) = (await wire.ask(request, 2)).responses
            assert response.error_code == ErrorCode.INVALID_CONFIG
            assert f"would reset {name} from {value} to" in response.error_message
        assert (await shown(wire, TOPIC, "t", name))[0] == value

        assert await replace(wire, TOPIC, "empty", **larger) == 0
        assert await replace(wire, TOPIC, "t", **larger, **kept) == 0
        assert await replace(wire, TOPIC, "t", **kept) == 0, "the size of a batch deletes nothing"
        assert await replace(wire, TOPIC, "t", **lower) == 0


async def test_an_old_style_change_may_leave_out_what_keeps_less_than_the_default(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="3600000", retention_bytes="100000000")
        assert (await try_put_batch(wire, batch_of(b"x"))).error_code == 0
        assert await replace(wire, TOPIC, "t") == 0


async def test_an_old_style_change_of_the_cluster_lowers_only_what_it_states(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        assert await replace(wire, NODE, "", log_retention_ms="-1") == 0
        assert await replace(wire, NODE, "", message_max_bytes="5000000") == ErrorCode.INVALID_CONFIG
        assert await replace(wire, NODE, "", log_retention_ms="1000") == 0


@pytest.mark.parametrize(
    ("name", "withheld", "uploaded"),
    [("remote_storage_enable", "false", "true"), ("remote_log_copy_disable", "true", "false")],
)
async def test_an_old_style_change_uploads_a_withheld_topic_only_if_it_says_so(tmp_path, name, withheld, uploaded):
    url = f"file://{tmp_path}/bucket"
    async with running_node(tmp_path / "data", remote_storage_url=url) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", **{name: withheld})
        assert (await try_put_batch(wire, batch_of(b"x"))).error_code == 0

        assert await replace(wire, TOPIC, "t", retention_ms="-1") == ErrorCode.INVALID_CONFIG
        assert await replace(wire, TOPIC, "t", **{name: uploaded}) == 0
        assert await replace(wire, TOPIC, "t") == 0
