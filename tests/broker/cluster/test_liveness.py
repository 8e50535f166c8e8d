"""Sessions in virtual time: a session never lasts longer for the node than it does for the controller."""

from hypothesis import given
from hypothesis import strategies as st

from walrusmq.broker.cluster.liveness import MAX_WAITING, NEVER_S, Dead, NodeSession, Refusal, SessionWatch

LEASE_S = 3.0
MARGIN_S = 0.5
DEAD_AFTER_S = LEASE_S + MARGIN_S
INCARNATION = 10


def registered_session() -> NodeSession:
    session = NodeSession(LEASE_S)
    session.registered(INCARNATION, NEVER_S)
    return session


def answers(watch: SessionWatch, round_began_s: float) -> dict[object, Refusal | None]:
    return {waiting.answer_to: refusal for waiting, refusal in watch.confirmed(round_began_s)}


def watch_of(*nodes: int, elected_s: float = 0.0) -> SessionWatch:
    watch = SessionWatch(LEASE_S, MARGIN_S)
    for node in nodes:
        watch.registered(node, INCARNATION, 0.0)
    watch.elected(elected_s)
    return watch


def test_a_session_starts_on_the_first_response_and_counts_from_the_send_time() -> None:
    session = registered_session()
    assert not session.is_valid(0.0)
    beat = session.beat(1.0)
    session.answered(beat)
    assert session.is_valid(3.9)
    assert not session.is_valid(4.0)
    assert (session.left_s(1.5), session.left_s(9.0)) == (2.5, 0.0)


def test_a_registration_starts_a_session_from_the_time_of_the_request() -> None:
    session = NodeSession(LEASE_S)
    session.registered(INCARNATION, asked_s=1.0)
    assert session.is_valid(3.9)
    assert not session.is_valid(4.0)


def test_a_late_response_does_not_shorten_the_session() -> None:
    session = registered_session()
    first, second = session.beat(1.0), session.beat(2.0)
    session.answered(second)
    session.answered(first)
    assert session.valid_until_s == 5.0


def test_a_response_to_an_earlier_incarnation_is_ignored() -> None:
    session = registered_session()
    beat = session.beat(1.0)
    session.registered(INCARNATION + 1, NEVER_S)
    session.answered(beat)
    assert not session.is_valid(1.1)


def test_ending_an_incarnation_only_ends_its_own_session() -> None:
    session = registered_session()
    session.answered(session.beat(1.0))
    assert not session.ended(INCARNATION - 1)
    assert session.is_valid(1.1)
    assert session.ended(INCARNATION)
    assert not session.is_valid(1.1)


def test_only_a_round_that_started_after_a_heartbeat_confirms_it() -> None:
    watch = watch_of(1)
    assert watch.heard(1, INCARNATION, 5.0, "first") is None
    assert watch.heard(1, INCARNATION, 5.2, "second") is None
    assert watch.confirmed(4.9) == []
    assert answers(watch, 5.1) == {"first": None}
    assert answers(watch, 5.2) == {"second": None}
    assert not watch.has_waiting


def test_invalid_heartbeats_are_rejected() -> None:
    watch = watch_of(1)
    assert watch.heard(2, INCARNATION, 1.0, None) is Refusal.NOT_REGISTERED
    assert watch.heard(1, INCARNATION - 1, 1.0, None) is Refusal.STALE_INCARNATION
    watch.deposed()
    assert watch.heard(1, INCARNATION, 1.0, None) is Refusal.NOT_CONTROLLER


def test_waiting_heartbeats_are_bounded() -> None:
    watch = watch_of(1)
    assert all(watch.heard(1, INCARNATION, 1.0, None) is None for _ in range(MAX_WAITING))
    assert watch.heard(1, INCARNATION, 1.0, None) is Refusal.TOO_MANY


def test_only_a_silent_node_is_declared_dead_and_only_once() -> None:
    watch = watch_of(1, 2)
    watch.heard(2, INCARNATION, 3.0, None)
    assert watch.tick(DEAD_AFTER_S - 0.01) == []
    assert watch.tick(DEAD_AFTER_S) == [Dead(1, INCARNATION)]
    assert watch.tick(DEAD_AFTER_S + 1) == []
    assert watch.tick(3.0 + DEAD_AFTER_S) == [Dead(2, INCARNATION)]


def test_heartbeats_are_not_confirmed_while_a_node_is_being_declared_dead() -> None:
    watch = watch_of(1)
    assert watch.heard(1, INCARNATION, 0.5, "waits") is None
    assert watch.tick(0.5 + DEAD_AFTER_S) == [Dead(1, INCARNATION)]
    assert answers(watch, 9.0) == {"waits": Refusal.STALE_INCARNATION}
    assert watch.heard(1, INCARNATION, 9.0, None) is Refusal.STALE_INCARNATION
    watch.not_ended(Dead(1, INCARNATION))
    assert watch.heard(1, INCARNATION, 9.1, "again") is None
    assert answers(watch, 9.1) == {"again": None}


def test_waiting_heartbeats_are_answered_however_their_sessions_end() -> None:
    watch = watch_of(1, 2, 3, 4)
    for node_id in (1, 2, 3, 4):
        watch.heard(node_id, INCARNATION, 0.5, node_id)
    watch.ended(1, INCARNATION)
    watch.removed(2)
    watch.registered(3, INCARNATION + 1, 0.6)
    gone = Refusal.NOT_REGISTERED
    assert answers(watch, 0.7) == {1: gone, 2: gone, 3: Refusal.STALE_INCARNATION, 4: None}


