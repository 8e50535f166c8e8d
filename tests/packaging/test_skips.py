"""``.ci/soak`` and ``.ci/run --strict`` can't pass by skipping."""

import pytest
from support.processes.pytest_runs import run_with_plugin
from support.skips import list_skipped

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

    done = run_with_plugin("support.skips", tmp_path, *options)

    assert done.returncode == exit_code, done.stdout + done.stderr
    assert summary in done.stdout
    assert "needs Docker" in done.stdout


def test_the_ledger_lists_the_tests_that_no_run_has_covered(tmp_path, capsys):
    ledger = str(tmp_path / "ledger")
    for tests in TESTS, "def test_with_a_mark(): ...":
        (tmp_path / "test_needs.py").write_text(tests)
        run_with_plugin("support.skips", tmp_path, TEST_LEDGER=ledger)

    assert (list_skipped(ledger), list_skipped(ledger, "--strict")) == (0, 1)
    listed = capsys.readouterr().out
    assert "needs Docker\n    test_needs.py::test_with_a_fixture" in listed
    assert "needs root" not in listed
    assert "leases" not in listed
