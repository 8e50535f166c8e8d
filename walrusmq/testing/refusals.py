"""Builds the error responses for a test's ``fail()``, with the same error code for every topic and partition.

The request isn't carried out. If the fault is aimed at some of its topics or partitions, the others are served.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import CLOSE_CONNECTION, EncodedResponse, Unanswered, when_ready
from walrusmq.broker.server.response_writer import release
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import Api
from walrusmq.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
)
from walrusmq.protocol.messages.delete_topics import DeletableTopicResult, DeleteTopicsResponse
from walrusmq.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from walrusmq.protocol.messages.find_coordinator import Coordinator, FindCoordinatorResponse
from walrusmq.protocol.messages.metadata import MetadataResponse
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponseTopic,
)
from walrusmq.protocol.packed import EncodedElement
from walrusmq.protocol.primitives import Array
from walrusmq.protocol.schema import is_declared, schema_of
from walrusmq.testing.aims import Chooses, fetch_offsets, part_of, topic_name

SAME = {"partition_index": "partition"}
"""Response fields that have a different name in some requests."""
OFFSETS = ("base_offset", "high_watermark")
"""Fields that are -1 in an error response."""
NAMES = ("name", "topic", "topic_id", "index", "partition_index", "member_id", "group_instance_id")
"""The fields that a response copies from the request, to identify what failed."""
ALL_OR_NOTHING = ("OffsetFetch", "AddPartitionsToTxn", "ShareFetch", "ShareAcknowledge")
"""The requests that fail as a whole, even if a fault is aimed at one of their partitions."""


def refuse(handle: Callable[[Any, Any], Any], request: Any, context: Context, api: Api, code: ErrorCode) -> Any:
    """Build the error response that replaces the handler's."""
    match api.name:
        case "Produce" if request.acks == 0:
            return CLOSE_CONNECTION  # the only way to signal an error with acks=0
        case "Metadata":
            return _metadata(handle, request, context, code, code)
        case "FindCoordinator":
            keys = [Coordinator(key=key, error_code=code) for key in request.coordinator_keys]
            return FindCoordinatorResponse(coordinators=keys) if keys else FindCoordinatorResponse(error_code=code)
        case "OffsetFetch":
            groups = [OffsetFetchResponseGroup(group_id=group.group_id, error_code=code) for group in request.groups]
            topics = [
                OffsetFetchResponseTopic(
                    name=topic.name,
                    partitions=[
                        OffsetFetchResponsePartition(partition_index=index, committed_offset=-1, error_code=code)
                        for index in topic.partition_indexes
                    ],
                )
                for topic in request.topics or ()
            ]
            return OffsetFetchResponse(error_code=code, groups=groups, topics=topics)
        case "AddPartitionsToTxn":
            results = [
                AddPartitionsToTxnTopicResult(
                    name=topic.name,
                    results_by_partition=[
                        AddPartitionsToTxnPartitionResult(partition_index=index, partition_error_code=code)
                        for index in topic.partitions
                    ],
                )
                for topic in request.v3_and_below_topics
            ]
            return AddPartitionsToTxnResponse(error_code=code, results_by_topic_v3_and_below=results)
        case "ShareFetch" | "ShareAcknowledge":  # a partition's error would imply that the session's epoch has advanced
            return api.response(error_code=code)
        case "DeleteTopics":
            named = [DeletableTopicResult(name=name, error_code=code) for name in request.topic_names]
            named += [DeletableTopicResult(name=t.name, topic_id=t.topic_id, error_code=code) for t in request.topics]
            return DeleteTopicsResponse(responses=named)
    return _mirrored(request, api.response, code)


def refuse_part(
    handle: Callable[[Any, Any], Any], request: Any, context: Context, api: Api, code: ErrorCode, chooses: Chooses
) -> Any:
    """Refuse the chosen topics and partitions of a request, and serve the others."""
    if api.name == "Fetch":
        failing = [where for where in fetch_offsets(request, context) if chooses(*where)]
        request.max_wait_ms = 0
        return when_ready(handle(request, context), partial(_fail_partitions, failing, context, code))
    rest = None if api.name in ALL_OR_NOTHING else part_of(request, context, lambda *where: not chooses(*where))
    if rest is None and api.name == "Metadata":
        return _metadata(handle, request, context, code, ErrorCode.NONE)
    if rest is None:
        return refuse(handle, request, context, api, code)

    def add_refusal(served: Any) -> Any:
        refused = refuse(handle, chosen, context, api, code)
        return when_ready(refused, partial(_merged, _decoded(served, context), context))

    chosen = part_of(request, context, chooses)
    return when_ready(handle(rest, context), add_refusal)


