"""Lines and dumps become records, or an error that names the cause."""

import asyncio
import contextlib
import json
import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.cli.consume.record_lines import json_line
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.record_input import CHUNK_BYTES, Input
from walrusmq.cli.produce.syntax import Syntax
from walrusmq.client import Record

PLAIN, PAIRS, JSON = Syntax("t"), Syntax("t", b":"), Syntax("t", as_json=True)
KCAT = b'{"topic":"t","partition":2,"offset":0,"tstype":"create","ts":1700000000000,"broker":1,%s}\n'
RPK = b'{\n  "topic": "t",\n  %s,\n  "timestamp": 1700000000000,\n  "partition": 2,\n  "offset": 0\n}\n'


def parse_lines(data: bytes, syntax: Syntax = JSON, size: int = CHUNK_BYTES) -> list[InputRecord]:
    reader = RecordReader(syntax)
    chunks = [data[at : at + size] for at in range(0, len(data), size)]
    return [sent for chunk in (*chunks, b"") for _, sent in reader.feed(chunk)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("syntax", "text", "key"),
    [
        (PLAIN, "très\nfigs", None),
        (PAIRS, "\nk:très\n \nk:figs\n\n", b"k"),
        (JSON, '\n{"key": "k", "value": "très"}\n\t\n{\n"key": "k",\n\n"value": "figs"\n}\n\n', b"k"),
    ],
)
def test_saved_files_give_the_same_records(syntax: Syntax, text: str, key: bytes, newline: str, encoding: str) -> None:
    for size in (1, 7, CHUNK_BYTES):
        found = parse_lines(text.replace("\n", newline).encode(encoding), syntax, size)
        assert found == [InputRecord(key, "très".encode()), InputRecord(key, b"figs")]


@pytest.mark.parametrize("syntax", [PLAIN, PAIRS, JSON])
def test_lines_that_end_in_cr_alone_do_not_become_one_record(syntax: Syntax) -> None:
    with pytest.raises(BadInput, match="CR alone"):
        parse_lines(b'{"value": 1}\r{"value": 2}\r', syntax)
    assert parse_lines(b"\xff\r\x01", PLAIN) == [InputRecord(None, b"\xff\r\x01")]


bytes_or_none = st.none() | st.binary() | st.text().map(str.encode)
names = st.binary().map(lambda name: name.decode("utf-8", "surrogateescape"))


@given(bytes_or_none, bytes_or_none, st.lists(st.tuples(names, bytes_or_none)), st.integers(0, 2**63 - 1))
def test_a_record_survives_a_json_round_trip(key, value, headers, timestamp) -> None:
    line = json_line(Record("t", 3, 0, timestamp, key, value, tuple(headers)))
    pretty = json.dumps(json.loads(line), indent=2).encode()
    assert parse_lines(line + b"\n" + pretty) == [InputRecord(key, value, tuple(headers), 3, timestamp)] * 2


@pytest.mark.parametrize("value", [b'{"a":1.10,  "a":[1e400]}', b"0.1234567890123456789012", b"9" * 5000, b"false"])
def test_a_value_that_is_json_is_stored_as_written(value: bytes) -> None:
    for headers in (b'[{"name": "h", "value": %s}]', b'{"h": [%s]}'):
        line = b'{"key": %s, "value": %s , "partition": 1, "headers": %s}' % (value, value, headers % value)
        assert parse_lines(line) == [InputRecord(value, value, (("h", value),), 1)]


@pytest.mark.parametrize(
    ("dump", "key", "value", "headers"),
    [
        (KCAT % b'"key":"k","payload":null', b"k", None, ()),
        (KCAT % b'"key":null,"payload":"\xff\\u0000"', None, b"\xff\0", ()),
        (KCAT % b'"headers":["h","1","h",null],"key":"","payload":""', b"", b"", (("h", b"1"), ("h", None))),
        (KCAT % b'"headers":{"h":["1",null]},"key":null,"payload":"v"', None, b"v", (("h", b"1"), ("h", None))),
        (RPK % b'"key": "k",\n  "value": "{\\"a\\":\\"\\u003c}\\\\"', b"k", b'{"a":"<}\\', ()),
        (RPK % b'"value": "",\n "headers": [\n{\n"key": "h",\n"value": "1"\n}\n]', None, b"", (("h", b"1"),)),
        (RPK % '"value": "\ufffd\\\\ufffd"'.encode(), None, "\ufffd\\ufffd".encode(), ()),
    ],
)
def test_dumps_by_kcat_and_rpk_are_understood(dump: bytes, key, value, headers) -> None:
    assert parse_lines(dump * 2) == [InputRecord(key, value, headers, 2, 1_700_000_000_000)] * 2


@pytest.mark.parametrize(("word", "value"), [("tombstone", None), ("empty", b"")])
def test_the_user_says_what_a_missing_value_of_rpks_is(word: str, value: bytes | None) -> None:
    syntax = JSON._replace(missing_value=word)
    assert [sent.value for sent in parse_lines(RPK % b'"key": "k"', syntax)] == [value]
    with pytest.raises(BadInput):
        parse_lines(b'{"key": "k"}', syntax)


