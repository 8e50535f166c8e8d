"""Finds the few branches of a wide union that a value can fit, without trying each.

A *mark* of a schema is something that every value which fits it has: one of a few constants, a property with one of a
few constants, or a required property. Each branch is filed under its rarest mark.
"""

from collections import Counter
from collections.abc import Hashable, Sequence
from itertools import islice
from typing import Any

from walrusmq.schemas.json_schema.node import Key, Mark, Node, identity
from walrusmq.schemas.limits import Budget

MAX_MARKS = 64
MAX_CONSTANTS = 64
"""Schemas may share their parts, so these keep an index about as small as the text of its branches."""
NAMES_PER_STEP = 4

_ITSELF = None
"""In a key, this takes the place of a property's name."""
_PRESENT, _ABSENT, _NO_OBJECT = object(), object(), object()
"""In a key, these take the place of a constant."""


class Branches:
    """An index of schemas by their marks."""

    def __init__(self, schemas: Sequence[Node]) -> None:
        self._unmarked: list[int] = []
        self._filed: dict[Key, list[int]] = {}
        self.first_marked: int | None = None

        marks = [_marks_of(schema) for schema in schemas]
        counts = Counter(key for some in marks for key in {mark[0] for mark in some})
        for number, (schema, some) in enumerate(zip(schemas, marks, strict=True)):
            if not some:
                self._unmarked.append(number)
                continue

            mark = min(some, key=lambda mark: counts[mark[0]])
            self.first_marked = number if self.first_marked is None else self.first_marked
            for key in (*mark, *_other_ways(schema, mark, some)):
                self._filed.setdefault(key, []).append(number)

        self._optional = [name for name, constant in self._filed if constant is _ABSENT]
        self._names = {name for name, _ in self._filed}

    def candidates(self, value: Any, budget: Budget) -> list[int]:
        """The numbers of the schemas that a value may fit, in their order."""
        if isinstance(value, dict):
            budget.spend((len(value) + len(self._optional)) // NAMES_PER_STEP)
            keys: list[Key] = [(name, _ABSENT) for name in self._optional if name not in value]
            for name in filter(self._names.__contains__, value):
                keys += (name, _PRESENT), (name, _constant(value[name], budget))
        else:
            keys = [(_ITSELF, _NO_OBJECT), (_ITSELF, _constant(value, budget))]

        found = [number for key in keys for number in self._filed.get(key, ())]
        return sorted(found + self._unmarked)

    def has_only_unmarked(self, candidates: list[int]) -> bool:
        return len(candidates) == len(self._unmarked)


def _constant(value: Any, budget: Budget) -> Hashable:
    """No mark has an array or an object as a constant."""
    return () if isinstance(value, dict | list) else identity(value, budget)


def _other_ways(schema: Node, mark: Mark, marks: list[Mark]) -> list[Key]:
    """A value can also meet the demands on a property by lacking it, or by being no object."""
    name, constant = mark[0]
    if name is _ITSELF:
        return []

    is_optional = constant is not _PRESENT and ((name, _PRESENT),) not in marks
    is_object = any(part.get("type") == ["object"] for part in (schema, *schema.get("allOf", ())[:1]))
    return [(name, _ABSENT)] * is_optional + [(_ITSELF, _NO_OBJECT)] * (not is_object)


def _constants_of(node: Node) -> tuple[Hashable, ...]:
    """The few plain values that a schema allows. Empty if it may allow others."""
    if node.constants is None:
        listed = node.get("enum", {})
        is_plain = len(listed) <= MAX_CONSTANTS and not any(isinstance(each, dict | list) for each in listed.values())
        inner = map(_constants_of, node.get("allOf", ()))
        node.constants = tuple(listed) if listed and is_plain else next(filter(None, inner), ())
    return node.constants


def _marks_of(node: Node) -> list[Mark]:
    if node.marks is None:
        parts = [(_ITSELF, node), *node.get("properties", {}).items()]
        own = (tuple((name, each) for each in _constants_of(part)) for name, part in parts)
        marks = list(islice(filter(None, own), MAX_MARKS // 2))
        marks += [((name, _PRESENT),) for name in node.get("required", ())[: MAX_MARKS // 2]]
        for part in node.get("allOf", ()):
            marks += _marks_of(part)[: MAX_MARKS - len(marks)]
        node.marks = marks
    return node.marks
