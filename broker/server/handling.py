"""The interface between server and handlers: how a handler registers, and what it may return."""

import importlib
from collections.abc import Callable, Coroutine
from enum import Enum
from functools import cache
from struct import Struct
from types import CoroutineType
from typing import Any, ClassVar, NamedTuple, Protocol

from walrusmq.metrics.counters import Metrics
from walrusmq.protocol.codec import codec
from walrusmq.protocol.frames import request_header_version, response_header_version
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.primitives import Array
from walrusmq.protocol.schema import Schema, is_declared, schema_of
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.timing.waits import Deferred

PRODUCE_KEY = 0
FETCH_KEY = 1
API_VERSIONS_KEY = 18
OFFSET_COMMIT_KEY = 8
SHARE_FETCH_KEY = 78
#: How every request begins: API key and version, correlation id, length of the client id.
HEADER_START_BYTES = 10
_PLAIN_HEADER = Struct(">ii")
_FLEXIBLE_HEADER = Struct(">iix")
#: A message with more elements than this is *long*, and is decoded and encoded in several iterations of the event loop.
#: For Produce the limit is lower, since each partition may have to create its files, which takes 0.1 ms.
SHORT_ELEMENTS = 1000
SHORT_PRODUCE_ELEMENTS = 128
ERROR_CODE = "error_code"


class Unanswered(Enum):
    """What a handler returns in place of a response."""

    NO_RESPONSE = "the request gets no answer, as Produce with acks=0"
    CLOSE_CONNECTION = "the connection is closed after all earlier answers, as after an error with acks=0"


NO_RESPONSE = Unanswered.NO_RESPONSE
CLOSE_CONNECTION = Unanswered.CLOSE_CONNECTION


class Response(Protocol):
    """A message from ``protocol/messages/``. Messages have no base class, but type checkers see them as dataclasses."""

    __dataclass_fields__: ClassVar[dict[str, Any]]


class EncodedResponse:
    """A response body that is encoded once and sent to many clients. It must contain no error code."""

    __slots__ = ("body",)

    def __init__(self, body: bytes) -> None:
        self.body = body


type Outcome = Response | EncodedResponse | Unanswered | Deferred | Coroutine[Any, Any, Outcome]
"""What a handler returns. A handler that has to wait returns a `Deferred` or a coroutine, whose result is again an
outcome. A `Deferred` is cheaper, because it needs no task."""
type FramedOutcome = Outcome | bytes | list[Any] | Coroutine[Any, Any, FramedOutcome]
"""What the dispatcher can respond with: a handler's outcome, or a finished frame, whole or as a list of parts."""

Function = Callable[[Any, Any], Outcome]
"""A handler. Its arguments are the decoded request and the request's context."""
type FastPathFactory = Callable[[Any, memoryview, Any, Route], FastPath | None]
"""Creates a fast path from a request that was just served, its frame, its context and its route."""

_functions: dict[type, Function] = {}
_long_functions: dict[type, Function] = {}
_fast_path_factories: dict[type, FastPathFactory] = {}
_needs: dict[type, Any] = {}


class RequestContext(Protocol):
    """The part of a handler's context that the server uses itself."""

    api_version: int
    client_id: str | None


def handles[FunctionType: Function](request: type, *, needs: Any = None) -> Callable[[FunctionType], FunctionType]:
    """Register a function as the handler of a request class.

    The handler gets the request and a Context, and returns an `Outcome`. Views into the request's bytes (``records``)
    are valid only during that call: the next read overwrites them, possibly before a coroutine starts.

    A request may have 100,000 elements: a coroutine function goes through them with `TimeSlicer.each`, so that nothing
    holds up the event loop.

    ``needs`` are the permissions that the request needs: see ``handlers/guards/needs.py``.
    """

    def register(function: FunctionType) -> FunctionType:
        _functions[request] = function
        _needs[request] = needs
        return function

    return register


def handles_long[FunctionType: Function](request: type) -> Callable[[FunctionType], FunctionType]:
    """Register a coroutine function for long requests (see `SHORT_ELEMENTS`), if the usual handler is synchronous.

    Views into the bytes of a long request stay valid.
    """

    def register(function: FunctionType) -> FunctionType:
        _long_functions[request] = function
        return function

    return register


def fast_path(request: type) -> Callable[[FastPathFactory], FastPathFactory]:
    """Register a function that returns a fast path for similar requests: a `FastPath`, or None."""

    def register(function: FastPathFactory) -> FastPathFactory:
        _fast_path_factories[request] = function
        return function

    return register


