"""The broker's side of the SASL mechanisms, without I/O: PLAIN (RFC 4616), SCRAM (5802) and OAUTHBEARER (7628).

These bytes come from clients that haven't logged in. No error repeats any of them, since they may hold a password.
"""

import re
from base64 import b64decode, b64encode

from walrusmq._pickling import PicklableError
from walrusmq.protocol.scram import Credential

PLAIN = "PLAIN"
OAUTHBEARER = "OAUTHBEARER"
#: Real SCRAM and PLAIN messages have a few hundred bytes. Only tokens are longer.
MAX_PASSWORD_MESSAGE_BYTES = 1 << 13

_NAME = rb"(?>[^\0=,]++|=2C|=3D)++"
_NONCE = rb"[\x21-\x2b\x2d-\x7e]++"
#: The GS2 header that begins a message. It declines channel binding, and may name a user to act as.
_GS2_HEADER = rb"(?P<header>[ny],(?:a=(?P<acts_as>%s))?,)" % _NAME
_CLIENT_FIRST = re.compile(
    rb"%s(?P<bare>n=(?P<name>%s),r=(?P<nonce>%s)(?P<extensions>(?>,[A-Za-z]++=[^\0,]*+)*+))"
    % (_GS2_HEADER, _NAME, _NONCE)
)
_CLIENT_FINAL = re.compile(
    rb"(?P<signed>c=(?P<header>[^,]++),r=(?P<nonce>%s)(?>,(?!p=)[A-Za-z]++=[^\0,]*+)*+),p=(?P<proof>[^,]++)" % _NONCE
)
_BEARER_MESSAGE = re.compile(rb"%s\x01(?P<pairs>(?>[A-Za-z]++=[\x20-\x7e\t\r\n]*+\x01)++)\x01" % _GS2_HEADER)
_BEARER_TOKEN = re.compile(rb"\x01auth=(?i:Bearer) ++([\w.~+/-]++=*+)\x01")


class Refused(PicklableError):
    """A login is refused. The message is for the client. ``logged`` may say more, for the operator alone."""

    def __init__(self, message: str, logged: str | None = None) -> None:
        super().__init__(message)
        self.logged = logged or message


def read_plain(message: bytes) -> tuple[str, str]:
    """The name and the password in a PLAIN message. Raises Refused."""
    _check_size(message)
    parts = message.split(b"\0", 3)
    if len(parts) != 3 or not all(parts[1:]):
        raise Refused("a PLAIN message needs a name and a password")
    acts_as, name, password = map(_text, parts)
    check_identity(acts_as, name)
    return name, password


def read_bearer(message: bytes) -> tuple[str, str]:
    """The identity to act as, which may be empty, and the token in an OAUTHBEARER message. Raises Refused."""
    parts = _BEARER_MESSAGE.fullmatch(message)
    token = parts and _BEARER_TOKEN.search(message)
    if parts is None or token is None:
        raise Refused("the OAUTHBEARER message is malformed")
    return _name(parts["acts_as"] or b""), token[1].decode()


def check_identity(acts_as: str, name: str) -> None:
    """Raise Refused if a client asks to act as somebody else."""
    if acts_as not in ("", name):
        raise Refused("the authorization id differs from the user's name")


class ScramExchange:
    """One SCRAM login: the client's first message, our `challenge`, and the client's proof for `finish`."""

    def __init__(self, first_message: bytes) -> None:
        """Parse the client's first message. Raises Refused."""
        _check_size(first_message)
        if first_message.startswith(b"p="):
            raise Refused("SCRAM's channel binding isn't supported")

        parts = _CLIENT_FIRST.fullmatch(first_message)
        if parts is None:
            raise Refused("the first SCRAM message is malformed")
        if b"tokenauth=true" in parts["extensions"].lower().split(b","):
            raise Refused("delegation tokens aren't supported")

        self.name = _name(parts["name"])
        check_identity(_name(parts["acts_as"] or b""), self.name)
        self.credential: Credential
        """The credential that the client's proof is checked against. `challenge` sets it."""
        self._header: bytes = parts["header"]
        self._transcript: bytes = parts["bare"]
        self._client_nonce: bytes = parts["nonce"]
        self._nonce = b""

    def challenge(self, credential: Credential, server_nonce: bytes) -> bytes:
        """The answer to the first message. The nonce must be random, printable, and without a comma."""
        self.credential = credential
        self._nonce = self._client_nonce + server_nonce
        challenge = b"r=%s,s=%s,i=%d" % (self._nonce, b64encode(credential.salt), credential.iterations)
        self._transcript += b"," + challenge
        return challenge

    def finish(self, final_message: bytes) -> bytes | None:
        """The broker's last message; None if the proof is wrong. Raises Refused."""
        _check_size(final_message)
        parts = _CLIENT_FINAL.fullmatch(final_message)
        if parts is None:
            raise Refused("the final SCRAM message is malformed")

        # librdkafka before 2.6.1 sends its own nonce twice
        if parts["nonce"] not in (self._nonce, self._client_nonce + self._nonce):
            raise Refused("the final SCRAM message has the wrong nonce")
        if parts["header"] != b64encode(self._header):
            raise Refused("the final SCRAM message doesn't match the first")

        try:
            proof = b64decode(parts["proof"], validate=True)
        except ValueError:
            raise Refused("the final SCRAM message is malformed") from None

        transcript = self._transcript + b"," + parts["signed"]
        if not self.credential.accepts_proof(transcript, proof):
            return None
        return b"v=" + b64encode(self.credential.server_signature(transcript))


def _check_size(message: bytes) -> None:
    if len(message) > MAX_PASSWORD_MESSAGE_BYTES:
        raise Refused(f"the SASL message has more than {MAX_PASSWORD_MESSAGE_BYTES} bytes")


def _name(escaped: bytes) -> str:
    return _text(escaped.replace(b"=2C", b",").replace(b"=3D", b"="))


def _text(encoded: bytes) -> str:
    try:
        return encoded.decode()
    except UnicodeDecodeError:
        raise Refused("the SASL message isn't UTF-8") from None
