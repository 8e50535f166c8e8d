"""When a silent connection is pinged and when it is dropped, in virtual time."""

from collections.abc import Iterable

import pytest

from walrusmq.consensus.transport.keepalive import IDLE_PING_FACTOR, Keepalive, Verdict
from walrusmq.consensus.transport.limits import TransportTimes

SILENCE_MS = 1_000
IDLE_PING_MS = 5_000
CHECK_MS = 50


class Watched:
    """A connection that is checked on schedule unless a test says otherwise."""

    def __init__(self) -> None:
        self.now_ms = 0.0
        self.keepalive = Keepalive(SILENCE_MS, IDLE_PING_MS, CHECK_MS, 0.0)

    def verdicts(self, duration_ms: int, *, is_waiting: bool) -> Iterable[tuple[float, Verdict]]:
        """Yield the time and verdict of each check that isn't FINE."""
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.now_ms += CHECK_MS
            verdict = self.keepalive.check(self.now_ms, is_waiting=is_waiting)
            if verdict is not Verdict.FINE:
                yield self.now_ms, verdict


def test_a_peer_that_owes_a_response_is_pinged_and_then_dropped() -> None:
    verdicts = list(Watched().verdicts(SILENCE_MS, is_waiting=True))
    assert verdicts == [(SILENCE_MS / 2, Verdict.PING), (SILENCE_MS, Verdict.DEAD)]


def test_a_peer_that_answers_pings_may_take_long_over_a_request() -> None:
    watched = Watched()
    for _ in range(20):
        assert [verdict for _, verdict in watched.verdicts(SILENCE_MS - CHECK_MS, is_waiting=True)] == [Verdict.PING]
        watched.keepalive.heard()


def test_an_idle_connection_is_pinged_periodically() -> None:
    watched = Watched()
    assert list(watched.verdicts(IDLE_PING_MS, is_waiting=False)) == [(IDLE_PING_MS, Verdict.PING)]
    watched.keepalive.heard()
    assert list(watched.verdicts(IDLE_PING_MS, is_waiting=False)) == [(2 * IDLE_PING_MS, Verdict.PING)]


def test_an_idle_connection_that_does_not_answer_its_ping_is_dead() -> None:
    watched = Watched()
    assert list(watched.verdicts(IDLE_PING_MS, is_waiting=False)) == [(IDLE_PING_MS, Verdict.PING)]
    assert list(watched.verdicts(SILENCE_MS, is_waiting=True)) == [(IDLE_PING_MS + SILENCE_MS, Verdict.DEAD)]


def test_silence_from_before_a_request_does_not_count() -> None:
    watched = Watched()
    assert list(watched.verdicts(IDLE_PING_MS - CHECK_MS, is_waiting=False)) == []
    verdicts = list(watched.verdicts(SILENCE_MS - CHECK_MS, is_waiting=True))
    assert Verdict.DEAD not in [verdict for _, verdict in verdicts]


def test_a_stalled_event_loop_does_not_count_as_peer_silence() -> None:
    watched = Watched()
    watched.now_ms += 60_000
    assert watched.keepalive.check(watched.now_ms, is_waiting=True) is Verdict.FINE


def test_a_resting_connection_is_pinged_less_often() -> None:
    keepalive = Keepalive(SILENCE_MS, IDLE_PING_MS, CHECK_MS, 0.0)
    times_ms = range(CHECK_MS, 10 * IDLE_PING_MS, CHECK_MS)
    pinged_ms = next(ms for ms in times_ms if keepalive.check(ms, is_waiting=False, may_rest=True) is Verdict.PING)
    assert pinged_ms == IDLE_PING_FACTOR * IDLE_PING_MS


@pytest.mark.parametrize("asked_ms", range(0, 250, 25))
def test_few_checks_find_a_silent_peer_at_about_the_same_time(asked_ms: int) -> None:
    times = TransportTimes()
    keepalive = Keepalive(times.control_silence_ms, times.idle_ping_ms, times.check_ms, 0.0)
    now_ms = times.idle_check_ms
    while keepalive.check(now_ms, is_waiting=True) is not Verdict.DEAD:
        now_ms += times.check_ms if keepalive.is_late else times.idle_check_ms
    assert abs(now_ms - asked_ms - times.control_silence_ms) <= 3 * times.check_ms
