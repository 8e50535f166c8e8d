"""Builds the error responses for a test's ``fail()``, with the same error code for every topic and partition.

The request isn't carried out. If the fault is aimed at some of its topics or partitions, the others are served.
"""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.refused_responses import IDENTIFYING, UNKNOWN_NUMBERS, ErrorResults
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
from walrusmq.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from walrusmq.protocol.messages.metadata import MetadataResponse
from walrusmq.protocol.packed import EncodedElement
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.testing.faults.aims import Chooses, fetch_offsets, part_of, topic_name

#: Unlike an ACL's denial, an injected error also names the member, and has no offsets.
MEMBER_FIELDS = frozenset({"member_id", "group_instance_id"})
OFFSET_FIELDS = frozenset({"high_watermark", "committed_offset"})
ALL_OR_NOTHING = ("OffsetFetch", "AddPartitionsToTxn", "ShareFetch", "ShareAcknowledge")
"""The requests that fail as a whole, even if a fault is aimed at one of their partitions."""


def refuse(handle: Callable[[Any, Any], Any], request: Any, context: Context, api: Api, code: ErrorCode) -> Any:
    """Build the error response that replaces the handler's."""
    results = ErrorResults(
        code=code,
        message=None,
        version=context.api_version,
        identifying=IDENTIFYING | MEMBER_FIELDS,
        unknown_numbers=UNKNOWN_NUMBERS | OFFSET_FIELDS,
    )

    match api.name:
        case "Produce" if request.acks == 0:
            return CLOSE_CONNECTION  # the only way to signal an error with acks=0
        case "Metadata":
            return _metadata(handle, request, context, code, overall_code=code)
        case "AddPartitionsToTxn":
            return _add_partitions_to_txn(request, code)
        case "ShareFetch" | "ShareAcknowledge":  # a partition's error would imply that the session's epoch has advanced
            return api.response(error_code=code)
        case "OffsetFetch":  # clients look for the error in both places
            response = api.response(error_code=code)
            run_to_end(results.add_parts(response, request))
            return response

    # The error goes into each item of the request, and into the response itself only if there is none.
    response = api.response()
    if run_to_end(results.add_parts(response, request)):
        return response
    return run_to_end(results.result_for(api.response, request))


def refuse_part(
    handle: Callable[[Any, Any], Any], request: Any, context: Context, api: Api, code: ErrorCode, chooses: Chooses
) -> Any:
    """Refuse the chosen topics and partitions of a request, and serve the others."""
    if api.name == "Fetch":
        failing = [partition for partition in fetch_offsets(request, context) if chooses(*partition)]
        request.max_wait_ms = 0
        return when_ready(handle(request, context), partial(_fail_partitions, failing, context, code))

    rest = None if api.name in ALL_OR_NOTHING else part_of(request, context, lambda *part: not chooses(*part))
    if rest is None and api.name == "Metadata":
        return _metadata(handle, request, context, code, ErrorCode.NONE)
    if rest is None:
        return refuse(handle, request, context, api, code)

    def add_refusal(served: Any) -> Any:
        refused = refuse(handle, chosen, context, api, code)
        return when_ready(refused, partial(_merged, changeable(served, context), context))

    chosen = part_of(request, context, chooses)
    return when_ready(handle(rest, context), add_refusal)


def _add_partitions_to_txn(request: Any, code: ErrorCode) -> AddPartitionsToTxnResponse:
    """Its error fields have other names than those of all other responses."""
    topics = []
    for topic in request.v3_and_below_topics:
        partitions = [
            AddPartitionsToTxnPartitionResult(partition_index=index, partition_error_code=code)
            for index in topic.partitions
        ]
        topics.append(AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=partitions))
    return AddPartitionsToTxnResponse(error_code=code, results_by_topic_v3_and_below=topics)


def _merged(served: Any, context: Context, refused: Any) -> Any:
    """Add the topics of an error response to those of another response. Each topic is listed once."""
    if isinstance(served, Unanswered) or isinstance(refused, Unanswered):
        return CLOSE_CONNECTION

    field = "topics" if hasattr(served, "topics") else "responses"
    topics = list(getattr(served, field))
    places = {topic_name(topic, context): place for place, topic in enumerate(topics)}
    for topic in getattr(refused, field):
        if (place := places.get(topic_name(topic, context))) is None:
            topics.append(topic)
        else:
            inner = "partitions" if hasattr(topic, "partitions") else "partition_responses"
            topics[place] = changed(topics[place], **{inner: [*getattr(topics[place], inner), *getattr(topic, inner)]})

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

        answers = topics[name].partitions
        release(answer.records for answer in answers if _index_of(answer) == index)
        error = PartitionData(partition_index=index, error_code=code, high_watermark=-1, records=b"")
        others = [answer for answer in answers if _index_of(answer) != index]
        topics[name] = changed(topics[name], partitions=[*others, error])
    return changed(response, responses=list(topics.values()))


def _index_of(answer: PartitionData | EncodedElement) -> int:
    return int.from_bytes(answer[:4]) if isinstance(answer, EncodedElement) else answer.partition_index


def changed[T](part: T, **fields: object) -> T:
    """A copy of a response's part, with other values. The node may share the original between responses."""
    part = copy(part)
    for name, value in fields.items():
        setattr(part, name, value)
    return part


def changeable(response: Any, context: Context) -> Any:
    """A response whose fields can be replaced. Its topics can't be changed, because the node may share them.

    Of the requests that faults can hit, only Metadata has encoded responses.
    """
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

    response = changeable(response, context)
    response.error_code = overall_code
    response.topics = [changed(topic, error_code=code, partitions=[]) for topic in response.topics]

    refused: MetadataResponse = response
    return refused
