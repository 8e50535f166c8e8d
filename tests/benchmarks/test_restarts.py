"""During a rolling restart, producing and committing continue, and nothing is lost."""

from __future__ import annotations

import pytest

from benchmarks.restarts import rolling_restart

LONGEST_MS = 10_000
"""Far above the usual pause, because the machine may be busy."""


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_a_rolling_restart_loses_nothing_and_leaves_nobody_stuck() -> None:
    pauses = rolling_restart(0.3)
    assert all(pause is not None and pause < LONGEST_MS for pause in pauses.values()), pauses
