"""Fuzzing the broker: a malformed request costs at most one log line and a closed connection."""

import socket
import struct
import sys
from collections.abc import Iterator
from typing import BinaryIO

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.nodes.embedded import batch_of, fetch, produce
from support.processes.broker_process import BrokerProcess
from support.wire.random_requests import ROUTES, RandomRequests
from support.wire.raw_client import RawClient
from support.wire.reading import found_in, only_partition

from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.runtime.limits.log_budget import MAX_TEXT_LENGTH

FRAMES_EACH = 40
LAST_CORRELATION_ID = b"last"
LAST = struct.pack(">ihh4sh", 10, 18, 0, LAST_CORRELATION_ID, -1)
"""ApiVersions 0, which every broker answers."""
MAX_RESPONSE_BYTES = 1 << 24
LINES_OF_A_LIFE = 10
MAX_LINE_LENGTH = 500
RESPONSE_TIMEOUT_S = 5.0
IMPATIENCE_S = 0.1
"""A mutated fetch may wait for minutes, so its client gives up early."""
MAX_GROWTH_MB = 32
SIZE_BYTES = 4
NOT_WHOLE = ("cut off", "size", "noise")
RESET_AT_CLOSE = struct.pack("ii", 1, 0)
"""Closing thousands of connections gracefully would use up the ports."""

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

KINDS = (
    *["none"] * 6, *["flip"] * 4, *["set"] * 3, "cut", "insert",
    *NOT_WHOLE,
)  # fmt: skip
"""The kinds of mutation. Most are mild, so that frames get past the first checks."""
EXTREMES = (b"\xff" * 4, b"\x7f\xff\xff\xff", b"\0" * 4, b"\x80\0\0\0")
SIZES = (-1, 0, 9, 10, 1 << 16, 100 << 20, (100 << 20) + 1, (1 << 31) - 1)

type Mutation = tuple[str, int, bytes]
"""The kind, the position and the bytes to use."""
mutations = st.tuples(st.sampled_from(KINDS), st.integers(0, 1 << 16), st.binary(min_size=1, max_size=64))
requests = st.tuples(st.sampled_from(ROUTES), st.integers(0, 1 << 16), mutations)


def mutated(frame: bytes, mutation: Mutation) -> bytes:
    """Apply one mutation. The size prefix stays correct, unless the mutation is meant to break it."""
    kind, number, noise = mutation
    body = bytearray(frame[SIZE_BYTES:])
    place = number % len(body)
    match kind:
        case "flip":
            for byte in noise[:3]:
                body[(place + byte) % len(body)] ^= 1 << number % 8
        case "set":
            body[place : place + 4] = EXTREMES[noise[0] % len(EXTREMES)]
        case "cut":
            del body[place:]
        case "insert":
            body[place:place] = noise[:8]
        case "cut off":
            return frame[:place]
        case "size":
            return struct.pack(">i", SIZES[number % len(SIZES)]) + body
        case "noise":
            return noise
    return struct.pack(">i", len(body)) + body


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    broker = BrokerProcess(tmp_path_factory.mktemp("fuzz"), {"fsync": "never"}).start()
    yield broker
    if broker.is_up:
        broker.kill()


class Healthy:
    """A client that repeatedly sends a record and reads it back."""

    def __init__(self, client: RawClient) -> None:
        self.client = client
        self.count = 0

    def is_served(self) -> bool:
        value = b"%d" % self.count
        part = only_partition(self.client.ask(produce("healthy", batch_of(value)), 9))
        assert (part.error_code, part.base_offset) == (0, self.count)
        data = only_partition(self.client.ask(fetch("healthy", self.count), 12))
        self.count += 1
        return found_in(data) == [(part.base_offset, value)]


