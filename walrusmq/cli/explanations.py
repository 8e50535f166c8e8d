"""The clients' errors, reworded for someone who has typed a command and not written a program."""

from __future__ import annotations

import re

from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.protocol.error_codes import ErrorCode

SAYS_ENOUGH = frozenset(
    {
        ErrorCode.INVALID_CONFIG,
        ErrorCode.INVALID_PARTITIONS,
        ErrorCode.INVALID_REPLICATION_FACTOR,
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.NON_EMPTY_GROUP,
        ErrorCode.TOPIC_ALREADY_EXISTS,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
"""Everyday mistakes. Other errors keep Kafka's name, which people can search for."""
WITHOUT_MESSAGE = {
    ErrorCode.INVALID_TOPIC_EXCEPTION: "a name has 1 to 249 letters, digits, dots, underscores or hyphens",
    ErrorCode.GROUP_ID_NOT_FOUND: "there is no such group: `walrusmq groups list` shows them",
    ErrorCode.NON_EMPTY_GROUP: "stop the group's members first",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "there is no such topic or partition: `walrusmq topics list` shows them",
}
_ARGUMENT_ADVICE = re.compile(r",? or raise \w{1,40}_ms\b| \(ssl_context=\.\.\.\)")
_SECURITY_ADVICE = re.compile(r": pass (?:ssl_context=\.\.\.|sasl_plain_username and sasl_plain_password)")


def explained(error: ClientError) -> str:
    """The error's message, without advice about Python arguments."""
    if isinstance(error, BrokerError) and error.code in SAYS_ENOUGH:
        why = error.message or WITHOUT_MESSAGE.get(error.code, error.code.name)
        return f"{error.what}: {why}"
    return _SECURITY_ADVICE.sub(", which the commands don't support", _ARGUMENT_ADVICE.sub("", str(error)))


def refusal(code: int, what: str, message: str | None) -> str:
    """Why a broker refused a request: its own words, or else the name of the error."""
    return message or explained(BrokerError(code, what))
