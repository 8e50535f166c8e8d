"""Choosing the voters: an odd number of live nodes."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.broker.placement.voters import MAX_VOTERS, next_change
from walrusmq.consensus.raft.configuration import Change, Configuration, DemoteVoter, PromoteLearners, QuorumMember

NOBODY: frozenset[int] = frozenset()


def members(voters: set[int], learners: set[int]) -> Configuration:
    return Configuration(
        tuple(QuorumMember(each, "h", 1, is_voter=each in voters) for each in sorted(voters | learners))
    )


def decided(
    voters: set[int], learners: set[int] = frozenset(), *, leaving: set[int] = NOBODY, able: set[int] | None = None,
    silent: set[int] = NOBODY, lost: set[int] = NOBODY,
) -> Change | None:  # type: ignore[assignment]  # fmt: skip
    """The next change that node 1 makes as controller. By default, all learners are eligible."""
    able = learners if able is None else able
    return next_change(members(voters, learners), 1, leaving=leaving, able=able, silent=silent, lost=lost)


@pytest.mark.parametrize(
    ("voters", "learners", "change"),
    [
        ({1}, set(), None),
        ({1}, {2}, None),
        ({1}, {2, 3}, PromoteLearners((2, 3))),
        ({1, 2}, {3}, PromoteLearners((3,))),
        ({1, 2}, set(), DemoteVoter(2)),
        ({1, 2, 3}, {4}, None),
        ({1, 2, 3}, {4, 5}, PromoteLearners((4,))),
        ({1, 2, 3, 4}, {5}, PromoteLearners((5,))),
        ({1, 2, 3, 4}, set(), DemoteVoter(4)),
        (set(range(1, MAX_VOTERS + 1)), {11, 12}, None),
    ],
)
def test_the_number_of_voters_is_made_odd_and_grows_by_two(
    voters: set[int], learners: set[int], change: Change | None
) -> None:
    assert decided(voters, learners) == change


def test_a_lagging_or_silent_learner_is_not_promoted() -> None:
    assert decided({1}, {2, 3}, able={3}) is None
    assert decided({1}, {2, 3, 4}, able={3, 4}) == PromoteLearners((3, 4))


def test_a_silent_voter_is_demoted_first() -> None:
    assert decided({1, 2, 3, 4}, silent={2}) == DemoteVoter(2)


def test_a_lost_voter_is_replaced_by_a_learner() -> None:
    assert decided({1, 2, 3}, {4}, silent={3}) is None, "it may be back soon"
    assert decided({1, 2, 3}, {4}, silent={3}, lost={3}) == DemoteVoter(3)
    assert decided({1, 2}, {3, 4}, able={4}) == PromoteLearners((4,))


def test_removals_come_first_and_the_last_voter_gets_a_successor() -> None:
    assert decided({1, 2, 3}, {4, 5}, leaving={3}) is None
    assert decided({1}, {2, 3}, leaving={1}) == PromoteLearners((2,))
    assert decided({1}, {2}, leaving={1, 2}) is None
    assert decided({1, 2}, leaving={9}) == DemoteVoter(2), "that one is gone already"


@given(st.sets(st.integers(2, 12)), st.sets(st.integers(2, 12)), st.sets(st.integers(2, 12)))
def test_single_steps_converge_on_an_odd_number_of_reachable_voters(
    voters: set[int], nodes: set[int], lost: set[int]
) -> None:
    configuration = members({1, *voters}, nodes - voters)
    steps = [configuration]
    while change := next_change(
        configuration, 1, leaving=NOBODY, able=configuration.learners - lost, silent=lost, lost=lost
    ):
        configuration = configuration.with_change(change)
        steps.append(configuration)
        assert len(steps) < 40, "it doesn't converge"
    assert len(configuration.voters) % 2 == 1
    assert 1 in configuration.voters
    assert not configuration.voters & lost
    for before, after in pairwise(steps):
        assert len(before.voters ^ after.voters) == 1 or before.voters == {1}
