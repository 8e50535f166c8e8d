"""There are no delegation tokens, so their four requests are refused as by a Kafka without a token secret.

They are served because tools guess a broker's version from its APIs, and would take it for Kafka 1.0.
"""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.ports import ANONYMOUS
from walrusmq.protocol.errors import ErrorCode

DISABLED = ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED


def refusal_for(context: Context) -> ErrorCode:
    """Kafka talks about tokens only with a client that has logged in, or has shown a certificate."""
    is_known = context.connection.principal != ANONYMOUS
    return DISABLED if is_known else ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED


def no_time(code: ErrorCode) -> int:
    """Kafka's brokers refuse with -1. Only its controller finds that tokens are disabled, and it leaves 0."""
    return 0 if code is DISABLED else -1
