"""The life of a group, in virtual time."""

from functools import partial
from typing import Any

import pytest
from support.coordinators.group_driver import REBALANCE_MS, SESSION_MS, Driver

from walrusmq.broker.groups.causes import Cause
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.classic.group_messages import describe_group, stored_value
from walrusmq.broker.groups.members import MAX_NAME_LENGTH, GroupLimits, GroupsMemory, GroupState
from walrusmq.broker.settings import Settings
from walrusmq.protocol.errors import (
    CoordinatorNotAvailable,
    ErrorCode,
    FencedInstanceId,
    IllegalGeneration,
    KafkaError,
    KafkaStorageError,
    MessageTooLarge,
    RebalanceInProgress,
    UnknownMemberId,
)
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from walrusmq.protocol.messages.sync_group import SyncGroupRequest

LONG = "x" * (MAX_NAME_LENGTH + 1)
SUBSCRIPTION_TO_X = b"\0\0" + b"\0\0\0\1\0\1x" + b"\xff\xff\xff\xff"


@pytest.mark.parametrize(
    "given", [{"client_id": LONG}, {"instance": LONG}, {"protocol_type": LONG}, {"protocols": ((LONG, b""),)}]
)
def test_a_member_with_a_name_that_is_too_long_is_refused(given: dict[str, Any]) -> None:
    driver = Driver()
    answer = driver.join("a", **given)
    assert answer is not None
    assert answer.error_code == ErrorCode.INVALID_REQUEST
    assert driver.group.is_empty


def test_a_lone_member_is_answered_at_once_and_leads() -> None:
    driver = Driver()
    answer = driver.join("a")
    assert answer is not None
    assert (answer.error_code, answer.generation_id, answer.leader, answer.member_id) == (0, 1, "a", "a")
    assert (answer.protocol_type, answer.protocol_name) == ("consumer", "range")
    assert [(m.member_id, m.metadata) for m in answer.members] == [("a", b"r")]
    assert driver.group.state is GroupState.COMPLETING_REBALANCE


def test_an_assignment_is_sent_once_it_is_stored() -> None:
    driver = Driver()
    driver.join("a")
    assert driver.sync("a", a=b"all") is None
    assert driver.stores[0].value.members[0].assignment == b"all"
    driver.end_stores()
    assert driver.synced["a"].assignment == b"all"
    assert driver.group.state is GroupState.STABLE


def test_a_failed_store_makes_the_members_rejoin() -> None:
    driver = Driver()
    driver.join("a")
    driver.sync("a", a=b"all")
    driver.end_stores(KafkaStorageError("disk full"))
    assert driver.synced["a"].error_code == ErrorCode.KAFKA_STORAGE_ERROR
    assert driver.group.state is GroupState.PREPARING_REBALANCE


def test_a_second_member_makes_the_first_rejoin() -> None:
    driver = Driver()
    driver.stable("a")
    assert driver.join("b") is None
    with pytest.raises(RebalanceInProgress):
        driver.heartbeat("a")
    answer = driver.join("a", member_id="a")
    assert answer is not None
    assert (answer.generation_id, answer.leader, len(answer.members)) == (2, "a", 2)
    assert (driver.joined["b"].generation_id, driver.joined["b"].members) == (2, [])


