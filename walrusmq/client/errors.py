"""The clients' exceptions. Every message says what happened and what to do next.

Errors, records and results can be pickled, so a worker process can raise or return them. A copy of a queue's
``ShareRecord`` can't be acknowledged, so keep the original.
"""

import functools
import inspect
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq._pickling import PicklableError
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted


class ClientError(PicklableError):
    """The base of all errors that the clients raise, except built-in ones for wrong arguments, such as ValueError."""

    is_retriable = False
    """Whether a retry may succeed."""


class ConnectError(ClientError):
    """A node can't be reached, or the server isn't a Kafka broker.

    Args:
        reason: One of this class's constants, such as `REFUSED`.
        address: The node's ``host:port``. Empty if the error isn't about one node.
        message: What went wrong, and what to do about it.
    """

    NAME = "name"
    """The host name can't be resolved."""
    REFUSED = "refused"
    """Nothing listens on the port."""
    TIMEOUT = "timeout"
    """The host or the broker doesn't answer."""
    TLS = "tls"
    """One side expects TLS, and the other doesn't speak it; or the certificate isn't trusted."""
    LOGIN = "login"
    """The broker expects a login (SASL), or refuses this one."""
    NOT_KAFKA = "not kafka"
    """The server isn't a Kafka broker."""
    VERSION = "version"
    """The broker is too old for these clients, or doesn't offer this request."""
    LOST = "lost"
    """The connection was lost. Requests in flight may have taken effect."""
    OTHER = "other"
    """Any other system error. The message names it."""

    def __init__(self, reason: str, address: str, message: str) -> None:
        super().__init__(f"{address}: {message}" if address else message)
        self.reason = reason
        self.is_retriable = reason not in (self.VERSION, self.LOGIN)
        self.address = address
        self.message = message


def none_reached(problems: list[ConnectError]) -> ConnectError:
    """Combine the errors of several addresses. A message that they share appears only once."""
    addresses: dict[str, list[str]] = {}
    for problem in problems:
        addresses.setdefault(problem.message, []).append(problem.address)
    told = (ConnectError("", ", ".join(filter(None, those)), message) for message, those in addresses.items())
    combined = ConnectError(problems[0].reason, "", "no broker can be reached: " + "; ".join(map(str, told)))
    combined.is_retriable = problems[0].is_retriable
    return combined


class BrokerError(ClientError):
    """A broker refused a request.

    Args:
        code: Kafka's error code.
        what: The action that was refused.
        message: The broker's explanation, if it sent one.
    """

    def __init__(self, code: int, what: str, message: str | None = None) -> None:
        try:
            self.code = ErrorCode(code)
            name = self.code.name
        except ValueError:
            self.code = ErrorCode.UNKNOWN_SERVER_ERROR
            name = f"error {code}"
        self.is_retriable = self.code.is_retriable
        self.what = what
        self.message = message
        hint = message or HINTS.get(self.code)
        super().__init__(f"{what}: {name}" + (f" ({hint})" if hint else ""))


class Timeout(ClientError, TimeoutError):
    """Something took longer than its limit. The message names the limit, and the last problem if there was one."""

    is_retriable = True


class BufferFull(ClientError):
    """The producer's buffer is full, and `send_nowait` can't wait. Await `enqueue` or `send` instead."""


class WrongHandler(ClientError, TypeError):
    """A blocking client was given an ``async def``, an async client a plain function, or either no handler at all."""


class Closed(ClientError):
    """The client is closed, or was never started."""


class Unreadable(ClientError):
    """A record can't be read: its batch is corrupt, its codec isn't installed, or a deserializer raised.

    Skip the record with `Consumer.seek`. A `ShareConsumer` has already released the record, and can continue.

    Args:
        topic: The topic's name.
        partition: The partition's number, counted from 0.
        offset: The record's offset in its partition.
        message: Why the record can't be read.
        record: The record as it is stored, with its key and value as bytes. None if its batch can't be read.
    """

    def __init__(self, topic: str, partition: int, offset: int, message: str, record: Record | None = None) -> None:
        super().__init__(f"{topic}-{partition} at offset {offset}: {message}")
        self.record = record
        self.topic = topic
        self.partition = partition
        self.offset = offset


