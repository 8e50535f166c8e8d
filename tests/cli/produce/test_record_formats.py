"""``produce`` reads the files that people have, or names what is wrong with them."""

import bz2
import csv
import gzip
import itertools
import json
import random
import shlex
import tarfile
import tracemalloc
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.seeds import seeds

from walrusmq.blocking import Admin
from walrusmq.cli import main
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.produce.csv_columns import Columns, NewNames, advise_on_names
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.syntax import Syntax

CSV = Syntax("t", format="csv", key_field="id")
JSON = Syntax("t", format="json")
DUMP = Syntax("t", as_json=True)
TAR = tarfile.TarInfo("orders.txt").tobuf()
TABLE = 'id,name,price\n007,"Ann, ""A""\nLee",1.10\n8,Zoë,\n'
ROWS = [
    InputRecord(b"007", rb'{"id": "007", "name": "Ann, \"A\"\nLee", "price": "1.10"}'),
    InputRecord(b"8", '{"id": "8", "name": "Zoë", "price": ""}'.encode()),
]


def parse(data: bytes, syntax: Syntax, size: int = 1 << 18) -> list[InputRecord]:
    reader = RecordReader(syntax)
    chunks = [data[at : at + size] for at in range(0, len(data), size)]
    return [sent for chunk in (*chunks, b"") for _, sent in reader.feed(chunk)]


@pytest.mark.parametrize(
    "data",
    [
        TABLE.encode(),
        TABLE.encode("utf-8-sig"),
        TABLE.replace("\n", "\r\n").replace("\r\nLee", "\nLee").encode("utf-16"),
        TABLE.replace(",", ";").replace("Ann;", "Ann,").encode(),
        ("sep=|\n" + TABLE.replace(",", "|").replace("Ann|", "Ann,")).encode(),
        ("Orders of May\n\n" + TABLE + "\n,,\n").encode(),
        ("Orders of May,,\n,,\n" + TABLE).encode(),
    ],
    ids=["clean", "BOM", "Windows", "semicolons", "sep", "title", "padded title"],
)
@pytest.mark.parametrize("size", [1, 1000])
def test_saved_tables_give_the_same_records(data: bytes, size: int) -> None:
    assert parse(data, CSV, size) == ROWS


@pytest.mark.parametrize(
    ("syntax", "data", "cells"),
    [
        (CSV, b"id,a,b\n1,x,y\n2,,\n", ["x", ""]),
        (CSV, b"id,a\nAnn,x\nBob,\n", ["x", ""]),
        (CSV, b"id,a\n1,x\n2,y\nNA,z\n", ["x", "y", "z"]),
        *(
            (CSV, f"id,a\nAnn,{first}\nBob,1\nEve,2\n".encode(), [first, "1", "2"])
            for first in ("NA", "n/a", "NULL", "NaN", "None", "\\N", "-", "?", "1e-05", "2.5E+3", ".5", "-.5")
        ),
        (CSV, b"id,a,b\nAnn,x,y\nBob,,\nEve,z,\nTom,,\n", ["x", "", "z", ""]),
        (CSV._replace(header_line=1), b"id,a\n1,x\nTotal,\n", ["x", ""]),
        (CSV, b'id\ta\n1\t"two\nlines"\n', ["two\nlines"]),
        (CSV._replace(has_quotes=False), b'id\ta\n1\t"big\n2\t5"\n', ['"big', '5"']),
        (CSV._replace(has_quotes=True), b'id\ta\n1\t"big\n2\t5"\n', ["big\n2\t5"]),
    ],
)
def test_sparse_rows_and_quotes_are_kept(syntax: Syntax, data: bytes, cells: list[str]) -> None:
    assert [json.loads(sent.value)["a"] for sent in parse(data, syntax)] == cells


def test_decimal_commas_are_no_delimiter() -> None:
    assert parse(b"id;price\n1;2,5\n2;3,5\n", CSV)[0].value == b'{"id": "1", "price": "2,5"}'


