"""Whole nodes keep their promises through turmoil and calm, and each planted mistake is caught by its check."""

import os
from collections.abc import Iterator
from concurrent.futures import Executor, ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from unittest.mock import patch
from warnings import simplefilter

import pytest
from simulation.brokers.mistakes import MISTAKES, Mistake, planted, play
from simulation.brokers.scenarios import PLANS, drops, leases
from simulation.brokers.scene import Script
from simulation.brokers.world import BrokerWorld, digest
from simulation.seeds import HASH_SEED, run_seeds
from support.seeds import one_for_each_check, seeds

SEEDS = (0, 3, 4)
"""Short seeds with random faults. A repetition runs many more."""
ATTEMPTS = 6
"""The seeds that a scenario gets to catch its mistake."""

pytestmark = pytest.mark.slow


def a_process() -> Executor:
    """A simulation replaces the operating system under the broker, so it can't run in the tests' own process."""
    process = ProcessPoolExecutor(1, get_context("spawn"), simplefilter, ("ignore", RuntimeWarning))
    with patch.dict(os.environ, HASH_SEED):
        process.submit(int).result()
    return process


@pytest.fixture(scope="module")
def process() -> Iterator[Executor]:
    with a_process() as started:
        yield started


@pytest.mark.timeout(0)
def test_promised_records_survive_the_turmoil_and_all_replicas_come_back(process: Executor) -> None:
    outcome = process.submit(run_seeds, SEEDS, BrokerWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)
    figures = outcome.statistics
    assert figures.faults.total() > 5 * len(SEEDS)
    assert figures.moves > 3 * len(SEEDS)
    assert figures.acknowledged > 50 * len(SEEDS)
    assert figures.placed_batches


@pytest.mark.repetition
@pytest.mark.timeout(0)
def test_a_thousand_seeds_pass(process: Executor) -> None:
    outcome = process.submit(run_seeds, range(1_000), BrokerWorld).result()
    assert not outcome.failures, "\n\n".join(str(failure) for failure in outcome.failures)


@pytest.mark.timeout(0)
@pytest.mark.parametrize("seed", [3, pytest.param(2, marks=pytest.mark.repetition)])
def test_a_seed_gives_the_same_trace_in_a_new_process_and_after_other_seeds(process: Executor, seed: int) -> None:
    other = process.submit(digest, 21).result()
    with a_process() as new:
        assert new.submit(digest, seed).result() == process.submit(digest, seed).result() != other


@pytest.mark.timeout(0)
def test_a_node_reads_none_of_the_real_cpu_clocks() -> None:
    """They would pace its background threads, so that a seed's run depends on how busy the machine is."""
    with a_process() as new:
        new.submit(exec, "import time; time.thread_time = time.process_time = None").result()
        outcome = new.submit(run_seeds, [3], BrokerWorld).result()
    assert not outcome.failures


@pytest.mark.parametrize("script", PLANS, ids=lambda script: script.__name__)
def test_the_broker_keeps_its_promises_in_a_scenario(process: Executor, script: Script) -> None:
    check, text = process.submit(play, script).result()
    assert not check, text


@pytest.mark.parametrize("seed", seeds(10, 500))
def test_a_second_fault_around_a_drop_breaks_no_promise(process: Executor, seed: int) -> None:
    check, text = process.submit(play, drops.a_second_fault_strikes_during_or_after_a_drop, seed=seed + 1).result()
    assert not check, text


@pytest.mark.parametrize("seed", seeds(2, 100))
def test_a_producer_that_retries_in_order_meets_no_gap_at_a_former_leader(process: Executor, seed: int) -> None:
    script = leases.the_lease_of_a_former_leader_lapses_between_two_batches
    check, text = process.submit(play, script, seed=seed + 1).result()
    assert not check, text


@pytest.mark.parametrize("mistake", one_for_each_check(MISTAKES), ids=lambda mistake: mistake.name)
def test_a_planted_mistake_is_caught_by_the_expected_check(process: Executor, mistake: Mistake) -> None:
    for seed in range(ATTEMPTS):  # some mistakes need bad timing, which any change to the broker may shift
        check, text = process.submit(play, mistake.script, mistake.edits, seed=seed).result()
        if check:
            break
    assert check == mistake.check, text


def test_every_mistake_still_fits_the_brokers_code() -> None:
    for mistake in MISTAKES:
        with planted(mistake.edits):  # it asserts that each edit has exactly one place
            assert mistake.edits


def test_the_page_names_every_mistake_and_its_check() -> None:
    page = (Path(__file__).parent / "README.md").read_text()
    for mistake in MISTAKES:
        assert f"| {mistake.name} | {mistake.check} |" in page
