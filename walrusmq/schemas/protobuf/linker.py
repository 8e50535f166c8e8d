"""Resolves a descriptor's imports, type names and custom options, and has the library validate it."""

import importlib
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.protobuf.parser import KEYWORDS, Field, Option, Parser

MAX_NAME_LENGTH = 511
"""The limit on a package's name, and on a message's fully qualified name."""

_META = " ".join(
    f"extend google.protobuf.{kind}Options {{ Meta {name}_meta = 1088; }}"
    for kind, name in (
        ("File", "file"),
        ("Message", "message"),
        ("Field", "field"),
        ("Enum", "enum"),
        ("EnumValue", "enum_value"),
    )
)
_CONFLUENT = {
    "confluent/meta.proto": 'package confluent; import "google/protobuf/descriptor.proto"; '
    "message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; "
    "repeated Rule rules = 4; } message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }"
    + _META,
    "confluent/type/variant.proto": "package confluent.type; message Variant { bytes metadata = 1; bytes value = 2; }",
    "confluent/type/decimal.proto": "package confluent.type; "
    "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
}


def add_built_in(name: str, files: dict[str, Any]) -> None:
    """If ``name`` is one of Google's or Confluent's well-known files, add it to ``files``, after its imports."""
    if name in files:
        return

    if name in _CONFLUENT:
        parser = Parser('syntax = "proto3";' + _CONFLUENT[name])
        parser.parse()
        file = parser.file
        file.name = name
    elif re.fullmatch(r"google/(protobuf|protobuf/compiler|type)/[a-z_]{1,40}\.proto", name):
        try:
            module = importlib.import_module(name.removesuffix(".proto").replace("/", ".") + "_pb2")
        except ModuleNotFoundError:
            return
        file = descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    else:
        return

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
        self._missing = [name for name in file.dependency if name not in imports]
        self.kinds: dict[str, Any] = {}  # a message's or enum's field type, "extension" or "package"
        for source in (*imports.values(), file):
            package = _root(source)
            if len(package) > MAX_NAME_LENGTH + 1:
                raise InvalidSchema(f"the package's name is longer than {MAX_NAME_LENGTH} characters")
            while package:
                self.kinds[package] = "package"
                package = package.rpartition(".")[0]
            for scope, owner in _scopes(source):
                if owner is not source:
                    self.kinds[scope] = Field.TYPE_MESSAGE
                self.kinds.update({f"{scope}.{enum.name}": Field.TYPE_ENUM for enum in owner.enum_type})
                self.kinds.update({f"{scope}.{field.name}": "extension" for field in owner.extension})

    def resolve(self, name: str, scope: str, *kinds: Any) -> str:
        """Resolve ``name`` in a scope to its full name. Raises ``InvalidSchema`` unless it is of these kinds."""
        full = self._find(name, scope, is_type="extension" not in kinds)
        if self.kinds.get(full) not in kinds:
            hints = "".join(f"; the import {missing!r} is not among the references" for missing in self._missing[:3])
            raise InvalidSchema(f"{name!r} is not defined, in {scope[1:] or 'the file'}{hints}")
        return full

    def short(self, full: str, scope: str) -> str:
        """The name to print for a type.

        Within the file's package, that is the shortest name that resolves to the type. A type from another package
        keeps its package.
        """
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


def link(file: Any, imports: dict[str, Any], names: Names, custom_options: list[Option]) -> Any:
    """Resolve the names and options of ``file`` in place. Returns a new descriptor pool with it and its imports."""
    for scope, owner in _scopes(file):
        for field in (*getattr(owner, "field", ()), *owner.extension):
            if field.type == Field.TYPE_GROUP:
                field.type_name = names.resolve(field.type_name, scope, Field.TYPE_MESSAGE)
            elif field.type_name:
                field.type_name = names.resolve(field.type_name, scope, Field.TYPE_MESSAGE, Field.TYPE_ENUM)
                field.type = names.kinds[field.type_name]
            if field.extendee:
                field.extendee = names.resolve(field.extendee, scope, Field.TYPE_MESSAGE)

    for service in file.service:
        for method in service.method:
            method.input_type = names.resolve(method.input_type, _root(file), Field.TYPE_MESSAGE)
            method.output_type = names.resolve(method.output_type, _root(file), Field.TYPE_MESSAGE)

    pool: Any = descriptor_pool.DescriptorPool()
    for source in (*imports.values(), file):
        _load(pool, source, imports)
    for option in custom_options:
        _interpret(option, f"{_root(file)}.{option.scope}".rstrip("."), names, pool)
    return pool


