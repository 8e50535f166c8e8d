"""The TLS contexts of a port or a client, from a certificate, its key and the trusted CAs."""

import contextlib
import hashlib
import os
import ssl
from collections.abc import Iterable
from typing import NamedTuple

from walrusmq.runtime.tls.certificate import Certificate, excludes_clients
from walrusmq.runtime.tls.credential_files import (
    CA,
    CERTIFICATE,
    KEY,
    BadCredentials,
    TlsOptions,
    certificates_in,
    check_dates,
    check_key,
    read_file,
    trusted_in,
)
from walrusmq.runtime.tls.key_loading import Identity, identity_in, load_key

_VERIFY_MODES = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}


class _Contents(dict[str, bytes]):
    """The files' bytes, by setting. They include the key."""

    def __repr__(self) -> str:
        return "(hidden)"


class Loaded(NamedTuple):
    """The result of loading the TLS files once."""

    accepting: ssl.SSLContext
    dialing: ssl.SSLContext
    own_certificate: bytes
    """The node's own certificate, in DER format."""
    expiries_s: dict[str, float]
    """Each file's expiry time: the earliest in the certificate's chain, and the latest among the CAs."""
    fingerprint: bytes
    contents: _Contents
    has_own_ca: bool
    """Whether the trusted CAs include an issuer of the node's certificate."""
    ca_without_clients: str | None
    """The subject of a trusted CA whose key usage excludes clients. OpenSSL refuses them, though Java doesn't."""


class Credentials:
    """A port's current TLS contexts. Each new connection uses ``loaded``, which is replaced when the files change."""

    def __init__(self, options: TlsOptions) -> None:
        """Reads the files. Raises BadCredentials."""
        self.options = options
        self.loaded = load(options)
        self.allows_plaintext = options.allows_plaintext


def fingerprint(options: TlsOptions) -> bytes:
    """A hash of the files' contents, for detecting changes. Raises BadCredentials."""
    return _fingerprint({name: read_file(name, path) for name, path in options.files.items()})


def load(options: TlsOptions) -> Loaded:
    """Read and check the files. Raises BadCredentials."""
    contents = {name: read_file(name, path) for name, path in options.files.items()}
    identity = identity_in(options, contents)
    chain = certificates_in(CERTIFICATE, options.certificate, identity.pem if identity else contents[CERTIFICATE])
    first, *issuers = chain.values()
    if any(link.issuer == first.subject and link.subject != first.subject for link in issuers):
        raise BadCredentials(
            f"{options.certificate} (setting {CERTIFICATE}) begins with a CA: put the node's own certificate first"
        )

    check_dates(CERTIFICATE, options.certificate, first)
    for certificate in issuers:
        check_dates(CERTIFICATE, options.certificate, certificate, "remove it from the file, or get a new chain")

    expiries_s = {options.certificate: min(link.not_after_s for link in chain.values())}
    trusted: dict[bytes, Certificate] = {}
    if options.ca is not None:
        trusted = trusted_in(options.ca, contents[CA], options.ca_password)
        expiries_s.setdefault(options.ca, _last_expiry_s(options.ca, trusted))

    if identity is None:
        check_key(options, contents.get(KEY, contents[CERTIFICATE]))
    own = next(iter(chain))
    accepting, dialing = _contexts(options, trusted, own, identity)

    # A node that could only dial, or only accept, would join and then be of no use.
    if options.is_for_nodes and (why := own_refusal(accepting, dialing)):
        raise BadCredentials(
            f"other nodes would refuse {options.certificate}: {why}. It must allow both serverAuth and clientAuth, and "
            f"come from a CA in {options.ca} (setting {CA}) whose own key usage excludes neither"
        )

    if fingerprint(options) != _fingerprint(contents):  # OpenSSL has read the files a second time
        raise BadCredentials(f"the files of {CERTIFICATE} and {KEY} have changed while they were read")

    issuer_names = {link.issuer for link in chain.values()}
    has_own_ca = any(authority.subject in issuer_names for authority in trusted.values())
    return Loaded(
        accepting=accepting,
        dialing=dialing,
        own_certificate=own,
        expiries_s=expiries_s,
        fingerprint=_fingerprint(contents),
        contents=_Contents(contents),
        has_own_ca=has_own_ca,
        ca_without_clients=_ca_without_clients(trusted),
    )


def _ca_without_clients(trusted: dict[bytes, Certificate]) -> str | None:
    return next((authority.subject for der, authority in trusted.items() if excludes_clients(der)), None)


def check_authorities(path: str, password: str | None) -> None:
    """Raise BadCredentials unless this file can be ``ssl.ca.location``."""
    _last_expiry_s(path, trusted_in(path, read_file(CA, path), password))


