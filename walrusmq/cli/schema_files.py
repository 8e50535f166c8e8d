"""Reads a schema's file with the files that it imports. It never fetches an address."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

from walrusmq.cli.commands import Failed
from walrusmq.runtime.saved_text import UnreadableText, read_text

MAX_FILES = 200
TYPES = {".avsc": "AVRO", ".proto": "PROTOBUF"}
BUILT_IN = ("google/protobuf/", "google/type/", "confluent/")
"""Imports that every registry has."""
AVRO_NAMED = ("record", "error", "enum", "fixed")
AVRO_BUILT_IN = (*AVRO_NAMED, "null", "boolean", "int", "long", "float", "double", "bytes", "string", "array", "map")

_STRING = r""""(?:[^"\\\n]|\\.)*+"?|'(?:[^'\\\n]|\\.)*+'?"""
_COMMENT_OR_STRING = re.compile(rf"//.*|/\*(?s:.*?)(?:\*/|\Z)|({_STRING})")
_IMPORT_OR_STRING = re.compile(rf"\bimport\s*+(?:(?:public|weak)\s*+)?({_STRING})|{_STRING}")


@dataclass(eq=False, slots=True)
class SchemaFile:
    """A file, and what it imports by the names that it uses. Imports never form a circle."""

    path: Path
    text: str
    schema_type: str
    imports: dict[str, SchemaFile]


def read_schema(path: Path, schema_type: str | None) -> SchemaFile:
    """Without a type, the suffix decides, and for other files the content. Raises Failed."""
    schema_type = schema_type or TYPES.get(path.suffix.lower())
    if schema_type is None:
        content = _json(path, _text(path))
        schema_type = "AVRO" if isinstance(content, dict) and content.get("type") in AVRO_NAMED else "JSON"
    try:
        return _Reader(path.absolute().parent, schema_type).read(path, ())
    except RecursionError:
        raise Failed(f"{path} is nested too deeply") from None


class _Reader:
    """Reads each file once."""

    def __init__(self, folder: Path, schema_type: str) -> None:
        self._folder, self._type = folder, schema_type
        self._files: dict[Path, SchemaFile] = {}

    def read(self, path: Path, importers: tuple[Path, ...]) -> SchemaFile:
        if (real := path.resolve()) in importers:
            raise Failed(f"{path} and {importers[-1]} import each other, which a registry can't store")
        if real not in self._files:
            if len(self._files) + len(importers) >= MAX_FILES:
                raise Failed(f"a schema may have up to {MAX_FILES} files")
            text = _text(path).rstrip("\n")
            imports = {name: self.read(found, (*importers, real)) for name, found in self._imports(path, text)}
            self._files[real] = SchemaFile(path, text, self._type, imports)
        return self._files[real]

    def _imports(self, path: Path, text: str) -> Iterator[tuple[str, Path]]:
        if self._type == "PROTOBUF":
            code = _COMMENT_OR_STRING.sub(lambda found: found[1] or " ", text)
            for name in (each[1:-1] for each in _IMPORT_OR_STRING.findall(code) if each):
                if not name.startswith(BUILT_IN):
                    yield name, _first(path, name, [path.parent, self._folder, *self._folder.parents])
        elif self._type == "JSON":
            content = _json(path, text)
            inside = set(_values_of("$id", content))
            for name in dict.fromkeys(each.partition("#")[0] for each in _values_of("$ref", content)):
                if name and ":" not in name and name not in inside:  # the registry judges addresses
                    yield name, _first(path, name, [path.parent])
        else:
            names = list(_avro_names(_json(path, text), ""))
            for name in dict.fromkeys(name for name, _ in names if (name, True) not in names):
                yield name, self._avro_file(path, name)

    def _avro_file(self, path: Path, name: str) -> Path:
        """Avro has no imports, so look for the file whose outermost type has this name."""
        for pattern in ("*.avsc", "*/*.avsc", "../*/*.avsc"):
            found, unreadable = [], ""
            for each in sorted(islice(self._folder.glob(pattern), MAX_FILES)):
                try:
                    if next(_avro_names(_json(each, _text(each)), ""), None) == (name, True):
                        found.append(each)
                except Failed as error:
                    unreadable = f" ({error.message})"
            if len(found) > 1:
                raise Failed(f"{path} uses {name}, which both {found[0]} and {found[1]} define: keep one")
            if found:
                return found[0]
            if unreadable:
                break
        raise Failed(f"{path} uses the type {name}, but no .avsc file beside it defines that{unreadable}")


def _first(importer: Path, name: str, folders: list[Path]) -> Path:
    for folder in folders:
        if (folder / name).is_file():
            return folder / name
    raise Failed(f"{importer} refers to {name}, but there is no such file beside it")


def _values_of(keyword: str, content: Any) -> Iterator[str]:
    if isinstance(content, dict) and isinstance(content.get(keyword), str):
        yield content[keyword]
    for each in content.values() if isinstance(content, dict) else content if isinstance(content, list) else ():
        yield from _values_of(keyword, each)


def _avro_names(schema: Any, namespace: str) -> Iterator[tuple[str, bool]]:
    """Each full name, and whether it is defined there."""
    if isinstance(schema, str) and schema not in AVRO_BUILT_IN:
        yield schema if "." in schema or not namespace else f"{namespace}.{schema}", False
    elif isinstance(schema, list):
        for each in schema:
            yield from _avro_names(each, namespace)
    elif isinstance(schema, dict):
        if schema.get("type") in AVRO_NAMED:
            name, namespace = str(schema.get("name")), schema.get("namespace", namespace)
            name = name if "." in name or not namespace else f"{namespace}.{name}"
            namespace = name.rpartition(".")[0]
            yield name, True
        for keyword in ("type", "fields", "items", "values"):
            yield from _avro_names(schema.get(keyword), namespace)


def _text(path: Path) -> str:
    try:
        return read_text(path)
    except (OSError, UnreadableText) as error:
        raise Failed(f"can't read {path}: {error.strerror if isinstance(error, OSError) else error}") from None


def _json(path: Path, text: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise Failed(f"{path} isn't valid JSON: {error}") from None
