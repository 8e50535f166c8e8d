"""DescribeClientQuotas: the quotas that match a filter (KIP-546)."""

from enum import IntEnum

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE_CONFIGS, on_cluster
from walrusmq.broker.metadata.quotas import DEFAULT
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidRequest, KafkaError, UnsupportedVersion
from walrusmq.protocol.messages.describe_client_quotas import (
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    EntityData,
    EntryData,
    ValueData,
)

USER = "user"
CLIENT_ID = "client-id"
IP = "ip"
ENTITY_TYPES = frozenset((USER, CLIENT_ID, IP))


class MatchType(IntEnum):
    """How a filter matches an entity's name."""

    EXACT = 0
    DEFAULT = 1
    SPECIFIED = 2


@handles(DescribeClientQuotasRequest, needs=on_cluster(DESCRIBE_CONFIGS, lambda _, error, __: _build_failure(error)))
async def describe_client_quotas(
    request: DescribeClientQuotasRequest, context: Context
) -> DescribeClientQuotasResponse:
    """Validate the filter as Kafka does, and list the entities that it selects."""
    try:
        await _check(request.components, context)
    except KafkaError as error:
        return _build_failure(error)

    entries = []
    async for entity, limits in context.slicer.each(list(context.node.image.quotas.items())):
        names = {kind: name for kind, name in zip((USER, CLIENT_ID), entity, strict=True) if name is not None}
        has_others = request.strict and len(names) > len(request.components)
        if not has_others and all(
            _matches(component, names.get(component.entity_type)) for component in request.components
        ):
            parts = [EntityData(entity_type=kind, entity_name=name or None) for kind, name in names.items()]
            values = [ValueData(key=key, value=value) for key, value in limits.items()]
            entries.append(EntryData(entity=parts, values=values))
    return DescribeClientQuotasResponse(error_message="", entries=entries)


def _build_failure(error: KafkaError) -> DescribeClientQuotasResponse:
    return DescribeClientQuotasResponse(error_code=error.code, error_message=str(error), entries=None)


def _matches(component: ComponentData, name: str | None) -> bool:
    if component.match_type == MatchType.EXACT:
        return name == component.match and name != DEFAULT
    return name == DEFAULT if component.match_type == MatchType.DEFAULT else name is not None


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
