"""ListConfigResources: list the resources with configs (KIP-1142). Version 0 lists only metrics subscriptions."""

from collections.abc import Iterator

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE_CONFIGS, on_cluster
from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.config_changes import KINDS_ELSEWHERE
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.list_config_resources import (
    ConfigResource,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)

FIRST_VERSION_WITH_TYPES = 1


@handles(ListConfigResourcesRequest, needs=on_cluster(DESCRIBE_CONFIGS))
async def list_config_resources(request: ListConfigResourcesRequest, context: Context) -> ListConfigResourcesResponse:
    """List topics, nodes, and the groups and metrics subscriptions that have configs.

    Broker loggers aren't supported.
    """
    if context.api_version < FIRST_VERSION_WITH_TYPES:
        names = context.node.image.metrics_configs
        return ListConfigResourcesResponse(config_resources=[ConfigResource(resource_name=name) for name in names])
    known = {*ResourceType, *KINDS_ELSEWHERE}
    requested = set(request.resource_types) or known
    if not requested <= known:
        return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    resources = context.slicer.each(_resources(requested, context.node.image))
    return ListConfigResourcesResponse(config_resources=[resource async for resource in resources])


def _resources(requested: set[int], image: ClusterImage) -> Iterator[ConfigResource]:
    if ResourceType.GROUP in requested:
        for group_id in list(image.group_configs):
            yield ConfigResource(resource_name=group_id, resource_type=ResourceType.GROUP)
    if ResourceType.CLIENT_METRICS in requested:
        for name in list(image.metrics_configs):
            yield ConfigResource(resource_name=name, resource_type=ResourceType.CLIENT_METRICS)
    if ResourceType.BROKER in requested:
        for node_id in list(image.nodes):
            yield ConfigResource(resource_name=str(node_id), resource_type=ResourceType.BROKER)
    if ResourceType.TOPIC in requested:
        for topic in image.visible_topics():
            yield ConfigResource(resource_name=topic.name, resource_type=ResourceType.TOPIC)
