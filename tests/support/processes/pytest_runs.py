"""Runs pytest on a user's tests, in a project of their own."""

import subprocess
import sys

LIMIT_S = 120


def pytest_report(folder, tests, *flags, ini=""):
    """What pytest prints for this test file. ``ini`` has the lines of its options."""
    (folder / "test_it.py").write_text(tests)
    (folder / "pytest.ini").write_text(f"[pytest]\n{ini}\n")
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:asyncio", "-W", "error", *flags]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    return done.stdout + done.stderr
