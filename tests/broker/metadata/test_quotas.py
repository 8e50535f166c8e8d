"""Quotas in a snapshot of the cluster image."""

import pytest
from support.metadata.handler_fakes import FakeNode

from walrusmq.broker.metadata.quotas import DEFAULT, REMOVED, Entity, SetQuotas, saved_entity, set_quotas
from walrusmq.protocol.errors import PolicyViolation
from walrusmq.runtime.timing.time_slicer import run_to_end


def image_with(quotas):
    node = FakeNode()
    for entity, limits in quotas.items():
        node.apply(SetQuotas(quotas=saved_entity(entity, limits)))
    return node.image


def test_a_snapshot_replaces_all_quotas_with_its_own():
    quotas = {
        Entity("u", "c"): {"producer_byte_rate": 1.0, "consumer_byte_rate": 2.0},
        Entity("u", None): {"producer_byte_rate": 3.0},
        Entity("u", DEFAULT): {"producer_byte_rate": 4.0},
        Entity(None, "u"): {"consumer_byte_rate": 5.0},
    }
    follower = image_with({Entity("lifted", None): {"producer_byte_rate": 6.0}})

    snapshot = run_to_end(image_with(quotas).snapshot_in_steps())
    run_to_end(follower.load_in_steps(snapshot))
    assert follower.quotas == quotas


def test_only_so_many_entities_have_quotas_but_those_can_still_change(monkeypatch):
    monkeypatch.setattr("walrusmq.broker.metadata.quotas.MAX_ENTITIES", 1)
    quotas, one, other = {}, Entity("u", None), Entity(None, "c")
    for entity, limits in [(one, {"a": 1.0, "b": 2.0}), (one, {"a": REMOVED, "c": 0.5}), (other, {"a": REMOVED})]:
        set_quotas(quotas, saved_entity(entity, limits))

    with pytest.raises(PolicyViolation, match="at most 1 users and clients"):
        set_quotas(quotas, saved_entity(other, {"a": 1.0}))
    assert quotas == {one: {"b": 2.0, "c": 0.5}}

    set_quotas(quotas, saved_entity(one, {"b": REMOVED, "c": REMOVED}))
    assert quotas == {}
