"""Fails a test during which a task, a callback or a subscriber has raised, although nobody waited for it.

A node logs such an exception and carries on, so the test itself may never notice. A test that provokes one on purpose
has the mark ``traceback``. Exceptions in threads fail a test through ``filterwarnings`` in pyproject.toml.
"""

import gc
import logging
from collections.abc import Iterator

import pytest
from support.disks.lossy_disk import PowerLoss

TRACEBACK = "Traceback (most recent call last)"
WATCHED_LOGGERS = ("walrusmq", "asyncio")
MAX_SHOWN_CHARACTERS = 5_000

_found: list[str] = []


class _Collector(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and isinstance(record.exc_info[1], PowerLoss):
            return  # it stands for the end of the process, and asyncio may report it during any later test

        has_traceback = record.exc_info or record.exc_text  # a record from the test kit's child has only the text
        if has_traceback and record.name.startswith(WATCHED_LOGGERS):
            _found.append(self.format(record))


def check_output(output: str) -> None:
    """Fail the present test at its end if a node's process has printed a traceback."""
    if TRACEBACK in output:
        _found.append(output[output.index(TRACEBACK) :])


@pytest.fixture(autouse=True)
def no_background_errors(request: pytest.FixtureRequest) -> Iterator[None]:
    collector = _Collector(logging.ERROR)
    logging.root.addHandler(collector)
    yield

    is_expected = request.node.get_closest_marker("traceback") is not None
    if is_expected:
        gc.collect()  # asyncio reports a task's exception when the task is freed, which mustn't hit the next test
    logging.root.removeHandler(collector)

    found = "\n".join(_found)
    _found.clear()
    if found and not is_expected:
        pytest.fail(f"an exception in the background:\n{found[:MAX_SHOWN_CHARACTERS]}", pytrace=False)
