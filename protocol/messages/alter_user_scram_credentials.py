"""AlterUserScramCredentials: add, replace and remove users' SCRAM credentials (KIP-554)."""

from walrusmq.protocol.primitives import Array, Bytes, ErrorText, Int8, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class ScramCredentialDeletion:
    """A credential to remove; ``mechanism`` is 1 SCRAM-SHA-256, 2 SCRAM-SHA-512."""

    name: str = field(String, "0+")
    mechanism: int = field(Int8, "0+")


@struct
class ScramCredentialUpsertion:
    """A credential to add or replace. The client has hashed the password."""

    name: str = field(String, "0+")
    mechanism: int = field(Int8, "0+")
    iterations: int = field(Int32, "0+")
    salt: bytes = field(Bytes, "0+")
    salted_password: bytes = field(Bytes, "0+")


@message(api_key=51, kind="request", versions="0", flexible="0+")
class AlterUserScramCredentialsRequest(Request["AlterUserScramCredentialsResponse"]):
    """Changes to users, at most one for each."""

    deletions: list[ScramCredentialDeletion] = field(Array(ScramCredentialDeletion), "0+")
    upsertions: list[ScramCredentialUpsertion] = field(Array(ScramCredentialUpsertion), "0+")


@struct
class AlterUserScramCredentialsResult:
    """The outcome for one user."""

    user: str = field(String, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+")


@message(api_key=51, kind="response", versions="0", flexible="0+")
class AlterUserScramCredentialsResponse:
    """The outcomes by user."""

    throttle_time_ms: int = field(Int32, "0+")
    results: list[AlterUserScramCredentialsResult] = field(Array(AlterUserScramCredentialsResult), "0+")
