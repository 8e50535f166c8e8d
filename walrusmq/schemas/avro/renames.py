"""Finds the records that lose one field and gain another. If that is a rename, Avro drops the old values in silence."""

from collections.abc import Iterator

from walrusmq.schemas.avro.model import Type


def possible_renames(old: Type, new: Type) -> Iterator[str]:
    """One sentence for each such record, at any depth. An alias counts as the field's name."""
    old_records = _records_in(old)
    for name, record in _records_in(new).items():
        before = old_records[name].fields.keys() if name in old_records else set[str]()
        names = {field.name: {field.name, *field.aliases} for field in record.fields.values()}
        dropped = before - set[str]().union(*names.values())
        added = [field for field, known_as in names.items() if known_as.isdisjoint(before)]

        if dropped and added:
            yield (
                f"{name} loses {', '.join(sorted(dropped))} and gains {', '.join(added)}. If that is a rename, or a "
                "model's new alias, old records give the default instead of their value."
            )


def _records_in(root: Type) -> dict[str, Type]:
    found = [root]
    seen = {root}
    for type_ in found:
        for inner in (*type_.members, *(field.type for field in type_.fields.values())):
            if inner not in seen:
                seen.add(inner)
                found.append(inner)
    return {type_.name: type_ for type_ in found if type_.kind == "record"}
