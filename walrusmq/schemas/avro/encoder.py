"""Turns values into Avro's binary form: the same bytes as fastavro, and so as confluent-kafka's serializer."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from io import BytesIO
from typing import Any

from avro.io import BinaryEncoder

from walrusmq.schemas.avro import logical
from walrusmq.schemas.avro.model import INTEGER_BITS, NO_DEFAULT, Field, Type, TypeMismatch
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.objects import Fields, as_text, is_object, symbol_of, taken_apart

BYTES_PER_STEP = 64
"""Long values use up more of the budget, because defaults and unions can cause a value to be written many times."""
NOT_FINITE = ("NaN", "Infinity", "-Infinity")
"""JSON has no such numbers, so they are strings there."""
SIGNIFICAND_BITS = {"float": 24, "double": 53}
_PLAIN_TYPES = frozenset((str, int, float, bool, bytes, dict, list, Fields, type(None)))


class Form(Enum):
    """How values are given."""

    PYTHON = auto()
    JSON = auto()
    """Bytes are strings of the code points 0 to 255, and logical types are readable text."""
    DEFAULT = auto()
    """A field's default in a schema. It is like JSON, except that logical types have their underlying values."""


class _WrongType(TypeMismatch):
    """The value isn't even of the right kind, so a union's error need not mention this branch."""


