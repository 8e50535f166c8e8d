"""Observes the child process in which the test kit runs its brokers."""

import tempfile
from pathlib import Path

import psutil
import pytest

from walrusmq.testing import Broker
from walrusmq.testing.process.child import _children


def kit_process() -> psutil.Process:
    """The test kit's child process. It is started if necessary."""
    if (quiet := _children.pop(True, None)) is not None:  # an earlier test's containers have had a second child
        quiet.dismiss()
    Broker().clock.now_ms()
    (child,) = (each for each in psutil.Process().children() if _is_the_kits(each))
    return child


def keep_data_in(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put the temporary data of all brokers that start from now on into the given folder."""
    monkeypatch.setattr(tempfile, "tempdir", str(folder))


def _is_the_kits(process: psutil.Process) -> bool:
    try:
        return "walrusmq.testing.process.child_main" in " ".join(process.cmdline())
    except psutil.NoSuchProcess:
        return False
