"""AlterClientQuotas: set or remove the byte rates of users and client ids (KIP-546)."""

import math

from walrusmq.broker.handlers.alter_configs import PROPOSAL_TIMEOUT_MS
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.describe_client_quotas import CLIENT_ID, IP, USER
from walrusmq.broker.handlers.guards.needs import ALTER_CONFIGS, on_cluster
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.metadata.quotas import DEFAULT, REMOVED, Entity, SetQuotas, saved_entity
from walrusmq.broker.security.meters import CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidRequest, KafkaError
from walrusmq.protocol.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    EntryResult,
    OpData,
)
from walrusmq.protocol.messages.describe_client_quotas import EntityData

KEYS = (PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE)
MAX_NAME_LENGTH = 1000
#: Kafka holds a rate in a long. The request carries a double, which rounds Long.MAX_VALUE to this value.
MAX_RATE = 2.0**63


@handles(AlterClientQuotasRequest, needs=on_cluster(ALTER_CONFIGS))
async def alter_client_quotas(request: AlterClientQuotasRequest, context: Context) -> AlterClientQuotasResponse:
    """Handle each entity independently, and answer once all live nodes have the new quotas."""
    response = AlterClientQuotasResponse()
    proposer = context.node.proposer

    planned: dict[Entity, tuple[SetQuotas, EntryResult]] = {}
    async for entry in context.slicer.each(request.entries):
        result = EntryResult(error_message=None, entity=entry.entity)
        response.entries.append(result)
        try:
            entity = _entity(entry.entity)
            if entity in planned:
                raise InvalidRequest("the request has this entity twice")
            planned[entity] = SetQuotas(quotas=saved_entity(entity, _limits(entry.ops))), result
        except KafkaError as error:
            result.error_code = error.code
            result.error_message = str(error)

    if not request.validate_only:
        commands = [command for command, _ in planned.values()]
        outcomes = await propose_each(proposer.propose, commands, PROPOSAL_TIMEOUT_MS, context.slicer)
        await proposer.others_have_applied()

        for (_, result), outcome in zip(planned.values(), outcomes, strict=True):
            names = ", ".join(f"{part.entity_type} {part.entity_name or '(default)'}" for part in result.entity)
            audit(context, "changed the quotas of", names, outcome=outcome)
            if isinstance(outcome, KafkaError):
                result.error_code = outcome.code
                result.error_message = str(outcome)

    return response


def _entity(parts: list[EntityData]) -> Entity:
    names: dict[str, str] = {}
    for part in parts:
        if part.entity_type == IP:
            raise InvalidRequest("WalrusMQ has no quotas by ip: use the setting max.connections.per.ip")
        if part.entity_type not in (USER, CLIENT_ID) or part.entity_type in names:
            raise InvalidRequest(f"a quota is for one {USER}, one {CLIENT_ID}, or one of each")
        if part.entity_name is not None and not 0 < len(part.entity_name) <= MAX_NAME_LENGTH:
            raise InvalidRequest(f"the name of a {part.entity_type} must have 1 to {MAX_NAME_LENGTH} characters")
        names[part.entity_type] = part.entity_name or DEFAULT

    if not names:
        raise InvalidRequest(f"a quota needs a {USER} or a {CLIENT_ID}")
    return Entity(names.get(USER), names.get(CLIENT_ID))


def _limits(changes: list[OpData]) -> dict[str, float]:
    limits: dict[str, float] = {}
    for change in changes:
        if change.key in limits:
            raise InvalidRequest(f"the entry has {change.key} twice")
        if change.key not in KEYS:
            if change.remove:
                continue
            raise InvalidRequest(f"the only quotas that WalrusMQ enforces are {' and '.join(KEYS)}")
        if not change.remove and not (0 < change.value <= MAX_RATE and change.value == math.floor(change.value)):
            raise InvalidRequest(f"{change.key} must be a whole number of bytes per second above 0")
        limits[change.key] = REMOVED if change.remove else change.value

    return limits
