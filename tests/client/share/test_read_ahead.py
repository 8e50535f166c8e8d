"""When a share consumer fetches more jobs than its program waits for."""

import random

import pytest
from support.seeds import seeds

from walrusmq.client.share.read_ahead import MAX_AHEAD, MAX_PAUSE_S, MIN_QUICK_JOBS, QUICK_S, ReadAhead

QUICK_JOB_S = QUICK_S / 50


def plans(job_s, fetches, read_ahead=None):
    """How far each fetch reads ahead, if each job takes ``job_s()``."""
    read_ahead = read_ahead or ReadAhead()
    found = []
    for _ in range(fetches):
        found.append(read_ahead.plan())
        for _ in range(1 + found[-1]):
            read_ahead.note(1, job_s())
    return found


def test_a_quick_program_reads_ahead_after_a_while_and_then_doubles():
    assert plans(lambda: QUICK_JOB_S, MIN_QUICK_JOBS + 6) == [0] * MIN_QUICK_JOBS + [8, 17, 35, 71, 143, MAX_AHEAD]


@pytest.mark.parametrize("seed", seeds(3, 50))
def test_a_quick_program_reads_ahead_on_a_machine_that_keeps_pausing_it(seed):
    rng = random.Random(seed)
    found = plans(lambda: QUICK_JOB_S + (0.004 if rng.random() < 0.1 else 0), 100)
    assert found[30:] == [MAX_AHEAD] * 70


@pytest.mark.parametrize("job_s", [1.01 * QUICK_S, 5 * QUICK_S, 60])
def test_a_slow_program_never_reads_ahead(job_s):
    assert not any(plans(lambda: job_s, 1000))


def test_a_program_with_a_long_job_now_and_then_never_reads_ahead():
    times = iter(([2 * MAX_PAUSE_S] + [QUICK_JOB_S] * (MIN_QUICK_JOBS - 1)) * 10)
    assert not any(plans(times.__next__, 10 * MIN_QUICK_JOBS))


def test_a_program_that_becomes_slow_stops_with_the_next_fetch_and_can_begin_again():
    read_ahead = ReadAhead()
    plans(lambda: QUICK_JOB_S, 50, read_ahead)

    assert plans(lambda: 2 * QUICK_S, 3, read_ahead) == [MAX_AHEAD, 0, 0]
    assert plans(lambda: QUICK_JOB_S, MIN_QUICK_JOBS + 1, read_ahead)[-1] == MIN_QUICK_JOBS


def test_a_failed_job_ends_the_reading_ahead():
    read_ahead = ReadAhead()
    plans(lambda: QUICK_JOB_S, 50, read_ahead)
    read_ahead.stop()
    assert read_ahead.plan() == 0
