"""An exception that nobody waits for fails its test."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
TESTS = """
import asyncio, threading
import pytest
from support.metadata.image_commands import Applied, register

def test_thread():
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()

async def test_callback():
    asyncio.get_running_loop().call_soon(lambda: 1 / 0)
    await asyncio.sleep(0)

def test_subscriber():
    applied = Applied()
    applied.image.subscribe(lambda change: 1 / 0)
    applied.apply(register(1))

@pytest.mark.traceback
def test_expected():
    test_subscriber()
"""


@pytest.mark.slow
def test_a_thread_a_callback_and_a_subscriber_fail_their_tests_unless_that_is_expected(tmp_path):
    path = tmp_path / "test_inner.py"
    path.write_text(TESTS)
    options = ["-n0", "-c", ROOT / "pyproject.toml", "-p", "support.background_errors", "-p", "no:cacheprovider"]

    done = subprocess.run([sys.executable, "-m", "pytest", *options, path], capture_output=True, text=True, check=False)

    lines = [line for line in done.stdout.splitlines() if line.startswith(("FAILED", "ERROR")) and "::" in line]
    failed = {line.partition("::")[2].split()[0] for line in lines}
    assert failed == {"test_thread", "test_callback", "test_subscriber"}, done.stdout
