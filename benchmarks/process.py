"""A process's CPU time, including threads and children, and its resident memory. Uses /proc, so Linux only."""

import contextlib
import os
import time
from dataclasses import dataclass
from pathlib import Path

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
BYTES_PER_MB = 1e6


def own_cpu_s(pid: int) -> float:
    """User and system seconds of a process so far."""
    return time.clock_gettime(~pid << 3 | 2)  # the id from clock_getcpuclockid(3); /proc counts in steps of 10 ms


def cpu_s(pid: int) -> float:
    """User and system seconds of a process and its descendants so far."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    ended_children = sum(int(field) for field in fields[13:15]) / TICKS_PER_S
    children = " ".join(path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/children"))
    return own_cpu_s(pid) + ended_children + sum(cpu_s(int(child)) for child in children.split())


def compiler_cpu_s(pid: int) -> float:
    """The part of a JVM's `cpu_s` that went into compiling hot code."""
    ticks = 0
    for path in Path(f"/proc/{pid}/task").glob("*/stat"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
            name, fields = path.read_text().rsplit(")", 1)
            if "CompilerThre" in name:  # Linux keeps 15 characters of "C2 CompilerThread0"
                ticks += sum(map(int, fields.split()[11:13]))
    return ticks / TICKS_PER_S


def resident_mb(pid: int) -> float:
    """Resident memory in megabytes (1e6 bytes)."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / BYTES_PER_MB


def peak_mb(pid: int) -> float:
    """Return the process's peak resident memory since the last call."""
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return int(status["VmHWM"].split()[0]) / 1000


@dataclass(slots=True)
class Usage:
    """CPU seconds of the broker and of this process over an interval; the broker's are None if unknown."""

    wall_s: float
    client_s: float
    broker_s: float | None


class Meter:
    """Measures the usage between ``start`` and ``stop``. The broker's CPU includes that of its other nodes."""

    def __init__(self, broker_pid: int | None, *other_pids: int) -> None:
        self._pids = [broker_pid, *other_pids] if broker_pid else []
        self._began_s = 0.0
        self._client_s = 0.0
        self._broker_s = 0.0

    def start(self) -> None:
        """Start or restart the measurement."""
        self._began_s, self._client_s = time.perf_counter(), time.process_time()
        self._broker_s = sum(map(cpu_s, self._pids))

    def stop(self) -> Usage:
        """Return the usage since ``start``."""
        return Usage(
            wall_s=time.perf_counter() - self._began_s,
            client_s=time.process_time() - self._client_s,
            broker_s=sum(map(cpu_s, self._pids)) - self._broker_s if self._pids else None,
        )
