"""Every snippet on the testing page runs unchanged."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.external.apache_kafka import running_kafka
from support.processes.pages import Terminal, snippets

PAGE = "docs/guides/testing.md"
LIMIT_S = 100.0
PYTEST = ("-m", "pytest", "-q", "-p", "no:cacheprovider")


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the snippets, each in the file that its first line names."""
    folder = tmp_path_factory.mktemp("snippets")
    for snippet in snippets(PAGE, "python"):
        (name,) = re.findall(r"\A# (\w+\.py)\n", snippet)
        assert not (folder / name).exists(), f"two snippets are called {name}"
        if name != "test_container.py":  # tests/containers/ runs it, with Docker
            (folder / name).write_text(snippet)
    return folder


def run(folder: Path, *arguments: str) -> str:
    done = subprocess.run(
        [sys.executable, *arguments], cwd=folder, capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("flags", [(), pytest.param(("--walrus-strict",), marks=pytest.mark.soak)])
def test_the_tests_on_the_page_pass(files: Path, flags: tuple[str, ...]) -> None:
    written = sum(path.read_text().count("\ndef test_") for path in files.glob("test_*.py"))
    written += sum(path.read_text().count("\nasync def test_") for path in files.glob("test_*.py"))
    assert re.search(rf"^{written} passed", run(files, *PYTEST, *flags), re.MULTILINE)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.soak
def test_the_tests_on_the_page_pass_against_apache_kafka(files: Path, tmp_path: Path) -> None:
    """Those that break the broker, or set it up, are skipped."""
    with running_kafka(tmp_path) as address:
        command = snippets("docs/guides/green-tests.md")[0]
        told = Terminal(files).run(command.replace("localhost:9092", address))
    assert "6 passed, 8 skipped" in told, told


@pytest.mark.medium
def test_the_script_on_the_page_runs(files: Path) -> None:
    assert run(files, "script.py") == "hello, walrus\n"
