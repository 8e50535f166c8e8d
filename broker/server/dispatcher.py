"""Serves requests: decodes a frame, calls the handler, and encodes the answer.

So handlers never deal with bytes, and connections never deal with decoded requests. A *long* request or response, one
with many elements, is decoded or encoded over several iterations of the event loop.
"""

import asyncio
import logging
import sys
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from struct import Struct
from types import CoroutineType
from typing import Any

from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.handling import (
    API_VERSIONS_KEY,
    CLOSE_CONNECTION,
    HEADER_START_BYTES,
    NO_RESPONSE,
    OFFSET_COMMIT_KEY,
    SHORT_ELEMENTS,
    EncodedResponse,
    FramedOutcome,
    RequestContext,
    Route,
    count_errors,
    errors_counted,
)
from walrusmq.broker.server.request_memory import LARGEST_POOLED_BYTES, HeldElements, TooManyHeldElements
from walrusmq.broker.server.response_writer import Slot
from walrusmq.metrics.counters import Metrics
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode, LongMessage, MalformedMessage, TooManyElements
from walrusmq.protocol.frames import decode_request_header
from walrusmq.protocol.layout import MAX_REQUEST_ELEMENTS
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.runtime.limits.log_budget import shortened
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.runtime.work.background import import_missing
from walrusmq.runtime.work.tasks import start_task

VERSION_SETTINGS = "api_version in kafka-python, api.version.request in librdkafka, Version in sarama"
OUTDATED_ADVICE = f"update the client, and remove its setting for the broker's version ({VERSION_SETTINGS})"
TOO_NEW_ADVICE = f"remove the client's setting for the broker's version ({VERSION_SETTINGS})"

logger = logging.getLogger("walrusmq.dispatcher")

#: How every request begins: API key and version together, correlation id, length of the client id.
_START = Struct(">Iih")
#: A longer client id isn't remembered, so that a connection doesn't hold 64 KB for it.
MAX_KEPT_CLIENT_ID_BYTES = 1000

type NewContext = Callable[[Connection, int, str | None], RequestContext]
"""Makes the context that handlers get, from a connection, an API version and a client id."""
type NewRoute = Callable[[str, int, int], Route]
"""Makes a route from a handler's module, an API key and a version. Tests use this to inject faults."""


