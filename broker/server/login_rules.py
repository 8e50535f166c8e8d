"""The login settings, and the information about users that logins need."""

from dataclasses import dataclass
from typing import Protocol

from walrusmq.protocol.scram import Credential, ScramMechanism


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenRules:
    """Which bearer tokens are accepted. Each field is one of the settings ``sasl.oauthbearer.*``."""

    keys_location: str
    refresh_ms: int
    audiences: tuple[str, ...]
    """Empty if a token may be for any audience."""
    issuer: str | None
    subject_claim: str
    clock_skew_s: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginRules:
    """How clients log in. Each field is a setting."""

    mechanisms: tuple[str, ...]
    max_frame_bytes: int
    timeout_ms: int
    closes_late_logins: bool
    """Whether a login ends at ``timeout_ms`` even if nobody else needs its connection's place."""
    failure_delay_ms: int
    session_ms: int
    """The lifetime of a session. With 0 or less, a session ends only when its token expires."""
    tokens: TokenRules | None


class KnownUsers(Protocol):
    """The users of the cluster."""

    def credential(self, name: str, mechanism: ScramMechanism) -> Credential | None:
        """The user's credential, if there is one."""

    def credentials(self, name: str) -> list[Credential]:
        """The user's credentials, the newest last."""

    def decoy(self, name: str, mechanism: ScramMechanism) -> Credential:
        """Return a fake credential that no password matches, so that an unknown user looks like a known one."""
