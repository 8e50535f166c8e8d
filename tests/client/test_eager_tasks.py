"""An embedded node and the clients share a loop whose tasks begin at once."""

import asyncio

from support.nodes.embedded import running_node
from support.waiting import PATIENCE_S

from walrusmq.client import Consumer, Producer, ShareConsumer


async def test_transactions_groups_and_queues_work_with_an_eager_task_factory(tmp_path):
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    values = []

    async def handle(record):
        values.append(record.value)
        consumer.stop_processing()

    async with running_node(tmp_path) as node, asyncio.timeout(PATIENCE_S):
        address = node.bootstrap_servers
        async with Producer(address, transactional_id="till") as producer, producer.transaction():
            await producer.send("orders", b"tea")

        for kind in Consumer, ShareConsumer:
            async with kind(address, "orders", group=kind.__name__, auto_offset_reset="earliest") as consumer:
                await consumer.process(handle)

    assert values == [b"tea", b"tea"]
