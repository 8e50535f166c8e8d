"""A roster's totals follow its members through every change and every undo."""

import random
from collections import Counter
from dataclasses import replace

import pytest
from support.seeds import seeds

from walrusmq.broker.groups.assigned.consumer_members import (
    CONSUMER_BYTES,
    HELD_BYTES,
    MAX_MEMBER_ID_LENGTH,
    MAX_SUBSCRIBED_TOPICS,
    NAME_BYTES,
    Classic,
    ConsumerMember,
    ConsumerRoster,
    MemberProgress,
    check_texts,
)
from walrusmq.broker.groups.assigned.subscriptions import Subscription
from walrusmq.broker.groups.members import MAX_NAME_LENGTH, PROTOCOL_BYTES, GroupsMemory
from walrusmq.protocol.errors import InvalidRequest


@pytest.mark.parametrize(
    ("fields", "more_bytes"),
    [
        ({}, 0),
        ({"instance_id": "i", "rack_id": "rr", "client_id": "cccc"}, 7),
        ({"subscription": Subscription(frozenset({"a", "bb"}), "p.*", ("user", "host"))}, 2 * NAME_BYTES + 14),
        ({"classic": Classic(10, [("range", b"data"), ("a", b"")])}, 2 * PROTOCOL_BYTES + 10),
        ({"assigned": {(b"t", 0): 1, (b"t", 1): 1}, "revoking": {(b"t", 2): 1}}, 3 * HELD_BYTES),
    ],
)
def test_all_that_a_client_can_make_a_member_hold_counts_as_its_memory(fields, more_bytes):
    member = ConsumerMember("m", **fields)
    assert member.size_bytes == member.size_bytes == CONSUMER_BYTES + 1 + more_bytes


@pytest.mark.parametrize("name", ["member_id", "instance_id", "rack_id", "client_id", "subscription"])
def test_names_are_limited_in_length_and_in_number(name):
    def member(excess):
        if name == "subscription":
            return ConsumerMember("m", subscription=Subscription(frozenset(range(MAX_SUBSCRIBED_TOPICS + excess))))
        limit = MAX_MEMBER_ID_LENGTH if name == "member_id" else MAX_NAME_LENGTH
        return replace(ConsumerMember("m"), **{name: "x" * (limit + excess)})

    check_texts(member(0))
    with pytest.raises(InvalidRequest):
        check_texts(member(1))


def some_member(chance, member_id):
    member = ConsumerMember(
        member_id,
        instance_id=chance.choice([None, f"pod-{member_id}"]),
        subscription=Subscription(pattern=chance.choice(["", "p"])),
        classic=chance.choice([None, Classic(1, [("range", b"")])]),
    )
    own = [(member_id.encode(), index) for index in chance.sample(range(3), 2)]
    return member.at(chance.randint(1, 2), chance.choice(list(MemberProgress)), own[:1], own[1:])


@pytest.mark.parametrize("seed", seeds(3, 200))
def test_the_totals_are_those_of_the_present_members(seed):
    chance, memory = random.Random(seed), GroupsMemory()
    roster, stored, present, changed_bytes = ConsumerRoster(memory), {}, {}, 0

    for _ in range(100):
        member_id = chance.choice("abc")
        match action := chance.choice(["put"] * 5 + ["remove", "remove", "keep", "undo", "clear"]):
            case "put":
                present[member_id] = some_member(chance, member_id)
                changed_bytes += present[member_id].size_bytes
                roster.put(present[member_id])
            case "remove":
                if member_id in present:
                    changed_bytes += present.pop(member_id).size_bytes
                    roster.remove(member_id)
            case _:
                {"keep": roster.keep_changes, "undo": roster.undo_changes, "clear": roster.clear}[action]()
                stored = {"keep": present, "undo": stored, "clear": {}}[action]
                present, changed_bytes = dict(stored), 0

        members = present.values()
        assert (dict(roster), roster.changed_bytes) == (present, changed_bytes)
        assert memory.used == sum(each.size_bytes for each in members)
        assert roster.held == {partition for each in members for partition in (*each.assigned, *each.revoking)}
        assert dict(roster.settled) == Counter(each.epoch for each in members if each.progress is MemberProgress.STABLE)
        assert dict(roster.patterns) == Counter("p" for each in members if each.subscription.pattern)
        assert roster.classic_count == roster.protocols["range"] == sum(each.classic is not None for each in members)

        static = next((each for each in members if each.instance_id == "pod-a"), None)
        assert (roster.static("pod-a"), roster.named("a", "pod-a"), roster.named("b", "pod-a")) == (
            static,
            static,
            None,
        )
