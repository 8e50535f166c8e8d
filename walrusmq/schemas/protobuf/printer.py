"""Prints a linked descriptor. Type names don't depend on how they were written, so both forms print alike."""

from __future__ import annotations

import re
from itertools import takewhile
from typing import Any

from google.protobuf import text_encoding, text_format

from walrusmq.schemas.protobuf.linker import Names, with_extensions
from walrusmq.schemas.protobuf.parser import MAX_ENUM_NUMBER, MAX_FIELD_NUMBER, Field
from walrusmq.schemas.schema import InvalidSchema


def type_of(field: Any) -> str:
    return str(field.type_name or Field.Type.Name(field.type)[5:].lower())


def _quoted(text: str) -> str:
    return f'"{text_encoding.CEscape(text, True)}"'  # type: ignore[arg-type]  # it takes text too


def _block(head: str, *sections: list[str]) -> str:
    body = "\n\n".join("\n".join(section) for section in sections if section)
    return f"{head} {{\n{re.sub('(?m)^(?=.)', '  ', body)}\n}}" if body else f"{head} {{}}"


def _range(span: Any, highest: int, past_end: int) -> str:
    last = span.end - past_end
    return str(last) if last == span.start else f"{span.start} to {'max' if last == highest else last}"


class Printer:
    """Prints one file. Messages keep their order, since records name them by position."""

    def __init__(self, file: Any, pool: Any, names: Names, normalize: bool) -> None:
        self._file, self._pool, self._normalize = file, pool, normalize
        self._names = names
        self._scope = f".{file.package}" if file.package else ""

    def text(self) -> str:
        file = self._file
        head = ['edition = "2023";' if file.edition else f'syntax = "{file.syntax or "proto2"}";']
        head += [f"package {file.package};"] if file.package else []
        public = set(file.public_dependency)
        imports = [
            f"import {'public ' * (index in public)}{_quoted(name)};" for index, name in enumerate(file.dependency)
        ]
        sections = [head, sorted(imports) if self._normalize else imports, self._option_lines(file)]
        sections += [self._types(file, file.message_type), self._extends(file), [*map(self._service, file.service)]]
        return "\n\n".join("\n".join(section) for section in sections if section) + "\n"

    def _name(self, kind: str) -> str:
        return self._names.short(kind, self._scope) if kind.startswith(".") and not self._normalize else kind

    def _ordered(self, numbered: Any) -> list[Any]:
        return sorted(numbered, key=lambda each: each.number) if self._normalize else list(numbered)

    def _options(self, owner: Any) -> list[str]:
        if not owner.HasField("options"):
            return []
        found = []
        for field, value in with_extensions(owner.options, self._pool).ListFields():
            name = f"({field.full_name})" if field.is_extension else field.name
            is_repeated = not field.has_presence
            for each in value if is_repeated else [value]:
                if field.message_type:
                    text = f"{{ {text_format.MessageToString(each, as_one_line=True)} }}"
                elif field.enum_type and each in field.enum_type.values_by_number:
                    text = field.enum_type.values_by_number[each].name
                elif isinstance(each, bytes):
                    text = f'"{text_encoding.CEscape(each, False)}"'
                else:
                    text = _quoted(each) if isinstance(each, str) else str(each).lower()
                found.append(f"{name} = {text}")
        return found

    def _option_lines(self, owner: Any) -> list[str]:
        return [f"option {option};" for option in self._options(owner)]

    def _end(self, owner: Any, *more: str) -> str:
        options = [*more, *self._options(owner)]
        return f" [{', '.join(options)}];" if options else ";"

    def _types(self, parent: Any, messages: Any) -> list[str]:
        printed = [self._message(message) for message in messages if not message.options.map_entry]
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
        outer, self._scope = self._scope, f"{self._scope}.{message.name}"
        plain: list[str] = []
        members: dict[int, list[str]] = {}
        by_name = {f"{self._scope}.{each.name}": each for each in message.nested_type}
        groups = {field.type_name for field in message.field if field.type == Field.TYPE_GROUP}
        implied = {each.name for name, each in by_name.items() if name in groups or each.options.map_entry}
        if len(groups) != sum(field.type == Field.TYPE_GROUP for field in message.field):
            raise InvalidSchema(f"two groups in {message.name} have one type")
        nested = iter(message.nested_type)
        for field in self._ordered(message.field):
            if field.type == Field.TYPE_GROUP or self._is_map(field):
                # It implies a message, which takes a position too. So those declared before it stay before it.
                plain += map(self._message, takewhile(lambda each: each.name not in implied, nested))
            if field.type == Field.TYPE_GROUP:
                group = by_name[field.type_name]
                start = f"{Field.Label.Name(field.label)[6:].lower()} group {group.name} = {field.number}"
                plain.append(self._message(group, start + self._end(field).removesuffix(";")))
                continue
            is_member = field.HasField("oneof_index") and not field.proto3_optional
            (members.setdefault(field.oneof_index, []) if is_member else plain).append(self._field(field))
        oneofs = [(message.oneof_decl[index], fields) for index, fields in members.items()]
        printed = _block(
            head or f"message {message.name}",
            self._reserved(message, MAX_FIELD_NUMBER, 1),
            self._option_lines(message),
            plain,
            [_block(f"oneof {oneof.name}", self._option_lines(oneof), fields) for oneof, fields in oneofs],
            [f"extensions {_range(span, MAX_FIELD_NUMBER, 1)}{self._end(span)}" for span in message.extension_range],
            self._types(message, nested),
            self._extends(message),
        )
        self._scope = outer
        return printed

    def _is_map(self, field: Any) -> bool:
        is_message = field.type == Field.TYPE_MESSAGE
        return bool(is_message and self._pool.FindMessageTypeByName(field.type_name[1:]).GetOptions().map_entry)

    def _field(self, field: Any) -> str:
        kind = type_of(field)
        is_proto2 = self._file.syntax in ("", "proto2") and not field.HasField("oneof_index")
        if self._is_map(field):
            names = [
                f".{named.full_name}"
                if (named := part.message_type or part.enum_type)
                else type_of(Field(type=part.type))
                for part in self._pool.FindMessageTypeByName(kind[1:]).fields
            ]
            kind = f"map<{', '.join(map(self._name, names))}>"
        elif field.label != Field.LABEL_OPTIONAL or field.proto3_optional or is_proto2:
            kind = f"{Field.Label.Name(field.label)[6:].lower()} {self._name(kind)}"
        else:
            kind = self._name(kind)
        more = []
        if field.HasField("default_value"):
            value = field.default_value
            quoted = {Field.TYPE_STRING: _quoted(value), Field.TYPE_BYTES: f'"{value}"'}
            more.append(f"default = {quoted.get(field.type, value)}")
        if field.json_name not in ("", re.sub("_+(.?)", lambda match: match[1].upper(), field.name)):
            more.append(f"json_name = {_quoted(field.json_name)}")
        return f"{kind} {field.name} = {field.number}{self._end(field, *more)}"

    def _extends(self, parent: Any) -> list[str]:
        return [
            _block(f"extend {self._name(field.extendee)}", [self._field(field)])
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
