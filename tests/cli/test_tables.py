"""Tables on a terminal."""

from __future__ import annotations

import sys

import click
import pytest

from walrusmq.cli.tables import show_table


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
