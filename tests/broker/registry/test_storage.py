"""What the registry keeps in ``_schemas``, and that no id is given out twice."""

import asyncio
import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import confluent_kafka
import pytest
from support.clients.schema_registry import Rest, avro
from support.nodes.embedded import Wire, running_node
from support.nodes.restores import next_snapshot, old_node, restored_node, url_of
from support.timing.clocks import MovedClock
from support.waiting import until

from walrusmq.broker.registry.records import counter_record
from walrusmq.broker.registry.shard import RegistryShard
from walrusmq.client import Admin, Producer
from walrusmq.client.errors import BrokerError
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.runtime.timing import clocks
from walrusmq.testing import Broker, Cluster
from walrusmq.testing.nodes.local_cluster import LocalCluster

REGISTRY = {"schema_registry_listen": "127.0.0.1:0"}


def test_records_have_confluents_format(walrus):
    rest = Rest(walrus.schema_registry_url)
    rest.register("s", {"schema": '"int"'})
    rest.ok("PUT", "/config", {"compatibility": "FULL"})
    assert [(each.key, json.loads(each.value)) for each in walrus.records("_schemas")] == [
        (
            b'{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}',
            {"subject": "s", "version": 1, "id": 1, "schema": '"int"', "deleted": False},
        ),
        (b'{"keytype":"CONFIG","subject":null,"magic":0}', {"compatibilityLevel": "FULL"}),
    ]


def test_no_id_is_reused_after_compaction_and_a_restart(walrus):
    rest = Rest(walrus.schema_registry_url)
    assert [rest.register(name, avro(name)) for name in ("kept", "hidden", "gone")] == [1, 2, 3]
    rest.ok("DELETE", "/subjects/hidden")
    rest.purge("gone")
    walrus.compact()
    assert not any(each.value and b'"gone"' in each.key for each in walrus.records("_schemas"))
    walrus.restart()
    assert rest.get("/subjects") == ["kept"]
    assert rest.get("/subjects?deleted=true") == ["hidden", "kept"]
    assert rest.register("new", avro()) == 4


def test_concurrent_writers_get_distinct_ids(walrus):
    rest = Rest(walrus.schema_registry_url)
    with ThreadPoolExecutor(8) as pool:
        ids = list(pool.map(lambda n: rest.register("s", avro(f"f{n // 2}")), range(32)))
    assert ids[::2] == ids[1::2]
    assert sorted(ids[::2]) == rest.get("/subjects/s/versions") == list(range(1, 17))


@pytest.mark.slow
def test_any_node_answers_also_after_the_leader_has_died():
    with Cluster() as cluster:
        nodes = {broker: Rest(broker.schema_registry_url) for broker in cluster.brokers}
        for number, writer in enumerate(nodes.values(), 1):
            assert writer.register("s", avro(f"f{number}")) == number
            assert [each.get("/subjects/s/versions/latest")["id"] for each in nodes.values()] == [number] * 3
        leader = cluster.leader("_schemas")
        leader.kill()
        del nodes[leader]
        assert [each.register("s", avro(f"g{n}")) for n, each in enumerate(nodes.values())] == [4, 5]


async def test_a_restore_skips_the_ids_that_the_backup_lacks(tmp_path):
    async def register(folder, name):
        async with running_node(tmp_path / folder, schema_registry_listen="127.0.0.1:0") as node:
            return await asyncio.to_thread(Rest(node.registry.port.url).register, name, avro(name))

    assert await register("original", "a") == 1
    shutil.copytree(tmp_path / "original", tmp_path / "backup")
    assert await register("original", "b") == 2
    after = await register("backup", "c")
    assert after > 100_000
    assert [await register("backup", name) for name in "ad"] == [1, after + 1]


async def test_schemas_come_back_from_the_object_store(tmp_path):
    async with old_node(tmp_path, schema_registry_listen="127.0.0.1:0") as node:
        assert await asyncio.to_thread(Rest(node.registry.port.url).register, "s", avro()) == 1
        await next_snapshot(node)
    async with restored_node(tmp_path, schema_registry_listen="127.0.0.1:0") as node:
        rest = Rest(node.registry.port.url)
        assert await asyncio.to_thread(rest.register, "s", avro()) == 1
        assert await asyncio.to_thread(rest.register, "s", avro("a")) > 100_000


def register(node, name):
    return asyncio.to_thread(Rest(node.registry.port.url).register, name, avro(name))


