"""Chooses the branch of a union for a value: the first that gives it back as it was, or else that fits."""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from walrusmq.schemas.avro import logical
from walrusmq.schemas.avro.binary import FLOATS, write_number
from walrusmq.schemas.avro.generating import FAULTS, located
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.avro.rounding import may_round_differently, rounds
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
from walrusmq.schemas.objects import Fields

FIELDS_PER_STEP = 8
"""Comparing names is cheaper than writing values."""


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
            order.sort(key=lambda index: kinds[index] == "string" and not logical.logical_type(members[index]))
        return order


def _furthest(misfits: list[Mismatch]) -> Mismatch:
    return max(misfits, key=lambda mismatch: len(mismatch.keys))
