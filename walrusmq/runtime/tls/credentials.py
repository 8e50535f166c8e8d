"""A certificate, its key and the trusted CAs, from PEM or PKCS #12 files. Errors name the setting and the cure."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import re
import ssl
import stat
import tempfile
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from walrusmq._extras import the_extra
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.text.shell_commands import backticked, quote
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.tls.certificate import Certificate, excludes_clients, read_certificate

#: The size limit for a PEM file. A bundle of all public CAs is a fifth of this size.
MAX_FILE_BYTES = 1 << 20
#: A folder in memory, so a key that is written here never reaches a disk. It is writable even in a read-only container.
IN_MEMORY = "/dev/shm"
#: Where each open file descriptor has a path. Windows has no such folder.
DESCRIPTORS = "/dev/fd"

CERTIFICATE = "ssl.certificate.location"
KEY = "ssl.key.location"
CA = "ssl.ca.location"
_VERIFY_MODES = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_BEGIN = b"-----BEGIN CERTIFICATE-----"
_END = b"-----END CERTIFICATE-----"
_LAST_LINE = re.compile(rb"\n-----END [A-Z0-9 ]++-----\s*?(?:\n|\Z)")
_JAVA_KEYSTORES = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
#: The start of a PKCS #12 file: an ASN.1 sequence whose first element is the version, 3.
_PKCS12 = re.compile(rb"\x30(?:\x80|\x81.|\x82..|\x83...)\x02\x01\x03", re.DOTALL)


class BadCredentials(Exception):
    """The files can't be used."""


@dataclass(frozen=True, slots=True)
class TlsOptions:
    """The ``ssl.*`` settings of a port."""

    certificate: str
    key: str | None = None
    """None if the certificate's file has the key too."""
    key_password: str | None = field(default=None, repr=False)
    ca: str | None = None
    client_auth: str = "none"
    versions: tuple[str, ...] = ("TLSv1.2", "TLSv1.3")
    is_for_nodes: bool = False
    """Whether the port is for connections between nodes, which verify each other's certificates."""
    allows_plaintext: bool = False
    """Whether a peer may go without TLS at first, while a cluster is switched over."""
    trusts_any_server: bool = False
    """Whether a dialer accepts any certificate, because the peer then proves a secret that is tied to it."""
    ca_password: str | None = field(default=None, repr=False)

    @property
    def files(self) -> dict[str, str]:
        """The paths, by setting."""
        return {name: path for name, path in ((CERTIFICATE, self.certificate), (KEY, self.key), (CA, self.ca)) if path}


class _Contents(dict[str, bytes]):
    """The files' bytes, by setting. They include the key."""

    def __repr__(self) -> str:
        return "(hidden)"


@dataclass(frozen=True, slots=True, repr=False)
class _Identity:
    """A key and its certificates that OpenSSL can't read from the user's files."""

    pem: bytes
    password: str | None
    is_from_keystore: bool = False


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
    return _fingerprint({name: _read(name, path) for name, path in options.files.items()})


def load(options: TlsOptions) -> Loaded:
    """Read and check the files. Raises BadCredentials."""
    contents = {name: _read(name, path) for name, path in options.files.items()}
    identity = _identity(options, contents)
    chain = _certificates(CERTIFICATE, options.certificate, identity.pem if identity else contents[CERTIFICATE])
    first, *issuers = chain.values()
    if any(link.issuer == first.subject and link.subject != first.subject for link in issuers):
        raise BadCredentials(
            f"{options.certificate} (setting {CERTIFICATE}) begins with a CA: put the node's own certificate first"
        )

    _check_dates(CERTIFICATE, options.certificate, first)
    for certificate in issuers:
        _check_dates(CERTIFICATE, options.certificate, certificate, "remove it from the file, or get a new chain")

    expiries_s = {options.certificate: min(link.not_after_s for link in chain.values())}
    trusted: dict[bytes, Certificate] = {}
    if options.ca is not None:
        trusted = _trusted(options.ca, contents[CA], options.ca_password)
        expiries_s.setdefault(options.ca, _last_expiry_s(options.ca, trusted))

    if identity is None:
        _check_key(options, contents.get(KEY, contents[CERTIFICATE]))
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
    _last_expiry_s(path, _trusted(path, _read(CA, path), password))


