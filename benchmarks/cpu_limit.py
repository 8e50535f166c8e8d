"""Gives nodes a fraction of a core each, as a container's limit does. It works on Linux."""

import contextlib
import functools
import os
import pprint
import signal
import statistics
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence

from benchmarks.local_cluster import LocalNode
from benchmarks.process import own_cpu_s

TICK_S = 0.005
PERIOD_S = 0.1
"""A node may save up its CPU for this long, as under Linux's limit."""
PROBE_EVERY_S = 0.02
PROBES = 50
"""The machine's speed is the mean of this many probes."""
PROBED_DATA = [{"name": str(number), "values": [number, None, b""]} for number in range(10)]


def _probe_s() -> float:
    """The CPU time of a fixed piece of work, after a pause."""
    time.sleep(PROBE_EVERY_S)
    began_s = time.thread_time()
    pprint.pformat(PROBED_DATA)
    return time.thread_time() - began_s


@functools.cache
def _first_probe_s() -> float:
    """What a probe took at the start of the run. All limits refer to it, so that their rates can be compared."""
    return statistics.fmean(_probe_s() for _ in range(PROBES))


class _Limit:
    def __init__(self, cores: float) -> None:
        self._cores = cores
        self.is_over = threading.Event()

    def follow_speed(self) -> None:
        work_per_s = self._cores / _first_probe_s()
        probes_s = deque([_first_probe_s()] * PROBES, maxlen=PROBES)

        while not self.is_over.is_set():
            probes_s.append(_probe_s())
            self._cores = work_per_s * statistics.fmean(probes_s)

    def throttle(self, pid: int) -> None:
        allowed_s = own_cpu_s(pid)
        checked_s = time.monotonic()
        while not self.is_over.wait(TICK_S):
            cores = self._cores
            now_s = time.monotonic()
            used_s = own_cpu_s(pid)

            allowed_s = min(allowed_s + (now_s - checked_s) * cores, used_s + PERIOD_S * cores)
            allowed_s = max(allowed_s, used_s - PERIOD_S * cores)
            checked_s = now_s
            os.kill(pid, signal.SIGSTOP if used_s > allowed_s else signal.SIGCONT)

        os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def cpu_limit(nodes: Sequence[LocalNode], cores: float) -> Iterator[None]:
    """Pause each node whenever it has used up its share of the CPU.

    On a shared host, a core's speed can halve within seconds. The share follows that, so that it always buys as much
    work as at the start of the run.
    """
    limit = _Limit(cores)
    threads = [threading.Thread(target=limit.throttle, args=(node.pid,)) for node in nodes]
    threads.append(threading.Thread(target=limit.follow_speed))
    for thread in threads:
        thread.start()

    try:
        yield
    finally:
        limit.is_over.set()
        for thread in threads:
            thread.join()
