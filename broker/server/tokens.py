"""Signed bearer tokens (JWT) and their issuer's keys. Loaded for OAUTHBEARER, which needs the ``oauth`` extra."""

import asyncio
import contextlib
import json
import logging
import re
import threading
import urllib.request
from concurrent.futures import Future
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib.parse import unquote, urlsplit

import jwt
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from cryptography.x509 import load_pem_x509_certificate

from walrusmq.broker.server.login_rules import TokenRules
from walrusmq.broker.server.mechanisms import Refused
from walrusmq.runtime.text.saved_text import read_text
from walrusmq.runtime.timing import clocks

logger = logging.getLogger("walrusmq.logins")

MAX_KEY_SET_BYTES = 1 << 20
MAX_KEYS = 100
MIN_RSA_BITS = 2048
#: The limit on a token's user name, the same as for stored users. Each denial repeats the name in the response and in
#: the log.
MAX_NAME_LENGTH = 1000
#: How long a login waits for the keys to load. This must be shorter than login.timeout.ms.
LOAD_TIMEOUT_S = 3.0
#: The shortest time between two loads. Anybody can trigger a load by presenting a token with an unknown key.
FILE_PAUSE_S = 1.0
URL_PAUSE_S = 10.0

#: The allowed algorithms for each type of key. A token can't choose another one, such as HS256 with a shared secret.
_ALGORITHMS: dict[type, tuple[str, ...]] = {
    rsa.RSAPublicKey: ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    ec.EllipticCurvePublicKey: ("ES256", "ES384", "ES512"),
    ed25519.Ed25519PublicKey: ("EdDSA",),
    ed448.Ed448PublicKey: ("EdDSA",),
}
_PEM = re.compile(r"-----BEGIN (PUBLIC KEY|RSA PUBLIC KEY|CERTIFICATE)-----[\w\s+/=]++-----END \1-----")
#: Our own texts for PyJWT's errors, whose messages may quote the token. The first matching type applies.
_REASONS: dict[type[Exception], str] = {
    jwt.ExpiredSignatureError: "the token has expired",
    jwt.ImmatureSignatureError: "the token isn't valid yet",
    jwt.InvalidAudienceError: "the token's audience isn't in sasl.oauthbearer.expected.audience",
    jwt.InvalidIssuerError: "the token's issuer isn't sasl.oauthbearer.expected.issuer",
    Exception: "the token isn't a valid JWT",
}


class Key(NamedTuple):
    """One of the issuer's public keys. A key from a PEM file has no id."""

    id: str | None
    key: Any
    algorithms: tuple[str, ...]


class UnknownSigner(Refused):
    """None of the keys has signed the token. The issuer may have a new one."""


class NoKeys(ValueError):
    """The issuer's JWK set is well-formed but has no usable key, which means that the earlier keys are withdrawn."""


def verify(token: str, keys: list[Key], rules: TokenRules) -> tuple[str, float]:
    """Return the token's subject and the seconds until it expires. Raises Refused. Too slow for the event loop."""
    try:
        claims = _claims(token, keys, rules)
        if any(type(claims.get(name, 0)) not in (int, float) for name in ("exp", "nbf", "iat")):
            raise Refused("a time in the token isn't a number")  # RFC 7519, section 2
        left_s = int(claims["exp"]) - clocks.wall_s()
    except jwt.MissingRequiredClaimError as error:
        raise Refused(f"the token lacks the claim {error.claim}") from None
    except (jwt.PyJWTError, ValueError, TypeError, OverflowError, RecursionError) as error:
        raise Refused(next(why for kind, why in _REASONS.items() if isinstance(error, kind))) from None

    if left_s <= 0:  # no clock skew is allowed here, because the session ends when the token expires
        raise Refused(_REASONS[jwt.ExpiredSignatureError])

    subject = claims[rules.subject_claim]
    if not (isinstance(subject, str) and subject.strip() and subject.isprintable()) or len(subject) > MAX_NAME_LENGTH:
        raise Refused(f"the token's claim {rules.subject_claim} isn't a name")
    return subject, left_s


def _claims(token: str, keys: list[Key], rules: TokenRules) -> dict[str, Any]:
    header = jwt.get_unverified_header(token)
    if "crit" in header:  # RFC 7515, 4.1.11. Older versions of the library ignore it
        raise Refused("the token has a critical header, and none is supported")

    key_id = header.get("kid")
    for key in keys:
        if header.get("alg") in key.algorithms and (key.id is None or key_id in (None, key.id)):
            with contextlib.suppress(jwt.InvalidSignatureError, jwt.InvalidKeyError):
                claims: dict[str, Any] = jwt.decode(
                    token,
                    _bound(key.key, header["alg"]),
                    list(key.algorithms),
                    {"require": ["exp", rules.subject_claim], "verify_aud": bool(rules.audiences)},
                    audience=list(rules.audiences) or None,
                    issuer=rules.issuer,
                    leeway=rules.clock_skew_s,
                )
                return claims
    raise UnknownSigner("the token isn't signed with one of the issuer's keys")


def _bound(key: Any, algorithm: str) -> Any:
    """PyJWT 2.16 deprecates bare keys, and earlier versions lack the class for bound ones. Raises InvalidKeyError."""
    key_class = getattr(jwt, "Key", None)
    return key if key_class is None else key_class.load(key, algorithm)


