"""Resolves a descriptor's imports, type names and custom options, and has the library validate it."""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterator
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

from walrusmq.schemas.protobuf.parser import KEYWORDS, Field, Parser
from walrusmq.schemas.schema import InvalidSchema

MAX_NAME_LENGTH = 511
"""Of a package, or of a message with its package and the messages around it."""

_META = " ".join(
    f"extend google.protobuf.{kind}Options {{ Meta {name}_meta = 1088; }}"
    for kind, name in (
        ("File", "file"), ("Message", "message"), ("Field", "field"), ("Enum", "enum"), ("EnumValue", "enum_value")
    )
)  # fmt: skip
_CONFLUENT = {
    "confluent/meta.proto": 'package confluent; import "google/protobuf/descriptor.proto"; '
    "message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }" + _META,
    "confluent/type/decimal.proto": "package confluent.type; "
    "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
}


def add_built_in(name: str, files: dict[str, Any]) -> None:
    """Adds a file that needs no reference, after those that it imports."""
    if name in files:
        return
    missing = InvalidSchema(f"the import {name!r} is not among the references")
    if name in _CONFLUENT:
        parser = Parser('syntax = "proto3";' + _CONFLUENT[name])
        parser.parse()
        file = parser.file
        file.name = name
    elif re.fullmatch(r"google/(protobuf|type)/[a-z_]{1,40}\.proto", name):
        try:
            module = importlib.import_module(name.removesuffix(".proto").replace("/", ".") + "_pb2")
        except ModuleNotFoundError:
            raise missing from None
        file = descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    else:
        raise missing
    for dependency in file.dependency:
        add_built_in(dependency, files)
    files[name] = file


def messages_of(file: Any) -> Iterator[tuple[str, Any]]:
    """Every message with its full name, which begins with a dot."""
    stack = [(_root(file), message) for message in file.message_type]
    while stack:
        scope, message = stack.pop()
        name = f"{scope}.{message.name}"
        if len(name) > MAX_NAME_LENGTH + 1:
            raise InvalidSchema(f"the name {name[1:60]!r}... is longer than {MAX_NAME_LENGTH} characters")
        yield name, message
        stack += [(name, nested) for nested in message.nested_type]


def _root(file: Any) -> str:
    return f".{file.package}" if file.package else ""


def _scopes(file: Any) -> list[tuple[str, Any]]:
    return [(_root(file), file), *messages_of(file)]


class Names:
    """The names that a file and its imports define. Full names and scopes begin with a dot."""

    def __init__(self, file: Any, imports: dict[str, Any]) -> None:
        self._root = _root(file)
        self.kinds: dict[str, Any] = {}  # a message's or enum's field type, "extension" or "package"
        for each in (*imports.values(), file):
            package = _root(each)
            if len(package) > MAX_NAME_LENGTH + 1:
                raise InvalidSchema(f"the package's name is longer than {MAX_NAME_LENGTH} characters")
            while package:
                self.kinds[package] = "package"
                package = package.rpartition(".")[0]
            for scope, owner in _scopes(each):
                if owner is not each:
                    self.kinds[scope] = Field.TYPE_MESSAGE
                self.kinds.update({f"{scope}.{enum.name}": Field.TYPE_ENUM for enum in owner.enum_type})
                self.kinds.update({f"{scope}.{field.name}": "extension" for field in owner.extension})

    def resolve(self, name: str, scope: str, *kinds: Any) -> str:
        """The full name of what ``name`` means in a scope. Raises ``InvalidSchema`` unless it is of these kinds."""
        full = self._find(name, scope, is_type="extension" not in kinds)
        if self.kinds.get(full) not in kinds:
            raise InvalidSchema(f"{name!r} is not defined, in {scope[1:] or 'the file'}")
        return full

    def short(self, full: str, scope: str) -> str:
        """A type's name as people write it: as short as may be within the package, and otherwise with its package."""
        parts = full.split(".")
        shortest = len(parts) - 1 if full.startswith(f"{self._root}.") else 1
        for start in range(shortest, 0, -1):
            name = ".".join(parts[start:])
            if parts[start] not in KEYWORDS and self._find(name, scope, is_type=True) == full:
                return name
        return full

    def _find(self, name: str, scope: str, *, is_type: bool) -> str:
        if name.startswith("."):
            return name
        first = name.partition(".")[0]
        passed_over = (None, "extension", "package" if first == name else None) if is_type else (None,)
        while scope and self.kinds.get(f"{scope}.{first}") in passed_over:
            scope = scope.rpartition(".")[0]
        return f"{scope}.{name}"


def link(file: Any, imports: dict[str, Any], names: Names, custom_options: list[tuple[Any, str, str, str]]) -> Any:
    """Completes ``file`` in place, and returns a pool of its own that holds it and its imports."""
    for scope, owner in _scopes(file):
        for field in (*getattr(owner, "field", ()), *owner.extension):
            if field.type == Field.TYPE_GROUP:
                if field.extendee or field.HasField("oneof_index"):
                    raise InvalidSchema(f"{field.name!r}: a group in a oneof or an extend isn't supported")
                field.type_name = names.resolve(field.type_name, scope, Field.TYPE_MESSAGE)
            elif field.type_name:
                field.type_name = names.resolve(field.type_name, scope, Field.TYPE_MESSAGE, Field.TYPE_ENUM)
                field.type = names.kinds[field.type_name]
            if field.extendee:
                field.extendee = names.resolve(field.extendee, scope, Field.TYPE_MESSAGE)
    for method in (method for service in file.service for method in service.method):
        method.input_type = names.resolve(method.input_type, _root(file), Field.TYPE_MESSAGE)
        method.output_type = names.resolve(method.output_type, _root(file), Field.TYPE_MESSAGE)
    pool: Any = descriptor_pool.DescriptorPool()
    try:
        for each in (*imports.values(), file):
            pool.AddSerializedFile(each.SerializeToString())
        for options, scope, name, rest in custom_options:
            extension = names.resolve(name, f"{_root(file)}.{scope}".rstrip("."), "extension")
            known = with_extensions(type(options)(), pool)
            text_format.Merge(f"[{extension[1:]}]{rest}", known, descriptor_pool=pool)
            options.MergeFromString(known.SerializePartialToString())
    except (TypeError, ValueError, text_format.ParseError) as error:
        raise InvalidSchema(str(error).removeprefix("Couldn't build proto file into descriptor pool: ")) from None
    return pool


def with_extensions(options: Any, pool: Any) -> Any:
    """The same options, as a message that knows the custom ones of ``pool``."""
    try:
        descriptor = pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
    except KeyError:  # without descriptor.proto, a schema has no custom options
        return options
    return message_factory.GetMessageClass(descriptor).FromString(options.SerializePartialToString())
