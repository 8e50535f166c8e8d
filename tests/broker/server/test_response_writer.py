"""The writer never bypasses an encrypted transport."""

import random

import pytest
from support.nodes.embedded import create_topic, fetch, running_node
from support.nodes.tls import tls_wire, trusting
from support.waiting import until
from support.wire.producing import put
from support.wire.reading import found_in, only_partition

from walrusmq.broker.server.response_writer import JOINED_BYTES
from walrusmq.certificates import make_certificates


@pytest.mark.usefixtures("large_responses")
async def test_responses_and_file_regions_go_through_tls_as_fast_as_the_client_reads(tmp_path):
    made = make_certificates(tmp_path / "tls")
    chance = random.Random(1)
    values = [chance.randbytes(size) for size in [900_000] * 30 + [10]]
    async with (
        running_node(tmp_path / "data", fsync="never", listeners="SSL://127.0.0.1:0", **made.settings()) as node,
        await tls_wire(node.addresses["SSL"], trusting(made)) as wire,
    ):
        await create_topic(wire, "t")
        (connection,) = node.listener.connections
        for value in values:
            await put(wire, value)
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
        assert node.metrics.bytes_sent - sent_bytes < len(long_body) / 4, "it is encrypted in several loop iterations"
        assert await wire.receive_frame() == long_body
