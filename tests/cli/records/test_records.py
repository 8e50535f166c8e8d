"""``walrusmq produce`` and ``walrusmq consume``, against a broker."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest
from confluent_kafka import Consumer
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.cli.consume.command import Partitions
from walrusmq.cli.consume.record_lines import formatted, json_line, shown_line
from walrusmq.client import Admin as AsyncAdmin
from walrusmq.client import Record
from walrusmq.testing import Broker

type Run = Callable[..., bytes]


@pytest.fixture
def run(
    broker: Broker, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes], tmp_path: Path
) -> Run:
    """Run a command with this input. Returns its output, or its errors if an exit ``code`` is given."""
    monkeypatch.setenv("WALRUS_BOOTSTRAP", broker.bootstrap_servers)

    def run(*words: str, given: bytes = b"", code: int | None = None) -> bytes:
        (tmp_path / "input").write_bytes(given)
        with (tmp_path / "input").open() as file, monkeypatch.context() as patched:
            patched.setattr(sys, "stdin", file)
            capsysbinary.readouterr()
            found = main(words)
        out, err = capsysbinary.readouterr()
        assert found == (code or 0), err
        return out if code is None else err

    return run


def test_arguments_and_lines_become_records_in_order(run: Run) -> None:
    assert run("produce", "plain", "one", "two words") == b"sent 2 records to plain\n"
    assert run("produce", "plain", given=b"three\n\xff\n\nlast") == b"sent 4 records to plain\n"
    assert run("consume", "plain") == b"one\ntwo words\nthree\n\xff\n\nlast\n"


@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        *((name, "--json") for name in ("csv", "jsonl", "JSON")),
        ("lines", "'{value}'"),
        ("value", "'{value}'"),
        (r"timestamp,Key\tvalue", r"'{timestamp},{key}\t{value}'"),
    ],
)
def test_the_name_of_a_format_or_a_field_is_refused_and_commits_nothing(run: Run, name: str, remedy: str) -> None:
    topic = f"named-{name.encode().hex()}"
    run("produce", topic, "INV-1")
    assert remedy in run("consume", topic, "--group", topic, "--format", name, code=2).decode()
    assert run("consume", topic, "--group", topic) == b"INV-1\n"


def test_other_constant_text_is_a_template(run: Run) -> None:
    run("produce", "counted", "a", "b")
    for text in (".", "", "x", "one value", "100%"):
        assert run("consume", "counted", "--format", text) == f"{text}\n{text}\n".encode()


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


def contents(broker: Broker, topic: str) -> list[Record]:
    return sorted(record._replace(topic="") for record in broker.records(topic))


def test_json_copies_a_topic_exactly(run: Run, broker: Broker) -> None:
    broker.create_topic("original", partitions=3)
    values = [None, b"", b"\xff\x00", b'{"a":1.10 }', b"a\r\n", "\ufeff\u2028".encode(), b"null"]
    headers = [("h", b"1"), ("h", None), ("", b""), ("\udcff", b"\xfe")]
    with Producer(broker.bootstrap_servers) as producer:
        for number, value in enumerate(values):
            at = 1_700_000_000_000 - number
            producer.send("original", value, values[number - 1], number % 3, at, headers[:number])
    dump = run("consume", "original", "--json")
    of_keys, created = run("produce", "copy", "--json", "--yes", given=dump, code=0).splitlines()
    assert b"--repartition" in of_keys
    assert created == b"created topic copy with 3 partitions"
    assert contents(broker, "copy") == contents(broker, "original")
    assert "/wA=" in [json.loads(line).get("value_base64") for line in dump.splitlines()]


def test_a_dump_is_placed_by_key_if_its_partitions_do_not_fit_or_are_not_wanted(run: Run, broker: Broker) -> None:
    dump = b"".join(b'{"key": "%d", "value": "v", "partition": %d}\n' % (number, number % 3) for number in range(20))
    for topic, partitions in (("by-key", 2), ("narrow", 2), ("spread", 2)):
        broker.create_topic(topic, partitions=partitions)
    run("produce", "by-key", "-K", ":", *(f"{number}:v" for number in range(20)))
    told = run("produce", "narrow", "--json", given=dump, code=0)
    assert b"narrow has 2 partitions, but the dump has at least 3, so all records are placed by key" in told
    assert run("produce", "spread", "--json", "--repartition", given=dump, code=0) == b""
    wanted, *found = ({each.key: each.partition for each in broker.records(t)} for t in ("by-key", "narrow", "spread"))
    assert found == [wanted, wanted]


@pytest.mark.parametrize(
    ("flags", "good", "bad"), [(["--json"], b'{"value": "v"}\n', b'{"key": "k"}\n'), (["-K", r"\t"], b"k\tv\n", b"k\n")]
)
def test_nothing_is_sent_from_a_file_with_a_bad_line(run: Run, flags: list[str], good: bytes, bad: bytes) -> None:
    told = run("produce", "unsent", *flags, given=(b" " * 999 + good) * 300 + bad + good, code=1)
    assert b"line 301 has no" in told
    assert told.endswith(b"Nothing was sent.\n")
    assert b"unsent" not in run("topics", "list")


def test_on_request_only_the_content_of_json_lines_is_sent(run: Run, broker: Broker) -> None:
    lines = b'{"key": "a", "value": "v", "partition": 2, "timestamp": 5, "note": 1}\n{"key": "b"}\n'
    words = "produce", "content", "--json", "--content-only"
    assert b'line 2 has no "value"' in run(*words, given=lines, code=1)
    run(*words, "--missing-value", "tombstone", given=lines, code=0)
    found = [(each.key, each.value, each.partition, each.timestamp > 5) for each in broker.records("content")]
    assert found == [(b"a", b"v", 0, True), (b"b", None, 0, True)]


def test_only_produce_creates_a_topic_and_it_says_so(run: Run, broker: Broker) -> None:
    for words in (["consume"], ["consume", "-g", "g", "-f"], ["get"]):
        assert b"there is no topic ordrs" in run(*words, "ordrs", code=1)
    with Admin(broker.bootstrap_servers) as admin:
        assert "ordrs" not in admin.list_topics()
    assert run("produce", "ordrs", "x", code=0) == b"created topic ordrs with 1 partition\n"
    assert run("produce", "ordrs", "x", code=0) == b""


def test_produce_obeys_a_broker_that_creates_no_topics(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.cli.produce.target.CREATION_TIMEOUT_S", 0.2)
    with Broker(auto_create_topics_enable=False) as strict:
        assert b"the broker didn't create it" in run("produce", "t", "x", "-b", strict.bootstrap_servers, code=1)


@pytest.mark.parametrize(
    ("template", "line"),
    [
        (r"%t-%p@%o %k=%s %h 100%%\n", b"t-1@7 k=v h=x 100%"),
        ('{"at": %T}', b'{"at": 4611686018427387904}'),
        ("{offset}%s", b"7%s"),
        ("{time}", b"4611686018427387904"),
    ],
)
def test_formats_take_our_fields_and_kcats(template: str, line: bytes) -> None:
    assert formatted(template)(Record("t", 1, 7, 2**62, b"k", b"v", (("h", b"x"),))) == line


def test_consume_starts_at_the_requested_position(run: Run) -> None:
    run("produce", "places", *map(str, range(10)))
    assert run("consume", "places", "--last", "2") == b"8\n9\n"
    assert run("consume", "places", "--offset", "7", "--max", "2") == b"7\n8\n"
    assert run("consume", "places", "--follow", "--max", "3") == b"0\n1\n2\n"
    assert run("consume", "places", "--since", "1h", "--partition", "0", "-n", "1") == b"0\n"
    assert run("consume", "places", "--since", "2999-01-01") == b""
    assert run("consume", "places", "--from-beginning", "-n", "1") == b"0\n"
    assert run("consume", "places", "-o", "beginning", "-n", "1") == b"0\n"
    assert run("consume", "places", "-o", "end") == run("consume", "places", "-o", "10") == b""
    assert run("consume", "places", "-o", "-2") == run("consume", "places", "-o", "8", "--last", "5") == b"8\n9\n"
    assert b"whichever comes last" in run("consume", "places", "--since", "1h", "--last", "1", code=0)


def test_last_leaves_out_the_records_that_arrive_meanwhile(
    run: Run, broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("produce", "busy", "old", "last")
    find_last = AsyncAdmin.find_last

    async def while_a_record_arrives(*arguments: Any, **keywords: Any) -> Any:
        broker.send("busy", "later")
        return await find_last(*arguments, **keywords)

    monkeypatch.setattr(AsyncAdmin, "find_last", while_a_record_arrives)
    assert run("consume", "busy", "--last", "1") == b"last\n"


@pytest.mark.parametrize("start", [("--last", "1"), ("--offset", "2")], ids=" ".join)
def test_following_reads_all_of_a_partition_that_is_added(
    run: Run, broker: Broker, monkeypatch: pytest.MonkeyPatch, start: tuple[str, str]
) -> None:
    topic = f"growing{start[0]}"
    run("produce", topic, "0", "1", "2")
    assign = Partitions.assign

    async def then_grow(partitions: Partitions, consumer: Any) -> None:
        await assign(partitions, consumer)
        if len(consumer.assignment()) == 1:
            with Admin(broker.bootstrap_servers) as admin:
                admin.add_partitions(topic, 2)
            for value in "abc":
                broker.send(topic, value, partition=1)

    monkeypatch.setattr(Partitions, "assign", then_grow)
    monkeypatch.setattr("walrusmq.cli.consume.command.NEW_PARTITIONS_S", 0)
    assert sorted(run("consume", topic, "--follow", "--max", "4", *start).split()) == [b"2", b"a", b"b", b"c"]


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
    assert other.poll(PROCESS_PATIENCE_S) is not None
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
        assert process.communicate(timeout=PROCESS_PATIENCE_S) == (b"", b"")
        assert process.returncode == 0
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
        (["produce", "t", "a", "--partition", "9"], "there is no partition 9: t has 1 partition"),
        (["produce", "t", "a", "--repartition"], "are for a dump"),
        (["produce", "t", "--file", "/dev/zero"], "more than 64 MiB"),
        (["consume", "t", "--offset", "999"], "there is no offset 999"),
        (["consume", "t", "--offset", "10m"], "use --since"),
        (["consume", "t", "--from-beginning", "--last", "1"], "choose one"),
        (["consume", "t", "--format", "%S"], "kcat's %S has no equivalent"),
        (["consume", "t", "-f", "%k %s"], "a format needs --format"),
        (["consume", "t", "-g", "g", "--last", "1"], "`walrusmq groups reset g --to WHERE -b "),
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


@pytest.mark.parametrize("line", [shown_line, json_line, formatted("{key}{value}{headers}", is_for_terminal=True)])
def test_control_characters_are_escaped_on_a_terminal(line: Callable[[Record], bytes]) -> None:
    odd = "a\x1b]0;title\x07\n\x9b\x7f\u2028"
    shown = line(Record("t", 0, 7, 0, odd.encode(), odd.encode(), ((odd, odd.encode()), ("\udcff", None)))).decode()
    assert shown.count("]0;title") == 4
    assert click.unstyle(shown).isprintable()


@pytest.mark.medium
def test_long_input_shows_its_progress_on_a_terminal(broker: Broker) -> None:
    screen, terminal = os.openpty()
    at_once = "import walrusmq.cli.output.progress as bar, walrusmq.cli as cli; bar.BAR_AFTER_S = 0; exit(cli.main())"
    command = [sys.executable, "-c", at_once, "produce", "long", "--bootstrap", broker.bootstrap_servers]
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
