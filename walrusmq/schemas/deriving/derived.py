"""The schema of one class, or of a union of classes, with the check of its values."""

import json
from collections.abc import Sequence
from dataclasses import MISSING
from typing import Any

from walrusmq.schemas.deriving.as_avro import as_avro
from walrusmq.schemas.deriving.as_json_schema import as_json_schema
from walrusmq.schemas.deriving.checking import Checker
from walrusmq.schemas.deriving.shapes import UNSTATED, Kind, Shape, Shapes
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.mismatch import Mismatch


class Derived:
    """The same classes always give the same text. Raises ``InvalidSchema`` with the field and the remedy."""

    def __init__(self, classes: Sequence[type], schema_type: str) -> None:
        if schema_type not in ("AVRO", "JSON"):
            raise InvalidSchema(f"a class gives a schema of the type AVRO or JSON, and not {schema_type}")
        self.name = " | ".join(kind.__name__ for kind in classes)
        self._checker = Checker()

        shapes = Shapes(is_avro=schema_type == "AVRO")
        write = as_avro if schema_type == "AVRO" else as_json_schema
        records = []
        place = self.name
        try:
            for kind in classes:
                place = kind.__name__
                records.append(shapes.record(kind))
                self._check_defaults(records[-1], set())
            place = self.name
            self._shape = shapes.union(records)
            self.text = json.dumps(write(self._shape))
        except Mismatch as mismatch:
            raise InvalidSchema(mismatch.message(place)) from None
        except DoesNotFit as error:
            raise InvalidSchema(str(error)) from None

    def _check_defaults(self, shape: Shape, seen: set[Shape]) -> None:
        if shape in seen:
            return
        seen.add(shape)
        for inner in shape.members:
            self._check_defaults(inner, seen)

        for member in shape.fields if shape.kind is Kind.RECORD else ():
            try:
                self._check_defaults(member.shape, seen)
            except Mismatch as mismatch:
                mismatch.keys.append(member.attribute)
                raise
            try:
                if member.default is not MISSING and member.default is not UNSTATED:
                    self._checker.check(member.shape, member.default)
            except Mismatch as mismatch:
                raise Mismatch(f"its default doesn't fit: {mismatch}", member.attribute) from None

    def check(self, value: Any) -> None:
        """Raise ``DoesNotFit`` unless the value is of one of the classes, and would come back equal."""
        try:
            self._checker.check(self._shape, value)
        except Mismatch as mismatch:
            raise DoesNotFit(mismatch.message(type(value).__name__ if mismatch.keys else "value")) from None
