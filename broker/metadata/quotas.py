"""The quotas in the cluster image, and the command that changes them."""

from collections.abc import Iterable
from typing import NamedTuple

from walrusmq.protocol.errors import PolicyViolation
from walrusmq.protocol.primitives import Array, Float64, String
from walrusmq.protocol.schema import field, message, struct
from walrusmq.runtime.timing.time_slicer import Steps

#: The limit on entities with quotas in a cluster.
MAX_ENTITIES = 100_000
# As a name, this matches each user or client id that has no quota of its own.
DEFAULT = ""
# As a limit, this removes the quota.
REMOVED = 0.0


class Entity(NamedTuple):
    """The user and client id that a quota applies to. None means that the quota ignores that part."""

    user: str | None
    client_id: str | None


type Quotas = dict[Entity, dict[str, float]]
"""Each entity's limits, by Kafka's names for them. The inner dictionaries are replaced, and never changed."""


@struct
class Limit:
    """A quota's name and value."""

    key: str = field(String, "0+")
    value: float = field(Float64, "0+")


@struct
class SavedQuotas:
    """An entity and its limits."""

    user: str | None = field(String, "0+", nullable="0+")
    client_id: str | None = field(String, "0+", nullable="0+")
    limits: list[Limit] = field(Array(Limit), "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class SetQuotas:
    """Set or remove some limits of an entity. Its other limits stay unchanged."""

    quotas: SavedQuotas = field(SavedQuotas, "0+")


def saved_entity(entity: Entity, limits: dict[str, float]) -> SavedQuotas:
    """An entity's limits as they are stored."""
    saved = [Limit(key=key, value=value) for key, value in limits.items()]
    return SavedQuotas(user=entity.user, client_id=entity.client_id, limits=saved)


def set_quotas(quotas: Quotas, saved: SavedQuotas) -> None:
    """Change an entity's limits. Raises PolicyViolation."""
    entity = Entity(saved.user, saved.client_id)
    changed = quotas.get(entity, {}) | {limit.key: limit.value for limit in saved.limits}
    limits = {key: value for key, value in changed.items() if value > REMOVED}
    if not limits:
        quotas.pop(entity, None)
    elif entity in quotas or len(quotas) < MAX_ENTITIES:
        quotas[entity] = limits
    else:
        raise PolicyViolation(f"at most {MAX_ENTITIES} users and clients can have quotas of their own: use defaults")


def saved_quotas(quotas: Quotas) -> Steps[list[SavedQuotas]]:
    """The quotas for a snapshot."""
    saved = []
    for entity, limits in quotas.items():
        saved.append(saved_entity(entity, limits))
        yield
    return saved


def loaded_quotas(saved: Iterable[SavedQuotas]) -> Steps[Quotas]:
    """The quotas of a snapshot."""
    quotas: Quotas = {}
    for entity in saved:
        set_quotas(quotas, entity)
        yield
    return quotas
