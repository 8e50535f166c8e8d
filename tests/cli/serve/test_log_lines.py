"""Log lines: one record, one line, key=value."""

import json
import logging
import shlex
import sys
from pathlib import Path

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.processes.broker_process import BrokerProcess, installed_command

from walrusmq.cli import main
from walrusmq.cli.serve.log_lines import KeyValueFormatter, TerminalFormatter, log_to_stderr


def record(message: str, *arguments: object, **extra: object) -> logging.LogRecord:
    made = logging.LogRecord("walrusmq.node", logging.WARNING, "", 0, message, arguments, None)
    made.created = 1_700_000_000.25
    made.msecs = 250.0
    vars(made).update(extra)
    return made


def test_a_line_has_time_level_logger_message_and_extra_fields() -> None:
    line = KeyValueFormatter().format(record("%s left", "peer", topic="a", bytes_cut=7))
    assert line == (
        'time=2023-11-14T22:13:20.250Z level=warning logger=walrusmq.node message="peer left" topic=a bytes_cut=7'
    )


def test_a_traceback_stays_on_one_line() -> None:
    made = record("failed")
    try:
        raise ValueError("odd")
    except ValueError:
        made.exc_info = sys.exc_info()
    line = KeyValueFormatter().format(made)
    assert "\n" not in line
    assert line.endswith('ValueError: odd"')


@given(st.text())
def test_any_message_is_one_line_with_balanced_quotes(message: str) -> None:
    line = KeyValueFormatter().format(record("%s", message))
    assert line.isprintable()
    assert len(shlex.split(line.replace("'", ""), comments=False)) == 4


def test_the_level_applies_to_every_logger(capsys: pytest.CaptureFixture[str]) -> None:
    root = logging.getLogger()
    before = (root.handlers[:], root.level)
    try:
        log_to_stderr("warning")
        logging.getLogger("walrusmq.anything").info("quiet")
        logging.getLogger("walrusmq.anything").warning("loud")
    finally:
        root.handlers[:], root.level = before
    lines = capsys.readouterr().err.splitlines()
    assert len(lines) == 1
    assert lines[0].endswith("level=warning logger=walrusmq.anything message=loud")


def test_a_terminal_gets_short_coloured_lines_with_control_characters_escaped(monkeypatch: pytest.MonkeyPatch) -> None:
    line = TerminalFormatter().format(record("%s left", "\x1b[2Jpeer", topic="a"))
    assert click.unstyle(line)[8:] == r" warning \x1b[2Jpeer left topic=a"
    assert line != click.unstyle(line)
    monkeypatch.setenv("NO_COLOR", "1")
    assert "\x1b" not in TerminalFormatter().format(record("left"))


@pytest.mark.medium
def test_a_node_logs_only_json_and_slow_requests_only_on_demand(tmp_path: Path) -> None:
    broker = BrokerProcess(tmp_path, {"log.format": "json"}, installed_command()).start()
    try:
        for line in ("produce t a", "node set slow.request.ms 0", "node set slow.request.ms --reset", "produce t b"):
            assert main([*line.split(), "--bootstrap", broker.bootstrap]) == 0
    finally:
        broker.stop()
    lines = [json.loads(line) for line in broker.log_text().splitlines()]
    assert [line["listen"] for line in lines if " ready on " in line["message"]] == [broker.bootstrap]
    slow = {line["api"]: line for line in lines if line["logger"] == "walrusmq.slow_requests"}
    assert "Produce" not in slow
    assert slow["ApiVersions"]["total_ms"] >= slow["ApiVersions"]["handling_ms"] >= 0