STORE = "To store each line as it is, leave out --json"


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        *(
            (text, STORE)
            for text in (
                b"{}",
                b"null",
                b"plain text",
                b'[{"value": 1}]',
                b'{"key": "ada"}',
                b'{"sensor": "roof", "value": 21.5}',
                b'{"topic": "sensors/roof", "payload": "21.5"}',
                b'{"value": 1, "timestamp": "2026-01-31"}',
                b'{"value": 1, "timestamp": 1700000000}',
                b'{"value": 1, "partition": 1.5}',
                b'{"value": 1, "headers": 3}',
                b'{"value": 1, "headers": [{"value": "v"}]}',
            )
        ),
        (b'{\n"id": 1\n}', "use --format json"),
        (b'{"value": 1, "value": null}', "twice"),
        (b'{"value": "a", "value_base64": "YQ=="}', "both"),
        (b'{"value_base64": null}', "is null"),
        (b'{"value_base64": "?"}', "isn't base64"),
        (b'{"value": "caf\xe9"}', "isn't UTF-8"),
        (b'{"value": 1,}', "isn't valid JSON"),
        (b'{"value": "cut', "isn't valid JSON"),
        (b'{"value": 1}{"value": 2}', "text after the object"),
        (b'{"value": 1', "never ends"),
        (b'{"\\u001b]0;": 1}', r"\u001b"),
        (RPK % b'"key": "k"', "--missing-value"),
        (RPK % b'"value_size": 3', "--meta-only"),
        (RPK % b'"value": "\\ufffd"', "binary data"),
        (KCAT % b'"key":null,"payload":null,"payload_error":"no schema"', "-s avro"),
    ],
)
def test_other_json_is_refused_with_the_cause(text: bytes, cause: str) -> None:
    with pytest.raises(BadInput, match=r"^line 2 ") as raised:
        parse_lines(b'{"value": null}\n%s\n{"value": null}\n' % text)
    assert cause in str(raised.value)


PIECES = [
    *(bytes([each]) for each in b'{}[]:,"\\\n 1\xff'),
    b'"value"',
    b'"headers"',
    b'"name"',
    b"null",
    b'"partition"',
]


@given(st.lists(st.sampled_from(PIECES)))
def test_any_text_gives_records_or_a_named_error(pieces: list[bytes]) -> None:
    for start in (b"{", b'{"value":', b'{"value":1,"headers":'):
        try:
            outcome = repr(parse_lines(start + b"".join(pieces) + b"}"))
        except BadInput as error:
            outcome = str(error)
        assert outcome.startswith(("[InputRecord(", "line "))
        assert outcome.isprintable()


@pytest.mark.parametrize(
    "make",
    [
        lambda size: b'{"value": ' + b"[" * size + b"}",
        lambda size: b'{"value": ' + b'\\"' * size,
        lambda size: b'{"value": 1, "timestamp": ' + b"9" * size + b"}",
        lambda size: b'{"value":' + b" " * size + b"1}",
        lambda size: b'{"value": [\n' + b"{},\n" * (size // 20) + b"1]}",
        lambda size: b'{"value": 1, "headers": [' + b'"h",null,' * (size // 40) + b'"h",null]}',
    ],
)
def test_the_work_grows_no_faster_than_the_input(make: Callable[[int], bytes]) -> None:
    def cpu_s(data: bytes, times: int) -> float:
        began = time.thread_time()
        for _ in range(times):
            with contextlib.suppress(BadInput):
                parse_lines(data, size=4096)
        return time.thread_time() - began

    assert cpu_s(make(640_000), 1) < 8 * cpu_s(make(10_000), 64) + 0.02


def test_an_object_that_never_ends_is_not_kept_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.cli.produce.record_dumps.MAX_RECORD_BYTES", 1 << 20)
    with pytest.raises(BadInput, match="more than 1 MiB"):
        parse_lines(b'{"value": [\n' + b'"%s",\n' % (b"x" * 1000) * 2000)


async def test_files_and_the_null_device_are_read_without_the_event_loop(tmp_path: Path, monkeypatch) -> None:
    """kqueue never reports the end of a file, and refuses /dev/null."""
    monkeypatch.setattr(asyncio.get_running_loop(), "add_reader", lambda *_: pytest.fail("add_reader was called"))
    (tmp_path / "file").write_bytes(b"a")
    with (tmp_path / "file").open() as file, open(os.devnull) as nothing:  # noqa: ASYNC230
        source = Input(file.fileno())
        assert [await source.read(), await source.read(), await Input(nothing.fileno()).read()] == [b"a", b"", b""]


async def test_a_pipe_is_checked_as_far_as_it_has_come_and_never_blocks_the_event_loop() -> None:
    reading, writing = os.pipe()
    try:
        source, line = Input(reading), b'{"value": 1, "partition": 4}\n'
        os.write(writing, line)
        checked = []
        await source.check(JSON, lambda _, step: checked.extend(step.partitions), print)
        assert (checked, source.is_checked) == ([4], False)
        assert [await source.read(), await source.read(0.01)] == [line, None]
        os.write(writing, line + b"{}\n")
        with pytest.raises(BadInput, match="line 2"):
            await source.check(JSON, lambda *_: None, print)
    finally:
        os.close(reading)
        os.close(writing)
