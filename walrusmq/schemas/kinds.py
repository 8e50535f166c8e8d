"""Several kinds of event in one topic: reads each record into the class of a union that has the record's name."""

from collections.abc import Sequence
from types import NoneType
from typing import Any

from walrusmq.schemas.building import Builder
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.hints import branches_of, tag_of
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.objects import has_fields
from walrusmq.schemas.schema import Schema


def message_of(generated: object) -> str | None:
    """The full name of a generated Protobuf class, or of an instance's class."""
    return getattr(getattr(generated, "DESCRIPTOR", None), "full_name", None)


def classes_in(hint: Any) -> dict[str, type] | None:
    """The classes of a union by their records' names, or None for anything but a union. Raises TypeError."""
    branches = branches_of(hint)
    if len(branches) == 1:
        return None

    classes: dict[str, type] = {}
    for kind in (branch for branch in branches if branch is not NoneType):
        if not has_fields(kind) and not (isinstance(kind, type) and message_of(kind)):
            raise TypeError(f"a union may have dataclasses, pydantic models and Protobuf classes, but not {kind!r}")
        if classes.setdefault(name := message_of(kind) or kind.__name__, kind) is not kind:
            raise TypeError(f"two classes of the union have the name {name}, so their records look alike: rename one")
    return classes


class Kinds:
    """Builds the classes of one union."""

    def __init__(self, classes: dict[str, type]) -> None:
        self._builders = {name: Builder(kind) for name, kind in classes.items() if has_fields(kind)}
        self._generated = {name: kind for name, kind in classes.items() if not has_fields(kind)}
        self._names: Sequence[str] = list(classes)

    def read(self, schema: Any, data: bytes) -> Any:
        """Decode a record of a `Schema`. Raises ``DoesNotFit``, also if no class is known for it."""
        name = schema.kind_in(data)
        if name in self._generated and hasattr(schema, "serialized"):
            return schema.decode(data, into=self._generated[name])
        if name is not None and (builder := self._builders.get(name.rpartition(".")[2])):
            return schema.build(data, builder)
        if schema.has_unnamed_kinds():
            return self._read_by_tag(schema, data)
        raise self._unknown("no named type" if name is None else f"a {name}")

    def _read_by_tag(self, schema: Schema, data: bytes) -> Any:
        tag = tag_of(tuple(builder.kind for builder in self._builders.values()))
        if tag is None:
            raise DoesNotFit(
                "the record's schema has no title that names a class, and the classes have no Literal field"
                " that tells them apart"
            )

        value = schema.decode(data)
        found = value.get(tag.field) if isinstance(value, dict) else None
        if not isinstance(found, str | int) or found not in tag.classes:
            raise self._unknown(f"{shown(found)} as its {tag.field}")
        return self._builders[tag.classes[found].__name__].build(value)

    def _unknown(self, what: str) -> DoesNotFit:
        return DoesNotFit(f"the record holds {what}, and the known kinds are {', '.join(self._names)}")
