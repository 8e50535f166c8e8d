"""``python -m benchmarks.soak``: three containers under steady load, with frequent rollovers and short retention.

The soak fails if memory, open files or the number of segments grow, if a node logs an error, or if a record is lost.
Build the image first: ``docker build -t walrusmq .``
"""

import argparse
import re
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean
from typing import NamedTuple

from benchmarks.containers import PARTITIONS, CheckedTraffic, ContainerCluster, metrics

SAMPLES = 360
ROLLOVER_S = 3
RETENTION_S = 60
RECORD_BYTES = 1000
ERROR_LINE = re.compile(r"level=(error|critical)|Traceback")

type Samples = Sequence[Mapping[str, float]]


class Gauge(NamedTuple):
    """A metric that must not grow during the soak test."""

    title: str
    metric: str
    unit: float
    max_growth: float
    """The growth allowed between the middle third of the run and the last third."""

    def thirds(self, samples: Samples) -> list[float]:
        """Return the metric's mean in each third of the run."""
        values = [sample[self.metric] / self.unit for sample in samples]
        return [fmean(values[len(values) * third // 3 : len(values) * (third + 1) // 3]) for third in range(3)]


GAUGES = (
    Gauge("memory (MB)", "process_resident_memory_bytes", 1e6, 0.05),
    Gauge("open files", "process_open_fds", 1, 0.05),
    Gauge("segments", "walrus_segments", 1, 0.25),  # varies with the load; without retention it grows by two thirds
)


def problems(samples: Samples, log: str) -> Iterator[str]:
    """List the problems that a node's metrics and log show."""
    for gauge in GAUGES:
        _, second, last = gauge.thirds(samples)
        if last > second * (1 + gauge.max_growth):
            yield f"{gauge.title} grew from {second:.1f} to {last:.1f}"
    yield from filter(ERROR_LINE.search, log.splitlines())


def soak(image: str, minutes: float, records_per_s: int) -> list[str]:
    """Run the soak, print its figures, and return the problems."""
    settings = {
        "WALRUS_MAX_SEGMENT_ENTRIES": str(records_per_s * ROLLOVER_S // PARTITIONS),
        "WALRUS_MONITOR_CHECK_MS": "250",
        "WALRUS_LOG_RETENTION_MS": str(RETENTION_S * 1000),
        "WALRUS_LOG_RETENTION_CHECK_INTERVAL_MS": "5000",
    }
    with ContainerCluster(image, settings) as cluster:
        rows = []
        with CheckedTraffic(cluster.bootstrap, "soak", records_per_s=records_per_s, record_bytes=RECORD_BYTES) as load:
            began_s = time.monotonic()
            while (elapsed_s := time.monotonic() - began_s) < minutes * 60 or len(rows) < 3:
                time.sleep(minutes * 60 / SAMPLES)
                load.wait_for_progress(1)
                rows.append([metrics(node) for node in cluster.nodes])
                if len(rows) % 12 == 1:
                    _show_progress(elapsed_s, rows[-1])
        logs = [node.get_wrapped_container().logs().decode() for node in cluster.nodes]
    rollovers = sum(sample["walrus_segment_rollovers_total"] for sample in rows[-1])
    print(f"{minutes:g} minutes, {load.sent:,} records written and read, {rollovers:,.0f} rollovers.")
    print("The means of each third:\n\n| node |", *(f"{gauge.title} |" for gauge in GAUGES), "warnings |")
    print("| --- " * (len(GAUGES) + 2) + "|")
    found = []
    for number, (log, *samples) in enumerate(zip(logs, *rows, strict=True), 1):
        cells = (", ".join(f"{mean:.1f}" for mean in gauge.thirds(samples)) for gauge in GAUGES)
        print(f"| {number} | {' | '.join(cells)} | {log.count('level=warning')} |")
        found += [f"node {number}: {problem}" for problem in problems(samples, log)]
    return found


def _show_progress(elapsed_s: float, nodes: Samples) -> None:
    cells = (f"{gauge.title} {[round(node[gauge.metric] / gauge.unit, 1) for node in nodes]}" for gauge in GAUGES)
    print(f"{elapsed_s / 60:4.1f} min", *cells, sep="  ", file=sys.stderr)


def main() -> None:
    """Exit with 1 if the soak finds a problem."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.soak", description=__doc__)
    parser.add_argument("--image", default="walrusmq", help="default: %(default)s")
    parser.add_argument("--minutes", type=float, default=30, help="default: %(default)s; nodes need 3 to settle")
    parser.add_argument("--rate", type=int, default=1000, help="records of 1 kB per second, default: %(default)s")
    options = parser.parse_args()
    if options.minutes <= 0 or options.rate <= 0:
        parser.error("--minutes and --rate must be above 0")
    found = soak(options.image, options.minutes, options.rate)
    print("", *found, "FAILED" if found else "passed", sep="\n")
    sys.exit(bool(found))


if __name__ == "__main__":
    main()