@pytest.mark.medium
async def test_an_older_topics_folder_skips_the_ids_that_it_lacks(tmp_path):
    data = tmp_path / "data"
    async with running_node(data, **REGISTRY) as node:
        assert await register(node, "a") == 1
    older = shutil.copytree(data / "topics", tmp_path / "older")
    async with running_node(data, **REGISTRY) as node:
        assert await register(node, "b") == 2

    shutil.rmtree(data / "topics")
    shutil.copytree(older, data / "topics")
    async with running_node(data, **REGISTRY) as node:
        after = await register(node, "c")
    assert after > 100_000

    async with running_node(data, **REGISTRY) as node:
        assert [await register(node, name) for name in "ad"] == [1, after + 1]


@pytest.mark.medium
async def test_a_schema_reaches_the_store_without_waiting_for_a_snapshot(tmp_path):
    """Records that use it may be restored from a segment that is newer than the snapshot."""

    def snapshot_indexes():
        return sorted(int(path.name.partition("-")[0]) for path in tmp_path.glob("bucket/*/snapshots/*-*[0-9]"))

    async with old_node(tmp_path, **REGISTRY, remote_snapshot_interval_ms=300_000, monitor_check_ms=50) as node:
        await until(snapshot_indexes)
        since_index = node.image.applied_index
        first = await register(node, "a")
        await until(lambda: snapshot_indexes()[-1] > since_index)  # it knows the new topic

        second = await register(node, "b")
        (schemas,) = node.image.topics_by_name["_schemas"].partitions
        await until(lambda: not node.led.get("_schemas", 0).log.position and all(s.stored_key for s in schemas.sealed))

    async with restored_node(tmp_path, **REGISTRY) as node:
        assert [await register(node, name) for name in "ba"] == [second, first]


@pytest.mark.medium
async def test_restores_from_the_store_give_out_no_schema_id_or_producer_id_twice(tmp_path):
    """Each cluster gives out ids after its last snapshot. The first is restored twice, and then its successor."""
    schema_ids = []
    producer_ids = []

    async def use(node, name):
        async with await Wire.to(node) as wire:
            await wire.ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["shop"]), 4)
            await until(lambda: not node.services.transactions().shards.is_loading)
            for transactional_id in (None, "shop"):
                request = InitProducerIdRequest(transactional_id=transactional_id, transaction_timeout_ms=60_000)
                answer = await wire.ask(request, 4)
                assert answer.error_code == 0
                producer_ids.append(answer.producer_id)
        schema_ids.append(await register(node, name))

    clock = MovedClock(clocks.wall_ms())
    url = url_of(tmp_path)
    for name, source in (("old", None), ("new", "old"), ("again", "old"), ("next", "new")):
        clock.ms += 60_000
        given = {"restore": f"file://{tmp_path}/{source}-saved"} if source else {}
        given |= {"remote_storage_url": f"{url}-{name}", **REGISTRY}
        async with running_node(tmp_path / name, clock=clock, **given) as node:
            await register(node, "saved")
            await node.object_store.snapshots.store_last()
            shutil.copytree(tmp_path / f"bucket-{name}", tmp_path / f"{name}-saved")
            await use(node, name)

    assert schema_ids == sorted(set(schema_ids))
    assert producer_ids == sorted(set(producer_ids))


@pytest.mark.slow
def test_a_leader_without_the_registry_answers_for_a_node_that_has_it():
    with LocalCluster() as cluster:
        cluster.create_topic("_schemas", partitions=1, cleanup_policy="compact")
        leader = cluster.leader("_schemas")
        rest = Rest(next(each for each in cluster.brokers if each is not leader)._host.registry_url())
        assert rest.register("s", avro()) == 1
        assert leader._host.node.registry.port is None


def schema(subject, schema_id, text='"int"', **key):
    value = {"subject": subject, "version": 1, "id": schema_id, "schema": text, "deleted": False}
    return json.dumps({"subject": subject, "version": 1, "magic": 1, "keytype": "SCHEMA", **key}), json.dumps(value)


