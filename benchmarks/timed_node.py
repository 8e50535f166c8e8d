"""Runs ``walrusmq`` and times each iteration of its event loop.

SIGUSR1 writes the durations since the previous signal to the file ``iterations.json`` beside the ready file.
"""

import json
import selectors
import signal
import sys
import time
from array import array
from pathlib import Path

from walrusmq.cli import main

iterations_s = array("d")


class TimedSelector(selectors.DefaultSelector):
    """Records the loop's CPU time between two waits. Unlike wall time, it doesn't depend on what else is running."""

    began_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        iterations_s.append(time.thread_time() - self.began_s)
        ready = super().select(timeout)
        self.began_s = time.thread_time()
        return ready


def report(*_: object) -> None:
    path = Path(sys.argv[sys.argv.index("--ready-file") + 1]).with_name("iterations")
    path.write_text(json.dumps(iterations_s.tolist()))
    path.rename(path.with_suffix(".json"))
    del iterations_s[:]


if __name__ == "__main__":
    selectors.DefaultSelector = TimedSelector
    signal.signal(signal.SIGUSR1, report)
    sys.exit(main())
