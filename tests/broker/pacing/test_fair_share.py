"""A shared capacity that no single owner can use up."""

from hypothesis import given
from hypothesis import strategies as st

from walrusmq.broker.pacing.fair_share import FairBudget

CAPACITY = 1000


def taken(shares: FairBudget, owner: str, amount: int = 1) -> int:
    """Take as much as the owner is allowed, and return the amount."""
    count = 0
    while shares.has_room(owner, amount):
        shares.reserve(owner, amount)
        count += amount
    return count


def test_each_greedy_owner_leaves_half_for_the_next() -> None:
    shares = FairBudget(CAPACITY)
    assert [taken(shares, owner) for owner in "abcd"] == [500, 250, 125, 62]
    assert taken(shares, "a") == 0


def test_released_capacity_is_available_to_others() -> None:
    shares = FairBudget(CAPACITY)
    taken(shares, "a")
    taken(shares, "b")
    shares.give_back("a", shares.held_by("a"))
    assert shares.used == shares.held_by("b") == 250
    assert shares.held_by("a") == 0
    assert taken(shares, "c") == 375


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(1, 400)), max_size=50))
def test_there_is_always_room_for_a_new_owner(wishes: list[tuple[str, int]]) -> None:
    shares = FairBudget(CAPACITY)
    for owner, amount in wishes:
        if shares.has_room(owner, amount):
            shares.reserve(owner, amount)
    assert shares.used == sum(map(shares.held_by, "abc")) < CAPACITY
    assert shares.has_room("new", 1)
