"""Finds the fields whose logical types differ between two schemas. A registry's verdict ignores them."""

from __future__ import annotations

from collections.abc import Iterator

from walrusmq.schemas.avro.compatibility import Comparison, is_promoted
from walrusmq.schemas.avro.logical import declared_type
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.schema import Problem

RULE = "LOGICAL_TYPE_CHANGE"
_WAY_OUT = "Readers may refuse or misread the records of the other version. To be safe, add a field of another name."


def find_changes(old: Type, new: Type, path: str) -> Iterator[Problem]:
    """Either schema may be the reader, since a union's branch may be chosen in only one direction."""
    seen: set[Problem] = set()
    for reader, writer in (new, old), (old, new):
        for problem in _Changes(is_reader_new=reader is new).problems(reader, writer, path):
            if problem.rule == RULE and problem not in seen:
                seen.add(problem)
                yield problem


class _Changes(Comparison):
    """Also reports a changed logical type, wherever the comparison pairs two types."""

    def __init__(self, *, is_reader_new: bool) -> None:
        super().__init__()
        self._is_reader_new = is_reader_new

    def problems(self, reader: Type, writer: Type, path: str, depth: int = 0) -> Iterator[Problem]:
        is_readable = reader.kind == writer.kind or is_promoted(reader.kind, writer.kind)
        if is_readable and _spelled(reader) != _spelled(writer):
            old, new = (writer, reader) if self._is_reader_new else (reader, writer)
            reason = f"It changes from {_spelled(old) or old} to {_spelled(new) or new}."
            yield Problem(RULE, path, reason, _WAY_OUT)
        yield from super().problems(reader, writer, path, depth)


def _spelled(type_: Type) -> str | None:
    name = declared_type(type_)
    return f"decimal({type_.extras['precision']}, {type_.extras.get('scale', 0)})" if name == "decimal" else name
