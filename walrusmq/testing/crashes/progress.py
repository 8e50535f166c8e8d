"""Says what a crash test is doing, because it takes a minute or two."""

import logging
import os
import sys
from collections import deque

MAX_PASSES = 100
"""How many passes wait for pytest's summary. Without pytest, nothing takes them."""

PASSES: deque[str] = deque(maxlen=MAX_PASSES)
"""What the latest crash tests that passed have tried. The plugin for pytest takes them after each test."""

logger = logging.getLogger("walrusmq.testing.crashes")
if logger.level == logging.NOTSET:
    logger.setLevel(logging.INFO)  # or pytest's report would leave these lines out


def report_step(text: str) -> None:
    """Log a line. If the program has no log, or with ``pytest -s``, print it."""
    logger.info("%s", text)

    is_uncaptured_test = "PYTEST_CURRENT_TEST" in os.environ and sys.stderr is sys.__stderr__
    if is_uncaptured_test or not logger.hasHandlers():
        print(f"crash test: {text}", file=sys.stderr, flush=True)


def report_pass(text: str) -> None:
    """Log what a test has tried, and keep it for pytest's summary."""
    report_step(text)
    PASSES.append(text)
