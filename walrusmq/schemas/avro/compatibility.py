"""Avro's rules of schema resolution. As in Confluent's registry, namespaces and logical types are ignored.

The *writer* is the schema that encoded the data, and the *reader* is the schema that must decode it.
"""

from collections.abc import Iterator

from walrusmq.schemas.avro.model import NO_DEFAULT, Field, Type
from walrusmq.schemas.errors import Problem
from walrusmq.schemas.limits import Budget

_NEW_FIELD = "Keep the type, or add a field of another name with a default."
_PROMOTIONS = {
    "int": ("long", "float", "double"),
    "long": ("float", "double"),
    "float": ("double",),
    "string": ("bytes",),
    "bytes": ("string",),
}
"""The other types that can read each type."""


class Comparison:
    """Compares two schemas. Each pair of records is looked at once, which ends cycles and keeps the work small."""

    def __init__(self) -> None:
        self._seen: set[tuple[Type, Type]] = set()
        self._budget = Budget()

    def problems(self, reader: Type, writer: Type, path: str, depth: int = 0) -> Iterator[Problem]:
        self._budget.spend(depth=depth)
        if writer.kind == "union":
            for branch in writer.members:
                yield from self.problems(reader, branch, path, depth)
        elif reader.kind == "union":
            yield from self._union(reader, writer, path, depth)
        elif reader.kind != writer.kind:
            if not is_promoted(reader.kind, writer.kind):
                reason = f"The reader's {reader} can't read the writer's {writer}."
                yield Problem("TYPE_MISMATCH", path, reason, f"Use a union of both types. {_NEW_FIELD}")
        elif reader.members:
            yield from self.problems(reader.members[0], writer.members[0], f"{path}[]", depth + 1)
        elif reader.full_name and (reader, writer) not in self._seen:
            self._seen.add((reader, writer))
            yield from self._named(reader, writer, path, depth)

    def _union(self, reader: Type, writer: Type, path: str, depth: int) -> Iterator[Problem]:
        if branch := branch_for(reader, writer, self._budget):
            yield from self.problems(branch, writer, path, depth)
        else:
            reason = f"The reader's union {reader} has no branch for the writer's {writer}."
            yield Problem("MISSING_UNION_BRANCH", path, reason, f"Keep {writer.label} in the reader's union.")

    def _named(self, reader: Type, writer: Type, path: str, depth: int) -> Iterator[Problem]:
        if not has_name_of(reader, writer, self._budget):
            reason = f"The reader's {reader} has another name than the writer's {writer}."
            way_out = f'Keep the name, or give the reader "aliases": ["{writer.full_name}"].'
            yield Problem("NAME_MISMATCH", path, reason, way_out)
        if reader.size != writer.size:
            reason = f"The reader's {reader} has {reader.size} bytes, and the writer's has {writer.size}."
            yield Problem("FIXED_SIZE_MISMATCH", path, reason, _NEW_FIELD)
        self._budget.spend((len(reader.symbols) + len(writer.symbols)) // 8)
        if reader.default_symbol is None and (missing := sorted(set(writer.symbols) - set(reader.symbols))):
            reason = f"The reader's {reader} lacks {', '.join(missing[:8])}{', ...' if missing[8:] else ''}."
            way_out = 'Keep the symbols the same, or give the reader\'s enum a "default".'
            yield Problem("MISSING_ENUM_SYMBOLS", path, reason, way_out)
        for field in reader.fields.values():
            yield from self._field(field, writer, f"{path}.{field.name}", depth)

    def _field(self, field: Field, writer: Type, path: str, depth: int) -> Iterator[Problem]:
        self._budget.spend(1 + len(field.aliases))
        written = [writer.fields[name] for name in dict.fromkeys((field.name, *field.aliases)) if name in writer.fields]
        if len(written) > 1:
            reason = f"The reader's field {field.name} matches the writer's {written[0].name} and {written[1].name}."
            yield Problem("AMBIGUOUS_FIELD_ALIAS", path, reason, f'Remove {written[1].name} from its "aliases".')
        elif written:
            yield from self.problems(field.type, written[0].type, path, depth + 1)
        elif field.default is NO_DEFAULT:
            reason = f"The reader's field {field.name} has no default, and the writer's schema lacks it."
            way_out = 'Give the field a "default". If it was renamed, list the other name in its "aliases".'
            yield Problem("READER_FIELD_MISSING_DEFAULT_VALUE", path, reason, way_out)


def branch_for(union: Type, writer: Type, budget: Budget) -> Type | None:
    """The branch that a reader chooses: by name and kind, not by fields. As in Java, a promotion comes last."""
    budget.spend(len(union.members) // 8)
    alike = [branch for branch in union.members if branch.kind == writer.kind]
    chosen = [branch for branch in alike if branch.full_name == writer.full_name]
    chosen = chosen or [branch for branch in alike if has_name_of(branch, writer, budget)]
    chosen = chosen or [branch for branch in union.members if is_promoted(branch.kind, writer.kind)]
    return chosen[0] if chosen else None


def has_name_of(reader: Type, writer: Type, budget: Budget) -> bool:
    budget.spend(1 + len(reader.aliases) // 8)
    return reader.name == writer.name or writer.full_name in reader.aliases


def is_promoted(reader_kind: str, writer_kind: str) -> bool:
    return reader_kind in _PROMOTIONS.get(writer_kind, ())
