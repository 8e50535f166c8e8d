"""Refuses the values of a `Shape` that wouldn't come back equal, before a format sees them.

A dataclass checks nothing itself, pydantic drops the fields of a subclass, and a schema may take more than its
annotation means, such as a number for a time.
"""

from collections.abc import Iterable
from datetime import MAXYEAR, MINYEAR, UTC, datetime
from enum import Enum
from typing import Any

from walrusmq.schemas.deriving.shapes import Kind, Shape
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.numbers import refuse_rounding
from walrusmq.schemas.objects import SCALARS

_SIMPLE = (Kind.NULL, Kind.BOOLEAN, Kind.INTEGER, Kind.FLOAT, Kind.TEXT, Kind.BYTES, Kind.DECIMAL, Kind.UUID, Kind.DATE)


class Checker:
    """Checks the values of one schema's shapes. Threads may share it."""

    def __init__(self) -> None:
        self._fields: dict[Shape, list[tuple[str, frozenset[type], Shape]]] = {}

    def check(self, shape: Shape, value: Any, depth: int = 0) -> None:
        """Raises ``Mismatch``."""
        if depth > MAX_DEPTH:
            raise Mismatch(f"it nests more than {MAX_DEPTH} levels deep")
        if type(value) is not shape.classes[0] or shape.members:
            shape = branch_for(shape, value)

        kind = shape.kind
        if kind is Kind.RECORD:
            self._record(shape, value, depth + 1)
        elif kind is Kind.TIMESTAMP:
            _check_timestamp(value)
        elif kind is Kind.LIST:
            self._each(shape.members[0], enumerate(value), depth + 1)
        elif kind is Kind.MAP:
            self._each(shape.members[0], zip(value, value, strict=True), depth + 1)
            self._each(shape.members[1], value.items(), depth + 1)
        elif kind is Kind.JSON:
            self._json(shape, value, depth + 1)
        elif kind is Kind.FLOAT:
            refuse_rounding(value, "double")
        elif kind is Kind.DATE and isinstance(value, datetime):
            raise Mismatch(f"{value} would lose its time of day: pass its date(), or annotate it as a datetime")
        elif shape.choices and kind is not Kind.ENUM and _plain(value) not in shape.choices:
            raise Mismatch(f"{shown(value)} is not one of {', '.join(map(shown, shape.choices))}")

    def _record(self, shape: Shape, value: Any, depth: int) -> None:
        if (fields := self._fields.get(shape)) is None:
            fields = self._fields[shape] = [(each.attribute, _safe(each.shape), each.shape) for each in shape.fields]

        for attribute, safe, inner in fields:
            if type(item := getattr(value, attribute)) not in safe:
                try:
                    self.check(inner, item, depth)
                except Mismatch as mismatch:
                    mismatch.keys.append(attribute)
                    raise

    def _each(self, shape: Shape, items: Iterable[tuple[Any, Any]], depth: int) -> None:
        usual = shape.classes[0] if shape.kind in _SIMPLE and not shape.choices else None
        for key, item in items:
            if type(item) is not usual:
                try:
                    self.check(shape, item, depth)
                except Mismatch as mismatch:
                    mismatch.keys.append(key)
                    raise

    def _json(self, shape: Shape, value: Any, depth: int) -> None:
        if type(value) is list:
            self._each(shape, enumerate(value), depth)
        elif type(value) is dict and all(type(key) is str for key in value):
            self._each(shape, value.items(), depth)
        elif type(value) not in SCALARS:
            what = "a dict with other keys than text" if type(value) is dict else f"a {type(value).__name__}"
            raise Mismatch(f"{what} would come back as something else: name its type in the annotation")


def branch_for(shape: Shape, value: Any) -> Shape:
    """The shape, or its branch, that a value belongs to. Raises ``Mismatch``."""
    kind = type(value)
    branches = shape.branches
    for branch in branches:
        if branch.classes[0] is kind:
            return branch

    for branch in branches:
        if isinstance(_plain(value) if branch.choices and branch.kind is not Kind.ENUM else value, branch.classes):
            if branch.kind is Kind.RECORD:
                raise Mismatch(f"a {kind.__name__} would come back as a {branch.name}: name it in a union")
            return branch
    wanted = " or ".join("None" if branch.kind is Kind.NULL else branch.name for branch in branches)
    raise Mismatch(f"expected {wanted}, got {'None' if value is None else kind.__name__}")


def _plain(value: Any) -> Any:
    """A model that uses the values of its enums may still have a member as its default."""
    return value.value if isinstance(value, Enum) else value


def _safe(shape: Shape) -> frozenset[type]:
    """The classes whose values need no check."""
    return frozenset(
        branch.classes[0]
        for branch in shape.branches
        if branch.kind is Kind.ENUM or (branch.kind in _SIMPLE and not branch.choices)
    )


def _check_timestamp(moment: datetime) -> None:
    if moment.tzinfo is UTC:
        return
    if (offset := moment.utcoffset()) is None:
        raise Mismatch(f"{moment} has no time zone: give it one, or annotate it as pydantic's NaiveDatetime")
    if offset.seconds % 60 or offset.microseconds:
        raise Mismatch(f"the time zone of {moment} has seconds, which not all readers keep: convert it to UTC")

    if moment.year in (MINYEAR, MAXYEAR):
        try:
            moment.astimezone(UTC)
        except OverflowError:
            raise Mismatch(f"in UTC, {moment} is outside the years that Python has") from None
