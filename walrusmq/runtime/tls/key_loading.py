"""Gives OpenSSL a key and its certificates, which Python can pass only by a path. There are three ways:

- The user's PEM files are passed as they are.
- A keystore's key must never reach a disk, so it goes through pipes.
- If the PEM files have broken since they were loaded, their last good content goes through a temporary file.
"""

import contextlib
import os
import ssl
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass

from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.tls.credential_files import (
    CA,
    CERTIFICATE,
    KEY,
    PKCS12,
    BadCredentials,
    TlsOptions,
    check_lines,
    opening_store,
)

#: A folder in memory, so a key that is written here never reaches a disk. It is writable even in a read-only container.
IN_MEMORY = "/dev/shm"
#: Where each open file descriptor has a path. Windows has no such folder.
DESCRIPTORS = "/dev/fd"


@dataclass(frozen=True, slots=True, repr=False)
class Identity:
    """A key and its certificates that OpenSSL can't read from the user's files."""

    pem: bytes
    password: str | None
    is_from_keystore: bool = False


def identity_in(options: TlsOptions, contents: dict[str, bytes]) -> Identity | None:
    """Open the certificate's file if it is a keystore. Its key gets a random password that is only ever in memory."""
    if not PKCS12.match(contents[CERTIFICATE]):
        return None
    if options.key not in (None, options.certificate):
        raise BadCredentials(f"{options.certificate} is a keystore, which has its own key: remove {KEY}")

    password = os.urandom(32).hex()
    with opening_store(CERTIFICATE, options.certificate):
        from walrusmq.runtime.tls.keystores import key_and_chain

        pem = key_and_chain(contents[CERTIFICATE], options.key_password, password)
    return Identity(pem, password, is_from_keystore=True)


def _load_from_pipes(context: ssl.SSLContext, identity: Identity) -> None:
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


def _load_from_copy(context: ssl.SSLContext, identity: Identity) -> None:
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


def load_key(context: ssl.SSLContext, options: TlsOptions, identity: Identity | None) -> None:
    """Without an identity, OpenSSL reads the user's files. Raises BadCredentials."""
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
            check_lines(name, options.files[name])
        why = "ssl.key.password is wrong" if was_asked else "it is cut off or damaged"
        raise BadCredentials(f"{key} can't be read: {why}") from None
