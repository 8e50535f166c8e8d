"""The types that an Avro schema consists of."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from walrusmq._pickling import PicklableError
from walrusmq.schemas.json_text import step_to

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


class TypeMismatch(PicklableError):
    """A value or its bytes don't fit a type. The path is built as the error propagates, so valid data pays nothing."""

    def __init__(self, reason: str, *keys: Any) -> None:
        super().__init__(reason)
        self.keys = list(keys)
        """The path to the value, innermost key first."""

    def message(self, root: str) -> str:
        return f"{root}{''.join(map(step_to, reversed(self.keys)))}: {self}."
