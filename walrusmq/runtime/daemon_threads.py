"""Starts the threads of short jobs, also while the program is exiting."""

from __future__ import annotations

import operator
import threading
from collections.abc import Callable


def is_exiting() -> bool:
    """Whether the main thread has ended. Exit hooks and other threads may still run."""
    return not threading.main_thread().is_alive()


def start_or_run(job: Callable[[], None], name: str, run: Callable[[Callable[[], None]], None] = operator.call) -> None:
    """Run a job in a daemon thread. Raises RuntimeError if the process is out of threads.

    Early releases of Python 3.12 start no thread once the main thread has ended. Clients still have to flush then, so
    ``run`` gets the job. By default, that runs it in the caller's thread.
    """
    try:
        threading.Thread(target=job, name=name, daemon=True).start()
    except RuntimeError:
        if not is_exiting():
            raise
        run(job)