class SchemaUnavailable(ClientError):
    """A client can't get a record's schema: the registry is down or refuses the request, or a library is missing.

    The record itself isn't at fault, so the next read tries it again. It is never sent to a dead-letter topic.
    """


class TransactionAborted(ClientError):
    """A transaction has failed, and nothing of it was committed. The producer can begin the next one."""

    is_retriable = True


class TransactionTimedOut(TransactionAborted):
    """The broker has aborted a transaction, because it was open for longer than ``transaction_timeout_ms``."""


class Fenced(ClientError):
    """A newer producer has the same transactional id. This producer's transaction is aborted, and it must be closed."""


class OutcomeUnknown(ClientError):
    """A commit got no response, so it is unknown whether the transaction has committed. It is still atomic.

    If the transaction has a consumer, that consumer learns the outcome and continues at the right record. Otherwise,
    call `Producer.commit_transaction` again.
    """


class FailedAcknowledgement(NamedTuple):
    """An acknowledgement from a `ShareConsumer` that the broker hasn't confirmed.

    Args:
        topic: The topic's name.
        partition: The partition's number, counted from 0.
        offset: The record's offset in its partition.
        answer: ``"accept"``, ``"release"``, ``"reject"`` or ``"renew"``.
        error: Why the acknowledgement failed.
    """

    topic: str
    partition: int
    offset: int
    answer: str
    error: ClientError


class NotAcknowledged(ClientError):
    """The brokers haven't confirmed some acknowledgements of a `ShareConsumer`, so those records may come again.

    If a connection was lost, the broker may have stored an acknowledgement without confirming it.

    Args:
        failures: The first 10,000 acknowledgements that failed.
        count: How many acknowledgements failed in all.
    """

    def __init__(self, failures: Sequence[FailedAcknowledgement], count: int) -> None:
        topic, partition, offset, answer, error = failures[0]
        more = f" (and {counted(count - 1, 'more failure')})" if count > 1 else ""
        super().__init__(
            f"couldn't {answer} {topic}-{partition} at offset {offset}, which may come again{more}: {error}"
        )
        self.failures = tuple(failures)
        self.count = count


NEEDS_WALRUSMQ = "that needs WalrusMQ 0.6 or later"
FORKED = "the client was started before the process forked: create a new one in each process"

HINTS = {
    ErrorCode.INVALID_TOPIC_EXCEPTION: (
        'a name has 1 to 249 ASCII letters, digits, dots, underscores or hyphens, and is not "." or ".."'
    ),
    ErrorCode.LEADER_NOT_AVAILABLE: "the node that leads it is down or still starting",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "create it with Admin.create_topic",
    ErrorCode.TOPIC_DELETION_DISABLED: "the broker has delete.topic.enable=false",
    ErrorCode.INVALID_REPLICATION_FACTOR: "the broker's default.replication.factor is above its number of nodes",
    ErrorCode.NON_EMPTY_GROUP: "stop the group's members first",
    ErrorCode.INCONSISTENT_GROUP_PROTOCOL: "it is a group of another kind, or its members have other assignors",
    ErrorCode.INVALID_RECORD_STATE: "the lock has expired, or the partition has a new leader",
    ErrorCode.THROTTLING_QUOTA_EXCEEDED: "the broker's quota allows no more for now",
    ErrorCode.MESSAGE_TOO_LARGE: "send less at once, or raise the topic's max.message.bytes",
    ErrorCode.NOT_ENOUGH_REPLICAS: "too few nodes are up for the topic's min.insync.replicas",
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: "the broker's ACLs don't allow this",
    ErrorCode.GROUP_AUTHORIZATION_FAILED: "the broker's ACLs don't allow this",
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: "the broker's ACLs don't allow this",
    ErrorCode.INVALID_TRANSACTION_TIMEOUT: "transaction_timeout_ms is above the broker's transaction.max.timeout.ms",
    ErrorCode.UNRELEASED_INSTANCE_ID: "another member has this group_instance_id, or its session hasn't expired yet",
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: "the broker's ACLs don't allow this",
    ErrorCode.INVALID_SESSION_TIMEOUT: (
        "it must lie between the broker's group.min.session.timeout.ms and group.max.session.timeout.ms"
    ),
    ErrorCode.OFFSET_METADATA_TOO_LARGE: "a commit's metadata is longer than the broker's offset.metadata.max.bytes",
    ErrorCode.INVALID_COMMIT_OFFSET_SIZE: "the broker's max.groups.bytes is used up, or the commit is too large",
    ErrorCode.INVALID_GROUP_ID: "a group's id has 1 to 255 characters",
    ErrorCode.GROUP_MAX_SIZE_REACHED: (
        "the broker's group.max.size, group.consumer.max.size, group.share.max.size or max.groups.bytes is reached"
    ),
    ErrorCode.SHARE_SESSION_LIMIT_REACHED: "the broker's group.share.max.share.sessions is reached",
    ErrorCode.RECORD_LIST_TOO_LARGE: "send less at once, or raise the topic's segment.bytes",
    ErrorCode.INVALID_TIMESTAMP: "see the topic's message.timestamp.before.max.ms and message.timestamp.after.max.ms",
}
"""Advice for errors that the broker sends without a message."""


