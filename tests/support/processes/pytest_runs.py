"""Runs pytest on a user's tests, in a project of their own."""

import os
import subprocess
import sys

from support.processes.pages import ROOT

LIMIT_S = 120


def pytest_report(folder, tests, *flags, ini=""):
    """What pytest prints for this test file. ``ini`` has the lines of its options."""
    (folder / "test_it.py").write_text(tests)
    (folder / "pytest.ini").write_text(f"[pytest]\n{ini}\n")
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:asyncio", "-W", "error", *flags]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    return done.stdout + done.stderr


def run_with_plugin(plugin, folder, *options, **variables):
    """Run the tests in a folder with one plugin from ``support``, and no installed one."""
    command = [sys.executable, "-m", "pytest", "-q", "-ra", "--color=no", "-p", plugin, *options]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
