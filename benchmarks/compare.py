"""Compare WalrusMQ with Apache Kafka: ``python -m benchmarks.compare``. It needs Linux, Java, Maven and openssl.

It prints the tables of docs/reference/performance.md, which explains them. Run nothing else on the machine.
A row that fails says so, and the exit status is then 1.
"""

import argparse
import contextlib
import os
import re
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

from benchmarks.apache_kafka import KafkaUnavailable, class_path
from benchmarks.compared_loads import DEFAULTS, HABITS, SAME_DURABILITY, THREE_REPLICAS, Load
from benchmarks.failover import VICTIMS, pauses_s
from benchmarks.idle import idle_cluster_percent
from benchmarks.local_cluster import NODES, local_cluster
from benchmarks.process import compiler_cpu_s, cpu_s
from benchmarks.report import UNITS, machine
from benchmarks.side_by_side import PAUSE_S, Round, as_one, new_brokers, one_round, pin_threads, row, single_nodes
from benchmarks.starting import idle_figure
from benchmarks.target import Target

ROOT = Path(__file__).parents[1]
BEGIN, END = "<!-- python -m benchmarks.compare --write -->\n", "<!-- end of its output -->\n"
BEGIN_HABITS = "<!-- python -m benchmarks.compare --habits --write -->\n"
#: The README has the rows that start like this, without their ratios. They include those where Kafka wins.
HEADLINES = (
    "| load | unit | WalrusMQ | Kafka ",
    "| --- | --- | ---: | ---: |",
    "| 2,000 records/s, 12 partitions, 1 group | broker CPU",
    "| 2,000 records/s, 12 partitions, 1 group | end-to-end latency in ms, median |",
    "| consume |",
    "| start |",
)
#: A start takes long, and varies little.
MAX_START_ROUNDS = 3
#: The time between a broker's first answer and the look at its memory.
AFTER_START_S = 2.0
IDLE_S = 10.0
WARM_UP_ROUND_S = 30.0
#: Java's compiler rests if it takes at most this share of Kafka's CPU.
RESTING_SHARE = 0.03
#: The longest error in a table. Standard error has all of it.
MAX_ERROR_CHARACTERS = 100
#: The helpers that start a node raise SystemExit.
FAILURES = (Exception, SystemExit)


