"""Starts and stops child processes that end when their standard input does."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Sequence
from typing import BinaryIO


def start_apart(words: Sequence[str], log: BinaryIO) -> subprocess.Popen[bytes]:
    """Start a process that Ctrl-C doesn't reach, so that its parent can stop it in order."""
    if sys.platform == "win32":
        flags = subprocess.CREATE_NEW_PROCESS_GROUP
        return subprocess.Popen(words, stdin=subprocess.PIPE, stdout=log, stderr=log, creationflags=flags)
    return subprocess.Popen(words, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True)


def ask_to_stop(process: subprocess.Popen[bytes]) -> None:
    """Send SIGTERM. On Windows that would kill the process, so there its input is closed."""
    if sys.platform == "win32":
        assert process.stdin is not None
        process.stdin.close()
    else:
        process.terminate()


def command_line(*words: str) -> str:
    """The words, quoted for this system's shell."""
    return subprocess.list2cmdline(words) if sys.platform == "win32" else shlex.join(words)
