"""AlterUserScramCredentials: add, change and remove users (KIP-554). The salted password itself isn't kept.

WalrusMQ gives a user both SCRAM credentials, but Kafka's tools name only one. So such a *twin* is deleted when the
other is changed or deleted. Otherwise the old password would still log in.
"""

from contextlib import suppress
from functools import partial

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, on_cluster
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.metadata.users import DeleteCredential, SetCredentials, check_hashing, checked_mechanism, setting
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import (
    DuplicateResource,
    KafkaError,
    PolicyViolation,
    ResourceNotFound,
    UnacceptableCredential,
)
from walrusmq.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from walrusmq.protocol.scram import SALT_BYTES, Credential, ScramMechanism

#: The request has no timeout of its own.
PROPOSAL_TIMEOUT_MS = 20_000
#: The limit on changes per request, since each one becomes an entry of the metadata log.
MAX_CHANGES = 10_000
#: How our own client names itself in ApiVersions.
OWN_SOFTWARE = "walrusmq"

type Change = ScramCredentialDeletion | ScramCredentialUpsertion


def _build_refusal(
    request: AlterUserScramCredentialsRequest, error: KafkaError, context: Context
) -> AlterUserScramCredentialsResponse:
    changes: list[Change] = [*request.deletions, *request.upsertions]
    names = sorted({change.name for change in changes[:MAX_CHANGES]})
    return AlterUserScramCredentialsResponse(results=[_result(name, error) for name in names])


@handles(AlterUserScramCredentialsRequest, needs=on_cluster(ALTER, _build_refusal))
async def alter_user_scram_credentials(
    request: AlterUserScramCredentialsRequest, context: Context
) -> AlterUserScramCredentialsResponse:
    """Apply the changes, and respond once all live nodes have them. As in Kafka, each user may appear only once."""
    outcomes = await _plan_commands([*request.deletions, *request.upsertions], context)
    commands = {name: outcome for name, outcome in outcomes.items() if not isinstance(outcome, KafkaError)}

    proposer = context.node.proposer
    login = context.connection.login
    if login is not None:
        login.is_altering_own_user = login.grant is not None and login.grant.name in commands
    try:
        results = await propose_each(
            partial(_apply, context), list(commands.values()), PROPOSAL_TIMEOUT_MS, context.slicer
        )
        await proposer.others_have_applied()
    finally:
        if login is not None:
            login.is_altering_own_user = False
    outcomes.update(zip(commands, results, strict=True))

    async for name, command in context.slicer.each(commands.items()):
        did = "deleted a password of user" if isinstance(command, DeleteCredential) else "set a password of user"
        audit(context, did, name, outcome=outcomes[name])

    return AlterUserScramCredentialsResponse(
        results=[_result(name, outcome) async for name, outcome in context.slicer.each(outcomes.items())]
    )


async def _apply(context: Context, command: SetCredentials | DeleteCredential) -> None:
    """The twin goes first. If the change itself then fails, the client repeats it, and no old password is left."""
    proposer = context.node.proposer
    if (twin := _outdated_twin(command, context)) is not None:
        with suppress(ResourceNotFound):  # another request has deleted it meanwhile
            await proposer.propose(DeleteCredential(name=command.name, mechanism=twin.mechanism))
    await proposer.propose(command)


def _outdated_twin(command: SetCredentials | DeleteCredential, context: Context) -> Credential | None:
    users = context.node.image.users
    if isinstance(command, DeleteCredential):
        return users.twin(command.name, ScramMechanism(command.mechanism))

    # Our client replaces both twins, in two requests. Logins with the second one mustn't fail in between.
    (credential,) = command.credentials
    is_new_twin = context.connection.software == OWN_SOFTWARE and len(credential.salt) == SALT_BYTES
    return None if is_new_twin else users.twin(command.name, ScramMechanism(credential.mechanism))


async def _plan_commands(changes: list[Change], context: Context) -> dict[str, object]:
    """The command for each user, or the first error."""
    planned: dict[str, object] = {}
    async for change in context.slicer.each(changes):
        if len(changes) > MAX_CHANGES:
            planned[change.name] = PolicyViolation(f"a request changes at most {MAX_CHANGES} credentials")
        elif change.name not in planned:
            try:
                planned[change.name] = _command(change, context)
            except KafkaError as error:
                planned[change.name] = error.with_traceback(None)
        elif not isinstance(planned[change.name], KafkaError):
            planned[change.name] = DuplicateResource("A user credential cannot be altered twice in the same request")
    return planned


def _command(change: Change, context: Context) -> SetCredentials | DeleteCredential:
    mechanism = checked_mechanism(change.name, change.mechanism)
    if isinstance(change, ScramCredentialDeletion):
        if context.node.image.users.credential(change.name, mechanism) is None:
            raise ResourceNotFound("Attempt to delete a user credential that does not exist")
        return DeleteCredential(name=change.name, mechanism=mechanism)
    salt = bytes(change.salt)
    salted_password = bytes(change.salted_password)
    check_hashing(mechanism, change.iterations, salt)
    if not salted_password:  # as in Kafka, any other length is accepted
        raise UnacceptableCredential("the salted password is empty")
    return setting(change.name, [Credential.of_salted(mechanism, change.iterations, salt, salted_password)])


def _result(name: str, outcome: object) -> AlterUserScramCredentialsResult:
    if isinstance(outcome, KafkaError):
        return AlterUserScramCredentialsResult(user=name, error_code=outcome.code, error_message=str(outcome))
    return AlterUserScramCredentialsResult(user=name, error_message=None)
