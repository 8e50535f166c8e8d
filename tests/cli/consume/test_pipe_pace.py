"""A slow worker holds few lines, and no other reader is slowed down."""

import pytest

from walrusmq.cli.consume.pipe_pace import MAX_LINES, PipePace


def sizes(wait_s):
    """``wait_s`` gets the numbers of lines of this write and of the one before."""
    pace, written = PipePace(), [0]
    for _ in range(40):
        written.append(pace.lines)
        pace.note(written[-1], wait_s(written[-1], written[-2]))
    return written


@pytest.mark.parametrize(("job_s", "most"), [(0.1, 32), (0.5, 8), (30, 4)])
@pytest.mark.parametrize("is_buffered", [False, True])
def test_a_worker_gets_few_lines_at_a_time(job_s, most, is_buffered):
    assert max(sizes(lambda lines, before: job_s * (before if is_buffered else lines))) <= most


@pytest.mark.parametrize("wait_s", [0.0001, 0.5, 10])
def test_a_reader_that_takes_any_number_of_lines_in_the_same_time_gets_many(wait_s):
    assert sizes(lambda *_: wait_s)[-1] == MAX_LINES


def test_a_quiet_topic_doesnt_prove_that_the_reader_is_fast():
    pace = PipePace()
    for _ in range(100):
        pace.note(1, 0.0001)
    assert pace.lines == 2
