"""On Windows, one sentence says what to do. These tests only imitate it: its name, and its lack of POSIX modules."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

SENTENCE = "WalrusMQ doesn't run on Windows: use WSL 2 or a container."
IMITATION = """
import asyncio, click, pytest, sys  # first, or they would import modules that only Windows has
sys.platform = "win32"
sys.modules.update(fcntl=None, pwd=None, resource=None)
"""


def run(program: str, folder: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", IMITATION + program]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=60, check=False)


def test_the_command_prints_one_sentence(tmp_path: Path) -> None:
    done = run("from walrusmq.cli import main; sys.exit(main(['serve']))", tmp_path)
    assert (done.returncode, done.stderr) == (1, f"{SENTENCE}\n")


def test_importing_the_broker_says_what_to_do(tmp_path: Path) -> None:
    assert run("from walrusmq.testing import Broker", tmp_path).stderr.endswith(f"ImportError: {SENTENCE}\n")


def test_only_tests_that_use_the_fixture_fail(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_two.py").write_text("def test_unrelated(): pass\ndef test_broker(walrus): pass\n")
    done = run("pytest.main(['-p', 'walrusmq.pytest_plugin', '-p', 'no:capture'])", tmp_path)
    assert "1 passed, 1 error" in done.stdout, done.stdout + done.stderr
    assert SENTENCE in done.stdout.splitlines()
