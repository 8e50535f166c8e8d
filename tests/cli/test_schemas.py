"""``walrusmq schemas``, and the files that it reads."""

import pytest
from support.planned_registry import planned_registry

from walrusmq.cli import main

FILES = {
    "common/money.proto": ("a/o.proto", '// import "x";\r\nimport /* y */ "common/money.proto";', "common/money.proto"),
    "m.json": ("o.json", '{"items":\r\n{"$ref": "m.json#/x"}, "not": {"$ref": "#/y"}}', "m.json"),
    "s.Money": ("a/o.avsc", '{"type":"record","name":"s.O",\r\n"fields":[{"type":["null","Money","O"]}]}', "b/m.avsc"),
}
FOUND = {"subject": "s", "version": 4, "id": 1, "schema": "a\x1b\nb"}


@pytest.fixture
def server(tmp_path, monkeypatch):
    with planned_registry() as server:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("SCHEMA_REGISTRY_URL", server.url)
        yield server


@pytest.mark.parametrize("name", FILES)
def test_imports_of_a_file_saved_on_windows_become_references(server, tmp_path, capsys, name):
    file, text, imported = FILES[name]
    for path, content in ((file, text), (imported, '{"type": "enum", "name": "Money", "namespace": "s"}')):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_bytes(content.encode("utf-8-sig"))
    server.answers = [(200, {"id": 1}), (200, FOUND), (200, {"id": 2})]
    assert main(["schemas", "register", file]) == 0
    _, path, body, _ = server.asked[-1]
    assert (path, body["schema"]) == ("/subjects/o-value/versions", text.replace("\r", ""))
    assert body["references"] == [{"name": name, "subject": name, "version": 4}]
    assert "with id 2" in capsys.readouterr().out


def test_a_check_passes_only_if_a_known_subject_accepts_the_file(server, tmp_path, capsys):
    (tmp_path / "o.avsc").write_text('"int"')
    known, refused = (200, ["o-value"]), (200, {"is_compatible": False, "messages": ["no default"]})
    server.answers = [known, (200, {"is_compatible": True}), known, refused, (200, [])]
    assert [main(["schemas", "check", "o.avsc"]) for _ in range(3)] == [0, 1, 1]
    out, err = capsys.readouterr()
    assert "not compatible with o-value\n  no default" in out
    assert "there is no subject o-value" in err


def test_listing_showing_and_deleting(server, capsys):
    server.answers = [(200, ["t", "s"]), (200, FOUND), (200, [1, 2])]
    assert [main(["schemas", *each.split()]) for each in ("list", "show s", "delete s -y")] == [0, 0, 0]
    assert capsys.readouterr().out == "s\nt\na\\x1b\nb\ndeleted 2 versions of s\n"


def test_json_lines_become_protobuf_records_and_back(server, broker, tmp_path, monkeypatch, capsys):
    def run(line):
        return main([*line.split(), "-b", broker.bootstrap_servers]), *capsys.readouterr()

    def produce(text):
        (tmp_path / "lines").write_text(text)
        with open(tmp_path / "lines") as lines:
            monkeypatch.setattr("sys.stdin", lines)
            return run("produce framed --schema s")

    found = 200, {**FOUND, "schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message O { int32 amount = 1; }'}
    server.answers = [found] * 3 + [(404, {"error_code": 40403}), (500, b"")]
    code, _, err = produce('{"amount": 1}\n\n{"amount": "x"}\n')
    assert (code, "line 3" in err, "amount" in err, "Nothing was sent" in err) == (1, True, True, True)
    assert produce('{"amount": 7}\n')[0] == 0
    assert [each.value for each in broker.records("framed")] == [b"\0\0\0\0\1\0\x08\7"]
    broker.send("framed", b"\0\0\0\0\2raw")
    code, out, err = run(f"consume framed --schema-registry {server.url}")
    assert (code, out, "offset 1" in err) == (0, '{"amount": 7}\n\0\0\0\0\2raw\n', True)
    assert run(f"consume framed -g unlucky --schema-registry {server.url}")[:2] == (1, "")
    assert run("consume framed -g unlucky")[1].count("\n") == 2
    server.answers = [found]
    assert '"value_decoded": {"amount": 7}}' in run(f"consume framed -n 1 --json --schema-registry {server.url}")[1]
