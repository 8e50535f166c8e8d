"""The requests that add, remove and list users (KIP-554). A password is hashed here, and never sent."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from walrusmq.client.errors import BrokerError, ConnectError, check
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from walrusmq.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsResponse
from walrusmq.protocol.scram import MAX_ITERATIONS, MIN_ITERATIONS, SALT_BYTES, SCRAM_MECHANISMS, ScramMechanism

type Change = Callable[[str, Any, Callable[[Any], list[Any]]], Awaitable[Any]]
"""Sends a request for one change, and raises if it is refused."""


async def set_user(change: Change, name: str, password: str, iterations: int) -> None:
    """Set a user's SHA-256 and SHA-512 credentials, so that no old password stays valid.

    Kafka allows only one change per user in each request.
    """
    if not password:
        raise ValueError("a password can't be empty")
    if not MIN_ITERATIONS <= iterations <= MAX_ITERATIONS:
        raise ValueError(f"iterations must be from {MIN_ITERATIONS} to {MAX_ITERATIONS}, not {iterations}")
    for mechanism in ScramMechanism:
        salt = secrets.token_bytes(SALT_BYTES)
        salted = await asyncio.to_thread(mechanism.hash_password, password, salt, iterations)
        upsertion = ScramCredentialUpsertion(
            name=name, mechanism=mechanism, iterations=iterations, salt=salt, salted_password=salted
        )
        await change(f"setting user {name}", AlterUserScramCredentialsRequest(upsertions=[upsertion]), _results)


async def delete_user(change: Change, name: str, mechanisms: Iterable[ScramMechanism], *, is_own: bool) -> None:
    """Remove these credentials of a user, in this order. Raises BrokerError if the user has none of them."""
    what = f"deleting user {name}"
    was_found = False
    for mechanism in mechanisms:
        request = AlterUserScramCredentialsRequest(deletions=[ScramCredentialDeletion(name=name, mechanism=mechanism)])
        try:
            await change(what, request, _results)
            was_found = True
        except BrokerError as error:
            if error.code != ErrorCode.RESOURCE_NOT_FOUND:
                raise
        except ConnectError as error:
            # WalrusMQ has deleted both credentials at the first request, so this client can't log in any more.
            if not (is_own and was_found and error.reason == ConnectError.LOGIN):
                raise
    if not was_found:
        raise BrokerError(ErrorCode.RESOURCE_NOT_FOUND, what, "there is no such user")


def deletion_order(own_mechanism: str | None) -> list[ScramMechanism]:
    """The order in which to delete a user's credentials.

    The mechanism that this client has logged in with comes last, so that a user can delete their own account.
    """
    own = SCRAM_MECHANISMS.get(own_mechanism or "", ScramMechanism.SHA_256)
    return sorted(ScramMechanism, key=lambda candidate: candidate is own)


def users_in(response: DescribeUserScramCredentialsResponse) -> dict[str, dict[str, int]]:
    """The iterations of each credential, by user and mechanism."""
    check(response.error_code, "listing users", response.error_message)
    names = {int(candidate): candidate.sasl_name for candidate in ScramMechanism}
    return {
        user.user: {
            names.get(credential.mechanism, str(credential.mechanism)): credential.iterations
            for credential in user.credential_infos
        }
        for user in sorted(response.results, key=lambda user: user.user)
        if not user.error_code
    }


def _results(response: Any) -> list[Any]:
    return list(response.results)
