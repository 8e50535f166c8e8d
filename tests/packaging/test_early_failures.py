"""``.ci/soak`` explains a failure even if the run never ends."""

import pytest
from support.processes.pytest_runs import run_with_plugin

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

    done = run_with_plugin("support.early_failures", tmp_path, *options)

    assert done.returncode == 3
    assert ("assert 'walrus' == 'seal'" in done.stdout) == bool(options)
