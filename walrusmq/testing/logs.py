"""Drops log records that would only mislead the reader of a test's report."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

LOGGERS = ("cluster", "metadata", "transport", "replication", "rollovers", "partitions", "repair", "segments")
"""The loggers that report missing nodes and failing disks."""


@contextmanager
def without_logs(is_noise: Callable[[logging.LogRecord], bool]) -> Iterator[None]:
    """Drop the log records for which ``is_noise`` is true, until the end of the ``with`` block."""

    def is_wanted(record: logging.LogRecord) -> bool:
        return not is_noise(record)

    with ExitStack() as stack:
        for logger in map(logging.getLogger("walrusmq").getChild, LOGGERS):
            logger.addFilter(is_wanted)
            stack.callback(logger.removeFilter, is_wanted)
        yield