def _last_expiry_s(path: str, trusted: dict[bytes, Certificate]) -> float:
    """Raises BadCredentials if all CAs have expired."""
    last = max(trusted.values(), key=lambda authority: authority.not_after_s)
    check_dates(CA, path, last._replace(not_before_s=0))
    return last.not_after_s


def with_present_cas(options: TlsOptions, loaded: Loaded) -> Loaded:
    """Reload only the CAs, and keep the loaded certificate and key. Raises BadCredentials and OSError.

    This lets a removed CA lose its trust even while the certificate or key file is broken.
    """
    if options.ca is None or (content := read_file(CA, options.ca)) == loaded.contents[CA]:
        return loaded
    trusted = trusted_in(options.ca, content, options.ca_password)

    pem = b"\n".join(loaded.contents[name] for name in (KEY, CERTIFICATE) if name in loaded.contents)
    identity = identity_in(options, loaded.contents) or Identity(pem, options.key_password)
    accepting, dialing = _contexts(options, trusted, loaded.own_certificate, identity)

    contents = _Contents({**loaded.contents, CA: content})
    return loaded._replace(
        accepting=accepting,
        dialing=dialing,
        fingerprint=_fingerprint(contents),
        contents=contents,
        ca_without_clients=_ca_without_clients(trusted),
    )


def _contexts(
    options: TlsOptions, trusted: Iterable[bytes], own: bytes, identity: Identity | None
) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Build the server context and the client context.

    A client port also trusts the node's own certificate, because the gateway and the overview page connect with
    it.
    """
    with_own = b"".join(dict.fromkeys((*trusted, own)))
    accepting = _context(
        ssl.PROTOCOL_TLS_SERVER, options, b"".join(trusted) if options.is_for_nodes else with_own, identity
    )
    accepting.verify_mode = _VERIFY_MODES[options.client_auth]
    accepting.num_tickets = 0
    dialing = _context(ssl.PROTOCOL_TLS_CLIENT, options, with_own, identity)
    dialing.check_hostname = False
    if options.ca is None:
        dialing.verify_mode = ssl.CERT_NONE  # `TlsDialer` requires the node's own key instead, which a renewal keeps
    return accepting, dialing


def client_context(
    ca: str | None, certificate: str | None, key: str | None, key_password: str | None, ca_password: str | None = None
) -> ssl.SSLContext:
    """Build a Kafka client's context.

    ``ca`` is a file or a folder, and defaults to the system's CAs. Raises BadCredentials.
    """
    if certificate is not None:
        options = TlsOptions(certificate, key, key_password)
        content = read_file(CERTIFICATE, certificate)
        identity = identity_in(options, {CERTIFICATE: content})
        for link in certificates_in(CERTIFICATE, certificate, identity.pem if identity else content).values():
            check_dates(CERTIFICATE, certificate, link)
        if identity is None:
            check_key(options, read_file(KEY, key or certificate))
        context = _context(ssl.PROTOCOL_TLS_CLIENT, options, b"", identity)
    elif key is not None:
        raise BadCredentials(f"there is a key, but no certificate: set {CERTIFICATE} too")
    else:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN

    try:
        if ca is None:
            context.load_default_certs()
        elif os.path.isdir(ca):
            context.load_verify_locations(capath=ca)
        else:
            context.load_verify_locations(cadata=b"".join(trusted_in(ca, read_file(CA, ca), ca_password)))
    except ssl.SSLError:
        raise BadCredentials(f"{ca} (setting {CA}) has a certificate that is damaged") from None
    return context


def _fingerprint(contents: dict[str, bytes]) -> bytes:
    return b"".join(hashlib.sha256(content).digest() for content in contents.values())


def own_refusal(accepting: ssl.SSLContext, dialing: ssl.SSLContext) -> str | None:
    """Try a handshake between the two contexts in memory. Returns why it fails, or None if it succeeds."""
    there = ssl.MemoryBIO()
    back = ssl.MemoryBIO()
    try:
        client = dialing.wrap_bio(back, there)
        server = accepting.wrap_bio(there, back, server_side=True)
        for end in (client, server, client, server):
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        return str(getattr(error, "verify_message", error.reason))
    return None


def _context(
    protocol: ssl._SSLMethod, options: TlsOptions, trusted: bytes, identity: Identity | None
) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2 if "TLSv1.2" in options.versions else ssl.TLSVersion.TLSv1_3
    context.maximum_version = ssl.TLSVersion.TLSv1_3 if "TLSv1.3" in options.versions else ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in Java, whatever the file lists is trusted

    load_key(context, options, identity)

    try:
        if trusted:
            context.load_verify_locations(cadata=trusted)
    except ssl.SSLError:
        raise BadCredentials(f"{options.ca} (setting {CA}) has a certificate that is damaged") from None
    return context
