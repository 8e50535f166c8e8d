"""During a rolling restart, producing and committing continue, and nothing is lost."""

from __future__ import annotations

import pytest
from support.waiting import PROCESS_PATIENCE_S

from benchmarks.restarts import rolling_restart

LONGEST_S = 10
"""Far above the usual pause. On a busy machine, a partition may miss its move and wait until its node is back."""


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("longest_s", [PROCESS_PATIENCE_S, LONGEST_S])
@pytest.mark.soak
def test_a_rolling_restart_loses_nothing_and_leaves_nobody_stuck(longest_s: float) -> None:
    """The benchmark raises if a record is lost or never read."""
    assert max(rolling_restart(0.3).values()) / 1000 < longest_s
