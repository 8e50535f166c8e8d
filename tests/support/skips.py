"""Keeps a run from passing just because a program or a permission is missing.

``--fail-on-skip`` does that for one run of pytest. ``.ci/run`` has many, and one may run what another skips. So each
adds its tests to the file ``$TEST_LEDGER``, and ``python skips.py LEDGER [--strict]`` lists those that none has run.
"""

import os
import sys
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path
from typing import NoReturn

import pytest

NOT_APPLICABLE = "not applicable: "


def skip_as_not_applicable(reason: str) -> NoReturn:
    """Skip a combination of parameters that makes no sense on any machine. ``--fail-on-skip`` allows this."""
    pytest.skip(NOT_APPLICABLE + reason)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fail-on-skip", action="store_true", help="fail each test that this machine can't run")


@pytest.hookimpl(specname="pytest_configure")
def pytest_open_ledger(config: pytest.Config) -> None:
    if path := os.environ.pop("TEST_LEDGER", None):  # neither workers nor the runs inside a test may inherit it
        config.pluginmanager.register(Ledger(Path(path)))


class Ledger:
    """Each line has a test, a tab, and the reason if it was skipped."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        reports = terminalreporter.stats
        lines = [f"{report.nodeid}\t\n" for report in reports.get("passed", ())]
        for report in reports.get("skipped", ()):
            reason = " ".join(report.longrepr[2].removeprefix("Skipped: ").split())
            lines.append(f"{report.nodeid}\t{reason}\n")

        with self._path.open("ab", buffering=0) as file:  # one write, since runs overlap
            file.write("".join(lines).encode())


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    _fail_if_skipped(report, item.config)
    return report


@pytest.hookimpl(wrapper=True, specname="pytest_make_collect_report")
def pytest_check_skipped_file(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _fail_if_skipped(report, collector.config)
    return report


def _fail_if_skipped(report: pytest.TestReport | pytest.CollectReport, config: pytest.Config) -> None:
    if not (report.skipped and config.getoption("fail_on_skip")) or hasattr(report, "wasxfail"):
        return

    _, _, reason = report.longrepr
    if NOT_APPLICABLE not in reason:
        report.outcome = "failed"
        report.longrepr = f"{reason} (with --fail-on-skip, that is a failure)"


def list_skipped(ledger: str, *options: str) -> int:
    """Print what no run has covered, and return the exit code."""
    entries = {tuple(line.split("\t")) for line in Path(ledger).read_text("utf-8").splitlines()}
    passed = {test for test, reason in entries if not reason}

    by_reason = defaultdict(list)
    for test, reason in sorted(entries):
        if test not in passed and NOT_APPLICABLE not in reason:
            by_reason[reason].append(test)

    print("== This machine had to skip:" if by_reason else "== Nothing was skipped")
    for reason, tests in by_reason.items():
        print(reason, *tests, sep="\n    ")
    return int(bool(by_reason) and "--strict" in options)


if __name__ == "__main__":
    sys.exit(list_skipped(*sys.argv[1:]))
