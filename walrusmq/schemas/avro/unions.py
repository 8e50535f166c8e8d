"""Chooses the branch of a union for a value: the first that gives it back as it was, or else that fits."""

from collections.abc import Callable, Mapping
from datetime import datetime, time
from functools import lru_cache
from typing import Any

from walrusmq.schemas.avro.binary import FLOATS, write_number
from walrusmq.schemas.avro.generating import FAULTS, located
from walrusmq.schemas.avro.logical import logical_type
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.avro.values import (
    MAX_CLASSES_PER_TYPE,
    PLAIN_CLASSES,
    Form,
    WrongType,
    logical_name,
    may_take,
    unknown_field,
    without_objects,
    wrong_type,
)
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.numbers import is_rounded
from walrusmq.schemas.objects import Fields, is_object, opened

FIELDS_PER_STEP = 8
"""Comparing names is cheaper than writing values."""

MAX_SEARCHED_TYPES = 1000
"""A union with more types inside is assumed to round. That only makes its writing slower."""


def needs_names(union: Type) -> bool:
    """Whether the name of an object's class can decide between this union's branches."""
    kinds = [branch.kind for branch in union.members]
    return "record" in kinds and kinds.count("record") + kinds.count("map") > 1


class Branches:
    """Writes values of one union. ``writers`` has the generated function for each branch."""

    def __init__(self, union: Type, form: Form, writers: list[Callable[..., None]]) -> None:
        self._union = union
        self._form = form
        self._writers = writers
        self._kinds = [branch.kind for branch in union.members]
        self._by_label = {branch.label: [index] for index, branch in enumerate(union.members)}
        self._by_name: dict[str, list[int]] = {}
        for index, branch in enumerate(union.members):
            if branch.name:
                self._by_name.setdefault(branch.name, []).append(index)
        self._may_round = form.is_python and may_round_differently(union)
        self.order: Callable[[Any], list[int]] = lru_cache(MAX_CLASSES_PER_TYPE)(self._order)
        """The branches that may take a value of a class, in the order in which they are tried."""

        self._by_fields: dict[tuple[Any, ...], list[int] | None] = {}
        """The branches that may take a dict with just the fields of some record. Each list is made at its first use."""
        if self._kinds.count("record") > 1 and "map" not in self._kinds and form is not Form.DEFAULT:
            self._by_fields = dict.fromkeys(tuple(branch.fields) for branch in union.members if branch.fields)

    def write(self, value: Any, out: bytearray, depth: int, budget: Budget) -> None:
        """Try the branches in turn. If none fits, raise the error of the one that came furthest."""
        if type(value) not in PLAIN_CLASSES or (type(value) is dict and self._form is Form.OBJECT):
            value = without_objects(value, self._form)
        budget.spend(1 + len(self._kinds) // 8)

        start = len(out)
        misfits = []
        for index, content in self._candidates(value, depth, budget):
            if self._kinds[index] == "record" and isinstance(content, dict):
                budget.spend(len(content) // FIELDS_PER_STEP)
                if mismatch := unknown_field(self._union.members[index], self._form, content):
                    budget.spend()
                    misfits.append(mismatch)
                    continue

            write_number(out, index)
            try:
                self._writers[index](content, out, depth, budget)
            except FAULTS as error:
                mismatch = located(error)
            else:
                return

            del out[start:]
            budget.spend()
            if mismatch.keys or not isinstance(mismatch, WrongType):
                misfits.append(mismatch)

        raise _furthest(misfits) if misfits else wrong_type(self._union, self._form, value)

    def _candidates(self, value: Any, depth: int, budget: Budget) -> list[tuple[int, Any]]:
        """A value can name its branch: ``(name, value)``, or ``{name: value}`` in JSON."""
        order = self.order(type(value))
        if type(value) is Fields:  # Two records may have the same fields.
            order = self._by_name.get(value.name) or order
        elif self._by_fields and type(value) is dict and (names := tuple(value)) in self._by_fields:
            order = self._by_fields[names] or self._with_fields(names, order)
        if self._may_round and len(order) > 1:
            order = sorted(order, key=lambda index: rounds(self._union.members[index], value, depth, budget))

        bare = [(index, value) for index in order]
        if isinstance(value, tuple) and len(value) == 2 and self._form is Form.PYTHON:
            return self._named(*value) or bare
        if isinstance(value, dict) and len(value) == 1 and self._form is Form.JSON:
            return bare + self._named(*next(iter(value.items())))
        return bare

    def _with_fields(self, names: tuple[str, ...], order: list[int]) -> list[int]:
        members = self._union.members
        found = [index for index in order if all(name in members[index].fields for name in names)]
        self._by_fields[names] = found
        return found

    def _named(self, name: Any, content: Any) -> list[tuple[int, Any]]:
        found = isinstance(name, str) and (self._by_label.get(name) or self._by_name.get(name))
        return [(index, content) for index in found or ()]

    def _order(self, kind: type) -> list[int]:
        kinds = self._kinds
        members = self._union.members
        if kind is type(None):
            return [kinds.index("null")] if "null" in kinds else []

        order = [index for index in range(len(kinds)) if kinds[index] != "null"]
        if "float" in kinds and "double" in kinds[kinds.index("float") :]:  # A double is more precise.
            single, double = kinds.index("float"), kinds.index("double")
            order = [double if index == single else index for index in order if index != double]

        if kind is Fields:
            return sorted(order, key=lambda index: kinds[index] != "record")
        if "map" in kinds:  # fastavro takes a record only if no map fits.
            order.sort(key=lambda index: kinds[index] == "record")
        if issubclass(kind, int) and self._form is not Form.DEFAULT:
            order.sort(key=lambda index: kinds[index] in FLOATS)
        if kind in PLAIN_CLASSES:
            if kind is not str or self._form.is_python:  # A logical type would give it back as another class.
                order.sort(key=lambda index: logical_name(members[index], self._form) is not None)
            return [index for index in order if may_take(members[index], self._form, kind)]
        if not issubclass(kind, str):  # Its text is the last resort.
            order.sort(key=lambda index: kinds[index] == "string" and not logical_type(members[index]))
        return order


def _furthest(misfits: list[Mismatch]) -> Mismatch:
    return max(misfits, key=lambda mismatch: len(mismatch.keys))


def may_round_differently(union: Type) -> bool:
    """Whether it can be worth asking `rounds`. False for most unions, also of records that share a timestamp."""
    names = set(map(logical_type, union.members))
    has_rivals = sum(branch.kind != "null" for branch in union.members) > 1
    if {"time-millis", "time-micros"} <= names or ("date" in names and has_rivals):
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
        is_rounding = type_.kind == "float" or _is_in_millis(type_) or logical_type(type_) == "date"
        if is_rounding or len(found) > MAX_SEARCHED_TYPES:
            return True
        inside = {*type_.members, *(field.type for field in type_.fields.values())} - seen
        seen |= inside
        found += inside
    return False


def _is_in_millis(type_: Type) -> bool:
    return (logical_type(type_) or "").endswith("millis")


def rounds(type_: Type, value: Any, depth: int, budget: Budget) -> bool:
    """Whether a type would round some part of a value, if it takes it. Raises ``LimitExceeded``.

    That is a double in a ``float``, microseconds in milliseconds, or a midnight in a ``date``. A union prefers a branch
    that doesn't round. All other losses are refused, so they need no look ahead.
    """
    budget.spend(depth=depth)
    if type_.kind == "union":
        if any(branch.kind == "double" for branch in type_.members) and isinstance(value, float):
            return False
        if any(logical_type(branch) == "time-micros" for branch in type_.members) and isinstance(value, time):
            return False
        return any(rounds(branch, value, depth, budget) for branch in type_.members)

    if isinstance(value, float):
        return type_.kind == "float" and is_rounded(value, "float")
    if isinstance(value, datetime) and logical_type(type_) == "date":
        return value.timetz() == time.min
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
