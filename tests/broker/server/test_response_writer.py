"""The writer never bypasses an encrypted transport."""

import asyncio
import random
import shutil
import ssl

import pytest
from support.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.reading import found_in, only_partition
from support.waiting import until

from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.response_writer import JOINED_BYTES

pytestmark = [pytest.mark.asyncio, pytest.mark.skipif(not shutil.which("openssl"), reason="it makes the certificate")]


async def test_responses_and_file_regions_go_through_tls_as_fast_as_the_client_reads(tmp_path):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    making = await asyncio.create_subprocess_exec("openssl", *words.split(), "-keyout", key, "-out", certificate)
    assert await making.wait() == 0
    serving, trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cafile=certificate)
    serving.load_cert_chain(certificate, key)
    chance = random.Random(1)
    values = [chance.randbytes(size) for size in [900_000] * 30 + [10]]
    async with running_node(tmp_path / "data", fsync="never") as node:
        connection = Connection(node.listener, node.listener.dispatcher)
        server = await asyncio.get_running_loop().create_server(lambda: connection, "127.0.0.1", 0, ssl=serving)
        streams = await asyncio.open_connection(
            *server.sockets[0].getsockname(), ssl=trusting, server_hostname="localhost"
        )
        async with server, Wire(*streams) as wire:
            await create_topic(wire, "t")
            for value in values:
                assert only_partition(await wire.ask(produce("t", batch_of(value)), 9)).error_code == 0
            assert found_in(only_partition(await wire.ask(fetch("t", 30), 12))) == [(30, values[30])]

            everything = fetch("t", 0, partition_max_bytes=1 << 26)
            wire.writer.transport.pause_reading()
            wire.send(everything, 12)
            await until(lambda: connection.outgoing.is_paused)
            assert connection.outgoing.unsent_bytes < JOINED_BYTES
            wire.writer.transport.resume_reading()
            assert found_in(only_partition(await wire.receive(everything, 12))) == list(enumerate(values))

            long_body, sent_bytes = b"".join(values), node.metrics.bytes_sent
            connection.outgoing.add([len(long_body).to_bytes(4) + long_body])
            connection.outgoing.flush()
            assert node.metrics.bytes_sent - sent_bytes < len(long_body) / 4, "it is encrypted in several turns"
            assert await wire.receive_frame() == long_body
