"""The leader's view of a member's progress, under any sequence of responses."""

from hypothesis import given
from hypothesis import strategies as st

from walrusmq.consensus.raft.progress import MAX_IN_FLIGHT_BYTES, MAX_IN_FLIGHT_MESSAGES, PeerProgress, Stage

index = st.integers(0, 40)
event = st.one_of(
    st.tuples(st.just("send"), st.integers(0, 5), st.integers(0, MAX_IN_FLIGHT_BYTES)),
    st.tuples(st.just("match"), index, st.just(0)),
    st.tuples(st.just("refuse"), index, index),
    st.tuples(st.just("lose"), st.just(0), st.just(0)),
    st.tuples(st.just("snapshot"), index, st.just(0)),
)


@given(st.lists(event, max_size=60))
def test_the_match_index_never_decreases_and_stays_below_the_next_index(events: list[tuple[str, int, int]]) -> None:
    progress = PeerProgress(next_index=20, now_s=0.0)
    for what, first, second in events:
        matched = progress.match_index
        if what == "send" and progress.may_send():
            progress.record_send(progress.next_index - 1 + first, second, 1)
        elif what == "match":
            assert progress.record_match(first) == (progress.match_index > matched)
        elif what == "refuse":
            progress.record_refusal(first, second)
        elif what == "lose":
            progress.record_loss()
        elif what == "snapshot":
            progress.needs_snapshot(first)
        assert progress.match_index >= matched
        assert progress.next_index > progress.match_index


@given(st.lists(st.integers(0, MAX_IN_FLIGHT_BYTES), min_size=1, max_size=200))
def test_the_window_is_bounded_and_answers_open_it_again(sizes: list[int]) -> None:
    progress = PeerProgress(next_index=1, now_s=0.0)
    progress.record_match(0)
    assert progress.stage is Stage.REPLICATE
    sent: list[int] = []
    for size in sizes:
        if not progress.may_send():
            break
        assert len(sent) < MAX_IN_FLIGHT_MESSAGES
        assert sum(sent) < MAX_IN_FLIGHT_BYTES
        progress.record_send(progress.next_index, size, 1)
        sent.append(size)
    is_full = len(sent) == MAX_IN_FLIGHT_MESSAGES or sum(sent) >= MAX_IN_FLIGHT_BYTES
    assert progress.may_send() != is_full
    progress.record_match(len(sent))
    assert progress.may_send()


def test_a_probe_waits_for_its_answer() -> None:
    progress = PeerProgress(next_index=5, now_s=0.0)
    progress.record_send(7, 10, 1)
    assert not progress.may_send()
    progress.record_refusal(4, 2)
    assert progress.may_send()
    assert progress.next_index == 3


def test_a_late_refusal_changes_nothing() -> None:
    progress = PeerProgress(next_index=5, now_s=0.0)
    progress.record_match(4)
    assert not progress.record_refusal(3, 0)
    assert progress.stage is Stage.REPLICATE
    assert progress.next_index == 5


def test_a_match_below_the_snapshot_does_not_end_its_transfer() -> None:
    progress = PeerProgress(next_index=5, now_s=0.0)
    progress.needs_snapshot(10)
    assert not progress.record_match(3)
    assert not progress.may_send()
    assert progress.record_match(10)
    assert progress.stage is Stage.REPLICATE
    assert progress.next_index == 11


def test_only_a_refusal_from_after_the_acknowledgement_shows_a_loss() -> None:
    progress = PeerProgress(next_index=9, now_s=0.0)
    progress.record_match(8)
    progress.matched_round = 20

    assert [round_ for round_ in range(18, 23) if progress.has_forgotten(8, round_)] == [21, 22]
    assert [index for index in range(11) if progress.has_forgotten(index, 21)] == list(range(1, 9))


def test_an_acknowledgement_frees_only_its_own_part_of_the_window() -> None:
    progress = PeerProgress(next_index=1, now_s=0.0)
    progress.record_match(0)
    progress.record_send(1, 1, 1)
    progress.record_send(2, MAX_IN_FLIGHT_BYTES, 1)

    progress.record_match(1)
    assert not progress.may_send()

    progress.record_match(3)
    assert progress.may_send()
    assert progress.next_index == 4


def test_answers_to_other_messages_do_not_end_a_probe() -> None:
    progress = PeerProgress(next_index=5, now_s=0.0)
    progress.record_send(7, 10, 1)

    progress.record_match(3)
    assert not progress.record_refusal(6, 3)

    assert not progress.may_send()
    assert progress.next_index == 5


def test_a_refusal_of_any_message_in_flight_begins_a_probe() -> None:
    progress = PeerProgress(next_index=5, now_s=0.0)
    progress.record_match(4)
    progress.record_send(9, 10, 1)

    assert progress.record_refusal(7, 5)
    assert (progress.stage, progress.next_index) == (Stage.PROBE, 6)


def test_a_member_is_probed_afresh_after_it_has_lost_its_snapshot() -> None:
    progress = PeerProgress(next_index=20, now_s=0.0)
    progress.needs_snapshot(10)
    progress.record_match(10)
    assert (progress.stage, progress.next_index) == (Stage.REPLICATE, 11)

    progress.start_over(3)

    assert (progress.stage, progress.match_index, progress.next_index) == (Stage.PROBE, 0, 4)
    assert progress.record_match(3)


def test_small_messages_fill_the_window_by_their_number() -> None:
    progress = PeerProgress(next_index=1, now_s=0.0)
    progress.record_match(0)

    for _ in range(MAX_IN_FLIGHT_MESSAGES):
        progress.record_send(progress.next_index, 1, 1)
    assert not progress.may_send()

    progress.record_match(1)
    assert progress.may_send()
