"""On Windows, one sentence says what to do. These tests only imitate it: its name, and its lack of POSIX modules."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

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
