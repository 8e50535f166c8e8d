"""Finds the fields whose logical types differ between two schemas. A registry's verdict ignores them."""

from collections.abc import Iterator

from walrusmq.schemas.avro.compatibility import Comparison, is_promoted
from walrusmq.schemas.avro.logical import declared_type
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.errors import Problem

RULE = "LOGICAL_TYPE_CHANGE"
BREAKING_RULE = "BREAKING_LOGICAL_TYPE_CHANGE"
"""Old records don't survive the change: a reader refuses them, or takes their stored value for another one."""
_WAYS_OUT = {
    RULE: "Check that the stored values of both versions mean the same.",
    BREAKING_RULE: "Readers refuse or misread the records of the other version: add a field of another name.",
}
_BINARY = ("decimal", "big-decimal", "duration")


def find_changes(old: Type, new: Type, path: str) -> Iterator[Problem]:
    """The breaking changes come first. Either schema may be the reader, since each may choose other union branches."""
    found: dict[Problem, None] = {}
    for reader, writer in (new, old), (old, new):
        problems = _Changes(is_reader_new=reader is new).problems(reader, writer, path)
        found |= dict.fromkeys(problem for problem in problems if problem.rule in _WAYS_OUT)

    yield from sorted(found, key=lambda problem: problem.rule != BREAKING_RULE)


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
            rule = RULE if _is_survived(old, new) else BREAKING_RULE
            yield Problem(rule, path, reason, _WAYS_OUT[rule])
        yield from super().problems(reader, writer, path, depth)


def _is_survived(old: Type, new: Type) -> bool:
    """A decimal may gain digits, and a number or a text may gain or lose a meaning. A new unit or scale changes it."""
    names = declared_type(old), declared_type(new)
    if names == ("decimal", "decimal"):
        has_same_scale = old.extras.get("scale", 0) == new.extras.get("scale", 0)
        return bool(has_same_scale and old.extras["precision"] <= new.extras["precision"])
    return None in names and not any(name in _BINARY for name in names)


def _spelled(type_: Type) -> str | None:
    name = declared_type(type_)
    return f"decimal({type_.extras['precision']}, {type_.extras.get('scale', 0)})" if name == "decimal" else name
