"""Enforces ACLs. Each handler declares the permissions that it *needs*, and a guard checks them first.

    @handles(OffsetCommitRequest, needs=(on_group(READ), each_topic(READ)))

Needs are checked in their order. ``on_…`` refuses the whole request. ``each_…`` removes only the refused items, and
adds their errors to the handler's response. So the handler never sees those items, and can't reveal whether they exist.
A handler whose permissions depend on what it finds says so with `in_handler`, and asks ``context.access`` itself.

A node without an authorizer has no guards.
"""

import copy
from collections.abc import Callable
from functools import partial
from types import CoroutineType
from typing import Any, NamedTuple

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.refused_responses import ErrorResults, first_list, has_field
from walrusmq.broker.handlers.records.dropped_records import report_dropped_topic
from walrusmq.broker.server.handling import (
    CLOSE_CONNECTION,
    NO_RESPONSE,
    FastPath,
    FastPathFactory,
    Function,
    Outcome,
    Response,
    Route,
    when_ready,
)
from walrusmq.protocol.acls import CLUSTER_NAME, Operation, ResourceType
from walrusmq.protocol.errors import KafkaError, UnknownTopicId
from walrusmq.runtime.timing.time_slicer import Steps, run_to_end

READ = Operation.READ
WRITE = Operation.WRITE
CREATE = Operation.CREATE
DELETE = Operation.DELETE
ALTER = Operation.ALTER
DESCRIBE = Operation.DESCRIBE
CLUSTER_ACTION = Operation.CLUSTER_ACTION
DESCRIBE_CONFIGS = Operation.DESCRIBE_CONFIGS
ALTER_CONFIGS = Operation.ALTER_CONFIGS
IDEMPOTENT_WRITE = Operation.IDEMPOTENT_WRITE
TOPIC = ResourceType.TOPIC
GROUP = ResourceType.GROUP
CLUSTER = ResourceType.CLUSTER
TRANSACTIONAL_ID = ResourceType.TRANSACTIONAL_ID

#: The value of an ``authorized_operations`` field if the client didn't ask for it (KIP-430).
NOT_ASKED_FOR = -0x8000_0000
#: The ACL resource type for each of Kafka's config resource types. All other types need a permission on the cluster.
_CONFIG_OWNERS = {2: TOPIC, 32: GROUP}

type Check = Callable[[Any, Context], KafkaError | None]
"""Checks a request or one of its items. Returns the error, or None if it is allowed."""
type Refuse = Callable[[Any, KafkaError, Context], Outcome]
"""Makes the response that refuses a whole request, where `refused_responses` can't."""


class RequestPermission(NamedTuple):
    """A permission without which the whole request is refused."""

    check: Check
    refuse: Refuse | None = None
    lists_items: bool = False
    """Whether a refusal repeats the error for each item, even though the response has a top-level error code."""


class ItemPermission(NamedTuple):
    """A permission for each item in the request's first list."""

    check: Check


class InHandler(NamedTuple):
    """Permissions that the guard leaves to the handler."""

    description: str


type Need = RequestPermission | ItemPermission | InHandler


def on_cluster(
    operation: Operation, refuse: Refuse | None = None, *, lists_items: bool = False, or_else: Operation | None = None
) -> RequestPermission:
    """The request needs this right on the cluster."""

    def check(request: Any, context: Context) -> KafkaError | None:
        has_other = or_else is not None and context.access.allows(or_else, CLUSTER)
        return None if has_other else context.access.refusal(operation, CLUSTER)

    return RequestPermission(check, refuse, lists_items)


def on_group(operation: Operation, refuse: Refuse | None = None) -> RequestPermission:
    """The request needs this right on its ``group_id``."""
    return RequestPermission(
        lambda request, context: context.access.refusal(operation, GROUP, request.group_id), refuse
    )


def on_transactional_id(operation: Operation, refuse: Refuse | None = None) -> RequestPermission:
    """The request needs this right on its ``transactional_id``, if it has one."""

    def check(request: Any, context: Context) -> KafkaError | None:
        name = request.transactional_id
        return None if name is None else context.access.refusal(operation, TRANSACTIONAL_ID, name)

    return RequestPermission(check, refuse)


def each_topic(operation: Operation, *, or_on_cluster: Operation | None = None) -> ItemPermission:
    """Each topic needs this right, unless the client has ``or_on_cluster``."""

    def check(topic: Any, context: Context) -> KafkaError | None:
        if or_on_cluster is not None and context.access.allows(or_on_cluster, CLUSTER):
            return None
        field = next(
            name
            for name in ("name", "topic", "topic_name", "topic_id")
            if has_field(type(topic), name, context.api_version)
        )
        return topic_refusal(operation, getattr(topic, field), context)

    return ItemPermission(check)


def each_name(operation: Operation, resource_type: ResourceType) -> ItemPermission:
    """Each name in the request's list needs this right."""
    return ItemPermission(lambda name, context: context.access.refusal(operation, resource_type, name))


def each_config_resource(operation: Operation) -> ItemPermission:
    """Each resource needs this right: on its topic or group, or else on the cluster."""

    def check(resource: Any, context: Context) -> KafkaError | None:
        owner = _CONFIG_OWNERS.get(resource.resource_type, CLUSTER)
        return context.access.refusal(operation, owner, CLUSTER_NAME if owner is CLUSTER else resource.resource_name)

    return ItemPermission(check)


def in_handler(description: str) -> InHandler:
    """Declare that the handler checks these permissions itself. A gateway function that replaces it must do so too."""
    return InHandler(description)


NO_PERMISSIONS = in_handler("none")