class Comparison:
    """One run of the comparison. Rows are printed as they finish, and a failure affects only its own rows."""

    def __init__(self, options: argparse.Namespace, kafka_version: str) -> None:
        self._options = options
        self._kafka_version = kafka_version
        self._cpus = sorted(os.sched_getaffinity(0))
        self._notes: list[str] = []
        self.lines: list[str] = []
        self.has_failed = False

    def run(self) -> None:
        """Measure the main tables, or that of the habits."""
        options, cpus = self._options, self._cpus
        self._say(f"{machine()}, {len(cpus)} cores, {time.strftime('%Y-%m-%d')}. Rounds for each row: {options.runs}.")
        if options.scale < 1 or not options.warm_up:
            self._say(f"**This is a trial at scale {options.scale}. Java is cold, so the figures say little.**")
        os.sched_setaffinity(0, {cpus[-1]})
        if options.habits:
            self._table("Topics and habits, with the default settings")
            with self._reporting("one node"), self._warm_nodes(HABITS) as (default, _, kafka):
                self._loads(HABITS, default, kafka)
            self._say("", *self._notes)
            return

        self._table("The everyday load, with the default settings: WalrusMQ syncs, Kafka doesn't")
        with self._reporting("one node"):
            self._one_node()
        self._table("The start, with the default settings")
        self.rows("start", ["first_answer_ms", "idle_mb"], self._start, min(options.runs, MAX_START_ROUNDS))
        os.sched_setaffinity(0, cpus)
        self._three_nodes()
        self._say("", *self._notes)

    def _start(self, index: int) -> Round:
        with new_brokers({}, self._cpus[0]) as launches:
            return one_round(index, [partial(idle_figure, *launch, AFTER_START_S) for launch in launches])

    def _one_node(self) -> None:
        fsync = self._options.fsync
        with self._warm_nodes(DEFAULTS + SAME_DURABILITY) as (default, ours, kafka):
            self._loads(DEFAULTS, default, kafka)
            heading = "The same durability: neither syncs, unless the row says that both do"
            self._table(heading if fsync == "never" else f"With `fsync={fsync}`")
            self._loads(SAME_DURABILITY, ours, kafka)

    @contextlib.contextmanager
    def _warm_nodes(self, loads: Sequence[Load]) -> Iterator[tuple[Target, Target, Target]]:
        """Like `single_nodes`, after Kafka has been warmed up with these loads."""
        with single_nodes(self._options.fsync, self._cpus[0]) as (default, ours, kafka):
            assert kafka.pid is not None
            pin_threads(kafka.pid, self._cpus)  # on one busy core, Java's compiler would need minutes
            seconds = self._warm_up(kafka, loads)
            pin_threads(kafka.pid, self._cpus[:1])
            with self._watching_compiler(kafka.pid, seconds):
                yield default, ours, kafka

    def _three_nodes(self) -> None:
        """Measure only WalrusMQ: three nodes of Kafka overload a small machine, so a ratio would be unfair."""
        fsync, idle_s = self._options.fsync, IDLE_S * self._options.scale
        title = f"Three nodes: replication with `fsync={fsync}`, the rest with the default settings"
        self._say("", f"### {title}", "", "| load | unit | WalrusMQ |", "| --- | --- | ---: |")
        with self._reporting("three replicas"), local_cluster(settings={"fsync": fsync}) as nodes:
            self._loads(THREE_REPLICAS, as_one(nodes))

        def idle(index: int) -> Round:
            return [{"broker_core_percent": idle_cluster_percent(idle_s)}]

        self.rows("three idle nodes", ["broker_core_percent"], idle, self._options.runs)
        self.rows("a leader is killed", ["ack_pause_ms"], _killed_leader, self._options.runs)

    def _warm_up(self, kafka: Target, loads: Sequence[Load]) -> float:
        """Repeat each load until Java's compiler rests, or the load's time is over. Returns the seconds of load."""
        began_s = time.monotonic()
        for load in loads:
            end_s = time.monotonic() + self._options.warm_up * WARM_UP_ROUND_S * self._options.scale
            while time.monotonic() < end_s:
                if self._is_compiled(kafka, load):
                    break
        return time.monotonic() - began_s

    def _is_compiled(self, kafka: Target, load: Load) -> bool:
        """Run a load once, and return whether Java's compiler has rested meanwhile."""
        assert kafka.pid is not None
        share = _compiler_share(kafka.pid)
        try:
            load.measure(kafka, self._options.scale)
        except Exception as error:  # a cold Kafka may time out; the row fails if that happens again
            print(f"In the warm-up, {load.name!r} failed: {error!r}", file=sys.stderr)
            time.sleep(PAUSE_S)
            return False
        return share() <= RESTING_SHARE

    @contextlib.contextmanager
    def _watching_compiler(self, pid: int, warm_up_s: float) -> Iterator[None]:
        """Add a note on how much of Kafka's CPU time the JIT compiler used inside this context."""
        share = _compiler_share(pid)
        yield
        self._notes.append(
            f"Kafka had {warm_up_s:.0f} s of warm-up. Java's compiler then took {share():.0%} of its CPU."
        )

    def _loads(self, loads: Sequence[Load], *targets: Target) -> None:
        for load in loads:
            measures = [partial(load.measure, target, self._options.scale) for target in targets]
            self.rows(load.name, load.keys, partial(one_round, measures=measures), self._options.runs)

    def rows(self, name: str, keys: Sequence[str], measure: Callable[[int], Round], count: int) -> None:
        """Measure ``count`` rounds, and print a row for each key."""
        with self._reporting(name, UNITS[keys[0]]):
            rounds = [measure(index) for index in range(count)]
            self._say(*(row(name, key, rounds) for key in keys))

    @contextlib.contextmanager
    def _reporting(self, name: str, unit: str = "") -> Iterator[None]:
        """Print an exception as a failed row, so that the comparison continues."""
        try:
            yield
        except FAILURES as error:
            traceback.print_exc()
            self.has_failed = True
            reason = " ".join(f"{type(error).__name__}: {error}".replace("|", " ").split())
            self._say(f"| {name} | {unit} | **failed:** {reason[:MAX_ERROR_CHARACTERS]} |")

    def _table(self, title: str) -> None:
        columns = f"| load | unit | WalrusMQ | Kafka {self._kafka_version} | ratio |"
        self._say("", f"### {title}", "", columns, "| --- | --- | ---: | ---: | ---: |")

    def _say(self, *lines: str) -> None:
        self.lines += lines
        print(*lines, sep="\n", flush=True)