def _last_expiry_s(path: str, trusted: dict[bytes, Certificate]) -> float:
    """Raises BadCredentials if all CAs have expired."""
    last = max(trusted.values(), key=lambda authority: authority.not_after_s)
    _check_dates(CA, path, last._replace(not_before_s=0))
    return last.not_after_s


def with_present_cas(options: TlsOptions, loaded: Loaded) -> Loaded:
    """Reload only the CAs, and keep the loaded certificate and key. Raises BadCredentials and OSError.

    This lets a removed CA lose its trust even while the certificate or key file is broken.
    """
    if options.ca is None or (content := _read(CA, options.ca)) == loaded.contents[CA]:
        return loaded
    trusted = _trusted(options.ca, content, options.ca_password)

    pem = b"\n".join(loaded.contents[name] for name in (KEY, CERTIFICATE) if name in loaded.contents)
    identity = _identity(options, loaded.contents) or _Identity(pem, options.key_password)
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
    options: TlsOptions, trusted: Iterable[bytes], own: bytes, identity: _Identity | None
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
        content = _read(CERTIFICATE, certificate)
        identity = _identity(options, {CERTIFICATE: content})
        for link in _certificates(CERTIFICATE, certificate, identity.pem if identity else content).values():
            _check_dates(CERTIFICATE, certificate, link)
        if identity is None:
            _check_key(options, _read(KEY, key or certificate))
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
            context.load_verify_locations(cadata=b"".join(_trusted(ca, _read(CA, ca), ca_password)))
    except ssl.SSLError:
        raise BadCredentials(f"{ca} (setting {CA}) has a certificate that is damaged") from None
    return context


def day_of(time_s: float) -> str:
    """Format a time for an error message."""
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(time_s))


def _fingerprint(contents: dict[str, bytes]) -> bytes:
    return b"".join(hashlib.sha256(content).digest() for content in contents.values())


def _read(name: str, path: str) -> bytes:
    try:
        if not stat.S_ISREG(os.stat(path).st_mode):  # reading a pipe could take forever
            raise BadCredentials(f"{path} (setting {name}) isn't a file: name the PEM file itself")
        with shared_files.open_to_read(path) as file:
            content = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise BadCredentials(f"can't read {path} (setting {name}): {error.strerror}") from None
    if len(content) > MAX_FILE_BYTES:
        raise BadCredentials(f"{path} (setting {name}) has more than {MAX_FILE_BYTES:,} bytes: is it a PEM file?")
    return content


def _identity(options: TlsOptions, contents: dict[str, bytes]) -> _Identity | None:
    """Open the certificate's file if it is a keystore. Its key gets a random password that is only ever in memory."""
    if not _PKCS12.match(contents[CERTIFICATE]):
        return None
    if options.key not in (None, options.certificate):
        raise BadCredentials(f"{options.certificate} is a keystore, which has its own key: remove {KEY}")

    password = os.urandom(32).hex()
    with _opening_store(CERTIFICATE, options.certificate):
        from walrusmq.runtime.tls.keystores import key_and_chain

        pem = key_and_chain(contents[CERTIFICATE], options.key_password, password)
    return _Identity(pem, password, is_from_keystore=True)


def _trusted(path: str, content: bytes, password: str | None) -> dict[bytes, Certificate]:
    if _PKCS12.match(content):
        with _opening_store(CA, path):
            from walrusmq.runtime.tls.keystores import trusted_certificates

            content = trusted_certificates(path, content, password)
    return _certificates(CA, path, content)