@pytest.mark.parametrize(
    ("syntax", "data", "cause"),
    [
        (CSV, b"id,a\n1,2\n3\n4,5\n", "line 3 has 1 cell,"),
        (CSV, b"Orders, May\nid,a,b\n1,2,3\n", "--header-line"),
        (CSV._replace(key_field=None), b"tags\na|b\nc|d\ne|f\n", "line 1 could be a title, or the header"),
        (CSV, b"1,tea\n2,milk\n", "looks like data"),
        (CSV, b"id,a\n1,2\nTotal,2\n\n", "line 3 looks like a row of totals"),
        (CSV, b"id,a,b\n1,2,3\nTotal: 1 row,,\n", "line 3 looks like a row of totals or a footer"),
        (CSV, b"id,a,b\n1,2,3\nAverage,,3\n\nSource: shop,,\n", "line 3 looks like a row of totals"),
        (CSV, b"id,a,b\nx y,2,3\nSaved by Ann,,\n", "line 3 looks like .* a footer: .*--header-line 1"),
        (CSV, b"id,a,b\n1,2,3\nSubtotal,,3\n4,5,6\n", "line 3 looks like a row of totals"),
        (CSV, b"Ann,ann@example.com\nBob,bob@example.com\n", "line 1 looks like data"),
        (CSV, b"id;a\n1;2\n2;3\nGesamt;5\n", "line 4 looks like a row of totals"),
        (CSV, b"Our staff\nSaved, by Ann\nid,a,b\nx,y,z\nu,v,w\n", "add --header-line 3"),
        (CSV, b"full name\nLee, Ann\nRay, Bob\n", "line 1 could be a title, or the header"),
        (CSV, b"full name\nAnn\nLee,Ann\nRay,Bob\n", "line 1 could be a title, or the header"),
        (CSV, b"1,1\n2,milk\n", "--header-line 0"),
        (CSV, b"Our orders,,\nSaved,2024-01-31,\nid,a,b\n1,2,3\n", "line 2 looks like a title: add --header-line 3"),
        (CSV, b"Orders, May\nby Ann\nid,a,b\n1,2,3\n", "if line 1 is a title, add --header-line 3"),
        (CSV, b"Report,Orders\nid,a\n1,x\n2,y\n", "--header-line 2 if it is the header"),
        (CSV, b"Report,Orders\n,\nid,a\n1,x\n", "--header-line 3 if it is the header"),
        (CSV, b"Account:,Checking\n,\nid,a\nx,y\nu,v\n", "line 1 looks like a title"),
        (CSV, b"id,\nann,vip\nbob,\n", "line 1 could be a title, .*header of several, add --header-line 1"),
        (CSV, b"id,a\n,kg\n1,2\n2,3\n", "line 2 has text above a column of numbers, as units"),
        (CSV, b'id\ta\n1\t"big\n2\t5"\n', "line 2 has a quote that joins .*--no-quotes"),
        (JSON, b'{"a": 1}\n{"a":\n{"a": 3}\n{"a": 4}\n', "line 2 begins a value that is cut off"),
        (JSON, b'{"a": 1}\n{"a": 2\n\n', "line 2 begins a value that is cut off"),
        (JSON, b'{"a": "b\n{"a": 2}\n', "line 1 is cut off"),
        (CSV, b"id,a\n1,2\nid,a\n", "repeats the header"),
        (CSV, b'id,a\n1,"2\n3,4\n', "line 2 has a quote that is never closed"),
        (CSV, b"id,a\n1,caf\xe9\n", "line 2 isn't UTF-8"),
        (CSV, b"ID,a\n1,2\n", "no column 'id' for the key, but 'ID', 'a'"),
        (CSV, b"id,a\n,2\n", "has no key"),
        (CSV, b"id,a;b\n1,2;3\n", "--delimiter"),
        (CSV, b"timestamp,partitionID,offset,key,value,keySize\n", "Redpanda Console"),
        (CSV, b"PK\x03\x04", "spreadsheet"),
        (Syntax("t"), gzip.compress(b"tea\n", mtime=0), "gzip twice"),
        (Syntax("t"), TAR, "tar archive"),
        (Syntax("t"), b"\x89PNG\r\n\x1a\n", "a picture. --file"),
        (Syntax("t"), b"\xff\xd8\xff\xe0\0\x10JFIF", "a picture. --file"),
        (Syntax("t"), b"%PDF-1.7\n", "a PDF file. --file"),
        (Syntax("t"), bz2.compress(b"tea\n", 1), "bzip2"),
        (JSON, b"[1,\n2", "cut off"),
        (JSON, b"[1,\n2,]", "line 2 isn't valid JSON"),
        (JSON, b"[1]\n[2]", "--format jsonl"),
        (JSON, b"2024-01-31", "isn't valid JSON"),
        (JSON, b'{"a": NaN}', "NaN"),
        (JSON, b"// orders\n[1]", "no comments"),
        (JSON, b'"caf\xe9"', "isn't UTF-8"),
        (JSON, b'{"topic": "t", "partition": 0, "offset": 0, "value": "v"}', "add --json"),
        (JSON._replace(key_field="id"), b'[{"id": 1}, {}]', r"line 1 \(item 2\) has no field 'id'"),
    ],
)
def test_a_doubtful_file_is_refused_with_the_cause(syntax: Syntax, data: bytes, cause: str) -> None:
    with pytest.raises(BadInput, match=cause):
        parse(data, syntax)


