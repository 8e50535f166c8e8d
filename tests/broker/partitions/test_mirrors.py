"""A mirror takes records only from ``walrusmq copy``. Other producers get an error that they retry."""

import pytest
from support.nodes.doctor import complaints
from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.nodes.tiered import configure
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.placing import placed
from support.wire.producing import put, put_batch, try_put, try_put_batch
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import alter_configs
from walrusmq.protocol.mirrors import COPY_CLIENT_ID
from walrusmq.protocol.records.batch import Producer

REFUSED = ErrorCode.NOT_ENOUGH_REPLICAS


async def test_only_the_copy_writes_until_the_mirror_ends(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as copy:
        await create_topic(wire, "t", walrus_mirror="kafka:9092")
        for _ in range(3):  # the third takes the fast path
            refusal = await try_put_batch(wire, batch_of(b"early"))
            assert (refusal.error_code, "`walrusmq copy --promote`" in refusal.error_message) == (REFUSED, True)

        copy.client_id = COPY_CLIENT_ID
        assert [await put(copy, b"copied") for _ in range(3)] == [0, 1, 2]
        await put_batch(copy, placed(3, 5, 4))

        whole = alter_configs.AlterConfigsResource(resource_type=2, resource_name="t", configs=[])
        (response,) = (await wire.ask(alter_configs.AlterConfigsRequest(resources=[whole]), 2)).responses
        assert "walrus.mirror from kafka:9092 to nothing" in response.error_message

        await configure(node, walrus_mirror=None)
        assert await put(wire, b"own") == 5


async def test_a_waiting_producers_batches_keep_their_order_when_the_mirror_ends_between_them(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_mirror="kafka:9092")
        assert (await try_put(wire, b"first", producer=Producer(7, 0, 0)))[0] == REFUSED
        await configure(node, walrus_mirror=None)

        assert (await try_put(wire, b"second", producer=Producer(7, 0, 1)))[0] == REFUSED
        assert [await try_put(wire, b"x", producer=Producer(7, 0, number)) for number in (0, 1)] == [(0, 0), (0, 1)]


@pytest.mark.parametrize("protocol", [1, 2])
async def test_a_refused_transaction_takes_no_offset(tmp_path, protocol):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_mirror="kafka:9092")
        await create_topic(wire, "other")
        producer = await TransactionalProducer.started(wire, protocol=protocol)
        assert [await producer.write(topic, b"x") for topic in ("t", "other")] == [REFUSED, 0]
        assert await producer.abort() == 0

        await until(lambda: node.led.get("other", 0).last_stable_offset == 2)
        await configure(node, walrus_mirror=None)
        assert await put(wire, b"own") == 0


async def test_doctor_warns_once_nothing_feeds_a_mirror(tmp_path):
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_mirror="kafka:9092", walrus_mirror_fed_ms=str(clock.ms))
        assert "producers can't write to t, a mirror of kafka:9092, last fed 0 seconds ago" in str(
            await complaints(node)
        )

        clock.ms += 3_600_000
        assert "nothing feeds t, a mirror of kafka:9092, last fed 60 minutes ago" in str(await complaints(node))
