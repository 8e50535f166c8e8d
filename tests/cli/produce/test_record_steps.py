"""Records are read and sent many at a time, with the same result as one by one."""

import gzip
import json
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.seeds import seeds

from walrusmq.cli import main
from walrusmq.cli.consume.record_lines import escape_json, json_line
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.record_steps import RECORDS_PER_STEP
from walrusmq.cli.produce.syntax import Syntax
from walrusmq.client import Record

DUMP = Syntax("t", as_json=True)
KEYED_JSON = Syntax("t", format="jsonl", key_field="id")
OURS = {"topic": "t", "partition": 1, "offset": 0, "timestamp": 1_700_000_000_000, "key": "k", "value": "Zoë"}
KCATS = {"topic": "t", "partition": 1, "offset": 0, "ts": 5, "key": None, "payload": "v"}
ODD_FIELDS = [None, -1, 1.5, True, "x", "\ufffd", "\ud800", {"a": 1}, [], 2**70, 1_700_000_000]


def outcome(chunks, syntax):
    """The records up to any error, the error, and the notes."""
    records = []
    notes = []
    reader = RecordReader(syntax, notes.append)
    try:
        for chunk in (*chunks, b""):
            records += reader.feed(chunk)
    except BadInput as error:
        return records, str(error), notes
    return records, None, notes


def odd_line(chance, fields):
    name = chance.choice([*fields, "headers", "value_base64", "more"])
    changed = json.dumps(fields | {name: chance.choice(ODD_FIELDS)}, ensure_ascii=chance.random() < 0.5)
    usual = json.dumps(fields)
    broken = [usual[:-1] + ', "key": "again"}', usual * 2, usual[:-1], json.dumps(list(fields)), "", f" {usual} ", "x"]
    return chance.choice([changed, chance.choice(broken)])


@pytest.mark.parametrize("seed", seeds(2, 100))
def test_a_dump_gives_the_same_whether_its_lines_come_together_or_one_by_one(seed):
    chance = random.Random(seed)
    errors = set()
    for _ in range(200):
        fields = chance.choice([OURS, KCATS, {"value": "v", "timestamp": 5}])
        texts = [json.dumps(fields)] * 5
        texts.insert(chance.randrange(6), odd_line(chance, fields))
        lines = [text.encode(errors="backslashreplace") + b"\n" for text in texts]

        together = outcome([b"".join(lines)], DUMP)
        # With a blank before it, a line is never taken together with others.
        alone = outcome([b" " + line for line in lines], DUMP)
        assert (together[0], together[2]) == (alone[0], alone[2])
        assert (together[1] or "").split()[:5] == (alone[1] or "").split()[:5]
        errors.add(together[1])

    assert None in errors
    assert len(errors) > 10


@pytest.mark.parametrize(
    ("syntax", "good", "bad", "cause"),
    [
        (DUMP, b'{"value": "v"}\n', b'{"value": "v", "partition": "x"}\n', 'has a "partition"'),
        (KEYED_JSON, b'{"id": 1}\n', b'{"id": 1, "a": 2, "a": 3}\n', 'has the field "a" twice'),
        (KEYED_JSON, b'{"id": 1}\n', b'{"id": 1,}\n', "isn't valid JSON"),
        (Syntax("t", b":"), b"k:v\n", b"kv\n", "has no ':'"),
        (Syntax("t", format="csv", header_line=0), b"1,2\n", b"1\n", "has 1 cell"),
    ],
)
@pytest.mark.parametrize("before", [RECORDS_PER_STEP, RECORDS_PER_STEP + 1, 2 * RECORDS_PER_STEP + 7])
def test_an_error_names_its_line_and_follows_all_records_before_it(syntax, good, bad, cause, before):
    data = good * before + bad + good * 3
    records, error, _ = outcome([data[:1001], data[1001:]], syntax)

    assert [number for number, _ in records] == list(range(1, before + 1))
    assert error.startswith(f"line {before + 1} {cause}")


@pytest.mark.parametrize("key", ["1.10", "-0", "1e400", "9" * 5000, "true", "[1,  2]", '{"a": 1, "a": 2}'], ids=len)
def test_a_key_that_is_no_string_keeps_its_text(key):
    ((_, sent),), _, _ = outcome([f'{{"a": {{"id": 0}}, "id": {key}}}'.encode()], KEYED_JSON)
    assert sent.key == key.encode()


def test_a_row_is_written_as_the_json_module_writes_it():
    rows = [{"100%": "%s", 'a"b': "Zoë\\"}, {"100%": "\x01"}, {"100%": "", 'a"b': "%", "column_3": "a\u2028"}]
    data = '100%,a"b\n' + "".join(",".join(row.values()) + "\n" for row in rows)

    records, _, _ = outcome([data.encode()], Syntax("t", format="csv", header_line=1, is_ragged=True))
    assert [sent.value.decode() for _, sent in records] == [json.dumps(row, ensure_ascii=False) for row in rows]


@given(st.text(), st.none() | st.binary(), st.text(), st.lists(st.tuples(st.text(), st.none() | st.binary())))
def test_a_line_of_a_dump_is_written_as_the_json_module_writes_it(topic, key, value, headers):
    line = json_line(Record(topic, 1, 2, -1, key, value.encode(), tuple(headers)))
    assert line == escape_json(json.dumps(json.loads(line), ensure_ascii=False))


def test_a_load_reports_its_progress_while_it_checks_and_while_it_sends(walrus, tmp_path, monkeypatch):
    shown = []
    monkeypatch.setattr(BAR, "show", lambda *progress: shown.append(progress))
    path = tmp_path / "lines.gz"
    path.write_bytes(gzip.compress(b"tea\n" * 1000, mtime=0))

    assert main(["produce", "t", "-i", str(path), "-b", walrus.bootstrap_servers]) == 0

    size_bytes = path.stat().st_size
    for stage in ("checking", "sending"):
        reports = [progress for progress in shown if progress[0].startswith(stage)]
        assert len(reports) >= 1000 // RECORDS_PER_STEP
        assert reports[-1] == (f"{stage}: 1,000 records", size_bytes, size_bytes)