def test_a_new_controller_gives_every_node_a_full_session() -> None:
    watch = watch_of(1)
    watch.deposed()
    assert watch.tick(100.0) == []
    watch.elected(100.0)
    assert watch.tick(100.0 + DEAD_AFTER_S - 0.01) == []
    assert watch.tick(100.0 + DEAD_AFTER_S) == [Dead(1, INCARNATION)]


def test_a_deposed_controller_confirms_no_heartbeats() -> None:
    watch = watch_of(1)
    watch.heard(1, INCARNATION, 1.0, "waits")
    assert [waiting.answer_to for waiting in watch.deposed()] == ["waits"]
    watch.elected(2.0)
    assert watch.confirmed(3.0) == []


def test_a_restarted_node_is_unaffected_by_the_end_of_its_previous_incarnation() -> None:
    watch = watch_of(1)
    watch.registered(1, INCARNATION + 5, 3.4)
    watch.ended(1, INCARNATION)
    assert watch.tick(DEAD_AFTER_S) == []
    assert watch.heard(1, INCARNATION, 4.0, None) is Refusal.STALE_INCARNATION
    assert watch.tick(3.4 + DEAD_AFTER_S) == [Dead(1, INCARNATION + 5)]
    watch.ended(1, INCARNATION + 5)
    assert watch.heard(1, INCARNATION + 5, 9.0, None) is Refusal.NOT_REGISTERED


def test_a_snapshot_replaces_all_sessions() -> None:
    watch = watch_of(1, 2)
    watch.restore([(2, 20), (3, 30)], 1.0)
    assert watch.heard(1, INCARNATION, 1.0, None) is Refusal.NOT_REGISTERED
    assert watch.tick(1.0 + DEAD_AFTER_S) == [Dead(2, 20), Dead(3, 30)]


DRIFT = MARGIN_S / DEAD_AFTER_S * 0.9
"""Leases only work if the clocks drift apart by less than the margin during a session."""


@given(
    rate=st.floats(1 - DRIFT / 2, 1 + DRIFT / 2),
    other_rate=st.floats(1 - DRIFT / 2, 1 + DRIFT / 2),
    beats=st.lists(
        st.tuples(st.floats(0.05, 0.5), st.floats(0.0, 2.0), st.floats(0.0, 2.0), st.booleans(), st.booleans()),
        min_size=1,
        max_size=40,
    ),
    changes_at=st.lists(st.floats(0.5, 15.0), max_size=3).map(sorted),
)
def test_a_session_is_never_valid_after_the_node_is_declared_dead(
    rate: float,
    other_rate: float,
    beats: list[tuple[float, float, float, bool, bool]],
    changes_at: list[float],
) -> None:
    """Heartbeats and responses get lost or delayed, controllers change, and clocks drift.

    A round is only assumed to start after the heartbeat arrives and to end before the next election.
    """
    session = registered_session()
    elections = [0.0, *changes_at]
    watches = []
    for elected in elections:
        watch = SessionWatch(LEASE_S, MARGIN_S)
        watch.registered(1, INCARNATION, 0.0)
        watch.elected(elected * other_rate)
        watches.append(watch)
    events: list[tuple[float, int, str]] = []
    now = 0.0
    for number, (gap, there, back, is_lost, answer_is_lost) in enumerate(beats):
        now += gap
        events.append((now, number, "send"))
        if not is_lost:
            events.append((now + there, number, "hear"))
            if not answer_is_lost:
                events.append((now + there + back, number, "answer"))
    events += [(tick * 0.1, len(beats), "tick") for tick in range(int((now + 2 * DEAD_AFTER_S) * 10))]
    sent = {}
    heard_by: dict[int, int] = {}
    for at, number, kind in sorted(events):
        controller = max(index for index, elected in enumerate(elections) if elected <= at)
        if kind == "send":
            sent[number] = session.beat(at * rate)
        elif kind == "hear":
            if watches[controller].heard(1, INCARNATION, at * other_rate, number) is None:
                heard_by[number] = controller
        elif kind == "answer" and heard_by.get(number) == controller:
            for each, refusal in answers(watches[controller], at * other_rate).items():
                if refusal is None:
                    session.answered(sent[each])
        dead = watches[controller].tick(at * other_rate)
        if dead:
            assert not session.is_valid(at * rate)
            return


def test_the_last_heartbeat_time_is_kept_until_the_node_is_removed() -> None:
    watch = watch_of(1, 2)
    watch.heard(1, INCARNATION, 1.0, "a")
    watch.heard(2, INCARNATION, 2.0, "b")
    assert watch.heard(2, INCARNATION - 1, 9.0, "c") is Refusal.STALE_INCARNATION
    watch.ended(2, INCARNATION)
    assert watch.heard_s() == {1: 1.0, 2: 2.0}
    watch.removed(2)
    assert watch.heard_s() == {1: 1.0}
    assert watch.heard(2, INCARNATION, 3.0, "d") is Refusal.NOT_REGISTERED
    watch.registered(3, INCARNATION, 4.0)
    assert watch.heard_s() == {1: 1.0, 3: 4.0}


def test_a_deposed_controller_forgets_all_heartbeat_times() -> None:
    watch = watch_of(1)
    watch.heard(1, INCARNATION, 1.0, "a")
    watch.deposed()
    assert watch.heard_s() == {}