LEAVES = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text()
VALUES = st.recursive(LEAVES, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=4)


@settings(max_examples=40)
@given(st.lists(VALUES, max_size=4), st.sampled_from([None, 2]), st.integers(1, 20))
def test_json_gives_its_values_wherever_the_chunks_end(values: list[object], indent: int | None, size: int) -> None:
    array = json.dumps(values, indent=indent)
    lines = "\n".join(json.dumps(value, indent=indent) for value in values)
    for text, syntax in (array, JSON), (lines, JSON._replace(format="jsonl", is_chosen=True)):
        found = [sent.value for sent in parse(text.encode(), syntax, size)]
        assert list(map(json.loads, found)) == values
        assert b"\n" not in b"".join(found)


def test_json_keeps_its_spelling() -> None:
    found = parse(b'[\n {\n  "id": 1.10,\n  "a b": 1e400\n }\n]', JSON._replace(key_field="id"))
    assert found == [InputRecord(b"1.10", b'{"id":1.10,"a b":1e400}')]


def test_memory_does_not_grow_with_an_array_on_one_line() -> None:
    chunks = [b"[", *[b'"%s",' % (b"x" * 4000) * 50] * 100, b"1]", b""]
    reader = RecordReader(JSON)

    tracemalloc.start()
    records = sum(1 for chunk in chunks for _ in reader.feed(chunk))
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()

    assert records == 5001
    assert peak_bytes < 4 << 20


