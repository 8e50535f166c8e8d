"""When a voter campaigns: at a random time, or in its turn after a leader's crash."""

from random import Random

import pytest

from walrusmq.consensus.metadata_log import alone
from walrusmq.consensus.raft.election_timer import ElectionTimer

CONFIG = alone()
NOW_S = 100


@pytest.mark.parametrize(("is_idle", "shortest_s"), [(False, 0.6), (True, 0.9)])
def test_timeouts_spread_over_their_whole_range(is_idle, shortest_s):
    timer = ElectionTimer(CONFIG, Random(1))
    timeouts = []
    for _ in range(500):
        timer.restart(NOW_S, is_idle=is_idle)
        timeouts.append(timer.due_s - NOW_S)

    assert (min(timeouts), max(timeouts)) == pytest.approx((shortest_s, 1.2), abs=0.01)


@pytest.mark.parametrize(
    ("place", "count", "turns_ms"),
    [(0, 3, [0, 150, 300, 450]), (2, 3, [100, 250, 400, 550]), (1, 2, [0, 100, 200, 300]), (3, 4, [150, 350, 550])],
)
def test_after_a_crash_voters_take_turns_until_the_shortest_timeout(place, count, turns_ms):
    timer = ElectionTimer(CONFIG, Random(1))
    assert not timer.is_staggered(0)

    timer.stagger(place, count, NOW_S)
    for turn_ms in turns_ms:
        assert timer.due_s == pytest.approx(NOW_S + turn_ms / 1000)
        timer.postpone(timer.due_s)

    timer.postpone(NOW_S + CONFIG.election_min_s)
    assert timer.due_s >= NOW_S + 2 * CONFIG.election_min_s
    assert not timer.is_staggered(NOW_S)
