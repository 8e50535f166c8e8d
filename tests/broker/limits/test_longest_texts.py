"""Every string in every request at maximum length: it gets a response, and doesn't break later responses."""

import asyncio
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.group_members import make_coordinator
from support.wire.random_requests import ROUTES

from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from walrusmq.protocol.primitives import MAX_STRING_BYTES, Array, Records, String
from walrusmq.protocol.schema import Field, is_declared, schema_of

LONGEST = "x" * MAX_STRING_BYTES
PRODUCE = 0
#: Values that get a request past the first checks. Other fields have defaults, and arrays one element.
SENSIBLE: dict[str, Any] = {
    "acks": -1,
    "committed_leader_epoch": -1,
    "generation_id_or_member_epoch": -1,
    "group_id": "g",
    "name": "t",
    "num_partitions": 1,
    "operation": 3,
    "pattern_type": 3,
    "pattern_type_filter": 3,
    "permission_type": 3,
    "protocol_type": "consumer",
    "rebalance_timeout_ms": 50,
    "replication_factor": 1,
    "resource_type": 2,
    "resource_type_filter": 2,
    "session_timeout_ms": 6000,
    "timeout_ms": 10_000,
    "topic": "t",
}
type Place = tuple[str, ...]


def texts_of(cls: type, version: int) -> Iterator[Place]:
    """The path of field names to each string in this version of a message."""
    for each in schema_of(cls).fields:
        if version not in each.versions:
            continue
        kind = each.type.element if isinstance(each.type, Array) else each.type
        if kind is String:
            yield (each.name,)
        elif is_declared(kind):
            yield from ((each.name, *place) for place in texts_of(kind, version))


def with_longest(cls: type, version: int, place: Place) -> Any:
    """A message with one string at maximum length."""

    def value(each: Field) -> Any:
        is_on_the_way = each.name == place[0] if place else False
        kind = each.type.element if isinstance(each.type, Array) else each.type
        if is_declared(kind):
            element = with_longest(kind, version, place[1:] if is_on_the_way else ())
        elif is_on_the_way:
            element = LONGEST
        elif isinstance(each.type, Array) or each.name not in SENSIBLE:
            return None if kind is Records else each.make_default()
        else:
            return SENSIBLE[each.name]
        return [element] if isinstance(each.type, Array) else element

    return cls(**{each.name: value(each) for each in schema_of(cls).fields if version in each.versions})


@pytest.mark.parametrize("which", [min, max])
async def test_maximum_length_strings_are_handled_and_do_not_break_listings(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, which: Any
) -> None:
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        for key in sorted({key for key, _ in ROUTES}):
            version = which(version for each, version in ROUTES if each == key)
            for place in texts_of(API_BY_KEY[key].request, version):
                request = with_longest(API_BY_KEY[key].request, version, place)
                try:
                    await wire.ask(request, version)
                except asyncio.IncompleteReadError:
                    pytest.fail(f"{API_BY_KEY[key].name} v{version} with a long {place} isn't answered")
        groups = [group.group_id for group in (await wire.ask(ListGroupsRequest(), 5)).groups]
        assert len(groups) >= 1
        wanted = [OffsetFetchRequestGroup(group_id=group_id, topics=None) for group_id in groups]
        assert len((await wire.ask(DescribeGroupsRequest(groups=groups), 6)).groups) == len(groups)
        assert len((await wire.ask(OffsetFetchRequest(groups=wanted), 9)).groups) == len(groups)
        assert [topic.name for topic in (await wire.ask(MetadataRequest(topics=None), 12)).topics][-1] == "t"
    assert not [line.getMessage() for line in caplog.records if line.levelno >= logging.ERROR]
