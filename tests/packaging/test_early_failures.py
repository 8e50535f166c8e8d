"""``.ci/soak`` explains a failure even if the run never ends."""

import os
import subprocess
import sys

import pytest
from support.processes.pages import ROOT

TESTS = """
import os

def test_wrong():
    assert "walrus" == "seal"

def test_cut_off():
    os._exit(3)
"""


@pytest.mark.parametrize("options", [[], ["--failures-at-once"]])
def test_a_run_that_is_cut_off_explains_its_failures_on_request(tmp_path, options):
    (tmp_path / "test_long.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "--color=no", "-p", "support.early_failures", *options]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    assert done.returncode == 3
    assert ("assert 'walrus' == 'seal'" in done.stdout) == bool(options)