async def test_the_topic_of_another_registry_is_taken_over():
    records = [
        schema("confluent", 1, '{"type": "string"}'),
        schema("redpanda", 2, seq=1, node=0),
        schema("lost-a-race", 2, '"long"', seq=1, node=1),
        schema("karapace", 8, '"float"'),
        (schema("karapace", 8)[0], ""),
        schema("reordered", 9, '"bytes"'),
        ('{"keytype":"SCHEMA","subject":"reordered","version":1,"magic":1}', None),
        ('{"keytype":"NOOP","magic":0}', None),
        ('{"keytype":"CONFIG","magic":0}', '{"compatibilityLevel":"FULL"}'),
        ("not JSON", "nor this"),
        schema("unparsable", 3, '"Nowhere"'),
    ]
    async with Broker() as broker, Producer(broker.bootstrap_servers) as producer:
        broker.create_topic("_schemas", partitions=1, cleanup_policy="compact")
        for key, value in records:
            await producer.send_and_wait("_schemas", None if value is None else value.encode(), key=key.encode())
        rest = Rest(broker.schema_registry_url)
        assert rest.get("/subjects") == ["confluent", "redpanda", "unparsable"]
        for path in ("", "/versions", "/versions?normalize=true"):
            assert rest.ok("POST", f"/subjects/unparsable{path}", {"schema": '"Nowhere"'})["id"] == 3
        assert rest.get("/config") == {"compatibilityLevel": "FULL"}
        assert rest.register("confluent", {"schema": '"string"'}) == 1
        assert rest.register("new", avro()) == 10
        rest.purge("redpanda")
        assert (records[1][0].encode(), None) in [(each.key, each.value) for each in broker.records("_schemas")]

        with pytest.raises(BrokerError, match="INVALID_TOPIC"):
            await producer.send_and_wait("_schemas", b"{}", key=b"{}")
        async with Admin(broker.bootstrap_servers) as admin:
            with pytest.raises(BrokerError, match="belongs to the schema registry"):
                await admin.delete_topic("_schemas")


@pytest.mark.parametrize(
    ("configs", "advice"), [({"partitions": 2}, "needs one"), ({"partitions": 1}, "cleanup.policy=compact")]
)
def test_an_unfit_topic_is_explained(walrus, configs, advice):
    walrus.create_topic("_schemas", **configs)
    status, answer = Rest(walrus.schema_registry_url).send("GET", "/subjects")
    assert status == 500
    assert advice in answer["message"]


def test_two_restores_of_one_backup_continue_with_different_ids():
    def restored(*clock):
        shard = RegistryShard(last_restore=lambda: clock[-1])
        for offset, at in enumerate(clock[:-1]):
            shard.replay(counter_record(".", {"id": at + 5, "floor": at, "restore": at}), offset, -1)
        return shard.next_id(".")

    assert restored(2_000_000, 2_000_600) + 600 <= restored(2_000_000, 2_001_200)


def test_no_id_is_reused_after_a_reset_and_a_restart(walrus):
    rest = Rest(walrus.schema_registry_url)
    assert rest.register("s", avro()) == 1
    walrus.reset()
    walrus.restart()
    assert rest.register("s", avro("a")) == 2


def test_a_client_that_asks_for_the_topic_first_does_not_spoil_it(walrus):
    rest = Rest(walrus.schema_registry_url)
    producer = confluent_kafka.Producer({"bootstrap.servers": walrus.bootstrap_servers})
    producer.list_topics("_schemas", timeout=60)
    assert rest.register("s", avro()) == 1


async def test_a_topic_with_two_partitions_can_be_replaced():
    async with Broker() as broker, Admin(broker.bootstrap_servers) as admin:
        rest = Rest(broker.schema_registry_url)
        broker.create_topic("_schemas", partitions=2)
        await admin.delete_topic("_schemas")
        assert rest.register("s", avro()) == 1


async def test_unusable_records_are_skipped_and_keep_their_ids():
    key, value = schema("s", 7, '{"type":"string","doc":"\ud800"}')
    records = [
        (key, json.dumps({**json.loads(value), "guid": "0"})),
        schema("\ud800", 8),
        ('{"keytype":"CONFIG","magic":0}', '{"compatibilityLevel":5}'),
        ('{"keytype":"CONFIG","subject":"s","magic":0}', '{"compatibilityGroup":["a"]}'),
        ('{"keytype":"NOOP","subject":"__walrusmq_highest_id","magic":0}', '{"id":1,"floor":Infinity}'),
    ]
    async with Broker() as broker, Producer(broker.bootstrap_servers) as producer:
        broker.create_topic("_schemas", partitions=1, cleanup_policy="compact")
        for key, value in records:
            await producer.send_and_wait("_schemas", value.encode(), key=key.encode())
        rest = Rest(broker.schema_registry_url)
        assert rest.get("/subjects") == []
        assert [rest.register("s", each) for each in (avro(), avro("a"))] == [9, 10]