def _load(pool: Any, file: Any, imports: dict[str, Any]) -> None:
    try:
        pool.AddSerializedFile(file.SerializePartialToString())
    except TypeError, ValueError:  # Retry with a repaired copy. That is slow to make, and few files need it.
        try:
            pool.AddSerializedFile(loadable(file, imports).SerializePartialToString())
        except (TypeError, ValueError) as error:
            raise InvalidSchema(str(error).removeprefix("Couldn't build proto file into descriptor pool: ")) from None


def _interpret(option: Option, scope: str, names: Names, pool: Any) -> None:
    """Set a custom option. If it is undefined or its value doesn't fit, keep it as an uninterpreted option."""
    try:
        path = [
            f"({names.resolve(part[1:-1], scope, 'extension')[1:]})" if part.startswith("(") else part
            for part in option.path
        ]
        known = with_extensions(type(option.target)(), pool)
        text_format.Merge(option._replace(path=path).as_text_format(), known, descriptor_pool=pool)
    except KeyError, TypeError, ValueError, text_format.ParseError:
        parts = [{"name_part": part.strip("()"), "is_extension": part.startswith("(")} for part in option.path]
        option.target.uninterpreted_option.add(name=parts, aggregate_value=option.value)
    else:
        option.target.MergeFromString(known.SerializePartialToString())


def loadable(file: Any, imports: dict[str, Any]) -> Any:
    """Copy a descriptor without the flaws that Confluent's registry accepts, but the ``protobuf`` library refuses.

    The copy encodes records in the same way.
    """
    copy = descriptor_pb2.FileDescriptorProto()
    copy.CopyFrom(file)

    public = {file.dependency[index] for index in file.public_dependency}
    copy.dependency[:] = [name for name in dict.fromkeys(file.dependency) if name in imports]
    copy.public_dependency[:] = [index for index, name in enumerate(copy.dependency) if name in public]
    copy.ClearField("weak_dependency")

    parts: list[Any] = [copy]
    for part in parts:
        for key, value in part.ListFields():
            if key.name == "options":
                value.ClearField("uninterpreted_option")
            elif key.name in ("package", "type_name", "extendee", "input_type", "output_type"):
                setattr(part, key.name, loadable_name(value))
            elif key.name == "default_value" and file.syntax == "proto3":
                part.ClearField(key.name)
            elif key.message_type and not key.has_presence:
                parts += value

    for _, message in messages_of(copy):
        _separate_json_names(message.field)
    return copy


def loadable_name(name: str) -> str:
    """A full name as the pool has it: without hyphens, and with no part that begins with a digit."""
    return re.sub(r"-|(?<![^.])(?=[0-9])", "_", name)


def usual_json_name(field: Any) -> str:
    """A field's name in JSON, unless an option gives it another."""
    return re.sub("_+(.?)", lambda match: match[1].upper(), field.name)


def _separate_json_names(fields: Any) -> None:
    uses = Counter(name for field in fields for name in {field.name, field.json_name or usual_json_name(field)})
    for field in fields:
        if uses[field.json_name or usual_json_name(field)] > 1:
            field.json_name = field.name


def with_extensions(options: Any, pool: Any) -> Any:
    """Parse an options message again, so that the custom options defined in ``pool`` become readable."""
    try:
        descriptor = pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
    except KeyError:  # without descriptor.proto, a schema has no custom options
        return options
    return message_factory.GetMessageClass(descriptor).FromString(options.SerializePartialToString())
