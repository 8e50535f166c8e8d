"""Reading a schema's file with its imports."""

import json
import re

import avro.schema
import pytest
from confluent_kafka.schema_registry import Schema
from google.type import color_pb2
from support.avro_schemas import array, enum, field, fixed, mapping, record

from walrusmq.client.registry import schema_files
from walrusmq.client.registry.schema_files import avro_schema_from, parse_file, read_schema, schema_from
from walrusmq.schemas.errors import InvalidSchema


def test_avro_may_have_comments(tmp_path):
    port = '/* a licence */ {"type": "fixed", "name": "Port", "size": 1, "doc": "http://a"} // the end'
    (tmp_path / "port.avsc").write_text(port)
    (tmp_path / "tide.avsc").write_text('// either\n["null", "Port"]')
    assert read_schema(tmp_path / "tide.avsc", None).imports["Port"].text == port
    assert schema_from(port).schema_type == "AVRO"


def test_a_protobuf_file_of_options_may_be_missing(tmp_path):
    (tmp_path / "tide.proto").write_text('import "gogoproto/gogo.proto"; message Tide {}')
    assert read_schema(tmp_path / "tide.proto", None).imports == {}


def test_a_ref_may_name_a_file_beside_it_as_an_address(tmp_path):
    (tmp_path / "port.json").write_text("{}")
    (tmp_path / "tide.json").write_text('{"$ref": "file://port.json#"}')
    assert list(read_schema(tmp_path / "tide.json", None).imports) == ["file://port.json"]


def read_first(folder, files):
    """Save the files, and read the first. A content that is no text is saved as JSON."""
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return read_schema(folder / next(iter(files)), None)


def tree(file, folder):
    return {
        name: (each.path.resolve().relative_to(folder.resolve()).as_posix(), tree(each, folder))
        for name, each in file.imports.items()
    }


@pytest.mark.parametrize(
    ("files", "imports"),
    [
        pytest.param(
            {
                "own/tide.AVSC": record(
                    field("a", array("Moon")),
                    field("b", mapping(["null", "lake.F"])),
                    field("c", "Tide"),
                    name="sea.Tide",
                ),
                "own/deeper/moon.avsc": enum("A", namespace="sea"),
                "own/moon.avsc": record(field("a", enum("A")), name="sea.Sky"),
                "other/f.avsc": fixed(1, name="lake.F", namespace="ignored"),
            },
            {"sea.Moon": ("own/deeper/moon.avsc", {}), "lake.F": ("other/f.avsc", {})},
            id="Avro",
        ),
        pytest.param(
            {
                "tide.json": {
                    "anyOf": [{"$ref": "in/port.json#/x"}, {"$ref": "#/x"}, {"$ref": "inner"}],
                    "x": {},
                    "definitions": {"a": {"$id": "inner"}},
                },
                "in/port.json": {"x": {"$ref": "depth.json"}, "properties": {"$ref": {}}},
                "in/depth.json": True,
            },
            {"in/port.json": ("in/port.json", {"depth.json": ("in/depth.json", {})})},
            id="JSON Schema",
        ),
        pytest.param(
            {
                "sea/tide.proto": 'import "lake/port.proto"; import "google/type/date.proto";',
                "lake/port.proto": 'import "depth.proto";',
                "lake/depth.proto": "message Near {}",
                "depth.proto": "message Far {}",
                "google/type/date.proto": "message Date {}",
            },
            {"lake/port.proto": ("lake/port.proto", {"depth.proto": ("lake/depth.proto", {})})},
            id="Protobuf",
        ),
    ],
)
def test_each_format_finds_its_imports_in_the_nearest_file(tmp_path, files, imports):
    file = read_first(tmp_path, files)
    assert tree(file, tmp_path) == imports
    assert parse_file(file).canonical()


@pytest.mark.parametrize(
    ("files", "complaint"),
    [
        ({"a.json": {"$ref": "a.json"}}, "a.json refers to itself"),
        ({"a.json": {"$ref": "b.json"}, "b.json": {"$ref": "a.json"}}, "b.json import each other"),
        ({"a.json": {"$ref": "b.json"}}, "a.json refers to b.json, but there is no such file"),
        ({"a.json": {"$ref": "urn:elsewhere"}}, "a.json: The $ref 'urn:elsewhere' leads nowhere"),
        ({"a.json": "{"}, "a.json isn't valid JSON"),
        ({"a.proto": "message {"}, "a.proto: line 1"),
        ({"a.avsc": '"F"', "b.avsc": fixed(1), "c.avsc": fixed(2)}, "c.avsc define: keep one"),
        ({"a.avsc": '"F"', "b.avsc": "{", "in/c.avsc": fixed(1)}, "no .avsc file beside it defines that ("),
        ({f"{name}.json": {"$ref": f"{name + 1}.json"} if name < 3 else {} for name in range(4)}, "up to 3 files"),
    ],
)
def test_files_that_a_registry_cannot_store_are_refused_by_name(tmp_path, monkeypatch, files, complaint):
    monkeypatch.setattr(schema_files, "MAX_FILES", 3)
    with pytest.raises(InvalidSchema, match=re.escape(complaint)):
        parse_file(read_first(tmp_path / "schemas", files))


def test_a_file_that_is_imported_twice_counts_once(tmp_path, monkeypatch):
    monkeypatch.setattr(schema_files, "MAX_FILES", 3)
    files = {
        "a.json": {"allOf": [{"$ref": "b.json"}, {"$ref": "c.json"}]},
        "b.json": {"$ref": "c.json"},
        "c.json": "{}\n\n",
    }
    imports = read_first(tmp_path, files).imports
    assert imports["b.json"].imports["c.json"] is imports["c.json"]
    assert imports["c.json"].text == "{}"


@pytest.mark.parametrize(
    ("source", "usual_type", "type_for_avro"),
    [
        ({"type": "string"}, "JSON", "AVRO"),
        ({"type": "string", "$schema": "any"}, "JSON", "JSON"),
        ({"type": "object"}, "JSON", "JSON"),
        ({"type": "long"}, "AVRO", "AVRO"),
        ('\ufeff ["null"]', "AVRO", "AVRO"),
        ('"int"', "AVRO", "AVRO"),
        ("message Tide {}", "PROTOBUF", "PROTOBUF"),
        (color_pb2.Color, "PROTOBUF", "PROTOBUF"),
    ],
)
def test_a_schemas_format_shows_in_its_content(source, usual_type, type_for_avro):
    assert (schema_from(source).schema_type, avro_schema_from(source).schema_type) == (usual_type, type_for_avro)
    assert schema_from(source).imports == {}


def test_an_avro_schema_may_come_in_any_librarys_form(tmp_path):
    (tmp_path / "text.json").write_text('{"type": "string"}')
    for source in (
        "string",
        ["string"],
        Schema('"string"', "AVRO"),
        avro.schema.parse('"string"'),
        tmp_path / "text.json",
    ):
        assert parse_file(avro_schema_from(source)).encode("a").endswith(b"\2a")


@pytest.mark.parametrize(
    ("source", "complaint"),
    [
        (5, "and not int"),
        (int, "int isn't a generated Protobuf class"),
        ("missing.avsc", "can't read missing.avsc: No such"),
    ],
)
def test_anything_else_is_no_schema(source, complaint):
    with pytest.raises(InvalidSchema, match=complaint):
        avro_schema_from(source)
