"""Nodes fail in turn and outlast each timer. The others take records whenever the manual promises a quorum."""

import pytest
from simulation.brokers.mistakes import Edit, planted
from simulation.brokers.outage_world import QUORUM, THREE_VOTE, OutageWorld
from simulation.seeds import first_caught, run_seeds
from simulation.test_brokers import process  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]

NO_RESERVE = Edit("broker.placement.voters:_with_reserve", "not reserves or ", "True or ")


@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 100), marks=pytest.mark.repetition)])
def test_records_are_taken_whenever_the_manual_promises_a_quorum(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, seeds, OutageWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)


def catch():
    with planted([NO_RESERVE]):
        return first_caught(range(20), None, OutageWorld)


def test_voters_that_shrink_without_a_gain_are_caught(process):  # noqa: F811
    failure = process.submit(catch).result()
    assert failure is not None
    assert failure.check in (QUORUM, THREE_VOTE), failure
