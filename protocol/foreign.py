"""Recognises other protocols that reach a port by mistake, from their first bytes."""

_HTTP_METHODS = (b"GET ", b"POST", b"PUT ", b"HEAD", b"DELE", b"OPTI", b"PATC", b"CONN", b"PRI ")
_TLS_HANDSHAKE = b"\x16\x03"


def foreign_protocol(start: bytes) -> str | None:
    """The foreign protocol that a connection's first bytes most likely belong to, if any."""
    if start[:4] in _HTTP_METHODS:
        return "an HTTP request"
    if start[:2] == _TLS_HANDSHAKE:
        return "a TLS handshake"
    return None
