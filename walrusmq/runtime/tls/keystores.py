"""Turns a PKCS #12 keystore or truststore into PEM text, in memory. It needs the extra ``certificates``."""

import logging
import warnings

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat, pkcs12
from cryptography.utils import CryptographyDeprecationWarning

#: The object identifiers of an encrypted key (RFC 7292), and of the encrypted part with the certificates (RFC 2315).
_KEY_BAG = bytes.fromhex("2a864886f70d010c0a0102")
_ENCRYPTED_DATA = bytes.fromhex("2a864886f70d010706")
#: That of a DSA key (RFC 3279). Whether ``cryptography`` can read its certificate depends on the version of Java.
_DSA = bytes.fromhex("06072a8648ce380401")

logger = logging.getLogger("walrusmq.tls")


class BadStore(ValueError):
    """The store can't be used. The message follows the file's name."""


def key_and_chain(content: bytes, password: str | None, new_password: str) -> bytes:
    """A keystore's key, encrypted with ``new_password``, and its chain of certificates. Raises BadStore."""
    store = _open(content, password, "ssl.key.password (Kafka's ssl.keystore.password)")
    if store.key is None or store.cert is None:
        raise BadStore("has no key with a certificate: is it a truststore?")
    if _DSA in store.cert.certificate.tbs_certificate_bytes:
        raise BadStore("has a DSA key, which TLS can't use here: make one with -keyalg RSA")

    # A store has its certificates in any order, and may have unrelated ones. Of a renewed CA, the latest counts.
    others = sorted((entry.certificate for entry in store.additional_certs), key=lambda ca: ca.not_valid_after_utc)
    issuers = {ca.subject: ca for ca in others if ca.subject != ca.issuer}
    chain = [store.cert.certificate]
    while chain[-1].issuer in issuers:
        chain.append(issuers.pop(chain[-1].issuer))

    key = store.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(new_password.encode()))
    return key + _as_pem(chain)


def trusted_certificates(path: str, content: bytes, password: str | None) -> bytes:
    """The certificates that a truststore trusts. Raises BadStore."""
    store = _open(content, password, "ssl.ca.password (Kafka's ssl.truststore.password)")
    entries = store.additional_certs

    # Java trusts a key's own certificate, but not the rest of its chain. Those have no alias, or their subject as one.
    if store.cert is not None:
        named = [entry for entry in entries if entry.friendly_name and b"=" not in entry.friendly_name]
        entries = [store.cert, *named]
        if named and _is_from_openssl(content):
            logger.warning(
                "the named CAs in %s are trusted, although Java would trust only its key's own certificate: "
                "use a truststore without a key, with just the certificates to trust",
                path,
            )

    return _as_pem([entry.certificate for entry in entries])


def _is_from_openssl(content: bytes) -> bool:
    """OpenSSL writes the certificates before the key, and marks none of them as trusted. Java writes the key first."""
    return 0 <= content.find(_ENCRYPTED_DATA) < content.find(_KEY_BAG)


def _open(content: bytes, password: str | None, setting: str) -> pkcs12.PKCS12KeyAndCertificates:
    if "\0" in (password or ""):
        raise BadStore(f"can't be opened: {setting} has a NUL character")

    try:
        # Some public CAs have the serial number 0, which the user can't change.
        with warnings.catch_warnings(action="ignore", category=CryptographyDeprecationWarning):
            return pkcs12.load_pkcs12(content, password.encode() if password else None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        if "Certificate::" in str(error):  # the password has opened it
            raise BadStore("has a certificate that can't be read: if it is for DSA, use -keyalg RSA") from None

        problem = "wrong" if password else "missing"
        raise BadStore(f"can't be opened: {setting} is {problem}, or the file is damaged") from None


def _as_pem(certificates: list[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
