"""However a cluster is stopped, a restore has everything or names what it lacks, unless a mistake is planted."""

from pathlib import Path

import pytest
from simulation.brokers.stop_world import LONG_DRAIN, PASSING, QUICK_SEEDS, STOP_MISTAKES, Stops, StopWorld, play_stops
from simulation.seeds import run_seeds
from simulation.test_brokers import process  # noqa: F401

pytestmark = pytest.mark.slow


@pytest.mark.timeout(0)
@pytest.mark.parametrize("seeds", [QUICK_SEEDS, pytest.param(500, marks=pytest.mark.repetition)])
def test_a_clean_stop_leaves_everything_safe(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, range(seeds), StopWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
    assert outcome.statistics.records_read > 5 * seeds


@pytest.mark.parametrize("trouble", PASSING)
def test_a_store_that_is_throttled_gone_or_slow_gets_the_stops_time(process, trouble):  # noqa: F811
    stops = Stops((1, 2, 3), (0, 0), trouble=trouble, given=LONG_DRAIN)
    assert process.submit(play_stops, stops).result() == ("", "")


@pytest.mark.parametrize("mistake", STOP_MISTAKES, ids=lambda mistake: mistake.name)
def test_stops_fail_only_with_their_planted_mistake(process, mistake):  # noqa: F811
    assert process.submit(play_stops, mistake.stops).result() == ("", "")
    check, text = process.submit(play_stops, mistake.stops, (mistake.edit,)).result()
    assert check == mistake.check, text
    assert f"| {mistake.name} | {check} |" in (Path(__file__).parent / "README.md").read_text()
