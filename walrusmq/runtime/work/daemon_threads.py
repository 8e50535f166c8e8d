"""Starts the threads of short functions, also while the program is exiting."""

import threading
from collections.abc import Callable


def is_exiting() -> bool:
    """Whether the main thread has ended. Exit hooks and other threads may still run."""
    return not threading.main_thread().is_alive()


def try_to_start(function: Callable[[], None], name: str) -> bool:
    """Run a function in a daemon thread. Raises RuntimeError if the process is out of threads.

    Early releases of Python 3.12 start no thread once the main thread has ended, and this returns False. Clients still
    have to flush then, so the caller must run the function in another way.
    """
    try:
        threading.Thread(target=function, name=name, daemon=True).start()
    except RuntimeError:
        if not is_exiting():
            raise
        return False

    return True
