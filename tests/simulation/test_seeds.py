"""Whole clusters run through turmoil and calm. Every invariant must hold at every step, for each seed."""

from contextlib import suppress

import pytest
from simulation.seeds import run_seeds
from support.seeds import seeds

pytestmark = pytest.mark.slow

QUICK_BLOCKS, SOAK_BLOCKS = 1, 50
BLOCK = 20
"""Seeds in one test."""


@pytest.mark.parametrize("block", seeds(QUICK_BLOCKS, SOAK_BLOCKS))
def test_a_cluster_keeps_its_promises_in_every_schedule(block: int) -> None:
    outcome = run_seeds(range(block * BLOCK, (block + 1) * BLOCK))
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
    figures = outcome.statistics
    # a simulator in which nothing happens finds nothing
    assert figures.acknowledged > 50 * BLOCK
    assert figures.elections > BLOCK
    assert figures.snapshots_installed > 0
    assert figures.changes > 0
    assert figures.lost_rounds > 0
    assert figures.failed_syncs > 0
    assert len(figures.faults) == 15


def test_a_seed_that_spins_fails_instead_of_hanging(monkeypatch) -> None:
    def spin(self):
        while True:
            with suppress(Exception):
                sum(range(1000))

    monkeypatch.setattr("simulation.seeds.MAX_CPU_S", 0.05)
    monkeypatch.setattr("simulation.world.World.run", spin)
    (failure,) = run_seeds([7]).failures
    assert (failure.seed, failure.check) == (7, "Spinning")