@pytest.mark.parametrize("syntax", [JSON, DUMP])
def test_a_record_of_too_many_parts_is_refused(syntax: Syntax, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("json_values.MAX_PARTS", "json_values.SMALL_CHARACTERS", "record_dumps.MAX_PARTS"):
        monkeypatch.setattr(f"walrusmq.cli.produce.{name}", 1000)
    with pytest.raises(BadInput, match="items and fields"):
        parse(b'{"value": [' + b"1," * 5000 + b"1]}", syntax, size=100)


def test_the_export_of_kafka_ui_is_a_dump() -> None:
    saved = {"Value": "v", "Offset": 4, "Key": "k", "Partition": 2, "Headers": {"h": "1"}}
    text = json.dumps(saved | {"Timestamp": "2023-11-14T22:13:20.123Z"}, indent="\t")
    assert parse(text.encode(), DUMP) == [InputRecord(b"k", b"v", (("h", b"1"),), 2, 1_700_000_000_123)]


@pytest.mark.parametrize("syntax", [DUMP, DUMP._replace(content_only=True)])
def test_the_export_of_redpanda_console_is_a_dump(syntax: Syntax) -> None:
    def values_of(*wrappers: dict[str, object]) -> list[bytes | None]:
        text = {"payload": "k", "encoding": "text"}
        place = {"partitionID": 2, "offset": 4, "timestamp": 1_700_000_000_123, "isTransactional": False}
        saved = [place | {"headers": [{"key": "h", "value": text}], "key": text, "value": each} for each in wrappers]
        found = parse(json.dumps(saved, indent=4).encode(), syntax)
        assert {(sent.key, sent.headers) for sent in found} == {(b"k", (("h", b"k"),))}
        return [sent.value for sent in found]

    avro = {"payload": {"a": 1}, "encoding": "avro", "schemaId": 1}
    wrappers = {"payload": {"a": 1}, "encoding": "json"}, {"isPayloadNull": True}, avro | {"rawPayload": "AAE="}
    assert values_of(*wrappers) == [b'{"a":1}', None, b"\0\1"]
    with pytest.raises(BadInput, match=r"Redpanda Console.*Include raw data"):
        values_of(avro)


def saved_by_console(value: dict[str, object], *headers: dict[str, object]) -> bytes:
    named = [{"key": "h", "value": {"encoding": "text", **each}} for each in headers]
    return json.dumps([{"partitionID": 0, "offset": 0, "headers": named, "value": value}]).encode()


def test_headers_lose_the_quotes_that_redpanda_console_adds() -> None:
    empty = {"payload": "", "encoding": "text", "size": 0}
    headers = [{"payload": json.dumps(text), "size": len(text)} for text in ("abc", '"a"', "")]
    (sent,) = parse(saved_by_console(empty, *headers, {"payload": '"b"', "size": 3}), DUMP)
    assert sent.value == b""
    assert [value for _, value in sent.headers] == [b"abc", b'"a"', b"", b'"b"']

    with pytest.raises(BadInput, match="binary data in a header"):
        parse(saved_by_console(empty, {"payload": '"\ufffd"', "size": 1}), DUMP)


@pytest.mark.parametrize("encoding", ["text", "json"])
def test_a_value_that_redpanda_console_has_left_out_is_refused(encoding: str) -> None:
    with pytest.raises(BadInput, match="left out its value"):
        parse(saved_by_console({"payload": "", "encoding": encoding, "size": 2_000_000}), DUMP)


@pytest.fixture
def run(walrus, tmp_path, monkeypatch, capsys):
    """Runs a command in an empty folder, and returns its output and errors."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WALRUS_BOOTSTRAP", walrus.bootstrap_servers)
    monkeypatch.setenv("SCHEMA_REGISTRY_URL", walrus.schema_registry_url)

    def run(line: str | list[str], code: int = 0):
        found = main(line.split() if isinstance(line, str) else line)
        said = capsys.readouterr()
        assert found == code, said.err
        return said

    return run


def test_a_dump_is_read_by_its_name_and_other_names_get_a_warning(run) -> None:
    run("produce orders -K : ann:tea bob:milk")
    Path("dump").write_text(run("consume orders --json").out)

    Path("packed").write_bytes(gzip.compress(Path("dump").read_bytes(), mtime=0))
    for topic, words in enumerate(["--json -i dump", "--json --file packed", "--json --file dump", "dump --json"]):
        run(f"produce {topic} {words}")
        assert run(f"consume {topic} --format {{key}}:{{value}}").out == "ann:tea\nbob:milk\n"

    Path("pretty").write_text('{\n"a": 1\n}\n')
    assert "--input" in run("produce names dump", code=1).err
    assert "standard input" in run("produce names -", code=1).err
    assert "--format json" in run("produce names -i pretty", code=1).err
    assert "names" not in run("topics list").out

    run("produce names dump - --yes")
    assert not run("produce names --json --file pretty").err
    assert run("consume names --max 2").out == "dump\n-\n"


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("format_", ["lines", "csv"])
@pytest.mark.parametrize("name", ["Ann", "Zoë", "Łukasz", "“hi”", "привет", "名前", "一般", "Āda", "👩\u200d🔧"])
def test_text_without_a_byte_order_mark_is_read_right_or_its_encoding_is_named(name, format_, encoding) -> None:
    text = f"{name},id\r\nAnna,1\r\n"
    expected = parse(text.encode(), Syntax("t", format=format_))
    assert parse(text.encode(encoding), Syntax("t", format=format_, encoding=encoding)) == expected

    said = []
    reader = RecordReader(Syntax("t", format=format_), said.append)
    try:
        found = [sent for chunk in (text.encode(encoding), b"") for _, sent in reader.feed(chunk)]
    except BadInput as error:
        found, said = None, [str(error)]
    assert found == expected or f"--encoding {encoding}" in "".join(said)


@pytest.mark.parametrize("data", [b"\0\0\0\0\1\2a\n" * 9, b"\0\0\0\0\1a\n" * 9, b"a\0b\nc\0d\n", b"tea\0milk\0"])
def test_binary_lines_get_no_advice_on_encodings(data) -> None:
    said = []
    list(RecordReader(Syntax("t"), said.append).feed(data))
    assert said == []


def test_a_bad_file_stores_nothing(run, walrus, monkeypatch) -> None:
    with Admin(walrus.bootstrap_servers) as admin:
        admin.create_topic("orders", configs={"max.message.bytes": "2000"})
    shown = []
    monkeypatch.setattr(BAR, "show", lambda text, *_: shown.append(text))

    good = "id,name\n" + f"1,{'tea' * 100}\n" * 1000
    Path("short.csv").write_text(good + "2\n")
    Path("large.csv").write_text(f"id,name\n1,tea\n2,{random.Random(1).randbytes(3000).hex()}\n")

    assert "line 1002 has 1 cell," in run("produce orders -i short.csv", code=1).err
    assert shown[0].startswith("checking")
    assert "line 3 takes" in run("produce orders -i large.csv", code=1).err
    for size in (-1, 2, 1, 0):
        Path("cut.gz").write_bytes(gzip.compress(b"tea\nmilk\n", mtime=0)[:size])
        assert "cut off" in run("produce orders -i cut.gz", code=1).err
    Path("wide").write_bytes("tea".encode("utf-16-le"))
    assert "add --encoding utf-16-le" in run("produce orders -i wide", code=1).err
    assert run("consume orders").out == ""


@pytest.mark.parametrize(
    "last",
    [{"value": "a" * 49_960}, {"value": "a" * 49_500, "headers": {f"{number:03}": "" for number in range(100)}}],
    ids=["value", "headers"],
)
def test_a_record_just_over_the_limit_is_found_after_one_just_under_it(run, walrus, last: dict[str, object]) -> None:
    with Admin(walrus.bootstrap_servers) as admin:
        admin.create_topic("orders", configs={"max.message.bytes": "50000"})
    Path("dump").write_text(f"{json.dumps({'value': 'a' * 49_900})}\n{json.dumps(last)}\n")

    assert "line 2 takes" in run("produce orders --json -i dump --compression none", code=1).err
    assert run("consume orders").out == ""


def test_a_file_with_a_keyless_record_stores_nothing_in_a_compacted_topic(run, walrus) -> None:
    with Admin(walrus.bootstrap_servers) as admin:
        admin.create_topic("table", configs={"cleanup.policy": "compact"})
    Path("dump").write_text('{"key": "a", "value": "1"}\n' * 500 + '{"value": "2"}\n')

    assert "line 501 has no key, but table is compacted" in run("produce table --json -i dump", code=1).err
    assert run("consume table").out == ""
    assert "sent 501 records" in run("produce table --key b --format jsonl -i dump").out


SCHEMAS = {
    "o.avsc": '{"type": "record", "name": "O", "fields": [{"name": "id", "type": "string"}, '
    '{"name": "n", "type": "int"}, {"name": "paid", "type": "boolean"}, '
    '{"name": "tip", "type": ["null", "double"]}]}',
    "o.json": '{"type": "object", "properties": {"id": {"type": "string"}, "n": {"type": "integer"}, '
    '"paid": {"type": "boolean"}, "tip": {"anyOf": [{"type": "null"}, {"type": "number"}]}}}',
    "o.proto": 'syntax = "proto3"; message O { string id = 1; int32 n = 2; bool paid = 3; optional double tip = 4; }',
}


@pytest.mark.parametrize("name", SCHEMAS)
def test_a_schema_gives_cells_their_types(run, name: str) -> None:
    Path(name).write_text(SCHEMAS[name])
    run(f"schemas register {name} --subject o")
    Path("good.csv").write_text("id;n;paid;tip\n007;3;TRUE;1.5\n8;4;true;\n")
    Path("bad.csv").write_text("id;n;paid;tip\n9;3;true;1,5\n")

    run("produce orders -i good.csv --schema o")
    assert "line 2 doesn't fit the schema" in run("produce orders -i bad.csv --schema o", code=1).err

    first, second = map(json.loads, run("consume orders").out.splitlines())
    assert first == {"id": "007", "n": 3, "paid": True, "tip": 1.5}
    assert second.get("tip") is None


@pytest.mark.parametrize(
    ("name", "schema"),
    [
        ("n.json", '{"type": "object", "properties": {"n": {"type": "number"}}}'),
        (
            "n.avsc",
            '{"type": "record", "name": "N", "fields": [{"name": "n", "type": '
            '{"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 12}}]}',
        ),
    ],
)
def test_a_long_decimal_keeps_its_digits(run, name: str, schema: str) -> None:
    number = "1234567890.123456789012"
    Path(name).write_text(schema)
    run(f"schemas register {name} --subject n")
    Path("rows.csv").write_text(f"n\n{number}\n")

    run("produce sums -i rows.csv --schema n")
    run(f'produce sums {{"n":{number}}} --schema n')
    assert run("consume sums").out.count(number) == 2


PIECES = ["tea", "Zoë", "total", "1", ".5", " ", ",", ";", "\t", "|", '"', "'", "\\", "\n", "\r", "\r\n", "\u2028"]


@pytest.mark.parametrize("seed", seeds(3, 100))
def test_each_cell_that_the_csv_module_writes_comes_back(seed: int) -> None:
    chance = random.Random(seed)
    without_options = 0
    for _ in range(150):
        width = chance.randint(1, 5)
        header = [
            chance.choice(["", "id"]),
            *chance.choices(["a", "a", "a_2", "column_1", "b c", ""], k=width - 1),
            "z",
        ]
        rows = [
            [str(number), *("".join(chance.choices(PIECES, k=chance.randrange(4))) for _ in range(width))]
            for number in range(chance.randint(1, 40))
        ]

        dialect = chance.choice(["excel", "excel-tab", "unix"])
        delimiter = chance.choice([csv.get_dialect(dialect).delimiter, ";", "|"])
        ending = chance.choice(["\r\n", "\n", "\r", "\r\r\n"])
        lines = []  # each gets the chosen ending below
        writer = csv.writer(SimpleNamespace(write=lines.append), dialect, delimiter=delimiter, lineterminator="\r\n")
        writer.writerows([header, *rows])
        data = "".join(line[:-2] + ending for line in lines).encode(chance.choice(["utf-8", "utf-8-sig", "utf-16"]))

        syntax = Syntax("t", format="csv")
        try:
            found = parse(data, syntax, chance.choice([3, 50, 5000]))
            without_options += 1
        except BadInput:
            found = parse(data, syntax._replace(delimiter=delimiter, header_line=1, has_quotes=True))
        assert [list(json.loads(sent.value).values()) for sent in found] == rows, data
    assert without_options > 120


@pytest.mark.parametrize(
    ("data", "options", "last", "note"),
    [
        (b",a\n0,x\n", "", {"column_1": "0", "a": "x"}, "'column_1'"),
        (b",0,1\n0,5,6\n", "", {"column_1": "0", "0": "5", "1": "6"}, "'column_1'"),
        (b'"a" "b"\n"1" "x y" 2\n"2" "z" 3\n', "", {"column_1": "2", "a": "z", "b": "3"}, "'column_1'"),
        (b"a b\n1 2\n", "--delimiter ,", {"a b": "1 2"}, ""),
        (b"Full name\nAnn Lee\n", "", {"Full name": "Ann Lee"}, "--delimiter"),
        (b"Created at\n2024-01-31 09:30\n", "", {"Created at": "2024-01-31 09:30"}, "--delimiter"),
        ("a,b\né,2\n".encode("utf-16-le"), "", {"a": "é", "b": "2"}, ""),
        (b"a,a,a_2\n1,2,3\n", "", {"a": "1", "a_3": "2", "a_2": "3"}, "'a_3'"),
        (b"a,b,\n" + b"1,2,\n" * 40 + b"1,2,3\n", "", {"a": "1", "b": "2", "column_3": "3"}, "'column_3'"),
        (b"land,2019,2020\rPeru,1,2\r", "", {"land": "Peru", "2019": "1", "2020": "2"}, "is the header"),
        (b"word,n\ntoe,1\ntotal,\ntoy,2\n,\n", "", {"word": "toy", "n": "2"}, "only empty cells"),
        (b"a\ncaf\xe9 \x80\n", "--encoding cp1252", {"a": "café €"}, ""),
        (b"1990,1995\n1980,1984\n", "--header-line 0", {"column_1": "1980", "column_2": "1984"}, "'column_2'"),
        (b"a,b\nx,1,2\ny,3,4\n", "--header-line 1", {"column_1": "y", "a": "3", "b": "4"}, "'column_1'"),
        (b"a,b\n1,2\n3\n4,5,6\n", "--ragged", {"a": "4", "b": "5", "column_3": "6"}, "'column_3'"),
        (b"a,b\n1,2\nTotal,2\n", "--skip-lines 3-", {"a": "1", "b": "2"}, ""),
    ],
)
def test_a_table_goes_in_with_no_option_or_with_the_one_that_is_named(run, data, options, last, note) -> None:
    Path("t.csv").write_bytes(data)
    if options:
        assert options in run("produce t -i t.csv", code=1).err

    assert note in run(f"produce t -i t.csv {options}").err
    assert json.loads(run("consume t --last 1").out) == last


def test_an_option_that_is_wrong_or_would_be_ignored_is_refused(run) -> None:
    Path("t.csv").write_text("a\n1\n")
    wrong = ["--encoding hex", "--skip-lines 3-2", "--time-zone ../a", "--date-format %d%d", "--date-format DD.MM"]
    wrong += ["--columns a,a", "--columns a,", "--rename-column a", "--rename-column a=b --rename-column a=c"]
    wrong += ["--clock-change before --schema s", "--thousands , --decimal , --schema s"]
    for options in (*wrong, "--decimal ,", "--ragged --format lines"):
        assert options.split()[0] in run(f"produce t -i t.csv {options}", code=2).err


@pytest.mark.parametrize("name", SCHEMAS)
def test_each_kind_of_schema_takes_what_pandas_and_r_write(run, name: str) -> None:
    Path(name).write_text(SCHEMAS[name])
    run(f"schemas register {name} --subject o")
    Path("t.csv").write_text("id,n,paid,tip\nNA,3.0,1,.73\n8,1e+05,T,NA\n")

    run("produce orders -i t.csv --schema o")
    first, second = map(json.loads, run("consume orders").out.splitlines())
    assert first == {"id": "NA", "n": 3, "paid": True, "tip": 0.73}
    assert (second["n"], second["paid"], second.get("tip")) == (100_000, True, None)


def test_a_protobuf_timestamp_gets_the_named_zone_and_keeps_its_nanoseconds(run) -> None:
    imports = 'import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";'
    fields = "google.protobuf.Timestamp at = 1; google.protobuf.BoolValue ok = 2;"
    Path("o.proto").write_text(f'syntax = "proto3"; {imports} message O {{ {fields} }}')
    run("schemas register o.proto --subject o")
    Path("t.csv").write_text("at,ok\n2020-07-01T09:30:00.123456789Z,1\n2020-07-01 9:30,0\n")

    assert "--time-zone" in run("produce t -i t.csv --schema o", code=1).err
    run("produce t -i t.csv --schema o --time-zone +02:00")
    assert list(map(json.loads, run("consume t").out.splitlines())) == [
        {"at": "2020-07-01T09:30:00.123456789Z", "ok": True},
        {"at": "2020-07-01T07:30:00Z", "ok": False},
    ]


def test_an_index_column_that_the_schema_lacks_is_left_out_only_on_request(run) -> None:
    Path("n.avsc").write_text('{"type": "record", "name": "N", "fields": [{"name": "n", "type": "int"}]}')
    run("schemas register n.avsc --subject n")
    Path("frame.csv").write_text(",n\n0,7\n")
    produce = "produce sums -i frame.csv --schema n"

    assert "--skip-column 'column_1'" in run(produce, code=1).err
    assert "no column 'index' to skip" in run(f"{produce} --skip-column index", code=1).err
    run(f"{produce} --skip-column column_1")

    assert json.loads(run("consume sums").out) == {"n": 7}


@pytest.mark.parametrize("size", [1, 2, 3, 1000])
def test_two_crs_before_an_lf_end_one_line(size: int) -> None:
    data = b"Stock\r\r\nmonth,May\r\r\nid,price\r\r\npen,1\r\r\n"
    assert [sent.key for sent in parse(data, CSV._replace(header_line=3), size)] == [b"pen"]


@pytest.mark.parametrize(
    ("data", "options", "cause"),
    [
        (b"id,colour\r,shop\npen,red\r,north\n", {"key_field": None}, "line 1 ends in CR alone"),
        (b"id\nred\rpen\nink\n", {}, "line 2 ends in CR alone"),
        (b"id,name,n\n1,red\rpen,5\n2,ink,6\n", {"is_ragged": True}, "line 2 ends in CR alone"),
        (b"id,name,n\n1,red\rpen,5\n2,ink,6\n", {}, "line 2 has 2 cells"),
        (b'"id","price"\n"pen",1,50\n"ink",2,75\n', {}, "decimal commas"),
        (b"1,5;2,5\n3,5;4,5\n", {"header_line": 0}, "could be ',' or ';'"),
        (b"a,b\n1,2\n", {"columns": ("id",)}, "1 name, but the table has 2"),
        (b"a,b\n1,2\n", {"renamed": (("c", "id"),)}, "no column 'c' to rename"),
        (b"a,id\n1,2\n", {"renamed": (("a", "id"),)}, "2 columns would be named 'id'"),
    ],
)
def test_a_table_whose_cells_could_get_the_wrong_names_is_refused(data, options, cause) -> None:
    with pytest.raises(BadInput, match=cause):
        parse(data, CSV._replace(**options))


@pytest.mark.parametrize("data", [b'"id","n"\n"1",7,50\n', b'"id","n","x"\n"pen",7,50,1.5\n', b"id,n\r7,50\n"])
def test_row_names_and_a_last_line_with_another_ending_are_read(data: bytes) -> None:
    assert [sent.key for sent in parse(data, CSV)] == [b"7"]


def test_whole_rows_may_end_in_any_mix_of_line_endings() -> None:
    for endings in itertools.product([b"\r", b"\n", b"\r\n"], repeat=4):
        data = b"id,n%spen,1%sink,2%scap,3%s" % endings
        assert [sent.key for sent in parse(data, CSV)] == [b"pen", b"ink", b"cap"]


@pytest.mark.parametrize("name", SCHEMAS)
def test_the_advice_gives_columns_their_fields(run, name: str) -> None:
    Path(name).write_text(SCHEMAS[name])
    run(f"schemas register {name} --subject o")
    Path("t.csv").write_text("ID,n,Paid?,T ip\na,3,true,0.5\n")
    code = 0 if name == "o.json" else 1

    advice = run("produce t -i t.csv --schema o", 1).err.partition("their fields, add ")[2].partition(".")[0]
    run(shlex.split(f"produce orders -i t.csv --schema o {advice}"))

    Path("t.csv").write_text("a,3,true,0.5\n")
    assert "--columns" in run("produce t -i t.csv --schema o --header-line 0", code).err
    assert not run("produce orders -i t.csv --schema o --header-line 0 --columns id,n,paid,tip").err

    rows = map(json.loads, run("consume orders").out.splitlines())
    assert list(rows) == [{"id": "a", "n": 3, "paid": True, "tip": 0.5}] * 2


@pytest.mark.parametrize(
    ("options", "note"),
    [
        ("--skip-lines 3", "--skip-lines 3 had no effect"),
        ("--schema o --date-format %Y", "--date-format %Y had no effect"),
        ("--schema o --time-zone UTC", "--time-zone had no effect"),
    ],
)
def test_an_option_that_has_no_effect_is_named(run, options: str, note: str) -> None:
    Path("o.avsc").write_text(SCHEMAS["o.avsc"])
    run("schemas register o.avsc --subject o")
    Path("t.csv").write_text("id,n,paid,tip\na,3,true,0.5\n")
    run("topics create t")

    (line,) = run(f"produce t -i t.csv {options}").err.splitlines()
    assert note in line


@pytest.mark.parametrize(
    ("data", "options", "last"),
    [
        (b"a,b\n1,2\n", {"renamed": (("a", "b"), ("b", "a"))}, {"b": "1", "a": "2"}),
        (
            b"a\n1,2\n",
            {"renamed": (("a", "column_2"),), "is_ragged": True, "delimiter": ",", "header_line": 1},
            {"column_2": "1", "column_2_2": "2"},
        ),
        (b'"a","b"\n"x",1,2\n"y",NA,4\n', {}, {"column_1": "y", "a": "NA", "b": "4"}),
        (b'"a";"b"\n"x";1,5;2,5\n"y";3,5;4,5\n', {"delimiter": ";"}, {"column_1": "y", "a": "3,5", "b": "4,5"}),
        (b"a,b,c;d\nx,y,z;w\n", {}, {"a": "x", "b": "y", "c;d": "z;w"}),
        (b"a,b,c\nx;1,2;y,z\n", {}, {"a": "x;1", "b": "2;y", "c": "z"}),
    ],
)
def test_each_cell_keeps_a_name_of_its_own(data, options, last) -> None:
    assert json.loads(parse(data, CSV._replace(key_field=None, **options))[-1].value) == last


def test_a_column_is_paired_with_a_field_only_if_no_other_field_is_spelt_alike() -> None:
    assert advise_on_names(["Unit Price"], ["unit_price"]).endswith("--rename-column 'Unit Price=unit_price'")
    assert advise_on_names(["Unit Price"], ["unit_price", "unitPrice"]).startswith("No column fills")
    assert advise_on_names(["a", "b"], ["a"]) == advise_on_names(["a"], ["a", "b"]) == ""


def test_skipping_the_last_line_has_an_effect(run) -> None:
    Path("t.csv").write_text("a,b\n1,2\n3,4\n")
    assert "no effect" not in run("produce t -i t.csv --skip-lines 3").err


def test_a_column_with_an_equals_sign_can_be_renamed(run) -> None:
    Path("t.csv").write_text("id,paid=yes\n1,2\n")
    run("produce t -i t.csv --rename-column paid=yes=paid")
    assert json.loads(run("consume t").out) == {"id": "1", "paid": "2"}


def test_a_made_up_name_is_reported_only_if_the_user_keeps_it():
    notes = []
    columns = Columns(["", "a", "a"], notes.append, NewNames(renamed=(("column_1", "id"),)))

    assert columns.name_cells(["1", "2", "3"]) == {"id": "1", "a": "2", "a_2": "3"}
    assert [note.partition(",")[0] for note in notes] == ["Column 3 repeats a name"]


@pytest.mark.parametrize(
    ("start", "options", "released"),
    [
        (b"name\nAnn\n", {"delimiter": ",", "header_line": 1}, 1),
        (b"Ann\n", {"delimiter": ",", "header_line": 0}, 1),
        (b"second;celsius\n1;21\n2;22\n3;21\n", {}, 3),
        (b"Station,Rome\nHeight,21\n", {}, 0),
        (b"Report,Sales,\nYear,2024,\nMonth,5,\nDay,6,\n", {}, 0),
        (b"who,tier\nAnn,gold\nBo,tin\nKai,tin\n", {}, 3),
        (b"second,heat\ns,C\n", {}, 0),
        (b"Readings\nof today\n", {}, 0),
        (b"a,b;c\n1,2;3\n", {}, 0),
    ],
)
def test_a_table_that_pauses_is_sent_if_its_layout_is_clear_and_else_the_user_is_told(start, options, released) -> None:
    notes: list[str] = []
    reader = RecordReader(Syntax("t", format="csv", **options), notes.append)
    assert not list(reader.steps(start))

    assert sum(len(step.numbers) for _ in range(2) for step in reader.release()) == released
    assert sum("held back" in note for note in notes) == (not released)
