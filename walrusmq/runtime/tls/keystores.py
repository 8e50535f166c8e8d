"""Turns a PKCS #12 keystore or truststore into PEM text, in memory. It needs the extra ``certificates``."""

from __future__ import annotations

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat, pkcs12


class BadStore(ValueError):
    """The store can't be used. The message follows the file's name."""


def key_and_chain(content: bytes, password: str | None, new_password: str) -> bytes:
    """A keystore's key, encrypted with ``new_password``, and its chain of certificates. Raises BadStore."""
    store = _open(content, password, "ssl.key.password (Kafka's ssl.keystore.password)")
    if store.key is None or store.cert is None:
        raise BadStore("has no key with a certificate: is it a truststore?")

    # A store has its certificates in any order, and may have unrelated ones. Of a renewed CA, the latest counts.
    others = sorted((entry.certificate for entry in store.additional_certs), key=lambda ca: ca.not_valid_after_utc)
    issuers = {ca.subject: ca for ca in others if ca.subject != ca.issuer}
    chain = [store.cert.certificate]
    while chain[-1].issuer in issuers:
        chain.append(issuers.pop(chain[-1].issuer))

    key = store.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(new_password.encode()))
    return key + _as_pem(chain)


def trusted_certificates(content: bytes, password: str | None) -> bytes:
    """The certificates that a truststore trusts. Raises BadStore."""
    store = _open(content, password, "ssl.ca.password (Kafka's ssl.truststore.password)")
    entries = store.additional_certs

    # Java trusts a key's own certificate, but not the rest of its chain. Those have no alias, or their subject as one.
    if store.cert is not None:
        entries = [store.cert, *(entry for entry in entries if entry.friendly_name and b"=" not in entry.friendly_name)]
    return _as_pem([entry.certificate for entry in entries])


def _open(content: bytes, password: str | None, setting: str) -> pkcs12.PKCS12KeyAndCertificates:
    if "\0" in (password or ""):
        raise BadStore(f"can't be opened: {setting} has a NUL character")

    try:
        return pkcs12.load_pkcs12(content, password.encode() if password else None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        problem = "wrong" if password else "missing"
        raise BadStore(f"can't be opened: {setting} is {problem}, or the file is damaged") from None


def _as_pem(certificates: list[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
