"""DeleteGroups: delete empty groups and their offsets (KIP-229)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DELETE, GROUP, each_name
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse


@handles(DeleteGroupsRequest, needs=each_name(DELETE, GROUP))
async def delete_groups(request: DeleteGroupsRequest, context: Context) -> DeleteGroupsResponse:
    """Handle each group independently. A duplicate is deleted once."""
    results = []
    async for group_id in context.slicer.each(dict.fromkeys(request.groups_names)):
        result = DeletableGroupResult(group_id=group_id)
        try:
            await context.node.groups().delete(group_id)
            audit(context, "deleted group", group_id)
        except KafkaError as error:
            result.error_code = error.code
        results.append(result)
    return DeleteGroupsResponse(results=results)
