"""Merged segments survive outages, backups and restores, unless a mistake is planted."""

from pathlib import Path

import pytest
from simulation.brokers.merge_world import MERGE_MISTAKES, MergeWorld, play_plot
from simulation.seeds import run_seeds
from simulation.test_brokers import ATTEMPTS, process  # noqa: F401

pytestmark = pytest.mark.slow


@pytest.mark.timeout(0)
@pytest.mark.parametrize("seeds", [4, pytest.param(1_000, marks=pytest.mark.repetition)])
def test_no_key_is_lost_or_revived_and_every_epoch_keeps_its_end(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, range(seeds), MergeWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
    assert outcome.statistics.merges > 2 * seeds


@pytest.mark.parametrize("mistake", MERGE_MISTAKES, ids=lambda mistake: mistake.name)
def test_a_plot_fails_only_with_its_planted_mistake(process, mistake):  # noqa: F811
    for seed in range(ATTEMPTS):
        check, text = process.submit(play_plot, mistake.plot, mistake.edits, seed).result()
        if check:
            break
    assert check == mistake.check, text
    assert process.submit(play_plot, mistake.plot, (), seed).result() == ("", "")
    assert f"| {mistake.name} | {check} |" in (Path(__file__).parent / "README.md").read_text()
