"""What a terminal and a pipe are sent, and commands whose standard output is closed or can't be written."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.cli import FAILED, UNREAD
from walrusmq.cli.output.terminal import one_line


def run(*words: str, output: int) -> tuple[int, str]:
    """The exit code of a command and what it says on standard error."""
    done = subprocess.run(
        [sys.executable, "-m", "walrusmq", *words],
        stdout=output,
        stderr=subprocess.PIPE,
        text=True,
        timeout=PROCESS_PATIENCE_S,
        check=False,
    )
    return done.returncode, done.stderr


@pytest.mark.posix("it needs a pseudo-terminal")
@pytest.mark.parametrize("at_terminal", ["stdout", "stderr"])
def test_each_stream_is_escaped_for_its_own_destination(at_terminal: str, capsys: pytest.CaptureFixture[str]) -> None:
    controller, device = os.openpty()
    with open(controller, "rb"), open(device, "w") as terminal, pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, at_terminal, terminal)
        lines = {"stdout": one_line("a\u200b\n"), "stderr": one_line("a\u200b\n", err=True)}

    assert lines.pop(at_terminal) == "a\\u200b\\n"
    assert list(lines.values()) == ["a\u200b\\n"]


@pytest.mark.medium
@pytest.mark.parametrize("words", [["config"], ["--help"], ["serve", "--help"], ["nodes", "--help"]])
def test_a_command_exits_quietly_on_a_broken_pipe(words: list[str]) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    try:
        code, errors = run(*words, output=writing)
    finally:
        os.close(writing)
    assert errors == ""
    assert code in (0, UNREAD)


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="only Linux has a device that is always full")
def test_a_write_error_is_reported_in_one_line() -> None:
    with open("/dev/full", "wb") as full:
        assert run("config", output=full.fileno()) == (FAILED, "walrusmq: [Errno 28] No space left on device\n")


@pytest.mark.slow
def test_a_node_runs_even_if_its_output_is_a_broken_pipe(tmp_path: Path) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    flags = {"listen": "0", "data-dir": str(tmp_path / "data"), "ready-file": str(tmp_path / "ready")}
    words = ["serve", *(word for name, value in flags.items() for word in (f"--{name}", value))]
    node = subprocess.Popen([sys.executable, "-m", "walrusmq", *words], stdout=writing, stderr=subprocess.PIPE)
    os.close(writing)
    try:
        eventually((tmp_path / "ready").exists)
        node.terminate()
        _, errors = node.communicate(timeout=PROCESS_PATIENCE_S)
    finally:
        node.kill()
    assert node.returncode == 0
    assert b"Traceback" not in errors
