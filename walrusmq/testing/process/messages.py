"""The messages between a test's process (the parent) and the child process that runs its brokers.

They use two pipes.
"""

from collections.abc import Iterator
from enum import IntEnum
from io import FileIO
from struct import Struct
from typing import NamedTuple

GREETING = b"\0walrusmq.testing is ready\0"
"""The child's messages begin after this. Anything before it is what Python printed while it started."""
HEADER = Struct("!BqQ")
"""A message's kind, its number, and the size of its body."""
READ_BYTES = 1 << 20


class Kind(IntEnum):
    """The kinds of message."""

    CALL = 1
    """To the child: a pickled method name of `Hosted`, with its arguments."""
    RESULT = 2
    """To the parent: the pickled result and error of the call with this number."""
    RELEASE = 3
    """To the child: the test has dropped the object with this number."""
    TIME = 4
    """To the parent: a request for the test's time. To the child: the reply, with the same number."""
    LOG = 5
    """To the parent: text for the log."""
    FOLDERS = 6
    """To the parent: a glob pattern for the folders that it must remove if the child dies."""
    HEARTBEAT = 7
    """To the parent: the child is still running."""
    LOG_RECORD = 8
    """To the parent: a pickled ``logging.LogRecord``, and its formatted text."""
    NOTE = 9
    """To the parent: a pickled `Note`."""


class Reference(NamedTuple):
    """Names an object that stays in the child."""

    number: int


class InheritedState(NamedTuple):
    """What a broker inherits from its test when it starts, as a new process would."""

    environment: dict[str, str]
    working_folder: str | None
    temporary_folder: str | None
    log_level: int


def encode(kind: Kind, number: int = 0, body: bytes = b"") -> bytes:
    """A message as bytes."""
    return HEADER.pack(kind, number, len(body)) + body


def write_all(pipe: FileIO, data: bytes) -> None:
    """Write to a pipe. Raises OSError if the other process is gone."""
    rest = memoryview(data)
    while rest:
        rest = rest[pipe.write(rest) :]


def read_messages(pipe: FileIO) -> Iterator[tuple[Kind, int, bytes]]:
    """The kind, number and body of each message, until the other process is gone."""
    while (header := _read(pipe, HEADER.size)) is not None:
        kind, number, size_bytes = HEADER.unpack(header)
        if (body := _read(pipe, size_bytes)) is None:
            return
        yield Kind(kind), number, body


def _read(pipe: FileIO, size_bytes: int) -> bytes | None:
    data = bytearray()
    while len(data) < size_bytes:
        if not (more := pipe.read(min(READ_BYTES, size_bytes - len(data)))):
            return None
        data += more
    return bytes(data)
