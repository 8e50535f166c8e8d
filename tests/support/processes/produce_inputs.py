"""Random invocations of ``produce``: every format, option and way of passing the input, with awkward content."""

import base64
import csv
import gzip
import io
import json
from datetime import UTC, datetime
from typing import NamedTuple

TEXTS = [
    "tea",
    "a:b",
    "é",
    "日本語",
    "😀",
    " ",
    "",
    "x" * 499 + "é" * 9,
    "\x1b[2J",
    "\u2028",
    "\ufffd",
    '"',
    "%s",
    "\\",
    "{",
]
BYTES = [b"\xff\xfe", b"\x00\x01", b"\xed\xa0\x80", b"\x7f", b"a\nb"]
NUMBERS = ["1", "-0.0", "1.10", "1e400", "9" * 5000, "null", "true", "[]", '"\\ud800"', "[" * 200 + "]" * 200]
SCHEMAS = {
    "row.avsc": json.dumps(
        {
            "type": "record",
            "name": "Row",
            "fields": [
                {"name": "id", "type": "long"},
                {"name": "item", "type": "string"},
                {"name": "day", "type": ["null", {"type": "int", "logicalType": "date"}], "default": None},
            ],
        }
    ),
    "row.json": json.dumps(
        {"type": "object", "properties": {"id": {"type": "integer"}, "day": {"type": "string", "format": "date"}}}
    ),
    "row.proto": 'syntax = "proto3"; message Row { int64 id = 1; string item = 2; string day = 3; }',
}
"""By their files' names, which are also their subjects."""


class Invocation(NamedTuple):
    """``data`` is None if the words have the values. ``way`` is "--input", "--file", "redirect" or "pipe"."""

    words: list[str]
    data: bytes | None = None
    name: str = "input"
    way: str = "--input"


def draw_invocation(chance):
    kind = chance.choice([_arguments, _whole_file, _lines, _json_values, _table, _table, _table, _dump, _dump])
    invocation = kind(chance)
    words = invocation.words + _some(
        chance,
        ["-k", chance.choice(["k", "", "\udcff"])],
        ["-H", chance.choice(["a=b", "a=", "=b", "\udcff=\udcfe", "é=é"])],
        ["-p", "0"],
        ["--compression", chance.choice(["none", "gzip"])],
    )
    if invocation.data is None or invocation.way == "--file":
        return invocation._replace(words=words)

    data = invocation.data
    match chance.choice(["plain"] * 6 + ["gzip", "crlf", "bom", "utf-16", "cp1252", "cut", "empty"]):
        case "gzip":
            data = gzip.compress(data, mtime=0)
        case "crlf":
            data = data.replace(b"\n", b"\r\n")
        case "bom":
            data = b"\xef\xbb\xbf" + data
        case "utf-16":
            data = data.decode(errors="replace").encode("utf-16")
        case "cp1252":
            words += ["--encoding", "cp1252"]
        case "cut":
            data = data[: chance.randrange(len(data) + 1)]
        case "empty":
            data = b""

    way = chance.choice(["--input", "--input", "redirect", "pipe"])
    suffix = invocation.name.rpartition(".")[2]
    if suffix in ("csv", "json", "jsonl") and "--json" not in words and (way != "--input" or chance.random() < 0.3):
        words += ["--format", suffix]
    return Invocation(words, data, invocation.name, way)


def _some(chance, *options):
    return [word for option in options if chance.random() < 0.15 for word in option]


def _count(chance):
    return chance.choice([1, 2, 3, 6, 40, 300])


def _schema(chance):
    return ["--schema", chance.choice(sorted(SCHEMAS))] if chance.random() < 0.4 else []


def _row(chance):
    return json.dumps({"id": chance.randrange(99), "item": chance.choice(TEXTS)}, ensure_ascii=chance.random() < 0.5)


def _arguments(chance):
    if schema := _schema(chance):
        return Invocation([_row(chance) for _ in range(chance.randint(1, 7))] + schema)
    if chance.random() < 0.2:
        return Invocation(["--tombstone"])

    values = chance.choices([*TEXTS, "-", "\udcff", __file__], k=chance.randint(1, 7))
    return Invocation([f"k:{value}" for value in values] + ["-K", ":"] if chance.random() < 0.3 else values)


