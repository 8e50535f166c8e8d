"""``produce`` says what it sent and what it didn't, however it ends."""

import contextlib
import re
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.cli.produce.deliveries import MAX_LISTED_RANGES, Ranges
from walrusmq.testing import Broker

pytestmark = pytest.mark.slow


@contextlib.contextmanager
def producing(broker: Broker, topic: str, *words: str) -> Iterator[subprocess.Popen]:
    command = [sys.executable, "-m", "walrusmq", "produce", topic, *words, "--bootstrap", broker.bootstrap_servers]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def write_and_wait(process: subprocess.Popen, broker: Broker, topic: str, lines: bytes) -> None:
    process.stdin.write(lines)
    broker.wait_for(lambda: len(broker.records(topic)) == lines.count(b"\n"), timeout=PROCESS_PATIENCE_S)


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGTERM], ids=lambda each: each.name)
def test_a_signal_is_answered_with_what_was_sent(broker: Broker, stop: signal.Signals) -> None:
    broker.create_topic(stop.name)
    with producing(broker, stop.name) as process:
        write_and_wait(process, broker, stop.name, b"one\ntwo\nhalf a li")
        process.send_signal(stop)
        assert process.wait(PROCESS_PATIENCE_S) == 128 + stop
        told = process.stderr.read().decode()
    assert told == f"walrusmq produce: interrupted. Sent 2 records to {stop.name}. Not sent: everything after line 2.\n"
    assert len(broker.records(stop.name)) == 2


def test_the_rows_of_a_slow_table_are_sent_as_they_come(broker: Broker) -> None:
    broker.create_topic("readings")
    with producing(broker, "readings", "--format", "csv") as process:
        for count, lines in enumerate((b"second,celsius\n1,21\n2,22\n3,21\n", b"4,22\n"), 3):
            process.stdin.write(lines)
            broker.wait_for(lambda count=count: len(broker.records("readings")) == count, timeout=PROCESS_PATIENCE_S)


def test_the_count_is_exact_when_a_signal_hits_a_flood(broker: Broker) -> None:
    broker.create_topic("flood")
    with producing(broker, "flood") as process:
        process.stdin.write((b"x" * 99 + b"\n") * 5000)
        process.terminate()
        assert process.wait(PROCESS_PATIENCE_S) == 143
        (told,) = re.findall(r"everything after line (\d+)", process.stderr.read().decode())
    assert len(broker.records("flood")) == int(told)


def test_a_failed_record_is_told_once_with_its_line_while_the_input_is_still_open(broker: Broker) -> None:
    broker.create_topic("small", max_message_bytes=1000)
    with producing(broker, "small", "--compression", "none") as process:
        process.stdin.write(b"one\n" + b"x" * 2000 + b"\nthree\n")
        assert process.wait(PROCESS_PATIENCE_S) == 1
        (told,) = process.stderr.read().decode().splitlines()
    assert told.endswith("Sent 2 records to small. Not sent: line 2, and everything after line 3.")
    assert [record.value for record in broker.records("small")] == [b"one", b"three"]


def test_a_bad_line_that_comes_late_ends_the_command_after_the_lines_before_it(broker: Broker) -> None:
    broker.create_topic("late")
    with producing(broker, "late", "-K", ":") as process:
        write_and_wait(process, broker, "late", b"a:1\n")
        _, told = process.communicate(b"b:2\noops\nc:3\n", timeout=PROCESS_PATIENCE_S)
    assert process.returncode == 1
    assert told.endswith(b"line 3 has no ':' after a key. Sent 2 records to late. Not sent: everything after line 2.\n")
    assert len(broker.records("late")) == 2


def test_a_new_topic_grows_with_a_dump_that_arrives_slowly(broker: Broker) -> None:
    with producing(broker, "growing", "--json") as process:
        process.stdin.write(b'{"value": "a", "partition": 0}\n')
        assert b"created topic growing" in process.stderr.readline()
        process.communicate(b'{"value": "b", "partition": 2}\n', timeout=PROCESS_PATIENCE_S)
    assert process.returncode == 0
    assert {record.value: record.partition for record in broker.records("growing")} == {b"a": 0, b"b": 2}


def test_a_second_signal_gives_up_the_records_that_a_dead_broker_has_not_confirmed() -> None:
    with Broker() as broker:
        broker.create_topic("t")
        with producing(broker, "t") as process:
            write_and_wait(process, broker, "t", b"one\n")
            broker.kill()
            process.stdin.write((b"x" * 999 + b"\n") * 1000)  # more than a pipe holds, so some has been read
            process.send_signal(signal.SIGHUP)
            process.send_signal(signal.SIGINT)
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:  # one handler overtook the other, and a SIGHUP after a SIGINT is an echo
                process.send_signal(signal.SIGINT)
            assert process.wait(20) in (129, 130)
            told = process.stderr.read().decode()
    assert re.search(
        r"interrupted\. Sent . records? to t\. Not confirmed, but perhaps stored: lines . to \d+\. Not", told
    )
    assert "Traceback" not in told


def test_the_list_of_lines_has_a_limit() -> None:
    ranges = Ranges()
    for number in range(2, 202, 2):
        ranges.add(number, number - 1)
    assert ranges.describe("line").endswith(f"40 and {100 - MAX_LISTED_RANGES} more up to line 200")
