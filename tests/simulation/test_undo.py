"""Deletions can be undone in spite of faults, and erased ones leave nothing behind, unless a mistake is planted."""

from pathlib import Path

import pytest
from simulation.brokers.undo_world import UNDO_MISTAKES, UndoWorld, play_plot
from simulation.seeds import run_seeds
from simulation.test_brokers import process  # noqa: F401

pytestmark = pytest.mark.slow


@pytest.mark.timeout(0)
@pytest.mark.parametrize("seeds", [3, pytest.param(1_000, marks=pytest.mark.repetition)])
def test_a_restore_brings_back_all_that_was_deleted_and_erasing_leaves_nothing(process, seeds):  # noqa: F811
    outcome = process.submit(run_seeds, range(seeds), UndoWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
    assert outcome.statistics.records_read > 5 * seeds


@pytest.mark.parametrize("mistake", UNDO_MISTAKES, ids=lambda mistake: mistake.name)
def test_a_plot_fails_only_with_its_planted_mistake(process, mistake):  # noqa: F811
    assert process.submit(play_plot, mistake.plot).result() == ("", "")
    check, text = process.submit(play_plot, mistake.plot, mistake.edits).result()
    assert check == mistake.check, text
    assert f"| {mistake.name} | {check} |" in (Path(__file__).parent / "README.md").read_text()
