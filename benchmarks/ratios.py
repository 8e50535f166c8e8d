"""How the benchmarks on drawn inputs judge and print their ratios."""

import statistics
from collections.abc import Iterable
from typing import NamedTuple

MAX_WORST = 1.0
MAX_MEDIAN = 0.4
SHOWN = 5


class Result(NamedTuple):
    """One job on one drawn input. ``ratio`` is our CPU time divided by the other library's."""

    ratio: float
    job: str
    input: str
    our_us: float


def compared(job: str, input: str, rounds: Iterable[Iterable[float]]) -> Result:
    """Each round has our seconds and theirs. Each side's least time counts."""
    our_s, their_s = map(min, zip(*rounds, strict=True))
    return Result(our_s / their_s, job, input, our_s * 1e6)


def report(results: list[Result], shown: int = SHOWN) -> int:
    """Print each job's ratios, and the worst inputs. Returns the exit status: 1 if a bar is missed."""
    ratios = [result.ratio for result in results]
    by_job: dict[str, list[float]] = {}
    for result in results:
        by_job.setdefault(result.job, []).append(result.ratio)

    for job, own in (by_job | {"all": ratios}).items():
        print(f"{job:15} median {statistics.median(own):.2f}, worst {max(own):.2f}")
    for worst in sorted(results, reverse=True)[:shown]:
        print(f"{worst.ratio:.2f}: {worst.job}, {worst.input}, {worst.our_us:.1f} µs")
    return int(max(ratios) > MAX_WORST or statistics.median(ratios) > MAX_MEDIAN)