def _whole_file(chance):
    schema = _schema(chance)
    data = _row(chance).encode() if schema else chance.choice([*BYTES, b"", b"a,b\n1,2\n"])
    return Invocation(schema, data, chance.choice(["cat.jpg", "rows.csv"]), "--file")


def _lines(chance):
    schema = _schema(chance)
    pool = [_row(chance).encode()] if schema else [*map(str.encode, TEXTS), *BYTES, _row(chance).encode()]
    lines = chance.choices(pool, k=_count(chance))

    separator = _some(chance, ["-K", ":"], ["-K", r"\t"])[:2]
    if separator and chance.random() < 0.7:
        lines = [b"key" + separator[1].replace(r"\t", "\t").encode() + line for line in lines]
    return Invocation(schema + separator, b"\n".join(lines) + b"\n", "lines.txt")


def _json_values(chance):
    schema = _schema(chance)
    values = [_row(chance) for _ in range(_count(chance))]
    if not schema:
        values = [chance.choice([value, f'{{"id": 1, "n": {chance.choice(NUMBERS)}}}']) for value in values]

    name, text = chance.choice([("a.jsonl", "\n".join(values)), ("a.json", "[\n" + ",\n".join(values) + "\n]")])
    return Invocation(schema + _some(chance, ["--key-field", "id"]), text.encode(), chance.choice([name] * 5 + ["a"]))


def _table(chance):
    schema = _schema(chance)
    days, pattern = chance.choice(
        [(["2026-04-03", ""], []), (["03/04/2026", "25/04/2026"], ["%d/%m/%Y"]), (["03/04/2026", "soon"], ["%m/%d/%Y"])]
    )
    rows = [[number, chance.choice(TEXTS), chance.choice(days)] for number in range(_count(chance))]
    if chance.random() < 0.85:
        rows.insert(0, ["id", "item", "day"])

    text = io.StringIO()
    delimiter = chance.choice(",;\t")
    csv.writer(text, delimiter=delimiter, lineterminator="\n").writerows(rows)

    options = _some(
        chance,
        ["--key-field", "id"],
        ["--columns", chance.choice(["id,item,day", "a,b,c", "item,id,day"])],
        ["--header-line", chance.choice("012")],
        ["--delimiter", chance.choice([delimiter, "|"])],
        ["--skip-lines", chance.choice(["1", "2", "3-", "999"])],
        ["--skip-column", "day"],
        ["--rename-column", "day=day"],
        ["--ragged"],
        [chance.choice(["--quotes", "--no-quotes"])],
    )
    if schema:
        options += [word for each in pattern for word in ("--date-format", each)]
        options += _some(chance, ["--time-zone", "UTC"], ["--decimal", ","], ["--thousands", "'"])
    return Invocation(schema + options, text.getvalue().encode(), "rows.csv")


def _dump(chance):
    def ours():
        binary = base64.b64encode(chance.choice(BYTES)).decode()
        key = chance.choice([{}, {"key": None}, {"key": text()}, {"key_base64": binary}, {"key": 7}])
        value = chance.choice([{"value": None}, {"value": text()}, {"value_base64": binary}, {"value": {"a": 1.5}}])
        header = chance.choice([{"name": text(), "value": None}, {"name_base64": binary, "value_base64": binary}])
        return key | value | chance.choice([{}, {"headers": [header] * 2}])

    def kcat():
        place = {"topic": "t", "partition": 0, "offset": 0, "ts": -1}
        return place | {"key": text(), "payload": chance.choice([None, "\udcff", text()]), "headers": ["\udcfe", None]}

    def kafkactl():
        now = datetime.now(UTC).isoformat()  # a broker refuses later times, and retention deletes old ones
        return {"Partition": 0, "Offset": 0, "Key": "//4=", "Value": "tea", "Timestamp": now}

    def text():
        return chance.choice(TEXTS)

    make = chance.choice([ours, ours, kcat, kafkactl])
    indent = chance.choice([None, None, 2])
    records = [json.dumps(make(), ensure_ascii=False, indent=indent) for _ in range(_count(chance))]
    whole = chance.choice(["\n".join(records), f"[{','.join(records)}]"])

    options = _some(chance, ["--content-only"], ["--repartition"], ["--missing-value", "empty"])
    return Invocation(["--json", *options], whole.encode(errors="surrogateescape"), "dump.json")
