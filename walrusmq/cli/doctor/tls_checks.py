"""For ``doctor``: which certificate a port presents, and what to do if a client can't use it."""

import asyncio
import ssl
from typing import NamedTuple

from walrusmq.client.servers import Servers
from walrusmq.runtime.network.dialing import dial
from walrusmq.runtime.network.resolver import resolve
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.tls.certificate import Certificate, host_names, read_certificate
from walrusmq.runtime.tls.credential_files import day_of

PROBE_TIMEOUT_S = 3.0
MAX_SHOWN_HOSTS = 10


class HandshakeResult(NamedTuple):
    """The TLS version, certificate and host names that a port presented in a handshake."""

    version: str
    certificate: Certificate
    hosts: list[str]

    @property
    def until(self) -> str:
        """When the certificate expires."""
        return day_of(self.certificate.not_after_s)


async def served_by(host: str, port: int, bootstrap: Servers) -> HandshakeResult | None:
    """A node's certificate. None if the command doesn't use TLS, or can't connect."""
    context = bootstrap.ssl_context
    return None if context is None else await _probe(host, port, context)


async def tls_advice(address: str, bootstrap: Servers) -> str:
    """Diagnose a port that the command couldn't connect to. Only a TLS handshake is sent to it."""
    host, _, port = address.rpartition(":")
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname = False
    trusting.verify_mode = ssl.CERT_NONE

    served = await _probe(host.strip("[]"), int(port), trusting) if port.isdecimal() else None
    if served is None and bootstrap.ssl_context is None:
        return "the port doesn't answer a TLS handshake either: check that it is one of the node's listeners"
    if served is None:
        return (
            "the port is plaintext, or requires a client's certificate (--tls-certificate). The node's log says which"
        )

    certificate = served.certificate
    hosts = ", ".join(served.hosts[:MAX_SHOWN_HOSTS]) or "no host name"
    seen = (
        f"the port speaks {served.version}. Its certificate is for {hosts}, is signed by {certificate.issuer}, and is "
        f"valid from {day_of(certificate.not_before_s)} until {served.until}"
    )

    if certificate.not_after_s < clocks.wall_s():
        return f"{seen}. Replace it, for example with `walrusmq certificates --renew`"
    if bootstrap.ssl_context is None:
        return f"{seen}. Name the file of that CA with --tls-ca"
    if await served_by(host.strip("[]"), int(port), bootstrap) is None:
        return f"{seen}. Use one of these hosts and that CA. `walrusmq certificates --host NAME` adds a host"
    return f"{seen}. That is fine, so the node refuses this client's certificate, or wants one. Its log says why"


async def _probe(host: str, port: int, context: ssl.SSLContext) -> HandshakeResult | None:
    try:
        addresses = await resolve(host)
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            transport = await dial(asyncio.Protocol(), host, port, context, addresses=addresses)
    except OSError:
        return None
    try:
        session = transport.get_extra_info("ssl_object")
        der = session.getpeercert(True) or b""
        return HandshakeResult(session.version(), read_certificate(der), host_names(der))
    except ValueError:
        return None
    finally:
        transport.abort()
