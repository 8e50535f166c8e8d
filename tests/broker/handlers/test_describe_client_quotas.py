"""DescribeClientQuotas: which filters are valid, and what they select."""

import asyncio
from typing import Any

import pytest
from support.metadata.handler_fakes import FakeContext, FakeNode, answer

from walrusmq.broker.handlers.describe_client_quotas import describe_client_quotas
from walrusmq.broker.metadata.quotas import Entity
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_client_quotas import ComponentData, DescribeClientQuotasRequest

type Filter = tuple[str, int, str | None]
EXACT, DEFAULT, SPECIFIED = 0, 1, 2
#: Entities as a response has them, where None is the default.
ENTITIES = [
    {"user": "u"},
    {"user": None},
    {"user": "u", "client-id": "c"},
    {"user": "v", "client-id": None},
    {"client-id": "c"},
]


@pytest.fixture
def node() -> FakeNode:
    node = FakeNode()
    for names in ENTITIES:
        entity = Entity(*(names[kind] or "" if kind in names else None for kind in ("user", "client-id")))
        node.image.quotas[entity] = {"producer_byte_rate": 1.0, "consumer_byte_rate": 2.0}
    return node


def describe(*filters: Filter, version: int = 1, strict: bool = False, node: FakeNode | None = None) -> Any:
    parts = [ComponentData(entity_type=kind, match_type=how, match=name) for kind, how, name in filters]
    request = DescribeClientQuotasRequest(components=parts, strict=strict)
    return answer(describe_client_quotas, request, node or FakeNode(), version)


@pytest.mark.parametrize("version", [0, 1])
@pytest.mark.parametrize(
    "filters",
    [
        [],
        [("user", EXACT, "a")],
        [("user", SPECIFIED, None), ("client-id", DEFAULT, None)],
        [("ip", EXACT, "no address")],
        [("user", EXACT, "")],
    ],
)
def test_valid_filters_match_nothing(filters: list[Filter], version: int) -> None:
    response = describe(*filters, version=version, strict=True)
    assert (response.error_code, response.error_message, response.entries) == (0, "", [])


@pytest.mark.parametrize(
    ("filters", "code"),
    [
        ([("foo", EXACT, "a")], ErrorCode.UNSUPPORTED_VERSION),
        ([("user", EXACT, "a"), ("user", EXACT, "b")], ErrorCode.INVALID_REQUEST),
        ([("", EXACT, "a")], ErrorCode.INVALID_REQUEST),
        ([("user", EXACT, None)], ErrorCode.INVALID_REQUEST),
        ([("user", DEFAULT, "x")], ErrorCode.INVALID_REQUEST),
        ([("user", SPECIFIED, "x")], ErrorCode.INVALID_REQUEST),
        ([("user", 9, None)], ErrorCode.INVALID_REQUEST),
        ([("ip", EXACT, "1.2.3.4"), ("user", EXACT, "a")], ErrorCode.INVALID_REQUEST),
    ],
)
def test_invalid_filters_get_the_same_errors_as_in_kafka(filters: list[Filter], code: ErrorCode) -> None:
    response = describe(*filters)
    assert (response.error_code, response.entries) == (code, None)
    assert response.error_message


@pytest.mark.parametrize(
    ("filters", "strict", "selected"),
    [
        ([], False, [0, 1, 2, 3, 4]),
        ([("user", SPECIFIED, None)], False, [0, 1, 2, 3]),
        ([("user", SPECIFIED, None)], True, [0, 1]),
        ([("client-id", DEFAULT, None)], False, [3]),
        ([("client-id", EXACT, "c")], True, [4]),
        ([("client-id", EXACT, "u")], False, []),
        ([("user", EXACT, "u"), ("client-id", SPECIFIED, None)], True, [2]),
    ],
)
def test_a_filter_selects_whole_entities_with_all_their_limits(
    node: FakeNode, filters: list[Filter], strict: bool, selected: list[int]
) -> None:
    entries = describe(*filters, strict=strict, node=node).entries

    found = [{part.entity_type: part.entity_name for part in entry.entity} for entry in entries]
    assert found == [ENTITIES[index] for index in selected]
    for entry in entries:
        assert {each.key: each.value for each in entry.values} == {"producer_byte_rate": 1, "consumer_byte_rate": 2}


async def test_quotas_may_change_while_a_long_list_is_made(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.runtime.timing.time_slicer.FIRST_S", 0)
    asyncio.get_running_loop().call_soon(node.image.quotas.clear)

    response = await describe_client_quotas(DescribeClientQuotasRequest(), FakeContext(node, 1))
    assert (len(response.entries), node.image.quotas) == (len(ENTITIES), {})
