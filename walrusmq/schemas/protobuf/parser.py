"""Parses ``.proto`` text into a descriptor.

We don't use ``protoc``, because it reads imports from disk, and its wheel pins the version of ``protobuf``.
"""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, text_encoding, text_format

from walrusmq.schemas.errors import InvalidSchema

Field = descriptor_pb2.FieldDescriptorProto
MAX_NESTING = 31  # as in protoc
MAX_FIELD_NUMBER = 2**29 - 1
MAX_ENUM_NUMBER = 2**31 - 1
SCALARS = {
    name[5:].lower(): number
    for name, number in Field.Type.items()
    if name not in ("TYPE_GROUP", "TYPE_MESSAGE", "TYPE_ENUM")
}
KEYWORDS = {
    *SCALARS,
    *("enum", "extend", "extensions", "group", "map", "message", "oneof", "option"),
    *("optional", "repeated", "required", "reserved", "stream"),
}
"""A type's name can't begin with one of these, except after a dot."""
_TOKEN = re.compile(
    r"""(\s+|//[^\r\n]*|/\*.*?\*/)|[A-Za-z_]\w*|\.?\d(?:[eE][+-]|[\w.])*"""
    r"""|"(?>[^"\\\n]|\\.)*+"|'(?>[^'\\\n]|\\.)*+'|[-+=;:,.(){}<>\[\]]|/(?!\*)""",
    re.ASCII | re.DOTALL,
)
_NAME_PIECE = re.compile(r"[\w.-]+", re.ASCII)
_NAME = re.compile(r"\.?\w[\w-]*(?:\.\w[\w-]*)*", re.ASCII)
_ENCODING_OPTIONS = ("features", "map_entry", "message_set_wire_format", "packed")
"""Only these options can change a record's bytes, so only these must be understood."""


class Option(NamedTuple):
    """An option as it was written."""

    target: Any
    """The options message in which this option must be set."""
    scope: str
    """The dotted names of the enclosing messages, without the package."""
    path: list[str]
    """The parts of the option's name. An extension's name is in parentheses."""
    value: str

    def as_text_format(self) -> str:
        """The option in Protobuf's text format, where extensions need their full names."""
        names = [f"[{part[1:-1]}]" if part.startswith("(") else part for part in self.path]
        return f"{' { '.join(names)}: {self.value}{' }' * (len(names) - 1)}"


def entry_name(field_name: str) -> str:
    """The name of the message that a map field implies."""
    return "".join(part[:1].upper() + part[1:] for part in field_name.split("_")) + "Entry"