class Encoder:
    """Encodes values into ``buffer``. A `Budget` limits the work."""

    def __init__(self, form: Form, budget: Budget) -> None:
        self.buffer = BytesIO()
        self._binary = BinaryEncoder(self.buffer)
        self._form = form
        self._budget = budget

    def write(self, type_: Type, value: Any, depth: int = 0) -> None:
        """Encode a value as this type. Raises ``TypeMismatch`` or ``LimitExceeded``."""
        self._budget.spend(depth=depth)
        if type(value) not in _PLAIN_TYPES:
            value = _adapted(type_, value)
        if type_.extras and self._form is not Form.DEFAULT and (name := logical.logical_type(type_)):
            is_text = self._form is Form.JSON or name == "date"
            value = logical.to_stored(name, type_, logical.from_json(name, value) if is_text else value)

        match type_.kind:
            case "union":
                self._union(type_, value, depth)
            case "record" if isinstance(value, Mapping):
                self._record(type_, value, depth)
            case "array" if isinstance(value, list | tuple):
                self._collection(type_, value, depth)
            case "map" if isinstance(value, Mapping):
                self._collection(type_, value, depth)
            case _:
                self._simple(type_, value)

    def _simple(self, type_: Type, value: Any) -> None:
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        is_text = isinstance(value, str)
        is_json_text = is_text and self._form is not Form.PYTHON

        match type_.kind:
            case "null" if value is None:
                pass
            case "boolean" if isinstance(value, bool):
                self._binary.write_boolean(value)
            case "int" | "long" if is_number and isinstance(value, int):
                without_sign = ~value if value < 0 else value
                if without_sign.bit_length() >= INTEGER_BITS[type_.kind]:
                    raise TypeMismatch(f"{shown(value)} is out of range for {type_}")
                self._binary.write_long(value)
            case "float" | "double" if is_number or (is_json_text and value in NOT_FINITE):
                write = self._binary.write_float if type_.kind == "float" else self._binary.write_double
                try:
                    write(float(value))
                except OverflowError:
                    raise TypeMismatch(f"{shown(value)} is out of range for {type_}") from None
            case "string" if is_text:
                self._bytes(type_, _encoded(value, "utf-8", "has half of a surrogate pair"))
            case "bytes" | "fixed" if is_json_text:
                self._bytes(type_, _encoded(value, "latin-1", r"stands for bytes, so it takes only \u0000 to \u00ff"))
            case "bytes" | "fixed" if isinstance(value, bytes | bytearray | memoryview):
                self._bytes(type_, bytes(value))
            case "enum" if is_text:
                self._budget.spend(len(type_.symbols) // BYTES_PER_STEP)
                if value not in type_.symbols:
                    more = ", ..." if type_.symbols[8:] else ""
                    raise TypeMismatch(f"{shown(value)} is not one of {', '.join(type_.symbols[:8])}{more}")
                self._binary.write_long(type_.symbols.index(value))
            case _:
                raise _WrongType(f"expected {self._wanted(type_)}, got {shown(value)}")

    def _wanted(self, type_: Type) -> str:
        """The type for an error message, with the Python class of a logical type."""
        branches = type_.members if type_.kind == "union" else (type_,)
        names = filter(None, map(logical.logical_type, branches)) if self._form is Form.PYTHON else ()
        classes = " or ".join(dict.fromkeys(map(logical.python_class, names)))
        wanted = f"one of {type_}" if type_.kind == "union" else str(type_)
        return f"a {classes}, or {wanted}" if classes else wanted

    def _bytes(self, type_: Type, data: bytes) -> None:
        self._budget.spend(len(data) // BYTES_PER_STEP)
        if type_.kind != "fixed":
            self._binary.write_long(len(data))
        elif len(data) != type_.size:
            raise TypeMismatch(f"expected {type_.size} bytes, got {len(data)}")
        self._binary.write(data)

    def _record(self, record: Type, value: Mapping[Any, Any], depth: int) -> None:
        if self._form is not Form.DEFAULT and not value.keys() <= record.fields.keys():
            self._budget.spend(len(value))
            unknown = next(key for key in value if key not in record.fields)
            raise TypeMismatch(f"{record.name} has no such field", unknown)
        for name, field in record.fields.items():
            try:
                if name in value:
                    self.write(field.type, value[name], depth + 1)
                else:
                    self._absent(field, depth + 1)
            except TypeMismatch as mismatch:
                mismatch.keys.append(name)
                raise

    def _absent(self, field: Field, depth: int) -> None:
        if field.default is not NO_DEFAULT:
            form = self._form
            self._form = Form.DEFAULT
            try:
                self.write(field.type, field.default, depth)
            finally:
                self._form = form
            return
        branches = field.type.members if field.type.kind == "union" else (field.type,)
        if self._form is Form.DEFAULT or all(branch.kind != "null" for branch in branches):
            raise TypeMismatch("it is missing, and has no default")
        self.write(field.type, None, depth)

    def _collection(self, type_: Type, value: Any, depth: int) -> None:
        if value:
            self._binary.write_long(len(value))
        for key, item in value.items() if type_.kind == "map" else enumerate(value):
            try:
                if type_.kind == "map":
                    self._simple(_KEY, key)
                self.write(type_.members[0], item, depth + 1)
            except TypeMismatch as mismatch:
                mismatch.keys.append(key)
                raise
        self._binary.write_long(0)

    def _union(self, union: Type, value: Any, depth: int) -> None:
        start = self.buffer.tell()
        misfits = []
        self._budget.spend(len(union.members) // 8)

        for index, content in self._candidates(union, value):
            try:
                self._binary.write_long(index)
                self.write(union.members[index], content, depth)
                return
            except TypeMismatch as mismatch:
                self.buffer.seek(start)
                self.buffer.truncate()
                if mismatch.keys or not isinstance(mismatch, _WrongType):
                    misfits.append(mismatch)

        if misfits:
            raise max(misfits, key=lambda mismatch: len(mismatch.keys))
        raise _WrongType(f"expected {self._wanted(union)}, got {shown(value)}")

    def _candidates(self, union: Type, value: Any) -> list[tuple[int, Any]]:
        """The union branches to try, in order.

        A value can name its branch: ``(name, value)``, or ``{name: value}`` in JSON.
        """
        kinds = [branch.kind for branch in union.members]
        if value is None:
            return [(kinds.index("null"), None)] if "null" in kinds else []

        if "float" in kinds and "double" in kinds[kinds.index("float") :]:  # A double is more precise.
            first = kinds.index("float")
            second = kinds.index("double")
            order = [second if index == first else index for index in range(len(kinds)) if index != second]
        else:
            order = [index for index, kind in enumerate(kinds) if kind != "null"]

        if "map" in kinds and "record" in kinds:  # fastavro takes a record only if no map fits.
            order.sort(key=lambda index: kinds[index] == "record")
        if type(value) is int:
            order.sort(key=lambda index: _would_round(kinds[index], value))
        elif isinstance(value, Fields):  # Two records may have the same fields.
            named = [index for index in order if union.members[index].name == value.name]
            order = named or sorted(order, key=lambda index: kinds[index] != "record")
        elif type(value) not in _PLAIN_TYPES and not isinstance(value, str):  # Its text is the last resort.
            order.sort(key=lambda index: kinds[index] == "string" and not logical.logical_type(union.members[index]))

        bare = [(index, value) for index in order]
        if self._form is Form.PYTHON and isinstance(value, tuple) and len(value) == 2:
            return _named(union, *value) or bare
        if self._form is Form.JSON and isinstance(value, dict) and len(value) == 1:
            return bare + _named(union, *next(iter(value.items())))
        return bare


_KEY = Type("string")


def _adapted(type_: Type, value: Any) -> Any:
    """Convert an object, an enum's member, or a value such as a UUID that is to be a plain string."""
    if is_object(value):
        return taken_apart(value)
    if type_.kind == "union":
        return value
    if isinstance(value, Enum):
        return symbol_of(value, type_.symbols) if type_.kind == "enum" else value.value
    return as_text(value) if type_.kind == "string" and not logical.logical_type(type_) else value


def _would_round(kind: str, number: int) -> bool:
    """Whether ``kind`` is a floating-point type that can't hold this integer exactly."""
    if kind not in SIGNIFICAND_BITS:
        return False

    significant_digits = f"{abs(number):b}".rstrip("0")
    return len(significant_digits) > SIGNIFICAND_BITS[kind]


def _named(union: Type, name: Any, content: Any) -> list[tuple[int, Any]]:
    found = [index for index, branch in enumerate(union.members) if name == branch.label]
    found = found or [index for index, branch in enumerate(union.members) if name and name == branch.name]
    return [(index, content) for index in found]


def _encoded(text: str, encoding: str, complaint: str) -> bytes:
    try:
        return text.encode(encoding)
    except UnicodeEncodeError:
        raise TypeMismatch(f"{shown(text)} {complaint}") from None
