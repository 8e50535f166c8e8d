"""AlterClientQuotas: which entities and limits a change may name, and what it stores."""

import logging

import pytest
from support.metadata.handler_fakes import FakeNode, answer

from walrusmq.broker.handlers.alter_client_quotas import (
    MAX_NAME_LENGTH,
    MAX_RATE,
    _entity,
    _limits,
    alter_client_quotas,
)
from walrusmq.broker.metadata.quotas import DEFAULT, REMOVED, Entity
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, RequestTimedOut
from walrusmq.protocol.messages.alter_client_quotas import AlterClientQuotasRequest, EntryData, OpData
from walrusmq.protocol.messages.describe_client_quotas import EntityData

RATE = "producer_byte_rate"
LONGEST_NAME = "n" * MAX_NAME_LENGTH


@pytest.fixture
def node():
    return FakeNode()


def change(user, **limits):
    """An entry for a user. None removes a limit."""
    ops = [OpData(key=key, value=value or 0, remove=value is None) for key, value in limits.items()]
    return EntryData(entity=[EntityData(entity_type="user", entity_name=user)], ops=ops)


def alter(node, *entries, validate_only=False):
    """Return each entry's error. An error comes with a message, and a success without one."""
    request = AlterClientQuotasRequest(entries=list(entries), validate_only=validate_only)
    results = answer(alter_client_quotas, request, node, 1).entries
    assert [result.entity for result in results] == [entry.entity for entry in entries]
    assert all(result.error_message if result.error_code else result.error_message is None for result in results)
    return [result.error_code for result in results]


def entity(*parts):
    return _entity([EntityData(entity_type=kind, entity_name=name) for kind, name in parts])


def test_an_entity_is_a_user_or_a_client_id_or_both():
    assert entity(("user", LONGEST_NAME)) == Entity(LONGEST_NAME, None)
    assert entity(("client-id", "c"), ("user", None)) == Entity(DEFAULT, "c")


@pytest.mark.parametrize(
    ("parts", "complaint"),
    [
        ([("ip", "10.0.0.1")], "no quotas by ip"),
        ([("group", "g")], "one of each"),
        ([("user", "a"), ("user", "b")], "one of each"),
        ([("user", LONGEST_NAME + "n")], "characters"),
    ],
)
def test_any_other_entity_is_refused_with_the_reason(parts, complaint):
    with pytest.raises(InvalidRequest, match=complaint):
        entity(*parts)


@pytest.mark.parametrize("value", [1, MAX_RATE])
def test_a_rate_is_any_positive_long(value):
    assert _limits([OpData(key=RATE, value=value, remove=False)]) == {RATE: value}


def test_removing_an_unknown_quota_does_not_hide_the_other_changes():
    changes = [OpData(key=key, value=5, remove=True) for key in ("request_percentage", RATE)]
    assert _limits(changes) == {RATE: REMOVED}


@pytest.mark.parametrize("values", [[MAX_RATE * 2], [1, 2]])
def test_a_rate_beyond_a_long_or_a_second_rate_is_refused(values):
    with pytest.raises(InvalidRequest):
        _limits([OpData(key=RATE, value=value, remove=False) for value in values])


@pytest.mark.parametrize("validate_only", [False, True])
def test_each_entry_succeeds_or_fails_by_itself(node, validate_only):
    entries = [change("a", unknown=1), *(change(user, **{RATE: rate}) for user, rate in (("b", 1), ("b", 2), ("c", 3)))]
    assert alter(node, *entries, validate_only=validate_only) == [ErrorCode.INVALID_REQUEST, 0] * 2

    stored = {Entity("b", None): {RATE: 1}, Entity("c", None): {RATE: 3}}
    assert node.image.quotas == ({} if validate_only else stored)


def test_a_change_leaves_the_other_limit_and_the_last_removal_takes_the_entity(node):
    alter(node, change("a", producer_byte_rate=1, consumer_byte_rate=2))
    alter(node, change("a", producer_byte_rate=3))
    assert node.image.quotas == {Entity("a", None): {RATE: 3, "consumer_byte_rate": 2}}

    alter(node, change("a", consumer_byte_rate=None))
    assert node.image.quotas == {Entity("a", None): {RATE: 3}}

    assert alter(node, change("a", producer_byte_rate=None), change("b", producer_byte_rate=None)) == [0, 0]
    assert node.image.quotas == {}


def test_at_the_limit_of_entities_only_a_new_one_is_refused(node, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.metadata.quotas.MAX_ENTITIES", 1)
    alter(node, change("a", producer_byte_rate=1))

    entries = change("", producer_byte_rate=1), change("b", producer_byte_rate=1), change("a", producer_byte_rate=2)
    assert alter(node, *entries) == [ErrorCode.INVALID_REQUEST, ErrorCode.POLICY_VIOLATION, 0]
    assert node.image.quotas == {Entity("a", None): {RATE: 2}}


def test_the_answer_waits_until_the_other_nodes_have_the_change(node):
    spread = []

    async def others_have_applied():
        spread.append(dict(node.image.quotas))

    node.others_have_applied = others_have_applied
    alter(node, change("a", producer_byte_rate=1))
    assert spread == [{Entity("a", None): {RATE: 1}}]


def test_the_audit_log_names_what_was_changed_or_may_have_been(node, caplog):
    node.refusals = [InvalidRequest("no"), RequestTimedOut("late")]
    with caplog.at_level(logging.INFO, "walrusmq.audit"):
        codes = alter(node, *(change(user, producer_byte_rate=1) for user in ("refused", "slow", None)))

    assert codes == [ErrorCode.INVALID_REQUEST, ErrorCode.REQUEST_TIMED_OUT, 0]
    assert [line.partition("changed the quotas of ")[2] for line in caplog.messages] == [
        "user slow (timed out, but may still take effect)",
        "user (default)",
    ]
