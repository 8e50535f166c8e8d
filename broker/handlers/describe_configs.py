"""DescribeConfigs: the configs of topics, groups and this node, each with its value and where it comes from."""

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import DESCRIBE_CONFIGS, each_config_resource
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.config_changes import no_configs_of
from walrusmq.broker.metadata.topics import cluster_defaults, describe_topic_configs, missing_topic
from walrusmq.broker.server.handling import handles
from walrusmq.broker.settings.client_metrics import describe_subscription
from walrusmq.broker.settings.config_rows import (
    ConfigRow,
    describe_all_nodes,
    describe_node,
    is_this_node,
    registry_row,
    select,
    with_defaults,
)
from walrusmq.broker.settings.group_configs import describe_group
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError
from walrusmq.protocol.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
)


@handles(DescribeConfigsRequest, needs=each_config_resource(DESCRIBE_CONFIGS))
async def describe_configs(request: DescribeConfigsRequest, context: Context) -> DescribeConfigsResponse:
    """Handle each resource independently, so that one failure doesn't affect the others."""
    size = ResponseSize()
    resources = size.each(request.resources, context.slicer)
    return DescribeConfigsResponse(results=[_result(resource, request, context, size) async for resource in resources])


def _result(
    resource: DescribeConfigsResource, request: DescribeConfigsRequest, context: Context, size: ResponseSize
) -> DescribeConfigsResult:
    result = DescribeConfigsResult(
        error_message="", resource_type=resource.resource_type, resource_name=resource.resource_name
    )

    try:
        size.check()
        rows = select(_rows(resource, context), resource.configuration_keys)
        configs = [_config(row, request.include_synonyms, request.include_documentation) for row in rows]
        size.grow(1 + sum(1 + len(config.synonyms) for config in configs), sum(map(_bytes_of, configs)))
    except KafkaError as error:
        result.error_code = error.code
        result.error_message = str(error)
        return result

    result.error_code = ErrorCode.NONE
    result.configs = configs
    return result


def _bytes_of(config: DescribeConfigsResourceResult) -> int:
    """A config's approximate size in the response."""
    texts = len(config.name) + len(config.value or "") + len(config.documentation or "")
    return texts + sum(len(synonym.name) + len(synonym.value or "") for synonym in config.synonyms)


def _rows(resource: DescribeConfigsResource, context: Context) -> list[ConfigRow]:
    if resource.resource_type == ResourceType.TOPIC:
        return _topic_rows(resource.resource_name, context.node)
    if resource.resource_type == ResourceType.BROKER:
        return _node_rows(resource.resource_name, context)

    if resource.resource_type == ResourceType.GROUP:
        if not resource.resource_name:
            raise InvalidRequest("Group name must not be empty")
        return describe_group(context.node.image.group_configs.get(resource.resource_name, {}), context.node.settings)

    if resource.resource_type == ResourceType.CLIENT_METRICS:
        if not resource.resource_name:
            raise InvalidRequest("Client metrics subscription name must not be empty")
        return describe_subscription(context.node.image.metrics_configs.get(resource.resource_name, {}))

    raise no_configs_of(resource.resource_type)


def _topic_rows(name: str, node: Services) -> list[ConfigRow]:
    topic = node.image.topics_by_name.get(name)
    if topic is None:
        raise missing_topic(name)
    return describe_topic_configs(node.image, topic.configs, topic.partitions[0].copies, node.settings)


def _node_rows(name: str, context: Context) -> list[ConfigRow]:
    """Return this node's configs. For the empty name, return the dynamic configs that apply to all nodes."""
    node = context.node
    if is_this_node(name, node.me.node_id):
        reached_at = context.connection.local_host, context.connection.local_port
        rows = describe_node(node.me.node_id, node.me.cluster_id, node.settings, reached_at)
        if node.registry is not None:
            rows.append(registry_row(node.registry.url))
        return with_defaults(rows, cluster_defaults(node.image, node.settings))
    return describe_all_nodes(node.settings)


def _config(row: ConfigRow, include_synonyms: bool, include_documentation: bool) -> DescribeConfigsResourceResult:
    synonyms = []
    if include_synonyms:
        synonyms = [
            DescribeConfigsSynonym(name=synonym.name, value=synonym.value, source=synonym.source)
            for synonym in row.synonyms
        ]

    return DescribeConfigsResourceResult(
        name=row.name,
        value=row.value,
        read_only=row.is_read_only,
        config_source=row.source,
        is_sensitive=row.is_sensitive,
        synonyms=synonyms,
        config_type=row.type,
        documentation=row.documentation if include_documentation else None,
    )