def read_keys(text: str) -> list[Key]:
    """The public signing keys in a JWK set, a single JWK, or PEM text. Raises ValueError if there are none."""
    document = None
    try:
        document = json.loads(text) if text.lstrip().startswith("{") else None
        found = _pem_keys(text) if document is None else _jwk_keys(document)
    except RecursionError, UnsupportedAlgorithm:
        found = []

    keys = [key for key in found if key.algorithms]
    if not keys:
        is_key_set = document and isinstance(document.get("keys"), list)
        error_class = NoKeys if is_key_set else ValueError
        raise error_class(
            f"there is no public signing key (RSA from {MIN_RSA_BITS} bits, EC or EdDSA) as a JWK set or in PEM"
        )
    return keys[:MAX_KEYS]


def _jwk_keys(document: dict[str, Any]) -> list[Key]:
    listed = document.get("keys", [document])
    if not isinstance(listed, list):
        return []

    keys = []
    for jwk in listed:
        if isinstance(jwk, dict) and jwk.get("use", "sig") == "sig":
            # a set may have kinds of keys that are of no use here (RFC 7517, section 5)
            with contextlib.suppress(jwt.PyJWTError, ValueError, TypeError, KeyError):
                keys.append(_key(jwk.get("kid"), jwt.PyJWK(jwk).key, jwk.get("alg")))
    return keys


def _pem_keys(text: str) -> list[Key]:
    keys = []
    for block in _PEM.finditer(text):
        pem = "\n".join(line.strip() for line in block[0].splitlines() if line.strip()).encode()
        is_certificate = block[1] == "CERTIFICATE"
        keys.append(
            _key(None, load_pem_x509_certificate(pem).public_key() if is_certificate else load_pem_public_key(pem))
        )
    return keys


def _key(key_id: str | None, key: Any, only: str | None = None) -> Key:
    is_weak = isinstance(key, rsa.RSAPublicKey) and key.key_size < MIN_RSA_BITS
    possible = next((names for kind, names in _ALGORITHMS.items() if isinstance(key, kind) and not is_weak), ())
    return Key(key_id, key, tuple(name for name in possible if only in (None, name)))


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Refuses redirects, so that keys come only from the configured URL."""

    def redirect_request(self, *_: Any, **__: Any) -> None:
        return None


class IssuerKeys:
    """The keys at a URL or in a file. They are loaded again when they are old, or a token has an unknown signer."""

    def __init__(self, rules: TokenRules) -> None:
        self.keys: list[Key] = []
        self._location = rules.keys_location
        self.is_remote = self._location.lower().startswith(("http://", "https://"))
        self._pause_s = min(rules.refresh_ms / 1000, URL_PAUSE_S if self.is_remote else FILE_PAUSE_S)
        self._refresh_s = rules.refresh_ms / 1000 if self.is_remote else self._pause_s
        self._tried_at = self._loaded_at = float("-inf")
        self._loading: Future[None] | None = None
        self._reported = ""

    @property
    def is_old(self) -> bool:
        """Whether the keys should be loaded again."""
        return clocks.steady_s() - self._loaded_at >= self._refresh_s

    def load(self) -> None:
        """Load the keys. This blocks. Raises OSError, ValueError or HTTPException."""
        self.keys = read_keys(self._fetch() if self.is_remote else read_text(self._path()))
        self._loaded_at = clocks.steady_s()

    async def reload(self) -> None:
        """Load the keys, unless that was just tried. If loading fails or is slow, the current keys stay in use."""
        if (self._loading is None or self._loading.done()) and clocks.steady_s() - self._tried_at >= self._pause_s:
            self._tried_at = clocks.steady_s()
            self._loading = loading = Future[None]()
            loading.set_running_or_notify_cancel()
            # a daemon, so that a server that hangs can't hold up the node's stop
            threading.Thread(target=self._reload, args=(loading,), name="walrus-keys", daemon=True).start()
        left_s = self._tried_at + LOAD_TIMEOUT_S - clocks.steady_s()
        if self._loading is not None and not self._loading.done() and left_s > 0:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(asyncio.wrap_future(self._loading), left_s)

    def _reload(self, loading: Future[None]) -> None:
        try:
            self.load()
            self._reported = ""
        except (OSError, ValueError, HTTPException) as error:
            if isinstance(error, NoKeys):
                self.keys = []
            if str(error) != self._reported:
                self._reported = str(error)
                outcome = "the earlier keys stay in use" if self.keys else "all tokens are refused"
                logger.warning("sasl.oauthbearer.jwks.endpoint.url can't be loaded, so %s: %s", outcome, error)
        finally:
            loading.set_result(None)

    def _path(self) -> str:
        return unquote(urlsplit(self._location).path) if self._location.startswith("file:") else self._location

    def _fetch(self) -> str:
        with urllib.request.build_opener(_NoRedirects).open(self._location, timeout=LOAD_TIMEOUT_S) as response:
            body: bytes = response.read(MAX_KEY_SET_BYTES + 1)
        if len(body) > MAX_KEY_SET_BYTES:
            raise ValueError(f"the response has more than {MAX_KEY_SET_BYTES} bytes")
        return body.decode("utf-8-sig")
