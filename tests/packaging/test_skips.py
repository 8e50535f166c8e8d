"""``.ci/soak`` can't pass by skipping its scenarios."""

import os
import subprocess
import sys

import pytest
from support.processes.pages import ROOT

TESTS = """
import pytest
from support.skips import skip_as_not_applicable

@pytest.fixture(scope="module")
def docker():
    pytest.skip("needs Docker")

def test_with_a_fixture(docker): ...

@pytest.mark.skipif(True, reason="needs root")
def test_with_a_mark(): ...

def test_with_an_import():
    pytest.importorskip("no_such_package")

def test_that_makes_no_sense():
    skip_as_not_applicable("Kafka has no leases")
"""


@pytest.mark.parametrize(
    ("options", "exit_code", "summary"),
    [([], 0, "5 skipped"), (["--fail-on-skip", "--continue-on-collection-errors"], 1, "1 failed, 1 skipped, 3 errors")],
)
def test_a_test_that_the_machine_cannot_run_fails_only_on_request(tmp_path, options, exit_code, summary):
    (tmp_path / "test_needs.py").write_text(TESTS)
    (tmp_path / "test_whole_file.py").write_text("import pytest; pytest.importorskip('no_such_package')")
    command = [sys.executable, "-m", "pytest", "-q", "-ra", "--color=no", "-p", "support.skips", *options]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    assert done.returncode == exit_code, done.stdout + done.stderr
    assert summary in done.stdout
    assert "needs Docker" in done.stdout
