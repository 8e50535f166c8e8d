"""Lists the lines and branches that were added since the last release, and that no test runs.

    PYTHONPATH=tests python -m support.releases.new_branches [PYTEST ARGUMENTS]

It runs the quick and slow tests under coverage.py, which is in the extra ``dev``. There is no quota. Give each branch a
test, remove it, or end its line with ``# pragma: no cover`` or ``# pragma: no branch``, and the reason.
A process that a test kills reports nothing.
"""

import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from support.processes.pages import ROOT
from support.releases.last_release import SOURCE_FOLDERS, last_release

SETTINGS = """
[run]
branch = true
patch = subprocess, _exit, fork
data_file = {folder}/data
include = {files}
disable_warnings = no-data-collected, already-imported, trace-changed
"""


def added_lines(diff: str) -> dict[str, set[int]]:
    """The numbers of each file's new lines, in a diff without context."""
    added: dict[str, set[int]] = {}
    for line in diff.splitlines():
        if line.startswith("+++ b/"):
            numbers = added[line.removeprefix("+++ b/")] = set()
        elif hunk := re.match(r"@@ \S+ \+(\d+)(?:,(\d+))? @@", line):
            first = int(hunk[1])
            numbers.update(range(first, first + int(hunk[2] or 1)))
    return added


def gaps_in(report: dict, added: set[int]) -> Iterator[tuple[int, str]]:
    """What one file's report lacks among its new lines."""
    missing = added.intersection(report["missing_lines"])
    for line in missing:
        if line - 1 not in missing:
            yield line, "never runs"

    for line, target in report["missing_branches"]:
        if line in added and not missing & {line, target}:
            yield line, f"never goes to line {target}" if target > 0 else "never ends its function"


def main(arguments: list[str]) -> int:
    sources = [f"{folder}/*.py" for folder in SOURCE_FOLDERS]
    diff = ["git", "diff", "--unified=0", "--diff-filter=d", "--dst-prefix=b/", last_release(), "--", *sources]
    added = added_lines(subprocess.check_output(diff, cwd=ROOT, text=True))
    if not added:
        print("no source has changed since the last release")
        return 0

    with tempfile.TemporaryDirectory() as folder:
        settings = Path(folder, "settings")
        settings.write_text(SETTINGS.format(folder=folder, files=", ".join(str(ROOT / file) for file in added)))

        def coverage(command: str, *more: str) -> int:
            return subprocess.call([sys.executable, "-m", "coverage", command, f"--rcfile={settings}", *more], cwd=ROOT)

        status = coverage("run", "-m", "pytest", "-q", *arguments)
        coverage("combine", "--quiet")
        coverage("json", "--quiet", "-o", f"{folder}/report", *added)
        reports = json.loads(Path(folder, "report").read_text())["files"]

    for file, report in reports.items():
        source = (ROOT / file).read_text("utf-8").splitlines()
        for line, gap in sorted(gaps_in(report, added[file])):
            print(f"{file}:{line}: {gap}: {source[line - 1].strip()}")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
