"""DescribeClientQuotas: there are no quotas, so every valid filter finds none (KIP-546)."""

from __future__ import annotations

from enum import IntEnum

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidRequest, KafkaError, UnsupportedVersion
from walrusmq.protocol.messages.describe_client_quotas import (
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
)

IP = "ip"
ENTITY_TYPES = frozenset(("user", "client-id", IP))


class MatchType(IntEnum):
    """How a filter matches an entity's name."""

    EXACT = 0
    DEFAULT = 1
    SPECIFIED = 2


@handles(DescribeClientQuotasRequest)
async def describe_client_quotas(
    request: DescribeClientQuotasRequest, context: Context
) -> DescribeClientQuotasResponse:
    """Validate the filter as Kafka does, and return no quotas."""
    try:
        await _check(request.components, context)
    except KafkaError as error:
        return DescribeClientQuotasResponse(error_code=error.code, error_message=str(error), entries=None)
    return DescribeClientQuotasResponse(error_message="", entries=[])


async def _check(components: list[ComponentData], context: Context) -> None:
    """Raise InvalidRequest or UnsupportedVersion for the first fault, in Kafka's order."""
    seen: set[str] = set()
    async for component in context.slicer.each(components):
        kind = component.entity_type
        if not kind:
            raise InvalidRequest("an entity type can't be empty")
        if kind in seen:
            raise InvalidRequest(f"entity type {kind} can't be in a filter more than once")
        if kind not in ENTITY_TYPES:
            raise UnsupportedVersion(f"Unsupported entity type {kind}")
        _check_match(component)
        seen.add(kind)
    if IP in seen and len(seen) > 1:
        raise InvalidRequest("quotas are by ip or by user and client-id, so a filter can't have both")


def _check_match(component: ComponentData) -> None:
    if component.match_type not in MatchType.__members__.values():
        raise InvalidRequest(f"there is no match type {component.match_type}")
    if component.match_type == MatchType.EXACT:
        if component.match is None:
            raise InvalidRequest("an exact match needs a name to match")
    elif component.match is not None:
        raise InvalidRequest(f"match type {component.match_type} takes no name, and {component.match!r} is given")