def check(code: int, what: str, message: str | None = None) -> None:
    """Raise a BrokerError unless ``code`` is 0. ``what`` names the thing that was refused."""
    if code:
        raise BrokerError(code, what, message)


def the_one[T](results: Sequence[T], what: str) -> T:
    """The result of a request about one thing. Raises a BrokerError if the broker sent none, or several."""
    if len(results) != 1:
        raise BrokerError(ErrorCode.UNKNOWN_SERVER_ERROR, what, f"the broker sent {len(results)} results, not one")
    return results[0]


def check_positive(**settings: int) -> None:
    """Raise a ValueError that names the first of these settings that isn't above 0."""
    for name, value in settings.items():
        if value <= 0:
            raise ValueError(f"{name} must be above 0, not {value}")


def check_offset(offset: object) -> None:
    """Raise a ValueError unless this can be an offset."""
    if not isinstance(offset, int) or not 0 <= offset < 1 << 63:
        raise ValueError(f"an offset must be a non-negative integer, not {offset!r}")


def _add_suggestions(constructor: Callable[..., None]) -> Callable[..., None]:
    """Wrap a constructor, so that an unknown argument such as ``group_id`` gets a "did you mean" error."""
    parameters = inspect.signature(constructor).parameters.values()
    names = [parameter.name for parameter in parameters if parameter.kind is not parameter.VAR_POSITIONAL]
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters):
        return constructor

    @functools.wraps(constructor)
    def checked(self: object, /, *arguments: object, **named: object) -> None:
        for name in named:
            if name not in names:
                import difflib

                nearest = difflib.get_close_matches(name, names, n=1, cutoff=0.75)
                advice = f": did you mean {nearest[0]!r}?" if nearest else ""
                raise TypeError(f"{type(self).__name__}() got an unexpected keyword argument {name!r}{advice}")
        constructor(self, *arguments, **named)

    return checked


class AsyncioOnly:
    """Gives the asyncio clients helpful errors for two mistakes: a plain ``with``, and an unknown argument."""

    if not TYPE_CHECKING:  # hidden, so that type checkers still reject a plain `with`

        def __init_subclass__(cls, **options: Any) -> None:
            super().__init_subclass__(**options)
            if "__init__" in vars(cls) and cls.__module__.startswith("walrusmq."):
                cls.__init__ = _add_suggestions(cls.__init__)

        def __enter__(self) -> None:
            raise TypeError("this client needs `async with`: without asyncio, import it from walrusmq.blocking")

        def __exit__(self, *_: object) -> None:
            """Python looks this up before it calls ``__enter__``."""
