"""Enforces client quotas on Produce, Fetch and ShareFetch (KIP-219). It is loaded only if the cluster has quotas.

A request is served at once. If it exceeds the quota, its response says how long the client must pause, and the node
reads nothing from that connection meanwhile.
"""

import math
from functools import partial
from types import CoroutineType
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.security.meters import BURST_S, CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE, Quota, find_quota
from walrusmq.broker.server.handling import (
    FETCH_KEY,
    SHARE_FETCH_KEY,
    FastPath,
    FastPathFactory,
    Function,
    Outcome,
    Route,
    when_ready,
)
from walrusmq.protocol.acls import USER_PREFIX
from walrusmq.protocol.messages.fetch import FetchRequest, FetchResponse
from walrusmq.protocol.messages.produce import ProduceRequest, ProduceResponse

MAX_THROTTLE_MS = 2**31 - 1


def throttle(route: Route) -> None:
    """Make a route enforce quotas, if its API has any."""
    if route.is_produce or route.api_key in (FETCH_KEY, SHARE_FETCH_KEY):
        metered = _produce if route.is_produce else _fetch
        route.function = partial(metered, route.function)
        route.long_function = partial(_in_slices, partial(metered, route.long_function))
        if route.new_fast_path is not None:
            route.new_fast_path = partial(_new_fast_path, route.new_fast_path)


def _quota(key: str, context: Context) -> Quota | None:
    connection = context.connection
    if connection.is_from_gateway:  # the gateway meters its clients itself
        return None
    user = connection.principal.removeprefix(USER_PREFIX)
    return find_quota(context.node.image.quotas, key, user, context.client_id or "")


async def _in_slices(function: Function, request: Any, context: Context) -> Outcome:
    outcome = function(request, context)
    return await outcome if type(outcome) is CoroutineType else outcome


def _new_fast_path(
    new_fast_path: FastPathFactory, request: Any, frame: memoryview, context: Context, route: Route
) -> FastPath | None:
    """Only a client without a quota gets a fast path. The node drops all fast paths when the quotas change."""
    return new_fast_path(request, frame, context, route) if _quota(PRODUCER_BYTE_RATE, context) is None else None


def _produce(handler: Function, request: ProduceRequest, context: Context) -> Outcome:
    quota = _quota(PRODUCER_BYTE_RATE, context)
    if quota is None:
        return handler(request, context)
    size_bytes = sum(len(data.records or b"") for topic in request.topic_data for data in topic.partition_data)
    if not _charge(PRODUCER_BYTE_RATE, quota, size_bytes, context):
        return handler(request, context)

    def with_pause(response: Outcome) -> Outcome:
        if isinstance(response, ProduceResponse):  # report what is left of the pause after the wait for the disk
            response.throttle_time_ms = _in_ms(context.connection.muted_for_s)
        return response

    return when_ready(handler(request, context), with_pause)


def _fetch(handler: Function, request: FetchRequest, context: Context) -> Outcome:
    quota = _quota(CONSUMER_BYTE_RATE, context)
    if quota is None:
        return handler(request, context)
    # Small responses keep the pauses short. A client that reconnects to evade its pause gets only a single batch.
    is_in_debt = context.node.meters.pause_s(quota, context.node.clock.monotonic()) > BURST_S
    request.max_bytes = min(request.max_bytes, 1 if is_in_debt else math.ceil(quota.bytes_per_s * BURST_S))
    request.min_bytes = min(request.min_bytes, request.max_bytes)

    def with_pause(response: FetchResponse) -> FetchResponse:
        size_bytes = sum(len(data.records or b"") for topic in response.responses for data in topic.partitions)
        response.throttle_time_ms = _in_ms(_charge(CONSUMER_BYTE_RATE, quota, size_bytes, context))
        return response

    return when_ready(handler(request, context), with_pause)


def _charge(key: str, quota: Quota, size_bytes: int, context: Context) -> float:
    """Count the bytes, and mute the connection if they exceed the quota. Returns the pause in seconds."""
    node = context.node
    pause_s = min(node.meters.charge(quota, size_bytes, node.clock.monotonic()), MAX_THROTTLE_MS / 1000)
    if pause_s:
        node.metrics.throttled_seconds[key,] += pause_s
        context.connection.mute(pause_s)
        context.connection.activity.was_throttled = True
    return pause_s


def _in_ms(pause_s: float) -> int:
    return min(math.ceil(pause_s * 1000), MAX_THROTTLE_MS)
