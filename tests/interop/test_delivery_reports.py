"""librdkafka reports a record without an offset if only a later batch's answer shows that it is stored."""

import asyncio

from confluent_kafka import Producer
from support.clients.confluent import delivered_offset
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, create_topic, running_node
from support.waiting import PATIENCE_S, until
from support.wire.reading import read_all

from walrusmq.broker.handlers import produce
from walrusmq.broker.handlers.produce import PendingProduce


async def test_a_batch_that_timed_out_is_stored_once_and_delivered_without_an_offset(tmp_path, monkeypatch):
    disk, answers, reports = CrashDisk(tmp_path), [], []
    outcome = PendingProduce.outcome
    monkeypatch.setattr(PendingProduce, "outcome", lambda answer, ms: answers.append(answer) or outcome(answer, ms))
    monkeypatch.setattr(produce.ProduceFastPath, "remember", lambda *_: False)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        servers = "{}:{}".format(*node.listen_address)
        producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "linger.ms": 0, "log_level": 0})

        async def send(value):
            producer.produce("t", value, on_delivery=lambda error, message: reports.append((error, message)))
            await until(lambda: len(answers) > int(value))

        await send(b"0")
        assert await asyncio.to_thread(producer.flush, PATIENCE_S) == 0
        with disk.held("fdatasync"):
            await send(b"1")
            await send(b"2")
            answers[1]._time_out()
        assert await asyncio.to_thread(producer.flush, PATIENCE_S) == 0
        assert [(error, message.offset()) for error, message in reports] == [(None, 0), (None, None), (None, 2)]
        told = [(delivered_offset(message, number), message.value()) for number, (_, message) in enumerate(reports)]
        assert await read_all(wire, "t") == told
