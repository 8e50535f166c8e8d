"""No test can hold up a run for ever."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]
RUN_LIMIT_S = 120
DUMP = "most recent call first"
TESTS = """
import ctypes, signal, threading, time
from concurrent.futures import ThreadPoolExecutor
import pytest
import support.hangs

support.hangs.GRACE_S = {grace_s}

def stuck():
    threading.Event().wait()

@pytest.fixture
def stuck_teardown():
    yield
    stuck()

@pytest.fixture
def slow_teardown():
    yield
    time.sleep(5)

def test_in_an_executor():
    with ThreadPoolExecutor() as threads:
        threads.submit(stuck).result()

def test_with_the_gil():
    def stuck():
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
        ctypes.PyDLL(None).pause()
    stuck()

def test_after_a_failure(stuck_teardown):
    assert False

def test_at_the_exit():
    threading.Thread(target=stuck).start()

def test_that_a_signal_ends():
    stuck()

def test_to_debug(slow_teardown):
    assert False

def test_quick(): ...

@pytest.mark.timeout(0)
def test_without_a_limit(slow_teardown): ...
"""


def run_pytest(folder, *options, grace_s=2, stdin=""):
    path = folder / "test_inner.py"
    path.write_text(TESTS.format(grace_s=grace_s))

    command = [sys.executable, "-m", "pytest", "-c", ROOT / "pyproject.toml", "-p", "support.hangs", "--timeout", "2"]
    command += ["-p", "no:cacheprovider", "--color=no", "-n0", *options, path]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=RUN_LIMIT_S, check=False)


@pytest.mark.parametrize(
    "place",
    [
        "in_an_executor",
        pytest.param("with_the_gil", marks=pytest.mark.posix("it calls the C library")),
        "after_a_failure",
        "at_the_exit",
    ],
)
def test_a_hang_fails_the_run_and_shows_its_place(tmp_path, place):
    done = run_pytest(tmp_path, "-k", place)

    assert done.returncode == 1
    assert DUMP in done.stderr
    assert " in stuck\n" in done.stderr


def test_a_hang_in_a_worker_is_named_and_not_repeated(tmp_path):
    done = run_pytest(tmp_path, "-n1", "-k", "after_a_failure")

    assert done.returncode == 1
    assert done.stderr.count(" in stuck\n") == 1
    assert "crashed while running" in done.stdout


@pytest.mark.posix("elsewhere, each timeout ends the run")
def test_the_run_goes_on_after_an_ordinary_timeout(tmp_path):
    done = run_pytest(tmp_path, "-k", "signal_ends or quick", grace_s=RUN_LIMIT_S)

    assert "1 failed, 1 passed" in done.stdout


def test_a_limit_ends_with_its_test(tmp_path):
    done = run_pytest(tmp_path, "-k", "quick or without_a_limit")

    assert done.returncode == 0, done.stdout + done.stderr


def test_a_debugger_lifts_the_limit(tmp_path):
    done = run_pytest(tmp_path, "--pdb", "-k", "to_debug", stdin="import time; time.sleep(5)\ncontinue\n")

    assert "1 failed" in done.stdout
    assert DUMP not in done.stderr
