"""Drops log records that would only mislead the reader of a test's report."""

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager

from walrusmq.testing.nodes.disk import KILLED

LOGGERS = ("cluster", "metadata", "transport", "replication", "rollovers", "partitions", "repair", "segments")
"""The loggers that report missing nodes and failing disks."""


@contextmanager
def without_logs(is_noise: Callable[[logging.LogRecord], bool], names: Iterable[str] = LOGGERS) -> Iterator[None]:
    """Drop the log records for which ``is_noise`` is true, until the end of the ``with`` block."""

    def is_wanted(record: logging.LogRecord) -> bool:
        return not is_noise(record)

    with ExitStack() as stack:
        for logger in map(logging.getLogger("walrusmq").getChild, names):
            logger.addFilter(is_wanted)
            stack.callback(logger.removeFilter, is_wanted)
        yield


def without_logs_of_kills() -> AbstractContextManager[None]:
    """Drop the complaints about a killed node's disk. Any part of the node may be the one that notices."""

    def is_about_kill(record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        return KILLED in record.getMessage() or KILLED in str(error)

    known = logging.root.manager.loggerDict.copy()
    names = [name.removeprefix("walrusmq.") for name in known if name.startswith("walrusmq.")]
    return without_logs(is_about_kill, names)
