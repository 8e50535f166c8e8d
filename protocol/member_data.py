"""Decodes the subscriptions and assignments of classic groups. Each begins with its version, as an int16."""

from struct import Struct

from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage

VERSION_PREFIX = Struct(">h")
LATEST_VERSION = 3


def decode_member_data[T](message_class: type[T], data: bytes) -> T:
    """Decode all known fields. Later versions only add fields at the end, which Kafka ignores too.

    Raises MalformedMessage, UnsupportedVersion for a negative version, or struct.error if the version is missing.
    """
    (version,) = VERSION_PREFIX.unpack_from(data)
    message, _ = codec(message_class, min(version, LATEST_VERSION)).decode(data, VERSION_PREFIX.size)
    return message


def try_decode_common_fields[T](message_class: type[T], data: bytes) -> T | None:
    """Decode the fields that all versions have. Returns None if that fails, since clients may send any bytes."""
    if len(data) <= VERSION_PREFIX.size:
        return None

    try:
        message, _ = codec(message_class, 0).decode(memoryview(data), VERSION_PREFIX.size)
    except MalformedMessage:
        return None
    return message
