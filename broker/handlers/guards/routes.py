"""Wraps handlers in the checks of moves, ACLs, session expiry and quotas, as far as these are needed."""

from functools import partial
from typing import Any

from walrusmq.broker.forwarding.admin_rules import AFTER_MOVE, AsIs
from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import guard
from walrusmq.broker.server.dispatcher import NewRoute
from walrusmq.broker.server.handling import FETCH_KEY, SHARE_FETCH_KEY, Function, Outcome, Route
from walrusmq.protocol.messages import API_BY_KEY


def checked_route(node: Services, new_route: NewRoute, module: str, api_key: int, version: int) -> Route:
    """Build a route with the checks that apply now. It must be rebuilt when the ACLs or quotas change."""
    route = new_route(module, api_key, version)
    rule = AFTER_MOVE[API_BY_KEY[api_key].name]
    if not isinstance(rule, AsIs):
        from walrusmq.broker.forwarding.admin_forwarder import follow_moves

        follow_moves(route, rule)

    if node.authorizer is not None:
        guard(route)
    if node.logins is not None and api_key in (FETCH_KEY, SHARE_FETCH_KEY):
        route.function = partial(_within_session, route.function)
        route.long_function = partial(_within_session, route.long_function)
    if node.image.quotas:
        from walrusmq.broker.handlers.guards.throttling import throttle

        throttle(route)
    return route


def _within_session(handler: Function, request: Any, context: Context) -> Outcome:
    """Limit a fetch's wait, so that it can't return records that were written after its SASL session expired."""
    if (login := context.connection.login) is not None:
        request.max_wait_ms = login.limited_ms(request.max_wait_ms)
    return handler(request, context)
