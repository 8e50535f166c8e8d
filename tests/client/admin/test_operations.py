"""What an operator's program does with `Admin`: purge and restore topics, move partitions, change and remove nodes."""

import pytest
from support.clients.own import send_values
from support.external.buckets import MemoryBucket
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import members, three_nodes
from support.nodes.tiered import in_memory

from walrusmq.client import Admin, BrokerError, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode

T0 = TopicPartition("t", 0)
T1 = TopicPartition("t", 1)


async def firsts(admin, topic):
    return list((await admin.find_offsets(topic, "earliest")).values())


async def test_deleted_records_and_topics_come_back_until_they_are_erased(tmp_path):
    async with running_node(tmp_path, **in_memory(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await send_values(node.bootstrap_servers, "t", b"a", b"b", b"c")

        await admin.delete_records({T0: 2})
        assert await firsts(admin, "t") == [2]
        (point,) = (await admin.list_restore_points("t")).topics
        await admin.restore_topic(point, validate_only=True)
        assert await firsts(admin, "t") == [2]
        await admin.restore_topic(point)
        assert await firsts(admin, "t") == [0]

        await admin.delete_topic("t")
        (point,) = (await admin.list_restore_points()).topics
        await admin.restore_topic(point, name="u")
        assert await admin.list_topics() == ["u"]
        assert list((await admin.find_offsets("u")).values()) == [3]

        await admin.delete_topic("u")
        assert [erased.name for erased in await admin.erase_restore_points("u")] == ["u"]
        assert not (await admin.list_restore_points()).topics


async def test_a_mistake_in_a_purge_deletes_nothing(tmp_path):
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await send_values(node.bootstrap_servers, "t", b"a", b"b")

        with pytest.raises(ValueError, match="can't be negative"):
            await admin.delete_records({T0: -1})
        with pytest.raises(BrokerError, match="t has 1 partition"):
            await admin.delete_records({T0: 1, T1: 1})
        with pytest.raises(BrokerError, match="OFFSET_OUT_OF_RANGE"):
            await admin.delete_records({T0: 3})
        assert await firsts(admin, "t") == [0]


async def test_the_ends_of_several_topics_purge_them_all(tmp_path):
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        for topic in "tuv":
            await admin.create_topic(topic, partitions=1)
            await send_values(node.bootstrap_servers, topic, b"a", b"b")

        await admin.delete_records(await admin.find_offsets("t") | await admin.find_offsets("u"))
        assert [await firsts(admin, topic) for topic in "tuv"] == [[2], [2], [0]]


async def test_a_purge_that_works_in_part_says_so(tmp_path):
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=2)

        with pytest.raises(BrokerError, match="purging t-0") as raised:
            await admin.delete_records({T0: 1, T1: 0})
        assert raised.value.__notes__ == ["Only some partitions of t were purged."]


async def test_a_node_setting_is_changed_and_reset(tmp_path):
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        at_start = node.settings.slow_request_ms
        await admin.alter_node_configs({"slow.request.ms": "1234"})
        assert node.settings.slow_request_ms == 1234
        await admin.alter_node_configs({"slow.request.ms": None})
        assert node.settings.slow_request_ms == at_start

        with pytest.raises(BrokerError, match="must be a whole number"):
            await admin.alter_node_configs({"slow.request.ms": "soon"})


@pytest.mark.medium
async def test_a_partition_rolls_over_with_all_its_replicas_and_its_node_is_removed(tmp_path):
    async with three_nodes(tmp_path) as (one, _, _), Admin(one.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1, replication_factor=2)
        await send_values(one.bootstrap_servers, "t", b"a")

        assert await admin.roll_over("t", to=3) == {}
        (partition,) = (await admin.describe_topics("t"))[0].partitions
        assert (partition.leader, len(partition.replicas)) == (3, 2)
        refusals = await admin.roll_over("t", to=9)
        assert refusals[0].code is ErrorCode.INVALID_REPLICA_ASSIGNMENT

        async with Admin(one.bootstrap_servers, client_id="mine") as other:
            with pytest.raises(ValueError, match="default client_id"):
                await other.roll_over("t", to=1)

        await admin.remove_node(3)
        assert members(one) == {1, 2}
        assert list((await admin.find_offsets("t")).values()) == [1]
        with pytest.raises(BrokerError, match="BROKER_ID_NOT_REGISTERED"):
            await admin.remove_node(9)


@pytest.mark.parametrize("call", [lambda admin: admin.remove_node(1), lambda admin: admin.roll_over("t")])
async def test_kafka_never_gets_a_request_that_means_something_else_there(tmp_path, monkeypatch, call):
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        ask = admin._cluster.ask

        async def ask_as_kafka(request, **options):
            if hasattr(request, "include_details"):
                request.include_details = False
            return await ask(request, **options)

        monkeypatch.setattr(admin._cluster, "ask", ask_as_kafka)
        with pytest.raises(BrokerError, match="needs WalrusMQ"):
            await call(admin)
