import pytest
from support.clients.own import delete

from walrusmq.client import Admin, BrokerError, Producer, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest


async def test_a_topic_is_created_extended_and_deleted(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=2, configs={"retention.ms": "1000000"})
        assert topic in await admin.list_topics()
        await admin.add_partitions(topic, 3)
        (described,) = await admin.describe_topics(topic)
        assert [each.partition for each in described.partitions] == [0, 1, 2]
        await delete(admin, topic)
        with pytest.raises(BrokerError, match=f"topic {topic}: UNKNOWN_TOPIC_OR_PARTITION"):
            await admin.describe_topics(topic)


async def test_settings_of_a_topic_are_changed_and_reset(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, configs={"retention.ms": "1000000"})
        await admin.alter_configs(topic, {"retention.ms": None, "max.message.bytes": "5000"})
        configs = await admin.describe_configs(topic)
        assert configs["retention.ms"].is_default
        assert (configs["max.message.bytes"].value, configs["max.message.bytes"].is_default) == ("5000", False)
        with pytest.raises(BrokerError, match="INVALID_CONFIG"):
            await admin.alter_configs(topic, {"retention.ms": "soon"})


async def test_an_error_has_the_brokers_code_and_message(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic)
        with pytest.raises(BrokerError, match="already exists") as raised:
            await admin.create_topic(topic)
    assert raised.value.code is ErrorCode.TOPIC_ALREADY_EXISTS


async def test_offsets_of_a_group_are_set_and_deleted(bootstrap: str, topic: str) -> None:
    group = f"group-of-{topic}"
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=2)
        for number in range(5):
            await producer.send(topic, b"x", partition=1, timestamp_ms=1000 + number)
        await admin.reset_group(group, 1003, topic)
        assert await admin.group_offsets(group) == {TopicPartition(topic, 0): 0, TopicPartition(topic, 1): 3}
        await admin.reset_group(group, {TopicPartition(topic, 1): 4})
        assert (await admin.group_offsets(group))[TopicPartition(topic, 1)] == 4
        assert (await admin.list_groups())[group] == "Empty"
        assert (await admin.describe_group(group)).members == ()
        await admin.delete_group(group)
        with pytest.raises(BrokerError, match="GROUP_ID_NOT_FOUND"):
            await admin.describe_group(group)


async def test_any_request_can_be_sent_to_any_node(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic)
        node = (await admin.describe_cluster()).nodes[0]
        assert f"{node.host}:{node.port}" in bootstrap.split(",")
        for where in ({}, {"node": node.node_id}, {"leader": (topic, 0)}, {"coordinator": "g"}):
            response = await admin.ask(ListGroupsRequest(), **where)
            assert response.error_code == 0
        assert (await admin.ask(MetadataRequest(topics=None), version=1)).cluster_id is None


async def test_asking_for_offsets_creates_no_topic(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        with pytest.raises(BrokerError, match="UNKNOWN_TOPIC"):
            await admin.find_offsets(topic)
        with pytest.raises(BrokerError, match="UNKNOWN_TOPIC"):
            await admin.find_offsets(topic, partitions=[0])
        assert topic not in await admin.list_topics()
        await admin.create_topic(topic, partitions=1)
        with pytest.raises(BrokerError, match="has 1 partition,"):
            await admin.find_offsets(topic, partitions=[1])
