"""The timer that cuts long work into slices, and measures writes and syncs."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

perf_counter: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
"""Like ``time.perf_counter``, which freezegun replaces in every module, also for a node in a test's process."""
