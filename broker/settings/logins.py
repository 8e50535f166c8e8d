"""The settings for SASL authentication and for the first user."""

import re

from walrusmq.broker.settings.scopes import (
    Scope,
)
from walrusmq.broker.settings.sources import kafkas, ours, section
from walrusmq.broker.settings.value_types import (
    MAX_INT32,
    MAX_INT64,
    AnyText,
    Boolean,
    ConfigType,
    HiddenText,
    Integer,
    PathText,
    SecretText,
    Text,
)

PASSWORD_MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
TOKEN_MECHANISM = "OAUTHBEARER"
MECHANISMS = "sasl.enabled.mechanisms"
KEYS = "sasl.oauthbearer.jwks.endpoint.url"
ISSUER = "sasl.oauthbearer.expected.issuer"
ANY_ISSUER = "sasl.oauthbearer.allow.unverified.issuer"
AUDIENCE = "sasl.oauthbearer.expected.audience"
ANY_AUDIENCE = "sasl.oauthbearer.allow.unverified.audience"


@section("Authentication", Scope.NODE)
class LoginSettings:
    """These settings apply to all ports whose protocol is SASL_PLAINTEXT or SASL_SSL."""

    __slots__ = ()

    first_user: str | None = ours(
        Text("a name of up to 255 printable characters", r"(?!.*[\x00-\x1f\ud800-\udfff])\S(.{0,253}\S)?"),
        None,
        "A user that the node creates at its start, if the cluster has none. It needs first.password or "
        "first.password.file.",
    )
    first_password: HiddenText | None = ours(
        SecretText(1),
        None,
        "The password of first.user. Set it in the environment: other users of the machine can see flags.",
    )
    first_password_file: str | None = ours(
        PathText("a file"), None, "A file with the password of first.user. It is only read while there is no user."
    )
    sasl_enabled_mechanisms: str = kafkas(
        AnyText(ConfigType.LIST),
        ",".join(PASSWORD_MECHANISMS),
        "The SASL mechanisms, separated by commas: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER.",
        is_changeable=True,
        scope=Scope.CAPABILITY,
    )
    connections_max_reauth_ms: int = kafkas(
        Integer(-MAX_INT64, MAX_INT64),
        0,
        "How long a login lasts, before the client must log in again on its connection. 0: as long as the connection. "
        "A login with a token also ends when the token does.",
    )
    connection_failed_authentication_delay_ms: int = kafkas(
        Integer(0),
        100,
        "How long the response to a failed authentication is delayed. After many failures, all logins from that "
        "address take ten times as long.",
    )
    login_timeout_ms: int = ours(
        Integer(1),
        5000,
        "How long a new connection has to log in. If you don't set this, a slower one gets ten more minutes, "
        "for as long as no other connection needs its place.",
    )
    sasl_server_max_receive_size: int = kafkas(
        Integer(-MAX_INT32),
        65_536,
        "The size limit for requests before a login. Less than 1024 counts as 1024. Only a token may exceed 16 KB.",
    )
    sasl_oauthbearer_jwks_endpoint_url: str | None = kafkas(
        AnyText(ConfigType.STRING),
        None,
        "The URL or file with the public keys that verify tokens, as a JWK set or in PEM format.",
    )
    sasl_oauthbearer_jwks_endpoint_refresh_ms: int = kafkas(
        Integer(-MAX_INT64, MAX_INT64), 3_600_000, "How long the keys from a URL are used before they are loaded again."
    )
    sasl_oauthbearer_expected_audience: str = kafkas(
        AnyText(ConfigType.LIST),
        "",
        "A token must be for one of these audiences. OAUTHBEARER needs it.",
    )
    sasl_oauthbearer_expected_issuer: str | None = kafkas(
        AnyText(ConfigType.STRING),
        None,
        "The issuer that a token must name. OAUTHBEARER needs it.",
        scope=Scope.CAPABILITY,
    )
    sasl_oauthbearer_allow_unverified_audience: bool = kafkas(
        Boolean(), False, "If no audience is expected, accept the tokens for any application."
    )
    sasl_oauthbearer_allow_unverified_issuer: bool = kafkas(
        Boolean(), False, "If no issuer is expected, accept the tokens of all issuers that share the keys."
    )
    sasl_oauthbearer_sub_claim_name: str = kafkas(
        AnyText(ConfigType.STRING), "sub", "The claim of a token that has the user's name."
    )
    sasl_oauthbearer_clock_skew_seconds: int = kafkas(
        Integer(-MAX_INT32), 30, "How far the clock of a token's issuer may be ahead of this node's."
    )


def mechanisms_in(text: str) -> tuple[str, ...]:
    """The names in a list of mechanisms."""
    return tuple(dict.fromkeys(re.findall(r"[^\s,]+", text.upper().replace("_", "-"))))


def possible_mechanisms(at_start: str) -> tuple[str, ...]:
    """The mechanisms that can be enabled at run time. OAUTHBEARER needs keys, which are only set up at startup."""
    return (*PASSWORD_MECHANISMS, *{TOKEN_MECHANISM}.intersection(mechanisms_in(at_start)))
