"""Choosing the voters: an odd number, which survives as many failures as possible."""

from itertools import combinations, pairwise

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from walrusmq.broker.placement.layout import Layout, Position
from walrusmq.broker.placement.voters import MAX_VOTERS, next_change
from walrusmq.consensus.raft.configuration import Change, Configuration, DemoteVoter, PromoteLearners, QuorumMember

NOBODY: frozenset[int] = frozenset()


def members(voters: set[int], learners: set[int]) -> Configuration:
    return Configuration(
        tuple(QuorumMember(each, "h", 1, is_voter=each in voters) for each in sorted(voters | learners))
    )


def decided(
    voters: set[int], learners: set[int] = frozenset(), *, leaving: set[int] = NOBODY, able: set[int] | None = None,
    silent: set[int] = NOBODY, lost: set[int] = NOBODY, absent: set[int] = NOBODY,
) -> Change | None:  # type: ignore[assignment]  # fmt: skip
    """The next change that node 1 makes as controller. By default, all learners are eligible."""
    able = learners if able is None else able
    return next_change(
        members(voters, learners), 1, leaving=leaving, able=able, silent=silent, lost=lost, absent=absent
    )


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


def test_a_lost_voter_stays_unless_the_others_survive_more_without_it() -> None:
    assert decided({1, 2, 3}, silent={3}, lost={3}) is None
    assert decided({1, 2, 3}, silent={2, 3}, lost={3}) is None
    assert decided({1, 2, 3, 4, 5}, silent={5}, lost={5}) is None
    assert decided({1, 2, 3, 4, 5}, silent={4, 5}, lost={4, 5}) == DemoteVoter(5)


def test_a_learner_that_is_away_gets_a_vote_only_if_that_doesnt_raise_the_majority() -> None:
    assert decided({1}, {2, 3}, able={2}, silent={3}, absent={3}) is None
    assert decided({1, 2, 3}, {4, 5}, able={4}, silent={5}, absent={5}) is None
    assert decided({1, 2, 3, 4}, {5}, able=set(), silent={5}, absent={5}) == PromoteLearners((5,))
    assert decided({1}, {2, 3}, able=set(), silent={2, 3}, absent={2, 3}) is None


def test_three_voters_dont_become_one_if_the_successor_of_a_lost_voter_fails_too() -> None:
    assert decided({1, 2}, {3, 4}, able=set(), silent={2, 3, 4}, absent={3, 4}) == PromoteLearners((3,))


def test_no_absent_node_gets_a_vote_while_another_vote_is_out_of_reach() -> None:
    assert decided({1, 2, 3, 4}, {5}, able=set(), silent={4, 5}, absent={5}) == DemoteVoter(4)


def survived(voters: frozenset[int], down: set[int]) -> int:
    """How many more voters may fail."""
    return len(voters - down) - len(voters) // 2 - 1


def survives_racks(voters: frozenset[int], down: set[int], racks: dict[int, str]) -> bool:
    return all(survived(voters, down | {each for each in racks if racks[each] == rack}) >= 0 for rack in racks.values())


NODES = st.sets(st.integers(2, 12))


@given(NODES, NODES, NODES, st.none() | st.lists(st.sampled_from("abcd"), min_size=12, max_size=12))
def test_single_steps_converge_on_the_most_voters_among_those_that_survive_most(
    voters: set[int], learners: set[int], lost: set[int], rack_names: list[str] | None
) -> None:
    nodes = {1, *voters, *learners}
    lost &= nodes
    racks = {each: rack_names[each - 1] if rack_names else str(each) for each in nodes}
    layout = Layout([Position(*each) for each in racks.items()])
    steps = [members({1, *voters}, learners - voters)]
    assume(survived(steps[0].voters, lost) >= 0)

    while change := next_change(
        steps[-1], 1, leaving=NOBODY, able=nodes - lost, silent=lost, lost=lost, absent=lost, layout=layout
    ):
        steps.append(steps[-1].with_change(change))
        assert len(steps) < 40, "it doesn't converge"

    def merit(choice: frozenset[int]) -> tuple[bool, int, int]:
        return survives_racks(choice, lost, racks), survived(choice, lost), len(choice)

    sizes = range(0, MAX_VOTERS, 2)
    choices = [frozenset({1, *others}) for size in sizes for others in combinations(nodes - {1}, size)]
    most_survived = max(survived(choice, lost) for choice in choices)
    best = max(merit(choice) for choice in choices if survived(choice, lost) == most_survived)
    assert merit(steps[-1].voters)[:2] == best[:2]
    assert merit(steps[-1].voters) == best or lost & learners - voters
    assert 1 in steps[-1].voters

    for before, after in pairwise(steps):
        assert len(before.voters ^ after.voters) == 1 or before.voters == {1}
        assert survived(after.voters, lost) >= 0, "each step can be committed"
