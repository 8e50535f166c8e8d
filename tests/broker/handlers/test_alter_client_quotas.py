"""Which entities and limits a change of quotas may name."""

import pytest

from walrusmq.broker.handlers.alter_client_quotas import MAX_NAME_LENGTH, MAX_RATE, _entity, _limits
from walrusmq.broker.metadata.quotas import DEFAULT, REMOVED, Entity
from walrusmq.protocol.errors import InvalidRequest
from walrusmq.protocol.messages.alter_client_quotas import OpData
from walrusmq.protocol.messages.describe_client_quotas import EntityData

RATE = "producer_byte_rate"
LONGEST_NAME = "n" * MAX_NAME_LENGTH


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
