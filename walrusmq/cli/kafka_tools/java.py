"""What Kafka's tools inherit from Java: the order of its maps, its notations, and the texts of its exceptions."""

import base64
import math
import re
import sys
import warnings
from collections.abc import Iterable
from decimal import Decimal

import click

from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.terminal import printable
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode

ERRORS_PACKAGE = "org.apache.kafka.common.errors"
_MASK = 0xFFFF_FFFF
#: The errors whose exception isn't named after the code, or for which brokers send no message.
EXCEPTIONS = {
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: ("ClusterAuthorization", "Cluster authorization failed."),
    ErrorCode.GROUP_AUTHORIZATION_FAILED: ("GroupAuthorization", "Group authorization failed."),
    ErrorCode.GROUP_ID_NOT_FOUND: ("GroupIdNotFound", "The group id does not exist."),
    ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC: (
        "GroupSubscribedToTopic",
        "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it.",
    ),
    ErrorCode.INVALID_GROUP_ID: ("InvalidGroupId", "The group id is invalid."),
    ErrorCode.INVALID_TOPIC_EXCEPTION: (
        "InvalidTopic",
        "The request attempted to perform an operation on an invalid topic.",
    ),
    ErrorCode.NON_EMPTY_GROUP: ("GroupNotEmpty", "The group is not empty."),
    ErrorCode.TOPIC_ALREADY_EXISTS: ("TopicExists", "Topic with this name already exists."),
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: ("TopicAuthorization", "Topic authorization failed."),
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: (
        "UnknownTopicOrPartition",
        "This server does not host this topic-partition.",
    ),
}


class ToolError(Exception):
    """A failure that the tool itself has found. The message is Kafka's."""


def print_line(text: str = "") -> None:
    """Print on standard output. On a terminal, control characters other than tabs and newlines are escaped."""
    if sys.stdout is not None and sys.stdout.isatty():
        text = re.sub(r"[^\t\n]+", lambda part: printable(part[0]), text)
    click.echo(text, color=True)  # otherwise click would remove escape sequences from names


def format_message(error: ClientError | ToolError) -> str:
    """The message of the exception that Kafka's client would raise."""
    if isinstance(error, BrokerError) and error.message:
        return error.message
    if isinstance(error, BrokerError) and error.code in EXCEPTIONS:
        return EXCEPTIONS[error.code][1]
    return explained(error) if isinstance(error, ClientError) else str(error)


def format_exception(error: ClientError | ToolError) -> str:
    """The class and the message of the exception that Kafka's client would raise."""
    if not isinstance(error, BrokerError):
        return format_message(error)
    return f"{_name_class(error.code)}: {format_message(error)}"


def _name_class(code: ErrorCode) -> str:
    name = EXCEPTIONS[code][0] if code in EXCEPTIONS else code.name.title().replace("_", "")
    return f"{ERRORS_PACKAGE}.{name}Exception"


def explain(error: ClientError | ToolError) -> str:
    """Our own words for an error, for standard error. They name Kafka's exception too, since scripts look for it."""
    if isinstance(error, BrokerError) and error.code in EXCEPTIONS:
        return f"{explained(error)} [{_name_class(error.code)}]"
    return explained(error) if isinstance(error, ClientError) else str(error)


def in_map_order[Key: (str, TopicPartition)](keys: Iterable[Key], *, is_presized: bool = False) -> list[Key]:
    """Order keys as a HashMap does if they are added in this order. A presized map was made for that many keys.

    >>> in_map_order(["orders", "payments", "users"])
    ['payments', 'orders', 'users']
    """
    distinct = list(dict.fromkeys(keys))
    buckets = 1 if is_presized else 16
    while len(distinct) > buckets * 0.75:
        buckets *= 2

    def bucket_of(key: Key) -> int:
        code = _hash(key) if isinstance(key, str) else (31 * (31 + key.partition) + _hash(key.topic)) & _MASK
        return (code ^ code >> 16) % buckets

    return sorted(distinct, key=bucket_of)


def _hash(text: str) -> int:
    code = 0
    for unit in memoryview(text.encode("utf-16", "surrogatepass")).cast("H")[1:]:  # after the byte order mark
        code = (31 * code + unit) & _MASK
    return code


def format_double(number: float) -> str:
    """Write a number as Java does.

    >>> format_double(1024), format_double(10485760), format_double(0.0005)
    ('1024.0', '1.048576E7', '5.0E-4')
    """
    if not math.isfinite(number):
        return repr(number).replace("nan", "NaN").replace("inf", "Infinity")
    if number == 0 or 1e-3 <= abs(number) < 1e7:
        return repr(float(number))

    digits, _, exponent = f"{Decimal(repr(number)).normalize():E}".partition("E")
    return f"{digits if '.' in digits else f'{digits}.0'}E{int(exponent)}"


def format_uuid(uuid: bytes) -> str:
    """Write a topic's id as Kafka does."""
    return base64.urlsafe_b64encode(uuid).decode().rstrip("=")


def compile_regex(text: str) -> re.Pattern[str]:
    """Compile a regular expression. Raises ToolError, also for sets such as ``[a&&b]``, which Java reads otherwise."""
    try:
        with warnings.catch_warnings(action="error", category=FutureWarning):
            return re.compile(text, re.ASCII)
    except re.error, FutureWarning, OverflowError, RecursionError, ValueError:
        raise ToolError(f"{text} is an invalid regex.") from None


def compile_topic_filter(text: str) -> re.Pattern[str]:
    """Compile the value of ``--topic``. Commas separate alternatives. Blanks, and quotes around it, don't count."""
    return compile_regex(text.strip().replace(",", "|").replace(" ", "").strip("\"'"))