def _merged(served: Any, context: Context, refused: Any) -> Any:
    """Add the topics of an error response to those of another response. Each topic is listed once."""
    if isinstance(served, Unanswered) or isinstance(refused, Unanswered):
        return CLOSE_CONNECTION
    field = "topics" if hasattr(served, "topics") else "responses"
    topics = list(getattr(served, field))
    by_name = {topic_name(topic, context): topic for topic in topics}
    for topic in getattr(refused, field):
        if (same := by_name.get(topic_name(topic, context))) is None:
            topics.append(topic)
        else:
            inner = "partitions" if hasattr(topic, "partitions") else "partition_responses"
            getattr(same, inner).extend(getattr(topic, inner))
    setattr(served, field, topics)
    return served


def _fail_partitions(failing: list[tuple[str, int]], context: Context, code: ErrorCode, response: Any) -> Any:
    """Put errors into a served fetch. Leaving partitions out of its request would change the client's session."""
    if not isinstance(response, FetchResponse) or response.error_code:
        return response
    topics = {topic_name(topic, context): topic for topic in response.responses}
    for name, index in failing:
        if name not in topics:
            known = context.node.image.topic(name)
            topics[name] = FetchableTopicResponse(topic=name, topic_id=known.id if known else bytes(16))
            response.responses.append(topics[name])
        answers = topics[name].partitions
        release(each.records for each in answers if _index_of(each) == index)
        error = PartitionData(partition_index=index, error_code=code, high_watermark=-1, records=b"")
        topics[name].partitions = [*(each for each in answers if _index_of(each) != index), error]
    return response


def _index_of(answer: PartitionData | EncodedElement) -> int:
    return int.from_bytes(answer[:4]) if isinstance(answer, EncodedElement) else answer.partition_index


def _decoded(response: Any, context: Context) -> Any:
    """A response that can be changed. Of the requests that faults can hit, only Metadata has encoded responses."""
    if isinstance(response, EncodedResponse):
        return codec(MetadataResponse, context.api_version).decode(response.body, 0)[0]
    return response


async def _metadata(
    handle: Callable[[Any, Any], Any], request: Any, context: Context, code: ErrorCode, overall_code: ErrorCode
) -> MetadataResponse:
    """Fail each topic, but list the real nodes, which the client still needs."""
    request.allow_auto_topic_creation = False
    response = handle(request, context)
    if not isinstance(response, EncodedResponse):
        response = await response
    response = _decoded(response, context)
    response.error_code = overall_code
    for topic in response.topics:
        topic.error_code, topic.partitions = code, []
    refused: MetadataResponse = response
    return refused


def _mirrored(asked: Any, kind: type, code: ErrorCode) -> Any:
    """Build the response struct that matches a request struct, with the error set."""
    response = kind()
    fields = schema_of(kind).fields
    inner = [field for field in fields if isinstance(field.type, Array) and is_declared(field.type.element)]
    inner = [field for field in inner if _has_error(field.type.element)]
    about = _first_structs(asked) if inner else []
    if about:
        setattr(response, inner[0].name, [_mirrored(each, inner[0].type.element, code) for each in about])
    for field in fields:
        if field.name == "error_code" and not about:
            response.error_code = code
        elif field.name in OFFSETS:
            setattr(response, field.name, -1)
        elif field.name in NAMES:
            name = field.name if hasattr(asked, field.name) else SAME.get(field.name, "")
            if hasattr(asked, name):
                setattr(response, field.name, getattr(asked, name))
    return response


def _has_error(kind: type) -> bool:
    return any(
        field.name == "error_code"
        or (isinstance(field.type, Array) and is_declared(field.type.element) and _has_error(field.type.element))
        for field in schema_of(kind).fields
    )


def _first_structs(asked: Any) -> list[Any]:
    """The first list of structs in a struct, which holds the items of the request."""
    for field in schema_of(type(asked)).fields:
        if isinstance(field.type, Array) and is_declared(field.type.element):
            return list(getattr(asked, field.name) or ())
    return []
