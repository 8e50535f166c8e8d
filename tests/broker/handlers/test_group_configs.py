"""Configs of groups: they are checked, described, listed and stored."""

import pytest
from support.nodes.embedded import Wire, running_node

from walrusmq.broker.metadata import appliers
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.config_changes import Alteration, Change, ConfigPlanner, Operation
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.group_configs import SESSION_TIMEOUT, number
from walrusmq.protocol.errors import InvalidConfig, InvalidRequest, PolicyViolation
from walrusmq.protocol.messages import incremental_alter_configs as single
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.list_config_resources import ListConfigResourcesRequest

GROUP = ResourceType.GROUP
GROUP_SOURCE, DEFAULT_SOURCE = 8, 5


async def set_session(wire, value):
    operation = Operation.DELETE if value is None else Operation.SET
    config = single.AlterableConfig(name=SESSION_TIMEOUT, config_operation=operation, value=value)
    resource = single.AlterConfigsResource(resource_type=GROUP, resource_name="g", configs=[config])
    (response,) = (await wire.ask(single.IncrementalAlterConfigsRequest(resources=[resource]), 1)).responses
    assert response.error_code == 0


async def shown(wire):
    resource = DescribeConfigsResource(resource_type=GROUP, resource_name="g", configuration_keys=[SESSION_TIMEOUT])
    (config,) = (await wire.ask(DescribeConfigsRequest(resources=[resource]), 4)).results[0].configs
    listed = await wire.ask(ListConfigResourcesRequest(resource_types=[GROUP]), 1)
    return config.value, config.config_source, [each.resource_name for each in listed.config_resources]


async def test_a_groups_config_needs_no_group_and_survives_a_restart(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert await shown(wire) == ("45000", DEFAULT_SOURCE, [])
        await set_session(wire, "50000")
        assert ClusterImage.restore(node.image.snapshot()).group_configs == {"g": {SESSION_TIMEOUT: "50000"}}
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert await shown(wire) == ("50000", GROUP_SOURCE, ["g"])
        await set_session(wire, None)
        assert await shown(wire) == ("45000", DEFAULT_SOURCE, [])


def new_image():
    image = ClusterImage()
    image.feature_level = FEATURE_LEVEL
    return image


def plan(name, value, group="g", operation=Operation.SET, **settings):
    planner = ConfigPlanner(new_image(), Settings(**settings), 1)
    return planner.plan(Alteration(GROUP, group, [Change(name, operation, value)]))


@pytest.mark.parametrize(
    ("name", "value", "more"),
    [
        ("nope", "1", {}),
        (SESSION_TIMEOUT, "soon", {}),
        (SESSION_TIMEOUT, "44999", {}),
        (SESSION_TIMEOUT, "60001", {}),
        (SESSION_TIMEOUT, " " * 300 + "50000", {}),
        (SESSION_TIMEOUT, "50000", {"operation": Operation.APPEND}),
        (SESSION_TIMEOUT, "5000", {"group_consumer_min_session_timeout_ms": 1}),
        ("share.delivery.count.limit", "11", {}),
        ("share.auto.offset.reset", "by_duration:P", {}),
    ],
)
def test_a_wrong_value_is_refused(name, value, more):
    with pytest.raises(InvalidConfig):
        plan(name, value, **more)


@pytest.mark.parametrize("more", [{"group": ""}, {"group": "g" * 256}])
def test_a_config_needs_a_valid_group_id(more):
    with pytest.raises(InvalidRequest):
        plan(SESSION_TIMEOUT, "50000", **more)


def test_a_stored_value_is_held_within_bounds_that_have_changed():
    assert number(SESSION_TIMEOUT, {SESSION_TIMEOUT: "1000"}, Settings()) == 45_000


def test_only_so_many_groups_can_have_configs(monkeypatch):
    monkeypatch.setattr(appliers, "MAX_GROUPS_WITH_CONFIGS", 1)
    image, configs = new_image(), [NamedValue(name=SESSION_TIMEOUT, value="50000")]
    image.apply(1, SetConfigs(resource_type=GROUP, name="g", configs=configs))
    image.apply(2, SetConfigs(resource_type=GROUP, name="g", configs=configs))
    with pytest.raises(PolicyViolation):
        image.apply(3, SetConfigs(resource_type=GROUP, name="h", configs=configs))
