"""A backup may copy partitions later than the coordinator's state. They then know more of a producer than it does."""

import shutil
from contextlib import AsyncExitStack

import pytest
from support.nodes.embedded import Wire, create_topic, running_node

from walrusmq import Consumer, Producer
from walrusmq.broker.metadata.floors import PRODUCER_ID_STEP, lowest_fresh_producer_id
from walrusmq.broker.transactions.transaction import NOBODY
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest

SETTINGS = {"transaction_state_log_num_partitions": 1}


def shop(node):
    return Producer(node.bootstrap_servers, transactional_id="shop")


async def pay(producer, value):
    async with producer.transaction():
        await producer.send("payments", value)


async def initialize(wire, identity=NOBODY):
    request = InitProducerIdRequest(
        transactional_id="shop",
        transaction_timeout_ms=60_000,
        producer_id=identity.producer_id,
        producer_epoch=identity.epoch,
    )
    return await wire.ask(request, 4)


def identity_in(node):
    return node.services.transactions().shards.of("shop").get("shop").identity


async def restore_uneven_backup(tmp_path, *, is_open):
    """Returns the folder, and the producer's identities at the start and the end of the backup."""
    data = tmp_path / "data"
    async with running_node(data, **SETTINGS) as node, await Wire.to(node) as wire, AsyncExitStack() as stack:
        await create_topic(wire, "payments")
        producer = await stack.enter_async_context(shop(node))
        await pay(producer, b"saved")
        if is_open:
            await producer.begin_transaction()
            await producer.send("payments", b"open")
        identities = [identity_in(node)]
        backup = shutil.copytree(data, tmp_path / "backup")

        if is_open:
            await producer.abort_transaction()
        for _ in range(5):
            await pay(producer, b"later")
        identities.append(identity_in(node))
        topic_id = node.image.topics_by_name["payments"].id

    (partition,) = (data / "topics").glob(f"{topic_id.hex()}*")
    shutil.copytree(partition, backup / "topics" / partition.name, dirs_exist_ok=True)
    return backup, identities


@pytest.mark.parametrize("is_open", [False, True])
async def test_a_producer_works_from_its_next_start_on_and_fences_its_predecessor(tmp_path, is_open):
    backup, predecessors = await restore_uneven_backup(tmp_path, is_open=is_open)
    async with running_node(backup, **SETTINGS) as node, await Wire.to(node) as wire:
        async with shop(node) as producer:
            await pay(producer, b"new")
            for old in predecessors:
                assert (await initialize(wire, old)).error_code == ErrorCode.PRODUCER_FENCED
                end = EndTxnRequest(transactional_id="shop", producer_id=old[0], producer_epoch=old[1], committed=True)
                assert (await wire.ask(end, 3)).error_code == ErrorCode.PRODUCER_FENCED
            await pay(producer, b"newer")

        fresh = identity_in(node)
        assert (await initialize(wire)).producer_id == fresh.producer_id  # it is replaced only once

        options = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
        async with Consumer(node.bootstrap_servers, "payments", **options) as consumer:
            read = [(await consumer.getone()).value for _ in range(8)]
        assert read == [b"saved", *[b"later"] * 5, b"new", b"newer"]


async def test_without_a_restore_no_producer_id_is_replaced(tmp_path, monkeypatch):
    async with running_node(tmp_path) as node:
        monkeypatch.setattr(node.image, "next_producer_id", 10 * PRODUCER_ID_STEP)
        assert lowest_fresh_producer_id(node.image) == 0
