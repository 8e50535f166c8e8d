"""The clients' errors, reworded for someone who has typed a command and not written a program."""

import re

from walrusmq.client.errors import HINTS, NEEDS_WALRUSMQ, BrokerError, ClientError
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
        ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
"""For these common errors, the message alone is shown. Other errors also show Kafka's name, which is searchable."""
WITHOUT_MESSAGE = {
    ErrorCode.GROUP_ID_NOT_FOUND: "there is no such group: `walrusmq groups list` shows them",
    ErrorCode.TRANSACTIONAL_ID_NOT_FOUND: "there is no such id: `walrusmq transactions list --all` shows them",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "there is no such topic or partition: `walrusmq topics list` shows them",
}
STORAGE_ADVICE = "A disk is full or failing, or the only node with some records is down: run `walrusmq doctor`"
_ARGUMENT_ADVICE = re.compile(r",? or raise \w{1,40}_ms\b")
WITH_FLAGS = {
    "pass sasl_plain_username and sasl_plain_password": "add --user or --command-config",
    "check sasl_plain_username and sasl_plain_password": "check the name, the password and --mechanism",
    "check sasl_oauth_token_provider": "check the token",
    "leave the sasl_ arguments out": "leave the login out",
    "sasl_mechanism": "--mechanism",
    "pass ssl_context=...": "add --tls or --tls-ca",
    "ssl_context=...": "--tls or --tls-ca",
    "load its CA into ssl_context": "name its CA with --tls-ca",
    "ssl_context.load_cert_chain": "--tls-certificate",
    "ssl_context": "TLS",
}
"""Replacements that turn the clients' advice about Python arguments into advice about flags. Their order matters."""


def explained(error: ClientError) -> str:
    """The error's message, without advice about Python arguments."""
    if isinstance(error, BrokerError) and error.code in SAYS_ENOUGH:
        why = error.message or WITHOUT_MESSAGE.get(error.code) or HINTS.get(error.code, error.code.name)
        return f"{error.what}: {why}"
    message = _ARGUMENT_ADVICE.sub("", str(error))
    for advice, with_flags in WITH_FLAGS.items():
        message = message.replace(advice, with_flags)

    if isinstance(error, BrokerError) and error.code is ErrorCode.KAFKA_STORAGE_ERROR and not error.message:
        message += f". {STORAGE_ADVICE}"
    return message


def refusal(code: int, what: str, message: str | None) -> str:
    """Why a broker refused a request: its own words, or else the name of the error."""
    if message == NEEDS_WALRUSMQ:
        return "this command needs WalrusMQ, and the broker is another kind, such as Kafka: use that one's tools"
    return message or explained(BrokerError(code, what))
