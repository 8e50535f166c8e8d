"""DeleteAcls: remove the access rules that match filters (KIP-140)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, on_cluster
from walrusmq.broker.handlers.steps.acl_checks import (
    NO_AUTHORIZER,
    filter_of,
    is_unknown_filter,
    matching_acls,
    refuse_unknown,
)
from walrusmq.broker.handlers.steps.audit import audit_rules
from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.security.acl_changes import MAX_CHANGED_ACLS, remove_acls
from walrusmq.broker.server.handling import Unanswered, handles
from walrusmq.protocol.acls import Acl
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError
from walrusmq.protocol.messages.delete_acls import (
    DeleteAclsFilter,
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
)


@handles(DeleteAclsRequest, needs=on_cluster(ALTER))
async def delete_acls(request: DeleteAclsRequest, context: Context) -> DeleteAclsResponse | Unanswered:
    """Remove the rules that each filter matches, and respond once all live nodes have dropped them."""
    async for requested in context.slicer.each(request.filters):
        if is_unknown_filter(requested):
            return refuse_unknown(context)
    if context.node.authorizer is None:
        refusal = DeleteAclsFilterResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_AUTHORIZER)
        return DeleteAclsResponse(filter_results=[refusal] * len(request.filters))
    try:
        return DeleteAclsResponse(filter_results=await _delete(request.filters, context))
    except KafkaError as error:
        refusal = DeleteAclsFilterResult(error_code=error.code, error_message=str(error))
        return DeleteAclsResponse(filter_results=[refusal] * len(request.filters))


async def _delete(filters: list[DeleteAclsFilter], context: Context) -> list[DeleteAclsFilterResult]:
    await context.node.proposer.propose(ChangeAcls())  # an empty change brings this node's rules up to date

    results: list[DeleteAclsFilterResult] = []
    removed: list[Acl] = []
    async for requested in context.slicer.each(filters):
        try:
            wanted = filter_of(requested)
        except ValueError as error:
            results.append(DeleteAclsFilterResult(error_code=ErrorCode.INVALID_REQUEST, error_message=str(error)))
            continue

        rules = await matching_acls(wanted, context)
        removed += rules
        if len(removed) > MAX_CHANGED_ACLS:
            raise InvalidRequest(f"one request removes at most {MAX_CHANGED_ACLS} rules: nothing was removed")

        matching = [_describe_rule(rule) async for rule in context.slicer.each(rules)]
        results.append(DeleteAclsFilterResult(error_message=None, matching_acls=matching))

    await remove_acls(context.node.proposer, removed)
    await audit_rules(context, "removed an ACL for", removed)
    return results


def _describe_rule(rule: Acl) -> DeleteAclsMatchingAcl:
    return DeleteAclsMatchingAcl(
        error_message=None,
        resource_type=rule.resource_type,
        resource_name=rule.name,
        pattern_type=rule.pattern_type,
        principal=rule.principal,
        host=rule.host,
        operation=rule.operation,
        permission_type=rule.permission,
    )