@contextlib.contextmanager
def _opening_store(name: str, path: str) -> Iterator[None]:
    try:
        yield
    except ImportError:
        raise BadCredentials(
            f"{path} (setting {name}) is a PKCS #12 store, which needs {the_extra('certificates')}"
        ) from None
    except ValueError as error:
        raise BadCredentials(f"{path} (setting {name}) {error}") from None


def _load_from_pipes(context: ssl.SSLContext, identity: _Identity) -> None:
    """Python passes keys to OpenSSL only by their path, and a keystore's key must never reach a disk."""
    with _pipe_with(identity.pem) as chain, _pipe_with(identity.pem) as key:
        context.load_cert_chain(chain, key, identity.password)


@contextlib.contextmanager
def _pipe_with(content: bytes) -> Iterator[str]:
    """Yield a path from which the content can be read once. Raises BadCredentials."""
    advice = "convert it to PEM with `openssl pkcs12 -in KEYSTORE -out node.pem`"
    reading, writing = os.pipe()
    path = f"{DESCRIPTORS}/{reading}"

    with open(reading, "rb"), open(writing, "wb", buffering=0) as pipe:
        if not os.path.exists(path):
            raise BadCredentials(f"this system can't open the keystore of {CERTIFICATE} in memory: {advice}")

        os.set_blocking(writing, False)
        if pipe.write(content) != len(content):
            raise BadCredentials(f"the keystore of {CERTIFICATE} has too long a chain: {advice}")

        pipe.close()
        yield path


def _load_from_copy(context: ssl.SSLContext, identity: _Identity) -> None:
    """Load what the user's PEM files held before they broke. On Windows, OpenSSL reads only closed files."""
    try:
        with tempfile.TemporaryDirectory(dir=IN_MEMORY if os.access(IN_MEMORY, os.W_OK) else None) as folder:
            with tempfile.NamedTemporaryFile(dir=folder, delete=False) as file:
                file.write(identity.pem)
            context.load_cert_chain(file.name, password=(identity.password or "").encode(errors="surrogateescape"))
    except ssl.SSLError:
        raise
    except OSError as error:
        raise BadCredentials(f"can't pass the key to OpenSSL in a temporary file: {error.strerror}") from None


def _certificates(name: str, path: str, content: bytes) -> dict[bytes, Certificate]:
    """The certificates of a file in their order, by their DER."""
    _refuse_other_formats(name, path, content)
    blocks = content.split(_BEGIN)[1:]
    if not blocks:
        advice = f"this is a key, which belongs in {KEY}" if b"PRIVATE KEY" in content else "it must be in PEM format"
        raise BadCredentials(f"{path} (setting {name}) has no certificate: {advice if content else 'it is empty'}")
    try:
        if content.count(b"-----BEGIN") != content.count(b"-----END"):
            raise ValueError("a block has no end")
        found = [base64.b64decode(block[: block.index(_END)]) for block in blocks]
        return {der: read_certificate(der) for der in found}
    except ValueError:
        raise BadCredentials(f"{path} (setting {name}) has a certificate that is cut off or damaged") from None


def _refuse_other_formats(name: str, path: str, content: bytes) -> None:
    target = "ca.pem" if name == CA else "node.pem"
    then = ""

    if content.startswith(_JAVA_KEYSTORES):
        what = "in Java's own JKS format"
        command = "keytool -importkeystore -srckeystore FILE -destkeystore store.p12 -deststoretype PKCS12"
        then = ", keep its password, and put store.p12 in its place"
    elif _PKCS12.match(content):
        raise BadCredentials(f"{path} (setting {name}) is a keystore, which belongs in {CERTIFICATE}")
    elif b"-----BEGIN TRUSTED CERTIFICATE" in content and _BEGIN not in content and name != KEY:
        what = "in OpenSSL's own TRUSTED CERTIFICATE form"
        command = f"openssl x509 -in FILE -out {target}"
    elif content[:2] in (b"\x30\x81", b"\x30\x82"):
        tool = "x509"
        if name == KEY:
            tool = "pkey"
            target = "node.key"
        what = "in DER format"
        command = f"openssl {tool} -inform DER -in FILE -out {target}"
    else:
        return

    convert = backticked(command.split()[0], lambda: command.replace("FILE", quote(Path(path).absolute())))
    raise BadCredentials(f"{path} (setting {name}) is {what}, not PEM or PKCS #12. Convert it with {convert}{then}")


