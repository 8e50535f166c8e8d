"""Clients disconnect in every way, at any moment, with requests in flight. The broker keeps serving, then idles."""

import random
import socket
import struct
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest
from support.nodes.embedded import batch_of, fetch, produce
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import eventually
from support.wire.random_requests import ROUTES, RandomRequests
from support.wire.raw_client import RawClient

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

HELLO = ApiVersionsRequest(client_software_name="healthy", client_software_version="1")
BATCHES = 8
BATCH_BYTES = 400_000
AT_ONCE = 8
#: The share of a core that the broker may use once these clients are gone.
MAX_IDLE_SHARE = 0.25
MAX_GROWTH_MB = 150


class Leaver(threading.Thread):
    """Repeatedly connects, sends expensive requests and disconnects."""

    def __init__(self, bootstrap: str, topic_id: bytes, seed: int, times: int) -> None:
        super().__init__(name=f"leaver {seed}")
        self._address = bootstrap
        self._chance = random.Random(seed)
        self._random_requests = RandomRequests(topic_id)
        self._times = times
        self.failure: BaseException | None = None

    def run(self) -> None:
        try:
            for _ in range(self._times):
                self._come_and_go()
        except BaseException as error:
            self.failure = error

    def _come_and_go(self) -> None:
        chance = self._chance
        with RawClient(self._address) as client:
            client.socket.settimeout(0.2)
            if chance.random() < 0.3:
                client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            with suppress(OSError):  # the broker may have closed the connection after a bad request
                for _ in range(chance.choice([1, 1, 2, 5, 20])):
                    self._ask(client)
            if chance.random() < 0.5:
                with suppress(OSError):
                    client.socket.recv(chance.choice([1, 100, 100_000, 1_000_000]))
            time.sleep(chance.choice([0, 0, 0, 0.001, 0.02]))
            self._leave(client.socket)

    def _ask(self, client: RawClient) -> None:
        chance = self._chance
        match chance.randrange(6):
            case 0 | 1:
                client.send(fetch("t", chance.randrange(BATCHES), partition_max_bytes=chance.choice([1, 1 << 21])), 12)
            case 2:
                client.send(fetch("t", BATCHES, max_wait_ms=chance.choice([1, 10_000])), 12)
            case 3:
                client.send(produce("u", batch_of(chance.randbytes(chance.choice([1, 300_000])))), 9)
            case 4:
                client.send(MetadataRequest(topics=None), 12)
            case _:
                frame = self._random_requests.frame(*chance.choice(ROUTES), chance.randrange(1 << 30))
                client.socket.sendall(frame[: chance.choice([len(frame), len(frame), chance.randrange(1, len(frame))])])

    def _leave(self, connection: socket.socket) -> None:
        with suppress(OSError):
            match self._chance.randrange(4):
                case 0 | 1:  # a reset
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                case 2:  # a half-close, then a full close
                    connection.shutdown(socket.SHUT_WR)
                    connection.recv(1000)


def prepare(broker: BrokerProcess) -> bytes:
    """Create a topic to read and a topic to write. Return the id of the first."""
    with RawClient(broker.bootstrap) as client:
        small = [CreatableTopicConfig(name="walrus.segment.entries", value="3")]
        wanted = [CreatableTopic(name=name, num_partitions=1, replication_factor=1, configs=small) for name in "tu"]
        answer = client.ask(CreateTopicsRequest(topics=wanted, timeout_ms=10_000), 7)
        assert [each.error_code for each in answer.topics] == [0, 0]
        for number in range(BATCHES):
            batch = batch_of(random.Random(number).randbytes(BATCH_BYTES))
            assert client.ask(produce("t", batch), 9).responses[0].partition_responses[0].error_code == 0
        return bytes(answer.topics[0].topic_id)


def cpu_s(broker: BrokerProcess) -> float:
    user, system = Path(f"/proc/{broker.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / 100


def is_at_rest(broker: BrokerProcess) -> bool:
    used_s = cpu_s(broker)
    time.sleep(1)
    return cpu_s(broker) - used_s < MAX_IDLE_SHARE


def run(broker: BrokerProcess, times: int, seed: int) -> None:
    topic_id = prepare(broker)
    before_mb = broker.memory_mb()
    leavers = [Leaver(broker.bootstrap, topic_id, seed + number, times) for number in range(AT_ONCE)]
    for each in leavers:
        each.start()
    with RawClient(broker.bootstrap) as healthy:
        while any(each.is_alive() for each in leavers):
            assert healthy.ask(HELLO, 3).error_code == ErrorCode.NONE
            time.sleep(0.02)
        assert [each.failure for each in leavers if each.failure] == []
        eventually(lambda: broker.metric("walrus_connections") <= 1)
        assert broker.memory_mb() - before_mb < MAX_GROWTH_MB
        eventually(lambda: is_at_rest(broker))
        assert healthy.ask(HELLO, 3).error_code == ErrorCode.NONE
    assert "Traceback" not in broker.log_text()
    assert broker.stop() == 0


def test_abrupt_disconnects_do_not_affect_other_clients(start_broker: StartBroker) -> None:
    run(start_broker(), 60, seed=1)


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_thousands_of_abrupt_disconnects_do_not_affect_other_clients(
    start_broker: StartBroker, chance: random.Random
) -> None:
    run(start_broker(), 2_000, seed=chance.randrange(1_000_000))
