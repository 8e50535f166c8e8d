"""During a rolling restart, producing and committing continue, and nothing is lost."""

import pytest

from benchmarks.restarts import rolling_restart

LONGEST_S = 10
"""Far above the usual pause. On a busy machine, a partition may miss its move and wait until its node is back."""


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.alone
def test_a_rolling_restart_loses_nothing_and_leaves_nobody_stuck() -> None:
    """The benchmark raises if a record is lost or never read."""
    assert max(rolling_restart(0.3).values()) / 1000 < LONGEST_S
