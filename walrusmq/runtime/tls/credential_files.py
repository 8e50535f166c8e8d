"""Reads and checks the files that the ``ssl.*`` settings name. Errors name the setting and the cure."""

import base64
import contextlib
import os
import re
import stat
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from walrusmq._extras import the_extra
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.text.shell_commands import backticked, quote
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.tls.certificate import Certificate, read_certificate

#: The size limit for a PEM file. A bundle of all public CAs is a fifth of this size.
MAX_FILE_BYTES = 1 << 20

CERTIFICATE = "ssl.certificate.location"
KEY = "ssl.key.location"
CA = "ssl.ca.location"
_BEGIN = b"-----BEGIN CERTIFICATE-----"
_END = b"-----END CERTIFICATE-----"
_LAST_LINE = re.compile(rb"\n-----END [A-Z0-9 ]++-----\s*?(?:\n|\Z)")
_JAVA_KEYSTORES = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
#: The start of a PKCS #12 file: an ASN.1 sequence whose first element is the version, 3.
PKCS12 = re.compile(rb"\x30(?:\x80|\x81.|\x82..|\x83...)\x02\x01\x03", re.DOTALL)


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


def day_of(time_s: float) -> str:
    """Format a time for an error message."""
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(time_s))


def read_file(name: str, path: str) -> bytes:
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


def trusted_in(path: str, content: bytes, password: str | None) -> dict[bytes, Certificate]:
    if PKCS12.match(content):
        with opening_store(CA, path):
            from walrusmq.runtime.tls.keystores import trusted_certificates

            content = trusted_certificates(path, content, password)
    return certificates_in(CA, path, content)


@contextlib.contextmanager
def opening_store(name: str, path: str) -> Iterator[None]:
    try:
        yield
    except ImportError:
        raise BadCredentials(
            f"{path} (setting {name}) is a PKCS #12 store, which needs {the_extra('certificates')}"
        ) from None
    except ValueError as error:
        raise BadCredentials(f"{path} (setting {name}) {error}") from None


def certificates_in(name: str, path: str, content: bytes) -> dict[bytes, Certificate]:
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
    elif PKCS12.match(content):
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


def check_dates(name: str, path: str, certificate: Certificate, cure: str = "renew it") -> None:
    what = f"the certificate {certificate.subject!r} in {path} (setting {name})"
    if certificate.not_after_s < clocks.wall_s():
        raise BadCredentials(f"{what} has expired on {day_of(certificate.not_after_s)}: {cure}")
    if certificate.not_before_s > clocks.wall_s():
        raise BadCredentials(f"{what} isn't valid before {day_of(certificate.not_before_s)}: check the clock")


def check_key(options: TlsOptions, content: bytes) -> None:
    if options.key is None and b"PRIVATE KEY" not in content:
        raise BadCredentials(f"{options.certificate} (setting {CERTIFICATE}) has no key: set {KEY} too")
    if options.key is not None:
        _refuse_other_formats(KEY, options.key, content)
        if b"PRIVATE KEY" not in content:
            raise BadCredentials(f"{options.key} (setting {KEY}) has no private key in PEM format")


def check_lines(name: str, path: str) -> None:
    """Raise if a PEM file is indented or has lost its line breaks, as after pasting from YAML.

    OpenSSL's own error wouldn't name the file.
    """
    content = read_file(name, path)
    if content.count(b"-----END") > len(_LAST_LINE.findall(content)):
        raise BadCredentials(
            f"{path} (setting {name}) is indented or has lost its line breaks: each -----BEGIN and -----END must start "
            "a line of its own"
        )
