"""Ends the process, with the stack of each thread, if a test hangs where pytest-timeout can't help.

pytest-timeout raises one exception in the main thread, and forgets a test that has failed. That isn't enough if the
test is stuck in C code, or if a ``finally``, a fixture or Python's exit then waits for a thread that is stuck.
faulthandler's timer needs neither the main thread nor the GIL.
"""

import faulthandler
import os
import threading

import pytest
from pytest_timeout import Settings, is_debugging

GRACE_S = 60
"""For a test to end after its timeout, and for Python to exit after the last test."""
STDERR_FD = 2

_UNCAPTURED_STDERR = pytest.StashKey[int]()
_LIMIT_S = pytest.StashKey[float]()


def _exit_after(config: pytest.Config, seconds: float) -> None:
    if not is_debugging():
        faulthandler.dump_traceback_later(seconds, exit=True, file=config.stash[_UNCAPTURED_STDERR])


@pytest.hookimpl(specname="pytest_configure")
def pytest_keep_stderr(config: pytest.Config) -> None:
    config.stash[_UNCAPTURED_STDERR] = os.dup(STDERR_FD)


def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> None:
    item.stash[_LIMIT_S] = settings.timeout + GRACE_S
    _exit_after(item.config, item.stash[_LIMIT_S])


@pytest.hookimpl(trylast=True)
def pytest_exception_interact(node: pytest.Item | pytest.Collector) -> None:
    """At a failure, pytest cancels faulthandler's timer too. The teardown gets a new one."""
    if _LIMIT_S in node.stash:
        _exit_after(node.config, node.stash[_LIMIT_S])


def pytest_runtest_logfinish() -> None:
    faulthandler.cancel_dump_traceback_later()


def pytest_unconfigure(config: pytest.Config) -> None:
    if any(not thread.daemon for thread in threading.enumerate() if thread is not threading.main_thread()):
        _exit_after(config, GRACE_S)
