"""The leader's heartbeat rounds."""

from walrusmq.consensus.raft.rounds import MAX_REMEMBERED_ROUNDS, Rounds


def test_a_forgotten_round_proves_no_time_of_leadership() -> None:
    rounds = Rounds()
    for now_s in range(1, MAX_REMEMBERED_ROUNDS + 2):
        rounds.begin(now_s)

    rounds.confirm(1)
    assert rounds.confirmed_began_s == float("-inf")

    rounds.confirm(2)
    rounds.confirm(1)
    assert (rounds.confirmed, rounds.confirmed_began_s) == (2, 2)


def test_a_read_that_was_given_up_is_never_confirmed() -> None:
    rounds = Rounds()
    rounds.add_read(7, 1)

    assert rounds.give_up() == [7]
    assert not rounds.is_wanted

    rounds.begin(0.0)
    assert not rounds.confirm(1)
