"""Nodes with different settings come and go, and delete only what the cluster's value allows."""

import pytest
from simulation.brokers.mistakes import Edit, planted
from simulation.brokers.settings_world import KEPT, SettingsWorld
from simulation.seeds import first_caught, run_seeds
from simulation.test_brokers import process  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]

VALUES = "broker.metadata.cluster_values"
MISTAKES = {
    "each node applies its own": Edit("broker.settings.node_settings:Settings.change", "of_cluster is None", "True"),
    "a forgotten value is dropped": Edit(f"{VALUES}:never_less", " and keeps_all_of(None, value)", ""),
    "silence counts as consent": Edit(f"{VALUES}:agreed_meaning", "len(values) == member_count and ", ""),
}
FIRST_MISTAKE, *OTHER_MISTAKES = MISTAKES


@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 300), marks=pytest.mark.repetition)])
def test_no_record_goes_before_the_clusters_value_allows_it(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, seeds, SettingsWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)


def catch(name):
    with planted([MISTAKES[name]]):
        return first_caught(range(100), None, SettingsWorld)


@pytest.mark.parametrize(
    "name", [FIRST_MISTAKE, *(pytest.param(name, marks=pytest.mark.soak) for name in OTHER_MISTAKES)]
)
def test_a_planted_mistake_deletes_records_too_soon(process, name):  # noqa: F811
    failure = process.submit(catch, name).result()
    assert failure is not None
    assert failure.check == KEPT, failure
