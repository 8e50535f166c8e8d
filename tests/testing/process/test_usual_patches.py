"""Nothing that a test patches reaches its broker, whether the patch begins before the child process or after it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.posix("the patching libraries aren't installed under Wine")]


@pytest.mark.timeout(400)
def test_the_fixture_works_under_each_usual_patch(tmp_path: Path) -> None:
    """In a run of its own, where nothing has imported the broker or the kit, and no patch can harm other tests."""
    shutil.copy(Path(__file__).with_name("under_patches.py"), tmp_path / "test_patches.py")
    command = [sys.executable, "-m", "pytest", "-p", "walrusmq.pytest_plugin", "-p", "pyfakefs.pytest_plugin"]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        [*command, "--tb=short"],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        timeout=380,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
