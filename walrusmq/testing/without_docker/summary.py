"""Ends pytest's report with the number of brokers, so that a run that has skipped all Kafka tests gets noticed."""

from collections import Counter
from typing import Any

import pytest

from walrusmq.runtime.text.plurals import counted
from walrusmq.testing.without_docker import COUNTS

KEY = "walrus_containers"
WHY_NONE = (
    "If they are your Kafka tests, they may check for Docker in a way that this option can't satisfy, or need a "
    "variable or a package. `pytest -rs` shows their reasons. See docs/guides/testing.md#checks-for-docker"
)


class Summary:
    """A pytest plugin. Under xdist, each worker reports its counts to the main process."""

    def __init__(self) -> None:
        self._before = COUNTS.copy()
        self._of_workers: Counter[str] = Counter()

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """In a worker, report the counts."""
        getattr(session.config, "workeroutput", {})[KEY] = dict(COUNTS - self._before)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Add a worker's counts. One that has crashed has none."""
        self._of_workers.update(getattr(node, "workeroutput", {}).get(KEY, {}))

    def pytest_terminal_summary(self, terminalreporter: Any, config: pytest.Config) -> None:
        """Write the line."""
        if config.option.collectonly:
            return
        counts = COUNTS - self._before + self._of_workers
        served = counts["served"]
        skipped = len(terminalreporter.stats.get("skipped", ()))
        line = f"--walrus-containers served {_counted(served, 'broker')}"
        if counts["left"]:
            line += f", and left {_counted(counts['left'], 'container')} with another set-up to Docker"
        if skipped and not served:
            line += f", and pytest skipped {_counted(skipped, 'test')}. {WHY_NONE}"
        terminalreporter.write_line(line, yellow=not served)


def _counted(count: int, noun: str) -> str:
    return counted(count, noun) if count else f"no {noun}"
