"""``--failures-at-once`` prints each failure when it happens, so that a long run which is cut off still explains it."""

import pytest


@pytest.hookimpl(specname="pytest_addoption")
def pytest_offer_early_failures(parser: pytest.Parser) -> None:
    parser.addoption("--failures-at-once", action="store_true", help="print each failure before the run has ended")


def pytest_sessionstart(session: pytest.Session) -> None:
    plugins = session.config.pluginmanager
    if session.config.getoption("failures_at_once") and (terminal := plugins.get_plugin("terminalreporter")):
        plugins.register(EarlyFailures(terminal))


class EarlyFailures:
    def __init__(self, terminal: pytest.TerminalReporter) -> None:
        self._terminal = terminal

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._terminal.write(f"\nFAILED {report.nodeid}\n{report.longreprtext}\n", flush=True)
