"""During a rolling restart, producing and committing continue, and nothing is lost."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.timing import assert_faster_than

from benchmarks.restarts import rolling_restart

LONGEST_S = 10
"""Far above the usual pause. On a busy machine, a partition may miss its move and wait until its node is back."""


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_rolling_restart_loses_nothing_and_leaves_nobody_stuck(tmp_path: Path) -> None:
    assert_faster_than(LONGEST_S, lambda _: max(rolling_restart(0.3).values()) / 1000, tmp_path)
