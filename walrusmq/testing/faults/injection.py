"""Injects the faults that a test plans with ``fail``, ``delay`` and ``drop_connection``, by wrapping handlers."""

import asyncio
import contextlib
import difflib
from collections.abc import Callable
from functools import partial
from typing import Any, get_args

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import CLOSE_CONNECTION, Route
from walrusmq.broker.server.response_writer import release
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY, Api
from walrusmq.protocol.messages.fetch import FetchResponse
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.testing.faults.aims import RequestFilter
from walrusmq.testing.faults.planned_fault import Fault, Request
from walrusmq.testing.faults.refusals import refuse, refuse_part
from walrusmq.testing.state.contents import OWN_CLIENT_ID

__tracebackhide__ = True

CONSUMER_GROUP_HEARTBEAT = 68
AS_HEARTBEATS: dict[str, Callable[[int], bool]] = {
    "JoinGroup": lambda epoch: epoch == 0,
    "SyncGroup": lambda epoch: epoch == 0,
    "Heartbeat": lambda epoch: epoch > 0,
    "LeaveGroup": lambda epoch: epoch < 0,
}
"""Lets a fault for a classic group request also hit ConsumerGroupHeartbeat, whose member epoch shows its purpose."""
type Handler = Callable[[Any, Any], Any]
"""A request handler. A fault's *effect* runs in its place, and gets the handler, request, context and `FaultPlan`."""
type Watcher = Callable[[Handler, Any, Context], Any]
"""Gets each request before the faults do, with the function that serves it."""


class FaultPlan:
    """The faults of one broker. They happen in its thread."""

    def __init__(self) -> None:
        self.faults: list[Fault] = []
        self.watchers: list[Watcher] = []
        self._is_over = asyncio.Event()

    def new_route(self, module: str, api_key: int, version: int) -> Route:
        """Create a route that checks for planned faults before it calls the handler."""
        route = Route(module, api_key, version)
        route.function = self._unless_planned(api_key, route.function)
        route.long_function = self._unless_planned(api_key, route.long_function)
        route.new_fast_path = None  # the fast path for repeated requests would bypass the plan
        return route

    def end_delays(self) -> None:
        """Release all delayed responses."""
        self._is_over.set()
        self._is_over = asyncio.Event()

    def _unless_planned(self, api_key: int, handle: Handler) -> Handler:
        def handle_or_fail(request: Any, context: Context) -> Any:
            for fault in self.faults:
                if _hits(fault, api_key, request, context) and fault._use_if_due():
                    return fault.effect(handle, request, context, self)
            return handle(request, context)

        def watched(request: Any, context: Context) -> Any:
            serve: Handler = handle_or_fail
            for watcher in self.watchers.copy():  # another thread may end a watch
                serve = partial(watcher, serve)
            return serve(request, context)

        return watched

    async def delayed(self, outcome: Any, seconds: float) -> Any:
        """Return a handler's response after ``seconds``, or earlier if `end_delays` is called."""
        ends_s = asyncio.get_running_loop().time() + seconds
        is_over = self._is_over
        response = await outcome if asyncio.iscoroutine(outcome) else outcome
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(ends_s):
                await is_over.wait()
        return response


def _hits(fault: Fault, api_key: int, request: Any, context: Context) -> bool:
    if api_key == CONSUMER_GROUP_HEARTBEAT and (means := AS_HEARTBEATS.get(API_BY_KEY[fault.api_key].name)):
        is_its_type = means(request.member_epoch)
    else:
        is_its_type = api_key == fault.api_key and fault._applies(request)
    return is_its_type and fault.is_due and context.client_id != OWN_CLIENT_ID and fault._is_aimed_at(request, context)


def refusal(request: Request, error: str, times: int | None, aim: RequestFilter) -> Fault:
    """A fault that responds with an error. Raises ValueError for an unknown error name."""
    api = api_named(request)
    if error not in ErrorCode.__members__ or error == "NONE":
        near = difflib.get_close_matches(str(error).upper(), ErrorCode.__members__, n=1)
        raise ValueError(f"Kafka has no error {error!r}" + (f": did you mean {near[0]}?" if near else ""))
    code = ErrorCode[error]

    def effect(handle: Handler, request: Any, context: Context, plan: FaultPlan) -> Any:
        if aim.is_for_parts:
            return refuse_part(handle, request, context, api, code, aim.chooses)
        return refuse(handle, request, context, API_BY_KEY[schema_of(type(request)).api_key or api.key], code)

    return _aimed(Fault(f"fail({request!r}, error={error!r}{aim})", api.key, times, effect), aim)


def delay(request: Request, seconds: float, times: int | None, aim: RequestFilter) -> Fault:
    """A fault that delays responses."""

    def effect(handle: Handler, request: Any, context: Context, plan: FaultPlan) -> Any:
        return plan.delayed(handle(request, context), seconds)

    return _aimed(Fault(f"delay({request!r}, {seconds:g}{aim})", api_named(request).key, times, effect), aim)


def lost_connection(request: Request, after: str, times: int | None, aim: RequestFilter) -> Fault:
    """A fault that closes the connection instead of responding."""
    effects = {"request": cut_off, "append": cut_off_after}
    if after not in effects:
        raise ValueError(f"a connection can be dropped after the request or the append, not after {after!r}")
    text = f"drop_connection({request!r}, after={after!r}{aim})"
    return _aimed(Fault(text, api_named(request).key, times, effects[after]), aim)


def lost_commit_response(times: int | None, aim: RequestFilter) -> Fault:
    """A fault that lets commits happen, and closes the connection instead of responding."""
    text = f"lose_commit_response({str(aim).removeprefix(', ')})"
    return _aimed(Fault(text, api_named("EndTxn").key, times, cut_off_after, lambda request: request.committed), aim)


def _aimed(fault: Fault, aim: RequestFilter) -> Fault:
    aim.check(API_BY_KEY[fault.api_key].name)
    fault._is_aimed_at = aim.hits
    return fault


def api_named(request: str) -> Api:
    """The API of these requests. Raises ValueError for one that faults can't hit."""
    if request not in get_args(Request):
        raise ValueError(f"{request!r} isn't one of {', '.join(get_args(Request))}")
    return next(api for api in API_BY_KEY.values() if api.name == request)


def cut_off(handle: Handler, request: Any, context: Context, plan: FaultPlan) -> Any:
    """The connection closes, and the request is never served."""
    return CLOSE_CONNECTION


def cut_off_after(handle: Handler, request: Any, context: Context, plan: FaultPlan) -> Any:
    """The request is served, and the connection closes without a response."""
    return _closing(handle(request, context))


async def _closing(outcome: Any) -> Any:
    answer = await outcome if asyncio.iscoroutine(outcome) else outcome
    if isinstance(answer, Deferred):
        answered = asyncio.get_running_loop().create_future()
        answer.when_done(lambda answer: None if answered.done() else answered.set_result(answer))
        return await _closing(await answered)  # a woken fetch may continue as a coroutine
    if isinstance(answer, FetchResponse):
        release(part.records for topic in answer.responses for part in topic.partitions)
    return CLOSE_CONNECTION
