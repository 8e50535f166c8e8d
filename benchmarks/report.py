"""Figures of several runs as a table for people, and as JSON for programs."""

import json
import platform
import statistics
from collections.abc import Sequence
from pathlib import Path

from benchmarks.throughput import Figure

UNITS = {
    "records_per_s": "records/s",
    "mb_per_s": "MB/s",
    "broker_cpu_s_per_gb": "broker CPU s/GB",
    "client_busy": "of client's core",
    "requests_per_s": "requests/s",
    "p50_us": "µs p50",
    "p99_us": "µs p99",
    "broker_cpu_us_per_request": "broker CPU µs/request",
    "broker_cpu_us_per_record": "broker CPU µs/record",
    "delay_p50_ms": "end-to-end latency in ms, median",
    "delay_p99_ms": "end-to-end latency in ms, p99",
    "first_answer_ms": "ms to the first answer",
    "commands_per_s": "commands/s",
    "nodes_cpu_us_per_command": "CPU µs/command on all nodes",
    "stable_ms": "ms until all are stable",
    "broker_cpu_s": "s of broker CPU",
    "broker_core_percent": "% of a core",
    "create_ms": "ms",
    "ready_ms": "ms until it serves",
    "gap_p50_ms": "ms p50",
    "gap_p90_ms": "ms p90",
    "gap_max_ms": "ms at most",
    "rollovers": "rollovers",
    "turn_max_ms": "ms of CPU in the longest turn",  # these two keys say "turn" for a loop iteration
    "first_writes_turn_max_ms": "ms in the longest turn of the first writes",
    "ack_pause_ms": "ms without an acknowledgement",
    "read_pause_ms": "ms without a read",
    "commit_ms": "ms for a commit",
    "percent_of_local": "% of local reads",
    "percent_of_steady": "% of that without rollovers",
    "idle_mb": "MB idle",
    "idle_cpu_percent": "% CPU idle",
}


def summarise(runs: Sequence[Figure]) -> dict[str, list[float]]:
    """The median, minimum and maximum of each value. Values that no run measured are left out."""
    summary = {}
    for key in runs[0]:
        values = [value for run in runs if (value := run[key]) is not None]
        if values:
            summary[key] = [statistics.median(values), min(values), max(values)]
    return summary


def number(value: float) -> str:
    """Format with three significant digits."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def row(name: str, summary: dict[str, list[float]]) -> str:
    """One line of a markdown table: the medians, with the range of the first value."""
    first = next(iter(summary))
    cells = [f"{number(values[0])} {UNITS[key]}" for key, values in summary.items()]
    spread = f"{number(summary[first][1])} to {number(summary[first][2])}"
    return f"| {name} | {' · '.join(cells)} | {spread} |"


def machine() -> str:
    """Describe this machine in one line."""
    cpu = platform.processor() or platform.machine()
    for line in Path("/proc/cpuinfo").read_text().splitlines() if Path("/proc/cpuinfo").exists() else ():
        if line.startswith("model name"):
            cpu = line.split(":", 1)[1].strip()
            break
    return f"{cpu}, {platform.system()} {platform.release()}, Python {platform.python_version()}"


def write_json(path: Path, bootstrap: str, figures: dict[str, dict[str, list[float]]]) -> None:
    """Write all figures with their median, minimum and maximum."""
    path.write_text(json.dumps({"machine": machine(), "bootstrap": bootstrap, "figures": figures}, indent=2) + "\n")