class Parser:
    """Reads one text. Type names stay as written, and custom options wait in ``custom_options`` for the linker."""

    def __init__(self, text: str) -> None:
        self.file = descriptor_pb2.FileDescriptorProto()
        self.custom_options: list[Option] = []
        self.implied_entries: set[str] = set()
        """The messages that ``map<..>`` fields imply, by their names without the package."""
        self._text = text
        self._token = ""
        self._start = self._end = 0
        self._scope: list[str] = []
        self._next_token()

    def parse(self) -> None:
        try:
            self._file()
        except InvalidSchema:
            raise
        except (ValueError, text_format.ParseError) as error:
            raise self._error(str(error)) from None

    def _error(self, what: str) -> InvalidSchema:
        line = self._text.count("\n", 0, self._start) + 1
        return InvalidSchema(f"line {line}: {what[:200]}")

    def _expected(self, what: str) -> InvalidSchema:
        return self._error(f"expected {what}, found {repr(self._token) if self._token else 'the end'}")

    def _next_token(self) -> str:
        taken = self._token
        self._token = ""
        while not self._token and self._end < len(self._text):
            self._start = self._end
            match = _TOKEN.match(self._text, self._end)
            if not match:
                raise self._error(f"can't read {self._text[self._end : self._end + 20]!r}")
            self._end = match.end()
            self._token = "" if match[1] else match[0]
        return taken

    def _accept(self, token: str) -> bool:
        return self._token == token and bool(self._next_token())

    def _expect(self, token: str) -> None:
        if not self._accept(token):
            raise self._expected(repr(token))

    def _word(self) -> str:
        if not self._token.isidentifier():
            raise self._expected("a name")
        return self._next_token()

    def _name(self) -> str:
        """Read a dotted name.

        Hyphens and leading digits are allowed, because Kafka Connect names packages after topics.
        """
        pieces: list[str] = []
        while not pieces or pieces[-1].endswith(".") or self._token.startswith("."):
            piece = _NAME_PIECE.match(self._text, self._start) if self._token else None
            if piece is None:
                raise self._expected("a name")
            pieces.append(piece[0])
            self._end = piece.end()
            self._next_token()
        if not _NAME.fullmatch(name := "".join(pieces)):
            raise self._error(f"{name!r} is not a name")
        return name

    def _integer(self) -> int:
        sign = -1 if self._accept("-") else 1
        if not re.fullmatch(r"0[xX][0-9a-fA-F]+|[0-9]+", self._token):
            raise self._expected("an integer")

        digits = self._next_token()
        if "x" in digits.lower():
            return sign * int(digits, 16)
        if digits[0] == "0":
            return sign * int(digits, 8)
        return sign * int(digits)

    def _bytes(self) -> bytes:
        parts = []
        while self._token.startswith(("'", '"')):
            parts.append(text_encoding.CUnescape(self._next_token()[1:-1]))
        if not parts:
            raise self._expected("a string")
        return b"".join(parts)

    def _value(self) -> str:
        """An option's value with uniform spacing, in Protobuf's text format."""
        tokens: list[str] = []
        depth = 0
        while not tokens or depth > 0 or tokens[-1] in "+-." or self._token.startswith(("'", '"', ".")):
            if self._token in ("{", "<", "["):
                depth += 1
            elif self._token in ("}", ">", "]"):
                depth -= 1

            if not self._token or depth < 0 or (not depth and self._token in "=;:,()/"):
                raise self._expected("a value")
            if depth > MAX_NESTING:
                raise self._expected(f"a value that nests at most {MAX_NESTING} deep")
            if tokens and tokens[-1] not in "+-.[" and self._token not in ":,.]":
                tokens.append(" ")
            tokens.append(self._next_token())
        return "".join(tokens)

    def _option(self, owner: Any) -> None:
        path: list[str] = []
        while not path or self._accept("."):
            if len(path) > MAX_NESTING:
                raise self._error("the option's name has too many parts")
            if self._accept("("):
                path.append(f"({self._name()})")
                self._expect(")")
            else:
                path.append(self._word())

        self._expect("=")
        if isinstance(owner, Field) and path == ["json_name"]:
            owner.json_name = self._bytes().decode()
        elif isinstance(owner, Field) and path == ["default"]:
            owner.default_value = self._default(owner)
        else:
            self._set_option(Option(owner.options, ".".join(self._scope), path, self._value()))

    def _set_option(self, option: Option) -> None:
        if any(part.startswith("(") for part in option.path):
            self.custom_options.append(option)
            return
        try:
            option.target.MergeFrom(text_format.Parse(option.as_text_format(), type(option.target)()))
        except text_format.ParseError:
            if option.path[0] in _ENCODING_OPTIONS:
                raise
            self.custom_options.append(option)

    def _default(self, field: Any) -> str:
        if field.type == Field.TYPE_STRING:
            return self._bytes().decode()
        if field.type == Field.TYPE_BYTES:
            return text_encoding.CEscape(self._bytes(), False)
        return str(self._integer()) if re.search("INT|FIXED", Field.Type.Name(field.type)) else self._value()

    def _bracketed_options(self, owner: Any) -> None:
        if self._accept("["):
            self._option(owner)
            while self._accept(","):
                self._option(owner)
            self._expect("]")

    def _statements(self, owner: Any) -> Iterator[None]:
        """Yield before each statement of a block, for the caller to parse.

        Options and empty statements are handled here.
        """
        self._expect("{")
        while not self._accept("}"):
            if owner is not None and self._accept("option"):
                self._option(owner)
                self._expect(";")
            elif not self._accept(";"):
                yield

    def _file(self) -> None:
        file = self.file
        if self._token in ("syntax", "edition"):
            keyword = self._next_token()
            self._expect("=")
            value = self._bytes().decode()
            if (keyword, value) == ("edition", "2023"):
                file.syntax = "editions"
                file.edition = descriptor_pb2.EDITION_2023
            elif keyword == "syntax" and value in ("proto2", "proto3"):
                file.syntax = value
            else:
                raise self._error(f"{keyword} {value!r} isn't supported: use proto2, proto3 or edition 2023")
            self._expect(";")

        while self._token:
            if self._definition(file, file.message_type):
                continue
            if self._accept("service"):
                self._service(file.service.add(name=self._word()))
                continue

            if not file.package and self._accept("package"):
                file.package = self._name()
            elif self._accept("import"):
                if self._accept("public"):
                    file.public_dependency.append(len(file.dependency))
                self._accept("weak")
                file.dependency.append(self._bytes().decode())
            elif self._accept("option"):
                self._option(file)
            elif self._token != ";":
                raise self._expected("a definition, such as 'message'")
            self._expect(";")

    def _definition(self, parent: Any, messages: Any) -> bool:
        if self._accept("message"):
            self._message(messages.add(name=self._word()))
        elif self._accept("enum"):
            self._enum(parent.enum_type.add(name=self._word()))
        elif self._accept("extend"):
            extendee = self._name()
            for _ in self._statements(None):
                self._field(parent.extension.add(extendee=extendee), messages)
        else:
            return False
        return True

    def _message(self, message: Any) -> None:
        self._scope.append(message.name)
        if len(self._scope) > MAX_NESTING:
            raise self._error(f"messages nest more than {MAX_NESTING} deep")

        for _ in self._statements(message):
            if self._accept("oneof"):
                index = len(message.oneof_decl)
                for _ in self._statements(message.oneof_decl.add(name=self._word())):
                    self._field(message.field.add(oneof_index=index), message.nested_type)
            elif self._accept("reserved"):
                self._reserved(message, MAX_FIELD_NUMBER, 1)
            elif self._accept("extensions"):
                self._ranges(message.extension_range, MAX_FIELD_NUMBER, 1)
                self._bracketed_options(message.extension_range[-1])
                self._expect(";")
            elif not self._definition(message, message.nested_type):
                self._field(message.field.add(), message.nested_type)

        # Each optional field of proto3 gets a synthetic oneof.
        names = {member.name for member in (*message.field, *message.oneof_decl)}
        for field in message.field:
            if field.proto3_optional:
                field.oneof_index = len(message.oneof_decl)
                name = f"_{field.name}"
                while name in names:
                    name = f"X{name}"
                message.oneof_decl.add(name=name)

        self._scope.pop()

    def _field(self, field: Any, messages: Any) -> None:
        label = self._next_token() if self._token in ("optional", "required", "repeated") else ""
        if label and field.HasField("oneof_index"):
            raise self._error(f"a field of a oneof can't be {label}")
        field.label = Field.Label.Value(f"LABEL_{(label or 'optional').upper()}")
        if label == "optional" and self.file.syntax == "proto3" and not field.extendee:
            field.proto3_optional = True

        kind = self._name()
        entry = None
        if kind == "map" and not label and self._accept("<"):
            if field.extendee or field.HasField("oneof_index"):
                raise self._error("a map can't be in a oneof or an extend")
            entry = messages.add(options={"map_entry": True})
            for number, name, closer in ((1, "key", ","), (2, "value", ">")):
                _set_type(entry.field.add(name=name, number=number, label=Field.LABEL_OPTIONAL), self._name())
                self._expect(closer)
        elif not label and self.file.syntax in ("", "proto2") and not field.HasField("oneof_index"):
            raise self._error("a proto2 field begins with optional, required or repeated")

        field.name = self._word()
        if entry is not None:
            kind = entry.name = entry_name(field.name)
            self.implied_entries.add(".".join([*self._scope, kind]))
            field.label = Field.LABEL_REPEATED

        is_group = kind == "group"
        if is_group:
            if self.file.syntax not in ("", "proto2"):
                raise self._error("only proto2 has groups: use a nested message")
            kind = field.name
            field.name = field.name.lower()
            field.type = Field.TYPE_GROUP
        _set_type(field, kind)

        self._expect("=")
        field.number = self._integer()
        self._bracketed_options(field)
        if is_group:
            self._message(messages.add(name=kind))
        else:
            self._expect(";")

    def _ranges(self, ranges: Any, highest: int, past_end: int) -> None:
        while True:
            start = end = self._integer()
            if self._accept("to"):
                end = highest if self._accept("max") else self._integer()
            ranges.add(start=start, end=end + past_end)
            if not self._accept(","):
                return

    def _reserved(self, owner: Any, highest: int, past_end: int) -> None:
        if self._token.isidentifier() or self._token.startswith(("'", '"')):
            while True:
                owner.reserved_name.append(self._word() if self.file.edition else self._bytes().decode())
                if not self._accept(","):
                    break
        else:
            self._ranges(owner.reserved_range, highest, past_end)
        self._expect(";")

    def _enum(self, enum: Any) -> None:
        for _ in self._statements(enum):
            if self._accept("reserved"):
                self._reserved(enum, MAX_ENUM_NUMBER, 0)
                continue
            value = enum.value.add(name=self._word())
            self._expect("=")
            value.number = self._integer()
            self._bracketed_options(value)
            self._expect(";")

    def _service(self, service: Any) -> None:
        for _ in self._statements(service):
            self._expect("rpc")
            method = service.method.add(name=self._word())
            method.client_streaming, method.input_type = self._argument()
            self._expect("returns")
            method.server_streaming, method.output_type = self._argument()
            if not self._accept(";"):
                for _ in self._statements(method):
                    raise self._expected("an option")

    def _argument(self) -> tuple[bool, str]:
        self._expect("(")
        argument = self._accept("stream"), self._name()
        self._expect(")")
        return argument


def _set_type(field: Any, kind: str) -> None:
    if kind in SCALARS:
        field.type = SCALARS[kind]
    else:
        field.type_name = kind
