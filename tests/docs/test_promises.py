"""Each promise names a test that exists, and that CI runs."""

import re
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest
from support.processes.pages import PAGES, ROOT

NAMED_TEST = re.compile(r"`(tests/[\w/]+\.py)(?:::(\w+))?`")
EACH_PAGE = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))


@cache
def collect_for_ci() -> set[tuple[str, str]]:
    """The files and functions that have a test in CI, as pytest itself selects them."""
    paths = {path for page in PAGES for path, _ in NAMED_TEST.findall(page.read_text()) if "/test_" in path}
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-n", "0", "-m", "not soak", *sorted(paths)]
    listing = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert listing.returncode == 0, listing.stdout[-3000:] + listing.stderr

    tests = set(re.findall(r"^(tests/\S+\.py)::(\w+)", listing.stdout, re.MULTILINE))
    return tests | {(path, "") for path, _ in tests}


def runs_in_ci(path: str, name: str) -> bool:
    """Without a name, any test of the file counts."""
    return (path, name) in collect_for_ci()


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_every_promise_names_a_test_that_ci_runs() -> None:
    lines = (ROOT / "tests" / "promises.md").read_text().splitlines()
    rows = [line for line in lines if line.startswith("|") and not line.startswith(("| promise |", "| --- |"))]
    assert rows
    assert [row for row in rows if not any(runs_in_ci(*test) for test in NAMED_TEST.findall(row))] == []


def test_each_failure_in_the_manuals_table_has_a_row_with_its_tests() -> None:
    def failures(folder: str) -> list[str]:
        section = (ROOT / folder / "promises.md").read_text().split("## What survives what")[1].split("\n## ")[0]
        return re.findall(r"^\| (.+?) \|", section, re.MULTILINE)[2:]

    assert failures("tests") == failures("docs/reference") != []


@EACH_PAGE
def test_every_test_that_a_page_names_exists(page: Path) -> None:
    for path, name in NAMED_TEST.findall(page.read_text()):
        source = ROOT / path
        assert source.exists(), path
        assert not name or f"def {name}(" in source.read_text(), f"{path}::{name}"


@pytest.mark.slow
@pytest.mark.timeout(400)
@EACH_PAGE
def test_a_page_says_so_if_it_names_a_soak_test(page: Path) -> None:
    for paragraph_or_row in re.split(r"\n[\n|]", page.read_text()):
        for path, name in NAMED_TEST.findall(paragraph_or_row):
            if Path(path).name.startswith("test_"):
                assert runs_in_ci(path, name) or "soak" in paragraph_or_row, f"CI doesn't run {path} {name}"
