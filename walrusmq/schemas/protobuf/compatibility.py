"""Whether one Protobuf schema reads the data of another. Fields are compared by number and by their wire form."""

from collections.abc import Iterator
from typing import Any

from walrusmq.schemas.errors import Problem
from walrusmq.schemas.protobuf.linker import messages_of
from walrusmq.schemas.protobuf.parser import Field
from walrusmq.schemas.protobuf.printer import type_of

_ALIKE = (
    {Field.TYPE_INT32, Field.TYPE_INT64, Field.TYPE_UINT32, Field.TYPE_UINT64, Field.TYPE_BOOL, Field.TYPE_ENUM},
    {Field.TYPE_SINT32, Field.TYPE_SINT64},
    {Field.TYPE_FIXED32, Field.TYPE_SFIXED32},
    {Field.TYPE_FIXED64, Field.TYPE_SFIXED64},
    {Field.TYPE_STRING, Field.TYPE_BYTES},
)
_NEW_NUMBER = "Keep the field as it was, and add another with a new number."


def problems(readers: list[Any], writers: list[Any]) -> Iterator[Problem]:
    """Yield the incompatibilities. Each list has the descriptors of a schema's imports, and then of its own file."""
    if readers[-1].package != writers[-1].package:
        reason = f"the reader's package is {readers[-1].package!r}, the writer's {writers[-1].package!r}"
        yield Problem("PACKAGE_CHANGED", "package", reason, "Keep the package, or use a new subject.")
        return

    ours = {name: message for file in readers for name, message in messages_of(file)}
    theirs = {name: message for file in writers for name, message in messages_of(file)}
    our_delimited = _delimited(readers)
    their_delimited = _delimited(writers)
    our_names = _local_names(readers)
    their_names = _local_names(writers)

    pairs = [(name, name) for name, message in messages_of(writers[-1]) if not message.options.map_entry]
    seen = set(pairs)
    for our_name, their_name in pairs:  # grows as fields lead to maps and to imported messages
        if our_name not in ours:
            yield Problem("MESSAGE_REMOVED", our_name[1:], "the reader lacks this message", "Keep it in both.")
            continue

        read = {field.number: field for field in ours[our_name].field}
        written = {field.number: field for field in theirs[their_name].field}
        yield from _oneofs(our_name[1:], ours[our_name], theirs[their_name])

        for number in sorted(read.keys() | written.keys()):
            new = read.get(number)
            old = written.get(number)
            where = f"{our_name[1:]}.{(new or written[number]).name}"
            if _is_required(new) != _is_required(old):
                rule = "REQUIRED_FIELD_ADDED" if _is_required(new) else "REQUIRED_FIELD_REMOVED"
                yield Problem(rule, where, "only one side requires it", "Keep the required fields as they were.")
            if new is None or old is None:
                continue

            change = f"the reader has {type_of(new)} where the writer has {type_of(old)}"
            if new.type != old.type and not any({new.type, old.type} <= kinds for kinds in _ALIKE):
                rule = "FIELD_KIND_CHANGED" if new.type_name or old.type_name else "FIELD_SCALAR_KIND_CHANGED"
                yield Problem(rule, where, change, _NEW_NUMBER)
            elif new.type in (Field.TYPE_MESSAGE, Field.TYPE_GROUP):
                pair = new.type_name, old.type_name
                is_renamed = pair[0] != pair[1] and our_names[pair[0]] != their_names[pair[1]]
                if is_renamed and not (ours[pair[0]].options.map_entry and theirs[pair[1]].options.map_entry):
                    yield Problem("FIELD_NAMED_TYPE_CHANGED", where, change, _NEW_NUMBER)
                elif ((our_name, number) in our_delimited) != ((their_name, number) in their_delimited):
                    yield Problem("FIELD_KIND_CHANGED", where, "only one side encodes it as DELIMITED", _NEW_NUMBER)
                elif pair not in seen:
                    seen.add(pair)
                    pairs.append(pair)
            elif old.label == Field.LABEL_REPEATED and new.label != old.label and old.type not in _ALIKE[-1]:
                yield Problem("FIELD_NUMERIC_LABEL_CHANGED", where, "only the writer repeats this number", _NEW_NUMBER)


def _local_names(files: list[Any]) -> dict[str, str]:
    """Each message's name without its package. A message may move to another package if its fields still fit."""
    return {name: name[1:].removeprefix(f"{file.package}.") for file in files for name, _ in messages_of(file)}


def _delimited(files: list[Any]) -> set[tuple[str, int]]:
    """The (message, number) of each field with the DELIMITED encoding, which has an end tag instead of a length."""
    return {
        (name, field.number)
        for file in files
        for name, message in messages_of(file)
        for field in message.field
        if (field.options.features.message_encoding or file.options.features.message_encoding)
        == file.options.features.DELIMITED
    }


def _is_required(field: Any) -> bool:
    if field is None:
        return False
    features = field.options.features
    return bool(field.label == Field.LABEL_REQUIRED or features.field_presence == features.LEGACY_REQUIRED)


def _oneof(field: Any) -> int | None:
    return field.oneof_index if field.HasField("oneof_index") and not field.proto3_optional else None


def _oneofs(message: str, reader: Any, writer: Any) -> Iterator[Problem]:
    """A whole oneof may be removed, but one that stays must keep its fields."""
    read, written = ({field.number: field for field in message.field} for message in (reader, writer))
    staying = {oneof.name for oneof in reader.oneof_decl}
    # For each oneof of the reader: the writer's oneof or plain field that its first shared field comes from.
    origins: dict[int, tuple[str, int]] = {}
    for number, old in written.items():
        where = f"{message}.{old.name}"
        theirs = _oneof(old)
        if number not in read:
            if theirs is not None and writer.oneof_decl[theirs].name in staying:
                yield Problem("ONEOF_FIELD_REMOVED", where, "the reader's oneof lacks this field", "Keep it in both.")
        elif (ours := _oneof(read[number])) is not None:
            origin = ("field", number) if theirs is None else ("oneof", theirs)
            if origins.setdefault(ours, origin) != origin:
                reason = "the writer may set it together with another field of the reader's oneof"
                yield Problem("MULTIPLE_FIELDS_MOVED_TO_ONEOF", where, reason, "Give the oneof new fields instead.")
