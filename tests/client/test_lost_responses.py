"""A connection may be lost in place of any response. While the broker is up, the client's call still succeeds."""

import asyncio
import contextlib
import itertools

import pytest
from support.nodes.embedded import running_node
from support.processes.broker_process import free_address
from support.waiting import PATIENCE_S

from walrusmq.client import Consumer, Producer, ShareConsumer, TopicPartition

pytestmark = pytest.mark.slow

PATIENT = {"request_timeout_ms": int(PATIENCE_S * 1000)}
CLOSED = (ConnectionError, asyncio.IncompleteReadError)


class Proxy:
    """Forwards ``responses_left`` responses, closes a connection in place of the next, and then forwards all."""

    def __init__(self, address):
        self._address = address
        self.responses_left = -1

    async def serve(self, from_client, to_client):
        with contextlib.closing(to_client), contextlib.suppress(*CLOSED):
            from_node, to_node = await asyncio.open_connection(*self._address)
            await asyncio.gather(self._requests(from_client, to_node), self._responses(from_node, to_client))

    async def _requests(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(*CLOSED):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def _responses(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(*CLOSED):
            while True:
                size = await reader.readexactly(4)
                body = await reader.readexactly(int.from_bytes(size))
                self.responses_left -= 1
                if self.responses_left == -1:
                    return
                writer.write(size + body)


async def produce_once(address, name):
    async with Producer(address, **PATIENT) as producer:
        assert (await producer.send(name, b"once")).offset == 0


async def consume_and_commit(address, name):
    async with Consumer(address, "jobs", group=name, **PATIENT) as consumer:
        assert (await consumer.getone()).value == b"job"
        await consumer.commit()
        await consumer.seek_to_end()
        assert consumer.position(TopicPartition("jobs", 0)) == 1


async def match(address, _):
    async with Consumer(address, pattern="jo.*", **PATIENT) as consumer:
        assert await consumer.lag() == {TopicPartition("jobs", 0): 1}


async def share(address, name):
    async with ShareConsumer(address, "empty", group=name, auto_offset_reset="latest", **PATIENT) as consumer:
        assert await consumer.getmany(timeout_ms=0) == {}


@pytest.mark.parametrize("program", [produce_once, consume_and_commit, match, share])
async def test_a_client_survives_the_loss_of_any_one_response(tmp_path, program):
    address = free_address()
    async with running_node(tmp_path, advertised_listener=address) as node:
        proxy = Proxy(node.listen_address)
        async with await asyncio.start_server(proxy.serve, *address.split(":")):
            async with Producer(address) as producer:
                await producer.send("jobs", b"job")
            # A start fails at once if no address has ever responded, so the first response always arrives.
            for count in itertools.count(1):
                proxy.responses_left = count
                await program(address, f"after-{count}")
                if proxy.responses_left >= 0:
                    break
    assert count > 3
