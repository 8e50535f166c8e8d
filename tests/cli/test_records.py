"""``walrusmq produce`` and ``walrusmq consume``, against a broker."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Consumer
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.cli import main
from walrusmq.cli.produce import LineReader, Sent, input_chunks
from walrusmq.cli.record_lines import json_line, shown_line
from walrusmq.client import Record
from walrusmq.testing import Broker

pytestmark = pytest.mark.slow

PATIENCE_S = 60

Run = Callable[..., bytes]


@pytest.fixture
def run(
    broker: Broker, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes], tmp_path: Path
) -> Run:
    """Run a command that succeeds, with this input. Returns its output."""
    monkeypatch.setenv("WALRUS_BOOTSTRAP", broker.bootstrap_servers)

    def run(*words: str, given: bytes = b"") -> bytes:
        (tmp_path / "input").write_bytes(given)
        with (tmp_path / "input").open() as file, monkeypatch.context() as patched:
            patched.setattr(sys, "stdin", file)
            capsysbinary.readouterr()
            code = main(words)
        out, err = capsysbinary.readouterr()
        assert code == 0, err
        return out

    return run


def test_arguments_and_lines_become_records_in_order(run: Run) -> None:
    assert run("produce", "plain", "one", "two words") == b"sent 2 records to plain\n"
    assert run("produce", "plain", given=b"three\n\xff\n\nlast") == b"sent 4 records to plain\n"
    assert run("consume", "plain") == b"one\ntwo words\nthree\n\xff\n\nlast\n"


def test_keys_headers_files_and_tombstones(run: Run, tmp_path: Path) -> None:
    (tmp_path / "whole").write_bytes(b"a\nb")
    run("produce", "keyed", "--key-separator", "=", "-H", "source=test", given=b"k=v=w\n")
    run("produce", "keyed", "-k", "file", "--file", str(tmp_path / "whole"))
    run("produce", "keyed", "-k", "gone", "--tombstone")
    shown = run("consume", "keyed", "--format", r"{offset}\t{key}|{value}|{headers}")
    assert shown == b"0\tk|v=w|source=test\n1\tfile|a\nb|\n2\tgone||\n"


def test_the_key_separator_splits_arguments_too(run: Run) -> None:
    run("produce", "pairs", "-K", ":", "a:1", "b:2")
    assert run("consume", "pairs", "--format", "{key}={value}") == b"a=1\nb=2\n"


@pytest.mark.parametrize("words", [["a:1", "b"], ["--tombstone"], ["--file", __file__], ["--json"], ["-k", "a", "b:1"]])
def test_the_key_separator_is_never_ignored(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["produce", "pairs", "--bootstrap", "127.0.0.1:1", "-K", ":", *words]) == 2
    assert "--key-separator" in capsys.readouterr().err


def test_json_copies_a_topic_byte_for_byte(run: Run, broker: Broker) -> None:
    run("produce", "original", "-k", "k", "-H", "h=1", "text", os.fsdecode(b"\xff\x00"[:1]))
    run("produce", "original", "--tombstone")
    copied = run("consume", "original", "--json")
    run("produce", "copy", "--json", given=copied)
    first, second = broker.records("original"), broker.records("copy")
    assert [(each.key, each.value, each.headers) for each in first] == [
        (each.key, each.value, each.headers) for each in second
    ]
    assert json.loads(copied.splitlines()[1])["value_base64"] == "/w=="


def test_consume_starts_at_the_requested_position(run: Run) -> None:
    run("produce", "places", *map(str, range(10)))
    assert run("consume", "places", "--last", "2") == b"8\n9\n"
    assert run("consume", "places", "--offset", "7", "--max", "2") == b"7\n8\n"
    assert run("consume", "places", "--follow", "--max", "3") == b"0\n1\n2\n"
    assert run("consume", "places", "--since", "1h", "--partition", "0", "-n", "1") == b"0\n"
    assert run("consume", "places", "--since", "2999-01-01") == b""


def test_a_group_resumes_after_the_last_printed_record(run: Run) -> None:
    run("produce", "shared", *map(str, range(5)))
    assert run("consume", "shared", "--group", "readers", "--max", "2") == b"0\n1\n"
    assert run("consume", "shared", "--group", "readers") == b"2\n3\n4\n"


def test_a_command_joins_a_group_of_other_clients(run: Run, broker: Broker) -> None:
    run("produce", "mixed", "one")
    other = Consumer(
        {"bootstrap.servers": broker.bootstrap_servers, "group.id": "mixed", "auto.offset.reset": "earliest"}
    )
    other.subscribe(["mixed"])
    assert other.poll(PATIENCE_S) is not None
    polling = threading.Event()

    def poll() -> None:
        while not polling.is_set():
            other.poll(0.1)

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        run("consume", "mixed", "--group", "mixed")  # the output depends on which member gets the partition
    finally:
        polling.set()
        thread.join()
        other.close()


def test_ctrl_c_commits_what_was_printed_and_ends_with_code_0(run: Run, broker: Broker) -> None:
    run("produce", "followed", "one", "two")
    command = [sys.executable, "-m", "walrusmq", "consume", "followed", "--follow", "--group", "followers"]
    process = subprocess.Popen(
        [*command, "-b", broker.bootstrap_servers], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    try:
        assert process.stdout is not None
        assert [process.stdout.readline() for _ in range(2)] == [b"one\n", b"two\n"]
        process.send_signal(signal.SIGINT)
        began = time.monotonic()
        assert process.communicate(timeout=PATIENCE_S) == (b"", b"")
        assert process.returncode == 0
        assert time.monotonic() - began < 10
    finally:
        process.kill()
    assert run("consume", "followed", "--group", "followers") == b""


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (["produce", "t", "a", "--tombstone"], "choose one"),
        (["produce", "t", "-H", "x"], "'x' should look like name=value"),
        (["produce", "t", "--compression", "zip", "a"], "'zip' is not one of 'none', 'gzip'"),
        (["consume", "nowhere"], "there is no topic nowhere"),
        (["consume", "t", "--since", "soon"], "isn't a time like 10m"),
        (["consume", "t", "--format", "{colour}"], "isn't a format"),
        (["consume", "t", "--partition", "7"], "there is no partition 7"),
        (["consume", "t", "-g", "g", "--last", "1"], "`walrusmq groups reset` moves them"),
    ],
)
def test_errors_are_reported_in_one_line(
    run: Run, words: list[str], told: str, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    run("topics", "create", "t", "--if-missing")
    assert main(words) in (1, 2)
    err = capsysbinary.readouterr().err.decode()
    assert err.count("\n") == 1
    assert told in err


@given(st.lists(st.binary().filter(lambda line: b"\n" not in line)), st.integers(1, 9))
def test_lines_are_reassembled_from_chunks_of_any_size(lines: list[bytes], size: int) -> None:
    text = b"".join(line + b"\n" for line in lines)
    reader = LineReader(None, b"", (), as_json=False)
    found = [sent for at in range(0, len(text), size) for sent in reader.take(text[at : at + size])]
    assert [*found, *reader.rest()] == [Sent(None, line, ()) for line in lines]


def test_waiting_for_input_does_not_block_the_event_loop() -> None:
    """If it did, Ctrl-C would have no effect."""

    async def scenario() -> None:
        chunks = input_chunks(reading)
        for number in range(5):
            os.write(writing, b"line %d" % number)
            assert await anext(chunks) == b"line %d" % number
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(chunks), 0.05)

    reading, writing = os.pipe()
    rescue = threading.Timer(5, os.write, (writing, b"too late"))
    rescue.start()
    try:
        asyncio.run(scenario())
    finally:
        rescue.cancel()
        os.close(reading)
        os.close(writing)


bytes_or_none = st.none() | st.binary()


@given(bytes_or_none, bytes_or_none, st.lists(st.tuples(st.text(), bytes_or_none)))
def test_a_record_survives_a_json_round_trip(
    key: bytes | None, value: bytes | None, headers: list[tuple[str, bytes | None]]
) -> None:
    line = json_line(Record("t", 0, 0, 0, key, value, tuple(headers)))
    (sent,) = LineReader(None, b"", (), as_json=True).take(line + b"\n")
    assert sent == Sent(key, value, tuple(headers))


def test_control_characters_are_escaped_on_a_terminal() -> None:
    line = shown_line(Record("t", 0, 7, 0, b"\x1b[2J", b"a\nb\x07", ()))
    assert rb"\x1b[2J" in line
    assert rb"a\nb\x07" in line


def test_long_input_shows_its_progress_on_a_terminal(broker: Broker) -> None:
    screen, terminal = os.openpty()
    command = [sys.executable, "-m", "walrusmq", "produce", "long", "--bootstrap", broker.bootstrap_servers]
    environment = os.environ | {"TERM": "xterm", "COLUMNS": "100"}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=terminal, env=environment) as process:
        os.close(terminal)
        assert process.stdin is not None
        process.stdin.write((b"x" * 999 + b"\n") * 300)
        process.stdin.close()
        shown = b""
        with contextlib.suppress(OSError), open(screen, "rb", buffering=0) as file:  # Linux ends a terminal with EIO
            while chunk := file.read(4096):
                shown += chunk
    assert process.returncode == 0
    assert b"300 records" in shown


def test_a_time_before_1970_means_the_beginning(run: Run) -> None:
    run("produce", "ancient", "first")
    assert (
        run("consume", "ancient", "--since", "9999w")
        == run("consume", "ancient", "--since", "1950-01-01")
        == b"first\n"
    )
    assert main(["consume", "ancient", "--since", "999999999w"]) == 2
