"""Finds the parts of a response that a move has made a node refuse, and replaces them with another node's answers."""

from collections.abc import Awaitable, Callable
from copy import copy
from operator import attrgetter
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import (
    CLOSE_CONNECTION,
    SHORT_ELEMENTS,
    ErrorFields,
    Outcome,
    Unanswered,
    error_fields_of,
)
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.timing.waits import Deferred

#: A request that gets one of these has had no effect.
MOVED = frozenset({ErrorCode.NOT_COORDINATOR, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS})
_error_code = attrgetter("error_code")

type Forward = Callable[[Any, Context], Awaitable[Any]]


def is_refused(request: Any, response: Outcome) -> Steps[bool]:
    """Whether any part of a response has an error that a move can cause."""
    if isinstance(response, Unanswered | Deferred):  # `offset_fetch.response_or_close` refuses by closing
        return response is CLOSE_CONNECTION and hasattr(request, "require_stable")
    return (yield from _has_moved_part(response, error_fields_of(schema_of(type(response)))))


def _has_moved_part(part: Any, fields: ErrorFields) -> Steps[bool]:
    if fields.has_own and part.error_code in MOVED:
        return True

    for name, inner in fields.lists:
        elements = getattr(part, name) or ()
        if not inner.lists and len(elements) <= SHORT_ELEMENTS:  # the usual list of partitions takes one step
            if not MOVED.isdisjoint(map(_error_code, elements)):
                return True
            continue

        for element in elements:
            if (yield from _has_moved_part(element, inner)):
                return True
            yield
    return False


async def ask_again(forward: Forward, request: Any, response: Outcome, context: Context) -> Outcome:
    """Return a better response. Deletions that have succeeded aren't repeated. Other requests are repeated whole."""
    delete_rest = _DELETIONS.get(type(request).__name__)
    if delete_rest is None:
        response = await forward(request, context)
    else:
        await delete_rest(forward, request, response, context)
    return response


async def _delete_other_groups(forward: Forward, request: Any, response: Any, context: Context) -> None:
    each = context.slicer.each
    rest = copy(request)
    rest.groups_names = [result.group_id async for result in each(response.results) if result.error_code in MOVED]

    answers = {result.group_id: result async for result in each((await forward(rest, context)).results)}
    response.results = [answers.get(result.group_id, result) async for result in each(response.results)]


async def _delete_other_records(forward: Forward, request: Any, response: Any, context: Context) -> None:
    each = context.slicer.each
    refused = {
        (topic.name, result.partition_index): result
        async for topic in each(response.topics)
        async for result in each(topic.partitions)
        if result.error_code in MOVED
    }

    rest = copy(request)
    rest.topics = [copy(topic) async for topic in each(request.topics)]
    async for topic in each(rest.topics):
        topic.partitions = [
            part async for part in each(topic.partitions) if (topic.name, part.partition_index) in refused
        ]

    async for topic in each((await forward(rest, context)).topics):
        async for answer in each(topic.partitions):
            result = refused[topic.name, answer.partition_index]
            result.error_code = answer.error_code
            result.low_watermark = answer.low_watermark


_DELETIONS = {"DeleteGroupsRequest": _delete_other_groups, "DeleteRecordsRequest": _delete_other_records}
