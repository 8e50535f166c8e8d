"""Requests that ask for the same large item many times: responses are limited and don't block other clients."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from support.nodes.embedded import Wire, create_topic, running_node

from walrusmq.broker.gateway import context as gateway_context
from walrusmq.broker.handlers import metadata
from walrusmq.broker.handlers.guards import response_sizes
from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.topics import MAX_PARTITIONS_PER_REQUEST, check_partition_total
from walrusmq.protocol.errors import ErrorCode, InvalidRequest
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
)
from walrusmq.protocol.messages.sync_group import SyncGroupRequest
from walrusmq.runtime.timing import time_slicer
from walrusmq.runtime.timing.time_slicer import TimeSlicer

PARTITIONS = 50
NOTE = "n" * 4000
SUBSCRIPTION = b"s" * 100_000


class Asked(NamedTuple):
    """The request to repeat, and the response field that holds its result."""

    api: str
    version: int
    has_what_was_asked: str


CONFIGS = Asked("configs", 4, "configs")
GROUPS = Asked("groups", 4, "members")
OFFSETS = Asked("offsets", 8, "topics")
NAMED_OFFSETS = Asked("named offsets", 8, "topics")
KINDS = [CONFIGS, GROUPS, OFFSETS, NAMED_OFFSETS]


def repeated(asked: Asked, times: int) -> Any:
    if asked is CONFIGS:
        resource = DescribeConfigsResource(resource_type=ResourceType.TOPIC, resource_name="t", configuration_keys=None)
        return DescribeConfigsRequest(resources=[resource] * times, include_synonyms=True, include_documentation=True)
    if asked is GROUPS:
        return DescribeGroupsRequest(groups=["members"] * times)
    topics = None
    if asked is NAMED_OFFSETS:
        topics = [OffsetFetchRequestTopics(name="t", partition_indexes=[0] * PARTITIONS)]
    return OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="offsets", topics=topics)] * times)


def parts_of(asked: Asked, answer: Any) -> list[Any]:
    return list(answer.results if asked is CONFIGS else answer.groups)


@asynccontextmanager
async def node_with_all_of_it(folder: Path) -> AsyncIterator[Wire]:
    """A connection to a node with a topic, a group that has a large member, and one that has many offsets."""
    async with running_node(folder) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", PARTITIONS)
        await wire.ask(FindCoordinatorRequest(key="offsets"), 1)
        partitions = [
            OffsetCommitRequestPartition(partition_index=index, committed_offset=1, committed_metadata=NOTE)
            for index in range(PARTITIONS)
        ]
        topic = OffsetCommitRequestTopic(name="t", partitions=partitions)
        committed = await wire.ask(OffsetCommitRequest(group_id="offsets", topics=[topic]), 8)
        assert {part.error_code for part in committed.topics[0].partitions} == {0}
        await join(wire)
        yield wire


async def join(wire: Wire) -> None:
    protocol = JoinGroupRequestProtocol(name="range", metadata=SUBSCRIPTION)
    joining = JoinGroupRequest(
        group_id="members", session_timeout_ms=600_000, protocol_type="consumer", protocols=[protocol], member_id=""
    )
    joined = await wire.ask(joining, 2)
    syncing = SyncGroupRequest(group_id="members", generation_id=joined.generation_id, member_id=joined.member_id)
    assert (await wire.ask(syncing, 2)).error_code == 0


@pytest.mark.parametrize("asked", KINDS, ids=[kind.api for kind in KINDS])
async def test_items_beyond_the_response_limit_get_an_error(
    tmp_path: Path, asked: Asked, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(response_sizes, "MAX_RESPONSE_STRUCTS", 500)
    monkeypatch.setattr(response_sizes, "MAX_RESPONSE_BYTES", 1 << 20)

    async with node_with_all_of_it(tmp_path) as wire:
        parts = parts_of(asked, await wire.ask(repeated(asked, 100), asked.version))
        codes = [part.error_code for part in parts]
        served = codes.index(ErrorCode.INVALID_REQUEST)
        assert 0 < served < 100
        assert codes == [0] * served + [ErrorCode.INVALID_REQUEST] * (100 - served)
        assert [bool(getattr(part, asked.has_what_was_asked)) for part in parts] == [code == 0 for code in codes]


async def test_an_old_offset_fetch_is_refused_as_a_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(response_sizes, "MAX_RESPONSE_BYTES", 1 << 20)

    async with node_with_all_of_it(tmp_path) as wire:
        topic = OffsetFetchRequestTopic(name="t", partition_indexes=[0] * 1000)
        answer = await wire.ask(OffsetFetchRequest(group_id="offsets", topics=[topic]), 4)
        assert (answer.error_code, answer.topics) == (ErrorCode.INVALID_REQUEST, [])
        answer = await wire.ask(OffsetFetchRequest(group_id="offsets", topics=[topic]), 2)
        assert answer.error_code == ErrorCode.INVALID_REQUEST
        assert {part.error_code for part in answer.topics[0].partitions} == {ErrorCode.INVALID_REQUEST}
        answer = await wire.ask(OffsetFetchRequest(group_id="offsets", topics=[topic]), 1)
        assert {part.error_code for part in answer.topics[0].partitions} == {ErrorCode.INVALID_REQUEST}


async def test_a_metadata_request_checks_the_partition_total_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Checking it for each topic would let a 1 MB request block the node for minutes."""
    counted: list[int] = []

    def counting(topics: Any, settings: Any) -> None:
        counted.append(len(topics))
        check_partition_total(topics, settings)

    monkeypatch.setattr(metadata, "check_partition_total", counting)
    too_many = MAX_PARTITIONS_PER_REQUEST + 1

    async def scenario() -> None:
        async with running_node(tmp_path) as node, await Wire.to(node) as wire:
            topics = [MetadataRequestTopic(name=f"t{number}") for number in range(too_many)]
            answer = await wire.ask(MetadataRequest(topics=topics, allow_auto_topic_creation=True), 8)
            assert counted == [too_many]
            assert {topic.error_code for topic in answer.topics} == {ErrorCode.POLICY_VIOLATION}
            assert not node.image.topics_by_name

    await scenario()


