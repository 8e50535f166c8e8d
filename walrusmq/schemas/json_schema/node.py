"""A `Node` is a JSON subschema that the ``linker`` has normalized, for validation and for compatibility checks."""

from collections.abc import Hashable
from typing import Any

from walrusmq.schemas.limits import Budget

type Key = tuple[str | None, Hashable]
type Mark = tuple[Key, ...]
"""See ``branches``."""


class Node(dict[str, Any]):
    """The keywords of draft 2020-12 that constrain a value, and ``default``. Nodes may be shared, and form cycles.

    - ``$ref``, ``anyOf`` and ``oneOf`` become members of ``allOf``. A node with ``anyOf`` or ``oneOf`` has no other
      key.
    - ``type`` is always a list. The schema ``false`` has an empty one.
    - ``enum`` maps the ``identity`` of each value to that value. ``const`` is an ``enum``.
    - ``unresolved`` has a ``$ref`` that leads nowhere, which only a stored schema may have.
    """

    format = ""
    """This keyword constrains nothing, so it is no key."""
    checks: dict[type, list[Any]] | None = None
    """What ``validation`` has compiled the keywords into. The node must not change after that."""
    branches: Any = None
    constants: tuple[Hashable, ...] | None = None
    marks: list[Mark] | None = None
    """What ``branches`` has found out about it."""

    def __repr__(self) -> str:
        return "the schema"  # Error messages include this text, and shared nodes could make a real repr huge.

    def in_place(self) -> list[Node]:
        """The subschemas that apply to the same value, not to a part of it."""
        found = [self[key] for key in ("not", "if", "then", "else") if key in self]
        for key in ("allOf", "anyOf", "oneOf"):
            found += self.get(key, ())
        return [*found, *self.get("dependentSchemas", {}).values()]


ANYTHING = Node()
NOTHING = Node(type=[])


def identity(value: Any, budget: Budget) -> Hashable:
    """A hashable key that is equal for values that JSON Schema counts as equal: 1 and 1.0, but not 1 and true."""
    if isinstance(value, dict):
        budget.spend(1 + len(value) // 8)
        return frozenset([(key, identity(item, budget)) for key, item in value.items()])
    if isinstance(value, list):
        budget.spend(1 + len(value) // 8)
        return tuple([identity(item, budget) for item in value])
    if isinstance(value, int | float) and not isinstance(value, bool):
        # Use bytes, whose hash is randomized. An attacker could easily choose integers with the same hash.
        return repr(int(value) if value == int(value) else value).encode()
    return value  # type: ignore[no-any-return]
