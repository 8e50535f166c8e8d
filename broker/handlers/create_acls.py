"""CreateAcls: add access rules (KIP-140)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, on_cluster
from walrusmq.broker.handlers.steps.acl_checks import NO_AUTHORIZER, UNKNOWN, refuse_unknown
from walrusmq.broker.handlers.steps.audit import audit_rules
from walrusmq.broker.security.acl_changes import MAX_CHANGED_ACLS, add_acls, check_acl
from walrusmq.broker.server.handling import Unanswered, handles
from walrusmq.protocol.acls import Acl
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError, PolicyViolation
from walrusmq.protocol.messages.create_acls import (
    AclCreation,
    AclCreationResult,
    CreateAclsRequest,
    CreateAclsResponse,
)


@handles(CreateAclsRequest, needs=on_cluster(ALTER))
async def create_acls(request: CreateAclsRequest, context: Context) -> CreateAclsResponse | Unanswered:
    """Add the valid rules, and answer once all live nodes enforce them. A rule that exists isn't an error."""
    async for creation in context.slicer.each(request.creations):
        if _is_unknown_rule(creation):
            return refuse_unknown(context)
    if context.node.authorizer is None:
        refusal = AclCreationResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_AUTHORIZER)
        return CreateAclsResponse(results=[refusal] * len(request.creations))
    planned = [_plan(creation) async for creation in context.slicer.each(request.creations)]
    failure = await _add([rule for rule in planned if isinstance(rule, Acl)], context)
    errors = context.slicer.each(failure if isinstance(outcome, Acl) else outcome for outcome in planned)
    return CreateAclsResponse(results=[_result(error) async for error in errors])


def _is_unknown_rule(rule: AclCreation) -> bool:
    return UNKNOWN in (rule.resource_type, rule.resource_pattern_type, rule.operation, rule.permission_type)


def _plan(creation: AclCreation) -> Acl | KafkaError:
    try:
        rule = Acl.of_numbers(
            resource_type=creation.resource_type,
            name=creation.resource_name,
            pattern_type=creation.resource_pattern_type,
            principal=creation.principal,
            host=creation.host,
            operation=creation.operation,
            permission=creation.permission_type,
        )
        check_acl(rule)
    except (ValueError, InvalidRequest) as error:
        return InvalidRequest(str(error))
    return rule


async def _add(rules: list[Acl], context: Context) -> KafkaError | None:
    if len(rules) > MAX_CHANGED_ACLS:
        return PolicyViolation(f"one request adds at most {MAX_CHANGED_ACLS} rules")
    try:
        await add_acls(context.node.proposer, rules)
    except KafkaError as error:
        return error
    await audit_rules(context, "added an ACL for", rules)
    return None


def _result(error: KafkaError | None) -> AclCreationResult:
    if error is None:
        return AclCreationResult(error_message=None)
    return AclCreationResult(error_code=error.code, error_message=str(error))
