"""Whatever the order of the dead letters, a record counts as its key's latest value only if it is."""

import asyncio
from random import Random

import pytest
from support.clients.own import read_records
from support.nodes.embedded import running_node
from support.seeds import seeds

from walrusmq import Admin, Consumer, Producer
from walrusmq.cli.redrive.latest_values import FRESH_S, LatestValues

KEYS = [b"a", b"b", b"c", b"d", b"e", b"f"]


@pytest.mark.parametrize("seed", seeds(3, 50))
async def test_a_record_is_the_latest_if_its_key_still_has_its_value(virtual_time, tmp_path, seed):
    chance = Random(seed)
    table = {}
    async with running_node(tmp_path, fsync="never") as node:
        servers = node.bootstrap_servers
        async with Admin(servers) as admin, Producer(servers) as producer, Consumer(servers) as consumer:
            await admin.create_topic("t", partitions=2)
            for _ in range(3):
                latest = LatestValues(admin, consumer)
                for _ in range(2):
                    for key in chance.choices(KEYS, k=5):
                        table[key] = chance.choice([b"1", b"2", b"3", None])
                        await producer.send("t", table[key], key=key)
                    await asyncio.sleep(FRESH_S + 0.1)

                    records = await read_records(servers, "t")
                    for record in chance.sample(records, len(records)):
                        assert await latest.is_latest(record) == (table[record.key] == record.value), record
