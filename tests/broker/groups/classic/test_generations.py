"""The rebalances, sessions and deadlines of a classic group, in virtual time."""

import pytest
from support.coordinators.group_driver import REBALANCE_MS, SESSION_MS, Driver

from walrusmq.broker.coordination.effects import Pause
from walrusmq.broker.groups.members import NEW_MEMBER_TIMEOUT_MS, GroupState
from walrusmq.protocol.errors import (
    ErrorCode,
)


def pause(driver: Driver, length_ms: int) -> None:
    driver.now_ms += length_ms
    driver.group.postpone(Pause(length_ms, driver.now_ms))
    driver.group.tick(driver.now_ms)
    driver.take()


def test_a_group_is_empty_only_without_members_and_handed_out_ids() -> None:
    driver = Driver()
    driver.group.tick(driver.now_ms)
    assert driver.group.is_empty

    driver.join("a", needs_member_id=True)
    assert not driver.group.is_empty

    driver.rejoin("a")
    assert not driver.group.is_empty
    assert not driver.group.pending_member_ids


def test_a_rebalance_waits_for_a_handed_out_id_until_it_is_given_back() -> None:
    driver = Driver()
    driver.stable("a")
    driver.join("b", needs_member_id=True)

    driver.rejoin("a")
    assert "a" not in driver.joined

    assert driver.leave("b") == 0
    assert driver.joined["a"].generation_id == 2


def test_a_pause_extends_sessions_and_handed_out_ids() -> None:
    driver = Driver()
    driver.stable("a")
    driver.join("b", needs_member_id=True)
    driver.after(100)

    pause(driver, SESSION_MS)

    assert driver.group.pending_member_ids == ["b"]
    driver.assert_removed_after(SESSION_MS - 100, "a")


@pytest.mark.parametrize("awaited", ["sync", "join"])
def test_a_pause_extends_the_time_to_take_part_in_a_rebalance(awaited: str) -> None:
    driver = Driver()
    driver.join("a", rebalance_ms=500)
    if awaited == "join":
        driver.group.rebalance(driver.now_ms)
    driver.after(100)

    pause(driver, 1000)

    driver.assert_removed_after(400, "a")


def test_a_pause_does_not_extend_the_initial_delay() -> None:
    driver = Driver(initial_delay_ms=100)
    driver.join("a")

    pause(driver, 100)

    assert driver.joined["a"].generation_id == 1


def test_members_that_wait_for_an_answer_have_no_running_session() -> None:
    driver = Driver()
    driver.stable("a", "b")

    driver.join("new")
    driver.rejoin("a")

    assert [session.member_id for session in driver.group.sessions()] == ["b"]


def test_shortening_a_session_never_extends_it() -> None:
    driver = Driver()
    driver.stable("a")

    driver.group.shorten_session("a", driver.now_ms + 100)
    driver.group.shorten_session("a", driver.now_ms + 200)

    driver.assert_removed_after(100, "a")


def test_a_full_session_follows_the_slow_store_of_an_assignment() -> None:
    driver = Driver()
    driver.join("a")
    driver.sync("a")
    driver.after(2 * SESSION_MS)

    driver.end_stores()

    driver.assert_removed_after(SESSION_MS, "a")


def test_a_reset_empties_the_group_at_once_and_lets_joining_members_retry() -> None:
    driver = Driver(initial_delay_ms=100)
    driver.join("a")
    driver.join("b", needs_member_id=True)

    driver.group.remove_all(driver.now_ms)
    driver.take()

    assert (driver.joined["a"].error_code, driver.joined["a"].member_id) == (
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        "a",
    )
    assert driver.group.is_empty
    assert driver.group.state is GroupState.EMPTY


def test_a_reset_makes_a_syncing_member_rejoin() -> None:
    driver = Driver()
    driver.join("a")
    driver.sync("a")

    driver.group.remove_all(driver.now_ms)
    driver.end_stores()

    assert driver.synced["a"].error_code == ErrorCode.REBALANCE_IN_PROGRESS


def test_a_member_that_leaves_during_a_rebalance_does_not_extend_it() -> None:
    driver = Driver()
    driver.stable("a", "b")
    driver.join("c")
    driver.after(100)

    driver.leave("a")
    assert driver.group.leader == "b"

    driver.keep_alive(REBALANCE_MS - 100, "b")
    assert list(driver.group.members) == ["c"]


def test_a_member_that_leaves_causes_only_one_rebalance() -> None:
    driver = Driver()
    driver.stable("a", "b")
    driver.leave("b")
    driver.rejoin("a")
    driver.sync("a")
    driver.end_stores()

    driver.keep_alive(2 * SESSION_MS, "a")

    assert driver.group.state is GroupState.STABLE


def test_an_interrupted_rebalance_forgets_the_assignments_and_the_deadline_for_syncs() -> None:
    driver = Driver()
    driver.stable("a")
    driver.join("a", member_id="a", rebalance_ms=500)
    driver.after(100)
    assert driver.group.members["a"].assignment == b"a"

    driver.group.rebalance(driver.now_ms)

    assert driver.group.members["a"].assignment == b""
    driver.assert_removed_after(500, "a")


def test_a_rebalance_timeout_may_be_shorter_than_the_session() -> None:
    driver = Driver()

    driver.join("a", rebalance_ms=500)

    driver.assert_removed_after(500, "a")


def test_the_initial_delay_ends_at_the_rebalance_timeout_however_many_members_come() -> None:
    driver = Driver(initial_delay_ms=100)

    for name in "abcde":
        assert not driver.joined
        driver.join(name, rebalance_ms=250)
        driver.after(50)
    assert len(driver.joined) == 5

    driver.group.remove_all(driver.now_ms)
    driver.join("next")
    driver.after(100)
    assert "next" in driver.joined


def test_only_the_first_rebalance_is_delayed() -> None:
    driver = Driver(initial_delay_ms=100)
    driver.join("a")
    driver.after(100)

    driver.join("b")
    driver.rejoin("a")

    assert driver.joined["b"].generation_id == 2


def test_a_static_leader_that_misses_a_rebalance_stays_but_no_longer_leads() -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    driver.join("b")

    driver.keep_alive(REBALANCE_MS, "a")

    assert driver.joined["b"].leader == "b"
    assert [member.member_id for member in driver.joined["b"].members] == ["a", "b"]


def test_no_generation_begins_until_one_of_the_static_members_rejoins() -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    driver.group.rebalance(driver.now_ms)

    driver.keep_alive(REBALANCE_MS, "a")

    assert (driver.group.state, driver.group.generation) == (GroupState.PREPARING_REBALANCE, 1)


def test_a_new_member_does_not_wait_for_its_first_generation_forever() -> None:
    driver = Driver(initial_delay_ms=2 * NEW_MEMBER_TIMEOUT_MS)

    driver.join("a")

    driver.assert_removed_after(NEW_MEMBER_TIMEOUT_MS, "a")
