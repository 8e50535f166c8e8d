"""Prints a linked descriptor as canonical ``.proto`` text.

Type names are normalized, so that a schema prints the same whether it arrived as text or as a descriptor.
"""

import re
from collections import deque
from typing import Any, NamedTuple

from google.protobuf import text_encoding, text_format

from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.protobuf.linker import Names, usual_json_name, with_extensions
from walrusmq.schemas.protobuf.parser import MAX_ENUM_NUMBER, MAX_FIELD_NUMBER, Field, entry_name


def type_of(field: Any) -> str:
    return str(field.type_name or Field.Type.Name(field.type)[5:].lower())


def _quoted(text: str) -> str:
    return f'"{text_encoding.CEscape(text, True)}"'  # type: ignore[arg-type]  # it takes text too


def _aggregate(value: Any) -> str:
    """Print an option whose value is a message. A single ``params`` entry is printed as a list, or Java misreads it."""
    if value.DESCRIPTOR.full_name != "confluent.Meta" or len(getattr(value, "params", ())) != 1:
        return f"{{ {text_format.MessageToString(value, as_one_line=True)} }}"
    params = text_format.MessageToString(type(value)(params=value.params), as_one_line=True)
    whole = text_format.MessageToString(value, as_one_line=True)
    return "{ " + whole.replace(params, f"params: [{params.removeprefix('params ')}]") + " }"


def _block(head: str, *sections: list[str]) -> str:
    body = "\n\n".join("\n".join(section) for section in sections if section)
    return f"{head} {{\n{re.sub('(?m)^(?=.)', '  ', body)}\n}}" if body else f"{head} {{}}"


def _range(span: Any, highest: int, past_end: int) -> str:
    last = span.end - past_end
    return str(last) if last == span.start else f"{span.start} to {'max' if last == highest else last}"


class _Statement(NamedTuple):
    """A printed field, oneof or extend, with the fields that it declares."""

    text: str
    fields: list[Any]


def _has_group(fields: Any) -> bool:
    return any(field.type == Field.TYPE_GROUP for field in fields)


def _without_groups(statements: list[_Statement]) -> list[str]:
    return [statement.text for statement in statements if not _has_group(statement.fields)]


