"""Logs who has changed what. The line is in the log of the node that got the request."""

from walrusmq.broker.handlers.context import Context, audit_logger
from walrusmq.protocol.acls import Acl
from walrusmq.protocol.errors import KafkaError, RequestTimedOut
from walrusmq.runtime.limits.log_budget import shortened

#: A reason may quote what a client has sent. The limit leaves room for all configs that a refusal can name.
MAX_REASON_CHARACTERS = 1000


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


def audit_refusal(context: Context, action: str, name: str, refusal: KafkaError) -> None:
    """Log why an ``action``, such as "change topic", was refused."""
    source = f"{who(context)} failed to {action}"
    if context.node.audit_log.admits(source):
        why = str(refusal)[:MAX_REASON_CHARACTERS]
        client_id = shortened(context.client_id or "")
        audit_logger.warning("%s %s: %s", source, shortened(name), why, extra={"client_id": client_id})


async def audit_rules(context: Context, did: str, rules: list[Acl]) -> None:
    """Log ACLs that were added or removed."""
    async for rule in context.slicer.each(rules):
        resource = f"{rule.pattern_type.name} {rule.resource_type.name} {rule.name}"
        audit(
            context, did, rule.principal, f"{rule.permission.name} {rule.operation.name} on {resource} from {rule.host}"
        )