def topic_refusal(operation: Operation, topic: str | bytes, context: Context) -> KafkaError | None:
    """Return the error if an operation on a topic is denied. An unknown topic id is always an error."""
    if isinstance(topic, str):
        return context.access.refusal(operation, TOPIC, topic)
    known = context.node.image.topic(topic)
    if known is None:
        return UnknownTopicId("there is no topic with this id")
    return context.access.refusal(operation, TOPIC, known.name)


def producer_refusal(request: Any, context: Context) -> KafkaError | None:
    """A transactional producer needs WRITE on its id. Other producers need IDEMPOTENT_WRITE or WRITE on a topic."""
    if request.transactional_id is not None:
        return context.access.refusal(WRITE, TRANSACTIONAL_ID, request.transactional_id)
    return None if context.access.allows_any(WRITE, TOPIC) else context.access.refusal(IDEMPOTENT_WRITE, CLUSTER)


def cluster_operations(context: Context) -> int:
    """Return the authorized operations on the cluster. As in Kafka, a client without DESCRIBE gets an empty set."""
    return context.access.operations(CLUSTER) if context.access.allows(DESCRIBE, CLUSTER) else 0


def guard(route: Route) -> None:
    """Make a route enforce its handler's needs. A handler that declares none serves only super users."""
    declared = route.needs or RequestPermission(_refuse_undeclared)
    needs = [declared] if isinstance(declared, RequestPermission | ItemPermission | InHandler) else declared
    if checked := [need for need in needs if not isinstance(need, InHandler)]:
        guarding = _Guard(route, checked)
        route.function = partial(guarding.serve, route.function)
        route.long_function = partial(guarding.serve_long, route.long_function)
        if route.new_fast_path is not None:
            route.new_fast_path = partial(guarding.new_fast_path, route.new_fast_path)


def _refuse_undeclared(request: Any, context: Context) -> KafkaError:
    return KafkaError(f"the handler of {type(request).__name__} doesn't declare which rights it needs")


class _Guard:
    """Wraps the handler functions of one route in the checks of its needs."""

    def __init__(self, route: Route, needs: list[RequestPermission | ItemPermission]) -> None:
        self._route = route
        self._needs = needs
        self._was_all_allowed = False
        """Whether nothing was denied in the last call of `serve`. `new_fast_path` runs right after that call."""

    def serve(self, handler: Function, request: Any, context: Context) -> Outcome:
        self._was_all_allowed = True
        if context.access.identity is None:
            return handler(request, context)
        return run_to_end(self._serve(handler, request, context))

    async def serve_long(self, handler: Function, request: Any, context: Context) -> Outcome:
        if context.access.identity is None:
            outcome = handler(request, context)
        else:
            outcome = await context.slicer.run(self._serve(handler, request, context))
        return await outcome if type(outcome) is CoroutineType else outcome

    def new_fast_path(
        self, new_fast_path: FastPathFactory, request: Any, frame: memoryview, context: Context, route: Route
    ) -> FastPath | None:
        """Create a fast path only if the request was fully allowed. The node drops all fast paths when ACLs change."""
        return new_fast_path(request, frame, context, route) if self._was_all_allowed else None

    def _serve(self, handler: Function, request: Any, context: Context) -> Steps[Outcome]:
        refusals: list[Any] = []
        for need in self._needs:
            if isinstance(need, ItemPermission):
                request = yield from self._without_refused(need, request, context, refusals)
            elif (error := need.check(request, context)) is not None:
                self._count_refusal(error, context)
                return (yield from self._refusal(need, request, error, context))
        outcome = handler(request, context)
        return when_ready(outcome, partial(self._with_refusals, refusals)) if refusals else outcome

    def _count_refusal(self, error: KafkaError, context: Context) -> None:
        self._was_all_allowed = False
        if not self._route.counts_errors:
            context.node.metrics.count_error(self._route.api_key, error.code)

    def _refusal(self, need: RequestPermission, request: Any, error: KafkaError, context: Context) -> Steps[Outcome]:
        if self._route.is_produce and not request.acks:
            for topic in request.topic_data:
                yield from report_dropped_topic(topic, error, context)
            return CLOSE_CONNECTION
        if need.refuse is not None:
            return need.refuse(request, error, context)

        response_class = self._route.response
        version = self._route.version
        error_results = ErrorResults(error.code, str(error), version)

        response: Response = yield from error_results.result_for(response_class, request)
        if need.lists_items and has_field(response_class, "error_code", version):
            yield from error_results.add_parts(response, request)
        return response

    def _without_refused(self, need: ItemPermission, request: Any, context: Context, refusals: list[Any]) -> Steps[Any]:
        version = self._route.version
        items = first_list(self._route.request, version)
        results = first_list(self._route.response, version)
        assert items is not None, "a need for each item takes a request with a list"
        assert results is not None

        allowed = []
        for item in getattr(request, items.name):
            error = need.check(item, context)
            if error is None:
                allowed.append(item)
            else:
                self._count_refusal(error, context)
                if self._route.is_produce and not request.acks:
                    yield from report_dropped_topic(item, error, context)
                error_results = ErrorResults(error.code, str(error), version)
                refusal = yield from error_results.result_for(results.type.element, item)
                refusals.append(refusal)
            yield

        if refusals:
            request = copy.copy(request)
            setattr(request, items.name, allowed)
        return request

    def _with_refusals(self, refusals: list[Any], response: Outcome) -> Outcome:
        if response is NO_RESPONSE or response is CLOSE_CONNECTION:
            return CLOSE_CONNECTION  # the only way to tell a producer with acks=0
        if not getattr(response, "error_code", 0):
            results = first_list(self._route.response, self._route.version)
            assert results is not None
            getattr(response, results.name).extend(refusals)
        return response
