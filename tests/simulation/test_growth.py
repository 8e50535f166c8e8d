"""Clusters that grow, restart, lose a rack and shrink end up balanced."""

import pytest
from simulation.brokers.growth_world import GrowthWorld
from simulation.seeds import run_seeds
from simulation.test_brokers import process  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]


@pytest.mark.parametrize("seeds", [(3, 17), pytest.param(range(300), marks=pytest.mark.soak)])
def test_each_node_gets_its_share_in_all_racks_and_little_is_copied(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, seeds, GrowthWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
