"""IncrementalAlterConfigs: change single configs of topics, nodes and groups (KIP-339)."""

from walrusmq.broker.handlers.alter_configs import alter_resources
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER_CONFIGS, each_config_resource
from walrusmq.broker.metadata.config_changes import Alteration, Change
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)


@handles(IncrementalAlterConfigsRequest, needs=each_config_resource(ALTER_CONFIGS))
async def incremental_alter_configs(
    request: IncrementalAlterConfigsRequest, context: Context
) -> IncrementalAlterConfigsResponse:
    """Apply individual changes. Each resource succeeds or fails as a whole, independently of the others."""
    alterations = [
        Alteration(
            resource.resource_type,
            resource.resource_name,
            [
                Change(config.name, config.config_operation, config.value)
                async for config in context.slicer.each(resource.configs)
            ],
        )
        async for resource in context.slicer.each(request.resources)
    ]

    return IncrementalAlterConfigsResponse(
        responses=[
            AlterConfigsResourceResponse(**response)
            async for response in alter_resources(alterations, request.validate_only, context)
        ]
    )
