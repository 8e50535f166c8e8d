"""Tables on a terminal."""

import sys

import click
import pytest

from walrusmq.cli.output.tables import show_table


def test_a_terminal_gets_coloured_headings_and_untruncated_text(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", "40")
    long = "a-topic-whose-name-is-longer-than-the-terminal-is-wide"
    show_table(("TOPIC", "PARTITIONS"), [("orders", "3"), (long, "[1]")])
    out = capsys.readouterr().out
    plain = click.unstyle(out)
    assert out != plain
    assert "[1]" in plain
    assert long in "".join(line.split()[0] for line in plain.splitlines() if line.strip())


def test_a_narrow_terminal_gets_further_tables_and_no_broken_words(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "31")
    show_table(("ID", "ROLE", "CLIENTS", "NODES"), [("1", "controller", "127.0.0.1:23100", "[red]\x1b")])
    assert [line.split() for line in click.unstyle(capsys.readouterr().out).splitlines()] == [
        ["ID", "ROLE", "CLIENTS"],
        ["1", "controller", "127.0.0.1:23100"],
        [],
        ["ID", "NODES"],
        ["1", "[red]\\x1b"],
    ]
