"""The option ``--fail-on-skip``, for a run that must not pass just because a program or a permission is missing."""

from __future__ import annotations

from collections.abc import Generator
from typing import NoReturn

import pytest

NOT_APPLICABLE = "not applicable: "


def skip_as_not_applicable(reason: str) -> NoReturn:
    """Skip a combination of parameters that makes no sense on any machine. ``--fail-on-skip`` allows this."""
    pytest.skip(NOT_APPLICABLE + reason)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fail-on-skip", action="store_true", help="fail each test that this machine can't run")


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
