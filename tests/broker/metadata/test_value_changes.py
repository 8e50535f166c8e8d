"""Which changes of a value are dangerous, and what a removal announces."""

import random

import pytest
from support.seeds import seeds

from walrusmq.broker.assembly.cluster_settings import adopt_settings
from walrusmq.broker.metadata.commands import RegisterNode, SetFeatureLevel, UnregisterNode
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.own_profile import profile_of
from walrusmq.broker.metadata.value_changes import ACCEPTS, ValueChange, find_changes, removal_effects
from walrusmq.broker.metadata.values_in_effect import APPEND_TIME, TIMESTAMP_TYPE, pins_before_removal
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.node_settings import CLUSTER_SETTINGS

VALUES = {
    "log.retention.ms": ["1000", "-1"],
    "log.cleanup.policy": ["compact", "compact,delete"],
    "message.max.bytes": ["1000", "5000000"],
    TIMESTAMP_TYPE: [APPEND_TIME, "CreateTime"],
}


@pytest.mark.parametrize(
    ("name", "lax", "strict"),
    [
        ("log.retention.ms", "-1", "1000"),
        ("message.max.bytes", "2000", "1000"),
        ("min.insync.replicas", "1", "2"),
        ("auto.create.topics.enable", "true", "false"),
        (TIMESTAMP_TYPE, APPEND_TIME, "CreateTime"),
    ],
)
def test_a_change_is_stricter_in_one_direction(name, lax, strict):
    assert ValueChange(name, lax, strict).is_stricter
    assert not ValueChange(name, strict, lax).is_stricter


def test_each_measure_is_of_a_cluster_setting():
    assert ACCEPTS.keys() <= CLUSTER_SETTINGS.keys()


def test_another_spelling_the_default_and_an_unreadable_value_are_no_change():
    before = {"log.retention.ms": "1h", "num.partitions": "1", "message.max.bytes": "many"}
    assert not list(find_changes(before, {"log.retention.ms": "3600000"}))


@pytest.mark.parametrize("level", [9, 10])
@pytest.mark.parametrize("seed", seeds(8, 300))
def test_a_removal_announces_each_change_and_none_deletes_more(seed, level):
    chance = random.Random(seed)
    image = ClusterImage()
    members = {}

    def apply(command):
        image.apply(image.applied_index + 1, command)

    def start(node_id):
        given = {name: chance.choice(texts) for name, texts in VALUES.items() if chance.random() < 0.5}
        members[node_id] = Settings.load(given)
        return profile_of(members[node_id])

    def in_effect():
        for node_id in image.nodes:
            adopt_settings(members[node_id], image, node_id)
        return {(node_id, name): members[node_id].text(name) for node_id in image.nodes for name in VALUES}

    apply(RegisterNode(node_id=1))
    apply(SetFeatureLevel(level=level, profile=start(1)))
    for node_id in (2, 3, 4, chance.randint(1, 4)):
        apply(RegisterNode(node_id=node_id, profile=start(node_id)))

    for node_id in chance.sample([1, 2, 3, 4], 3):
        before = in_effect()
        stored = image.snapshot()
        announced = {finding.what for finding in removal_effects(image, [node_id])}
        assert image.snapshot() == stored

        pins = list(pins_before_removal(image, node_id))
        for command in (*pins, UnregisterNode(node_id=node_id, incarnation=image.nodes[node_id].incarnation)):
            apply(command)

        changed = {ValueChange(key[1], before[key], text) for key, text in in_effect().items() if text != before[key]}
        assert {what for what in announced if " pins " not in what} == {
            f"the removal changes {change.describe()}" for change in changed
        }
        assert len(announced) == len(changed) + len(pins)
        assert {change.name for change in changed if change.is_stricter} <= {"message.max.bytes"}
