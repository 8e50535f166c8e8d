"""Subscriptions to client metrics are checked and kept. The errors are those of Apache Kafka 4.4."""

import pytest
from support.nodes.embedded import Wire, running_node

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.settings.client_metrics import validate
from walrusmq.protocol.errors import InvalidConfig, InvalidRequest
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.list_config_resources import ListConfigResourcesRequest

METRICS, SET_SOURCE, DEFAULT_SOURCE = 16, 7, 5


async def set_metrics(wire, value):
    configs = [AlterableConfig(name="metrics", config_operation=int(value is None), value=value)]
    resources = [AlterConfigsResource(resource_type=METRICS, resource_name="m", configs=configs)]
    return (await wire.ask(IncrementalAlterConfigsRequest(resources=resources), 1)).responses[0].error_code


async def shown(wire):
    resources = [DescribeConfigsResource(resource_type=METRICS, resource_name="m", configuration_keys=["metrics"])]
    (config,) = (await wire.ask(DescribeConfigsRequest(resources=resources), 4)).results[0].configs
    old = await wire.ask(ListConfigResourcesRequest(), 0)
    new = await wire.ask(ListConfigResourcesRequest(resource_types=[METRICS]), 1)
    return (
        config.value,
        config.config_source,
        [each.resource_name for each in old.config_resources + new.config_resources],
    )


async def test_a_subscription_is_kept_until_its_last_config_is_deleted(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert await set_metrics(wire, "a.b, c") == 0
        assert ClusterImage.restore(node.image.snapshot()).metrics_configs == {"m": {"metrics": "a.b, c"}}
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert await shown(wire) == ("a.b,c", SET_SOURCE, ["m", "m"])
        assert (await set_metrics(wire, None), await shown(wire)) == (0, ("", DEFAULT_SOURCE, []))


@pytest.mark.parametrize(
    ("name", "value", "error"),
    [
        ("nope", "1", InvalidRequest),
        ("interval.ms", "99", InvalidRequest),
        ("interval.ms", "3600001", InvalidRequest),
        ("interval.ms", "soon", InvalidConfig),
        ("match", "client_id=a,nope=b", InvalidConfig),
        ("match", "client_id", InvalidConfig),
        ("match", "client_id=a=b", InvalidConfig),
    ],
)
def test_a_wrong_value_is_refused(name, value, error):
    with pytest.raises(error):
        validate(name, value)
