"""Turns Avro's binary form into values. It trusts no count and no length in the data."""

from __future__ import annotations

import json
import math
import struct
from collections.abc import Callable
from io import BytesIO
from typing import Any

from avro.io import BinaryDecoder

from walrusmq.schemas.avro import logical
from walrusmq.schemas.avro.model import INTEGER_BITS, Type, TypeMismatch
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.objects import Fields

MAX_VARINT_BYTES = 10


class _Binary(BinaryDecoder):
    """The library's decoder, with limits on lengths and on the size of a number."""

    def __init__(self, data: bytes) -> None:
        super().__init__(BytesIO(data))
        self.left = len(data)

    def read(self, n: int) -> bytes:
        if not 0 <= n <= self.left:
            raise TypeMismatch("the data ends too early" if n > 0 else "a length is negative")
        self.left -= n
        return self.reader.read(n)

    def read_long(self) -> int:
        zigzag = 0
        for shift in range(0, 7 * MAX_VARINT_BYTES, 7):
            (byte,) = self.read(1)
            zigzag |= (byte & 0x7F) << shift
            if byte < 0x80:
                return (zigzag >> 1) ^ -(zigzag & 1)
        raise TypeMismatch(f"a number is longer than {MAX_VARINT_BYTES} bytes")


class Decoder:
    """Decodes one key or value. A `Budget` limits the work.

    With ``keeps_names``, records are `Fields`, whose names tell apart the branches of a union.
    """

    def __init__(
        self, data: bytes, *, as_json: bool = False, keeps_names: bool = False, budget: Budget | None = None
    ) -> None:
        self._binary = _Binary(data)
        self._as_json = as_json
        self._keeps_names = keeps_names
        self._budget = budget or Budget.for_input(len(data))

    def read_all(self, root: Type) -> Any:
        """Decode one value, which must use up the data. Raises ``TypeMismatch`` or ``LimitExceeded``."""
        value = self._read_root(root)
        if self._binary.left:
            raise TypeMismatch(f"{self._binary.left:,} bytes are left over, so another schema wrote the data")
        return value

    def _read_root(self, root: Type) -> Any:
        return self._read(root, 0)

    def _read(self, type_: Type, depth: int) -> Any:
        self._budget.spend(depth=depth)
        if type_.kind == "union":
            type_ = self._written_branch(type_)
        if type_.kind == "record":
            return self._record(type_, depth)
        if type_.members:
            return self._collection(type_, depth, self._read)
        value = self._simple(type_)
        return self._presented(type_, value) if type_.extras or self._as_json else value

    def _written_branch(self, union: Type) -> Type:
        return union.members[self._index(len(union.members), "union's branch")]

    def _presented(self, type_: Type, value: Any) -> Any:
        if type_.extras and (name := logical.logical_type(type_)):
            value = logical.from_stored(name, type_, value)
            return logical.to_json(name, value) if self._as_json else value
        return _for_json(type_, value) if self._as_json else value

    def _simple(self, type_: Type) -> Any:
        match type_.kind:
            case "string":
                return self._string()
            case "int" | "long":
                number = self._binary.read_long()
                without_sign = ~number if number < 0 else number
                if without_sign.bit_length() >= INTEGER_BITS[type_.kind]:
                    raise TypeMismatch(f"{number} is out of range for {type_}")
                return number
            case "boolean":
                (byte,) = self._binary.read(1)
                if byte > 1:
                    raise TypeMismatch(f"byte {byte} is no boolean")
                return bool(byte)
            case "float":
                return self._binary.read_float()
            case "double":
                return self._binary.read_double()
            case "bytes":
                return self._binary.read_bytes()
            case "fixed":
                return self._binary.read(type_.size)
            case "enum":
                return type_.symbols[self._index(len(type_.symbols), "symbol")]
        return None

    def _string(self) -> str:
        try:
            return self._binary.read_utf8()
        except UnicodeDecodeError:
            raise TypeMismatch("a string is not UTF-8") from None

    def _index(self, count: int, what: str) -> int:
        index = self._binary.read_long()
        if not 0 <= index < count:
            raise TypeMismatch(f"the {what} number {index} doesn't exist")
        return index

    def _record(self, record: Type, depth: int) -> dict[str, Any]:
        result = {}
        for name, field in record.fields.items():
            try:
                result[name] = self._read(field.type, depth + 1)
            except TypeMismatch as mismatch:
                mismatch.keys.append(name)
                raise
        return self._as_record(record, result)

    def _as_record(self, record: Type, values: dict[str, Any]) -> dict[str, Any]:
        return Fields(record.name, values) if self._keeps_names else values

    def _collection(self, type_: Type, depth: int, read_item: Callable[[Type, int], Any]) -> Any:
        result: dict[Any, Any] = {}
        while count := self._binary.read_long():
            if count < 0:
                self._binary.read_long()  # The block's size in bytes, which is only needed to skip it.
            # Nulls and empty records take no bytes, so charge the budget up front to refuse a huge count at once.
            self._budget.spend(max(0, abs(count) - self._binary.left))
            for _ in range(abs(count)):
                key = self._string() if type_.kind == "map" else len(result)
                try:
                    result[key] = read_item(type_.members[0], depth + 1)
                except TypeMismatch as mismatch:
                    mismatch.keys.append(key)
                    raise
        return result if type_.kind == "map" else list(result.values())


def _for_json(type_: Type, value: Any) -> Any:
    if isinstance(value, bytes):
        return value.decode("latin-1")
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    return _shortest(value) if type_.kind == "float" else value


def _shortest(single: float) -> float:
    """Round a 32-bit float to few digits without changing its bits: 0.1 instead of 0.10000000149011612."""
    for digits in (6, 7, 8, 9):
        short = float(f"{single:.{digits}g}")
        if abs(short) < 3.4e38 and struct.pack("<f", short) == struct.pack("<f", single):
            return short
    return single
