"""How many inputs a crash test sends, which of them count as overtaken, and when its random kills come."""

from collections import Counter

import pytest

from walrusmq.testing.crashes.crash_test import Schedule, find_delay_s
from walrusmq.testing.crashes.inputs import MIN_BACKLOG, Inputs, whole_batches
from walrusmq.testing.crashes.status import Position


def test_only_a_newer_result_in_its_own_partition_overtakes_an_input():
    inputs = Inputs()
    inputs.add([Position(0, 0), Position(0, 1)])
    inputs.begin_run(now_s=0)
    inputs.add([Position(1, 0), Position(0, 2)])

    inputs.update(Counter([2, 3]), now_s=1)
    assert inputs.overtaken_by(1) == set()

    inputs.update(Counter([2, 3, 4]), now_s=2)
    assert inputs.overtaken_by(1) == set()
    assert inputs.overtaken_by(2) == {1}


def test_a_service_that_waits_for_a_full_batch_gets_one_and_the_next_at_once():
    inputs = Inputs()
    inputs.begin_run(now_s=0)
    assert inputs.shortfall(now_s=0) == MIN_BACKLOG
    assert inputs.shortfall(now_s=16) >= 500

    inputs.add(Position(0, offset) for offset in range(500))
    inputs.update(Counter(range(1, 501)), now_s=16)
    assert inputs.shortfall(now_s=16) == 500


def after(*runs):
    """Each run has the times at which results came, each with their number. All inputs have their results."""
    inputs = Inputs()
    for number, run in enumerate(runs):
        inputs.begin_run(now_s=100 * number)
        for at_s, count in run:
            inputs.add([Position(0, 0)] * count)
            inputs.update(Counter(inputs.positions.keys()), 100 * number + at_s)
    return inputs


@pytest.mark.parametrize(
    ("run", "now_s", "usual", "fitted", "without_extra"),
    [
        ([], 0, 16, 4, 4),
        ([], 3, 36, 24, 24),
        ([], 99, 5000, 5000, 5000),
        ([(0.25, 10), (0.5, 10)], 0.5, 36, 32, 12),
        ([(0.25, 10), (0.75, 10)], 0.75, 28, 16, 8),
        ([(0.5, 200)], 0.5, 116, 116, 16),
        ([(1, 200)], 2, 20, 20, 20),
        ([(1.25, 200), (3, 8)], 3, 200, 200, 200),
    ],
)
def test_the_backlog_follows_the_services_speed_its_bulk_writes_and_its_silence(
    run, now_s, usual, fitted, without_extra
):
    inputs = after(run)
    counts = [inputs.shortfall(now_s)]
    for change in (inputs.fit_backlog, inputs.drop_extra_backlog):
        change()
        counts.append(inputs.shortfall(now_s))
    assert counts == [usual, fitted, without_extra]


def test_the_usual_pause_is_the_median_of_the_longest_in_each_run_with_results():
    runs = [[(1, 1), (4, 1), (5, 1)], [], [(9, 1)], [(2, 1), (3, 0), (6, 1)]]
    assert [after(*runs[:count]).result_pause_s for count in range(5)] == [0, 3, 3, 6, 4]

    inputs = after([(1, 1)])
    inputs.update(Counter([1, 1]), now_s=3)
    assert (inputs.result_pause_s, inputs.repeated()) == (2, {1})


def test_inputs_go_round_in_batches_and_only_those_of_this_run_in_read_partitions_are_its_backlog():
    inputs = Inputs()
    inputs.unread_partitions = {2}
    inputs.add([Position(3, 0)] * 2)
    assert inputs.plan(7, [5, 6]) == {3: 5, 4: 5, 5: 6, 6: 6, 7: 6, 8: 6, 9: 5}

    inputs.begin_run(now_s=0)
    inputs.add(Position(partition, 0) for partition in (1, 0, 0, 0, 2))
    assert (inputs.count_backlog(), inputs.partitions_of_run()) == (4, {0, 1})

    inputs.update(Counter([1, 3, 5]), now_s=1)
    assert (inputs.count_backlog(), inputs.missing_from_earlier_runs(), inputs.newest_results) == (1, {2}, {1: 3, 0: 5})

    inputs.update(Counter([1, 3, 4, 5]), now_s=2)
    assert (inputs.newest_results[0], [whole_batches(count) for count in (-9, 0, 1, 4, 5)]) == (5, [0, 0, 4, 4, 8])


def test_a_result_has_vanished_only_while_a_run_that_has_results_lacks_it():
    inputs = after([(1, 3)])
    for now_s, results, vanished in [(2, [2, 3], {1}), (3, [3], {1}), (4, [1, 3], set())]:
        inputs.update(Counter(results), now_s)
        assert inputs.vanished_by(2) == vanished

    assert inputs.overtaken_by(9) == inputs.vanished_by(9) == {2}
    inputs.begin_run(now_s=5)
    assert inputs.overtaken_by(9) == set()

    inputs.update(Counter(), now_s=6)
    assert inputs.vanished_by(9) == set()


def test_a_seed_gives_a_moment_in_each_part_of_the_cycle_in_any_order():
    shares = Schedule(7).draw_shares(10)
    assert shares == Schedule(7).draw_shares(10) != sorted(shares)
    assert sorted(int(10 * share) for share in shares) == list(range(10))
    assert [find_delay_s(0.5, pause_s) for pause_s in (0, 0.5, 5)] == [0.15, 0.5, 3]
