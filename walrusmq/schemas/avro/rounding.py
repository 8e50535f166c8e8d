"""Finds the values that a type takes but rounds: a double in a ``float``, or microseconds in milliseconds.

A union prefers a branch that doesn't round. All other losses are refused, so they need no look ahead.
"""

from collections.abc import Mapping
from datetime import datetime, time
from typing import Any

from walrusmq.schemas.avro.logical import logical_type
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.numbers import is_rounded
from walrusmq.schemas.objects import is_object, opened

MAX_SEARCHED_TYPES = 1000
"""A union with more types inside is assumed to round. That only makes its writing slower."""


def may_round_differently(union: Type) -> bool:
    """Whether it can be worth asking `rounds`. False for most unions, also of records that share a timestamp."""
    names = set(map(logical_type, union.members))
    if {"time-millis", "time-micros"} <= names:
        return True

    rivals = [branch for branch in union.members if branch.kind in ("record", "map")]
    if len(rivals) > 1 and any(branch.kind == "map" for branch in rivals):
        return _has_rounding_type(rivals)

    by_field: dict[str, dict[object, Type]] = {}
    for branch in rivals:
        for name, field in branch.fields.items():
            by_field.setdefault(name, {})[_likeness(field.type)] = field.type
    return _has_rounding_type([type_ for types in by_field.values() if len(types) > 1 for type_ in types.values()])


def _likeness(type_: Type) -> object:
    return type_.label, logical_type(type_), *map(_likeness, type_.members)


def _has_rounding_type(types: list[Type]) -> bool:
    found = list(dict.fromkeys(types))
    seen = set(found)
    for type_ in found:
        if type_.kind == "float" or _is_in_millis(type_) or len(found) > MAX_SEARCHED_TYPES:
            return True
        inside = {*type_.members, *(field.type for field in type_.fields.values())} - seen
        seen |= inside
        found += inside
    return False


def _is_in_millis(type_: Type) -> bool:
    return (logical_type(type_) or "").endswith("millis")


def rounds(type_: Type, value: Any, depth: int, budget: Budget) -> bool:
    """Whether a type would round some part of a value, if it takes it. Raises ``LimitExceeded``."""
    budget.spend(depth=depth)
    if type_.kind == "union":
        if any(branch.kind == "double" for branch in type_.members) and isinstance(value, float):
            return False
        if any(logical_type(branch) == "time-micros" for branch in type_.members) and isinstance(value, time):
            return False
        return any(rounds(branch, value, depth, budget) for branch in type_.members)

    if isinstance(value, float):
        return type_.kind == "float" and is_rounded(value, "float")
    if isinstance(value, datetime | time):
        return _is_in_millis(type_) and value.microsecond % 1000 != 0

    if type_.kind == "array":
        items = opened(value)
        return isinstance(items, list) and any(rounds(type_.members[0], item, depth + 1, budget) for item in items)
    if type_.kind not in ("record", "map") or not (isinstance(value, Mapping) or is_object(value)):
        return False

    parts = opened(value)
    if not isinstance(parts, dict):  # a root model
        return False
    if type_.kind == "map":
        return any(rounds(type_.members[0], item, depth + 1, budget) for item in parts.values())
    return any(rounds(field.type, parts.get(name), depth + 1, budget) for name, field in type_.fields.items())
