"""Reading a schema's file with its imports."""

from walrusmq.client.registry.schema_files import read_schema, schema_from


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