class Printer:
    """Prints one file. Messages keep their order, since records name them by position."""

    def __init__(self, file: Any, pool: Any, names: Names, entries: dict[str, Any], normalize: bool) -> None:
        """``entries`` are the messages to print as ``map<K, V>``, by their full names."""
        self._entries = entries
        self._groups: dict[str, Any] = {}
        """The messages that can be the body of a proto2 group, by full name. Printing a group removes its message."""
        self._file = file
        self._pool = pool
        self._normalize = normalize
        self._names = names
        self._scope = f".{file.package}" if file.package else ""

    def text(self) -> str:
        file = self._file
        head = ['edition = "2023";' if file.edition else f'syntax = "{file.syntax or "proto2"}";']
        head += [f"package {file.package};"] if file.package else []

        public = set(file.public_dependency)
        imports = []
        for index, name in enumerate(file.dependency):
            keyword = "import public" if index in public else "import"
            imports.append(f"{keyword} {_quoted(name)};")

        sections = [head, sorted(imports) if self._normalize else imports, self._option_lines(file)]
        self._groups |= {f"{self._scope}.{message.name}": message for message in file.message_type}
        extends = self._extends(file)
        first, rest = self._in_position([extend for extend in extends if _has_group(extend.fields)], file.message_type)
        sections += [first + rest + self._enums(file), _without_groups(extends), [*map(self._service, file.service)]]
        return "\n\n".join("\n".join(section) for section in sections if section) + "\n"

    def _name(self, kind: str) -> str:
        return self._names.short(kind, self._scope) if kind.startswith(".") and not self._normalize else kind

    def _ordered(self, numbered: Any) -> list[Any]:
        return sorted(numbered, key=lambda field: field.number) if self._normalize else list(numbered)

    def _options(self, owner: Any) -> list[str]:
        if not owner.HasField("options"):
            return []

        found = []
        for field, value in with_extensions(owner.options, self._pool).ListFields():
            if field.name == "uninterpreted_option":
                continue
            name = f"({field.full_name})" if field.is_extension else field.name
            is_repeated = not field.has_presence
            for item in value if is_repeated else [value]:
                if field.message_type:
                    text = _aggregate(item)
                elif field.enum_type and item in field.enum_type.values_by_number:
                    text = field.enum_type.values_by_number[item].name
                elif isinstance(item, bytes):
                    text = f'"{text_encoding.CEscape(item, False)}"'
                else:
                    text = _quoted(item) if isinstance(item, str) else str(item).lower()
                found.append(f"{name} = {text}")

        for option in owner.options.uninterpreted_option:
            name = ".".join(f"({part.name_part})" if part.is_extension else part.name_part for part in option.name)
            found.append(f"{name} = {option.aggregate_value}")
        return found

    def _option_lines(self, owner: Any) -> list[str]:
        return [f"option {option};" for option in self._options(owner)]

    def _end(self, owner: Any, *more: str) -> str:
        options = [*more, *self._options(owner)]
        return f" [{', '.join(options)}];" if options else ";"

    def _enums(self, parent: Any) -> list[str]:
        printed = []
        for enum in parent.enum_type:
            values = [f"{value.name} = {value.number}{self._end(value)}" for value in enum.value]
            reserved = self._reserved(enum, MAX_ENUM_NUMBER, 0)
            printed.append(_block(f"enum {enum.name}", reserved, self._option_lines(enum), values))
        return printed

    def _reserved(self, owner: Any, highest: int, past_end: int) -> list[str]:
        items = [_range(span, highest, past_end) for span in owner.reserved_range]
        items += [name if self._file.edition else _quoted(name) for name in owner.reserved_name]
        return [f"reserved {item};" for item in items]

    def _message(self, message: Any, head: str = "") -> str:
        outer = self._scope
        self._scope = f"{self._scope}.{message.name}"
        self._groups |= {f"{self._scope}.{nested.name}": nested for nested in message.nested_type}

        plain: list[_Statement] = []
        members: dict[int, list[Any]] = {}
        for field in message.field if _has_group(message.field) else self._ordered(message.field):
            if field.HasField("oneof_index") and not field.proto3_optional:
                members.setdefault(field.oneof_index, []).append(field)
            else:
                plain.append(_Statement(self._field(field), [field]))

        oneofs = [self._oneof(message.oneof_decl[index], fields) for index, fields in members.items()]
        extends = self._extends(message)
        if blocks := [block for block in oneofs + extends if _has_group(block.fields)]:
            # Blocks with groups must be ordered among the maps and groups. Other fields go first, for a stable result.
            plain = sorted(plain, key=lambda statement: self._implies_message(statement.fields[0])) + blocks
        first, rest = self._in_position(plain, message.nested_type)

        printed = _block(
            head or f"message {message.name}",
            self._reserved(message, MAX_FIELD_NUMBER, 1),
            self._option_lines(message),
            first,
            _without_groups(oneofs),
            [f"extensions {_range(span, MAX_FIELD_NUMBER, 1)}{self._end(span)}" for span in message.extension_range],
            rest + self._enums(message),
            _without_groups(extends),
        )
        self._scope = outer
        return printed

    def _in_position(self, statements: list[_Statement], messages: Any) -> tuple[list[str], list[str]]:
        """Interleave nested messages with the statements.

        Returns the interleaved lines, and the remaining messages, which can be printed after those lines.

        A map or a group implies a nested message, which has a position too. So a message that was declared before such
        a field must also be printed before it.
        """
        positions = {f"{self._scope}.{message.name}": index for index, message in enumerate(messages)}

        def implied(statement: _Statement) -> list[int]:
            return [positions[field.type_name] for field in statement.fields if self._implies_message(field)]

        implying = deque(sorted(filter(implied, statements), key=implied))
        declared = deque(sorted(set(positions.values()).difference(*map(implied, implying))))
        # Maps may be printed in any order, because no record names a map's entry by its position.
        may_swap = not any(_has_group(statement.fields) for statement in implying)
        lines = []
        for statement in statements:
            if not implied(statement):
                lines.append(statement.text)
                continue
            due = implying.popleft()
            position = implied(due)[0]
            while declared and declared[0] < position:
                lines.append(self._message(messages[declared.popleft()]))
            lines.append(statement.text if may_swap else due.text)
        return lines, [self._message(messages[index]) for index in declared]

    def _oneof(self, oneof: Any, fields: list[Any]) -> _Statement:
        return _Statement(_block(f"oneof {oneof.name}", self._option_lines(oneof), [*map(self._field, fields)]), fields)

    def _group(self, field: Any) -> str:
        group = self._groups.pop(field.type_name, None)
        if group is None or field.type_name != f"{self._scope}.{group.name}":
            raise InvalidSchema(f"the group {field.name} has no type of its own")
        label = "" if field.HasField("oneof_index") else f"{Field.Label.Name(field.label)[6:].lower()} "
        return self._message(group, f"{label}group {group.name} = {field.number}{self._end(field).removesuffix(';')}")

    def _implies_message(self, field: Any) -> bool:
        return field.type == Field.TYPE_GROUP or self._is_map(field)

    def _is_map(self, field: Any) -> bool:
        is_foldable = field.type_name in self._entries and not field.extendee
        return is_foldable and field.type_name == f"{self._scope}.{entry_name(field.name)}"

    def _field(self, field: Any) -> str:
        if field.type == Field.TYPE_GROUP:
            return self._group(field)

        kind = type_of(field)
        is_proto2 = self._file.syntax in ("", "proto2") and not field.HasField("oneof_index")
        if self._is_map(field):
            kind = f"map<{', '.join(self._name(type_of(part)) for part in self._entries[kind].field)}>"
        elif field.label != Field.LABEL_OPTIONAL or field.proto3_optional or is_proto2:
            kind = f"{Field.Label.Name(field.label)[6:].lower()} {self._name(kind)}"
        else:
            kind = self._name(kind)

        more = []
        if field.HasField("default_value"):
            value = field.default_value
            quoted = {Field.TYPE_STRING: _quoted(value), Field.TYPE_BYTES: f'"{value}"'}
            more.append(f"default = {quoted.get(field.type, value)}")
        if field.json_name not in ("", usual_json_name(field)):
            more.append(f"json_name = {_quoted(field.json_name)}")
        return f"{kind} {field.name} = {field.number}{self._end(field, *more)}"

    def _extends(self, parent: Any) -> list[_Statement]:
        return [
            _Statement(_block(f"extend {self._name(field.extendee)}", [self._field(field)]), [field])
            for field in self._ordered(parent.extension)
        ]

    def _service(self, service: Any) -> str:
        methods = []
        for method in service.method:
            head = (
                f"rpc {method.name} ({'stream ' * method.client_streaming}{self._name(method.input_type)}) "
                f"returns ({'stream ' * method.server_streaming}{self._name(method.output_type)})"
            )
            options = self._option_lines(method)
            methods.append(_block(head, options) if options else f"{head};")
        return _block(f"service {service.name}", self._option_lines(service), methods)
