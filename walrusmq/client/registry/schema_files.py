"""Reads a schema's file and the files that it imports, for serializers and commands. It never fetches a URL."""

import json
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import islice
from os import PathLike
from pathlib import Path
from typing import Any

from walrusmq.runtime.text.saved_text import UnreadableText, read_text
from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.formats import schema_class
from walrusmq.schemas.json_text import without_comments
from walrusmq.schemas.schema import Schema

MAX_FILES = 200
TYPES = {".avsc": "AVRO", ".proto": "PROTOBUF"}
BUILT_IN = ("google/protobuf/", "google/type/", "confluent/")
"""Imports that every registry has."""
AVRO_NAMED = ("record", "error", "enum", "fixed")
AVRO_ONLY = (*AVRO_NAMED, "int", "long", "float", "double", "bytes", "map")
AVRO_BUILT_IN = (*AVRO_ONLY, "null", "boolean", "string", "array")
AVRO_PRIMITIVES = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
UNNAMED = Path("the schema")
"""The path of a schema that isn't from a file."""


@dataclass(eq=False, slots=True)
class SchemaFile:
    """A schema's file. ``imports`` maps each name that it imports to another file, and never forms a cycle."""

    path: Path
    text: str
    schema_type: str
    imports: dict[str, SchemaFile]


def schema_from(source: str | PathLike[str] | Mapping[str, Any] | Sequence[Any] | type) -> SchemaFile:
    """The schema in a file, a text, a dict, a union's list or a generated Protobuf class. Raises InvalidSchema."""
    if isinstance(source, type):
        if (descriptor := getattr(source, "DESCRIPTOR", None)) is None:
            raise InvalidSchema(f"{source.__name__} isn't a generated Protobuf class: pass a schema's file or text")
        return _read_generated_file(descriptor.file, {})

    text: object = source
    if isinstance(source, Mapping | list | tuple):
        if not isinstance(source, Mapping) and any(isinstance(branch, type) for branch in source):
            raise InvalidSchema("several classes are given as their union, such as Paid | Shipped, and not as a list")
        text = json.dumps(dict(source) if isinstance(source, Mapping) else source)
    if not isinstance(text, str | PathLike):
        raise InvalidSchema(f"a schema is a file's path, a text, a dict or a list, and not {type(source).__name__}")
    if not isinstance(text, str) or not any(mark in text for mark in '{"\n'):
        return read_schema(Path(text), None)

    text = text.removeprefix("\ufeff")
    is_json = without_comments(text).lstrip().startswith(("{", "[", '"'))
    return SchemaFile(UNNAMED, text, _type_of(_json(UNNAMED, text)) if is_json else "PROTOBUF", {})


def avro_schema_from(source: Any) -> SchemaFile:
    """Like `schema_from`, but what is valid as Avro is Avro. It also takes the objects of other libraries."""
    if isinstance(getattr(source, "schema_str", None), str):  # confluent-kafka's Schema
        source = source.schema_str
    elif type(source).__module__ == "avro.schema":
        source = str(source)
    elif isinstance(source, str) and source in AVRO_PRIMITIVES:
        source = json.dumps(source)

    file = schema_from(source)
    content = _json(file.path, file.text) if file.schema_type == "JSON" else None
    if not isinstance(content, dict) or "$schema" in content or content.get("type") not in AVRO_BUILT_IN:
        return file
    return SchemaFile(file.path, file.text, "AVRO", {}) if file.path is UNNAMED else read_schema(file.path, "AVRO")


def parse_file(file: SchemaFile) -> Schema:
    """Parse a file with its imports, without a registry. Raises InvalidSchema and MissingExtra."""

    @cache
    def parse(file: SchemaFile) -> Schema:
        imports = {name: parse(imported) for name, imported in file.imports.items()}
        try:
            return schema_class(file.schema_type).parse(file.text, imports)
        except InvalidSchema as error:
            raise InvalidSchema(f"{file.path}: {error}") from None

    return parse(file)


def _read_generated_file(file: Any, seen: dict[str, SchemaFile]) -> SchemaFile:
    if file.name not in seen:
        imports = {
            imported.name: _read_generated_file(imported, seen)
            for imported in file.dependencies
            if not imported.name.startswith(BUILT_IN)
        }
        seen[file.name] = SchemaFile(Path(file.name), b64encode(file.serialized_pb).decode(), "PROTOBUF", imports)
    return seen[file.name]


def _type_of(content: Any) -> str:
    """Detect Avro or JSON Schema. A schema that is valid in both, such as ``{"type": "string"}``, is JSON Schema."""
    if isinstance(content, dict):
        return "AVRO" if content.get("type") in AVRO_ONLY else "JSON"
    return "JSON" if isinstance(content, bool) else "AVRO"


def read_schema(path: Path, schema_type: str | None) -> SchemaFile:
    """Read a schema with its imports. By default, the suffix or the content gives its type. Raises InvalidSchema."""
    schema_type = schema_type or TYPES.get(path.suffix.lower()) or _type_of(_json(path, _text(path)))
    try:
        return _Reader(path.absolute().parent, schema_type).read(path, ())
    except RecursionError:
        raise InvalidSchema(f"{path} is nested too deeply") from None


