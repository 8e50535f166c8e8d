"""Runs the last release's own tests of the clients, the test kit and the commands against this code.

    PYTHONPATH=tests python -m support.releases.released_tests [PYTEST ARGUMENTS]

A change can edit today's tests until they pass, but not those. The exceptions are listed in
``tests/releases/changed_tests.toml``, and the private names that have changed since in ``renamed.toml`` beside it.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from support.processes.pages import ROOT
from support.releases.last_release import SOURCE_FOLDERS, last_release

PUBLIC = "tests/client tests/testing tests/cli"
TIME_LIMIT_PATCHES = (
    "tests/support/processes/forked_command.py",
    "tests/support/processes/patient_nodes.py",
    "tests/support/timing/futile_waits.py",
    "tests/support/timing/more_time.py",
)
"""These files name the node's private time limits, and assert nothing about behaviour. So today's are used."""


def listed(name: str, release: str) -> dict[str, str]:
    return tomllib.loads((ROOT / "tests" / "releases" / name).read_text("utf-8")).get(release, {})


def rename(tests: Path, renamed: dict[str, str]) -> None:
    for test in tests.rglob("*.py"):
        text = test.read_text("utf-8")
        for old, new in renamed.items():
            text = text.replace(old, new)
        test.write_text(text, "utf-8")


def main(arguments: list[str]) -> int:
    release = last_release()
    changed = listed("changed_tests.toml", release)
    for test, reason in changed.items():
        print(f"left out: {test}: {reason}", flush=True)

    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", release], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        for name in SOURCE_FOLDERS:
            shutil.rmtree(Path(folder, name))
            Path(folder, name).symlink_to(ROOT / name)
        rename(Path(folder, "tests"), listed("renamed.toml", release))
        for name in TIME_LIMIT_PATCHES:
            shutil.copy(ROOT / name, Path(folder, name))

        left_out = [f"--deselect={test}" if "::" in test else f"--ignore={test}" for test in changed]
        command = [sys.executable, "-m", "pytest", "-q", "-ra", "-o", f"testpaths={PUBLIC}", *left_out, *arguments]
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        return subprocess.call(command, cwd=folder, env=environment)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
