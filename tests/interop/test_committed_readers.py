"""Other projects' consumers read what compaction and rollovers leave of transactions."""

import asyncio
from pathlib import Path

import aiokafka
import confluent_kafka
import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import roll
from support.nodes.sealed_replicas import create
from support.segments.transactional_log import abort, commit, write
from support.waiting import PATIENCE_S

pytestmark = pytest.mark.slow

EXPECTED = [b"kept", b"across", b"after an abort", b"last"]


def read_with_librdkafka(bootstrap: str) -> list[bytes]:
    settings = {"bootstrap.servers": bootstrap, "group.id": "g", "enable.partition.eof": True, "check.crcs": True}
    consumer = confluent_kafka.Consumer(settings | {"enable.auto.commit": False, "fetch.wait.max.ms": 10})
    consumer.assign([confluent_kafka.TopicPartition("t", 0, 0)])
    values = []
    while not (message := consumer.poll(PATIENCE_S)).error():
        values.append(message.value())
    consumer.close()
    assert message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF
    return values


async def read_with_aiokafka(bootstrap: str) -> list[bytes]:
    where, values = aiokafka.TopicPartition("t", 0), []
    settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", "fetch_max_wait_ms": 10}
    async with aiokafka.AIOKafkaConsumer(bootstrap_servers=bootstrap, **settings) as consumer:
        consumer.assign([where])
        end = (await consumer.end_offsets([where]))[where]
        async with asyncio.timeout(PATIENCE_S):
            while await consumer.position(where) < end:
                values += [each.value for each in (await consumer.getmany(timeout_ms=20)).get(where, ())]
    return values


async def test_consumers_get_the_committed_records_before_and_after_compaction(tmp_path: Path) -> None:
    async with running_node(tmp_path, log_cleaner_backoff_ms=10**6, fsync="never") as node:
        await create([node], cleanup_policy="compact", delete_retention_ms="0")
        partition, bootstrap = node.led.find("t", 0, -1), "{}:{}".format(*node.listen_address)
        write(partition, 1, b"kept", key=b"a")
        commit(partition, 1)
        write(partition, 2, b"across", key=b"b")
        write(partition, 1, b"aborted", key=b"a")
        await roll([node], "t", 1)
        write(partition, 3, b"aborted", key=b"b")
        abort(partition, 3)
        await roll([node], "t", 1)
        abort(partition, 1)
        write(partition, 1, b"after an abort", key=b"c")
        for producer_id in 1, 2:
            commit(partition, producer_id)
        write(partition, 3, b"last", key=b"d")
        commit(partition, 3)
        for _ in range(3):
            write(partition, 1, b"aborted", key=b"a")
            await roll([node], "t", 1)
            abort(partition, 1)
            write(partition, 4, b"open", key=b"d")
            assert await asyncio.to_thread(read_with_librdkafka, bootstrap) == EXPECTED
            assert await read_with_aiokafka(bootstrap) == EXPECTED
            abort(partition, 4)
            await node.partitions.cleaner.compact_all()
