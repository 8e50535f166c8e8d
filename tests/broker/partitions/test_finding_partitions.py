"""Looking up partitions by name, and the errors for those that this node doesn't serve."""

import pytest
from support.metadata.handler_fakes import FakeNode, FakePartition

from walrusmq.broker.metadata.commands import CreateTopic, NewPartition
from walrusmq.broker.partitions.led_partitions import NO_EPOCH
from walrusmq.protocol.errors import (
    FencedLeaderEpoch,
    KafkaError,
    UnknownLeaderEpoch,
    UnknownTopicOrPartition,
)


def a_node() -> FakeNode:
    node = FakeNode()
    node.join(2)
    partitions = [NewPartition(assigned=[node_id]) for node_id in (1, 2)]
    node.apply(CreateTopic(topic_id=b"t" * 16, name="t", partitions=partitions))
    return node


def test_a_partition_that_this_node_leads_is_found() -> None:
    node, partition = a_node(), FakePartition()
    node.led.by_name["t"] = {0: partition}
    assert node.led.find("t", 0, NO_EPOCH) is partition


@pytest.mark.parametrize(("epoch", "error"), [(-2, FencedLeaderEpoch), (4, FencedLeaderEpoch), (6, UnknownLeaderEpoch)])
def test_a_wrong_leader_epoch_is_rejected(epoch: int, error: type[KafkaError]) -> None:
    node, partition = a_node(), FakePartition(leader_epoch=5)
    node.led.by_name["t"] = {0: partition}
    for said in (NO_EPOCH, 5):
        assert node.led.find("t", 0, said) is partition
    with pytest.raises(error):
        node.led.find("t", 0, epoch)


@pytest.mark.parametrize(("topic", "index"), [("none", 0), ("a b", 0), ("t", 2), ("t", -1)])
def test_a_partition_that_is_not_in_the_image_is_unknown(topic: str, index: int) -> None:
    with pytest.raises(UnknownTopicOrPartition):
        a_node().led.find(topic, index, NO_EPOCH)
