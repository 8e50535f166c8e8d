"""The simulator's command line: run one seed with its trace, or many with statistics."""

import argparse
import logging
import os
import shlex
import signal
import sys
import time
import warnings

from simulation.brokers.growth_world import GrowthWorld
from simulation.brokers.merge_world import MergeWorld
from simulation.brokers.mistakes import MISTAKES, planted
from simulation.brokers.outage_world import OutageWorld
from simulation.brokers.settings_world import SettingsWorld
from simulation.brokers.stop_world import StopWorld
from simulation.brokers.store_world import StoreWorld
from simulation.brokers.undo_world import UndoWorld
from simulation.brokers.world import BrokerWorld
from simulation.programs.world import ProgramWorld
from simulation.seeds import HASH_SEED, Outcome, first_caught, run_in_processes, run_seed
from simulation.statistics import US_PER_HOUR, Statistics
from simulation.world import World

PROGRESS_S = 10
BY_NAME = {mistake.name: mistake for mistake in MISTAKES}


def main() -> int:
    """Run the command. Return 1 if any seed fails."""
    parser = argparse.ArgumentParser(prog="simulation", description="Whole clusters in virtual time, drawn from seeds.")
    parser.add_argument("--seed", type=int, help="run this one alone")
    parser.add_argument("--brokers", action="store_true", help="whole nodes, with records and their replicas")
    parser.add_argument("--mistake", choices=BY_NAME, metavar="NAME", help="plant it, and stop at the first failure")
    parser.add_argument("--store", action="store_true", help="clusters that share a bucket: clones and restores")
    parser.add_argument("--undo", action="store_true", help="topics that are deleted, purged, restored and erased")
    parser.add_argument("--stops", action="store_true", help="whole clusters that stop cleanly, and are restored")
    parser.add_argument("--merges", action="store_true", help="merged segments, with outages, backups and restores")
    parser.add_argument("--growth", action="store_true", help="four to nine nodes in racks, which come and go")
    parser.add_argument("--outages", action="store_true", help="nodes that fail in turn, and outlast each timer")
    parser.add_argument("--settings", action="store_true", help="nodes with different retentions, which come and go")
    parser.add_argument("--programs", action="store_true", help="our clients in programs that block, hang and stop")
    parser.add_argument("--minutes", type=int, help="how long the faults last (default: some seconds)")
    parser.add_argument("--trace", action="store_true", help="show what happens in it, line by line")
    parser.add_argument("--seeds", type=int, default=1_000, help="how many to run (default: %(default)s)")
    parser.add_argument("--first", type=int, default=0, help="the first of them (default: %(default)s)")
    parser.add_argument("--processes", type=int, default=os.process_cpu_count() or 1, help="default: one for each core")
    arguments = parser.parse_args()
    arguments.brokers |= arguments.mistake is not None
    world = StoreWorld if arguments.store else BrokerWorld if arguments.brokers else World
    world = MergeWorld if arguments.merges else world
    world = UndoWorld if arguments.undo else world
    world = StopWorld if arguments.stops else world
    world = GrowthWorld if arguments.growth else world
    world = OutageWorld if arguments.outages else world
    world = SettingsWorld if arguments.settings else world
    world = ProgramWorld if arguments.programs else world
    if world is World:
        logging.disable()  # the broker would log a lot about the injected faults
    elif not HASH_SEED.items() <= os.environ.items():
        os.execve(sys.executable, sys.orig_argv, os.environ | HASH_SEED)
    warnings.simplefilter("ignore", RuntimeWarning)  # a crashed node leaves coroutines that never ran
    seeds = range(arguments.first, arguments.first + arguments.seeds)
    with planted(BY_NAME[arguments.mistake].edits if arguments.mistake else ()):
        if arguments.seed is not None:
            return run_one(arguments.seed, world, arguments.minutes, with_trace=arguments.trace)
        if arguments.mistake:
            return run_until_caught(seeds, world, arguments.mistake)
    return run_many(seeds, arguments.processes, world, arguments.minutes)


def run_until_caught(seeds: range, world: type[World], mistake: str) -> int:
    """Run seeds until one fails. Return 1 if one does."""
    failure = first_caught(seeds, None, world)
    print(f"no seed catches it of {len(seeds)}" if failure is None else f"{failure} --mistake {shlex.quote(mistake)}")
    return 0 if failure is None else 1


def run_one(seed: int, world: type[World], minutes: int | None, *, with_trace: bool) -> int:
    """Run one seed and report the result."""
    outcome = run_seed(seed, show=print if with_trace else None, world=world, minutes=minutes)
    for failure in outcome.failures:
        print(failure)
    if not outcome.failures:
        print("\n".join(outcome.statistics.lines()))
    return 1 if outcome.failures else 0


def run_many(seeds: range, processes: int, world: type[World], minutes: int | None) -> int:
    """Run seeds and print failures as they occur. When done or interrupted, print statistics for those that passed."""
    progress = Progress(len(seeds))
    try:
        for outcome in run_in_processes(seeds, processes, world, minutes):
            progress.add(outcome)
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
    progress.print_figures(processes)
    return 1 if progress.failed else 0


class Progress:
    """The progress of a run of many seeds."""

    def __init__(self, seeds: int) -> None:
        self.failed = 0
        self._seeds = seeds
        self._total = Statistics()
        self._began_s = self._shown_s = time.monotonic()

    def add(self, outcome: Outcome) -> None:
        """Count a finished batch of seeds."""
        self._total.add(outcome.statistics)
        self.failed += len(outcome.failures)
        for failure in outcome.failures:
            print(failure, flush=True)
        if time.monotonic() - self._shown_s > PROGRESS_S:
            self._shown_s = time.monotonic()
            print(f"{self._total.worlds} of {self._seeds} seeds passed, {self.failed} failed", file=sys.stderr)

    def print_figures(self, processes: int) -> None:
        """Print the statistics."""
        took_s = time.monotonic() - self._began_s
        print("\n".join(self._total.lines()))
        print(f"{'seeds failed':<28} {self.failed:,}")
        print(f"{'seconds':<28} {took_s:,.0f} on {processes} processes")
        print(f"{'seeds a second':<28} {(self._total.worlds + self.failed) / took_s:,.1f}")
        print(f"{'virtual hours an hour':<28} {self._total.virtual_us / US_PER_HOUR / (took_s / 3_600):,.0f}")


if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # long traces get piped into head or less
    sys.exit(main())