class Dispatcher:
    """Serves the requests of a listener's connections. Each handler is imported when its API is first used."""

    __slots__ = (
        "_all_committed",
        "_commits",
        "_import_lock",
        "_metrics",
        "_modules",
        "_monotonic",
        "_new_context",
        "_new_route",
        "_request_counts",
        "_routes",
        "_slicer",
        "_slow_imports",
        "_tasks",
    )

    def __init__(
        self,
        modules: Mapping[int, str],
        new_context: NewContext,
        clock: Clock,
        metrics: Metrics,
        slicer: TimeSlicer,
        new_route: NewRoute = Route,
        slow_imports: Mapping[int, Sequence[str]] | None = None,
    ) -> None:
        """``modules`` maps the key of each API to the name of the module that handles it.

        ``slow_imports`` lists the modules that a thread must import before an API's first request is served.
        """
        self._slow_imports = slow_imports or {}
        self._import_lock = asyncio.Lock()
        self._modules = modules
        self._new_context = new_context
        self._new_route = new_route
        self._monotonic = clock.monotonic
        self._metrics = metrics
        self._request_counts = metrics.requests
        self._slicer = slicer
        self._routes: dict[int, Route] = {}
        self._tasks: set[asyncio.Task[FramedOutcome | None]] = set()
        self._commits = 0
        """How many offset commits wait without a task. A shutdown lets them finish too."""
        self._all_committed: asyncio.Future[None] | None = None
        """Created by `finish`, and resolved when the last of those commits is answered."""

    def handle(self, connection: Connection, view: memoryview, start: int, end: int) -> None:
        """Serve the request in `view[start:end]`: answer it, queue it for a later answer, or close the connection."""
        connection.last_request_at = self._monotonic()
        connection.activity.requests += 1

        fast_path = connection.fast_path
        if fast_path is not None:
            try:
                outcome = fast_path.try_serve(view, start, end)
            except Exception:
                self._close_after_bug(connection, fast_path.route, None)
                return

            if outcome is not None:
                self._request_counts[fast_path.route.api_key] += 1
                if type(outcome) is bytes:  # nearly every Produce request, so it is worth saving a call
                    connection.outgoing.add([outcome])
                elif outcome is not NO_RESPONSE:
                    self._respond(connection, None, fast_path.route, fast_path.correlation_id, end - start, outcome)
                return

        self._serve(connection, view[start:end])

    def _serve(self, connection: Connection, frame: memoryview) -> None:
        key, correlation_id, client_id_bytes = _START.unpack_from(frame)
        route = self._routes.get(key)
        context = connection.context
        position = HEADER_START_BYTES + client_id_bytes

        if (
            route is None
            or context is None
            or not 0 <= client_id_bytes <= len(frame) - HEADER_START_BYTES
            or route.header_tags != frame[position : position + route.header_tags_bytes]
            or connection.client_id_bytes != frame[HEADER_START_BYTES:position]
        ):
            prepared = self._prepare(connection, frame)
            if prepared is None:
                return
            route, context, position = prepared
        else:
            position += route.header_tags_bytes
            if context.api_version != route.version:
                context = connection.context = self._new_context(connection, route.version, context.client_id)

        self._request_counts[route.api_key] += 1
        if len(frame) > LARGEST_POOLED_BYTES and route.is_produce:
            self._serve_long(connection, route, correlation_id, context, frame, position)
            return

        try:
            request, _ = route.decode(frame, position, route.short_elements)
        except TooManyElements:
            self._serve_long(connection, route, correlation_id, context, frame, position)
            return
        except MalformedMessage as error:
            connection.refuse(_describe_malformed_request(route, error))
            return

        try:
            outcome = route.function(request, context)
            if route.new_fast_path is not None:
                connection.fast_path = route.new_fast_path(request, frame, context, route)
        except Exception:
            self._close_after_bug(connection, route, None)
            return

        self._respond(connection, None, route, correlation_id, len(frame), outcome)

    def _respond(
        self,
        connection: Connection,
        slot: Slot | None,
        route: Route,
        correlation_id: int,
        request_bytes: int,
        outcome: FramedOutcome,
    ) -> None:
        """Send a handler's outcome. If it isn't ready, reserve the response's ``slot``, and run again when it is."""
        outgoing = connection.outgoing
        if type(outcome) is bytes:  # a whole frame
            outgoing.add([outcome], slot)
        elif type(outcome) is Deferred:
            slot = slot or outgoing.reserve(request_bytes, route.is_produce)
            respond = partial(self._respond, connection, slot, route, correlation_id, request_bytes)
            outcome.when_done(self._track_commit(respond) if route.api_key == OFFSET_COMMIT_KEY else respond)
        elif type(outcome) is list:  # a frame that was encoded in slices
            outgoing.add(outcome, slot)
        elif outcome is NO_RESPONSE:
            if slot is not None:
                outgoing.add([], slot)
        elif outcome is CLOSE_CONNECTION:
            connection.close_in_order(slot)
        elif type(outcome) is CoroutineType:
            # Block even Produce requests, whose batches could otherwise overtake this request's batches.
            slot = slot or outgoing.reserve(request_bytes, False)
            self._run(connection, slot, route, correlation_id, outcome)
        else:
            try:
                parts = self._encode(route, correlation_id, outcome)
            except LongMessage:
                encoding = self._encode_in_slices(route, correlation_id, outcome)
                self._respond(connection, slot, route, correlation_id, request_bytes, encoding)
            except Exception:
                self._close_after_bug(connection, route, slot)
            else:
                outgoing.add(parts, slot)

    def _track_commit(self, respond: Callable[[Any], None]) -> Callable[[Any], None]:
        """Make `finish` wait until the returned function has responded."""
        self._commits += 1

        def respond_and_forget(response: Any) -> None:
            self._commits -= 1
            if not self._commits and self._all_committed is not None:
                self._all_committed.set_result(None)
                self._all_committed = None
            respond(response)

        return respond_and_forget

    def _prepare(self, connection: Connection, frame: memoryview) -> tuple[Route, RequestContext, int] | None:
        """Read a header that differs from the last one of its connection. None if it can't be served now."""
        try:
            header, position = decode_request_header(frame, 0)
        except MalformedMessage as error:
            connection.refuse(f"not a Kafka request: {error}")
            return None

        is_let_in = connection.login is None or connection.login.is_valid
        if connection.login is not None and not is_let_in and not connection.login.lets_through(header.api_key):
            return None

        if self._must_wait_for_imports(header.api_key, header.api_version):
            self._serve_after_imports(connection, header.api_key, frame)
            return None

        route = self._find_route(connection, header.api_key, header.api_version, header.correlation_id)
        if route is None:
            return None

        context = self._new_context(connection, header.api_version, header.client_id)
        connection.client_id = shortened(header.client_id or "")

        client_id = b"" if header.client_id is None else header.client_id.encode()
        if is_let_in and len(client_id) <= MAX_KEPT_CLIENT_ID_BYTES:
            connection.context = context
            connection.client_id_bytes = client_id
        else:
            connection.context = None
            connection.client_id_bytes = b""
        return route, context, position

    def _must_wait_for_imports(self, api_key: int, version: int) -> bool:
        if api_key not in self._slow_imports or (api_key << 16 | version) in self._routes:
            return False
        # A module is in `sys.modules` from the moment that its import begins, so the lock must be checked too.
        return self._import_lock.locked() or any(module not in sys.modules for module in self._slow_imports[api_key])

    def _serve_after_imports(self, connection: Connection, api_key: int, frame: memoryview) -> None:
        """Serve a request once a thread has imported its modules. The connection's next request waits."""
        slot = connection.outgoing.reserve(len(frame), False)
        kept = connection.memory.keep(frame)

        async def serve() -> None:
            try:
                async with self._import_lock:
                    await import_missing(self._slow_imports[api_key])
            except Exception as error:  # such as a lack of file descriptors or threads
                connection.refuse(f"the handler for {API_BY_KEY[api_key].name} can't be loaded now: {error}", slot)
            else:
                if not connection.is_closing:
                    self._serve(connection, kept)
                    connection.outgoing.add([], slot)  # the empty slot only held back the later requests
            finally:
                connection.memory.let_go(kept)

        task = start_task(serve())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _find_route(self, connection: Connection, api_key: int, version: int, correlation_id: int) -> Route | None:
        api = API_BY_KEY.get(api_key)
        if api is None or api_key not in self._modules:
            connection.refuse(f"API key {api_key} isn't served here")
            return None

        if not api.min_version <= version <= api.max_version:
            if api_key == API_VERSIONS_KEY:
                self._answer_unknown_version(connection, correlation_id)
            else:
                served = f"v{api.min_version} to v{api.max_version}"
                advice = OUTDATED_ADVICE if version < api.min_version else TOO_NEW_ADVICE
                connection.refuse_version(f"{api.name} v{version} isn't served here, only {served}: {advice}")
            return None

        key = api_key << 16 | version
        route = self._routes.get(key)
        if route is None:
            try:
                route = self._routes[key] = self._new_route(self._modules[api_key], api_key, version)
            except OSError as error:  # a handler is loaded when it is first asked for
                connection.refuse(f"the handler for {api.name} can't be loaded now: {error.strerror}")
        return route

    def _answer_unknown_version(self, connection: Connection, correlation_id: int) -> None:
        """Answer an ApiVersions request of an unknown version with the known ones, in version 0 (KIP-511)."""
        from walrusmq.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse

        self._request_counts[API_VERSIONS_KEY] += 1
        api = API_BY_KEY[API_VERSIONS_KEY]
        known = ApiVersion(api_key=api.key, min_version=api.advertised_min_version, max_version=api.max_version)
        response = ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[known])
        route = Route(self._modules[API_VERSIONS_KEY], API_VERSIONS_KEY, 0)
        connection.outgoing.add(self._encode(route, correlation_id, response))

    def _encode(self, route: Route, correlation_id: int, response: Any) -> list[Any]:
        if type(response) is EncodedResponse:
            body = response.body
            return [route.pack_header(route.prefix_bytes + len(body), correlation_id), body]
        assert type(response) is route.response, f"a {API_BY_KEY[route.api_key].name} handler returned {response!r}"
        parts: list[Any] = [b""]
        route.encode_parts(response, parts, SHORT_ELEMENTS)
        if route.counts_errors:
            count_errors(response, route.api_key, self._metrics)
        return _with_header(parts, route, correlation_id)

    async def _encode_in_slices(self, route: Route, correlation_id: int, response: Any) -> list[Any]:
        if route.counts_errors:
            await self._slicer.run(errors_counted(response, route.api_key, self._metrics))
        parts: list[Any] = [b""]
        await self._slicer.run(codec(route.response, route.version).encode_in_steps(response, parts))
        return _with_header(parts, route, correlation_id)

    def _serve_long(
        self,
        connection: Connection,
        route: Route,
        correlation_id: int,
        context: RequestContext,
        frame: memoryview,
        position: int,
    ) -> None:
        """Serve a request of many elements in slices. The connection's next request waits."""
        slot = connection.outgoing.reserve(len(frame), False)
        kept = connection.memory.keep(frame)
        elements = HeldElements(connection.memory.elements, connection.peer_host)

        async def serve() -> FramedOutcome:
            try:
                try:
                    steps = codec(route.request, route.version).decode_in_steps(kept, position)
                    request, _ = await self._slicer.run(elements.counting(steps))
                except TooManyElements:
                    connection.refuse(_describe_overlong_request(route), slot)
                    return NO_RESPONSE
                except MalformedMessage as error:
                    connection.refuse(_describe_malformed_request(route, error), slot)
                    return NO_RESPONSE
                except TooManyHeldElements as error:
                    connection.refuse(str(error), slot)
                    return NO_RESPONSE

                outcome = route.long_function(request, context)
                if asyncio.iscoroutine(outcome):
                    outcome = await outcome

                # hold the elements until the response is encoded
                if elements.count and type(outcome) is route.response:
                    return await self._encode_in_slices(route, correlation_id, outcome)
                return outcome
            finally:
                elements.release()
                connection.memory.let_go(kept)

        self._run(connection, slot, route, correlation_id, serve())

    def _run(
        self,
        connection: Connection,
        slot: Slot,
        route: Route,
        correlation_id: int,
        coroutine: Coroutine[Any, Any, FramedOutcome],
    ) -> asyncio.Task[FramedOutcome]:
        """Answer with what a coroutine returns."""
        task = start_task(coroutine)
        self._tasks.add(task)

        def done(task: asyncio.Task[FramedOutcome]) -> None:
            self._tasks.discard(task)
            if task.cancelled():
                connection.close_in_order(slot)
                return

            error = task.exception()
            if error is not None:
                logger.error("a %s request failed", API_BY_KEY[route.api_key].name, exc_info=error)
                connection.close_in_order(slot)
                return

            outcome = task.result()
            if task is self._slicer.large_response.holder and type(outcome) is route.response:
                encoding = self._encode_in_slices(route, correlation_id, outcome)
                self._slicer.large_response.pass_to(self._run(connection, slot, route, correlation_id, encoding))
                return

            if type(outcome) is Deferred and route.is_produce:
                connection.outgoing.let_produce_follow()
            self._respond(connection, slot, route, correlation_id, slot.request_bytes, outcome)

        task.add_done_callback(done)
        return task

    def _close_after_bug(self, connection: Connection, route: Route, slot: Slot | None) -> None:
        """Log an exception that no handler should raise, and close the connection. The node keeps running."""
        logger.exception("a %s request failed", API_BY_KEY[route.api_key].name)
        connection.close_in_order(slot)

    def forget_routes(self) -> None:
        """Drop the cached routes, so that they are rebuilt with the current ACLs and quotas."""
        self._routes.clear()

    async def finish(self, grace_s: float) -> None:
        """Wait up to ``grace_s`` for running handlers, then cancel them."""
        running: list[asyncio.Future[Any]] = list(self._tasks)
        if self._commits:
            self._all_committed = self._all_committed or asyncio.get_running_loop().create_future()
            running.append(self._all_committed)
        if running:
            await asyncio.wait(running, timeout=grace_s)

        for task in list(self._tasks):
            task.cancel()
        if self._tasks:
            await asyncio.gather(*self._tasks, return_exceptions=True)


def _with_header(parts: list[Any], route: Route, correlation_id: int) -> list[Any]:
    """Put the header in the first part, which was left free for it."""
    size = route.prefix_bytes
    for part in parts:
        size += len(part)
    parts[0] = route.pack_header(size, correlation_id)
    return parts


def _describe_overlong_request(route: Route) -> str:
    items = f"more than {MAX_REQUEST_ELEMENTS:,} items, such as topics, partitions or groups"
    return f"a {API_BY_KEY[route.api_key].name} request has {items}: split it into several"


def _describe_malformed_request(route: Route, error: MalformedMessage) -> str:
    return f"a malformed {API_BY_KEY[route.api_key].name} v{route.version} request: {error}"
