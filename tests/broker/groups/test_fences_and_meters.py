"""Whom the fence of a live reset stops and for how long, and the rate that a group's commits show."""

from collections import deque
from types import SimpleNamespace

import pytest

from walrusmq.broker.groups import reset_fences
from walrusmq.broker.groups.read_meter import MAX_ADVANCE, ReadMeter
from walrusmq.broker.groups.reset_fences import FENCE_MS, ResetFences
from walrusmq.protocol.errors import CoordinatorLoadInProgress, NotCoordinator, UnknownMemberId

FULL = NotCoordinator("the disk is full")


def group(members, name="g"):
    """A member's id is a lower-case letter, and its client id the same in upper case."""
    return SimpleNamespace(group_id=name, members={each: SimpleNamespace(client_id=each.upper()) for each in members})


class Fences(ResetFences):
    def __init__(self):
        self.writes, self.log = deque(), []
        super().__init__(self.writes)

    def store(self, outcome=0):
        while self.writes:
            write = self.writes.popleft()
            self.log += [] if outcome is FULL else write.records
            write.written(outcome, 0)

    def reset(self, members, former="", now_ms=0, outcome=0, name="g"):
        outcomes = []
        self.raise_for(group(members, name), former, outcomes.append, now_ms)
        self.store(outcome)
        assert outcomes == [outcome or None]

    def refuses(self, client_id, now_ms):
        try:
            self.check_non_member("g", client_id, now_ms)
        except UnknownMemberId:
            return True
        return False

    def stopped(self, now_ms=0):
        """The members that the fence names and the clients that it stops. The next coordinator must agree."""
        self.store()
        following = Fences()
        for key, value in self.log:
            following.replay(key.group_id, value, now_ms)

        views = {
            "".join([each for each in "abcd" if fences.names("g", each, now_ms)])
            + "".join([each for each in "ABCD" if fences.refuses(each, now_ms)])
            for fences in (self, following)
        }
        (view,) = views
        assert self.refuses(None, now_ms) == self.stands("g", now_ms) == bool(view)
        return view


@pytest.mark.parametrize(
    ("resets", "stopped", "awaited"),
    [
        ([""], "", 0),
        (["/C"], "C", 1),
        (["ab"], "abAB", 2),
        (["a/C"], "aAC", 1),
        (["ab/C"], "abABCD", 2),
        (["abcd"], "abcABCD", 4),
        (["ab", ""], "abAB", 2),
        (["a", "ab"], "abAB", 2),
        (["ab", "a"], "abAB", 2),
        (["ab", "cd"], "acdABCD", 2),
        (["a/BC", "a"], "aABCD", 1),
    ],
)
def test_a_fence_stands_until_as_many_members_are_back(monkeypatch, resets, stopped, awaited):
    """A reset has its members, and after the slash its former clients."""
    monkeypatch.setattr(reset_fences, "MAX_CLIENT_IDS", 2)
    monkeypatch.setattr(reset_fences, "MAX_MEMBER_IDS", 3)
    fences = Fences()
    for reset in resets:
        fences.reset(*reset.split("/"))

    for count in range(awaited):
        fences.follow(group("wxyz"[:count]))
        assert fences.stopped() == stopped

    fences.follow(group("wxyz"[:awaited]))
    assert fences.stopped() == ""
    fences.lift("g")
    assert not fences.writes


def test_a_fence_ends_in_time_and_then_counts_for_nothing():
    fences = Fences()
    for name in "ghij":
        fences.reset("ab", name=name, now_ms=int(name == "h"))
    assert [fences.stopped(now_ms) for now_ms in (FENCE_MS - 1, FENCE_MS)] == ["abAB", ""]

    fences.reset("c", now_ms=FENCE_MS)
    assert fences.stopped(FENCE_MS) == "cC"

    def expired(most):
        fences.expire(most, FENCE_MS)
        return "".join(fences.writes.popleft().records[0].key.group_id for _ in range(len(fences.writes)))

    assert expired(1) == "i"
    fences.begin("j")
    assert expired(9) == ""
    fences.under_way.clear()
    assert expired(9) == "j"


def test_a_fence_that_is_not_stored_does_not_stand():
    fences, outcomes = Fences(), []
    fences.reset("a", outcome=FULL)
    fences.raise_for(group("a"), (), outcomes.append, 0)
    fences.writes.pop().timed_out(FULL, 0)
    assert (fences.stopped(), outcomes) == ("", [FULL])


def test_a_reset_under_way_stops_commits_and_other_resets_and_keeps_its_fence(monkeypatch):
    monkeypatch.setattr(reset_fences, "MAX_RESETS_KEPT", 2)
    fences = Fences()
    fences.begin("g")
    fences.reset("a")
    fences.follow(group("a"))
    fences.check_commit("other")
    assert fences.stopped() == "aA"
    for refused, error in [(fences.begin, CoordinatorLoadInProgress), (fences.check_commit, UnknownMemberId)]:
        with pytest.raises(error):
            refused("g")

    token = fences.begun["g"]
    for name in "hgi":
        fences.under_way.clear()
        fences.begin(name)
    assert (list(fences.begun), fences.begun["g"] is token) == (["g", "i"], False)


@pytest.mark.parametrize("ending", [ResetFences.begin, ResetFences.lift])
def test_a_removed_member_may_join_three_times_for_each_reset(ending):
    fences = Fences()
    fences.dismiss("g", "b")
    assert [fences.admit_alone("g", each) for each in "abaaac"] == [True, False, True, True, False, True]

    ending(fences, "g")
    assert fences.admit_alone("g", "a")


def steady(until_s, advance=100, from_s=0):
    return [(advance, second) for second in range(from_s, until_s + 1, 5)]


@pytest.mark.parametrize(
    ("commits", "now_s", "rate"),
    [
        (steady(10), 10, None),
        (steady(15), 15, 20),
        (steady(15), 30, 20),
        (steady(15), 45, 10),
        (steady(15), 75, 5),
        (steady(15), 75.001, None),
        (sorted(steady(100) * 2, key=lambda commit: commit[1]), 100, 40),
        (steady(20) + steady(40, 300, 25), 40, 40),
        (steady(20) + steady(45, 300, 25), 45, 60),
        ([*steady(15), (0, 20)], 20, 15),
        ([*steady(15), (150, 12)], 15, 30),
        ([*steady(15), (1200, 75)], 75, 20),
        ([*steady(15), (1200, 75.001)], 76, None),
        ([*steady(100), (1, 39)], 39, None),
        ([*steady(15), (-1, 20), *steady(35, 50, 25)], 35, 10),
        ([*steady(15), (MAX_ADVANCE + 1, 20)], 20, None),
        ([(0, 0), (MAX_ADVANCE, 16)], 16, MAX_ADVANCE / 16),
    ],
)
def test_the_rate_covers_the_last_one_or_two_spans_of_commits(commits, now_s, rate):
    meter, start_ms = ReadMeter(), 1_800_000_000_000
    for advance, second in commits:
        meter.count(advance, start_ms + round(1000 * second))
    assert meter.per_s(start_ms + round(1000 * now_s)) == rate
