"""Each promise names a test that exists, and that CI runs."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from support.processes.pages import PAGES, ROOT

NAMED_TEST = re.compile(r"`(tests/[\w/]+\.py)(?:::(\w+))?`")
EACH_PAGE = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))


def runs_in_ci(path: str, name: str) -> bool:
    """Whether the test lacks the mark ``soak``. Without a name, any test of the file counts.

    This reads the marks of the file and of the function from the source. It doesn't see those of single parameters.
    """
    source = (ROOT / path).read_text()
    if re.search(r"^pytestmark = (\[[^]]*)?pytest\.mark\.soak", source, re.MULTILINE):
        return False
    wanted = f"def {name}(" if name else "def test_"
    return any(wanted in function and "@pytest.mark.soak" not in function for function in source.split("\n\n\n"))


def test_every_promise_names_a_test_that_ci_runs() -> None:
    lines = (ROOT / "tests" / "promises.md").read_text().splitlines()
    rows = [line for line in lines if line.startswith("|") and not line.startswith(("| promise |", "| --- |"))]
    assert rows
    assert [row for row in rows if not any(runs_in_ci(*test) for test in NAMED_TEST.findall(row))] == []


def test_each_failure_in_the_manuals_table_has_a_row_with_its_tests() -> None:
    def failures(folder: str) -> list[str]:
        section = (ROOT / folder / "promises.md").read_text().split("## What survives what")[1].split("\n## ")[0]
        return re.findall(r"^\| (.+?) \|", section, re.MULTILINE)[2:]

    assert failures("tests") == failures("docs") != []


@EACH_PAGE
def test_every_test_that_a_page_names_exists(page: Path) -> None:
    for path, name in NAMED_TEST.findall(page.read_text()):
        source = ROOT / path
        assert source.exists(), path
        assert not name or f"def {name}(" in source.read_text(), f"{path}::{name}"


@EACH_PAGE
def test_a_page_says_so_if_it_names_a_soak_test(page: Path) -> None:
    for paragraph_or_row in re.split(r"\n[\n|]", page.read_text()):
        for path, name in NAMED_TEST.findall(paragraph_or_row):
            if Path(path).name.startswith("test_"):
                assert runs_in_ci(path, name) or "soak" in paragraph_or_row, f"CI doesn't run {path} {name}"
