"""``send`` takes the values that the crash test takes."""

import pytest

from walrusmq.testing.existing import ExistingBroker

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}


def test_a_dict_or_a_list_is_sent_as_json_and_other_values_as_they_are(walrus):
    for value in ({"id": 1}, [2], "text", b"bytes", memoryview(b"view"), None):
        walrus.send("orders", value)
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        existing.send("orders", {"id": 3})

    values = [record.value for record in walrus.records("orders")]
    assert values == [b'{"id": 1}', b"[2]", b"text", b"bytes", b"view", None, b'{"id": 3}']


@pytest.mark.medium
async def test_a_schema_encodes_the_value_even_in_a_coroutine(walrus):
    walrus.send("orders", {"id": 1}, schema=ORDER)
    walrus.send("orders", None, key="gone", schema=ORDER)
    assert walrus.records("orders")[0].value == b"\0\0\0\0\1\2"
    assert [record.value for record in walrus.records("orders", decode=True)] == [{"id": 1}, None]


@pytest.mark.parametrize(("value", "message"), [(42, "bytes, text or a dict"), ({"ids": {1}}, "a dict that fits JSON")])
def test_any_other_value_needs_a_schema(walrus, value, message):
    with pytest.raises(TypeError, match=f"value must be {message}, unless you pass schema"):
        walrus.send("orders", value)