class _Reader:
    """Reads each file once."""

    def __init__(self, folder: Path, schema_type: str) -> None:
        self._folder = folder
        self._type = schema_type
        self._files: dict[Path, SchemaFile] = {}

    def read(self, path: Path, importers: tuple[Path, ...]) -> SchemaFile:
        if (real := path.resolve()) in importers[-1:]:
            raise InvalidSchema(f"{path} refers to itself by its file's name, which a registry doesn't know")
        if real in importers:
            raise InvalidSchema(f"{path} and {importers[-1]} import each other, which a registry can't store")
        if real not in self._files:
            if len(self._files) + len(importers) >= MAX_FILES:
                raise InvalidSchema(f"a schema may have up to {MAX_FILES} files")
            text = _text(path).rstrip("\n")
            imports = {name: self.read(found, (*importers, real)) for name, found in self._imports(path, text)}
            self._files[real] = SchemaFile(path, text, self._type, imports)
        return self._files[real]

    def _imports(self, path: Path, text: str) -> Iterator[tuple[str, Path]]:
        if self._type == "PROTOBUF":
            for name in _protobuf_imports(path, text):
                places = (folder / name for folder in (path.parent, self._folder, *self._folder.parents))
                # Skip a missing import, which may define only options. If a type is missing, the registry reports that.
                if not name.startswith(BUILT_IN) and (found := next(filter(Path.is_file, places), None)):
                    yield name, found
        elif self._type == "JSON":
            content = _json(path, text)
            inside = set(_values_of("$id", content))
            for name in dict.fromkeys(reference.partition("#")[0] for reference in _values_of("$ref", content)):
                relative = re.sub("^file://(?=[^/])", "", name)
                if name and ":" not in relative and name not in inside:  # URLs are left to the registry
                    yield name, _beside(path, relative)
        else:
            names = list(_avro_names(_json(path, text), ""))
            for name in dict.fromkeys(name for name, _ in names if (name, True) not in names):
                yield name, self._avro_file(path, name)

    def _avro_file(self, path: Path, name: str) -> Path:
        """Avro has no imports, so look for the file whose outermost type has this name."""
        for pattern in ("*.avsc", "*/*.avsc", "../*/*.avsc"):
            found = []
            unreadable = ""
            for candidate in sorted(islice(self._folder.glob(pattern), MAX_FILES)):
                try:
                    if next(_avro_names(_json(candidate, _text(candidate)), ""), None) == (name, True):
                        found.append(candidate)
                except InvalidSchema as error:
                    unreadable = f" ({error})"

            if len(found) > 1:
                raise InvalidSchema(f"{path} uses {name}, which both {found[0]} and {found[1]} define: keep one")
            if found:
                return found[0]
            if unreadable:
                break
        raise InvalidSchema(f"{path} uses the type {name}, but no .avsc file beside it defines that{unreadable}")


def _protobuf_imports(path: Path, text: str) -> list[str]:
    protobuf: Any = schema_class("PROTOBUF")
    try:
        return list(protobuf.imports(text))
    except InvalidSchema as error:
        raise InvalidSchema(f"{path}: {error}") from None


def _beside(importer: Path, name: str) -> Path:
    if (found := importer.parent / name).is_file():
        return found
    raise InvalidSchema(f"{importer} refers to {name}, but there is no such file beside it")


def _values_of(keyword: str, content: Any) -> Iterator[str]:
    if isinstance(content, dict) and isinstance(content.get(keyword), str):
        yield content[keyword]

    if isinstance(content, dict):
        content = list(content.values())
    if isinstance(content, list):
        for child in content:
            yield from _values_of(keyword, child)


def _avro_names(schema: Any, namespace: str) -> Iterator[tuple[str, bool]]:
    """Yield each full type name in an Avro schema, with True for a definition and False for a use."""
    if isinstance(schema, str) and schema not in AVRO_BUILT_IN:
        yield schema if "." in schema or not namespace else f"{namespace}.{schema}", False
    elif isinstance(schema, list):
        for branch in schema:
            yield from _avro_names(branch, namespace)
    elif isinstance(schema, dict):
        if schema.get("type") in AVRO_NAMED:
            name = str(schema.get("name"))
            namespace = schema.get("namespace", namespace)
            name = name if "." in name or not namespace else f"{namespace}.{name}"
            namespace = name.rpartition(".")[0]
            yield name, True
        for keyword in ("type", "fields", "items", "values"):
            yield from _avro_names(schema.get(keyword), namespace)


def _text(path: Path) -> str:
    try:
        return read_text(path)
    except (OSError, UnreadableText) as error:
        raise InvalidSchema(f"can't read {path}: {error.strerror if isinstance(error, OSError) else error}") from None


def _json(path: Path, text: str) -> Any:
    try:
        return json.loads(without_comments(text))
    except (ValueError, RecursionError) as error:
        raise InvalidSchema(f"{path} isn't valid JSON: {error}") from None
