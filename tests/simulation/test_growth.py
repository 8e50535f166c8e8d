"""Clusters that grow, restart, lose a rack and shrink end up balanced."""

import pytest
from simulation.brokers.growth_world import AS_SAFE, BALANCED, FEW_COPIES, HEIR, GrowthWorld
from simulation.brokers.mistakes import Edit, planted
from simulation.seeds import first_caught, run_seeds
from simulation.test_brokers import process  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]

SEEDS = (0, 3, 17, 19, *range(20, 100))
FIRST_SEEDS = {
    "a move ignores the racks": 74,
    "a plan ignores what nodes hold": 17,
    "all moves cost the same": 3,
    "open segments have no size": 5,
    "leading takes space": 17,
}
"""These have caught the mistakes. Any change to the broker may shift that."""
SAFETY = "broker.placement.safety:Safety"
LOADS = "broker.placement.replica_loads"
MISTAKES = {
    "a move ignores the racks": (
        AS_SAFE,
        Edit(f"{SAFETY}.amend", "holders = list(new)", "return list(new)"),
        Edit(f"{SAFETY}.allows", "before = self._live(old)", "return True"),
        Edit("broker.placement.holders:wanted_holders", "if is_settled and", "if not required and is_settled and"),
    ),
    "a plan ignores what nodes hold": (
        HEIR,
        Edit("broker.placement.holdings:Holdings.emptiest_first", "sorted(node_ids, key=rank)", "sorted(node_ids)"),
        Edit("broker.placement.relief:plan_inheritance", "return moves", "return []"),
    ),
    "all moves cost the same": (
        FEW_COPIES,
        Edit(f"{LOADS}:_cost", "partition.size_bytes + partition.leader_bytes", "0"),
        Edit(f"{LOADS}:ReplicaLoads._is_worth_its_cost", "partition.size_bytes <= SMALL_BYTES", "True"),
    ),
    "open segments have no size": (
        FEW_COPIES,
        Edit("broker.placement.pools:_measure", "1 + assignment.open_bytes", "1"),
    ),
    "leading takes space": (
        BALANCED,
        Edit(f"{LOADS}:ReplicaLoads.__init__", "disks.has_room(node_id)", "disks.has_room(node_id, 1)"),
    ),
}


@pytest.mark.parametrize("seeds", [(3, 17), pytest.param(range(300), marks=pytest.mark.repetition)])
def test_each_node_gets_its_share_in_all_racks_and_little_is_copied(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, seeds, GrowthWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)


def catch(edits, first_seed):
    with planted(edits):
        return first_caught((first_seed, *SEEDS), None, GrowthWorld)


@pytest.mark.parametrize("name", MISTAKES)
def test_a_planted_mistake_of_the_balancer_is_caught_by_the_expected_check(process, name):  # noqa: F811
    check, *edits = MISTAKES[name]
    failure = process.submit(catch, edits, FIRST_SEEDS[name]).result()
    assert failure is not None
    assert failure.check == check, failure


def test_every_mistake_still_fits_the_balancers_code():
    for _, *edits in MISTAKES.values():
        with planted(edits):  # it asserts that each edit has exactly one place
            assert edits
