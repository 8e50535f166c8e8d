"""Travelling segments run through turmoil and calm, and each deliberate fault is caught by its check."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import pytest
from simulation import segment_checks as checks
from simulation import segment_faults as faulty
from simulation.seeds import first_caught, run_seed, run_seeds
from simulation.segment_faults import member_with, store_with
from simulation.segment_world import SegmentBuild, SegmentWorld

SEEDS = 12

# a crashed node leaves coroutines that never ran
pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:coroutine .* was never awaited:RuntimeWarning")]


class Fault(NamedTuple):
    """A fault, the check that catches it, and how many seeds that may take."""

    name: str
    build: SegmentBuild
    check: str
    within_seeds: int


FAULTS = (
    Fault(
        "records counted before writes stop",
        SegmentBuild(segments=member_with(store_with(faulty.CountsBeforeStopping))),
        checks.SEAL,
        5,
    ),
    Fault("lease that never expires", SegmentBuild(segments=faulty.LeaseWithoutEnd), checks.LEASE, 10),
    Fault("old leader not fenced", SegmentBuild(segments=member_with(faulty.StaysOpen)), checks.ONE_LEADER, 3),
    Fault(
        "hand-over out of order",
        SegmentBuild(segments=member_with(hand_overs=faulty.HandsOverTheLastFirst)),
        checks.HAND_OVER,
        5,
    ),
    Fault("epoch not incremented", SegmentBuild(member=faulty.MemberWithSameEpoch), checks.EPOCHS, 3),
    Fault(
        "producer state left behind", SegmentBuild(segments=member_with(faulty.ForgetsProducers)), checks.READ_ONCE, 10
    ),
)


def test_segments_travel_and_nothing_is_lost_duplicated_or_out_of_order() -> None:
    outcome = run_seeds(range(SEEDS), SegmentWorld)
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
    figures = outcome.statistics
    assert figures.moves > 5 * SEEDS
    assert figures.handed_over > 5 * SEEDS
    assert figures.records_read > 100 * SEEDS


def test_the_same_seed_gives_the_same_trace() -> None:
    first, second = SegmentWorld(0), SegmentWorld(0)
    assert first.run() == second.run()
    assert first.trace.digest() == second.trace.digest()


@pytest.mark.parametrize("fault", FAULTS, ids=[fault.name for fault in FAULTS])
def test_a_deliberate_fault_is_caught_by_the_expected_check(fault: Fault) -> None:
    failure = first_caught(range(fault.within_seeds), fault.build, SegmentWorld)
    assert failure is not None, f"{fault.name} wasn't caught in {fault.within_seeds} seeds"
    assert failure.check == fault.check, failure
    assert not run_seed(failure.seed, world=SegmentWorld).failures


def test_the_page_names_every_fault_and_its_check() -> None:
    page = (Path(__file__).parents[2] / "docs" / "simulation.md").read_text()
    for fault in FAULTS:
        assert f"| {fault.name} | {fault.check} |" in page
