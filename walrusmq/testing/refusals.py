"""Builds the error responses for a test's ``fail()``, with the same error code for every topic and partition.

The request isn't carried out.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import CLOSE_CONNECTION, EncodedResponse
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import Api
from walrusmq.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
)
from walrusmq.protocol.messages.delete_topics import DeletableTopicResult, DeleteTopicsResponse
from walrusmq.protocol.messages.find_coordinator import Coordinator, FindCoordinatorResponse
from walrusmq.protocol.messages.metadata import MetadataResponse
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponseTopic,
)
from walrusmq.protocol.primitives import Array
from walrusmq.protocol.schema import is_declared, schema_of

SAME = {"partition_index": "partition"}
"""Response fields that have a different name in some requests."""
OFFSETS = ("base_offset", "high_watermark")
"""Fields that are -1 in an error response."""
NAMES = ("name", "topic", "topic_id", "index", "partition_index", "member_id", "group_instance_id")
"""The fields that a response copies from the request, to identify what failed."""


def refuse(handle: Callable[[Any, Any], Any], request: Any, context: Context, api: Api, code: ErrorCode) -> Any:
    """Build the error response that replaces the handler's."""
    match api.name:
        case "Produce" if request.acks == 0:
            return CLOSE_CONNECTION  # the only way to signal an error with acks=0
        case "Metadata":
            return _metadata(handle, request, context, code)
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


async def _metadata(
    handle: Callable[[Any, Any], Any], request: Any, context: Context, code: ErrorCode
) -> MetadataResponse:
    """Fail each topic, but list the real nodes, which the client still needs."""
    request.allow_auto_topic_creation = False
    response = handle(request, context)
    if not isinstance(response, EncodedResponse):
        response = await response
    if isinstance(response, EncodedResponse):
        response, _ = codec(MetadataResponse, context.api_version).decode(response.body, 0)
    response.error_code = code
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