@pytest.mark.parametrize("asked", KINDS, ids=[kind.api for kind in KINDS])
async def test_large_responses_are_built_one_at_a_time(
    tmp_path: Path, asked: Asked, monkeypatch: pytest.MonkeyPatch
) -> None:
    growing: list[object] = []
    grow, request = response_sizes.ResponseSize.grow, repeated(asked, 10)

    def noting(size: Any, structs: int, size_bytes: int) -> None:
        if size._structs:
            growing.append(size)
        grow(size, structs, size_bytes)

    async with node_with_all_of_it(tmp_path) as one:
        monkeypatch.setattr(response_sizes.ResponseSize, "grow", noting)
        monkeypatch.setattr(response_sizes, "LARGE_RESPONSE_STRUCTS", 0)
        monkeypatch.setattr(time_slicer, "SLICE_S", 0.0)
        monkeypatch.setattr(time_slicer, "FIRST_S", 0.0)
        async with Wire(*await asyncio.open_connection(*one.writer.get_extra_info("peername"))) as two:
            await two.ask(MetadataRequest(topics=[]), 4)
            answers = await asyncio.gather(one.ask(request, asked.version), two.ask(request, asked.version))
    assert [part.error_code for answer in answers for part in parts_of(asked, answer)] == [0] * 20
    assert growing == [growing[0]] * 9 + [growing[-1]] * 9


async def test_the_gateway_drops_large_responses_while_memory_is_short(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gateway_context, "LARGEST_POOLED_BYTES", 100_000)
    async with running_node(tmp_path, gateway_listen=0) as node, await Wire.through(node) as wire:

        async def codes(times: int) -> set[int]:
            return {part.error_code for part in (await wire.ask(repeated(CONFIGS, times), 4)).results}

        await create_topic(wire, "t")
        assert node.gateway is not None
        memory = node.gateway.memory
        assert (await codes(100), memory.kept_bytes) == ({0}, 0)
        memory.kept_bytes = memory.max_bytes // 2
        assert (await codes(100), await codes(1)) == ({ErrorCode.BROKER_NOT_AVAILABLE}, {0})


@pytest.mark.parametrize(
    ("large", "most", "grow"),
    [
        (
            response_sizes.LARGE_RESPONSE_STRUCTS,
            response_sizes.MAX_RESPONSE_STRUCTS,
            lambda size, more: size.grow(more, 0),
        ),
        (response_sizes.LARGE_RESPONSE_BYTES, response_sizes.MAX_RESPONSE_BYTES, lambda size, more: size.grow(0, more)),
    ],
    ids=["structs", "bytes"],
)
async def test_a_response_is_large_and_then_too_large_just_beyond_each_limit(large, most, grow):
    size, slicer, is_large = response_sizes.ResponseSize(), TimeSlicer(), []

    async for more in size.each([large, 1, most - large - 1], slicer):
        is_large.append(slicer.large_response.holder is not None)
        grow(size, more)

    assert is_large == [False, False, True]
    with pytest.raises(InvalidRequest):
        grow(size, 1)
