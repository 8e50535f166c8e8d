"""A mirror takes records only from ``walrusmq copy``. Other producers get an error that they retry."""

import pytest
from support.nodes.doctor import complaints
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.tiered import configure
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.placing import placed
from support.wire.producing import put, put_batch, try_put, try_put_batch
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import alter_configs, incremental_alter_configs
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
        assert "t is a mirror, and keeps walrus.mirror until" in response.error_message

        await configure(node, walrus_mirror=None)
        assert await put(wire, b"own") == 5


async def alter(wire, changes):
    """Returns the error's message. A value of None deletes a config."""
    messages = incremental_alter_configs
    configs = [
        messages.AlterableConfig(name=name, config_operation=int(value is None), value=value)
        for name, value in changes.items()
    ]
    resource = messages.AlterConfigsResource(resource_type=2, resource_name="t", configs=configs)
    (response,) = (await wire.ask(messages.IncrementalAlterConfigsRequest(resources=[resource]), 1)).responses
    return response.error_message


async def test_only_the_copy_may_delete_a_mirrors_configs_but_anyone_may_state_that_it_ends(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as copy:
        copy.client_id = COPY_CLIENT_ID
        await create_topic(wire, "t", walrus_mirror="kafka:9092", walrus_mirror_lag="3", retention_ms="9000000")
        for name in ("walrus.mirror", "walrus.mirror.lag"):
            assert "`walrusmq copy --promote`" in await alter(wire, {name: None})
        assert await alter(wire, {"retention.ms": None, "walrus.mirror.fed.ms": None}) is None
        assert (await try_put(wire, b"early"))[0] == REFUSED

        assert await alter(copy, {"walrus.mirror": None}) is None
        assert await put(wire, b"own") == 0

        await configure(node, walrus_mirror="kafka:9092")
        assert await alter(wire, {"walrus.mirror": ""}) is None
        assert await alter(wire, {"walrus.mirror": None, "walrus.mirror.lag": None}) is None
        assert await put(wire, b"own") == 1


@pytest.mark.parametrize("level", [11, 12])
async def test_a_mirror_remembers_that_it_has_dropped_records_without_acks(tmp_path, level):
    def has_dropped(topic):
        return "walrus.mirror.dropped.ms" in node.image.topics_by_name[topic].configs

    async with running_node(tmp_path, feature_level_max=level) as node, await Wire.to(node) as wire:
        for topic in ("t", "waiting"):
            await create_topic(wire, topic, walrus_mirror="kafka:9092")
        await create_topic(wire, "open", max_message_bytes="1")
        assert (await try_put(wire, b"retried", topic="waiting"))[0] == REFUSED

        for count, topic in enumerate(("open", "t"), 1):
            async with await Wire.to(node) as careless:
                careless.send(produce(topic, batch_of(b"lost"), acks=0), 9)
                await until(lambda count=count: node.metrics.dropped_records == count)
        await until(lambda: has_dropped("t") or level == 11)

    async with running_node(tmp_path, feature_level_max=level) as node:
        assert [has_dropped(topic) for topic in ("t", "waiting", "open")] == [level == 12, False, False]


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
        assert "mirror" not in str(await complaints(node))

        clock.ms += 3_600_000
        (finding,) = [each for each in await complaints(node) if "mirror" in each.what]
        assert finding.what == "nothing feeds t, a mirror of kafka:9092, last fed 60 minutes ago"
        assert ("--check" in finding.advice, "--promote" in finding.advice) == (True, False)
