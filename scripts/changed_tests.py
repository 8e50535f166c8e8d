"""Prints the test files that are near a change, for ``./run-tests --changed``: ``changed_tests.py [COMMIT]``.

The change is all that differs from COMMIT. Without one, it is what isn't committed yet, or else the last commit.
"""

import re
import subprocess
import sys
from pathlib import Path

TESTS = Path("tests")
SOURCES = ("benchmarks", "broker", "consensus", "metrics", "protocol", "segments", "walrusmq")
"""The folders whose tests are in a folder of the same name."""
PAGE_TESTS = ("docs/test_generated_pages.py", "docs/test_promises.py")
"""They check every page's links and tables."""
BY_PATH = {
    ".ci": "packaging",
    ".github": "packaging",
    ".importlinter": "packaging",
    "Dockerfile": "packaging",
    "MANIFEST.in": "packaging",
    "deploy/grafana": "metrics",
    "deploy/helm": "kubernetes",
    "deploy/prometheus": "metrics",
    "deploy": "packaging",
    "docs": "docs",
    "examples": "docs",
    "pyproject.toml": "packaging",
    "run": "packaging",
    "run-tests": "packaging",
    "scripts": "packaging",
    "setup.py": "packaging",
    "tests/constraints.txt": "packaging",
    "tests/data/releases": "releases",
    "walrusmq/blocking.py": "client",
    "walrusmq/faststream": "client",
    "walrusmq/opentelemetry.py": "client",
    "walrusmq/pytest_plugin.py": "testing",
}
"""The folder of tests for what has none of its own. The first path that matches counts."""


def git(*arguments: str) -> list[str]:
    """The file names that a git command prints."""
    done = subprocess.run(["git", *arguments], capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        sys.exit(f"Can't tell what has changed: {done.stderr.strip()}")
    return [name for name in done.stdout.split("\0") if name]


def changed_files(since: str | None) -> list[Path]:
    differing = git("diff", "-z", "--name-only", "--no-renames", since or "HEAD", "--")
    untracked = git("ls-files", "-z", "--others", "--exclude-standard")
    names = differing + untracked

    if not names and since is None:
        names = git("show", "-z", "--name-only", "--no-renames", "--first-parent", "--format=")
    return [Path(name) for name in names]


def tests_in(folder: Path) -> set[Path]:
    return {*folder.glob("test_*.py"), *folder.glob("test_*.story")}


def tests_matching(pattern: str, folder: Path) -> set[Path]:
    search = re.compile(pattern).search
    return {test for test in folder.rglob("test_*.py") if search(test.read_text("utf-8"))}


def tests_importing(module: tuple[str, ...]) -> set[Path]:
    """The tests that import a module, or anything from a package."""
    *package, name = module
    whole = re.escape(".".join(module))
    above = re.escape(".".join(package))
    return tests_matching(rf"(?:from|import) {whole}\b|from {above} import [\w, ]*\b{re.escape(name)}\b", TESTS)


def tests_of_source(path: Path) -> set[Path]:
    """Those in the folder of the same name, or in the nearest one above. Else those that import the file's package."""
    inside = Path(path.as_posix().removeprefix("walrusmq/"))
    for folder in inside.parents[:-1]:
        if tests := tests_in(TESTS / folder):
            return tests

    package = inside.parts[0].removesuffix(".py")
    return tests_importing(("walrusmq", package))


def tests_of_test_code(path: Path) -> set[Path]:
    """A test file itself, the tests that import shared code, or else those beside the file."""
    if path.match("test_*.py") or path.match("test_*.story"):
        return {path} if path.exists() else set()

    module = path.relative_to(TESTS).with_suffix("").parts
    importers = tests_importing(module) if path.suffix == ".py" else set()
    return importers or tests_in(path.parent)


def tests_near(path: Path) -> set[Path]:
    if path.suffix == ".md":
        quoting = tests_matching(re.escape(path.name), TESTS / "docs")
        return quoting | {TESTS / name for name in PAGE_TESTS}

    for prefix, folder in BY_PATH.items():
        if path.is_relative_to(prefix):
            return tests_in(TESTS / folder)

    if path.is_relative_to(TESTS):
        return tests_of_test_code(path)
    return tests_of_source(path) if path.parts[0] in SOURCES else set()


def main(since: str | None = None) -> None:
    nearest: set[Path] = set()
    for path in changed_files(since):
        tests = tests_near(path)
        if not tests:
            print(f"No tests are near {path}", file=sys.stderr)
        nearest |= tests

    print(*sorted(test.as_posix() for test in nearest), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
