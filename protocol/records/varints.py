"""The numbers inside records: int64 as zigzag varints, 7 bits a byte, the lowest first, the sign in the lowest bit."""

from walrusmq.protocol.errors import InvalidRecord

MAX_INT64 = 2**63 - 1
MAX_ENCODED = 2**64 - 1
MAX_ENCODED_BYTES = 10
"""The longest encoding of an int64."""


def read_varint(data: bytes | memoryview, position: int) -> tuple[int, int]:
    """A varint or varlong and where it ends.

    Raises IndexError if the data ends inside it, and InvalidRecord if it overflows an int64.
    """
    byte = data[position]
    if byte < 0x80:
        return (byte >> 1) ^ -(byte & 1), position + 1
    second = data[position + 1]
    if second < 0x80:
        value = second << 7 | byte & 0x7F
        return (value >> 1) ^ -(value & 1), position + 2
    value = (second & 0x7F) << 7 | byte & 0x7F
    for index in range(2, MAX_ENCODED_BYTES):
        byte = data[position + index]
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80 and value <= MAX_ENCODED:
            return (value >> 1) ^ -(value & 1), position + index + 1
    raise InvalidRecord("a number of more than 64 bits in a record")


def varint(value: int) -> bytes:
    """Encode an int32 or int64 in as few bytes as possible."""
    unsigned = value << 1 if value >= 0 else ~(value << 1)
    if unsigned < 0x80:
        return _ONE_BYTE[unsigned]
    if unsigned < 0x4000:
        return bytes((unsigned & 0x7F | 0x80, unsigned >> 7))

    encoded = bytearray()
    while unsigned >= 0x80:
        encoded.append(unsigned & 0x7F | 0x80)
        unsigned >>= 7
    encoded.append(unsigned)
    return bytes(encoded)


def wrap_int64(timestamp: int) -> int:
    """Wrap a difference or sum of two int64 as Java does, so that extreme timestamps survive."""
    if -MAX_INT64 <= timestamp <= MAX_INT64:
        return timestamp
    return (timestamp + MAX_INT64 + 1) % (2 * MAX_INT64 + 2) - MAX_INT64 - 1


_ONE_BYTE = [bytes([value]) for value in range(0x80)]
