"""What a new node must have before it may join, and before it may lead."""

import pytest
from support.metadata.image_commands import Applied, create, register

from walrusmq.broker.metadata.capabilities import CODECS_EXTRA
from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    NamedValue,
    ResourceType,
    SetConfigs,
    SetFeatureLevel,
    UnregisterNode,
)
from walrusmq.broker.metadata.profiles import Capability, NodeProfile
from walrusmq.broker.metadata.refusals import ProtectionMissing


def having(*names):
    """A capability in capitals isn't needed to lead."""
    return NodeProfile(capabilities=[Capability(name=name, is_needed_to_lead=not name.isupper()) for name in names])


def cluster(*profiles):
    """The nodes' incarnations equal their ids."""
    nodes = [register(node_id, profile=profile) for node_id, profile in enumerate(profiles, 1)]
    applied = Applied(*nodes, SetFeatureLevel(level=FEATURE_LEVEL))
    for node, profile in zip(applied.image.nodes.values(), profiles, strict=True):
        node.profile = profile
    return applied


@pytest.mark.parametrize(
    ("members", "new", "awaited"),
    [
        ([having("a", "b", "C")], having("b"), ("a",)),
        ([having("a", "b"), having("b")], having(), ("b",)),
        ([having("a"), None], having(), ("a",)),
        ([having("a")], None, ()),
        ([None], having(), ()),
    ],
)
def test_a_new_node_waits_for_what_all_known_members_need_to_lead(members, new, awaited):
    applied = cluster(*members)
    applied.apply(register(9, profile=new))
    assert applied.image.nodes[9].awaited == awaited


def test_waiting_nodes_set_no_example_and_wait_only_while_a_member_has_more():
    applied = cluster(having("a"))
    for node_id in (2, 3, 2):
        applied.apply(register(node_id, profile=having()))
    assert [node.awaited for node in applied.image.nodes.values()] == [(), ("a",), ("a",)]

    applied.apply(UnregisterNode(node_id=1, incarnation=1))
    assert [node.awaited for node in applied.image.nodes.values()] == [(), ()]


@pytest.mark.parametrize(
    ("name", "configs", "defaults", "is_needed"),
    [
        ("t", {}, {}, False),
        ("t", {"compression_type": "lz4"}, {}, True),
        ("t", {"cleanup_policy": "delete,compact"}, {}, True),
        ("__internal", {"cleanup_policy": "compact"}, {}, False),
        ("_schemas", {"cleanup_policy": "compact"}, {}, False),
        ("t", {"compression_type": "producer"}, {"compression.type": "lz4"}, True),
        ("t", {"cleanup_policy": "delete"}, {"log.cleanup.policy": "compact"}, True),
    ],
)
def test_the_codecs_are_needed_if_a_present_or_future_topic_unpacks_its_batches(name, configs, defaults, is_needed):
    applied, topic = cluster(having(CODECS_EXTRA)), create(**configs)
    topic.name = name
    applied.apply(topic)
    values = [NamedValue(name=key, value=value) for key, value in defaults.items()]
    applied.apply(SetConfigs(resource_type=ResourceType.BROKER, configs=values))

    applied.apply(register(2, profile=having()))
    assert applied.image.nodes[2].awaited == (CODECS_EXTRA,) * is_needed


def test_a_new_node_may_lack_only_the_protections_that_some_member_lacks():
    lacking = NodeProfile(absent_protections=["a", "b", "c"])
    cluster(None).apply(register(9, profile=lacking))

    with pytest.raises(ProtectionMissing, match=r"lacks \(b\)"):
        cluster(NodeProfile(protections=["a", "b"]), NodeProfile(protections=["b"]), None).apply(
            register(9, profile=lacking)
        )
