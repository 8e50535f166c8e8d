from walrusmq.broker.replication.rejoins import FORGIVEN_S, Rejoins


def backoff_s(rejoins: Rejoins, now_s: int) -> int:
    rejoins.record_failure(2, now_s)
    return next(seconds for seconds in range(1000) if not rejoins.backing_off(now_s + seconds))


def test_the_backoff_doubles_with_each_failure_up_to_a_limit_and_is_forgiven_in_time() -> None:
    rejoins, now_s, backoffs = Rejoins(lambda: 10.0), 0, []
    for _ in range(7):
        backoffs.append(backoff_s(rejoins, now_s))
        now_s += backoffs[-1]
    assert backoffs == [10, 20, 40, 80, 160, 320, 320]
    assert backoff_s(rejoins, now_s + int(FORGIVEN_S) + 1) == 10


def test_the_failures_of_many_partitions_count_as_one() -> None:
    rejoins = Rejoins(lambda: 10.0)
    assert {backoff_s(rejoins, 0) for _ in range(5)} == {10}


def test_a_node_that_has_started_may_be_chosen_but_causes_no_rollover_yet() -> None:
    rejoins = Rejoins(lambda: 10.0)
    rejoins.record_failure(2, 0.0)
    rejoins.record_start(2, 1.0)
    assert (rejoins.backing_off(2.0), rejoins.unproven(10.5), rejoins.unproven(11.0)) == (set(), {2}, set())


def test_failures_before_and_right_after_a_restart_do_not_delay_the_return() -> None:
    rejoins = Rejoins(lambda: 10.0)
    for now_s in (0, 10, 30):
        rejoins.record_failure(2, now_s)
    rejoins.record_start(2, 31.0)
    assert backoff_s(rejoins, 35) == 6
    assert backoff_s(rejoins, 50) == 10


def test_a_node_that_has_timed_out_gets_that_much_more_time_during_its_backoff():
    rejoins = Rejoins(lambda: 10.0)
    rejoins.record_failure(2, 100)
    rejoins.timed_out(2, 2.0)
    assert [rejoins.extra_s(2, 109), rejoins.extra_s(3, 109), rejoins.extra_s(2, 111)] == [2, 0, 0]