def test_a_member_that_does_not_rejoin_is_removed_after_the_rebalance_timeout() -> None:
    driver = Driver()
    driver.stable("a")
    driver.join("b")
    for _ in range(REBALANCE_MS // 5_000 - 1):
        driver.after(5_000)
        with pytest.raises(RebalanceInProgress):
            driver.heartbeat("a")
    assert "b" not in driver.joined
    driver.after(5_000)
    assert driver.joined["b"].leader == "b"
    assert list(driver.group.members) == ["b"]


def test_a_silent_member_is_removed_after_the_session_timeout() -> None:
    driver = Driver()
    driver.stable("a", "b")
    driver.after(SESSION_MS // 2)
    driver.heartbeat("a")
    driver.after(SESSION_MS // 2)
    assert list(driver.group.members) == ["a"]
    assert driver.group.state is GroupState.PREPARING_REBALANCE
    with pytest.raises(UnknownMemberId):
        driver.heartbeat("b")


def test_a_group_is_stored_as_empty_when_its_last_member_leaves() -> None:
    driver = Driver()
    driver.stable("a")
    driver.now_ms += 5
    assert driver.group.leave([("a", None), ("b", None)], driver.now_ms) == [0, ErrorCode.UNKNOWN_MEMBER_ID]
    driver.take()
    assert driver.group.state is GroupState.EMPTY
    assert driver.group.is_empty
    assert (driver.group.generation, driver.group.empty_since_ms) == (2, driver.now_ms)
    assert driver.stores[-1].value.members == []


def test_members_that_wait_for_assignments_rejoin_when_the_leader_leaves() -> None:
    driver = Driver()
    driver.stable("a", "b")
    driver.join("a", member_id="a")
    driver.join("b", member_id="b")
    assert driver.sync("b") is None
    driver.group.leave([("a", None)], driver.now_ms)
    driver.take()
    assert driver.synced["b"].error_code == ErrorCode.REBALANCE_IN_PROGRESS


def test_a_member_that_never_syncs_is_removed() -> None:
    driver = Driver()
    driver.join("a")
    for _ in range(REBALANCE_MS // 5_000):
        driver.heartbeat("a")
        driver.after(5_000)
    assert driver.group.state is GroupState.EMPTY


def test_a_member_id_is_handed_out_before_joining() -> None:
    driver = Driver()
    answer = driver.join("a", needs_member_id=True)
    assert answer is not None
    assert (answer.error_code, answer.member_id) == (ErrorCode.MEMBER_ID_REQUIRED, "a")
    assert driver.group.state is GroupState.EMPTY
    answer = driver.join("a", member_id="a", needs_member_id=True)
    assert answer is not None
    assert answer.generation_id == 1


def test_an_unused_member_id_is_forgotten() -> None:
    driver = Driver()
    driver.join("a", needs_member_id=True)
    driver.after(SESSION_MS)
    answer = driver.join("a", member_id="a", needs_member_id=True)
    assert answer is not None
    assert answer.error_code == ErrorCode.UNKNOWN_MEMBER_ID
    assert driver.group.is_empty


def test_the_common_protocol_with_the_most_votes_wins() -> None:
    driver = Driver()
    driver.join("a", protocols=(("x", b""), ("y", b"ay")))
    driver.join("b", protocols=(("z", b""), ("y", b"by"), ("x", b"")))
    driver.join("c", protocols=(("y", b"cy"), ("x", b"")))
    driver.join("a", member_id="a", protocols=(("x", b""), ("y", b"ay")))
    assert driver.joined["a"].protocol_name == "y"
    assert [m.metadata for m in driver.joined["a"].members] == [b"ay", b"by", b"cy"]


@pytest.mark.parametrize(
    ("protocol_type", "protocols"), [("connect", (("range", b""),)), ("consumer", (("other", b""),))]
)
def test_a_member_with_incompatible_protocols_is_rejected(
    protocol_type: str, protocols: tuple[tuple[str, bytes], ...]
) -> None:
    driver = Driver()
    driver.stable("a")
    answer = driver.join("b", protocol_type=protocol_type, protocols=protocols)
    assert answer is not None
    assert answer.error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    assert driver.group.state is GroupState.STABLE


def test_a_full_group_rejects_new_members() -> None:
    driver = Driver(max_size=1)
    driver.stable("a")
    answer = driver.join("b")
    assert answer is not None
    assert answer.error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert driver.group.state is GroupState.STABLE


def test_an_oversized_group_drops_the_last_member_to_rejoin() -> None:
    driver = Driver()
    driver.stable("a", "b")
    value = stored_value(driver.group, driver.now_ms, None)
    driver.group = ClassicGroup.from_stored("g", value, GroupLimits(max_size=1), driver.now_ms)
    assert driver.join("a", member_id="a") is None
    answer = driver.join("b", member_id="b")
    assert answer is not None
    assert answer.error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert [member.member_id for member in driver.joined["a"].members] == ["a"]


@pytest.mark.parametrize("ending", ["rebalance", "failed store"])
def test_a_member_gets_a_full_session_after_waiting_for_its_assignment(ending: str) -> None:
    driver = Driver()
    driver.stable("a", "b")
    for name in ("a", "b"):
        driver.join(name, member_id=name)
    driver.sync("b")
    driver.after(SESSION_MS // 2)
    driver.heartbeat("a")
    driver.after(SESSION_MS // 2)
    if ending == "rebalance":
        driver.join("c")
    else:
        driver.sync("a")
        driver.end_stores(KafkaStorageError("disk full"))
    assert driver.synced["b"].error_code
    driver.after(SESSION_MS - 1)
    assert "b" in driver.group.members
    driver.after(1)
    assert "b" not in driver.group.members


def test_the_initial_delay_gathers_members() -> None:
    driver = Driver(initial_delay_ms=3_000)
    assert driver.join("a") is None
    driver.after(2_000)
    driver.join("b")
    driver.after(1_000)
    assert not driver.joined
    driver.after(3_000)
    assert len(driver.joined["a"].members) == 2
    assert driver.joined["b"].generation_id == 1


@pytest.mark.parametrize("can_skip_assignment", [True, False])
def test_a_static_leader_comes_back_without_a_rebalance(can_skip_assignment: bool) -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    assert driver.join("a2", instance="i-a", can_skip_assignment=can_skip_assignment) is None
    driver.end_stores()
    answer = driver.joined["a2"]
    assert (answer.error_code, answer.generation_id, answer.member_id) == (0, 2, "a2")
    assert answer.skip_assignment is can_skip_assignment
    assert answer.leader == ("a2" if can_skip_assignment else "a")
    assert len(answer.members) == (2 if can_skip_assignment else 0)
    synced = driver.sync("a2")
    assert synced is not None
    assert synced.assignment == b"a"
    with pytest.raises(FencedInstanceId):
        driver.heartbeat("a", "i-a")
    with pytest.raises(FencedInstanceId):
        driver.group.check_commit("a", "i-a", 2, driver.now_ms)
    driver.heartbeat("b", "i-b")


def test_a_static_member_keeps_its_old_id_if_its_rejoin_cannot_be_stored() -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    driver.join("a2", instance="i-a")
    driver.end_stores(KafkaStorageError("disk full"))
    assert driver.joined["a2"].error_code == ErrorCode.KAFKA_STORAGE_ERROR
    driver.heartbeat("a", "i-a")
    assert driver.group.leader == "a"


def test_the_new_instance_of_a_static_member_owes_the_sync_of_the_old_one() -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    for name in ("a", "b"):
        driver.join(name, member_id=name, instance=f"i-{name}")
    driver.sync("a", a=b"a", b=b"b")
    driver.end_stores()

    driver.join("b2", instance="i-b")
    driver.end_stores()
    driver.sync("b2")

    for _ in range(2 * REBALANCE_MS // SESSION_MS + 1):
        driver.after(SESSION_MS // 2)
        driver.heartbeat("a", "i-a")
        driver.heartbeat("b2", "i-b")
    assert (driver.group.state, driver.group.generation) == (GroupState.STABLE, 3)


def test_a_static_member_may_be_removed_by_its_instance_id() -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    codes = driver.group.leave([("", "i-a"), ("", "i-x"), ("", None)], driver.now_ms)
    assert codes == [0, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.UNKNOWN_MEMBER_ID]


def test_static_members_are_awaited_until_their_sessions_end() -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    driver.join("a", member_id="a", instance="i-a", protocols=(("range", b"changed"),))
    driver.after(SESSION_MS)
    assert driver.joined["a"].generation_id == 3
    assert list(driver.group.members) == ["a"]


def test_a_retried_join_gets_the_same_generation() -> None:
    driver = Driver()
    driver.stable("a", "b")
    answer = driver.join("b", member_id="b")
    assert answer is not None
    assert (answer.generation_id, answer.leader) == (2, "a")
    assert driver.group.state is GroupState.STABLE


def test_a_leader_that_joins_again_starts_a_rebalance() -> None:
    driver = Driver()
    driver.stable("a", "b")
    assert driver.join("a", member_id="a") is None
    assert driver.group.state is GroupState.PREPARING_REBALANCE


def test_a_second_join_from_a_member_fails_its_pending_join() -> None:
    driver = Driver()
    driver.stable("a", "b")
    driver.join("a", member_id="a")
    driver.group.pop_effects()
    request = JoinGroupRequest(
        group_id="g",
        session_timeout_ms=SESSION_MS,
        member_id="a",
        protocol_type="consumer",
        protocols=[JoinGroupRequestProtocol(name="range", metadata=b"r")],
    )
    driver.group.join(request, "", True, "client", "/127.0.0.1", "again", driver.now_ms)
    driver.take()
    assert driver.joined["a"].error_code == ErrorCode.REBALANCE_IN_PROGRESS


def test_commits_are_checked_against_members_and_generation() -> None:
    driver = Driver()
    driver.group.check_commit("", None, -1, driver.now_ms)
    driver.join("a")
    with pytest.raises(RebalanceInProgress):
        driver.group.check_commit("a", None, 1, driver.now_ms)
    driver.sync("a")
    driver.end_stores()
    driver.group.check_commit("a", None, 1, driver.now_ms)
    with pytest.raises(UnknownMemberId):
        driver.group.check_commit("", None, -1, driver.now_ms)
    with pytest.raises(UnknownMemberId):
        driver.group.check_commit("b", None, 1, driver.now_ms)
    with pytest.raises(IllegalGeneration):
        driver.group.check_commit("a", None, 0, driver.now_ms)


@pytest.mark.parametrize(("field", "value"), [("protocol_type", "connect"), ("protocol_name", "other")])
def test_a_sync_for_another_protocol_is_refused(field: str, value: str) -> None:
    driver = Driver()
    driver.join("a")
    request = SyncGroupRequest(group_id="g", generation_id=1, member_id="a", **{field: value})
    driver.group.sync(request, "a", driver.now_ms)
    driver.take()
    assert driver.synced["a"].error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_a_restored_group_keeps_its_members() -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    value = stored_value(driver.group, driver.now_ms, None)
    driver.now_ms += 100_000
    driver.group = ClassicGroup.from_stored("g", value, driver.limits, driver.now_ms)
    driver.heartbeat("a", "i-a")
    answer = driver.sync("b")
    assert answer is not None
    assert answer.assignment == b"b"
    driver.after(SESSION_MS - 1)
    driver.heartbeat("a", "i-a")
    driver.after(1)
    assert list(driver.group.members) == ["a"]


def test_a_retired_group_fails_pending_and_new_requests() -> None:
    driver = Driver()
    driver.stable("a")
    driver.join("b")
    driver.group.retire()
    driver.take()
    assert driver.joined["b"].error_code == ErrorCode.NOT_COORDINATOR
    with pytest.raises(CoordinatorNotAvailable):
        driver.heartbeat("a")


def test_a_description_only_has_metadata_and_assignments_once_the_group_is_stable() -> None:
    driver = Driver()
    driver.join("a")
    answer = describe_group(driver.group)
    assert (answer.group_state, answer.protocol_data) == ("CompletingRebalance", "")
    assert answer.members[0].member_metadata == b""
    driver.sync("a", a=b"all")
    driver.end_stores()
    answer = describe_group(driver.group)
    assert (answer.group_state, answer.protocol_type, answer.protocol_data) == ("Stable", "consumer", "range")
    assert (answer.members[0].member_metadata, answer.members[0].member_assignment) == (b"r", b"all")


def test_subscribed_topics_are_unknown_if_one_member_sends_garbage() -> None:
    driver = Driver()
    subscription = b"\0\1" + b"\0\0\0\2\0\1x\0\1y" + b"\xff\xff\xff\xff" + b"\0\0\0\0"
    driver.join("a", protocols=(("range", subscription),))
    assert driver.group.subscribed_topics() == {"x", "y"}
    driver.join("b", protocols=(("range", b"\0\1\0\0\0\x09"),))
    assert driver.group.subscribed_topics() is None


def test_unused_protocol_names_are_forgotten() -> None:
    driver = Driver()
    driver.join("stays", protocols=(("range", b""),))
    for count in range(100):
        driver.join(f"m{count}", protocols=(("range", b""), (f"odd-{count}", b"")))
        driver.group.leave([(f"m{count}", None)], driver.now_ms)
        driver.take()
    assert set(driver.group.members.protocol_counts) == {"range"}


def test_a_member_that_makes_the_group_too_large_to_store_is_removed() -> None:
    driver = Driver(max_record_bytes=1000)
    driver.stable("a")
    assert driver.join("large", protocols=(("range", bytes(985)),)) is None
    answer = driver.join("a", member_id="a")
    assert answer is not None
    assert (answer.error_code, [member.member_id for member in answer.members]) == (0, ["a"])
    assert driver.joined["large"].error_code == ErrorCode.GROUP_MAX_SIZE_REACHED


def test_the_largest_member_is_removed_if_storing_the_group_fails_on_size() -> None:
    driver = Driver()
    driver.stable("a", "b")
    driver.join("b", member_id="b", protocols=(("range", bytes(2000)),))
    driver.join("a", member_id="a")
    driver.sync("b")
    driver.sync("a", a=b"all")
    driver.end_stores(MessageTooLarge("too large"))
    assert driver.synced["b"].error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert driver.synced["a"].error_code == ErrorCode.REBALANCE_IN_PROGRESS
    assert list(driver.group.members) == ["a"]


def test_more_assignments_than_the_maximum_group_size_are_rejected() -> None:
    driver = Driver(max_size=2)
    driver.join("a")
    answer = driver.sync("a", a=b"", b=b"", c=b"")
    assert answer is not None
    assert answer.error_code == ErrorCode.INVALID_REQUEST


def test_a_member_whose_metadata_could_never_be_stored_is_refused_at_once() -> None:
    answer = Driver(max_record_bytes=1000).join("a", protocols=(("range", bytes(1001)),))
    assert answer is not None
    assert answer.error_code == ErrorCode.GROUP_MAX_SIZE_REACHED


def test_the_memory_limit_bounds_a_group_whose_size_is_unlimited() -> None:
    assert Settings().group_max_size == GroupLimits().max_size == 2**31 - 1
    memory = GroupsMemory(8 << 20)
    driver = Driver(memory=memory, initial_delay_ms=60_000)
    answers = (driver.join(f"member {number}") for number in range(10_000))
    assert next(filter(None, answers)).error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert len(driver.group.members) > 2000
    assert memory.used == pytest.approx(4 << 20, rel=0.01), "a client gets half"


@pytest.mark.parametrize("request_name", ["join", "sync", "commit"])
def test_any_request_of_a_member_extends_its_session(request_name: str) -> None:
    driver = Driver()
    driver.stable("a", "b")
    driver.after(100)

    if request_name == "join":
        driver.rejoin("b")
    elif request_name == "sync":
        driver.sync("b")
    else:
        driver.group.check_commit("b", None, 2, driver.now_ms)

    driver.assert_removed_after(SESSION_MS, "b")


def test_a_sync_from_a_stranger_an_old_generation_or_during_a_rebalance_stores_nothing() -> None:
    driver = Driver()
    driver.join("a")
    assert driver.sync("stranger").error_code == ErrorCode.UNKNOWN_MEMBER_ID
    assert driver.sync("a", generation=0).error_code == ErrorCode.ILLEGAL_GENERATION

    driver.join("b")
    assert driver.sync("a").error_code == ErrorCode.REBALANCE_IN_PROGRESS
    assert not driver.stores


def test_a_repeated_sync_fails_the_first_and_gets_its_assignment() -> None:
    driver = Driver()
    driver.join("a")
    driver.sync("a", a=b"first")
    again = SyncGroupRequest(
        group_id="g", generation_id=1, member_id="a", protocol_type="consumer", protocol_name="range"
    )

    driver.group.sync(again, "again", driver.now_ms)
    assert driver.group.is_storing

    driver.end_stores()
    assert driver.synced["a"].error_code == ErrorCode.REBALANCE_IN_PROGRESS
    assert driver.synced["again"].assignment == b"first"
    assert not driver.group.is_storing


def test_only_assignments_that_would_be_kept_need_memory() -> None:
    driver = Driver(memory=GroupsMemory(20_000))
    driver.stable("a", "b")
    large = bytes(20_000)
    assert driver.sync("a", a=large).assignment == b"a"

    driver.rejoin("a", "b")
    assert driver.sync("b", a=large) is None
    assert driver.sync("a", a=large).error_code == ErrorCode.GROUP_MAX_SIZE_REACHED


def test_the_late_store_of_an_old_generation_releases_no_assignment() -> None:
    driver = Driver()
    driver.join("a")
    driver.sync("a", a=b"old")
    driver.join("b")
    driver.rejoin("a")
    driver.sync("a", a=b"new")

    driver.group.stored(1, None, driver.now_ms)
    assert not driver.group.pop_effects()

    driver.group.stored(2, None, driver.now_ms)
    driver.take()
    assert driver.synced["a"].assignment == b"new"


def test_a_member_can_commit_neither_without_a_generation_nor_after_it_has_left() -> None:
    driver = Driver()
    driver.stable("a")
    with pytest.raises(IllegalGeneration):
        driver.group.check_commit("a", None, -1, driver.now_ms)

    driver.leave("a")
    for generation in (0, 1, 2):
        with pytest.raises(UnknownMemberId):
            driver.group.check_commit("a", None, generation, driver.now_ms)


def test_a_retired_group_holds_no_memory_and_waits_for_nothing() -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    driver.join("a2", instance="i-a")
    driver.join("b", needs_member_id=True)

    driver.group.retire(CoordinatorNotAvailable("stopping"))
    driver.take()

    assert driver.joined["a2"].error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert driver.limits.memory.used == 0
    assert (driver.group.next_deadline_ms, driver.group.leader) == (None, None)
    assert not driver.group.is_storing


def test_a_retired_group_cannot_be_changed() -> None:
    driver = Driver()
    group = driver.group

    group.retire()

    assert driver.join("a").error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    for change in (
        group.rebalance,
        group.remove_all,
        partial(group.leave, []),
        partial(group.check_commit, "", None, -1),
    ):
        with pytest.raises(CoordinatorNotAvailable):
            change(driver.now_ms)


@pytest.mark.parametrize(("protocol_type", "topics"), [("consumer", {"x"}), ("connect", None)])
def test_all_topics_count_as_in_use_unless_the_members_are_stable_consumers(protocol_type, topics) -> None:
    driver = Driver()
    driver.join("a", protocol_type=protocol_type, protocols=(("range", SUBSCRIPTION_TO_X),))
    assert driver.group.topics_in_use() is None

    driver.sync("a")
    driver.end_stores()
    assert driver.group.topics_in_use() == topics

    driver.leave("a")
    assert driver.group.topics_in_use() == set()
    assert driver.group.protocol is None


@pytest.mark.parametrize("given", [{"protocol_type": ""}, {"protocols": ()}])
def test_the_first_member_must_name_its_protocols(given: dict[str, Any]) -> None:
    assert Driver().join("a", **given).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_metadata_that_could_never_be_stored_starts_no_rebalance() -> None:
    driver = Driver(max_record_bytes=1000)
    driver.stable("a")

    driver.join("b", protocols=(("range", bytes(1001)),))

    assert driver.group.state is GroupState.STABLE


def test_a_member_of_a_full_group_may_repeat_its_join_before_and_after_the_answer() -> None:
    driver = Driver(max_size=1, initial_delay_ms=1)
    driver.join("a")

    driver.join("again", member_id="a")
    assert "again" not in driver.joined

    driver.after(1)
    assert driver.joined["again"].generation_id == 1

    driver.rejoin("a")
    assert driver.joined["a"] == driver.joined["again"]


def test_each_cause_of_a_rebalance_is_reported_once() -> None:
    driver = Driver()
    driver.stable("a", "b")
    assert driver.causes == [Cause.JOINED, Cause.JOINED]

    driver.causes.clear()
    driver.join("a", member_id="a", protocols=(("range", b"other user data"),))
    driver.join("b", member_id="b", protocols=(("range", SUBSCRIPTION_TO_X),))
    driver.sync("a")
    driver.end_stores(KafkaStorageError("disk full"))
    driver.leave("a")
    driver.after(SESSION_MS)
    assert driver.causes == [Cause.ASKED, Cause.NEW_SUBSCRIPTION, Cause.NOT_STORED, Cause.LEFT, Cause.SESSION_EXPIRED]


def test_a_handed_out_id_cannot_take_the_instance_id_of_a_member() -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    driver.join("b", needs_member_id=True)

    answer = driver.join("b", member_id="b", instance="i-a")

    assert answer.error_code == ErrorCode.FENCED_INSTANCE_ID


@pytest.mark.parametrize(("member_id", "instance"), [("", "i-a"), ("a", "i-unknown")])
def test_a_static_member_that_nobody_has_replaced_is_not_fenced(member_id: str, instance: str) -> None:
    driver = Driver()
    driver.stable("a", instances=True)

    with pytest.raises(UnknownMemberId):
        driver.heartbeat(member_id, instance)


def test_a_new_instance_fences_a_waiting_sync_and_restarts_the_rebalance() -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    driver.rejoin("a", "b")
    driver.sync("b")

    driver.join("b2", instance="i-b")

    assert driver.synced["b"].error_code == ErrorCode.FENCED_INSTANCE_ID
    assert driver.group.state is GroupState.PREPARING_REBALANCE
    assert driver.causes[-1] is Cause.JOINED


def test_a_new_instance_that_changes_the_protocol_begins_a_generation() -> None:
    driver = Driver()
    driver.stable("a", instances=True)

    answer = driver.join("a2", instance="i-a", protocols=(("sticky", b""), ("range", b"")))

    assert (answer.generation_id, answer.protocol_name) == (2, "sticky")


@pytest.mark.parametrize(("error", "staying"), [(None, "a2"), (KafkaStorageError("disk full"), "a")])
def test_a_full_session_follows_the_slow_store_of_a_new_instance(error: KafkaError | None, staying: str) -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    driver.join("a2", instance="i-a")

    driver.after(2 * SESSION_MS)
    assert driver.group.is_storing

    driver.end_stores(error)
    assert not driver.group.is_storing
    driver.assert_removed_after(SESSION_MS, staying)


def test_only_the_last_of_several_new_instances_is_admitted_and_only_after_its_own_store() -> None:
    driver = Driver()
    driver.stable("a", instances=True)
    for name in ("a2", "a3", "a4"):
        driver.join(name, instance="i-a")

    for error in (KafkaStorageError("disk full"), None, None):
        assert "a4" not in driver.joined
        driver.group.stored(1, error, driver.now_ms)
        driver.take()

    assert driver.joined["a2"].error_code == driver.joined["a3"].error_code == ErrorCode.FENCED_INSTANCE_ID
    assert driver.joined["a4"].error_code == 0


def test_a_new_instance_waits_for_a_rebalance_that_began_during_its_store() -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    driver.join("b2", instance="i-b")
    driver.join("c")

    driver.end_stores()
    driver.rejoin("a")

    assert driver.joined["b2"].generation_id == 3


def test_a_new_instance_is_removed_if_neither_it_nor_the_old_one_syncs() -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    driver.rejoin("a", "b")
    driver.sync("a")
    driver.end_stores()
    driver.join("b2", instance="i-b")
    driver.end_stores()

    driver.keep_alive(REBALANCE_MS, "a", "b2")

    assert list(driver.group.members) == ["a"]


def test_a_restored_group_would_be_stored_as_it_was() -> None:
    driver = Driver()
    driver.stable("a", "b", instances=True)
    value = stored_value(driver.group, 5, None)
    value.leader = "b"

    group = ClassicGroup.from_stored("g", value, GroupLimits(max_size=2), 9)

    assert stored_value(group, 5, None) == value
    assert (group.state, group.protocol_type, group.empty_since_ms) == (GroupState.STABLE, "consumer", 5)
    assert [session.deadline_ms for session in group.sessions()] == [9 + SESSION_MS] * 2


def test_a_group_that_is_restored_without_a_leader_rebalances() -> None:
    driver = Driver()
    driver.stable("a")
    value = stored_value(driver.group, -1, None)
    value.leader = None

    group = ClassicGroup.from_stored("g", value, driver.limits, 9)

    assert (group.state, group.leader, group.empty_since_ms) == (GroupState.PREPARING_REBALANCE, "a", None)


@pytest.mark.parametrize(("asked_ms", "given_ms"), [(-1, SESSION_MS), (0, 0)])
def test_the_session_timeout_stands_in_only_for_a_missing_rebalance_timeout(asked_ms: int, given_ms: int) -> None:
    driver = Driver()

    driver.join("a", rebalance_ms=asked_ms)

    assert driver.group.members["a"].rebalance_timeout_ms == given_ms


def test_a_group_that_never_had_members_has_an_empty_protocol_type() -> None:
    group = Driver().group

    assert describe_group(group).protocol_type == stored_value(group, 0, None).protocol_type == ""


def test_a_member_that_was_stored_without_a_rebalance_timeout_gets_its_session_timeout() -> None:
    driver = Driver()
    driver.stable("a")
    value = stored_value(driver.group, 0, None)
    value.members[0].rebalance_timeout = -1

    group = ClassicGroup.from_stored("g", value, driver.limits, 0)

    assert group.members["a"].rebalance_timeout_ms == SESSION_MS
