"""Runs one seed or many, and says how to replay one."""

import signal
import traceback
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from simulation.statistics import Statistics
from simulation.violations import Violation
from simulation.world import Build, World

BATCH_SEEDS = 25
"""Seeds that a process runs before it reports."""
HASH_SEED = {"PYTHONHASHSEED": "0"}
"""Whole nodes keep sets of names and ids, whose order depends on this variable."""
MAX_CPU_S = 300.0
"""The limit for a seed, or for each minute of a long one. Most take seconds, and a few on slow disks two minutes."""


class Spinning(SystemExit):
    """A seed has used up its CPU time. Neither a node nor asyncio catches this kind of exception."""


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed seed, with the check that failed or the type of the exception."""

    seed: int
    check: str
    text: str
    world: type[World]
    minutes: int | None = None

    def __str__(self) -> str:
        return f"seed {self.seed}: {self.text}\nreplay it with: {replay_command(self.seed, self.world, self.minutes)}"


@dataclass(frozen=True, slots=True)
class Outcome:
    """The results of several seeds."""

    statistics: Statistics
    failures: tuple[Failure, ...]


def replay_command(seed: int, world: type[World] = World, minutes: int | None = None) -> str:
    """The command that prints a seed's trace, run from the root of the repository."""
    length = "" if minutes is None else f" --minutes {minutes}"
    return f"PYTHONPATH=tests python -m simulation{world.option}{length} --seed {seed} --trace"


@contextmanager
def cpu_limit(seconds: float) -> Iterator[None]:
    """Raise `Spinning` in whatever runs when the time is up. Virtual time can't end a loop that never waits."""

    def give_up(*_: object) -> None:
        raise Spinning(f"it is still running after {seconds:g} s of CPU time")

    before = signal.signal(signal.SIGVTALRM, give_up)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def run_seed(
    seed: int,
    *,
    build: Build | None = None,
    show: Callable[[str], None] | None = None,
    world: type[World] = World,
    minutes: int | None = None,
) -> Outcome:
    """Run one world. Any exception fails the seed, including the core's own assertions."""
    try:
        with cpu_limit(MAX_CPU_S * (minutes or 1)):
            return Outcome(world(seed, build=build, minutes=minutes, show=show).run(), ())
    except Violation as violation:
        return Outcome(Statistics(), (Failure(seed, violation.check, str(violation), world, minutes),))
    except (Exception, Spinning) as error:
        text = "".join(traceback.format_exception(error, limit=-4))
        return Outcome(Statistics(), (Failure(seed, type(error).__name__, text, world, minutes),))


def run_seeds(seeds: Iterable[int], world: type[World] = World, minutes: int | None = None) -> Outcome:
    """Run seeds one after the other."""
    total = Statistics()
    failures: list[Failure] = []
    for seed in seeds:
        outcome = run_seed(seed, world=world, minutes=minutes)
        total.add(outcome.statistics)
        failures += outcome.failures
    return Outcome(total, tuple(failures))


def run_in_processes(seeds: range, processes: int, world: type[World], minutes: int | None) -> Iterator[Outcome]:
    """Run many seeds, and yield each batch's outcome in seed order. Closing the generator stops the run."""
    size = BATCH_SEEDS if minutes is None and world is World else 1
    batches = [seeds[start : start + size] for start in range(0, len(seeds), size)]
    pool = ProcessPoolExecutor(processes)
    try:
        yield from pool.map(partial(run_seeds, world=world, minutes=minutes), batches)
    finally:
        pool.shutdown(cancel_futures=True)


def first_caught(seeds: Iterable[int], build: Build | None, world: type[World] = World) -> Failure | None:
    """The first failure among these seeds, with nodes of the given build."""
    for seed in seeds:
        failures = run_seed(seed, build=build, world=world).failures
        if failures:
            return failures[0]
    return None
