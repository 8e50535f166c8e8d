"""Authenticates HTTP requests for ``page_guard``, by password (RFC 7617) or by bearer token (RFC 6750)."""

import base64
import binascii
from collections.abc import AsyncGenerator
from contextlib import aclosing

from walrusmq.broker.server.http import HttpRequest, HttpResponse, Page
from walrusmq.broker.server.logins import Logins, TooManyLogins
from walrusmq.protocol.errors import SaslAuthenticationFailed

BASIC = 'Basic realm="WalrusMQ", charset="UTF-8"'
BEARER = 'Bearer realm="WalrusMQ"'


async def after_login(logins: Logins, page: Page, request: HttpRequest, *, accepts_passwords: bool) -> HttpResponse:
    """Authenticate the request, then serve the page as that principal. Wrong credentials get status 401."""
    request.is_logging_in = True
    try:
        if not accepts_passwords and request.headers.get("authorization", "").lower().startswith("basic"):
            raise SaslAuthenticationFailed("This page needs a token.")
        request.principal = await _principal(logins, request)
    except SaslAuthenticationFailed as error:
        schemes = []
        if accepts_passwords:
            schemes.append(BASIC)
        if logins.accepts_tokens:
            schemes.append(BEARER)
        return HttpResponse(401, f"{error}\n".encode(), headers={"WWW-Authenticate": ", ".join(schemes)})
    except TooManyLogins:
        return HttpResponse(503, b"Too many logins are waiting. Try again later.\n", headers={"Retry-After": "1"})
    finally:
        request.is_logging_in = False

    response = await page(request)
    if response.stream is not None:
        response.stream = _while_logged_in(logins, request, response.stream)
    return response


async def _principal(logins: Logins, request: HttpRequest) -> str:
    scheme, _, text = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() == "bearer" and logins.accepts_tokens:
        return await logins.check_token(text.strip(), request.peer)
    if scheme.lower() != "basic" or not logins.accepts_passwords:
        raise SaslAuthenticationFailed("This page needs a login, the same as for Kafka clients.")

    try:
        name, colon, password = base64.b64decode(text.strip(), validate=True).decode().partition(":")
    except binascii.Error, ValueError:
        colon = ""
    if not colon:
        raise SaslAuthenticationFailed("The Authorization header isn't NAME:PASSWORD in base64.")
    return await logins.check_password(name, password, request.peer)


async def _while_logged_in(
    logins: Logins, request: HttpRequest, stream: AsyncGenerator[bytes]
) -> AsyncGenerator[bytes]:
    """End a stream once the viewer's password or token is no longer valid. The browser then reconnects."""
    async with aclosing(stream):
        async for chunk in stream:
            try:
                await _principal(logins, request)
            except SaslAuthenticationFailed, TooManyLogins:
                return
            yield chunk
