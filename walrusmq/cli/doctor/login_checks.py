"""The checks of SASL authentication for ``walrusmq doctor``, with advice if it fails."""

from walrusmq.client.addresses import parse_addresses
from walrusmq.client.errors import ClientError, ConnectError
from walrusmq.client.login import OAUTHBEARER, Login
from walrusmq.client.servers import Servers
from walrusmq.protocol.scram import SCRAM_MECHANISMS
from walrusmq.runtime.network.address import is_loopback


def described_login(login: Login) -> str:
    """The line for a login that worked."""
    return f"logged in with {login.mechanism}" + (f" as {login.username}" if login.username else "")


def is_exposed(bootstrap: Servers) -> bool:
    """Whether the login crosses a network without TLS."""
    is_plain = bootstrap.login is not None and bootstrap.ssl_context is None
    return is_plain and not all(is_loopback(address.host) for address in parse_addresses(bootstrap))


async def advice_for(error: ConnectError, bootstrap: Servers) -> str:
    """Advice for a failed authentication. This tries the other SCRAM mechanisms, which don't reveal the password."""
    from walrusmq.client.admin.admin import Admin

    login = bootstrap.login
    if login is None:
        return "a new cluster's first user comes from the settings first.user and first.password.file"
    if login.advice not in error.message:
        return "a port's protocol is in the broker's setting listeners, and its mechanisms in sasl.enabled.mechanisms"
    if login.mechanism == OAUTHBEARER:
        return "get a new token, and compare its claims with the broker's settings sasl.oauthbearer.*"
    for mechanism in SCRAM_MECHANISMS.keys() - {login.mechanism}:
        other = Servers(bootstrap.addresses, bootstrap.ssl_context, Login(mechanism, login.username, login.password))
        try:
            async with Admin(other):
                return f"the password is right for {mechanism}: add --mechanism {mechanism}"
        except ClientError:
            continue

    # The command itself would get the login that has just failed.
    hints = [
        "the broker's log says whether the user exists, and an admin can set a new password: "
        "see `walrusmq users password --help`"
    ]
    if login.password != login.password.strip().strip("\"'"):
        hints.insert(0, "the password begins or ends with a space or a quote, which counts as a part of it")
    return "; ".join(hints)