def _check_dates(name: str, path: str, certificate: Certificate, cure: str = "renew it") -> None:
    what = f"the certificate {certificate.subject!r} in {path} (setting {name})"
    if certificate.not_after_s < clocks.wall_s():
        raise BadCredentials(f"{what} has expired on {day_of(certificate.not_after_s)}: {cure}")
    if certificate.not_before_s > clocks.wall_s():
        raise BadCredentials(f"{what} isn't valid before {day_of(certificate.not_before_s)}: check the clock")


def _check_key(options: TlsOptions, content: bytes) -> None:
    if options.key is None and b"PRIVATE KEY" not in content:
        raise BadCredentials(f"{options.certificate} (setting {CERTIFICATE}) has no key: set {KEY} too")
    if options.key is not None:
        _refuse_other_formats(KEY, options.key, content)
        if b"PRIVATE KEY" not in content:
            raise BadCredentials(f"{options.key} (setting {KEY}) has no private key in PEM format")


def _check_lines(name: str, path: str) -> None:
    """Raise if a PEM file is indented or has lost its line breaks, as after pasting from YAML.

    OpenSSL's own error wouldn't name the file.
    """
    content = _read(name, path)
    if content.count(b"-----END") > len(_LAST_LINE.findall(content)):
        raise BadCredentials(
            f"{path} (setting {name}) is indented or has lost its line breaks: each -----BEGIN and -----END must start "
            "a line of its own"
        )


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
    protocol: ssl._SSLMethod, options: TlsOptions, trusted: bytes, identity: _Identity | None
) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2 if "TLSv1.2" in options.versions else ssl.TLSVersion.TLSv1_3
    context.maximum_version = ssl.TLSVersion.TLSv1_3 if "TLSv1.3" in options.versions else ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in Java, whatever the file lists is trusted

    key = f"the key in {options.key or options.certificate} (setting {KEY if options.key else CERTIFICATE})"
    was_asked = False

    def password() -> bytes:
        """Without this function, OpenSSL would ask on the terminal."""
        nonlocal was_asked
        was_asked = True
        if options.key_password is None:
            raise BadCredentials(f"{key} is encrypted: set ssl.key.password")
        return options.key_password.encode(errors="surrogateescape")

    try:
        if identity is not None and identity.is_from_keystore:
            _load_from_pipes(context, identity)
        elif identity is not None:
            _load_from_copy(context, identity)
        else:
            shared_files.when_free(
                options.certificate, lambda: context.load_cert_chain(options.certificate, options.key, password)
            )
    except (OSError, ValueError) as error:
        reason = getattr(error, "reason", None)
        if reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            raise BadCredentials(f"{key} doesn't match the first certificate in {options.certificate}") from None
        if reason in ("EE_KEY_TOO_SMALL", "CA_KEY_TOO_SMALL", "CA_MD_TOO_WEAK"):
            raise BadCredentials(f"{options.certificate} is too weak: use RSA 2048 or P-256, with SHA-256") from None

        for name in options.files.keys() - {CA}:
            _check_lines(name, options.files[name])
        why = "ssl.key.password is wrong" if was_asked else "it is cut off or damaged"
        raise BadCredentials(f"{key} can't be read: {why}") from None

    try:
        if trusted:
            context.load_verify_locations(cadata=trusted)
    except ssl.SSLError:
        raise BadCredentials(f"{options.ca} (setting {CA}) has a certificate that is damaged") from None
    return context
