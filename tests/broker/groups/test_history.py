"""What a node remembers of its groups' rebalances, and how it counts their cycles."""

from types import SimpleNamespace

import pytest

from walrusmq.broker.groups import rebalances
from walrusmq.broker.groups.causes import Cause, Change
from walrusmq.broker.groups.rebalances import CYCLE_MS, FLAPPING_CYCLES, RESTART_MS, TIMED_OUT_CYCLE_MS, Rebalances


class Coordinator:
    def __init__(self):
        self.now_ms = 1000
        self.history = Rebalances(lambda: self.now_ms)

    def record(self, cause, member_id="m", *, after_ms=0, members=1, group_id="g"):
        self.now_ms += after_ms
        member = member_id and SimpleNamespace(member_id=member_id, client_id=f"app-{member_id}", client_host="/host")
        self.history.record(Change(group_id, cause, member, members))
        return self.history.of(group_id)


@pytest.fixture
async def node():
    node = Coordinator()
    yield node
    node.history.lines.flush()


@pytest.mark.parametrize(
    ("cause", "hint", "longest_ms"),
    [
        (Cause.LEFT, "", CYCLE_MS),
        (Cause.NEW_SUBSCRIPTION, "", CYCLE_MS),
        (Cause.SESSION_EXPIRED, "", TIMED_OUT_CYCLE_MS),
        (Cause.MISSED_REBALANCE, "", TIMED_OUT_CYCLE_MS),
        (Cause.LEFT, "its own words", TIMED_OUT_CYCLE_MS),
        (Cause.LEFT, "its return", TIMED_OUT_CYCLE_MS),
    ],
)
async def test_cycles_add_up_while_they_are_close_enough_for_their_cause(node, cause, hint, longest_ms):
    def cycle(after_ms):
        if hint == "its return":
            node.history.explain_return("g", "m")
        node.record(Cause.JOINED)
        if hint == "its own words":
            node.history.explain("g", "m", "poll timeout has expired", cause)
        return node.record(cause, after_ms=after_ms).cycles

    assert [cycle(after_ms) for after_ms in (0, longest_ms, longest_ms, longest_ms + 1)] == [1, 2, 3, 1]


async def test_only_a_member_that_has_come_since_the_last_cycle_ends_the_next(node, monkeypatch):
    monkeypatch.setattr(rebalances, "MAX_NEWCOMERS", 2)
    steps = [
        ("+a +b -a", 1),
        ("-b -b", 1),
        ("+c +d +e -e", 1),
        ("-d -c", 2),
        ("~f ~f", 3),
        ("!", 0),
    ]
    causes = {"+": Cause.JOINED, "-": Cause.LEFT, "~": Cause.NEW_SUBSCRIPTION, "!": Cause.RESET}

    for words, cycles in steps:
        for word in words.split():
            history = node.record(causes[word[0]], word[1:] or None)
        assert history.cycles == cycles, words


@pytest.mark.parametrize(("apart_ms", "lasts_ms"), [(1000, CYCLE_MS), (40_000, 120_000)])
async def test_a_group_is_flapping_until_three_cycles_have_not_come(node, apart_ms, lasts_ms):
    for _ in range(FLAPPING_CYCLES):
        assert not node.record(Cause.JOINED).is_flapping(node.now_ms)
        history = node.record(Cause.LEFT, after_ms=apart_ms)

    assert [history.is_flapping(node.now_ms + lasts_ms + more_ms) for more_ms in (0, 1)] == [True, False]
    assert history.last_cause == f"client app-m at host {Cause.LEFT.value}"


@pytest.mark.parametrize(
    ("members", "cause", "after_ms", "begins_anew"),
    [
        (0, Cause.JOINED, RESTART_MS, False),
        (0, Cause.JOINED, RESTART_MS + 1, True),
        (1, Cause.JOINED, RESTART_MS + 1, False),
        (1, Cause.RESET, 1, True),
    ],
)
async def test_a_group_stays_active_through_a_restart_of_its_members(node, members, cause, after_ms, begins_anew):
    node.record(Cause.JOINED)
    node.record(Cause.LEFT, after_ms=60_000, members=members)
    assert node.record(cause, after_ms=after_ms).active_since_ms == (node.now_ms if begins_anew else 1000)


async def test_a_note_explains_only_the_next_change_of_its_member_and_only_the_expected_one(node):
    def reason(cause, member_id="m"):
        return node.record(cause, member_id).last[-1].reason.removeprefix(cause.value)

    node.history.explain("g", "m", "closing", Cause.LEFT)
    assert [reason(Cause.LEFT, "other"), reason(Cause.LEFT), reason(Cause.LEFT)] == ["", " (closing)", ""]

    node.history.explain("g", "m", "closing", Cause.LEFT)
    assert [reason(Cause.JOINED), reason(Cause.LEFT)] == ["", ""]

    node.history.explain("g", "m", "closing", Cause.LEFT)
    node.history.explain("g", "m", None, Cause.LEFT)
    assert reason(Cause.LEFT) == ""


async def test_the_last_changes_of_the_most_recent_groups_are_kept_and_empty_groups_go_first(node, monkeypatch):
    monkeypatch.setattr(rebalances, "KEPT_PER_GROUP", 3)
    monkeypatch.setattr(rebalances, "MAX_GROUPS", 3)
    for member_id in ("a", "b", None, "c"):
        node.record(Cause.JOINED, member_id)
    assert (node.history.client_ids("g"), node.history.client_ids("unknown")) == ({"app-b", "app-c"}, set())

    for group_id, members, kept in [("h", 0, "gh"), ("i", 1, "gih"), ("j", 1, "gij"), ("g", 1, "ijg"), ("k", 1, "jgk")]:
        node.record(Cause.JOINED, group_id=group_id, members=members)
        assert "".join(name for name, _ in node.history.histories()) == kept