def _compiler_share(pid: int) -> Callable[[], float]:
    """Return a function that gives the compiler's share of a JVM's CPU time since this call."""
    compiler_s, all_s = compiler_cpu_s(pid), cpu_s(pid)
    return lambda: (compiler_cpu_s(pid) - compiler_s) / (cpu_s(pid) - all_s)


def _killed_leader(index: int) -> Round:
    with local_cluster() as nodes:
        led_s, _ = pauses_s(nodes, VICTIMS["a node"], signal.SIGKILL, NODES, NODES)
    return [{"ack_pause_ms": led_s * 1000}]


def write_pages(root: Path, lines: Sequence[str]) -> None:
    """Write a run's tables into docs/reference/performance.md, and its main figures into the README."""
    headlines = dict.fromkeys(line for line in lines if line.startswith(HEADLINES))
    without_ratios = ["|".join(line.split("|")[:5]).removesuffix("|") + "|" for line in headlines]
    replace_output(root / "docs/reference/performance.md", BEGIN, lines)
    replace_output(root / "README.md", BEGIN, without_ratios)


def replace_output(page: Path, begin: str, lines: Sequence[str]) -> None:
    """Replace what a page has between the comment ``begin`` and the next `END`."""
    before, rest = page.read_text("utf-8").split(begin)
    _, after = rest.split(END, 1)
    page.write_text("\n".join([before + begin, *lines, "", END + after]), "utf-8")


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.compare", description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="rounds; the median is reported (default 3)")
    parser.add_argument(
        "--warm-up",
        type=int,
        default=6,
        help=f"the most rounds of {WARM_UP_ROUND_S:.0f} s for Java to compile the code of one load (default 6)",
    )
    parser.add_argument("--scale", type=float, default=1.0, help="shortens each run, e.g. 0.1 for a first look")
    parser.add_argument(
        "--fsync",
        choices=["never", "interval", "batch"],
        default="never",
        help="WalrusMQ's setting after the first table (default never, as in Kafka)",
    )
    parser.add_argument("--habits", action="store_true", help="measure compaction, lz4 topics and commits instead")
    parser.add_argument("--write", action="store_true", help="also update docs/reference/performance.md and the README")
    options = parser.parse_args(arguments)
    if options.runs < 1 or options.warm_up < 0 or not options.scale >= 0.001:
        parser.error("--runs must be at least 1, --warm-up at least 0, and --scale at least 0.001")
    try:
        comparison = Comparison(options, re.findall(r"kafka_[0-9.]+-([0-9.]+)\.jar", class_path())[0])
    except KafkaUnavailable as error:
        sys.exit(str(error))
    comparison.run()
    if options.write and options.habits:
        replace_output(ROOT / "docs/reference/performance.md", BEGIN_HABITS, comparison.lines)
    elif options.write:
        write_pages(ROOT, comparison.lines)
    return int(comparison.has_failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
