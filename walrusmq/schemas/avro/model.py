"""The types that an Avro schema consists of."""

from dataclasses import dataclass, field
from typing import Any

PRIMITIVES = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
INTEGER_BITS = {"int": 32, "long": 64}
NO_DEFAULT: Any = object()


@dataclass(slots=True, eq=False, repr=False)
class Type:
    """Any Avro type. It never changes after parsing. All uses of a named type share one object, so cycles can occur."""

    kind: str
    """A primitive's name, or ``record``, ``enum``, ``fixed``, ``array``, ``map`` or ``union``."""
    full_name: str = ""
    aliases: tuple[str, ...] = ()
    """The type's aliases, each with its namespace."""
    doc: str | None = None
    extras: dict[str, Any] = field(default_factory=dict)
    """The keys that Avro doesn't reserve, such as ``logicalType``."""
    is_error: bool = False
    """A record that was declared as ``error``."""
    fields: dict[str, Field] = field(default_factory=dict)
    symbols: tuple[str, ...] = ()
    numbers: dict[str, int] = field(default_factory=dict)
    """Each symbol's place in ``symbols``."""
    default_symbol: str | None = None
    size: int = 0
    members: tuple[Type, ...] = ()
    """A union's branches, or the one type that an array or map holds."""

    @property
    def name(self) -> str:
        return self.full_name.rpartition(".")[2]

    @property
    def namespace(self) -> str:
        return self.full_name.rpartition(".")[0]

    @property
    def label(self) -> str:
        """The name that identifies this type among a union's branches."""
        return self.full_name or self.kind

    @property
    def branches(self) -> tuple[Type, ...]:
        """A union's members, or else this type alone."""
        return self.members if self.kind == "union" else (self,)

    @property
    def is_nullable(self) -> bool:
        return any(branch.kind == "null" for branch in self.branches)

    def __str__(self) -> str:
        if self.kind == "union":
            labels = [branch.label for branch in self.members[:8]]
            return f"[{', '.join(labels)}{', ...' if len(self.members) > len(labels) else ''}]"
        return f"{self.kind} {self.full_name}".strip()


@dataclass(slots=True, eq=False, repr=False)
class Field:
    """One field of a record."""

    name: str
    type: Type
    default: Any
    """As the schema's JSON has it, or ``NO_DEFAULT``."""
    doc: str | None
    order: str
    aliases: tuple[str, ...]
    extras: dict[str, Any]
