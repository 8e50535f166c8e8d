"""SaslHandshake: a client chooses a mechanism, for its first login or to renew its session (KIP-43, KIP-368)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import NO_PERMISSIONS
from walrusmq.broker.server.handling import Outcome, Route, fast_path, handles
from walrusmq.broker.server.login import BareMessages
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse

VERSION_WITH_BARE_MESSAGES = 0


@handles(SaslHandshakeRequest, needs=NO_PERMISSIONS)
def sasl_handshake(request: SaslHandshakeRequest, context: Context) -> Outcome:
    """Begin a login, and list the enabled mechanisms. A port without SASL answers ILLEGAL_SASL_STATE."""
    login = context.connection.login
    if login is None:
        return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
    response = SaslHandshakeResponse(mechanisms=list(login.mechanisms))
    try:
        login.handshake(request.mechanism, is_bare=context.api_version == VERSION_WITH_BARE_MESSAGES)
    except KafkaError as error:
        response.error_code = error.code
        return _before_closing(response, context)
    return response


async def _before_closing(response: SaslHandshakeResponse, context: Context) -> SaslHandshakeResponse:
    """Respond, then close. A coroutine runs after its response's slot is reserved, so the close comes second."""
    context.connection.close_in_order(None)
    return response


@fast_path(SaslHandshakeRequest)
def _bare_messages(
    request: SaslHandshakeRequest, frame: memoryview, context: Context, route: Route
) -> BareMessages | None:
    login = context.connection.login
    if login is None or login.has_logged_in or context.api_version != VERSION_WITH_BARE_MESSAGES:
        return None
    return BareMessages(login, route)
