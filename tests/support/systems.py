"""Describes the operating system that the tests run on, so that tests can skip unsupported features."""

import os
import sys

import pytest

from walrusmq.runtime.system import system

#: The system that `.ci/profile` imitates, if any.
PROFILE = os.environ.get("SYSTEM_PROFILE")
IS_LINUX = sys.platform == "linux" and PROFILE is None


def needs_files(count: int) -> pytest.MarkDecorator:
    """Skips a test if the hard limit on open files is lower, as after ``ulimit -n 256``. A Mac's is higher."""
    return pytest.mark.skipif(0 < (system.highest_file_limit() or 0) < count, reason=f"needs {count} open files")
