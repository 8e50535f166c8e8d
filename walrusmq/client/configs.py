"""Requests that read and change the configs of topics and groups."""

import asyncio
from collections.abc import Mapping
from typing import Any

from walrusmq.client.admin.descriptions import Config
from walrusmq.client.errors import BrokerError, ConnectError, check, the_one
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)

TOPIC = 2
BROKER = 4
GROUP = 32
"""The resource types in config requests."""
SET = 0
DELETE = 1
"""Operations of IncrementalAlterConfigs."""
OWN_SOURCES = frozenset({1, 8})
"""The values of ``config_source`` which mean that a config was set for the topic or group itself."""


def describe_request(kind: int, name: str, keys: list[str] | None = None) -> DescribeConfigsRequest:
    """Ask for these configs of a topic, a node or a group, or for all."""
    resource = DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys)
    return DescribeConfigsRequest(resources=[resource], include_documentation=True)


def configs_in(response: Any, what: str) -> dict[str, Config]:
    """The configs of a response, by name. Raises BrokerError."""
    result = the_one(response.results, what)
    check(result.error_code, what, result.error_message)
    return configs_of(result)


def configs_of(result: Any) -> dict[str, Config]:
    """The configs of one resource in a response, by name."""
    return {
        config.name: Config(config.name, config.value, config.config_source not in OWN_SOURCES, config.documentation)
        for config in result.configs
    }


def alter_request(kind: int, name: str, configs: Mapping[str, str | None]) -> IncrementalAlterConfigsRequest:
    """Change configs of a topic or a group. None resets one."""
    changes = [
        AlterableConfig(name=key, config_operation=DELETE, value=None)
        if value is None
        else AlterableConfig(name=key, config_operation=SET, value=str(value))
        for key, value in configs.items()
    ]
    return IncrementalAlterConfigsRequest(
        resources=[AlterConfigsResource(resource_type=kind, resource_name=name, configs=changes)]
    )


async def ensure_group_config(cluster: Cluster, group: str, name: str, value: str, argument: str) -> None:
    """Set a group's config unless it has this value, and wait until the nodes that are up know it.

    ``argument`` names the client's argument that asked for this value, for error messages. A default doesn't count if
    the config can be set, since nodes of different releases have different defaults.
    """
    what = f"setting {name} of group {group}"
    request = describe_request(GROUP, group)

    async def knows(node_id: int) -> bool:
        try:
            config = configs_in(await cluster.ask_node(node_id, request), what).get(name)
        except ConnectError:  # a node that is down learns the config before it leads again
            return True
        return config is not None and config.value == value

    async def is_known_to_all() -> bool:
        return all(await asyncio.gather(*map(knows, list(cluster.metadata.nodes))))

    present = None
    try:
        present = configs_in(await cluster.retry(what, lambda: cluster.ask(request)), what).get(name)
        if present is not None and present.value == value and not present.is_default:
            return
        response = await cluster.retry(what, lambda: cluster.ask(alter_request(GROUP, group, {name: value})))
        result = the_one(response.responses, what)
        check(result.error_code, what, result.error_message)
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_AUTHORIZATION_FAILED:
            raise
        if present is not None and present.value == value and await is_known_to_all():
            return
        advice = f"this needs the rights DescribeConfigs and AlterConfigs on the group: or leave {argument} out"
        raise BrokerError(error.code, what, advice) from None

    backoff = RequestBackoff(cluster.request_timeout_s)
    while not await is_known_to_all():
        await backoff.wait(what, None)