class Attacker:
    """Sends frames of any kind, on one connection for as long as the broker leaves it open."""

    def __init__(self, broker: BrokerProcess) -> None:
        host, port = broker.bootstrap.rsplit(":", 1)
        self._address = host, int(port)
        self._connection: socket.socket | None = None
        self._stream: BinaryIO
        self.answers = self.closed = self.left = 0

    def send(self, frame: bytes, *, is_whole: bool) -> None:
        """Send a frame followed by a valid one. Read until that is answered, the broker closes, or time runs out.

        An incomplete frame is followed by EOF instead.
        """
        try:
            connection = self._connect()
            connection.sendall(frame + LAST if is_whole else frame)
            if not is_whole:
                connection.shutdown(socket.SHUT_WR)
            while (answer := self._receive()) and answer[:SIZE_BYTES] != LAST_CORRELATION_ID:
                self.answers += 1
            if answer:
                return
            self.closed += 1
        except TimeoutError:
            self.left += 1
        except ConnectionError:
            self.closed += 1
        self.close()

    def _connect(self) -> socket.socket:
        if self._connection is None:
            self._connection = socket.create_connection(self._address, RESPONSE_TIMEOUT_S)
            self._connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_AT_CLOSE)
            self._connection.settimeout(IMPATIENCE_S)
            self._stream = self._connection.makefile("rb")
        return self._connection

    def _receive(self) -> bytes:
        """Read a response without its size prefix. It is empty if the broker has closed."""
        prefix = self._stream.read(SIZE_BYTES)
        if len(prefix) < SIZE_BYTES:
            return b""
        (size,) = struct.unpack(">i", prefix)
        assert SIZE_BYTES <= size <= MAX_RESPONSE_BYTES
        return self._stream.read(size)

    def close(self) -> None:
        if self._connection is not None:
            self._stream.close()
            self._connection.close()
            self._connection = None


def make_topic(client: RawClient, name: str) -> bytes:
    topic = CreatableTopic(name=name, num_partitions=1, replication_factor=1)
    topic_id: bytes = client.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7).topics[0].topic_id
    return topic_id


@pytest.mark.timeout(300)
@pytest.mark.parametrize("rounds", [75, pytest.param(200, marks=pytest.mark.repetition)])
def test_the_broker_survives_thousands_of_mutated_requests(broker: BrokerProcess, rounds: int) -> None:
    with RawClient(broker.bootstrap) as client:
        make_topic(client, "healthy")
        maker = RandomRequests(make_topic(client, "t"))
        healthy, attacker = Healthy(client), Attacker(broker)
        for seed, (key, version) in enumerate(ROUTES):  # warm up imports and codecs first
            attacker.send(maker.frame(key, version, seed), is_whole=True)
        before_mb = broker.memory_mb()

        @settings(max_examples=rounds, deadline=None, suppress_health_check=list(HealthCheck))
        @given(st.lists(requests, min_size=FRAMES_EACH, max_size=FRAMES_EACH))
        def fuzz(examples: list[tuple[tuple[int, int], int, Mutation]]) -> None:
            for route, seed, mutation in examples:
                frame = mutated(maker.frame(*route, seed), mutation)
                attacker.send(frame, is_whole=mutation[0] not in NOT_WHOLE)
            assert healthy.is_served()

        fuzz()
        assert healthy.is_served()
        attacker.close()
        growth_mb = broker.memory_mb() - before_mb
    print(f"{attacker.answers} answers, {attacker.closed} closed, {attacker.left} left; {growth_mb:.1f} MB more")
    assert growth_mb < MAX_GROWTH_MB
    assert attacker.answers > rounds * FRAMES_EACH / 4, "too few requests reached a handler"
    assert broker.stop() == 0
    lines = broker.log_text().splitlines()
    assert [line for line in lines if "level=error" in line or "Traceback" in line] == []
    assert len(lines) <= attacker.closed + LINES_OF_A_LIFE
    for text, _, client_id in (line.partition(" client_id=") for line in lines):
        assert len(text) < MAX_LINE_LENGTH
        assert len(client_id.strip('"')) <= MAX_TEXT_LENGTH
