"""SaslAuthenticate: one step of a login (KIP-152). The last response says how long the session lasts (KIP-368)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import NO_PERMISSIONS
from walrusmq.broker.server.handling import CLOSE_CONNECTION, Unanswered, handles
from walrusmq.broker.server.logins import TooManyLogins
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse


@handles(SaslAuthenticateRequest, needs=NO_PERMISSIONS)
async def sasl_authenticate(
    request: SaslAuthenticateRequest, context: Context
) -> SaslAuthenticateResponse | Unanswered:
    """Process one SASL message. A failed login gets an error, and its connection is closed.

    An overloaded node closes the connection without an error, because clients don't retry authentication errors.
    """
    login = context.connection.login
    if login is None:
        return SaslAuthenticateResponse(
            error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message="this port doesn't take logins"
        )

    try:
        answer, lifetime_ms = await login.authenticate(bytes(request.auth_bytes))
    except TooManyLogins:
        return CLOSE_CONNECTION
    except KafkaError as error:
        if login.is_under_way or not login.is_valid:
            context.connection.close_in_order(None)
        return SaslAuthenticateResponse(error_code=error.code, error_message=str(error))

    return SaslAuthenticateResponse(error_message=None, auth_bytes=answer, session_lifetime_ms=lifetime_ms)
