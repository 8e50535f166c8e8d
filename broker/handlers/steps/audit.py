"""Logs who has changed what. The line is in the log of the node that got the request."""

from walrusmq.broker.handlers.context import Context, audit_logger
from walrusmq.protocol.acls import Acl
from walrusmq.protocol.errors import KafkaError, RequestTimedOut
from walrusmq.runtime.limits.log_budget import shortened


def who(context: Context) -> str:
    """The user of a request, and its address."""
    return f"{shortened(context.connection.principal)} at {context.connection.client_host}"


def audit(context: Context, did: str, name: str, details: str = "", *, outcome: object = None) -> None:
    """Log a change, such as "deleted topic", unless its ``outcome`` is an error that says that it didn't happen."""
    if isinstance(outcome, RequestTimedOut):
        note = "timed out, but may still take effect"
        details = f"{details}; {note}" if details else note
    elif isinstance(outcome, KafkaError):
        return
    source = f"{who(context)} {did}"
    if context.node.audit_log.admits(source):
        what = shortened(name) + (f" ({shortened(details)})" if details else "")
        audit_logger.info("%s %s", source, what, extra={"client_id": shortened(context.client_id or "")})


async def audit_rules(context: Context, did: str, rules: list[Acl]) -> None:
    """Log ACLs that were added or removed."""
    async for rule in context.slicer.each(rules):
        resource = f"{rule.pattern_type.name} {rule.resource_type.name} {rule.name}"
        audit(
            context, did, rule.principal, f"{rule.permission.name} {rule.operation.name} on {resource} from {rule.host}"
        )