def when_ready(outcome: Outcome, change: Callable[[Any], Outcome]) -> Outcome:
    """Return an outcome whose response is passed through ``change`` as soon as it is ready."""
    if type(outcome) is Deferred:
        changed = Deferred()
        outcome.when_done(lambda response: changed.resolve(when_ready(response, change)))
        return changed
    if type(outcome) is CoroutineType:

        async def awaited() -> Outcome:
            return when_ready(await outcome, change)

        return awaited()
    return change(outcome)


class FastPath(Protocol):
    """Serves requests that begin with the same bytes as the last one of their connection, without decoding them."""

    correlation_id: int
    route: Route

    def try_serve(self, view: memoryview, start: int, end: int) -> FramedOutcome | None:
        """Serve the request in `view[start:end]`, or return None if it must be decoded and go to the handler.

        A fast path that has queued the response on the connection itself returns NO_RESPONSE.
        """


class Route:
    """Everything needed to serve one version of one API."""

    __slots__ = (
        "api_key",
        "counts_errors",
        "decode",
        "encode_parts",
        "function",
        "header_tags",
        "header_tags_bytes",
        "is_produce",
        "long_function",
        "needs",
        "new_fast_path",
        "pack_header",
        "prefix_bytes",
        "request",
        "response",
        "short_elements",
        "version",
    )

    def __init__(self, module: str, api_key: int, version: int) -> None:
        """Imports ``module``, which registers the handler."""
        importlib.import_module(module)
        api = API_BY_KEY[api_key]
        is_flexible = response_header_version(api_key, version) == 1

        self.api_key = api_key
        self.version = version
        #: The bytes after the client id in nearly every header: an empty list of tagged fields, in flexible versions.
        self.header_tags = b"\0" if request_header_version(api_key, version) == 2 else b""
        self.header_tags_bytes = len(self.header_tags)

        self.function = _functions[api.request]
        self.long_function = _long_functions.get(api.request, self.function)
        self.new_fast_path = _fast_path_factories.get(api.request)
        self.needs = _needs[api.request]

        self.request = api.request
        self.response = api.response
        self.decode = codec(api.request, version).decode_packed
        self.encode_parts = codec(api.response, version).encode_parts

        self.is_produce = api_key == PRODUCE_KEY
        self.short_elements = SHORT_PRODUCE_ELEMENTS if self.is_produce else SHORT_ELEMENTS
        self.counts_errors = api_key not in (PRODUCE_KEY, FETCH_KEY)
        self.pack_header = (_FLEXIBLE_HEADER if is_flexible else _PLAIN_HEADER).pack
        #: The size of a response's header: the correlation id, and the empty tagged fields of a flexible version.
        self.prefix_bytes = 5 if is_flexible else 4


class ErrorFields(NamedTuple):
    """Where a response class, or a struct in one, has error codes."""

    has_own: bool
    lists: tuple[tuple[str, ErrorFields], ...]
    """The name and the `ErrorFields` of each list field whose structs contain error codes, at any depth."""


def count_errors(response: Any, api_key: int, metrics: Metrics) -> None:
    """Count each error code in a response that isn't 0. Too slow for Produce and Fetch."""
    for _ in errors_counted(response, api_key, metrics):
        pass


def errors_counted(response: Any, api_key: int, metrics: Metrics) -> Steps[None]:
    """Like `count_errors`, in steps, one struct at a time."""
    return _count(response, error_fields_of(schema_of(type(response))), api_key, metrics)


def _count(structure: Any, error_fields: ErrorFields, api_key: int, metrics: Metrics) -> Steps[None]:
    if error_fields.has_own and structure.error_code:
        metrics.count_error(api_key, int(structure.error_code))
    yield
    for name, inner in error_fields.lists:
        for element in getattr(structure, name) or ():
            if inner.lists or element.error_code:
                yield from _count(element, inner, api_key, metrics)
            else:
                yield


@cache
def error_fields_of(schema: Schema) -> ErrorFields:
    """Find a schema's error codes. The result is cached, since a response may have a struct for each partition."""
    lists = [
        (field.name, error_fields_of(schema_of(field.type.element)))
        for field in schema.fields
        if isinstance(field.type, Array) and is_declared(field.type.element)
    ]
    return ErrorFields(
        has_own=any(field.name == ERROR_CODE for field in schema.fields),
        lists=tuple((name, inner) for name, inner in lists if inner.has_own or inner.lists),
    )
