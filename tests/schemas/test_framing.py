"""How a record names its schema, as Confluent's wire format describes it."""

from uuid import UUID

import pytest

from walrusmq.schemas.framing import KEY_HEADER, MAX_ID, VALUE_HEADER, frame, unframe

GUID = UUID(int=7)


@pytest.mark.parametrize(
    ("data", "header", "found"),
    [
        (frame(MAX_ID, b"a"), None, (MAX_ID, b"a")),
        (b"\0\0\0\0\5", b"", (5, b"")),
        (b"\0\0\0\5", None, None),
        (b"\1\0\0\0\5", None, None),
        (b"\0\x80\0\0\0", None, None),
        (frame(5, b"a"), b"\1" + GUID.bytes, (GUID, frame(5, b"a"))),
        (b"a", b"\1" + GUID.bytes + b"\0", (GUID, b"\0a")),
        (b"a", b"\1" + GUID.bytes[1:], None),
        (b"a", b"\2" + GUID.bytes, None),
        (b"a", frame(6, b""), (6, b"a")),
        (frame(5, b"a"), b"\0\0\0\0", None),
    ],
)
def test_the_last_header_of_its_side_comes_before_the_data(data, header, found):
    for is_key, own, other in [(True, KEY_HEADER, VALUE_HEADER), (False, VALUE_HEADER, KEY_HEADER)]:
        headers = [(own, frame(1, b"")), (own, header), (other, frame(2, b""))]
        assert unframe(data, headers, is_key=is_key) == found
